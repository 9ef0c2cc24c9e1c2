#include "services/storage/compactor.h"

#include <algorithm>
#include <memory>
#include <utility>
#include <vector>

#include "absl/algorithm/container.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "services/storage/data_directory.h"

namespace lamppost::kv {
namespace {

constexpr uint64_t kGarbageBytesMin = uint64_t{4} << 20;
// Besides its value, a deleted key leaves deletion markers, over which scans have to skip.
constexpr uint64_t kDeletionBytes = 256;
// Between two checks, this many writes are all measured. The samples of further writes get rarer.
constexpr uint64_t kMeasuredWrites = 256;
constexpr uint64_t kWritesPerSampleMax = 256;
constexpr int kPauseFactor = 9;
// Stays free for the commits during a compaction.
constexpr uint64_t kCommitRoomBytes = uint64_t{1} << 20;

// The record "garbage" in Space::kMeta.
constexpr char kEstimateKey[] = "mgarbage";
static_assert(kEstimateKey[0] == static_cast<char>(Space::kMeta));

// Returns 0 if the record is missing or unreadable.
uint64_t ReadEstimate(rocksdb::DB* db) {
  std::string record;
  uint64_t bytes = 0;
  return db->Get(rocksdb::ReadOptions(), kEstimateKey, &record).ok() && absl::SimpleAtoi(record, &bytes)
             ? bytes
             : 0;
}

uint64_t PropertyOf(rocksdb::DB* db, const std::string& name) {
  uint64_t value = 0;
  db->GetIntProperty(name, &value);
  return value;
}

// Whether a snapshot, such as that of a backup, can still read data that has been replaced by now. A node
// always has one snapshot, which follows each commit after its flush. So this function waits for a moment.
bool HasOldSnapshot(rocksdb::DB* db) {
  using Properties = rocksdb::DB::Properties;
  constexpr absl::Duration kWait = absl::Milliseconds(250);
  const uint64_t sequence = db->GetLatestSequenceNumber();
  const absl::Time end = absl::Now() + kWait;
  while (PropertyOf(db, Properties::kNumSnapshots) > 0 &&
         PropertyOf(db, Properties::kOldestSnapshotSequence) < sequence) {
    if (absl::Now() > end) return true;
    absl::SleepFor(absl::Milliseconds(1));
  }
  return false;
}

std::vector<uint64_t> TableNumbers(rocksdb::DB* db) {
  std::vector<rocksdb::LiveFileMetaData> tables;
  db->GetLiveFilesMetaData(&tables);
  std::vector<uint64_t> numbers;
  for (const rocksdb::LiveFileMetaData& table : tables) numbers.push_back(table.file_number);
  return numbers;
}

// The most that a flush (kMemtableTier) or a compaction (kReadAllTier) writes before it deletes old files.
uint64_t RoomFor(rocksdb::DB* db, rocksdb::ReadTier tier) {
  const uint64_t memtable_bytes = PropertyOf(db, rocksdb::DB::Properties::kCurSizeAllMemTables);
  if (tier == rocksdb::kMemtableTier) return memtable_bytes;
  return std::min(memtable_bytes + PropertyOf(db, rocksdb::DB::Properties::kLiveSstFilesSize),
                  Compactor::kRoomBytesMax);
}

// A flush or compaction that fills the disk would stop all writes. If other files have taken its room, it
// still fits once enough is deleted, because it copies only the data that can be read.
bool HasRoom(rocksdb::DB* db, const std::string& directory, rocksdb::ReadTier tier) {
  constexpr uint64_t kEntryBytes = 24;  // Its header, and its share of the index and the filter.
  const uint64_t free_bytes = FreeBytes(directory).value_or(0);
  if (free_bytes > kCommitRoomBytes + RoomFor(db, tier)) return true;
  rocksdb::ReadOptions options;
  options.read_tier = tier;
  options.fill_cache = false;
  const std::unique_ptr<rocksdb::Iterator> entry(db->NewIterator(options));
  if (HasOldSnapshot(db)) return false;
  uint64_t bytes = kCommitRoomBytes;
  for (entry->SeekToFirst(); entry->Valid() && bytes < free_bytes; entry->Next())
    bytes += kEntryBytes + entry->key().size() + entry->value().size();
  return entry->status().ok() && bytes < free_bytes;
}

}  // namespace

Compactor::Compactor(rocksdb::DB* db, std::string directory, absl::Duration interval, Timing timing)
    : db_(db),
      directory_(std::move(directory)),
      interval_(interval),
      timing_(timing),
      stored_bytes_(ReadEstimate(db)),
      garbage_bytes_(stored_bytes_),
      thread_([this] { Run(); }) {}

Compactor::~Compactor() {
  {
    absl::MutexLock lock(&mutex_);
    stopped_ = true;
  }
  db_->DisableManualCompaction();
  thread_.join();
}

// The writer has just read the old value, so it is in a cache.
void Compactor::NoteWrite(const StoreReader& store, absl::string_view key,
                          std::optional<size_t> value_bytes) {
  if (!value_bytes) uncommitted_bytes_ += kDeletionBytes;
  const uint64_t writes_per_sample = std::min(1 + writes_++ / kMeasuredWrites, kWritesPerSampleMax);
  if (random_() % writes_per_sample != 0) return;
  const absl::StatusOr<std::optional<std::string>> old = store.Get(Space::kData, key);
  if (!old.ok()) return;
  if (!*old && value_bytes) uncommitted_new_bytes_ += writes_per_sample * (kDeletionBytes + *value_bytes);
  // Larger writes trigger RocksDB's own compactions soon enough.
  if (*old && (*old)->size() > 2 * value_bytes.value_or(0))
    uncommitted_bytes_ += writes_per_sample * (*old)->size();
}

rocksdb::Status Compactor::StageEstimate(rocksdb::WriteBatch* batch) {
  const uint64_t bytes =
      (garbage_bytes_ + postponed_bytes_ + uncommitted_bytes_) / kGarbageBytesMin * kGarbageBytesMin;
  if (std::exchange(stored_bytes_, bytes) == bytes) return rocksdb::Status::OK();
  return batch->Put(kEstimateKey, absl::StrCat(bytes));
}

void Compactor::NoteCommit(uint64_t bytes) {
  changed_bytes_ += bytes + uncommitted_bytes_;
  unchecked_bytes_ += bytes;
  garbage_bytes_ += std::exchange(uncommitted_bytes_, 0);
  new_bytes_ += std::exchange(uncommitted_new_bytes_, 0);
  unslowed_bytes_ -= std::min(unslowed_bytes_, bytes);
  if (!is_full_ && (!is_cramped_ || unslowed_bytes_ > 0)) return;
  absl::MutexLock lock(&mutex_);
  is_urgent_ = is_full_ && changed_bytes_ >= kGarbageBytesMin;
  const auto is_idle = [this]()
                           ABSL_SHARED_LOCKS_REQUIRED(mutex_) { return !is_reclaiming_ && !is_cramped_; };
  // Lets about 1 MB per second pass.
  mutex_.AwaitWithTimeout(absl::Condition(&is_idle),
                          std::min(absl::Microseconds(bytes), absl::Milliseconds(500)));
}

// RocksDB deletes the replaced files a moment after a compaction has ended. Until then, they take as much
// room as the whole store of a cache, whose disk would seem full.
bool Compactor::IsReplacingFiles() {
  using Properties = rocksdb::DB::Properties;
  constexpr std::chrono::milliseconds kDeletionTime(500);
  const bool is_running =
      PropertyOf(db_, Properties::kNumRunningCompactions) + PropertyOf(db_, Properties::kNumRunningFlushes) >
      0;
  if (timing_ == Timing::kLate) return is_running;
  const auto now = std::chrono::steady_clock::now();
  const uint64_t version = PropertyOf(db_, Properties::kCurrentSuperVersionNumber);
  if (std::exchange(version_, version) != version || is_running) deletions_end_ = now + kDeletionTime;
  return now < deletions_end_;
}

// A running compaction has already taken an unknown part of its room, so the previous result stays if it can.
//
// On a full disk, one compaction follows the other while a peer's writes arrive. The previous result must
// then shrink with these writes, or they would take the room of the next flush. Each byte takes room twice:
// in the store, and for its compaction.
uint64_t Compactor::CheckSpace(uint64_t free_bytes, uint64_t reserve_bytes) {
  const uint64_t committed_bytes = std::exchange(unchecked_bytes_, 0);
  if (is_full_) spare_bytes_ -= std::min(spare_bytes_, 2 * committed_bytes);
  const uint64_t least_bytes = free_bytes - std::min(free_bytes, RoomFor(db_, rocksdb::kReadAllTier));
  const bool is_busy = IsReplacingFiles();
  spare_bytes_ = is_busy ? std::clamp(spare_bytes_, least_bytes, free_bytes) : least_bytes;
  const uint64_t usable_bytes = spare_bytes_ - std::min(spare_bytes_, is_full_ ? reserve_bytes / 16 : 0);
  is_losing_room_ = std::exchange(free_bytes_, free_bytes) > free_bytes + kCommitRoomBytes && !is_busy;
  is_full_ = usable_bytes < reserve_bytes;
  if (timing_ == Timing::kEarly && !is_full_)
    ConsiderEarlyCompaction(least_bytes - std::min(least_bytes, reserve_bytes));
  return usable_bytes;
}

// With more room, RocksDB's own compactions come in time. A committed byte takes room twice: in the store,
// and for its compaction. So the commits may take half of the room before they slow down.
void Compactor::ConsiderEarlyCompaction(uint64_t room_bytes) {
  if (is_cramped_ || room_bytes >= kRoomBytesMax || changed_bytes_ < std::max(kGarbageBytesMin, room_bytes))
    return;
  unslowed_bytes_ = room_bytes / 4;
  absl::MutexLock lock(&mutex_);
  is_cramped_ = true;
}

bool Compactor::Sleep(absl::Duration duration) {
  absl::MutexLock lock(&mutex_);
  const auto is_called = [this]() ABSL_SHARED_LOCKS_REQUIRED(mutex_) {
    return stopped_ || is_urgent_ || is_cramped_;
  };
  mutex_.AwaitWithTimeout(absl::Condition(&is_called), duration);
  is_urgent_ = false;
  return !stopped_;
}

bool Compactor::ShouldCompact(uint64_t garbage_bytes) const {
  using Properties = rocksdb::DB::Properties;
  const uint64_t table_bytes = PropertyOf(db_, Properties::kLiveSstFilesSize);
  if (garbage_bytes < table_bytes / 4) return false;
  // A compaction keeps everything that an open snapshot can read.
  const auto snapshot_unix_s = static_cast<int64_t>(PropertyOf(db_, Properties::kOldestSnapshotTime));
  if (snapshot_unix_s + 1 < absl::ToUnixSeconds(absl::Now()) && HasOldSnapshot(db_)) return false;
  return HasRoom(db_, directory_, rocksdb::kReadAllTier);
}

// CompactRange first finds the lowest level with data. If RocksDB then moves a table further down by itself,
// the table keeps its deletions. A second run finds it there. A reader may still hold the tables that the
// first run has replaced, so the second one needs room of its own.
void Compactor::CompactAll() {
  db_->Flush(rocksdb::FlushOptions()).PermitUncheckedError();
  const std::vector<uint64_t> before = TableNumbers(db_);
  rocksdb::CompactRangeOptions options;
  options.exclusive_manual_compaction = false;
  options.bottommost_level_compaction = rocksdb::BottommostLevelCompaction::kForceOptimized;
  if (!db_->CompactRange(options, nullptr, nullptr).ok()) return;
  const std::vector<uint64_t> after = TableNumbers(db_);
  if (absl::c_find_first_of(after, before) == after.end() || !HasRoom(db_, directory_, rocksdb::kReadAllTier))
    return;
  db_->CompactRange(options, nullptr, nullptr).PermitUncheckedError();
}

// Does not rely on the estimate of the garbage, which omits small values.
void Compactor::Reclaim() {
  if ((is_losing_room_ && !is_cramped_) || changed_bytes_.exchange(0) == 0) return;
  const auto set_reclaiming = [this](bool is_reclaiming) {
    absl::MutexLock lock(&mutex_);
    is_reclaiming_ = is_reclaiming;
  };
  const bool has_snapshot = HasOldSnapshot(db_);
  set_reclaiming(true);
  const bool has_room = HasRoom(db_, directory_, rocksdb::kMemtableTier) &&
                        db_->Flush(rocksdb::FlushOptions()).ok() &&
                        HasRoom(db_, directory_, rocksdb::kReadAllTier);
  if (has_room) CompactAll();
  if (!has_room || has_snapshot) ++changed_bytes_;  // Tries again after the pause.
  set_reclaiming(false);
}

// Ignores errors, because the next commit reports them.
void Compactor::Run() {
  uint64_t previous_bytes = 0;  // The garbage at the previous check.
  uint64_t flushed_bytes = 0;   // The garbage at the latest flush.
  absl::Duration worked;
  while (Sleep(std::max(interval_, kPauseFactor * worked))) {
    const absl::Time began = absl::Now();
    writes_ = 0;
    const uint64_t growth_bytes = garbage_bytes_ - previous_bytes;
    const uint64_t offset_bytes = std::min(growth_bytes, 2 * new_bytes_.exchange(0));
    garbage_bytes_ -= offset_bytes;
    postponed_bytes_ += offset_bytes;
    if (growth_bytes == 0) garbage_bytes_ += postponed_bytes_.exchange(0);
    const uint64_t bytes = garbage_bytes_;
    const bool is_growing = bytes != std::exchange(previous_bytes, bytes);
    if (is_cramped_) {
      Reclaim();
      garbage_bytes_ -= bytes;
      previous_bytes = flushed_bytes = postponed_bytes_ = 0;
      absl::MutexLock lock(&mutex_);
      is_cramped_ = false;
    } else if (is_full_) {
      Reclaim();
    } else if (bytes >= kGarbageBytesMin && ShouldCompact(bytes)) {
      CompactAll();
      garbage_bytes_ -= bytes;
      previous_bytes = flushed_bytes = 0;
    } else if (bytes >= flushed_bytes + kGarbageBytesMin && !is_growing) {
      rocksdb::FlushOptions options;
      options.wait = false;
      db_->Flush(options).PermitUncheckedError();
      flushed_bytes = bytes;
    }
    worked = absl::Now() - began;
  }
}

}  // namespace lamppost::kv
