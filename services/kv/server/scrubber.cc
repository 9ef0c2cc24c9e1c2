#include "services/kv/server/scrubber.h"

#include <algorithm>
#include <memory>
#include <optional>
#include <utility>

#include "absl/time/time.h"
#include "services/common/error.h"
#include "services/common/log.h"
#include "services/common/reasons.h"
#include "services/kv/core/replication/full_sync.h"
#include "services/kv/core/replication/replicator_view.h"

namespace lamppost::kv {
namespace {

constexpr size_t kStepBytes = size_t{256} << 10;
constexpr uint64_t kSlowBytesPerSecond = uint64_t{16} << 20;
constexpr uint64_t kFirstPauseMsMax = 300'000;
constexpr size_t kScrubRequestsMax = 64;

}  // namespace

// A snapshot of the store with its expected content hash, which the driver's thread fills in. Shared with the
// driver, because a stopping driver never runs the task.
struct Scrubber::PendingSnapshot {
  absl::Mutex mutex;
  bool given_up ABSL_GUARDED_BY(mutex) = false;
  std::optional<ContentHash> hash ABSL_GUARDED_BY(mutex);
  std::unique_ptr<StoreReader> snapshot ABSL_GUARDED_BY(mutex);
};

Scrubber::Scrubber(uint64_t interval_ms, RocksDbStorage* storage, Driver* driver)
    : interval_ms_(interval_ms), storage_(storage), driver_(driver), thread_([this] { Run(); }) {}

void Scrubber::Stop() {
  {
    absl::MutexLock lock(&mutex_);
    stopped_ = true;
    pace_->Stop();
  }
  if (thread_.joinable()) thread_.join();
}

void Scrubber::Request(Done done) {
  absl::ReleasableMutexLock lock(&mutex_);
  if (!stopped_ && requests_.size() < kScrubRequestsMax) {
    if (is_slow_) pace_->Stop();
    return requests_.push_back(std::move(done));
  }
  const absl::Status refusal = stopped_
                                   ? ShuttingDown()
                                   : MakeError(absl::StatusCode::kResourceExhausted, reasons::kOverloaded,
                                               "too many calls are waiting for a scrub");
  lock.Release();
  done(refusal);
}

absl::Status Scrubber::damage() const {
  absl::MutexLock lock(&mutex_);
  return damage_;
}

bool Scrubber::Sleep(uint64_t duration_ms) {
  absl::MutexLock lock(&mutex_);
  return !mutex_.AwaitWithTimeout(absl::Condition(&stopped_),
                                  absl::Milliseconds(static_cast<int64_t>(duration_ms)));
}

void Scrubber::Run() {
  const auto is_called = [this]()
                             ABSL_SHARED_LOCKS_REQUIRED(mutex_) { return stopped_ || !requests_.empty(); };
  uint64_t pause_ms = std::min(interval_ms_, kFirstPauseMsMax);
  for (bool is_last = false; !is_last; pause_ms = interval_ms_) {
    absl::ReleasableMutexLock lock(&mutex_);
    is_slow_ = !mutex_.AwaitWithTimeout(
        absl::Condition(&is_called), pause_ms == 0 ? absl::InfiniteDuration() : absl::Milliseconds(pause_ms));
    pace_.emplace(is_slow_ ? kSlowBytesPerSecond : 0);
    const std::vector<Done> requests = std::exchange(requests_, {});
    is_last = stopped_;
    absl::Status result = is_last ? ShuttingDown() : damage_;
    lock.Release();
    if (result.ok()) result = RunPass();
    for (const Done& done : requests) done(absl::IsCancelled(result) ? ShuttingDown() : result);
  }
}

absl::Status Scrubber::RunPass() {
  const uint64_t begun_ms = MonotonicMs();
  absl::Status status = storage_->CheckTables(&*pace_);
  if (status.ok()) status = CheckContent();
  if (status.ok()) {
    Log(LogLevel::kInfo, "the scrub found no corruption", {{"elapsed_ms", MonotonicMs() - begun_ms}});
  } else if (absl::IsDataLoss(status)) {
    Log(LogLevel::kError, "the scrub found corruption; check the disk",
        {{"reason", ErrorReason(status)}, {"error", std::string(status.message())}});
    storage_->StopCompactions();
    driver_->ReportDamage();
    absl::MutexLock lock(&mutex_);
    damage_ = status;
  } else if (!absl::IsCancelled(status)) {
    // The node may lack memory or file handles, which says nothing about the data.
    Log(LogLevel::kWarn, "the scrub could not read all data", {{"error", std::string(status.message())}});
  }
  return status;
}

absl::Status Scrubber::CheckContent() {
  auto pending = std::make_shared<PendingSnapshot>();
  driver_->PostBetweenGroups([this, pending](const ReplicatorView& replicator) {
    absl::MutexLock lock(&pending->mutex);
    if (pending->given_up) return;
    pending->snapshot = storage_->Snapshot();
    pending->hash = replicator.data_state().StoredHash();
  });
  std::optional<FullSync> all;
  ContentHash expected;
  while (!all) {
    if (!Sleep(20)) break;
    absl::MutexLock lock(&pending->mutex);
    if (!pending->hash) continue;
    expected = *pending->hash;
    all.emplace(std::move(pending->snapshot), "", FullSync::kAllBuckets);
  }
  if (!all) {
    absl::MutexLock lock(&pending->mutex);
    pending->given_up = true;
    pending->snapshot.reset();
    return absl::CancelledError("stopped");
  }
  while (true) {
    const absl::StatusOr<FullSync::Chunk> chunk = all->Next(kStepBytes);
    if (!chunk.ok() && !absl::IsDataLoss(chunk.status())) return chunk.status();
    if (!chunk.ok()) {
      return MakeError(absl::StatusCode::kDataLoss, reasons::kContentDamaged, chunk.status().message());
    }
    if (!pace_->Take(chunk->bytes)) return absl::CancelledError("stopped");
    if (chunk->last) return all->Verify(expected);
  }
}

}  // namespace lamppost::kv
