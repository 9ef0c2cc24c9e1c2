#include "services/kv/core/replication/horizon.h"

#include <algorithm>

namespace lamppost::kv {

Horizon HorizonTracker::Advance(const Horizon& own, const VersionVector& version_vector,
                                const std::vector<Peer>& peers) {
  Candidate latest{own, version_vector};
  for (const Peer& peer : peers) {
    if (peer.is_retired() || peer.is_given_up()) continue;
    latest.horizon.unix_ms = std::min(latest.horizon.unix_ms, peer.report().unix_ms);
    latest.writes.RaiseAll(peer.report().version_vector);
  }
  const auto settle = [&] {
    if (!candidate_ || !candidate_->writes.IsCoveredBy(version_vector)) return;
    reached_ = candidate_->horizon;
    candidate_.reset();
  };
  settle();
  // Also replace a candidate with writes that no member reports any more. Those writes were lost with a disk,
  // and will never arrive.
  if (!candidate_ || !candidate_->writes.IsCoveredBy(latest.writes)) candidate_ = latest;
  settle();
  // The latest reports are lower if a member has joined, has lost data, or has set its wall clock back.
  return {std::min(reached_.stable, latest.horizon.stable),
          std::min(reached_.unix_ms, latest.horizon.unix_ms)};
}

}  // namespace lamppost::kv
