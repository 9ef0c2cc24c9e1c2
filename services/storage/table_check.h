// Searches RocksDB's table files for damage, at a limited rate.
#ifndef LAMPPOST_SERVICES_STORAGE_TABLE_CHECK_H_
#define LAMPPOST_SERVICES_STORAGE_TABLE_CHECK_H_

#include <cstdint>
#include <string>

#include "absl/base/thread_annotations.h"
#include "absl/status/status.h"
#include "absl/synchronization/mutex.h"

namespace lamppost::kv {

// Limits the rate of reading. Unlike rocksdb::RateLimiter, it can be stopped while a thread waits for it.
// Thread-safe.
class Pace {
 public:
  // 0: unlimited.
  explicit Pace(uint64_t bytes_per_second) : bytes_per_second_(bytes_per_second) {}

  // Blocks until this many more bytes may be read. After Stop, returns false at once.
  bool Take(uint64_t bytes);
  void Stop();
  bool IsStopped() const;

 private:
  const uint64_t bytes_per_second_;
  mutable absl::Mutex mutex_;
  bool stopped_ ABSL_GUARDED_BY(mutex_) = false;
  int64_t free_at_us_ ABSL_GUARDED_BY(mutex_) = 0;  // On the monotonic clock.
};

// Verifies the checksum of every block of the table. Reads from the disk rather than from the system's cache
// where possible. DATA_LOSS (DATA_CORRUPT): a block is damaged or unreadable. CANCELLED: the pace was
// stopped. UNAVAILABLE (STORAGE_FAILED): the file is missing. Uses little memory.
absl::Status CheckTableFile(const std::string& path, Pace* pace);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_STORAGE_TABLE_CHECK_H_
