// Inputs and outputs of a Replica. The server's codecs convert them to and from protobuf messages.
// docs/protocol.md explains the protocol.
#ifndef LAMPPOST_SERVICES_KV_CORE_MESSAGES_H_
#define LAMPPOST_SERVICES_KV_CORE_MESSAGES_H_

#include <array>
#include <cstddef>
#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <tuple>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/clock/clock.h"
#include "services/kv/core/conflict.h"
#include "services/kv/core/content_hash.h"
#include "services/kv/core/version.h"

namespace lamppost::kv {

// Index in the replica's list of peers.
using PeerIndex = size_t;
// A link that a peer has opened to this node. Later links have higher numbers.
using LinkId = uint64_t;
// Assigned by the driver, to match a reply with its proposal.
using ProposalId = uint64_t;

// Versions to send, shared by the messages to all peers.
using Entries = std::shared_ptr<const std::vector<KeyedVersion>>;

// One process of a node. A restarted node is a new process.
struct ProcessId {
  std::string node_id;
  uint64_t boot_id = 0;

  friend bool operator==(const ProcessId& a, const ProcessId& b) {
    return a.boot_id == b.boot_id && a.node_id == b.node_id;
  }
  friend bool operator<(const ProcessId& a, const ProcessId& b) {
    return std::tie(a.node_id, a.boot_id) < std::tie(b.node_id, b.boot_id);
  }
};
// For traces (tracer.h): the number of known events of each process.
using VectorClock = std::map<ProcessId, uint64_t>;
inline constexpr size_t kVectorEntriesMax = 1024;
using Trace = std::shared_ptr<const VectorClock>;

struct KeyRange {
  std::string start;  // Inclusive.
  std::string end;    // Exclusive. Empty: no bound.
};

// A message of the replication protocol. If the receiver's version vector covers `from`, it covers `to` once
// all entries up to the `last` message are durable. A message with receiver_incarnation 0 is a greeting,
// which only asks for an answer.
//
// Three kinds of messages carry entries. Pushes and catch-ups work as above. Each message of a full Sync
// (`full` is set) contains all versions in a range of keys. A key in this range that the message lacks was
// deleted and its tombstone collected, if `to` covers the receiver's version of it. The entries of a repair
// (`repair_buckets` is not 0) are merged regardless of the version vector, which does not change.
struct SyncMessage {
  Timestamp clock;  // When it was sent. Its origin is the sender's incarnation (0: undecided).
  std::string cluster;
  uint64_t boot_id = 0;
  uint64_t receiver_incarnation = 0;
  VersionVector from;
  VersionVector to;
  Entries entries;  // Null: none.
  bool last = true;
  uint64_t progress = 0;  // See CatchUp; 0 for pushes.
  uint64_t after = 0;     // Of a catch-up: the sequence of its previous message; 0: this is the first.
  uint64_t sequence = 0;  // On this link.
  uint64_t birth = 0;     // The incarnation in which the sender's data directory was created; 0: it is empty.
  std::optional<KeyRange> full;
  VersionVector gc_watermark;   // Of a full Sync: the sender's GC watermark.
  uint64_t repair_buckets = 0;  // Bit i selects bucket i of the content hash.
  bool wants_buckets = false;
  Trace trace;  // Null: the sender is not traced.
  // The receiver's address as the sender knows it, or empty. Sent as metadata of the link.
  std::string reached_at;

