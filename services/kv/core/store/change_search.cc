#include "services/kv/core/store/change_search.h"

#include <algorithm>
#include <memory>
#include <utility>

#include "absl/algorithm/container.h"
#include "absl/status/statusor.h"
#include "services/common/check.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/store/write_log.h"
#include "services/storage/coding.h"

namespace lamppost::kv {

ChangeSearch::ChangeSearch(VersionVector from, VersionVector to, ChangeFilter filter)
    : from_(std::move(from)), to_(std::move(to)), filter_(std::move(filter)) {}

absl::Status ChangeSearch::Step(const StoreReader& snapshot, size_t visits_max, size_t bytes_max,
                                OnProgress on_progress) {
  on_progress_.emplace(on_progress);
  LAMPPOST_CHECK(!HasChange() && !IsDone(), "a search continues only when its changes have been taken");
  if (!is_in_pass_ && !blocks_.empty()) return MergeBlocks();
  const absl::StatusOr<State> state = ReadState(snapshot);
  if (!state.ok()) return state.status();
  if (!is_in_pass_) after_counter_ = through_counter_;
  // Start the pass again if the log of the newer snapshot has been trimmed beyond what the pass still needs.
  if (!is_in_pass_ || (reads_log_ && !LogReachesBack(*state))) BeginPass(*state);
  bytes_max_ = bytes_max;
  snapshot_ = &snapshot;
  return reads_log_ ? ReadLog(snapshot, visits_max) : ReadRecords(snapshot, visits_max);
}

// With Uncovered::kIncluded, the spans include origins that `to` lacks: a version from an unfinished Sync may
// already have replaced one that `to` covers.
void ChangeSearch::BeginPass(const DataState& state) {
  origins_ = state.dictionary.origins;
  spans_.clear();
  for (const Origin& origin : origins_) {
    Span& span = spans_.emplace_back();
    span.after = std::max(from_.At(origin), after_counter_);
    span.through = filter_.uncovered == ChangeFilter::Uncovered::kLeftOut
                       ? to_.At(origin)
                       : std::max(state.version_vector.At(origin), state.received.At(origin));
  }
  is_in_pass_ = true;
  through_counter_ = UINT64_MAX;
  reads_log_ = LogReachesBack(state);
  log_origin_ = 0;
  position_ = reads_log_ ? "" : filter_.keys.start;
  found_.clear();
  keys_.clear();
  ready_ = taken_ = 0;
  scratch_.reset();
  blocks_.clear();
  runs_ = 0;
}

bool ChangeSearch::LogReachesBack(const DataState& state) const {
  for (size_t i = 0; i < origins_.size(); ++i) {
    if (spans_[i].after < std::min(spans_[i].through, state.log_start.At(origins_[i]))) return false;
  }
  return true;
}

// Reads each origin's segments to the end, even beyond the wanted range, because a segment with a high last
// counter can also hold low counters.
absl::Status ChangeSearch::ReadLog(const StoreReader& snapshot, size_t visits_max) {
  size_t visits = 0;
  const auto visit = [&](uint64_t counter, absl::string_view key) {
    ++visits;
    Consider(log_origin_, counter, key);
  };
  for (; log_origin_ < spans_.size(); ++log_origin_) {
    const Span& span = spans_[log_origin_];
    if (span.after >= span.through) continue;
    const std::string start = std::max(position_, EncodeSegmentKey({log_origin_, span.after + 1}));
    const auto cursor = snapshot.Scan(Space::kLog, start, EncodeSegmentKey({log_origin_ + 1}));
    for (; cursor->Valid(); cursor->Next()) {
      if (visits >= visits_max) {
        position_ = std::string(cursor->key());
        return absl::OkStatus();
      }
      if (absl::Status status = ReadSegment(cursor->value(), visit); !status.ok()) return status;
    }
    if (!cursor->status().ok()) return cursor->status();
  }
  EndPass();
  return absl::OkStatus();
}

absl::Status ChangeSearch::ReadRecords(const StoreReader& snapshot, size_t visits_max) {
  const std::unique_ptr<Cursor> cursor = snapshot.Scan(Space::kData, position_, filter_.keys.end);
  for (size_t visits = 0; cursor->Valid(); cursor->Next(), ++visits) {
    if (visits >= visits_max) {
      position_ = std::string(cursor->key());
      return absl::OkStatus();
    }
    const absl::StatusOr<RecordView> view = ParseRecord(cursor->value());
    if (!view.ok()) return view.status();
    // Skip origins that were added to the dictionary since the pass began. `to` covers none of their
    // versions.
    if (view->origin < spans_.size()) Consider(view->origin, view->counter, cursor->key(), cursor->value());
  }
  if (!cursor->status().ok()) return cursor->status();
  EndPass();
  return absl::OkStatus();
}

void ChangeSearch::Consider(OriginNumber origin, uint64_t counter, absl::string_view key,
                            absl::string_view record) {
  constexpr size_t kRecordBytesMax = 1023;
  const Span& span = spans_[origin];
  if (counter <= span.after || counter > std::min(span.through, through_counter_)) return;
  if (filter_.wants && !filter_.wants(key)) return;
  Add(origin, counter, key, spills_ && record.size() <= kRecordBytesMax ? record : "");
  if (bytes() > bytes_max_ && !SpillRun()) DropHigherHalf();
}

void ChangeSearch::Add(OriginNumber origin, uint64_t counter, absl::string_view key,
                       absl::string_view record) {
  (*on_progress_)(1);
  found_.push_back({counter, keys_.size(), record.size(), static_cast<uint32_t>(key.size()), origin});
  keys_.append(key.data(), key.size()).append(record.data(), record.size());
}

// Moves all found changes into the scratch space. Returns false, without an effect, if they do not fit.
bool ChangeSearch::SpillRun() {
  constexpr size_t kBlocksInARun = 1024;
  if (spills_ && scratch_ == nullptr) scratch_ = snapshot_->NewScratch();
  spills_ &= scratch_ != nullptr;
  if (!spills_) return false;
  Sort();
  const size_t earlier_blocks = blocks_.size();
  std::string block;
  for (size_t next = 0; next < found_.size(); block.clear()) {
    const uint64_t first_counter = found_[next].counter;
    for (; next < found_.size() && block.size() <= bytes_max_ / kBlocksInARun; ++next) {
      PutVarint(found_[next].origin, &block);
      PutVarint(found_[next].counter - first_counter, &block);
      PutString(KeyOf(found_[next]), &block);
      PutString(RecordOf(found_[next]), &block);
    }
    const std::optional<size_t> number = scratch_->Append(block);
    if (!number) {
      blocks_.resize(earlier_blocks);
      return spills_ = false;
    }
    blocks_.push_back({first_counter, *number});
  }
  ++runs_;
  found_.clear();
  keys_.clear();
  return true;
}

// One step of the merge: reads the next blocks in the order of their first counters. All changes below the
// first counter of the next unread block are then in memory and ready, and at most one block of each run is
// left over. All blocks of one large event are read in the same step, because none of its changes is ready
// before the last block.
absl::Status ChangeSearch::MergeBlocks() {
  constexpr size_t kExtraBlocks = 16;
  found_.erase(found_.begin(), found_.begin() + static_cast<ptrdiff_t>(taken_));
  Compact();
  const uint64_t last_counter =
      blocks_[blocks_.size() - std::min(blocks_.size(), runs_ + kExtraBlocks)].first_counter;
  for (; !blocks_.empty() && blocks_.back().first_counter <= last_counter; blocks_.pop_back()) {
    const absl::StatusOr<std::string> block = scratch_->Read(blocks_.back().number);
    if (!block.ok()) return block.status();
    for (Decoder decoder(*block); !decoder.rest().empty();) {
      const auto origin = static_cast<OriginNumber>(decoder.Varint());
      const uint64_t counter = blocks_.back().first_counter + decoder.Varint();
      const absl::string_view key = decoder.StringView();
      const absl::string_view record = decoder.StringView();
      if (counter <= through_counter_) Add(origin, counter, key, record);
    }
  }
  Sort();
  const auto is_ready = [this](const Found& found) {
    return blocks_.empty() || found.counter < blocks_.back().first_counter;
  };
  ready_ = absl::c_partition_point(found_, is_ready) - found_.begin();
  taken_ = 0;
  return absl::OkStatus();
}

// Frees memory by dropping the changes with the higher counters. A later pass finds them again.
void ChangeSearch::DropHigherHalf() {
  const auto by_counter = [](const Found& a, const Found& b) { return a.counter < b.counter; };
  const auto middle = found_.begin() + found_.size() / 2;
  std::nth_element(found_.begin(), middle, found_.end(), by_counter);
  const uint64_t lowest = std::min_element(found_.begin(), middle + 1, by_counter)->counter;
  through_counter_ = std::max(lowest, middle->counter - 1);
  std::erase_if(found_, [this](const Found& found) { return found.counter > through_counter_; });
  Compact();
  bytes_max_ = std::max(bytes_max_, 2 * bytes());  // One event may exceed the limit.
}

void ChangeSearch::Compact() {
  std::string kept;
  for (Found& found : found_) {
    const size_t offset = found.key_offset;
    found.key_offset = kept.size();
    kept.append(keys_, offset, found.key_bytes + found.record_bytes);
  }
  keys_ = std::move(kept);
}

// Also removes duplicates: the log lists a version twice if a repair or a full Sync has stored it again.
void ChangeSearch::Sort() {
  std::sort(found_.begin(), found_.end(), [this](const Found& a, const Found& b) {
    (*on_progress_)(1);
    if (a.counter != b.counter) return a.counter < b.counter;
    if (a.origin != b.origin) return origins_[a.origin] < origins_[b.origin];
    return KeyOf(a) < KeyOf(b);
  });
  const auto is_same = [this](const Found& a, const Found& b) {
    return a.counter == b.counter && a.origin == b.origin && KeyOf(a) == KeyOf(b);
  };
  found_.erase(std::unique(found_.begin(), found_.end(), is_same), found_.end());
}

// If the last run does not fit into the scratch space, it takes part in the merge from memory.
void ChangeSearch::EndPass() {
  is_in_pass_ = false;
  if (!blocks_.empty()) SpillRun();
  std::erase_if(blocks_, [this](const Block& block) { return block.first_counter > through_counter_; });
  absl::c_stable_sort(blocks_,
                      [](const Block& a, const Block& b) { return a.first_counter > b.first_counter; });
  Sort();
  ready_ = blocks_.empty() ? found_.size() : 0;
}

ChangeSearch::Change ChangeSearch::Peek(size_t index) const {
  LAMPPOST_CHECK(index < changes(), "a change is left");
  const Found& found = found_[taken_ + index];
  return {found.counter, origins_[found.origin], KeyOf(found), RecordOf(found)};
}

}  // namespace lamppost::kv
