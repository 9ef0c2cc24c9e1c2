#include "services/storage/log_end.h"

#include <endian.h>
#include <fcntl.h>
#include <unistd.h>
#include <xxhash.h>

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
  const LogPosition position = ReadPosition(fd, kind);
  close(fd);
  return position;
}

LogEnd::LogEnd(const std::string& directory)
    : fd_(open((directory + "/" + kFileName).c_str(), O_RDWR | O_CREAT | O_CLOEXEC, 0644)) {
  for (const Kind kind : {kCommitted, kDurable}) Set(kind, {});
}

LogEnd::~LogEnd() {
  if (fd_ < 0) return;
  fsync(fd_);
  close(fd_);
}

LogPosition LogEnd::Get(Kind kind) const {
  return ReadPosition(fd_, kind);
}

void LogEnd::Set(Kind kind, LogPosition position) {
  const StoredPosition stored = EncodePosition(position);
  (void)!pwrite(fd_, &stored, sizeof(stored), kind * off_t{sizeof(stored)});
}

}  // namespace lamppost::kv
