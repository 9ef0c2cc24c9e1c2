// Temporary directories, their sizes, the writes of a process, a slower disk, and programs on the PATH.
#ifndef LAMPPOST_TESTS_BENCH_FILES_H_
#define LAMPPOST_TESTS_BENCH_FILES_H_

#include <sys/types.h>

#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <utility>

#include "absl/status/statusor.h"

namespace lamppost::bench {

// A new directory below `parent`. The destructor deletes it with its contents.
class TemporaryDirectory {
 public:
  static absl::StatusOr<std::unique_ptr<TemporaryDirectory>> Make(const std::string& parent);
  ~TemporaryDirectory();
  TemporaryDirectory(const TemporaryDirectory&) = delete;
  TemporaryDirectory& operator=(const TemporaryDirectory&) = delete;
  const std::string& path() const { return path_; }

 private:
  explicit TemporaryDirectory(std::string path) : path_(std::move(path)) {}
  const std::string path_;
};

// Further variables for a process.
using Environment = std::map<std::string, std::string>;

// Can add 1 ms to each fsync of the servers that run with its environment, as on a cloud's network disk.
class SlowDisk {
 public:
  // `library` is built from tests/support/disk.cc. Creates the directory, which must outlive the servers.
  SlowDisk(const std::string& library, const std::string& directory);
  const Environment& environment() const { return environment_; }
  // Until this call, the fsyncs have the speed of the machine.
  absl::Status SlowDown();

 private:
  const Environment environment_;
  const std::string delay_path_;
};

// Returns the total size of the files below the directory. Allocated blocks would be misleading, because a
// log has far more of them than it has content.
uint64_t FileBytes(const std::string& directory);

// Returns the bytes that the process has caused to be written to disks, or 0 if the system does not tell.
uint64_t BytesWrittenBy(pid_t pid);

// Returns the path of a program on the PATH, or an empty string.
std::string FindProgram(const std::string& name);

}  // namespace lamppost::bench

#endif  // LAMPPOST_TESTS_BENCH_FILES_H_
