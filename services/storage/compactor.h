// Gives back the disk space of deleted data, and the speed of scans over it.
//
// RocksDB compacts only when new writes fill its memtable and levels. Deletions are small, so they can stay
// on top of the deleted data for ever.
#ifndef LAMPPOST_SERVICES_STORAGE_COMPACTOR_H_
#define LAMPPOST_SERVICES_STORAGE_COMPACTOR_H_

#include <atomic>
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
// Ignores less than 4 MiB, and works at most a tenth of the time. Has a thread of its own.
class Compactor {
 public:
  // The database must outlive the compactor. interval: between two checks of the garbage.
  Compactor(rocksdb::DB* db, std::string directory, absl::Duration interval);
  // Aborts a compaction in progress.
  ~Compactor();
  Compactor(const Compactor&) = delete;
  Compactor& operator=(const Compactor&) = delete;

  // Call it before a key of the data is written. value_bytes: unset for a deletion. Committing thread only.
  void NoteWrite(const rocksdb::SliceParts& key, std::optional<size_t> value_bytes);
  // Call it after the noted writes have been committed. Committing thread only.
  void NoteCommit();

 private:
  void Run();
  void CompactAll();
  // Returns false once the compactor is being destroyed.
  bool Sleep(absl::Duration duration);
  bool ShouldCompact(uint64_t garbage_bytes) const;

  rocksdb::DB* const db_;
  const std::string directory_;
  const absl::Duration interval_;
  std::minstd_rand random_;             // Committing thread only.
  uint64_t uncommitted_bytes_ = 0;      // Committing thread only.
  uint64_t uncommitted_new_bytes_ = 0;  // Committing thread only.
  std::atomic<uint64_t> new_bytes_{0};  // Of new keys, since the latest check.
  std::atomic<uint64_t> writes_{0};     // Since the latest check.
  std::atomic<uint64_t> garbage_bytes_{0};
  absl::Mutex mutex_;
  bool stopped_ ABSL_GUARDED_BY(mutex_) = false;
  std::thread thread_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_STORAGE_COMPACTOR_H_
