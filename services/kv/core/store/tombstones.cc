#include "services/kv/core/store/tombstones.h"

#include <algorithm>
#include <optional>
#include <utility>

namespace lamppost::kv {
namespace {

constexpr uint64_t kMarksPerRetention = 32;
// The number of tombstones that one group visits on an idle node.
constexpr size_t kVisitedMax = 200;

}  // namespace

bool StableHistory::Note(uint64_t stable, uint64_t now_ms) {
  if (stable <= newest_ || now_ms < next_mark_ms_) return false;
  marks_.push_back({stable, now_ms + retention_ms_});
  newest_ = stable;
  next_mark_ms_ = now_ms + retention_ms_ / kMarksPerRetention;
  return retention_ms_ > 0;
}

uint64_t StableHistory::AgedUpTo(uint64_t now_ms) {
  for (; !marks_.empty() && marks_.front().aged_at_ms <= now_ms; marks_.pop_front())
    aged_ = marks_.front().counter;
  return aged_;
}

std::string StableHistory::Encode(uint64_t now_ms, uint64_t unix_ms) const {
  std::string out;
  PutVarint(marks_.size(), &out);
  for (const Mark& mark : marks_) {
    const uint64_t left_ms = mark.aged_at_ms - std::min(mark.aged_at_ms, now_ms);
    const uint64_t age_ms = retention_ms_ - std::min(retention_ms_, left_ms);
    PutVarint(mark.counter, &out);
    PutVarint(unix_ms - std::min(unix_ms, age_ms), &out);
  }
  return out;
}

// If the wall clock was set back, the marks are treated as new, so tombstones are kept longer.
absl::Status StableHistory::Load(absl::string_view bytes, uint64_t now_ms, uint64_t unix_ms) {
  Decoder decoder(bytes);
  std::deque<Mark> marks;
  uint64_t newest = 0;
  uint64_t aged_at_ms = now_ms;
  for (uint64_t left = decoder.Count(); left > 0; --left) {
    const uint64_t counter = decoder.Varint();
    const uint64_t since_unix_ms = decoder.Varint();
    if (counter <= newest) return DamagedRecord("stable history");
    const uint64_t age_ms = std::min(retention_ms_, unix_ms - std::min(unix_ms, since_unix_ms));
    aged_at_ms = std::max(aged_at_ms, now_ms + retention_ms_ - age_ms);
    marks.push_back({counter, aged_at_ms});
    newest = counter;
  }
  if (!decoder.Done()) return DamagedRecord("stable history");
  marks_ = std::move(marks);
  newest_ = newest;
  return absl::OkStatus();
}

absl::Status TombstoneCollector::Load(const Store& store, uint64_t now_ms, uint64_t unix_ms) {
  const absl::StatusOr<std::optional<std::string>> bytes = store.Get(Space::kMeta, kStableHistoryKey);
  if (!bytes.ok()) return bytes.status();
  if (!*bytes) return absl::OkStatus();
  return stable_history_.Load(**bytes, now_ms, unix_ms);
}

void TombstoneCollector::Stored(uint64_t counter) {
  from_ = std::min(from_, counter);
  remaining_ = std::min(remaining_, counter);
}

absl::StatusOr<TombstoneList> TombstoneCollector::ListAt(const Cursor& cursor) const {
  absl::StatusOr<TombstoneList> list = DecodeTombstoneList(cursor.key(), "");
  if (!list.ok() || list->has_elements != options_.of_elements) return list;
  return DecodeTombstoneList(cursor.key(), cursor.value());
}

std::vector<TombstoneCollector::Indexed> TombstoneCollector::ReadNext(const Store& store, size_t count_max,
                                                                      uint64_t aged, uint64_t excess) {
  std::vector<Indexed> lists;
  const auto cursor = store.Scan(Space::kTombstones, position_, FirstTombstoneListKey(until_ + 1));
  position_.clear();
  for (size_t count = 0, skipped = 0; cursor->Valid(); cursor->Next()) {
    const bool last_stays = count > excess && lists.back().counter > aged;
    if (count + skipped >= count_max || last_stays) {
      position_ = std::string(cursor->key());
      break;
    }
    absl::StatusOr<TombstoneList> list = ListAt(*cursor);
    if (!list.ok()) break;
    count += list->keys.size();
    if (list->keys.empty()) {
      ++skipped;
    } else {
      lists.push_back({*std::move(list), std::string(cursor->key())});
    }
  }
  return lists;
}

uint64_t TombstoneCollector::AgedUpTo(const Table& table, uint64_t now_ms) {
  const uint64_t briefly_aged = crowding_history_.AgedUpTo(now_ms);
  const bool is_crowded = table.key_tombstones() > std::max(kCrowdingTombstonesMin, table.keys());
  return std::max(stable_history_.AgedUpTo(now_ms), is_crowded ? briefly_aged : 0);
}

// Removes outdated keys from the next lists. A key whose version is unreadable stays in its list.
void TombstoneCollector::Thin(const Store& store, Table* table, size_t count_max) {
  const auto cursor = store.Scan(Space::kTombstones, std::exchange(thinning_position_, ""), "");
  for (size_t count = 0; cursor->Valid() && count < count_max; cursor->Next()) {
    absl::StatusOr<TombstoneList> list = ListAt(*cursor);
    if (!list.ok()) return;
    const size_t size = list->keys.size();
    count += std::max<size_t>(size, 1);
    table->Prefetch(std::vector<absl::string_view>(list->keys.begin(), list->keys.end()));
    std::erase_if(list->keys, [&](const std::string& key) {
      const absl::StatusOr<std::optional<Timestamp>> held = table->TombstoneOf(key);
      return held.ok() && (!*held || !list->Names(**held));
    });
    if (list->keys.size() < size) table->ShortenTombstoneList(std::string(cursor->key()), size, list->keys);
  }
  if (cursor->Valid()) thinning_position_ = std::string(cursor->key());
}

void TombstoneCollector::Sweep(const Store& store, Table* table, const SweepPace& pace, uint64_t now_ms,
                               uint64_t unix_ms, Stable stable, Collect collect, WriteBatch* batch) {
  const auto has_too_many = [&] { return table->tombstones() > options_.tombstones_max; };
  // Collecting a tombstone costs as much as the deletion did. So pause during a burst of deletions, to leave
  // the capacity to clients, unless the tombstones far exceed their limit.
  constexpr uint64_t kBurstTombstonesMin = 2000;
  constexpr uint64_t kBurstFactorMax = 8;
  const uint64_t earlier = std::exchange(tombstones_, table->tombstones());
  if (tombstones_ >= earlier + kBurstTombstonesMin &&
      tombstones_ / kBurstFactorMax < options_.tombstones_max) {
    position_.clear();
    due_ms_ = now_ms + options_.interval_ms;
  }
  if (!IsSweeping() && now_ms >= due_ms_ && !has_thinned_ &&
      table->outdated_tombstones() > std::max(options_.tombstones_max, table->tombstones())) {
    thinning_position_ = FirstTombstoneListKey(from_);
    has_thinned_ = true;
  }
  if (!thinning_position_.empty()) return Thin(store, table, pace.VisitsMax(kVisitedMax));
  if (position_.empty()) {
    if (now_ms < due_ms_) return;
    has_thinned_ = false;
    due_ms_ = now_ms + options_.interval_ms;
    const uint64_t stable_counter = stable();
    if (stable_history_.Note(stable_counter, now_ms) && table->tombstones() > 0)
      batch->Put(Space::kMeta, std::string(kStableHistoryKey), stable_history_.Encode(now_ms, unix_ms));
    crowding_history_.Note(stable_counter, now_ms);
    // A new member may lack tombstones that had aged before it joined, so the sweep also stops at the current
    // stable counter.
    const uint64_t aged = AgedUpTo(*table, now_ms);
    until_ = has_too_many() ? stable_counter : std::min(stable_counter, aged);
    if (from_ > until_) return;
    position_ = FirstTombstoneListKey(from_);
    remaining_ = until_ + 1;
  }
  const uint64_t aged = AgedUpTo(*table, now_ms);
  const uint64_t excess = has_too_many() ? table->tombstones() - options_.tombstones_max : 0;
  std::vector<Indexed> lists = ReadNext(store, pace.VisitsMax(kVisitedMax), aged, excess);
  std::vector<absl::string_view> keys;
  for (const Indexed& list : lists) keys.insert(keys.end(), list.keys.begin(), list.keys.end());
  table->Prefetch(keys);
  for (Indexed& list : lists) {
    const bool may_go = list.counter <= aged || has_too_many();
    const size_t size = list.keys.size();
    std::erase_if(list.keys, [&](const std::string& key) {
      if (!may_go) return false;
      const absl::StatusOr<std::optional<Timestamp>> held = table->TombstoneOf(key);
      return held.ok() && (!*held || !list.Names(**held) || collect(key, **held));
    });
    if (!list.keys.empty()) remaining_ = std::min(remaining_, list.counter);
    if (list.keys.size() < size) table->ShortenTombstoneList(std::move(list.index_key), size, list.keys);
    if (may_go) continue;
    position_.clear();
    break;
  }
  if (position_.empty()) from_ = remaining_;
}

}  // namespace lamppost::kv
