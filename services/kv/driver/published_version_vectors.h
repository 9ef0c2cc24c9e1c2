// The node's version vectors as gRPC threads see them, with a way to wait until they cover a session.
//
// They are part of PublishedData. A reader that loads them first and then reads its store sees at least
// the covered writes.
//
// Thread-safe.
#ifndef LAMPPOST_SERVICES_KV_DRIVER_PUBLISHED_VERSION_VECTORS_H_
#define LAMPPOST_SERVICES_KV_DRIVER_PUBLISHED_VERSION_VECTORS_H_

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <utility>
#include <vector>

#include "absl/synchronization/mutex.h"
#include "absl/time/time.h"
#include "services/kv/core/replication/watch_position.h"
#include "services/kv/core/store/session_floors.h"
#include "services/kv/core/value/version_vector.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

class PublishedVersionVectors {
 public:
  struct View {
    // The store holds all writes that this vector covers.
    std::shared_ptr<const VersionVector> committed = std::make_shared<const VersionVector>();
    uint64_t number = 0;  // Counts the published committed vectors.
    // DataSet::LastWrites as committed. Sessions use this vector.
    std::shared_ptr<const VersionVector> last_writes = std::make_shared<const VersionVector>();
    // ReplicatorView::floors. Includes all floor records that `last_writes` covers.
    std::shared_ptr<const SessionFloors> floors = std::make_shared<const SessionFloors>();
    // Dictionary::origins. The store may already have newer ones.
    std::shared_ptr<const std::vector<Origin>> origins = std::make_shared<const std::vector<Origin>>();
    // A recent result of ReplicatorView::ClusterWriteBound; null if unknown.
    std::shared_ptr<const VersionVector> cluster_write_bound;
  };
  // Do not keep it for long, because the store cannot free the data of the snapshot meanwhile.
  struct ViewWithData : View {
    // The data after exactly the writes that `last_writes` covers. Null before the first SetLastWrites.
    std::shared_ptr<const Store> data;
    std::shared_ptr<const WatchedData> watched = std::make_shared<const WatchedData>();  // Describes `data`.
  };

  // Call these after the store shows a commit, in this order.
  void SetLists(const SessionFloors& floors, const std::vector<Origin>& origins);
  void SetLastWrites(const VersionVector& last_writes, std::shared_ptr<const Store> data,
                     WatchedData watched = {});
  void Publish(const VersionVector& version_vector);
  // Call it at any time.
  void SetClusterWriteBound(std::optional<VersionVector> cluster_write_bound);
  // Sets a function that runs on the driver's thread after the committed vector has changed. It must not
  // block. Set it before anything is published.
  void SetListener(std::function<void()> listener) { listener_ = std::move(listener); }

  View Now() const;
  ViewWithData NowWithData() const;
  // Blocks until the committed vector has another number than this one, until the deadline, or until Close.
  View AwaitAfter(uint64_t number, absl::Time deadline) const;

  // Ends all waits.
  void Close();

 private:
  std::function<void()> listener_;
  mutable absl::Mutex mutex_;
  ViewWithData now_ ABSL_GUARDED_BY(mutex_);
  bool closed_ ABSL_GUARDED_BY(mutex_) = false;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_DRIVER_PUBLISHED_VERSION_VECTORS_H_
