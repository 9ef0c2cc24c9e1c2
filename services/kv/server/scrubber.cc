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
#include "services/kv/core/replication/replica.h"

namespace lamppost::kv {
namespace {

constexpr size_t kStepBytes = size_t{256} << 10;

}  // namespace

// A snapshot of the store with its expected content hash, which the driver's thread fills in. Shared with the
// driver, because a stopping driver never runs the task.
struct Scrubber::PendingSnapshot {
  absl::Mutex mutex;
  bool given_up ABSL_GUARDED_BY(mutex) = false;
  std::optional<ContentHash> hash ABSL_GUARDED_BY(mutex);
  std::unique_ptr<StoreReader> snapshot ABSL_GUARDED_BY(mutex);
};

Scrubber::Scrubber(ScrubberOptions options, const RocksDbStorage* storage, Driver* driver)
    : options_(std::move(options)),
      storage_(storage),
      driver_(driver),
      pace_(options_.bytes_per_second),
      thread_([this] { Run(); }) {}

Scrubber::~Scrubber() {
  pace_.Stop();
  {
    absl::MutexLock lock(&mutex_);
    stopped_ = true;
  }
  thread_.join();
}

bool Scrubber::Sleep(uint64_t duration_ms) {
  absl::MutexLock lock(&mutex_);
  return !mutex_.AwaitWithTimeout(absl::Condition(&stopped_),
                                  absl::Milliseconds(static_cast<int64_t>(duration_ms)));
}

void Scrubber::Run() {
  if (!Sleep(std::min(options_.interval_ms, options_.first_ms_max))) return;
  do {
    RunPass();
  } while (Sleep(options_.interval_ms));
}

void Scrubber::RunPass() {
  const uint64_t begun_ms = MonotonicMs();
  const absl::StatusOr<TablesReport> tables = storage_->CheckTables(&pace_);
  if (!tables.ok()) return;  // Stopped.
  for (const TablesReport::Damaged& damaged : tables->damaged) {
    Log(LogLevel::kError, "the scrub has found a damaged table",
        {{"table", damaged.path}, {"error", std::string(damaged.why.message())}});
    options_.on_damage(damaged.why);
  }
  absl::Status content;
  if (tables->damaged.empty()) content = CheckContent();
  if (absl::IsCancelled(content)) return;
  if (absl::IsDataLoss(content)) {
    Log(LogLevel::kError, "the scrub has found damaged contents",
        {{"error", std::string(content.message())}});
    options_.on_damage(content);
  }
  // The node may lack memory or file handles, which says nothing about the data.
  const absl::Status& read_error = tables->unchecked > 0 ? tables->why_unchecked : content;
  if (!read_error.ok() && !absl::IsDataLoss(read_error)) {
    Log(LogLevel::kWarn, "the scrub could not read all data", {{"error", std::string(read_error.message())}});
  }
  Log(LogLevel::kInfo, "scrub finished",
      {{"tables", tables->tables},
       {"bytes", tables->bytes},
       {"damaged_tables", tables->damaged.size()},
       {"unchecked_tables", tables->unchecked},
       {"contents", absl::IsDataLoss(content)                 ? "damaged"
                    : content.ok() && tables->damaged.empty() ? "intact"
                                                              : "unknown"},
       {"elapsed_ms", MonotonicMs() - begun_ms}});
}

absl::Status Scrubber::CheckContent() {
  auto pending = std::make_shared<PendingSnapshot>();
  driver_->PostBetweenGroups([this, pending](Replica* replica) {
    absl::MutexLock lock(&pending->mutex);
    if (pending->given_up) return;
    pending->snapshot = storage_->Snapshot();
    pending->hash = replica->data_state().hash;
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
    if (!pace_.Take(chunk->bytes)) return absl::CancelledError("stopped");
    if (chunk->last) return all->Verify(expected);
  }
}

}  // namespace lamppost::kv
