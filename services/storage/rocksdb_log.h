// RocksDB's own log of flushes, compactions and errors. Writes to LOG in the directory and rotates it to
// LOG.old at bytes_max. Drops lines that cannot be written. RocksDB's default logger fails an assertion after
// a failed write, so a full disk would end the process. Thread-safe.
#ifndef LAMPPOST_SERVICES_STORAGE_ROCKSDB_LOG_H_
#define LAMPPOST_SERVICES_STORAGE_ROCKSDB_LOG_H_

#include <cstdarg>
#include <cstdint>
#include <string>

#include "absl/base/thread_annotations.h"
#include "absl/synchronization/mutex.h"
#include "rocksdb/env.h"

namespace lamppost::kv {

class RocksDbLog : public rocksdb::Logger {
 public:
  // The usual bytes_max.
  static constexpr uint64_t kBytesMax = uint64_t{1} << 20;

  RocksDbLog(const std::string& directory, uint64_t bytes_max);
  ~RocksDbLog() override;

  using rocksdb::Logger::Logv;
  void Logv(const char* format, std::va_list arguments) override;

 private:
  void Write(const std::string& line) ABSL_LOCKS_EXCLUDED(mutex_);
  void OpenFile() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void CloseFile() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);

  const std::string path_;
  const uint64_t bytes_max_;
  absl::Mutex mutex_;
  int file_ ABSL_GUARDED_BY(mutex_) = -1;  // -1: not open.
  uint64_t bytes_ ABSL_GUARDED_BY(mutex_) = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_STORAGE_ROCKSDB_LOG_H_
