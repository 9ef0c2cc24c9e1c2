#include "services/kv/driver/published_route.h"

namespace lamppost::kv {

Route PublishedRoute::route() const {
  absl::MutexLock lock(&mutex_);
  return route_;
}

std::optional<FailoverStatus> PublishedRoute::status() const {
  absl::MutexLock lock(&mutex_);
  return status_;
}

// A deposed primary has no ticket, but its connections remain until Publish. With a new incarnation, the
// tickets of a later generation can be lower.
void PublishedRoute::RaiseTicket(uint64_t ticket) {
  if (ticket != 0) ticket_ = ticket;
}

// MayRelease reads the generation last, so an old connection never gets the release of a new generation. A
// new connection begins with route(), which waits for the lock.
void PublishedRoute::Publish(const Route& route, const Release& release, const FailoverStatus& status) {
  absl::MutexLock lock(&mutex_);
  generation_ = route.generation;
  confirmed_ = release.confirmed;
  lease_ends_ms_ = release.lease_ends_ms;
  if (status_ != status) status_ = status;
  if (route_ == route) return;
  route_ = route;
  ++changes_;
}

}  // namespace lamppost::kv
