#include "services/kv/core/replication/evictor.h"

#include <algorithm>
#include <functional>

#include "absl/algorithm/container.h"
#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/replication/random.h"
#include "services/kv/core/store/progress.h"
#include "services/kv/core/store/tombstones.h"
#include "services/kv/core/value/databases.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {
namespace {

constexpr size_t kSampledRanksMax = 1024;
constexpr size_t kKeysForACandidate = 5;
constexpr size_t kExpiredReadsMax = 2500;  // How many expired values one call of CountExpiries reads.
constexpr uint64_t kTombstonesForAKeyMax = 10;
// After this many laps without an eviction, the evictor ignores the ranks and takes any key. Three laps are
// needed, because the first lap may only sample, and the second may find only keys that have just been used.
constexpr int kChoosyLapsMax = 3;
// The total size of the values that one group evicts. The size is limited because the group keeps several
// copies of each value in memory.
constexpr uint64_t kEvictedBytesMax = uint64_t{4} << 20;
// While the walk is still looking for candidates, the data may grow by the limit divided by this number
// before client writes have to wait.
constexpr uint64_t kToleratedPartOfLimit = 16;

bool UsesReads(const EvictionOptions& options) {
  return options.MayEvict() && options.policy != EvictionPolicy::kVolatileTtl;
}

// The Redis port's own records, such as cached scripts, belong to no database, and are never evicted.
bool IsInDatabase(absl::string_view key) {
  return IsClientKey(key) && DatabaseOf(key);
}

}  // namespace

Evictor::Evictor(const EvictionOptions& options, DataSet* data, Group* group)
    : options_(options),
      data_(data),
      table_(data->table()),
      group_(group),
      recent_reads_(UsesReads(options) ? std::make_unique<RecentReads>(options.recent_reads_max) : nullptr) {}

uint64_t Evictor::ExcessBytes() const {
  return options_.live_bytes_max == 0 ? 0 : live_bytes() - std::min(live_bytes(), options_.live_bytes_max);
}

KeyCounts::Count Evictor::CountOfAllDatabases() const {
  KeyCounts::Count sum;
  for (int database = 0; database < kDatabases; ++database) {
    sum.keys += table_->committed_counts().Of(database).keys;
    sum.expiring += table_->committed_counts().Of(database).expiring;
  }
  return sum;
}

// Only allkeys-lru is affected. The other policies walk through the index of expiries, which has no
// tombstones, and they jump over the expired entries. Expired values count as crowding only while there is
// more to evict.
bool Evictor::IsCrowded() const {
  if (!options_.MayEvict() || IsVolatile()) return false;
  const uint64_t stored_keys = table_->keys();
  const uint64_t keys = has_work_ ? std::min<uint64_t>(CountOfAllDatabases().keys, stored_keys) : stored_keys;
  return table_->key_tombstones() + (stored_keys - keys) >
         std::max(TombstoneCollector::kCrowdingTombstonesMin, kTombstonesForAKeyMax * keys);
}

void Evictor::CountExpiries() {
  if (ExcessBytes() > 0) table_->CountExpiries(group_->unix_ms, kExpiredReadsMax, /*step_ms=*/1);
}

bool Evictor::IsFull() const {
  return !can_make_room_ && ExcessBytes() > 0 && !table_->IsCountingExpiries();
}

absl::Status Evictor::CheckRoom() {
  if (IsFull()) CountExpiries();
  if (!IsFull()) return absl::OkStatus();
  return MakeRetryableError(
      absl::StatusCode::kResourceExhausted, reasons::kMaxmemoryReached,
      absl::StrCat("command not allowed when used memory > 'maxmemory'. The data exceeds ",
                   options_.live_bytes_max, " bytes, and the policy ", NameOf(options_.policy),
                   " allows no key to be evicted; delete keys, or raise --redis-maxmemory"),
      1000);
}

// This node does not evict, but the node that serves will do so. So this node counts as full only if there is
// no key that the policy could evict.
void Evictor::StandBy() {
  has_work_ = is_behind_ = false;
  lowest_excess_bytes_ = UINT64_MAX;
  const KeyCounts::Count count = CountOfAllDatabases();
  can_make_room_ = ExcessBytes() == 0 || (IsVolatile() ? count.expiring : count.keys) > 0;
}

// Writes wait only if the excess grows above its lowest value so far. So if the node restarts with a much
// lower limit, writes continue as long as the excess shrinks.
void Evictor::Evict(Write write) {
  if (ExcessBytes() > 0 && table_->IsCountingExpiries()) {
    has_work_ = is_behind_ = false;
    return;
  }
  if (ExcessBytes() > 0) {
    for (size_t visits = options_.visits_max; candidates_.empty() && visits > 0;) {
      Walk(&visits);
      if (HasGivenUp()) break;
    }
    std::vector<Operation> evictions = TakeCandidates();
    const size_t keys = evictions.size();
    if (keys > 0 && write(std::move(evictions)).ok()) {
      evicted_keys_ += keys;
      NoteProgress();
    }
  }
  const uint64_t excess_bytes = ExcessBytes();
  if (excess_bytes == 0) NoteProgress();
  lowest_excess_bytes_ = std::min(lowest_excess_bytes_, excess_bytes);
  can_make_room_ = !HasGivenUp();
  has_work_ = can_make_room_ && excess_bytes > 0;
  is_behind_ =
      has_work_ && excess_bytes - lowest_excess_bytes_ > options_.live_bytes_max / kToleratedPartOfLimit;
}

bool Evictor::TakesAnyKey() const {
  return fruitless_laps_ >= kChoosyLapsMax;
}

