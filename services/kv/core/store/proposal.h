// A client's write (a *proposal*) and its result, and the checks that depend on the state of the node. The
// server's codec.h converts these types to and from protobuf messages.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_PROPOSAL_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_PROPOSAL_H_

#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "services/clock/clock.h"
#include "services/kv/core/store/conflict.h"
#include "services/kv/core/store/key_set.h"
#include "services/kv/core/store/lock_call.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/core/value/operation.h"
#include "services/kv/core/value/version.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {

class Transaction;

// Assigned by the driver, to match a reply with its proposal.
using ProposalId = uint64_t;

// State shared by the writes that a client sends without waiting for their responses, as in a BulkWrite. The
// client may retry all of these writes, which must then still apply in order. So after one write has failed,
// the later ones fail with ABORTED, and store no request id. Only the replicator accesses has_failed.
struct Pipeline {
  bool has_failed = false;
};

// All operations of a proposal form a single event.
struct Proposal {
  ProposalId id = 0;
  std::vector<Operation> operations;  // On distinct keys, within the limits.
  std::string request_id;             // May be empty.
  size_t replicas = 1;                // Members that must have the write on stable storage before the reply.
  // When the reply stops waiting for `replicas`, on the replicator's clock.
  uint64_t replicas_until_ms = UINT64_MAX;
  VersionVector session;  // The client's session. The write is ordered after it.
  // If set, `operations` is ignored. The replicator derives the operations from the conflict ledger.
  std::optional<ResolutionRequest> resolution_request = {};
  // If set, the replicator calls it at most once, when it is this proposal's turn, and replaces `operations`
  // by the result of Transaction::TakeOperations. No other write comes in between.
  std::function<absl::StatusOr<std::vector<Operation>>(Transaction*)> transact = {};
  // The reply waits until the in-sync replica has the write. Until then, the write can be rolled back after a
  // failover; see Undoer. Consecutive undoable proposals of one commit may share one event.
  bool is_undoable = false;
  // The client is told the write's timestamp, and may use it in a condition. So the write needs an event of
  // its own.
  bool shows_version = false;
  // The client has marked the write as a retry, so an earlier attempt may have run, or may still arrive.
  bool is_retry = false;
  std::shared_ptr<Pipeline> pipeline = nullptr;  // Null unless the write is part of a Pipeline.
  bool is_rescued = false;                       // The write comes from `lamppost rescue`, not from a client.
  bool is_lock_renewal = false;                  // It adds no live data, although it is a Put.
  // If set, the proposal has no operations, and RawNode passes this call to its Locks.
  std::shared_ptr<const LockCall> lock_call = nullptr;

  // RawNode sets this for a retry whose first attempt may have run on the other side of a split brain. If the
  // request id of such a retry is not in the RequestTable, the replicator runs the write only if MayRunTwice
  // is true.
  bool may_have_run_elsewhere = false;
  bool has_all_writes = false;  // RawNode sets it for `transact`; see Failover::HasAllWrites.
  uint64_t counter = 0;         // The event's counter, if `transact` has already needed one. Otherwise 0.

  bool ReadsKeys() const;
  // False if the write has an increment, a condition or a transaction, so that a second run could give a
  // wrong result.
  bool MayRunTwice() const;
};

// Checks the operations or the resolution, and the request id. Returns the errors of limits.h, or UNKNOWN
// (REQUEST_ID_MISSING) for a retry that has no request id and must not run twice. In a pair, no write may,
// because a repeated Put could overwrite a later write.
absl::Status CheckProposal(const Proposal& proposal, const Limits& limits);
// Applies CheckPublicKey to the keys of a gRPC client's write. A rescue may write other keys, too.
absl::Status CheckPublicKeys(const Proposal& proposal);
// Returns the keys that the write uses. On a pair, the response waits until all writes of these keys are
// confirmed, even if the response is an error or a replayed result. For a conflict resolution, returns all
// keys. REQUIRES: `transact` uses only the keys of `operations`.
KeySet KeysOf(const Proposal& proposal);

// A replayed result has the `version` and `found` of the first attempt. It has that attempt's sums, counts
// and `value` only if the node can reproduce them, and never has different ones. Its `has_more` and
// `expires_unix_ms` describe the current state.
struct WriteResult {
  Timestamp version;  // Its counter is 0 if no operation had an effect, so that nothing was written.
  bool replayed = false;
  bool found = false;     // The key of the first operation had a value before.
  size_t replicas = 1;    // Members known to have the write on stable storage.
  size_t resolved = 0;    // Conflicts that the write has resolved.
  bool has_more = false;  // Open conflicts remain, because one event cannot resolve them all.
  // The new value, if the first operation increments its key or its first field.
  std::optional<int64_t> sum = {};
  size_t added = 0;  // Fields that the first operation has added and removed.
  size_t removed = 0;
  bool has_counts = true;  // False if a replay does not know `added` and `removed`.
  // If the first operation changes an expiry: the key's expiry afterwards, and its value if it was requested.
  uint64_t expires_unix_ms = 0;
  std::optional<Value> value = {};
  // The size of a collection. For a map or set, `value` holds only the first Collection::Page.
  uint64_t size = 0;
  uint64_t next_position = 0;  // Collection::Page::next_position of that page.
  // The key and the new value of each operation with Operation::returns_sum, in any order.
  std::vector<std::pair<std::string, int64_t>> sums = {};
  std::shared_ptr<const LockResult> lock = nullptr;  // For a Proposal::lock_call.
};

// Whether a node's data is complete enough to serve reads. A node that is merely behind is ready.
enum class Readiness : uint8_t {
  kReady,
  kStarting,    // The node has no data, and is asking its peers whether they have any.
  kFilling,     // Initial sync: the node is new or has lost data, and no peer has sent it everything yet.
  kNotAMember,  // The peers send the node nothing, because it has not been added or was removed.
};
// UNAVAILABLE (STARTING, FILLING, NOT_A_MEMBER) with a retry delay, unless the node is ready.
absl::Status CheckReady(Readiness readiness);
// Fails with UNAVAILABLE (SESSION_AHEAD) if the proposal reads keys and the version vector does not cover its
// session. The write could otherwise build on a value that the client has already replaced.
absl::Status CheckSession(const Proposal& proposal, const VersionVector& version_vector);

struct Reply {
  ProposalId id;
  absl::StatusOr<WriteResult> result;
  bool is_undoable = false;  // As in its proposal.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_PROPOSAL_H_
