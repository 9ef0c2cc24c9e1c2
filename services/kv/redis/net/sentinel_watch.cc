#include "services/kv/redis/net/sentinel_watch.h"

#include <utility>

#include "services/common/host.h"

namespace lamppost::kv::redis {

bool SentinelWatch::Poll() {
  const Route route = driver_->route().route();
  const std::pair now(route.version, MasterFor(route));
  if (!SentinelSession::IsNode(now.second)) return false;
  named_ms_ = MonotonicMs();
  return std::exchange(named_, now) != now;
}

// A node with a full disk is unhealthy, but its clients must still be able to read and delete. A replica that
// lacks the primary's address names itself, because it forwards its clients.
SentinelWatch::Master SentinelWatch::MasterFor(const Route& route) const {
  const NodeState health = driver_->health();
  if (route.kind == Route::Kind::kRefuse || health == NodeState::kNotAMember || health == NodeState::kRemoved)
    return Master::kUnknown;
  const bool has_primary = route.kind == Route::Kind::kExecute || route.kind == Route::Kind::kTunnel;
  if (!has_primary || !driver_->route().Serves(MonotonicMs()) || health == NodeState::kUnresponsive)
    return Master::kAwaited;
  // The route outlasts a killed primary for a moment, and node-redis would try that address for ever.
  if (route.kind == Route::Kind::kTunnel && !options_.sentinel->is_connected_to_peer())
    return Master::kAwaited;
  if (route.kind == Route::Kind::kTunnel && addresses_.peer_redis) return Master::kPeer;
  return next_hop_->IsFailing() ? Master::kAwaited : Master::kSelf;
}

bool SentinelWatch::HasJustNamedMaster() const {
  constexpr uint64_t kHandOverMs = 1000;
  return named_ms_ && MonotonicMs() < *named_ms_ + kHandOverMs;
}

}  // namespace lamppost::kv::redis
