#include "services/storage/log_end.h"

#include <endian.h>
#include <fcntl.h>
#include <unistd.h>
#include <xxhash.h>

#include <algorithm>
#include <array>

namespace lamppost::kv {
namespace {

using StoredPosition = std::array<uint64_t, 3>;

StoredPosition EncodePosition(LogPosition position) {
  StoredPosition stored = {htobe64(position.log_number), htobe64(position.bytes)};
  stored[2] = htobe64(XXH3_64bits(stored.data(), 2 * sizeof(uint64_t)));
  return stored;
}

LogPosition ReadPosition(int fd, LogEnd::Kind kind) {
  StoredPosition stored = {};
  if (pread(fd, &stored, sizeof(stored), kind * off_t{sizeof(stored)}) != sizeof(stored)) return {};
  const LogPosition position = {be64toh(stored[0]), be64toh(stored[1])};
  return EncodePosition(position) == stored ? position : LogPosition();
}

}  // namespace

LogPosition LogEnd::Read(const std::string& directory, Kind kind) {
  const int fd = open((directory + "/" + kFileName).c_str(), O_RDONLY | O_CLOEXEC);
  if (fd < 0) return {};
  const LogPosition position = std::max(ReadPosition(fd, kind), ReadPosition(fd, kDurable));
  close(fd);
  return position;
}

LogEnd::LogEnd(const std::string& directory, Durability acknowledgement)
    : fd_(open((directory + "/" + kFileName).c_str(), O_RDWR | O_CREAT | O_CLOEXEC, 0644)),
      records_commits_(acknowledgement == Durability::kInterval) {
  for (const Kind kind : {kAcknowledged, kDurable}) Write(kind, {});
}

LogEnd::~LogEnd() {
  if (fd_ < 0) return;
  fsync(fd_);
  close(fd_);
}

void LogEnd::Committed(LogPosition end) {
  absl::MutexLock lock(&mutex_);
  committed_ = end;
  if (records_commits_) Write(kAcknowledged, end);
}

void LogEnd::Fsynced(LogPosition end) {
  absl::MutexLock lock(&mutex_);
  if (end > fsynced_) Write(kDurable, fsynced_ = end);
}

void LogEnd::FsyncFailed() {
  absl::MutexLock lock(&mutex_);
  records_commits_ = false;
  Write(kAcknowledged, {});
}

LogPosition LogEnd::committed() const {
  absl::MutexLock lock(&mutex_);
  return committed_;
}

void LogEnd::Write(Kind kind, LogPosition position) {
  const StoredPosition stored = EncodePosition(position);
  (void)!pwrite(fd_, &stored, sizeof(stored), kind * off_t{sizeof(stored)});
}

}  // namespace lamppost::kv
