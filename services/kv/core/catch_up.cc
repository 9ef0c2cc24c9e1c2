#include "services/kv/core/catch_up.h"

#include <algorithm>
#include <tuple>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/kv/core/conflict.h"
#include "services/kv/core/record.h"

namespace lamppost::kv {

VersionVector Reached(const VersionVector& to, uint64_t progress) {
  VersionVector reached;
  for (const auto& [origin, counter] : to) reached.Raise(origin, std::min(counter, progress));
  return reached;
}

CatchUp::CatchUp(std::unique_ptr<StoreReader> snapshot, VersionVector from, VersionVector to,
                 CatchUpOptions options)
    : snapshot_(std::move(snapshot)),
      from_(std::move(from)),
      to_(std::move(to)),
      options_(std::move(options)) {}

absl::Status CatchUp::OpenLanes() {
  opened_ = true;
  if (options_.only) return OpenLane(*options_.only);
  // Scans all origins in the index, not only those in `to`. An entry from an unfinished Sync may already have
  // replaced one that `to` covers.
  std::string position;
  while (true) {
    const std::unique_ptr<Cursor> cursor = snapshot_->Scan(Space::kIndex, position, "");
    if (!cursor->Valid()) return cursor->status();
    absl::StatusOr<IndexKey> first = DecodeIndexKey(cursor->key());
    if (!first.ok()) return first.status();
    if (absl::Status status = OpenLane(first->timestamp.origin); !status.ok()) return status;
    position = IndexEnd(first->timestamp.origin);
  }
}

absl::Status CatchUp::OpenLane(const Origin& origin) {
  const bool within_to = options_.uncovered == CatchUpOptions::Uncovered::kLeftOut;
  const std::string end = within_to ? IndexStart(origin, to_.At(origin) + 1) : IndexEnd(origin);
  const std::string start = IndexStart(origin, from_.At(origin) + 1);
  if (start >= end) return absl::OkStatus();
  Lane lane;
  lane.cursor = snapshot_->Scan(Space::kIndex, start, end);
  if (!lane.cursor->Valid()) return lane.cursor->status();
  absl::StatusOr<IndexKey> head = DecodeIndexKey(lane.cursor->key());
  if (!head.ok()) return head.status();
  lane.head = *std::move(head);
  lanes_.push_back(std::move(lane));
  return absl::OkStatus();
}

absl::Status CatchUp::Advance(size_t index) {
  Lane& lane = lanes_[index];
  lane.cursor->Next();
  if (!lane.cursor->Valid()) {
    absl::Status status = lane.cursor->status();
    lanes_.erase(lanes_.begin() + static_cast<std::ptrdiff_t>(index));
    return status;
  }
  absl::StatusOr<IndexKey> head = DecodeIndexKey(lane.cursor->key());
  if (!head.ok()) return head.status();
  lane.head = *std::move(head);
  return absl::OkStatus();
}

size_t CatchUp::Lowest() const {
  LAMPPOST_CHECK(!lanes_.empty(), "a lane is left");
  size_t lowest = 0;
  for (size_t i = 1; i < lanes_.size(); ++i) {
    // Lanes are ordered by origin, and the entries of a lane by counter and key.
    if (lanes_[i].head.timestamp.counter < lanes_[lowest].head.timestamp.counter) lowest = i;
  }
  return lowest;
}

bool CatchUp::Wants(const IndexKey& index) const {
  return !options_.wants || options_.wants(index.key);
}

// Reads the versions in the order of their keys. This is faster than in the order of the index, because
// neighbouring keys share the store's filters and indexes.
void CatchUp::LookAhead(size_t count, uint64_t bytes_max) {
  std::vector<Entry*> by_key;
  while (ahead_.size() < count && !lanes_.empty() && index_status_.ok()) {
    const size_t lane = Lowest();
    const bool is_wanted = Wants(lanes_[lane].head);
    ahead_.push_back({std::move(lanes_[lane].head), is_wanted, std::nullopt});
    if (is_wanted) by_key.push_back(&ahead_.back());
    index_status_ = Advance(lane);
  }
  std::sort(by_key.begin(), by_key.end(),
            [](const Entry* a, const Entry* b) { return a->index.key < b->index.key; });
  uint64_t bytes = 0;
  for (Entry* entry : by_key) {
    if (bytes >= bytes_max) return;
    const auto& record = entry->record.emplace(snapshot_->Get(Space::kData, entry->index.key));
    if (record.ok() && *record) bytes += (*record)->size();
  }
}

absl::Status CatchUp::Take(Entry* entry, Chunk* chunk) {
  IndexKey& index = entry->index;
  if (!entry->record) entry->record = snapshot_->Get(Space::kData, index.key);
  const absl::StatusOr<std::optional<std::string>>& bytes = *entry->record;
  if (!bytes.ok()) return bytes.status();
  if (!*bytes) {
    return MakeError(absl::StatusCode::kDataLoss, "DATA_CORRUPT",
                     absl::StrCat("the index refers to a missing version at ", ToString(index.timestamp),
                                  ": the data is damaged"));
  }
  absl::StatusOr<Version> version = DecodeVersion(**bytes);
  if (!version.ok()) return version.status();
  chunk->bytes += index.key.size() + (*bytes)->size();
  chunk->entries.push_back({std::move(index.key), *std::move(version)});
  return absl::OkStatus();
}

absl::StatusOr<CatchUp::Chunk> CatchUp::Next(uint64_t bytes_max) {
  if (!opened_) {
    if (absl::Status status = OpenLanes(); !status.ok()) return status;
  }
  Chunk chunk;
  chunk.from = from_;
  size_t visits = 0;
  while (!ahead_.empty() || !lanes_.empty()) {
    const IndexKey& next = ahead_.empty() ? lanes_[Lowest()].head : ahead_.front().index;
    const uint64_t counter = next.timestamp.counter;
    const bool may_break = counter != chunk.progress;
    const bool full = chunk.bytes >= bytes_max || chunk.entries.size() >= options_.entries_max ||
                      visits >= options_.visits_max;
    if (may_break && full) break;
    chunk.progress = counter;
    ++visits;
    chunk.visited.Raise(next.timestamp.origin, counter);
    const size_t taken = chunk.entries.size();
    if (ahead_.empty()) LookAhead(std::max(expected_, taken + 1) - taken, bytes_max);
    absl::Status status = ahead_.front().is_wanted ? Take(&ahead_.front(), &chunk) : absl::OkStatus();
    ahead_.pop_front();
    if (status.ok() && ahead_.empty()) status = index_status_;
    if (!status.ok()) return status;
  }
  expected_ = chunk.entries.size();
  chunk.last = ahead_.empty() && lanes_.empty();
  if (chunk.last) chunk.progress = std::max(chunk.progress, to_.Max());
  from_.RaiseAll(Reached(to_, chunk.progress));
  return chunk;
}

FullSync::FullSync(std::unique_ptr<StoreReader> snapshot, std::string start, uint64_t buckets)
    : snapshot_(std::move(snapshot)), buckets_(buckets), position_(std::move(start)) {}

absl::StatusOr<FullSync::Chunk> FullSync::Next(uint64_t bytes_max) {
  if (cursor_ == nullptr) cursor_ = snapshot_->Scan(Space::kData, position_, "");
  Chunk chunk;
  chunk.range.start = position_;
  for (size_t looked_at = 0; cursor_->Valid(); cursor_->Next(), ++looked_at) {
    const absl::string_view key = cursor_->key();
    if ((chunk.bytes >= bytes_max && !chunk.entries.empty()) || looked_at == kKeysMax) {
      position_ = std::string(key);
      chunk.range.end = position_;
      return chunk;
    }
    if ((buckets_ >> ContentHash::BucketOf(key) & 1) == 0) continue;
    absl::StatusOr<Version> version = DecodeVersion(cursor_->value());
    if (!version.ok()) return version.status();
    if (const auto part = ContentHash::PartOf(key, *version)) found_.Add(key, *part);
    chunk.bytes += key.size() + cursor_->value().size();
    chunk.entries.push_back({std::string(key), *std::move(version)});
  }
  if (!cursor_->status().ok()) return cursor_->status();
  chunk.last = true;
  return chunk;
}

absl::Status FullSync::Verify(const ContentHash& expected) const {
  std::vector<int> damaged;
  for (int bucket = 0; bucket < ContentHash::kBuckets; ++bucket) {
    const bool differs = found_.buckets()[bucket] != expected.buckets()[bucket];
    if (differs && (buckets_ >> bucket & 1) != 0) damaged.push_back(bucket);
  }
  if (damaged.empty()) return absl::OkStatus();
  return MakeError(absl::StatusCode::kDataLoss, "CONTENT_DAMAGED",
                   absl::StrCat("the stored versions differ from those that were written, in bucket ",
                                absl::StrJoin(damaged, ", "), " of the content hash"));
}

bool WatchScope::Includes(absl::string_view candidate) const {
  if (subject == Subject::kConflicts)
    return IsConflictKey(candidate) && absl::EndsWith(candidate, conflict_key_end);
  if (key) return candidate == *key;
  return !IsSystemKey(candidate) && absl::StartsWith(candidate, prefix);
}

ChangeFeed::ChangeFeed(WatchScope scope, VersionVector from, const VersionVector& version_vector,
                       const VersionVector& gc_watermark, ChangeFeedOptions options)
    : scope_(std::move(scope)), options_(options), reached_(std::move(from)) {
  if (!reached_.empty()) return;
  is_filling_ = !gc_watermark.IsCoveredBy(version_vector);
  collected_before_ = gc_watermark;
}

absl::Status ChangeFeed::CheckGcWatermark(const VersionVector& gc_watermark) const {
  if (is_filling_) {
    return MakeRetryableError(
        absl::StatusCode::kUnavailable, "REFILLING",
        "this node is still receiving a full Sync: retry later, or watch at another node", 1000);
  }
  for (const auto& [origin, counter] : gc_watermark) {
    if (counter <= reached_.At(origin) || counter <= collected_before_.At(origin)) continue;
    return MakeError(
        absl::StatusCode::kOutOfRange, "WATCH_TOO_OLD",
        absl::StrCat("the watch has missed deletions whose tombstones have been collected: it has reached ",
                     ToString(origin), " up to ", reached_.At(origin), ", and tombstones up to ", counter,
                     " are collected; scan, and watch from the session of the scan's first page"));
  }
  return absl::OkStatus();
}

absl::Status ChangeFeed::Begin(std::unique_ptr<StoreReader> snapshot, const VersionVector& to,
                               const VersionVector& gc_watermark) {
  if (absl::Status status = CheckGcWatermark(gc_watermark); !status.ok()) return status;
  CatchUpOptions options;
  options.wants = [this](absl::string_view key) { return scope_.Includes(key); };
  options.uncovered = CatchUpOptions::Uncovered::kLeftOut;
  options.entries_max = options_.events_max;
  options.visits_max = options_.visits_max;
  scan_ = std::make_unique<CatchUp>(std::move(snapshot), reached_, to, std::move(options));
  return absl::OkStatus();
}

absl::StatusOr<std::vector<KeyedVersion>> ChangeFeed::Next() {
  LAMPPOST_CHECK(IsInRound(), "a feed reads only during a round");
  absl::StatusOr<CatchUp::Chunk> chunk = scan_->Next(options_.bytes_max);
  if (!chunk.ok()) {
    scan_ = nullptr;
    return chunk.status();
  }
  // Rises to counters of existing writes only. If an origin is gone, no node's version vector may ever
  // contain a counter in between.
  reached_.RaiseAll(chunk->last ? scan_->to() : chunk->visited);
  if (chunk->last) scan_ = nullptr;
  return std::move(chunk->entries);
}

}  // namespace lamppost::kv
