#include "services/kv/driver/published_route.h"

#include <utility>

namespace lamppost::kv {

Route PublishedRoute::route() const {
  absl::MutexLock lock(&mutex_);
  return route_;
}

std::optional<FailoverStatus> PublishedRoute::status() const {
  absl::MutexLock lock(&mutex_);
  return status_;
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

void PublishedRoute::AddCommit(UnconfirmedKeys::Commit commit, const Route& route) {
  absl::MutexLock lock(&keys_mutex_);
  keys_.Add(std::move(commit), route);
  commit_number_ = keys_.latest();
}

void PublishedRoute::Confirm(uint64_t flushed, const Release& release) {
  absl::MutexLock lock(&keys_mutex_);
  keys_.Confirm(flushed, release);
  confirmed_ = keys_.confirmed();
}

// MayRelease reads the route version last, so an old connection never gets the release of a new route
// version. A new connection begins with route(), which waits for the lock.
void PublishedRoute::Publish(const Route& route, uint64_t lease_ends_ms, const FailoverStatus& status) {
  absl::MutexLock lock(&mutex_);
  version_ = route.version;
  lease_ends_ms_ = lease_ends_ms;
  if (status_ != status) status_ = status;
  if (route_ == route) return;
  route_ = route;
  ++changes_;
}

}  // namespace lamppost::kv
