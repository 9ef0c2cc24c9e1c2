// The messages between replicators. The server's sync_codec.h converts them to and from protobuf messages.
// docs/internals/protocol.md explains the protocol.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_MESSAGES_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_MESSAGES_H_

#include <array>
#include <cstddef>
#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <tuple>
#include <vector>

#include "absl/types/span.h"
#include "services/clock/clock.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/value/content_hash.h"
#include "services/kv/core/value/protocol_version.h"
#include "services/kv/core/value/version.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {

// Index in the replicator's list of peers.
using PeerIndex = size_t;
// A link that a peer has opened to this node. Later links have higher numbers.
using LinkId = uint64_t;

// Versions to send, shared by the messages to all peers.
using Entries = std::shared_ptr<const std::vector<KeyedVersion>>;
// Request ids with their results.
using Requests = std::shared_ptr<const std::vector<RequestRecord>>;

// The size of an entry for the limits of messages. Also limits the number of small entries, and the entries
// of their causal contexts.
uint64_t ApproximateBytes(const KeyedVersion& entry);
uint64_t ApproximateRequestBytes(const RequestRecord& request);
inline constexpr uint64_t kCausalContextEntryBytes = 4;
// The sum of VersionMemoryBytes. A node takes no message for which it exceeds its --memory-bytes-max.
uint64_t MemoryBytesOf(absl::Span<const KeyedVersion> entries);

// One process of a node. A restarted node is a new process.
struct ProcessId {
  std::string node_id;
  uint64_t boot_id = 0;

  friend bool operator==(const ProcessId&, const ProcessId&) = default;
  friend bool operator<(const ProcessId& a, const ProcessId& b) {
    return std::tie(a.node_id, a.boot_id) < std::tie(b.node_id, b.boot_id);
  }
};
// For traces (tracer.h): the number of known events of each process.
using VectorClock = std::map<ProcessId, uint64_t>;
inline constexpr size_t kVectorEntriesMax = 1024;
using Trace = std::shared_ptr<const VectorClock>;

// Tells whether the receiver can read a message. If it cannot, only the sequence and the fields that
// identify the sender count.
struct Dialect {
  ProtocolVersion protocol = kProtocolVersion;  // Of the sender.
  std::string unknown_value =
      {};  // For people: an enum value that the receiver does not know. Usually empty.

  bool IsReadableBy(const ProtocolVersion& own) const {
    return own.WorksWith(protocol) && unknown_value.empty();
  }
};
// For people: why a node refuses the peer, and what to do. REQUIRES: !dialect.IsReadableBy(own).
std::string WhyUnreadable(const Dialect& dialect, const ProtocolVersion& own);

// A message of the replication protocol. If the receiver's version vector covers `from`, it covers `to` once
// all entries up to the `last` message are durable. A message with receiver_incarnation 0 is a greeting,
// which only asks for an answer.
//
// Three kinds of messages carry entries. Pushes and catch-ups work as above. Each message of a full Sync
// (`full` is set) contains all versions in a range of keys. A key in this range that the message lacks was
// deleted and its tombstone collected, if `to` covers the receiver's version of it. The entries of a repair
// (`repair_buckets` is not 0) are merged regardless of the version vector, which does not change.
//
// At a pair, a catch-up or full Sync begins with messages that have only `requests`. The receiver keeps these
// in memory, and stores them with the `last` message.
struct SyncMessage {
  Timestamp clock;  // When it was sent. Its origin is the sender's incarnation (0: undecided).
  std::string cluster;
  ClusterId cluster_id;
  Shape shape = Shape::kCluster;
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
  VersionVector gc_watermark;      // Of a full Sync: the sender's GC watermark.
  VersionVector key_gc_watermark;  // The same without the tombstones of elements.
  uint64_t repair_buckets = 0;     // Bit i selects bucket i of the content hash.
  bool wants_buckets = false;
  // Not 0: the sender holds back a message whose MemoryBytesOf is this large.
  uint64_t needed_memory_bytes = 0;
  uint64_t fence = 0;  // See PairControl::SetFence.
  Trace trace;         // Null: the sender is not traced, or the message has no entries.
  // The receiver's address as the sender knows it, or empty. Sent as metadata of the link.
  std::string reached_at;
  Requests requests;  // Null: none. A push has those whose results its entries do not show.
  // Of a message with only requests, and of the last one of a catch-up or full Sync: the sequence of the
  // previous message with only requests; 0: there is none.
  uint64_t requests_after = 0;
  VersionVector client_writes;  // With `last`: as in the sender's DataState. A push has only one entry.
  Dialect dialect;

