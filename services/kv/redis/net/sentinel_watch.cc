#include "services/kv/redis/net/sentinel_watch.h"

#include <utility>

#include "services/common/host.h"

namespace lamppost::kv::redis {

bool SentinelWatch::Poll() {
  if (!Serves()) return false;
  served_ms_ = MonotonicMs();
  const Route route = driver_->route().route();
  if (route.kind != Route::Kind::kExecute) return false;
  const Primacy now = {route.version, !route.peer_id.empty(),
                       driver_->route().status().value_or(FailoverStatus()).in_sync.size()};
  const std::optional<Primacy> before = std::exchange(primacy_, now);
  return !before || now.route_version != before->route_version || now.in_sync < before->in_sync ||
         (before->reaches_peer && !now.reaches_peer);
}

// A node with a full disk is unhealthy, but its clients must still be able to read and delete.
bool SentinelWatch::Serves() const {
  const NodeState health = driver_->health();
  return driver_->route().Serves(MonotonicMs()) && !next_hop_->IsFailing() &&
         health != NodeState::kUnresponsive && health != NodeState::kNotAMember &&
         health != NodeState::kRemoved;
}

bool SentinelWatch::HasJustServed() const {
  constexpr uint64_t kHandOverMs = 1000;
  return served_ms_ && MonotonicMs() < *served_ms_ + kHandOverMs;
}

}  // namespace lamppost::kv::redis
