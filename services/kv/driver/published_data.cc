#include "services/kv/driver/published_data.h"

#include <algorithm>
#include <optional>
#include <string>
#include <utility>

#include "absl/synchronization/mutex.h"
#include "services/kv/core/replication/replicator_view.h"

namespace lamppost::kv {

// A store that reads from a snapshot, which the driver replaces. Cursors and further snapshots keep theirs.
class PublishedData::SharedSnapshot : public Store {
 public:
  using Pointer = std::shared_ptr<const StoreReader>;

  explicit SharedSnapshot(Pointer snapshot) : snapshot_(std::move(snapshot)) {}

  void Replace(Pointer snapshot) {
    absl::MutexLock lock(&mutex_);
    snapshot_.swap(snapshot);
  }

  absl::StatusOr<std::optional<std::string>> Get(Space space, absl::string_view key) const override {
    return Load()->Get(space, key);
  }
  void GetMany(Space space, absl::Span<const absl::string_view> keys, size_t bytes_max,
               OnRead on_read) const override {
    Load()->GetMany(space, keys, bytes_max, on_read);
  }
  std::unique_ptr<Cursor> Scan(Space space, absl::string_view start, absl::string_view end) const override {
    const Pointer snapshot = Load();
    return std::make_unique<OwningCursor>(snapshot, snapshot->Scan(space, start, end));
  }
  std::unique_ptr<Cursor> ScanReverse(Space space, absl::string_view start,
                                      absl::string_view end) const override {
    const Pointer snapshot = Load();
    return std::make_unique<OwningCursor>(snapshot, snapshot->ScanReverse(space, start, end));
  }
  std::unique_ptr<Scratch> NewScratch() const override { return Load()->NewScratch(); }
  std::unique_ptr<StoreReader> Snapshot() const override { return std::make_unique<SharedSnapshot>(Load()); }

 private:
  class OwningCursor : public Cursor {
   public:
    OwningCursor(Pointer snapshot, std::unique_ptr<Cursor> cursor)
        : snapshot_(std::move(snapshot)), cursor_(std::move(cursor)) {}

    bool Valid() const override { return cursor_->Valid(); }
    void Next() override { cursor_->Next(); }
    absl::string_view key() const override { return cursor_->key(); }
    absl::string_view value() const override { return cursor_->value(); }
    absl::Status status() const override { return cursor_->status(); }

   private:
    const Pointer snapshot_;
    const std::unique_ptr<Cursor> cursor_;
  };

  Pointer Load() const {
    absl::ReaderMutexLock lock(&mutex_);
    return snapshot_;
  }

  mutable absl::Mutex mutex_;
  Pointer snapshot_ ABSL_GUARDED_BY(mutex_);
};

PublishedData::PublishedData(const ReplicatorView* replicator, const Store* committed,
                             bool needs_confirmation)
    : replicator_(*replicator),
      committed_(*committed),
      needs_confirmation_(needs_confirmation),
      store_(std::make_unique<SharedSnapshot>(committed->Snapshot())) {}

PublishedData::~PublishedData() = default;

const Store* PublishedData::store() const {
  return store_.get();
}

void PublishedData::Add(const Output& output, NodeState state, uint64_t awaited) {
  const Readiness readiness = replicator_.readiness();
  if (output.batch.empty() && state == latest_state_ && readiness == latest_readiness_) return;
  latest_state_ = state;
  latest_readiness_ = readiness;
  if (state != NodeState::kServing) state_ = state;
  uint64_t next_expiry_unix_ms = output.next_expiry_unix_ms;
  VersionVector last_writes = replicator_.data().LastWrites();
  const uint64_t own_counter = last_writes.At(replicator_.me());
  if (!waiting_.empty() && waiting_.back().awaited == awaited &&
      (!needs_confirmation_ || waiting_.back().own_counter == own_counter)) {
    next_expiry_unix_ms = std::min(next_expiry_unix_ms, waiting_.back().next_expiry_unix_ms);
    waiting_.pop_back();
    fsynced_views_ = std::min(fsynced_views_, waiting_.size());
  }
  waiting_.push_back({awaited, next_expiry_unix_ms, state, readiness, committed_.Snapshot(),
                      WatchedDataOf(replicator_), std::move(last_writes), own_counter, !needs_confirmation_});
}

void PublishedData::Confirm(uint64_t counter) {
  for (View& view : waiting_) view.is_confirmed |= view.own_counter <= counter;
}

void PublishedData::Publish(uint64_t fsynced) {
  std::optional<std::pair<Readiness, NodeState>> states;
  for (; fsynced_views_ < waiting_.size() && waiting_[fsynced_views_].awaited <= fsynced; ++fsynced_views_)
    states = {waiting_[fsynced_views_].readiness, waiting_[fsynced_views_].state};
  std::optional<View> latest;
  for (; fsynced_views_ > 0 && waiting_.front().is_confirmed; --fsynced_views_, waiting_.pop_front())
    latest = std::move(waiting_.front());
  // A primary that may not serve confirms nothing, perhaps for hours. Each view includes the earlier ones.
  constexpr size_t kUnconfirmedViewsMax = 64;
  for (; fsynced_views_ > kUnconfirmedViewsMax; --fsynced_views_)
    waiting_.erase(waiting_.begin() + kUnconfirmedViewsMax - 1);
  if (latest) store_->Replace(latest->snapshot);
  if (states) {
    readiness_ = states->first;
    if (states->second == latest_state_) state_ = states->second;
  }
  if (latest) ShowVectors(*latest);
  uint64_t next_expiry_unix_ms = UINT64_MAX;
  for (const View& view : waiting_)
    next_expiry_unix_ms = std::min(next_expiry_unix_ms, view.next_expiry_unix_ms);
  clock_.StayBefore(next_expiry_unix_ms);
}

void PublishedData::ShowVectors(const View& view) {
  version_vectors_.SetLists(replicator_.floors(), replicator_.data_state().dictionary.origins);
  version_vectors_.SetLastWrites(view.last_writes, std::make_shared<SharedSnapshot>(view.snapshot),
                                 view.watched);
  version_vectors_.Publish(view.watched.version_vector);
}

}  // namespace lamppost::kv
