// Gives back the disk space of deleted data, and the speed of scans over it.
//
// RocksDB compacts only when new writes fill its memtable and levels. Deletions are small, so they can stay
// on top of the deleted data for ever.
#ifndef LAMPPOST_SERVICES_STORAGE_COMPACTOR_H_
#define LAMPPOST_SERVICES_STORAGE_COMPACTOR_H_

#include <atomic>
#include <chrono>
#include <cstdint>
#include <optional>
#include <random>
#include <string>
#include <thread>

#include "absl/base/thread_annotations.h"
#include "absl/strings/string_view.h"
#include "absl/synchronization/mutex.h"
#include "absl/time/time.h"
#include "rocksdb/db.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

// Estimates the garbage: the bytes by which the data has shrunk since the last compaction of the whole store.
//
//   garbage                          action
//   a quarter of the tables or more  Compacts the whole store. So the work is proportional to the deletions.
//   less, and it has stopped growing Flushes the memtable. RocksDB then compacts dense runs of deletions.
//
// New keys make RocksDB compact by itself. So garbage that comes with a steady flow of new keys, such as
// expired sessions, counts only once that flow ends.
//
// The estimate is stored with the commits, so that the room also returns after a restart.
//
// Ignores less than 4 MiB, and works at most a tenth of the time. On a full disk, however, it compacts after
// any write, and without a pause after many. It begins only once the free space has stopped falling: another
// program could take the room, and a flush that fails stops all writes. Has a thread of its own.
//
// A cache replaces its data all the time, and on a small disk, RocksDB would compact it too late. So with
// Timing::kEarly, the compactor also runs once the changed bytes exceed the room that is left. It then slows
// the commits down, so that the disk does not become full.
class Compactor {
 public:
  // A compaction needs room for a copy of the store, or of a part of this size.
  static constexpr uint64_t kRoomBytesMax = 500'000'000;

  enum class Timing { kLate, kEarly };

  // The database must outlive the compactor. interval: between two checks of the garbage.
  Compactor(rocksdb::DB* db, std::string directory, absl::Duration interval, Timing timing);
  // Aborts a compaction in progress.
  ~Compactor();

  // Call it before a key of the data is written. value_bytes: unset for a deletion. Committing thread only.
  void NoteWrite(const StoreReader& store, absl::string_view key, std::optional<size_t> value_bytes);
  // Call it before the noted writes are committed. Adds the estimate to their batch if it has changed much.
  // Committing thread only.
  rocksdb::Status StageEstimate(rocksdb::WriteBatch* batch);
  // Call it after the noted writes have been committed. While a full disk is being compacted, it blocks for
  // up to half a second, so that deletions do not use up the room. Committing thread only.
  void NoteCommit(uint64_t bytes);
  // Returns how many of the free bytes compactions do not need. The disk counts as full while that is less
  // than reserve_bytes. The result is then lower by a 16th of the reserve, so that the state does not flap.
  // Committing thread only.
  uint64_t CheckSpace(uint64_t free_bytes, uint64_t reserve_bytes);

 private:
  void Run();
  void CompactAll();
  void Reclaim();
  bool IsReplacingFiles();
  void ConsiderEarlyCompaction(uint64_t room_bytes);
  // Returns false once the compactor is being destroyed. Ends early if a full disk is worth compacting.
  bool Sleep(absl::Duration duration);
  bool ShouldCompact(uint64_t garbage_bytes) const;

  rocksdb::DB* const db_;
  const std::string directory_;
  const absl::Duration interval_;
  const Timing timing_;
  std::minstd_rand random_;             // Committing thread only.
  uint64_t uncommitted_bytes_ = 0;      // Committing thread only.
  uint64_t uncommitted_new_bytes_ = 0;  // Committing thread only.
  std::atomic<uint64_t> new_bytes_{0};  // Of new keys, since the latest check.
  std::atomic<uint64_t> writes_{0};     // Since the latest check.
  uint64_t stored_bytes_;               // The stored estimate. Committing thread only.
  std::atomic<uint64_t> garbage_bytes_;
  std::atomic<uint64_t> postponed_bytes_{0};  // Further garbage, which came together with new keys.
  uint64_t free_bytes_ = 0;                   // At the latest CheckSpace. Committing thread only.
  uint64_t spare_bytes_ = 0;                  // The same.
  uint64_t unchecked_bytes_ = 0;              // Committed since then. Committing thread only.
  uint64_t version_ = 0;                      // Of the store's files, at the same time.
  std::chrono::steady_clock::time_point deletions_end_;  // Of the files that this version has replaced.
  std::atomic<bool> is_losing_room_{false};
  std::atomic<bool> is_full_{false};
  std::atomic<uint64_t> changed_bytes_{0};  // Written or deleted since the latest Reclaim.
  uint64_t unslowed_bytes_ = 0;  // That may still be committed while is_cramped_. Committing thread only.
  absl::Mutex mutex_;
  std::atomic<bool> is_cramped_{false};  // An early compaction is due or running. Changes under the mutex.
  bool is_urgent_ ABSL_GUARDED_BY(mutex_) = false;  // The disk is full, and much has changed.
  bool is_reclaiming_ ABSL_GUARDED_BY(mutex_) = false;
  bool stopped_ ABSL_GUARDED_BY(mutex_) = false;
  std::thread thread_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_STORAGE_COMPACTOR_H_
