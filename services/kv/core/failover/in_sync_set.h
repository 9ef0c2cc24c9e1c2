// The primary's view of its replica: whether it confirms the writes, and when it is dropped or admitted.
//
// | transition | from     | to       | when the replica                                                   |
// | Join       | kOut     | kJoining | follows, is less than a second behind, and has waited its delay    |
// | Admit      | kJoining | kInSync  | has all writes from before it joined, and its catch-up has ended   |
// | Drop       | any      | kOut     | stops, restarts, or gives no lease or confirmation for the timeout |
//
// A rescue drops the replica, too. Its confirmations cover only the primary's own writes, so it could
// otherwise take over with later writes, but without the rescued ones.
//
// New writes wait for a joining replica, too, so that it can catch up under any load. The idea is that of
// Kafka's in-sync replicas and of W. Lin et al., "PacificA: Replication in Log-Based Distributed Storage
// Systems", 2008.
//
// Pure; not thread-safe. Times are running times (failure_detector.h), except for the lease.
#ifndef LAMPPOST_SERVICES_KV_CORE_FAILOVER_IN_SYNC_SET_H_
#define LAMPPOST_SERVICES_KV_CORE_FAILOVER_IN_SYNC_SET_H_

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "services/kv/core/failover/failure_detector.h"
#include "services/kv/core/failover/options.h"
#include "services/kv/core/failover/route.h"
#include "services/kv/core/failover/throttle.h"
#include "services/kv/core/replication/replicator_view.h"

namespace lamppost::kv {

// Measures how far one node is behind another, in rounds. A round ends when the follower has the writes that
// the leader had at its beginning.
class LagMeter {
 public:
  const VersionVector& target() const { return target_; }
  // has_target: whether the follower covers target().
  void Update(uint64_t now_ms, bool has_target, const VersionVector& leader);
  // Whether the latest round and the present one are shorter than a second.
  bool IsClose(uint64_t now_ms) const;
  uint64_t RoundMs(uint64_t now_ms) const { return now_ms - began_ms_.value_or(now_ms); }

 private:
  VersionVector target_;
  std::optional<uint64_t> began_ms_;
  uint64_t previous_round_ms_ = UINT64_MAX;
};

class InSyncSet {
 public:
  // Begins with the primary alone. A voter that was in sync joins at once, so that the first reply waits for
  // it. All arguments must outlive this object.
  InSyncSet(const FailoverOptions* options, const ReplicatorView* replicator,
            const FailureDetector* detector);

  // When a replica that is out may join.
  enum class Rejoin {
    kAfterDelay,
    kAtOnce,  // Without a delay, because the primary cannot serve without the replica.
    kNever,   // The two would serve without some acknowledged writes; see loss.h.
  };
  // Returns the reason for a change of members(), or nothing.
  std::string Update(Rejoin rejoin);
  // Extends the lease by the latest heartbeat, and changes nothing else.
  void RenewLease(uint64_t now_ms);
  // The node has merged a rescue, so the next Update drops the replica.
  void NoteRescue() { follower_.lacks_rescue = true; }

  // The primary and its in-sync replica, sorted.
  std::vector<Origin> members() const;
  FollowerState StateOf(const Origin& peer) const { return follower_.origin == peer ? state() : State::kOut; }
  FollowerState state() const { return follower_.state; }
  // Whether the reached peer, in any role, nearly has the writes of this node.
  bool IsPeerClose() const { return follower_.lag.IsClose(detector_.running_ms()); }
  // Whether the replica is in sync, and this node has the writes that the replica had when it joined.
  bool HasWritesOfReplica() const {
    return state() == State::kInSync && follower_.brought.IsCoveredBy(replicator_.version_vector());
  }
  // As Failover::position and Failover::clearance.
  uint64_t position() const;
  const Clearance& clearance() const { return clearance_; }
  // The counter up to which a replica that is not kOut has this node's writes.
  uint64_t confirmed_counter() const;

 private:
  using State = FollowerState;
  // One process of the peer.
  struct Follower {
    uint64_t boot_id = 0;
    Origin origin;
    State state = State::kOut;
    LagMeter lag;
    Throttle throttle;
    VersionVector base;           // In kJoining: the writes from before it joined.
    VersionVector brought;        // Unless kOut: its own version vector when it joined.
    uint64_t confirmed = 0;       // Unless kOut: its latest position.
    uint64_t progress_ms = 0;     // When it last confirmed a write or a frame, or had nothing to confirm.
    uint64_t furthest_frame = 0;  // As in Peer, at the latest Update.
    uint64_t lease_ms = 0;        // Its latest Heartbeat::lease_ms as a replica of this node.
    uint64_t given_ms = 0;        // The latest of them that counts; see ElectionState::GivesLease.
    uint64_t followed_ms = 0;     // When it last renewed the lease in time.
    bool is_late = false;         // Its latest echo came too late for that.
    bool lacks_rescue = false;    // The node has merged a rescue since the replica joined.
    uint64_t dropped_ms = 0;
    std::optional<uint64_t> delay_ms;  // Before it may join again. Unset: it was never dropped.
  };

  // Returns the reached peer if it is the process of follower_, or null.
  const Contact* ContactOfFollower() const;
  void Meet(const Contact& contact);
  bool Follows(const Contact& contact) const;
  void ObserveEcho(const Contact& contact, uint64_t now_ms);
  void Observe(const Contact& contact);
  bool MayJoin(Rejoin rejoin) const;
  bool HasCaughtUp(const Contact& contact) const;
  const char* WhyDrop(const Contact& contact) const;
  void Join(uint64_t confirmed);
  void Drop();
  bool AreRepliesHeldBack();
  uint64_t LeaseEndsMs() const;
  void UpdateClearance();

  const FailoverOptions& options_;
  const ReplicatorView& replicator_;
  const FailureDetector& detector_;
  const uint64_t first_counter_;  // Of this node, when it became the primary.
  Follower follower_;
  Clearance clearance_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_FAILOVER_IN_SYNC_SET_H_