  bool HasOnlyRequests() const { return requests != nullptr && !last; }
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
  kClusterMismatch,  // Also for another shape.
  kUnknownMember,
  kDuplicateNodeId,
  kSelf,
  kStorage,
  kClock,
  kInvalid,
  // A full Sync or a long catch-up by another member comes first, to the receiver or the sender. Or the
  // receiver is in sync; see PairControl::RequireWholeEvents.
  kBusy,
  kRemoved,       // The sender was removed, and its disk is not a new one.
  kNotAtAddress,  // The sender is not the process that answers at that member's address.
  kNotAMember,    // As kUnknownMember, but certain: the receiver knows the ids of all its peers.
  kOtherFence,    // Only one of the two nodes knows of the latest election; see PairControl::SetFence.
  kIncompatible,  // The receiver cannot read this or a recent message of the sender; see Dialect.
};

// For people: how a node returns with a new disk.
inline constexpr char kHowToReturn[] =
    "check with 'lamppost status' that another member has the keys, move the node's data directory away, "
    "start "
    "the node, and use 'member add'";

// For people: "the peer belongs to another cluster".
const char* ToString(Refusal refusal);
// Whether a node that answers with this refusal considers the sender a member.
bool ImpliesMembership(Refusal refusal);

// How well a node can serve clients, from worst to best; see StateJudge.
enum class ServiceLevel : uint8_t { kUnready, kBehind, kImpaired, kNormal };

// What a node reports about itself in each answer.
struct NodeReport {
  uint64_t boot_id = 0;
  VersionVector version_vector;  // Empty if the node has lost part of its data.
  VersionVector durable_version_vector;
  // The targets of catch-ups from third nodes, and the writes of the receiver's incarnations that the node
  // has from unfinished Syncs.
  VersionVector incoming;
  VersionVector progress;  // How far the node has come in a catch-up from the receiver.
  Hash128 content_hash;
  bool is_recounting = false;  // The content hash is incomplete; see DataState::recounts.
  uint64_t birth = 0;          // As in SyncMessage.
  uint64_t unix_ms = 0;        // The wall clock. The version vector covers all earlier writes of the node.
  ServiceLevel service_level = ServiceLevel::kUnready;
  uint64_t fence = 0;             // As in SyncMessage.
  uint64_t memory_bytes_max = 0;  // As in ReplicatorOptions.
  ClusterId cluster_id;
};

struct SyncAnswer : NodeReport {
  Timestamp clock;  // When it was sent. Its origin is the answering node's incarnation (0: undecided).
  Refusal refusal = Refusal::kNone;
  std::string cluster;
  Shape shape = Shape::kCluster;
  uint64_t sequence = 0;
  // If requested; matches this version vector exactly.
  std::optional<std::array<Hash128, ContentHash::kBuckets>> buckets;
  Dialect dialect;
};

// Outputs of a replicator. CommitPipeline decides when they leave.
struct OutgoingMessage {
  PeerIndex peer;
  SyncMessage message;
};
struct OutgoingAnswer {
  LinkId link;
  SyncAnswer answer;
  std::string to;  // The node id of the receiver.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_MESSAGES_H_
