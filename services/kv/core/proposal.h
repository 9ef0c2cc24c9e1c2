// A client's write and its result, and the checks that depend on the state of the node. The server's codec.h
// converts them to and from protobuf messages.
#ifndef LAMPPOST_SERVICES_KV_CORE_PROPOSAL_H_
#define LAMPPOST_SERVICES_KV_CORE_PROPOSAL_H_

#include <cstddef>
#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "services/clock/clock.h"
#include "services/kv/core/conflict.h"
#include "services/kv/core/map_value.h"
#include "services/kv/core/version.h"
#include "services/kv/core/version_vector.h"

namespace lamppost::kv {

class Transaction;

// Assigned by the driver, to match a reply with its proposal.
using ProposalId = uint64_t;

// What a key must be at the answering node for an operation to apply. An expired value counts as absent.
struct WriteCondition {
  enum class Kind : uint8_t { kNone, kAbsent, kPresent, kVersion };
  Kind kind = Kind::kNone;
  // For kVersion. If the random half of its incarnation is 0, as in "17@A.1", that half is not compared.
  Timestamp version = {};
};

// One part of a client's write. All operations of a write form a single event.
struct Operation {
  std::string key;
  std::optional<Value> value = {};  // Unset: delete the key.
  uint64_t ttl_ms = 0;              // Time to live. 0: no expiry, unless expires_unix_ms is set.
  bool replaces_expired = false;    // See Version.
  uint64_t expires_unix_ms = 0;     // Replaces ttl_ms.
  // If set, adds it to the key's integer, and `value` is unset. Without a ttl, the expiry stays.
  std::optional<int64_t> delta = {};
  std::string amendments = {};  // See Version. Only the replica sets it.
  // Changes only the expiry, and `value` is unset; without a ttl, the key no longer expires. Has no effect on
  // a key without a value. An expiry that has passed deletes the key. With `delta` or `map`, both apply.
  bool is_expire = false;
  bool if_no_expiry = false;   // With `delta`, `map` or `is_expire`: an existing expiry stays.
  bool returns_value = false;  // With `is_expire`: see WriteResult::value.
  WriteCondition condition = {};
  // If set, changes fields, and `value` and `delta` are unset. Without a ttl, the expiry stays.
  std::optional<MapChange> map = {};

  bool AmendsContent() const { return delta || map; }
  // Whether the effect depends on the key's present version.
  bool ReadsKey() const {
    return AmendsContent() || is_expire || condition.kind != WriteCondition::Kind::kNone;
  }
};
struct Proposal {
  ProposalId id = 0;
  std::vector<Operation> operations;  // On distinct keys, within the limits.
  std::string request_id;             // May be empty.
  size_t replicas = 1;                // Members that must have the write on stable storage before the reply.
  uint64_t replicas_until_ms = UINT64_MAX;  // Until when the reply waits for them, on the replica's clock.
  VersionVector session;                    // The client's session. The write is ordered after it.
  // If set, `operations` is ignored. The replica derives the operations from the conflict ledger.
  std::optional<ResolutionRequest> resolution_request = {};
  // If set, the replica calls it at most once, when it is this proposal's turn, and replaces `operations` by
  // the result of Transaction::TakeOperations. No other write comes in between.
  std::function<absl::StatusOr<std::vector<Operation>>(Transaction*)> transact = {};

  bool ReadsKeys() const;
};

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
};

// Whether a node's data is complete enough to answer from it. A node that is merely behind is ready.
enum class Readiness : uint8_t {
  kReady,
  kStarting,    // It has no data, and is asking its peers whether they have some.
  kFilling,     // It is new or has lost data, and no peer has sent it everything yet.
  kNotAMember,  // Its peers send it nothing, because it has not been added or was removed.
};
// UNAVAILABLE (STARTING, REFILLING, NOT_A_MEMBER) with a retry delay, unless the node is ready.
absl::Status CheckReady(Readiness readiness);
// UNAVAILABLE (SESSION_AHEAD) if the proposal reads keys and the version vector does not cover its session.
// It could then amend a base that the client has already replaced.
absl::Status CheckSession(const Proposal& proposal, const VersionVector& version_vector);
// FAILED_PRECONDITION (CONDITION_FAILED). visible: the key's version if it has a value, otherwise null.
absl::Status CheckCondition(const Operation& operation, const Version* visible);

struct Reply {
  ProposalId id;
  absl::StatusOr<WriteResult> result;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_PROPOSAL_H_
