// Tells whether this node reaches its peer, and keeps the peer's latest heartbeat.
//
// A node *reaches* its peer while the peer's heartbeats echo ever newer ones of the node, so both directions
// must work. The peer's silence counts only while this node is able to listen:
// - Timeouts use the *running time*, which skips the pauses and the long steps of this node.
// - They begin again after the node was *deaf*. A deaf node runs, but exchanges no heartbeats: it undoes
//   writes, or is not a member.
//
// An *incompatible* process (peer.h) is never reached, so it gives no vote, lease or confirmation, and gets
// no new echo. But the node *hears* it, and so knows that it runs.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_FAILOVER_FAILURE_DETECTOR_H_
#define LAMPPOST_SERVICES_KV_CORE_FAILOVER_FAILURE_DETECTOR_H_

#include <algorithm>
#include <cstdint>
#include <optional>
#include <string>
#include <utility>

#include "services/kv/core/failover/heartbeat.h"
#include "services/kv/core/failover/options.h"
#include "services/kv/core/replication/replicator_view.h"

namespace lamppost::kv {

// One process of the peer.
struct Contact {
  PeerIndex index = 0;
  Heartbeat latest;
  std::optional<uint64_t> reached_ms;  // The running time at which its timeout last began.
  uint64_t lease_ms = 0;               // The sent_ms of the latest heartbeat whose echo has advanced.
  bool is_new = true;                  // No Update has seen this process yet, so it gets no echo.

  const Origin& origin() const { return latest.sender; }
  const std::string& node_id() const { return latest.sender.node_id; }
  const ElectionState& state() const { return latest.state; }
};

class FailureDetector {
 public:
  // Both must outlive this object.
  FailureDetector(const FailoverOptions* options, const ReplicatorView* replicator)
      : options_(*options), replicator_(*replicator) {}

  // Takes the state only of the process that answers at the peer's address. Returns whether that process is
  // new or newly reached, and should therefore get a heartbeat at once.
  bool Receive(Heartbeat heartbeat);
  // Returns the latest heartbeat of the peer that this node could not read, once.
  std::optional<Heartbeat> TakeUnreadable() { return std::exchange(unreadable_, std::nullopt); }
  // Advances the running time, and decides whether the peer is reached. Call it after Receive, before the
  // rest.
  // grace_ms: extends the timeout.
  void Update(uint64_t now_ms, uint64_t grace_ms);

  uint64_t now_ms() const { return updated_ms_.value_or(0); }
  uint64_t running_ms() const { return running_ms_; }
  // The longer of the timeouts of this node and of the peer's latest known process, reached or not.
  uint64_t timeout_ms() const { return timeout_ms_; }
  // Null unless the peer was reached at the latest Update.
  const Contact* peer() const { return is_reached_ ? &contact_ : nullptr; }
  // The latest heartbeat, also of a process that has ended. Empty at first.
  const Heartbeat& latest() const { return contact_.latest; }
  // Whether the peer has said within the timeout that it is in a long step, whether it was reached or not.
  bool IsPeerBusy() const { return IsRecent(busy_ms_); }
  // Whether an incompatible process of the peer has shown within the timeout that it runs.
  bool HearsIncompatiblePeer() const { return IsRecent(incompatible_ms_); }
  // For people: why a process of the peer is not reached any more. The text follows the peer's node id.
  const char* WhyUnreached() const {
    return HearsIncompatiblePeer() ? "runs an incompatible release" : "is silent or has restarted";
  }
  // Whether this node is deaf, or was so within the timeout.
  bool WasDeaf() const { return IsDeaf() || IsRecent(deaf_ms_); }
  // Whether the peer has begun to answer Syncs within the timeout, so that a heartbeat may be on its way.
  bool IsPeerArriving() const { return IsRecent(answering_since_ms_); }
  // The running time since which this node has not been deaf, and its peer neither busy nor incompatible.
  uint64_t able_since_ms() const {
    return std::max({deaf_ms_.value_or(0), busy_ms_.value_or(0), incompatible_ms_.value_or(0)});
  }
  // The running time at which any process of the peer was last reached, or 0.
  uint64_t reached_ms() const { return reached_ms_; }

  // Returns the other member, if the node has identified one. An entry of --peers that has never
  // answered does not count, because it may be this node's own address.
  std::optional<PeerIndex> OnlyPeer() const;

  // Whether the peer has committed these writes, by its heartbeats or its answers to Syncs.
  bool Has(const Contact& contact, const VersionVector& writes) const;
  uint64_t CounterAt(const Contact& contact, const Origin& origin) const;

  // Fills in the echo of a heartbeat for the peer.
  void AddEcho(Heartbeat* heartbeat) const;

 private:
  bool IsDeaf() const;
  bool IsRecent(const std::optional<uint64_t>& ms) const { return ms && running_ms_ - *ms < timeout_ms_; }

  const FailoverOptions& options_;
  const ReplicatorView& replicator_;
  Contact contact_;
  bool is_reached_ = false;
  std::optional<Heartbeat> unreadable_;
  uint64_t incompatibility_heard_ms_ = 0;  // The latest Incompatibility::heard_ms that an Update has seen.
  // These five are running times.
  uint64_t reached_ms_ = 0;
  std::optional<uint64_t> busy_ms_;
  std::optional<uint64_t> incompatible_ms_;
  std::optional<uint64_t> deaf_ms_;
  std::optional<uint64_t> answering_since_ms_;  // Unset while no peer answers Syncs.
  std::optional<uint64_t> updated_ms_;
  uint64_t running_ms_ = 0;
  uint64_t timeout_ms_ = options_.timeout_ms;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_FAILOVER_FAILURE_DETECTOR_H_
