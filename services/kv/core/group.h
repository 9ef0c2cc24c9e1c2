// What the parts of a replica share: its options, and the group of inputs that it is processing.
#ifndef LAMPPOST_SERVICES_KV_CORE_GROUP_H_
#define LAMPPOST_SERVICES_KV_CORE_GROUP_H_

#include <cstddef>
#include <cstdint>
#include <functional>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "services/kv/core/messages.h"
#include "services/kv/core/tracer.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

// When a committed batch is on stable storage.
enum class Stability {
  kAtFlushes,     // After the next Flushed.
  kAtEachCommit,  // Before its output leaves, so answers may already report it as durable.
};

// Whether the store is exactly as the node's last process left it.
enum class Continuity {
  kUnknown,  // It may be an older copy, and other nodes may know writes that are missing here.
  kProven,   // Nothing that ever left the node is missing.
};

// What the Lamport clock does before a client's write.
enum class ClockKind {
  kLogical,  // Nothing: it counts events.
  // It advances to the wall clock in microseconds (L. Lamport, "Time, Clocks, and the Ordering of Events in a
  // Distributed System", 1978, section "Physical Clocks").
  kHybrid,
};

struct LedgerLimits {
  size_t entries_max = 10000;
  uint64_t bytes_max = uint64_t{32} << 20;  // Keys and values.
  // An entry expires at most this long after it was written or resolved, by its writer's wall clock.
  uint64_t age_max_ms = uint64_t{30} * 24 * 60 * 60 * 1000;
};

struct ReplicaOptions {
  std::string node_id;
  std::string cluster;
  std::vector<std::string> peer_addresses;  // The other members.
  uint64_t boot_id = 0;                     // Random, different at each start.
  uint64_t incarnation_seed = 0;            // Random, for the low half of new incarnations.

  Continuity continuity = Continuity::kUnknown;
  ClockKind clock = ClockKind::kLogical;

  // How long to wait for the peers' answers about the stored incarnation.
  uint64_t incarnation_wait_ms = 2000;
  uint64_t undecided_retry_ms = 100;  // How often the peers are greeted until then.
  uint64_t heartbeat_ms = 250;        // A group greets each peer that was sent nothing for this long.
  uint64_t relay_ms = 1000;           // If a peer lacks writes of another node for this long, relay them.
  uint64_t refused_retry_ms = 500;    // How often a refused peer is greeted.
  uint64_t answer_fresh_ms = 2000;    // Older answers do not count for convergence.
  uint64_t repair_after_ms = 2000;    // If contents differ for this long, repair them.
  uint64_t window_bytes = 4u << 20;   // Approximate limit of unanswered data for each peer.
  uint64_t chunk_bytes = 128u << 10;  // Approximate size of a catch-up chunk.
  // While a peer still has to answer, new writes are collected for this long or up to this size, so that they
  // share a message and an fsync at the peer.
  uint64_t live_gather_ms = 5;
  uint64_t live_gather_bytes = 128u << 10;
  uint64_t expiry_ms = 250;              // How often to search for expired values.
  size_t expiries_max = 200;             // Values that one group expires.
  size_t waiting_proposals_max = 10000;  // Writes that wait until the incarnation is decided.
  size_t requests_max = 200000;          // The number of stored request ids.
  Stability stability = Stability::kAtFlushes;
  size_t held_replies_max = 10000;  // Writes that wait for other members.
  LedgerLimits ledger;
  // Tombstones are kept for this long after every member has them, so that interrupted watches can resume.
  uint64_t tombstone_retention_ms = 0;
  // Beyond this number, the oldest tombstones are collected as soon as every member has them.
  uint64_t tombstones_max = 200000;
};

// How durable a batch must be before its output takes effect.
enum class Urgency {
  kAsConfigured,  // According to the node's durability mode.
  // On stable storage, regardless of the mode: the batch reserves counters or begins an incarnation. If a
  // power failure took it back, the next start would issue the same timestamps again.
  kMustBeStable,
};

// The result of a group; replica.h shows the order in which it takes effect.
struct Output {
  Urgency urgency = Urgency::kAsConfigured;
  WriteBatch batch;
  std::vector<OutgoingMessage> messages;
  std::vector<OutgoingAnswer> answers;
  std::vector<Reply> replies;
  // Each reads data for a peer. Run them on any thread; the next group after that sends the data.
  std::vector<std::function<void()>> reads;
  std::vector<std::string> notes;     // For the log.
  std::vector<std::string> warnings;  // For the log, with higher severity.
  Tracer::Points trace;               // While the replica is traced.
  // Not OK: the store returns readable data that differs from what was written (DATA_LOSS, CONTENT_DAMAGED).
  // The replica continues, but its contents should be restored from peers (salvage.h).
  absl::Status damage;
};

// The present group. The parts of the replica read the time and add to the output, but none reads the output.
struct Group {
  uint64_t now_ms = 0;   // Never falls.
  uint64_t unix_ms = 0;  // The wall clock, which may jump.
  uint64_t unix_us = 0;  // The same in microseconds, for a hybrid clock.
  Output output;
  bool changes_state = false;  // The batch must include the state record.

  void Note(std::string text) { output.notes.push_back(std::move(text)); }
  void Warn(std::string text) { output.warnings.push_back(std::move(text)); }
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_GROUP_H_
