#include "services/kv/redis/session/replica_waits.h"

#include <utility>

namespace lamppost::kv::redis {

absl::Status ReplicaWaits::Begin(std::shared_ptr<ReplicaWait> wait) {
  return driver_->PostCall([this, wait = std::move(wait)](RawNode*) { waits_.push_back(wait); });
}

void ReplicaWaits::OnGroup(const PeerCounts& peers) {
  std::erase_if(waits_, [](const auto& wait) { return wait->is_over.load(); });
  for (const std::shared_ptr<ReplicaWait>& wait : waits_) {
    if (!wait->writes) wait->writes = peers.LastWrites();
    const auto holders = static_cast<int64_t>(peers.Holding(*wait->writes));
    if (wait->holders.exchange(holders) != holders) sessions_->Wake(wait->client);
  }
}

}  // namespace lamppost::kv::redis