// Whether no evictable key was found. The walk still continues in each group, because a client may make a key
// evictable by giving it an expiry.
bool Evictor::HasGivenUp() const {
  return fruitless_laps_ > kChoosyLapsMax && candidates_.empty();
}

// Called after an eviction, or when the data is within the limit. A lap that takes any key collects no
// sample, so the walk then starts over.
void Evictor::NoteProgress() {
  if (TakesAnyKey()) {
    lap_ = {};
    candidates_.clear();
  }
  fruitless_laps_ = 0;
}

// For the LRU policies, a key's rank is the later of its latest write, from the store, and its latest read,
// from recent_reads_.
std::optional<uint64_t> Evictor::RankOf(absl::string_view key, const RecordView& record) const {
  if (!record.IsVisible(group_->unix_ms) || !IsInDatabase(key) ||
      (IsVolatile() && record.expires_unix_ms == 0))
    return std::nullopt;
  if (recent_reads_ == nullptr) return record.expires_unix_ms;
  return std::max(ArrivalUnixMsOf(record), recent_reads_->LatestUnixMs(HashOfKey(key)));
}

// Continues the lap until `*visits` is used up or the lap ends. In the index of expiries, the walk also stops
// at an expired entry, and the next call continues after all expired entries of the node that wrote it. A
// read error ends the lap.
void Evictor::Walk(size_t* visits) {
  constexpr size_t kBytesForAVisit = 2048;
  constexpr size_t kVisitsForALookup = 4;
  const StoreReader& store = *table_->store();
  const std::unique_ptr<Cursor> cursor = IsVolatile()
                                             ? store.Scan(Space::kExpiries, lap_.position, "")
                                             : store.Scan(Space::kData, lap_.position, kElementKeyPrefix);
  std::string behind_expired;
  for (; cursor->Valid() && *visits > 0 && behind_expired.empty(); cursor->Next()) {
    size_t bytes = cursor->key().size() + cursor->value().size();
    if (!IsVolatile()) {
      Visit(cursor->key(), cursor->value());
    } else if (const absl::StatusOr<ExpiryKey> entry = DecodeExpiryKey(cursor->key());
               entry.ok() && entry->expires_unix_ms <= group_->unix_ms) {
      behind_expired = EncodeExpiryKey(entry->node_id, group_->unix_ms + 1, "");
    } else if (entry.ok() && IsInDatabase(entry->key)) {
      const std::string record = store.Get(Space::kData, entry->key).value_or(std::nullopt).value_or("");
      Visit(entry->key, record);
      bytes += kVisitsForALookup * kBytesForAVisit + record.size();
    }
    table_->NoteProgress(StepsForARecord(bytes));
    *visits -= std::min(*visits, 1 + bytes / kBytesForAVisit);
  }
  absl::c_sort(candidates_, std::greater());
  candidates_.erase(std::unique(candidates_.begin(), candidates_.end()), candidates_.end());
  if (!cursor->Valid()) return EndLap();
  lap_.position = std::max(std::string(cursor->key()), behind_expired);
}

// Keeps a reservoir sample (J. S. Vitter, "Random Sampling with a Reservoir", 1985, algorithm R).
void Evictor::Visit(absl::string_view key, absl::string_view record) {
  const absl::StatusOr<RecordView> view = ParseRecord(record);
  const std::optional<uint64_t> rank = view.ok() ? RankOf(key, *view) : std::nullopt;
  if (!rank) return;
  if (TakesAnyKey() || rank <= lap_.rank_max) {
    candidates_.emplace_back(*rank, key);
  } else if (++lap_.ranks <= kSampledRanksMax) {
    lap_.sample.push_back(*rank);
  } else if (const uint64_t index = SplitMix64(&random_) % lap_.ranks; index < kSampledRanksMax) {
    lap_.sample[index] = *rank;
  }
}

void Evictor::EndLap() {
  std::vector<uint64_t> sample = std::exchange(lap_, {}).sample;
  absl::c_sort(sample);
  if (!sample.empty()) lap_.rank_max = sample[sample.size() / kKeysForACandidate];
  fruitless_laps_ = std::min(fruitless_laps_ + 1, kChoosyLapsMax + 1);
}

// Turns the best candidates into eviction operations. A candidate is skipped if a client has used the key
// since the walk found it. A candidate is also skipped if its causal context has writes that have not arrived
// yet, because the eviction would delete those writes without this node having seen them.
std::vector<Operation> Evictor::TakeCandidates() {
  std::vector<Operation> evictions;
  uint64_t freed_bytes = 0;
  uint64_t read_bytes = 0;
  while (!candidates_.empty() && freed_bytes < ExcessBytes() && read_bytes < kEvictedBytesMax &&
         evictions.size() < kOperationsMax) {
    auto [found_rank, key] = std::move(candidates_.back());
    candidates_.pop_back();
    const absl::string_view bytes = table_->RecordOf(key).value_or("");
    read_bytes += key.size() + bytes.size();
    const absl::StatusOr<RecordView> record = ParseRecord(bytes);
    const std::optional<uint64_t> rank = record.ok() ? RankOf(key, *record) : std::nullopt;
    if (!rank || (*rank > found_rank && !TakesAnyKey())) continue;
    const absl::StatusOr<const Version*> version = table_->Find(key);
    if (!version.ok() || !IsWithin(data_->version_vector(), **version)) continue;
    if (!table_->HasValue(key, group_->unix_ms).value_or(false)) continue;  // An emptied collection.
    freed_bytes += table_->LiveBytesAt(key);
    evictions.emplace_back(std::move(key), action::RemoveExpired{.is_eviction = true});
  }
  return evictions;
}

}  // namespace lamppost::kv
