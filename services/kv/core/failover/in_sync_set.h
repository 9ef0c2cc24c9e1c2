// The primary's view of its replicas: which of them confirm its writes, and which are dropped or admitted.
//
// | transition | from     | to       | when the replica                                                   |
// | Join       | kOut     | kJoining | follows, is less than a second behind, and has served its delay    |
// | Admit      | kJoining | kInSync  | has all writes from before it joined, and its catch-up has ended   |
// | Drop       | any      | kOut     | stops, restarts, or gives no lease or confirmation for the timeout |
//
// New writes wait for joining replicas, too, so that those can catch up under any load. The idea is that of
// Kafka's in-sync replicas and of W. Lin et al., "PacificA: Replication in Log-Based Distributed Storage
// Systems", 2008.
//
// Pure; not thread-safe. Times are running times (contacts.h), except for the lease.
#ifndef LAMPPOST_SERVICES_KV_CORE_FAILOVER_IN_SYNC_SET_H_
#define LAMPPOST_SERVICES_KV_CORE_FAILOVER_IN_SYNC_SET_H_

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "services/kv/core/failover/contacts.h"
#include "services/kv/core/failover/options.h"
#include "services/kv/core/failover/route.h"
#include "services/kv/core/replication/replica.h"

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
  // Whether the rounds are long, and have stopped becoming shorter.
  bool IsLosing() const { return is_losing_; }
  uint64_t RoundMs(uint64_t now_ms) const { return now_ms - began_ms_.value_or(now_ms); }

 private:
  VersionVector target_;
  std::optional<uint64_t> began_ms_;
  uint64_t previous_round_ms_ = UINT64_MAX;
  bool is_losing_ = false;
};

class InSyncSet {
 public:
  // Begins with the primary alone. Its voters that were in sync join at once, so that the first reply waits
  // for them. All arguments must outlive this object.
  InSyncSet(const FailoverOptions* options, const Replica* replica, const Contacts* contacts);

  // Whether a dropped replica serves its delay. A primary that cannot serve without it has nothing to
  // protect.
  enum class Rejoin { kAfterDelay, kAtOnce };
  // Returns the reasons for a change of members(), or nothing.
  std::string Update(Rejoin rejoin);
  // Extends the lease by the latest heartbeats, and changes nothing else.
  void RenewLease(uint64_t now_ms);

  // The primary and its in-sync replicas, sorted.
  std::vector<Origin> members() const;
  FollowerState StateOf(const Origin& peer) const;
  // Whether any replica has to confirm writes.
  bool AwaitsReplicas() const;
  // Whether a reached peer, of any role, nearly has the writes of this node.
  bool IsClose(const Contact& contact) const;
  // As Failover::position and Failover::release.
  uint64_t position() const;
  const Release& release() const { return release_; }
  // The counter up to which all awaited replicas have this node's writes.
  uint64_t confirmed_counter() const { return confirmed_counter_; }

 private:
  using State = FollowerState;
  // One process of a peer.
  struct Follower {
    uint64_t boot_id = 0;
    Origin origin;
    State state = State::kOut;
    LagMeter lag;
    VersionVector base;           // In kJoining: the writes from before it joined.
    uint64_t confirmed = 0;       // Unless kOut: its latest position.
    uint64_t progress_ms = 0;     // When it last confirmed a write or a frame, or had nothing to confirm.
    uint64_t furthest_frame = 0;  // As in Peer, at the latest Update.
    uint64_t lease_ms = 0;        // Its latest Heartbeat::lease_ms as a replica of this node.
    uint64_t given_ms = 0;        // The latest of them that counts; see ElectionState::GivesLease.
    uint64_t followed_ms = 0;     // When it last renewed the lease in time.
    bool is_late = false;         // Its latest echo came too late for that.
    uint64_t dropped_ms = 0;
    std::optional<uint64_t> delay_ms;  // Before it may join again. Unset: it was never dropped.
  };

  Follower* FollowerOf(const Contact& contact);
  bool Follows(const Contact& contact) const;
  void ObserveEcho(const Contact& contact, uint64_t now_ms, Follower* follower);
  void Observe(const Contact& contact, Follower* follower);
  bool HasCaughtUp(const Contact& contact, const Follower& follower) const;
  const char* WhyDrop(const Follower& follower) const;
  void Join(uint64_t confirmed, Follower* follower);
  void Drop(Follower* follower);
  uint64_t LeaseEndsMs() const;
  void UpdateRelease();

  const FailoverOptions& options_;
  const Replica& replica_;
  const Contacts& contacts_;
  const uint64_t first_counter_;               // Of this node, when it became the primary.
  std::map<std::string, Follower> followers_;  // By node id.
  Release release_;
  uint64_t confirmed_counter_ = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_FAILOVER_IN_SYNC_SET_H_
