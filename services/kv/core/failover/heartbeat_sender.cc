#include "services/kv/core/failover/heartbeat_sender.h"

#include <algorithm>

namespace lamppost::kv {

std::optional<OutgoingHeartbeat> HeartbeatSender::Take(const VersionVector& accepted_parts) {
  // After a long pause, the primary may have dropped this node, so the node's state may be outdated. A new
  // echo would tell the peer that this state still holds, so the node sends no new heartbeat until a Step has
  // noticed the pause.
  if (HasPaused(repeated_ms_)) return std::nullopt;
  if (!is_requested_ && state_ == sent_state_ && NextTimeoutMs() > 0) return std::nullopt;
  is_requested_ = false;
  sent_state_ = state_;
  sent_ms_ = alive_ms_;
  sent_.reset();
  const std::optional<PeerIndex> index = detector_.OnlyPeer();
  if (!index) return std::nullopt;
  // An incompatible peer gets heartbeats, too, so that it knows that this node is running even during a long
  // group.
  const Peer& peer = replicator_.peers()[*index];
  if (!peer.has_answered() && !peer.incompatibility()) return std::nullopt;
  // A node is silent during a rollback. Otherwise a restarted peer would wait for this node's vote, possibly
  // forever, because a rollback on a full disk may never finish.
  if (replicator_.data().IsUndoing()) return std::nullopt;
  sent_ = {*index,
           {.sender = replicator_.me(),
            .cluster = replicator_.options().cluster,
            .cluster_id = replicator_.cluster_id().final_value(),
            .boot_id = replicator_.options().boot_id,
            .sequence = ++sequence_,
            .sent_ms = sent_ms_,
            .timeout_ms = options_.timeout_ms,
            .state = state_,
            .version_vector = replicator_.data().confirmable(),
            .partial_writes = replicator_.data().PartiallySyncedOf(peer.node_id()),
            .accepted_parts = accepted_parts,
            .receiver_address = peer.address(),
            .dialect = {replicator_.options().protocol}}};
  AddEcho(&sent_->heartbeat);
  return sent_;
}

// A new echo would be a false proof if the state has changed but is not stored yet, or if this node has had a
// long pause since its latest Step. In these cases, the node repeats its previous heartbeat with the old
// echo. That restarts the peer's timeout, which is always safe, but does not renew a lease.
std::optional<OutgoingHeartbeat> HeartbeatSender::Repeat(uint64_t now_ms) {
  if (now_ms < std::max(sent_ms_, repeated_ms_) + options_.heartbeat_ms()) return std::nullopt;
  const bool is_current = IsCurrent(now_ms);
  repeated_ms_ = now_ms;
  if (!HasPaused(now_ms)) alive_ms_ = now_ms;
  if (is_current) sent_ms_ = now_ms;
  if (!sent_) return std::nullopt;
  Heartbeat& heartbeat = sent_->heartbeat;
  heartbeat.sequence = ++sequence_;
  heartbeat.is_busy = now_ms >= stepped_ms_ + options_.step_max_ms();
  if (is_current) {
    heartbeat.sent_ms = now_ms;
    AddEcho(&heartbeat);
  }
  return sent_;
}

void HeartbeatSender::AddEcho(Heartbeat* heartbeat) {
  detector_.AddEcho(heartbeat);
  const Contact* const peer = detector_.peer();
  if (peer != nullptr && state_.GivesLease(heartbeat->sender)) lease_given_ms_ = peer->reached_ms;
}

uint64_t HeartbeatSender::NextTimeoutMs() const {
  return options_.heartbeat_ms() - std::min(options_.heartbeat_ms(), alive_ms_ - sent_ms_);
}

}  // namespace lamppost::kv
