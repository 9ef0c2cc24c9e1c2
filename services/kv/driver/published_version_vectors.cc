#include "services/kv/driver/published_version_vectors.h"

#include <utility>

#include "absl/base/thread_annotations.h"
#include "absl/time/time.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {

// Both only grow.
void PublishedVersionVectors::SetLists(const SessionFloors& floors, const std::vector<Origin>& origins) {
  absl::MutexLock lock(&mutex_);
  if (now_.floors->size() != floors.size()) now_.floors = std::make_shared<const SessionFloors>(floors);
  if (now_.origins->size() != origins.size())
    now_.origins = std::make_shared<const std::vector<Origin>>(origins);
}

void PublishedVersionVectors::SetLastWrites(const VersionVector& last_writes,
                                            std::shared_ptr<const Store> data, WatchedData watched) {
  auto shared = std::make_shared<const WatchedData>(std::move(watched));
  absl::MutexLock lock(&mutex_);
  now_.data.swap(data);
  now_.watched.swap(shared);
  if (*now_.last_writes != last_writes) now_.last_writes = std::make_shared<const VersionVector>(last_writes);
}

void PublishedVersionVectors::SetClusterWriteBound(std::optional<VersionVector> cluster_write_bound) {
  std::shared_ptr<const VersionVector> shared;
  if (cluster_write_bound) shared = std::make_shared<const VersionVector>(*std::move(cluster_write_bound));
  absl::MutexLock lock(&mutex_);
  now_.cluster_write_bound = std::move(shared);
}

void PublishedVersionVectors::Publish(const VersionVector& version_vector) {
  {
    absl::MutexLock lock(&mutex_);
    if (*now_.committed == version_vector) return;
    now_.committed = std::make_shared<const VersionVector>(version_vector);
    ++now_.number;
  }
  if (listener_) listener_();
}

PublishedVersionVectors::View PublishedVersionVectors::Now() const {
  absl::ReaderMutexLock lock(&mutex_);
  return now_;
}

PublishedVersionVectors::ViewWithData PublishedVersionVectors::NowWithData() const {
  absl::ReaderMutexLock lock(&mutex_);
  return now_;
}

PublishedVersionVectors::View PublishedVersionVectors::AwaitAfter(uint64_t number,
                                                                  absl::Time deadline) const {
  absl::ReaderMutexLock lock(&mutex_);
  const auto changed = [&]() ABSL_SHARED_LOCKS_REQUIRED(mutex_) { return closed_ || now_.number != number; };
  mutex_.AwaitWithDeadline(absl::Condition(&changed), deadline);
  return now_;
}

void PublishedVersionVectors::Close() {
  absl::MutexLock lock(&mutex_);
  closed_ = true;
}

}  // namespace lamppost::kv