  // Whether it only asks for an answer. It has no data, so any incarnation of the receiver accepts it.
  bool IsGreeting() const { return receiver_incarnation == 0; }
  // Whether it is part of a catch-up or a full Sync. The end of an empty catch-up looks like a push.
  bool IsCatchUp() const { return progress != 0 || full.has_value(); }
};

// The message's entries, or an empty list.
const std::vector<KeyedVersion>& EntriesOf(const SyncMessage& message);

enum class Refusal {
  kNone,
  kGap,
  kOtherIncarnation,
  kFenced,
  kClusterMismatch,
  kUnknownMember,
  kDuplicateNodeId,
  kSelf,
  kStorage,
  kClock,
  kInvalid,
  kBusy,     // A full Sync or a long catch-up by another member comes first, to the receiver or the sender.
  kRemoved,  // The sender was removed, and its disk is not a new one.
  kNotAtAddress,  // The sender is not the process that answers at that member's address.
  kNotAMember,    // As kUnknownMember, but certain: the receiver knows the ids of all its peers.
};

// For people: "the peer belongs to another cluster".
const char* ToString(Refusal refusal);
// Whether a node that answers with this refusal considers the sender a member.
bool ImpliesMembership(Refusal refusal);

// What a node reports about itself in each answer.
struct NodeReport {
  uint64_t boot_id = 0;
  VersionVector version_vector;  // Empty if the node has lost part of its data.
  VersionVector durable_version_vector;
  // The targets of catch-ups from third nodes, and the writes of the receiver's incarnations that the node
  // has from unfinished Syncs.
  VersionVector pending;
  VersionVector progress;  // How far the node has come in a catch-up from the receiver.
  Hash128 content_hash;
  uint64_t birth = 0;    // As in SyncMessage.
  uint64_t unix_ms = 0;  // The wall clock. The version vector covers all earlier writes of the node.
};

struct SyncAnswer : NodeReport {
  Timestamp clock;  // When it was sent. Its origin is the answering node's incarnation (0: undecided).
  Refusal refusal = Refusal::kNone;
  std::string cluster;
  uint64_t sequence = 0;
  // If requested; matches this version vector exactly.
  std::optional<std::array<Hash128, ContentHash::kBuckets>> buckets;
  Trace trace;  // As in SyncMessage.
};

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
  // a key without a value. An expiry that has passed deletes the key.
  bool is_expire = false;
  bool if_no_expiry = false;   // With `delta` or `is_expire`: an existing expiry stays.
  bool returns_value = false;  // With `is_expire`: see WriteResult::value.
  WriteCondition condition = {};

  // Whether the effect depends on the key's present version.
  bool ReadsKey() const { return delta || is_expire || condition.kind != WriteCondition::Kind::kNone; }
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

  bool ReadsKeys() const;
};

struct WriteResult {
  Timestamp version;  // Its counter is 0 if no operation had an effect, so that nothing was written.
  bool replayed = false;
  bool found = false;               // The key of the first operation had a value before.
  size_t replicas = 1;              // Members known to have the write on stable storage.
  size_t resolved = 0;              // Conflicts that the write has resolved.
  bool has_more = false;            // More open conflicts than one event can resolve.
  std::optional<int64_t> sum = {};  // The new value, if the first operation is an increment.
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

// Outputs of a replica. The driver makes the batch durable and informs the replica before it sends any of
// them.
struct OutgoingMessage {
  PeerIndex peer;
  SyncMessage message;
};
struct OutgoingAnswer {
  LinkId link;
  SyncAnswer answer;
  std::string to;  // The node id of the receiver.
};
struct Reply {
  ProposalId id;
  absl::StatusOr<WriteResult> result;
};

// Validates client writes. All input from outside passes these checks before it reaches the replica.

constexpr size_t kKeyBytesMax = 1024;
constexpr size_t kNodeIdBytesMax = 32;
constexpr size_t kClusterBytesMax = 64;
constexpr size_t kRequestIdBytesMax = 64;
constexpr size_t kOperationsMax = 1000;

struct Limits {
  size_t value_bytes_max = size_t{1} << 20;
  // The size of all keys and values of one Write. A single value of value_bytes_max always fits.
  size_t batch_bytes_max = size_t{2} << 20;
};

// INVALID_ARGUMENT: KEY_EMPTY, KEY_TOO_LONG, KEY_NOT_UTF8, KEY_HAS_NUL.
absl::Status CheckKey(absl::string_view key);
// Whether the key belongs to the store itself. System keys begin with NUL, which client keys cannot contain.
// They are stored, replicated, collected and repaired like all others, but clients neither see nor count
// them.
bool IsSystemKey(absl::string_view key);
// For entries from peers: a client key, or a system key of a NUL and 1 to kKeyBytesMax - 1 printable ASCII
// characters. KEY_INVALID, or errors as for CheckKey.
absl::Status CheckStoredKey(absl::string_view key);
// Checks the keys, the values (VALUE_TOO_LARGE, VALUE_NOT_UTF8), the number of operations (BATCH_EMPTY,
// BATCH_TOO_LARGE), that keys are distinct (KEY_REPEATED), and the request id (REQUEST_ID_INVALID).
absl::Status CheckProposal(const Proposal& proposal, const Limits& limits);
// 1 to 32 characters of A-Z a-z 0-9 . _ - (NODE_ID_INVALID).
absl::Status CheckNodeId(absl::string_view node_id);
// 1 to 64 of the same characters (CLUSTER_INVALID).
absl::Status CheckCluster(absl::string_view cluster);
// Whether the incarnation can exist. New incarnations are one above the highest known one, so one that is far
// above is forged or damaged. Adopting it would use up the remaining ones.
bool IsPlausible(const Origin& origin, const VersionVector& known);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_MESSAGES_H_
