// A client's write and its result, and the checks that depend on the state of the node. The server's codec.h
// converts them to and from protobuf messages.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_PROPOSAL_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_PROPOSAL_H_

#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "services/clock/clock.h"
#include "services/kv/core/store/conflict.h"
#include "services/kv/core/store/key_set.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/core/value/operation.h"
#include "services/kv/core/value/version.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {

class Transaction;

// Assigned by the driver, to match a reply with its proposal.
using ProposalId = uint64_t;

// Writes that a client sends without waiting for their answers, as in a BulkWrite. It may send all of them
// again, and they must keep their order then. So after one has failed, the later ones fail with ABORTED, and
// store no request id. Only the replicator uses the field.
struct Pipeline {
  bool has_failed = false;
};

// All operations of a proposal form a single event.
struct Proposal {
  ProposalId id = 0;
  std::vector<Operation> operations;  // On distinct keys, within the limits.
  std::string request_id;             // May be empty.
  size_t replicas = 1;                // Members that must have the write on stable storage before the reply.
  uint64_t replicas_until_ms = UINT64_MAX;  // Until when the reply waits for them, on the replicator's clock.
  VersionVector session;                    // The client's session. The write is ordered after it.
  // If set, `operations` is ignored. The replicator derives the operations from the conflict ledger.
  std::optional<ResolutionRequest> resolution_request = {};
  // If set, the replicator calls it at most once, when it is this proposal's turn, and replaces `operations`
  // by the result of Transaction::TakeOperations. No other write comes in between.
  std::function<absl::StatusOr<std::vector<Operation>>(Transaction*)> transact = {};
  // Its reply waits until the in-sync replicas have it, so a former primary may undo it; see
  // Undoer. Consecutive such proposals of a group may share one event.
  bool is_undoable = false;
  // Its client learns the version, and may use it in a condition. So the write shares no event.
  bool shows_version = false;
  // The client has marked it as a retry, so an earlier attempt may have run, or may still arrive.
  bool is_retry = false;
  std::shared_ptr<Pipeline> pipeline = nullptr;  // Null: its client waits for the answer.
  bool is_rescued = false;                       // A rescue makes it, and no client.

  // RawNode sets it for a retry whose request id only the other node of a pair may know. Unless the
  // replicator knows the id, it then runs the write only if MayRunTwice.
  bool may_have_run_elsewhere = false;
  bool has_all_writes = false;  // RawNode sets it for `transact`; see Failover::HasAllWrites.
  uint64_t counter = 0;         // Of the event, if its transaction has already needed it.

  bool ReadsKeys() const;
  // False if it has an increment, a condition or a transaction, whose second run would give a wrong result.
  bool MayRunTwice() const;
};

// Checks the operations or the resolution, and the request id. Errors as in limits.h. UNKNOWN
// (REQUEST_ID_MISSING): it is a retry without an id, and must not run twice.
absl::Status CheckProposal(const Proposal& proposal, const Limits& limits);
// Applies CheckPublicKey to the keys of a gRPC client's write. A rescue may write other keys, too.
absl::Status CheckPublicKeys(const Proposal& proposal);
// Returns the keys whose unconfirmed writes the answer waits for at a pair. That includes an error, and the
// replay of a request id. A resolution has all keys. REQUIRES: `transact` uses only the keys of `operations`.
KeySet KeysOf(const Proposal& proposal);

struct WriteResult {
  Timestamp version;  // Its counter is 0 if no operation had an effect, so that nothing was written.
  bool replayed = false;
  bool found = false;     // The key of the first operation had a value before.
  size_t replicas = 1;    // Members known to have the write on stable storage.
  size_t resolved = 0;    // Conflicts that the write has resolved.
  bool has_more = false;  // More open conflicts than one event can resolve.
  // The new value, if the first operation increments its key or its first field.
  std::optional<int64_t> sum = {};
  size_t added = 0;  // Fields that the first operation has added and removed.
  size_t removed = 0;
  // If the first operation changes an expiry: the key's expiry afterwards, and its value if it was requested.
  uint64_t expires_unix_ms = 0;
  std::optional<Value> value = {};
  uint64_t size = 0;           // Of a collection. For a map or set, `value` is the first Collection::Page.
  uint64_t next_position = 0;  // Of that page.
};

// Whether a node's data is complete enough to answer from it. A node that is merely behind is ready.
enum class Readiness : uint8_t {
  kReady,
  kStarting,    // It has no data, and is asking its peers whether they have some.
  kFilling,     // It is new or has lost data, and no peer has sent it everything yet.
  kNotAMember,  // Its peers send it nothing, because it has not been added or was removed.
};
// UNAVAILABLE (STARTING, FILLING, NOT_A_MEMBER) with a retry delay, unless the node is ready.
absl::Status CheckReady(Readiness readiness);
// UNAVAILABLE (SESSION_AHEAD) if the proposal reads keys and the version vector does not cover its session.
// It could then amend a base that the client has already replaced.
absl::Status CheckSession(const Proposal& proposal, const VersionVector& version_vector);

struct Reply {
  ProposalId id;
  absl::StatusOr<WriteResult> result;
  bool is_undoable = false;  // As in its proposal.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_PROPOSAL_H_
