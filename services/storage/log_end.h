// Records how long the write-ahead log is, so that the next start notices a truncation.
//
// A truncated log looks like the log of an earlier crash. So the file LOG_END has two positions: the end of
// the latest commit, and the end of the latest commit that is on stable storage. Each is written after the
// log has reached it. A position that is outdated or missing therefore never rejects a sound store, and
// commits need no second fsync.
#ifndef LAMPPOST_SERVICES_STORAGE_LOG_END_H_
#define LAMPPOST_SERVICES_STORAGE_LOG_END_H_

#include <compare>
#include <cstdint>
#include <string>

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
    kCommitted,  // The log keeps this length until the machine stops.
    kDurable,    // The log also keeps this length after a power failure.
  };

  static LogPosition Read(const std::string& directory, Kind kind);

  // Creates the file, or forgets its positions. REQUIRES: the caller has the store open.
  explicit LogEnd(const std::string& directory);
  // Flushes the file to stable storage.
  ~LogEnd();
  LogEnd(const LogEnd&) = delete;
  LogEnd& operator=(const LogEnd&) = delete;

  LogPosition Get(Kind kind) const;
  void Set(Kind kind, LogPosition position);

 private:
  const int fd_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_STORAGE_LOG_END_H_
