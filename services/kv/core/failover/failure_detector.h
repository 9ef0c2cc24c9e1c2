// Decides whether this node can reach its peer, and keeps the peer's latest heartbeat.
//
// A node *reaches* its peer as long as the peer's heartbeats echo ever newer heartbeats of the node, which
// proves that both directions work. The peer's silence counts towards the timeout only while this node is
// able to listen:
// - Timeouts are measured in *running time*: monotonic time without this node's pauses and long groups.
// - A node suspends its heartbeats while it rolls back writes or is not a member. Timeouts start again
//   afterwards.
//
// A *crash hint* makes the peer unreached at once, without a timeout: the connection to the peer has broken,
// and a new one has failed. A hint proves nothing, because a proxy or firewall can do the same to a running
// peer. The next heartbeat of the peer withdraws the hint.
//
// A peer process that runs an incompatible release (peer.h) is never reached. It gets no new echo, and its
// votes, leases and confirmations do not count. But this node still *hears* its messages, and so knows that
// it is running.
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

// What this node knows about one process of its peer. A restart of the peer starts a new Contact.
struct Contact {
  PeerIndex index = 0;
  Heartbeat latest;
  // The running time at which the peer's timeout last restarted. Unset: the peer is not reached.
  std::optional<uint64_t> reached_ms;
  // The sent_ms of the peer's latest heartbeat that had a newer echo than the previous one.
  uint64_t lease_ms = 0;
  // The monotonic time of a crash hint. Unset if there was none since the latest heartbeat.
  std::optional<uint64_t> crash_hint_ms;
  bool is_new = true;  // No Update has seen this process yet, so this node does not echo its heartbeats yet.

  const Origin& origin() const { return latest.sender; }
  const std::string& node_id() const { return latest.sender.node_id; }
  const ElectionState& state() const { return latest.state; }
};

class FailureDetector {
 public:
  // Both must outlive this object.
  FailureDetector(const FailoverOptions* options, const ReplicatorView* replicator)
      : options_(*options), replicator_(*replicator) {}

  // Records a heartbeat. The state in the heartbeat is ignored unless the sender is the process that answers
  // Syncs at the peer's address. Returns whether that process is new or has just become reachable, and should
  // therefore get a heartbeat immediately.
  bool Receive(Heartbeat heartbeat);
  // Returns and forgets the latest heartbeat that this node could not read because the sender's release is
  // incompatible.
  std::optional<Heartbeat> TakeUnreadable() { return std::exchange(unreadable_, std::nullopt); }
  // Records a crash hint. `now_ms` must be read after all earlier calls of Receive.
  void HintCrash(uint64_t now_ms);
  // Advances the running time, and decides whether the peer is reached. Call it after Receive and before the
  // accessors below. `grace_ms` is added to the timeout.
  void Update(uint64_t now_ms, uint64_t grace_ms);

  uint64_t now_ms() const { return updated_ms_.value_or(0); }
  uint64_t running_ms() const { return running_ms_; }
  // The effective timeout: the longer of this node's timeout and that of the peer's latest known process,
  // even if that process is not reached.
  uint64_t timeout_ms() const { return timeout_ms_; }
  // How long a peer that is reached may take for one step; see options.h.
  uint64_t patience_ms() const { return std::max(timeout_ms_, options_.patience_min_ms); }
  // Null unless the peer was reached at the latest Update.
  const Contact* peer() const { return is_reached_ ? &contact_ : nullptr; }
  // The peer's latest heartbeat, even if its process has exited. Empty until the first one arrives.
  const Heartbeat& latest() const { return contact_.latest; }
  const std::optional<uint64_t>& crash_hint_ms() const { return contact_.crash_hint_ms; }
  // Whether the peer has reported within the timeout that it is busy with a long group. The peer does not
  // have to be reached.
  bool IsPeerBusy() const { return IsRecent(busy_ms_); }
  // Whether a message of an incompatible process of the peer has arrived within the timeout.
  bool HearsIncompatiblePeer() const { return IsRecent(incompatible_ms_); }
  // For the log: why the peer is no longer reached. The text continues a sentence that begins with the peer's
  // node id.
  const char* WhyUnreached() const;
  // Whether this node's heartbeats are suspended (see the top of this file), or were within the timeout.
  bool WereHeartbeatsSuspended() const { return AreHeartbeatsSuspended() || IsRecent(suspended_ms_); }
  // Whether the peer has begun to answer Syncs within the timeout, so that a heartbeat may be on its way.
  bool IsPeerArriving() const { return IsRecent(answering_since_ms_); }
  // The running time since which the peer's silence is meaningful: this node has not suspended its
  // heartbeats, and the peer has been neither busy nor incompatible.
  uint64_t listening_since_ms() const {
    return std::max({suspended_ms_.value_or(0), busy_ms_.value_or(0), incompatible_ms_.value_or(0)});
  }
  // The running time at which any process of the peer was last reached, or 0.
  uint64_t reached_ms() const { return reached_ms_; }

  // Returns the other member, if the node has identified one. An entry of --peers that has never
  // answered does not count, because it may be this node's own address.
  std::optional<PeerIndex> OnlyPeer() const;

  // Whether the peer has committed these writes, according to its heartbeats or its answers to Syncs.
  bool Has(const Contact& contact, const VersionVector& writes) const;
  uint64_t CounterAt(const Contact& contact, const Origin& origin) const;

  // Fills in the echo of a heartbeat for the peer.
  void AddEcho(Heartbeat* heartbeat) const;

 private:
  bool AreHeartbeatsSuspended() const;
  bool IsRecent(const std::optional<uint64_t>& ms) const { return ms && running_ms_ - *ms < timeout_ms_; }

  const FailoverOptions& options_;
  const ReplicatorView& replicator_;
  Contact contact_;
  bool is_reached_ = false;
  std::optional<Heartbeat> unreadable_;
  uint64_t incompatibility_heard_ms_ = 0;  // The latest Incompatibility::heard_ms that an Update has seen.
  // The next five fields are running times.
  uint64_t reached_ms_ = 0;
  std::optional<uint64_t> busy_ms_;
  std::optional<uint64_t> incompatible_ms_;
  std::optional<uint64_t> suspended_ms_;
  std::optional<uint64_t> answering_since_ms_;  // Unset while no peer answers Syncs.
  std::optional<uint64_t> updated_ms_;
  uint64_t running_ms_ = 0;
  uint64_t timeout_ms_ = options_.timeout_ms;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_FAILOVER_FAILURE_DETECTOR_H_
