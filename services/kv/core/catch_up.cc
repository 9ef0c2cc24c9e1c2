#include "services/kv/core/catch_up.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/record.h"
#include "services/kv/core/version_vector.h"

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
    return MakeError(absl::StatusCode::kDataLoss, reasons::kDataCorrupt,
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

}  // namespace lamppost::kv
