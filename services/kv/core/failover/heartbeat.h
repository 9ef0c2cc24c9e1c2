// The only message of the fail-over protocol. Each heartbeat has the complete state of its sender, so it may
// be lost, repeated or overtaken. It has no answer, and is no event of the Lamport clock.
#ifndef LAMPPOST_SERVICES_KV_CORE_FAILOVER_HEARTBEAT_H_
#define LAMPPOST_SERVICES_KV_CORE_FAILOVER_HEARTBEAT_H_

#include <cstdint>
#include <string>
#include <vector>

#include "absl/algorithm/container.h"
#include "services/clock/clock.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {

// A primary and the nodes that have all writes that it has acknowledged. A node with a new incarnation may
// have lost data, so it is not the node that an epoch names.
struct Epoch {
  uint64_t number = 0;  // 0: none yet. Both sides of a cut can use the same number.
  Origin primary;
  std::vector<Origin> in_sync;  // Sorted. Includes the primary.

  bool Includes(const Origin& node) const { return absl::c_linear_search(in_sync, node); }
  friend bool operator==(const Epoch&, const Epoch&) = default;
};

enum class Role : uint8_t {
  kWaiting,    // It has no primary.
  kCandidate,  // It wants to become the primary, and collects the writes of its voter.
  kVoter,      // It supports the candidate `leader`.
  kPrimary,    // Also while it hands over.
  kReplica,    // It reaches the primary `leader`.
};

// The acknowledged writes that a store lacks, and that no node has any more; see loss.h.
enum class Loss : uint8_t {
  kNone,
  kUnknown,       // Only the witness can tell, and it has not answered.
  kWritesOfPeer,  // The peer has served alone, and has then lost its store.
  kRestOfSync,    // The store has only a part of a Sync, whose sender has lost the rest.
  kBothStores,    // Both stores are blank, but a pair has served at their addresses.
};

// What a node tells its peer about its witness.
struct WitnessState {
  std::string url;           // Stored. Empty: the node has no witness, and the rest is 0.
  uint64_t store = 0;        // Stored. The random name under which the record knows this node's data.
  uint64_t incarnation = 0;  // Of the witness. 0: the latest call has failed.

  friend bool operator==(const WitnessState&, const WitnessState&) = default;
};

// The part of a heartbeat whose change is sent at once.
struct ElectionState {
  Role role = Role::kWaiting;
  Origin leader;       // The node itself for a candidate or primary. Empty if it has none.
  Epoch epoch;         // Stored.
  uint64_t fence = 1;  // Stored; see PairControl::SetFence.
  // Stored. How often a node has begun to serve alone with a claim. It is a part of the replicator's fence.
  uint64_t claims = 0;
  ServiceLevel service_level = ServiceLevel::kUnready;
  bool is_in_sync = false;   // It may serve without the primary; see Failover::UpdateInSync.
  bool is_stopping = false;  // It leaves the in-sync set, and does not stand for election.
  std::string successor;     // It has stepped down in favour of this node. Usually empty.
  WitnessState witness;
  bool is_store_new = false;  // Stored. It has neither served nor been in sync.
  // Stored. The store is new, and did not begin with data, such as that of a snapshot.
  bool is_store_blank = false;
  Loss loss = Loss::kNone;  // Of its own store.

  bool MayStand() const { return service_level != ServiceLevel::kUnready && !is_stopping; }
  // Whether the echoes of the node `self` in this state renew its primary's lease. A dropped replica gives no
  // lease. Otherwise it could never claim beside a primary that sends heartbeats but may not serve.
  bool GivesLease(const Origin& self) const { return role == Role::kReplica && epoch.Includes(self); }
  friend bool operator==(const ElectionState&, const ElectionState&) = default;
};

// Names a received heartbeat, so that its sender learns that it has arrived.
struct Echo {
  uint64_t boot_id = 0;
  uint64_t sent_ms = 0;
};

struct Heartbeat {
  Origin sender;  // Its incarnation is 0 until it is decided.
  std::string cluster;
  uint64_t cluster_id = 0;  // See ClusterId::final_value.
  uint64_t boot_id = 0;
  uint64_t sequence = 0;  // Rises with each heartbeat of the process.
  uint64_t sent_ms = 0;   // On the sender's monotonic clock. Failover::KeepAlive can repeat it.
  Echo heard = {};        // The latest heartbeat that the sender has received from the receiver.
  // The sent_ms of the latest such heartbeat that has restarted the sender's timeout. 0: none.
  uint64_t lease_ms = 0;
  uint64_t timeout_ms = 0;  // The sender's own; see FailoverOptions.
  ElectionState state;
  VersionVector version_vector;       // DataSet::confirmable.
  VersionVector partial_writes = {};  // DataSet::PartiallySyncedOf the receiver.
  VersionVector accepted_parts = {};  // As in EpochRecord.
  bool is_busy = false;  // The sender is in a long step, so it answers no Syncs and decides nothing.
  std::string receiver_address = {};  // At which the sender reaches the receiver.
  Dialect dialect = {};
};

struct OutgoingHeartbeat {
  PeerIndex peer;
  Heartbeat heartbeat;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_FAILOVER_HEARTBEAT_H_
