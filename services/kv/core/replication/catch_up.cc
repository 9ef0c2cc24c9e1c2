#include "services/kv/core/replication/catch_up.h"

#include <algorithm>
#include <string>
#include <utility>

#include "services/common/check.h"
#include "services/kv/core/replication/messages.h"

namespace lamppost::kv {

VersionVector Reached(const VersionVector& to, uint64_t progress) {
  VersionVector reached;
  for (const auto& [origin, counter] : to) reached.Raise(origin, std::min(counter, progress));
  return reached;
}

CatchUp::CatchUp(std::unique_ptr<StoreReader> snapshot, VersionVector from, VersionVector to,
                 CatchUpOptions options)
    : entries_max_(options.entries_max),
      visits_max_(options.visits_max),
      search_bytes_max_(options.search_bytes_max),
      complete_(std::move(options.complete)),
      from_(from),
      search_(std::move(from), std::move(to), std::move(options)) {
  ReplaceSnapshot(std::move(snapshot));
}

void CatchUp::ReplaceSnapshot(std::unique_ptr<StoreReader> snapshot) {
  snapshot_ = std::move(snapshot);
  versions_.emplace(snapshot_.get());
  prefetched_.clear();
  replaced_.clear();
}

bool CatchUp::IsKnownReplaced(const ChangeSearch::Change& change) const {
  const auto it = replaced_.find(change.key);
  return it != replaced_.end() && it->second != change.counter;
}

void CatchUp::Prefetch(uint64_t bytes_max) {
  constexpr size_t kKeysMax = 512;
  prefetched_.resize(std::min({kKeysMax, entries_max_, search_.changes()}));
  std::vector<absl::string_view> keys;
  std::vector<size_t> positions;
  for (size_t i = 0; i < prefetched_.size(); ++i) {
    const ChangeSearch::Change change = search_.Peek(i);
    if (!change.record.empty() || IsKnownReplaced(change)) continue;
    keys.push_back(change.key);
    positions.push_back(i);
  }
  snapshot_->GetMany(Space::kData, keys, bytes_max, [&](size_t index, std::optional<std::string> record) {
    prefetched_[positions[index]].emplace(std::move(record));
  });
}

absl::Status CatchUp::Take(const ChangeSearch::Change& change, Chunk* chunk, uint64_t* skipped_bytes) {
  constexpr size_t kReplacedMax = 1024;
  std::optional<std::optional<std::string>> prefetched = std::move(prefetched_.front());
  prefetched_.pop_front();
  if (IsKnownReplaced(change)) return absl::OkStatus();
  absl::StatusOr<std::optional<std::string>> read;
  if (change.record.empty()) {
    read = prefetched ? *std::move(prefetched) : snapshot_->Get(Space::kData, change.key);
    if (!read.ok() || !*read) return read.status();
  }
  const absl::string_view record = change.record.empty() ? absl::string_view(**read) : change.record;
  const absl::StatusOr<RecordView> view = ParseRecord(record);
  if (!view.ok()) return view.status();
  if (view->counter != change.counter) {
    if (replaced_.size() == kReplacedMax) replaced_.clear();
    replaced_.emplace(change.key, view->counter);
    *skipped_bytes += record.size();
    return absl::OkStatus();
  }
  absl::StatusOr<Version> version = versions_->Decode(record);
  if (!version.ok() || version->timestamp.origin != change.origin) return version.status();
  chunk->entries.push_back({std::string(change.key), *std::move(version)});
  const absl::Status status =
      complete_ ? complete_(*snapshot_, chunk->bytes, &chunk->entries.back()) : absl::OkStatus();
  chunk->bytes += ApproximateBytes(chunk->entries.back());
  return status;
}

absl::StatusOr<CatchUp::Chunk> CatchUp::Next(uint64_t bytes_max, OnProgress on_progress) {
  LAMPPOST_CHECK(HasSnapshot(), "a catch-up reads from a snapshot");
  if (!search_.HasChange()) {
    const absl::Status status = search_.Step(*snapshot_, visits_max_, search_bytes_max_, on_progress);
    if (!status.ok()) return status;
  }
  Chunk chunk;
  chunk.from = from_;
  constexpr uint64_t kSkippedBytesMax = uint64_t{1} << 20;
  uint64_t skipped_bytes = 0;
  for (size_t visits = 0; search_.HasChange(); search_.Pop(), ++visits) {
    const ChangeSearch::Change change = search_.Peek();
    const bool may_break = change.counter != chunk.progress;
    const bool is_full = chunk.bytes >= bytes_max || chunk.entries.size() >= entries_max_ ||
                         visits >= visits_max_ || skipped_bytes >= kSkippedBytesMax;
    if (may_break && is_full) break;
    chunk.progress = change.counter;
    chunk.visited.Raise(change.origin, change.counter);
    if (prefetched_.empty()) Prefetch(bytes_max);
    const uint64_t bytes_before = chunk.bytes + skipped_bytes;
    if (absl::Status status = Take(change, &chunk, &skipped_bytes); !status.ok()) return status;
    on_progress(StepsForARecord(chunk.bytes + skipped_bytes - bytes_before));
  }
  chunk.last = search_.IsDone();
  if (chunk.last) chunk.progress = std::max(chunk.progress, to().Max());
  if (!chunk.entries.empty()) from_.RaiseAll(Reached(to(), chunk.progress));
  return chunk;
}

}  // namespace lamppost::kv
