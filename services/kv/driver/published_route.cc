#include "services/kv/driver/published_route.h"

#include <utility>

#include "services/kv/core/node/raw_node.h"

namespace lamppost::kv {

Route PublishedRoute::route() const {
  absl::MutexLock lock(&mutex_);
  return route_;
}

std::optional<FailoverStatus> PublishedRoute::status() const {
  absl::MutexLock lock(&mutex_);
  return status_;
}

std::optional<uint64_t> PublishedRoute::executing_version() const {
  const uint64_t version = executing_version_;
  return version == kNotExecuting ? std::nullopt : std::make_optional(version);
}

// Without unconfirmed commits, a read needs no lock.
uint64_t PublishedRoute::CommitNumberFor(const KeySet& keys) const {
  const uint64_t latest = commit_number_;
  if (latest <= confirmed_) return latest;
  absl::MutexLock lock(&keys_mutex_);
  return keys_.NumberFor(keys);
}

bool PublishedRoute::Serves(uint64_t now_ms) const {
  absl::MutexLock lock(&mutex_);
  const bool has_primary = route_.kind != Route::Kind::kWait && route_.kind != Route::Kind::kRefuse;
  return has_primary && now_ms < lease_ends_ms_;
}

void PublishedRoute::AddCommit(const RawNode& node) {
  AddCommit(node.StagedCommit(), node.failover()->route());
}

void PublishedRoute::Publish(const RawNode& node) {
  const Failover& failover = *node.failover();
  const Clearance clearance = failover.clearance();
  Publish(failover.route(), clearance.lease_ends_ms, failover.status());
  Confirm(node.pipeline().fsynced(), clearance);
}

void PublishedRoute::AddCommit(UnconfirmedKeys::Commit commit, const Route& route) {
  absl::MutexLock lock(&keys_mutex_);
  keys_.Add(std::move(commit), route);
  commit_number_ = keys_.latest();
}

void PublishedRoute::Confirm(uint64_t fsynced, const Clearance& clearance) {
  absl::MutexLock lock(&keys_mutex_);
  keys_.Confirm(fsynced, clearance);
  confirmed_ = keys_.confirmed();
}

// MaySend reads the route version last, so an old connection never gets the clearance of a new route
// version. A new connection begins with route(), which waits for the lock, and a new call with
// executing_version(), which changes after the lease.
void PublishedRoute::Publish(const Route& route, uint64_t lease_ends_ms, const FailoverStatus& status) {
  absl::MutexLock lock(&mutex_);
  version_ = route.version;
  lease_ends_ms_ = lease_ends_ms;
  executing_version_ = route.kind == Route::Kind::kExecute ? route.version : kNotExecuting;
  if (status_ != status) status_ = status;
  if (route_ == route) return;
  route_ = route;
  ++changes_;
}

}  // namespace lamppost::kv
