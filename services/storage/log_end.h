// Records how long the write-ahead log is, so that the next start notices a truncation.
//
// A truncated log looks like the log of an earlier crash. So the file LOG_END has two positions: the end of
// the latest commit that is on stable storage, and the end of the latest commit that was acknowledged without
// an fsync. Each is written after the log has reached it. A position that is outdated or missing therefore
// never rejects a sound store, and commits need no second fsync.
#ifndef LAMPPOST_SERVICES_STORAGE_LOG_END_H_
#define LAMPPOST_SERVICES_STORAGE_LOG_END_H_

#include <compare>
#include <cstdint>
#include <string>

#include "absl/synchronization/mutex.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

struct LogPosition {
  uint64_t log_number = 0;  // As in the name of the file. 0: unknown.
  uint64_t bytes = 0;

  auto operator<=>(const LogPosition&) const = default;
};

// Ignores errors of the file, which only leave a position outdated or unknown. Thread-safe.
class LogEnd {
 public:
  static constexpr char kFileName[] = "LOG_END";
  enum Kind {
    kAcknowledged,  // The log keeps this length until the machine stops, or an fsync fails.
    kDurable,       // The log always keeps this length.
  };

  // The result for kAcknowledged is never below that for kDurable.
  static LogPosition Read(const std::string& directory, Kind kind);

  // Creates the file, or forgets its positions. acknowledgement: as in RocksDbOptions. REQUIRES: the caller
  // has the store open.
  LogEnd(const std::string& directory, Durability acknowledgement);
  // Makes the file durable.
  ~LogEnd();

  // Report that the log has reached this position in the page cache, or on stable storage.
  void Committed(LogPosition end);
  void Fsynced(LogPosition end);
  // The file system may now drop the dirty bytes, as a power failure does.
  void FsyncFailed();

  LogPosition committed() const;

 private:
  void Write(Kind kind, LogPosition position);

  const int fd_;
  mutable absl::Mutex mutex_;
  bool records_commits_ ABSL_GUARDED_BY(mutex_);
  LogPosition committed_ ABSL_GUARDED_BY(mutex_);
  LogPosition fsynced_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_STORAGE_LOG_END_H_
