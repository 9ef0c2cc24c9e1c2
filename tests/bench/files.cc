#include "tests/bench/files.h"

#include <sys/stat.h>
#include <unistd.h>

#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <fstream>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"

namespace lamppost::bench {

absl::StatusOr<std::unique_ptr<TemporaryDirectory>> TemporaryDirectory::Make(const std::string& parent) {
  std::string path = absl::StrCat(parent, "/lamppost-bench-XXXXXX");
  if (mkdtemp(path.data()) == nullptr)
    return absl::InternalError(absl::StrCat(path, ": ", std::strerror(errno)));
  return std::unique_ptr<TemporaryDirectory>(new TemporaryDirectory(path));
}

TemporaryDirectory::~TemporaryDirectory() {
  std::error_code ignored;
  std::filesystem::remove_all(path_, ignored);
}

SlowDisk::SlowDisk(const std::string& library, const std::string& directory)
    : environment_{{"LD_PRELOAD", std::filesystem::absolute(library).string()},
                   {"DISK_FOLDER", std::filesystem::absolute(directory).string()}},
      delay_path_(directory + "/delay_us") {
  std::filesystem::create_directories(directory);
}

absl::Status SlowDisk::SlowDown() {
  std::ofstream file(delay_path_);
  file << 1000;
  return file.flush() ? absl::OkStatus() : absl::InternalError("cannot write " + delay_path_);
}

uint64_t FileBytes(const std::string& directory) {
  uint64_t bytes = 0;
  std::error_code error;
  for (auto it = std::filesystem::recursive_directory_iterator(directory, error);
       it != std::filesystem::recursive_directory_iterator(); it.increment(error)) {
    struct stat facts;
    // The file may have been deleted in the meantime.
    const bool there = lstat(it->path().c_str(), &facts) == 0;
    if (there && S_ISREG(facts.st_mode)) bytes += static_cast<uint64_t>(facts.st_size);
  }
  return bytes;
}

uint64_t BytesWrittenBy(pid_t pid) {
  std::ifstream counters(absl::StrCat("/proc/", pid, "/io"));
  std::string name;
  for (uint64_t count = 0; counters >> name >> count;) {
    if (name == "write_bytes:") return count;
  }
  return 0;
}

std::string FindProgram(const std::string& name) {
  const char* path = std::getenv("PATH");
  if (path == nullptr) return "";
  for (absl::string_view directory : absl::StrSplit(path, ':', absl::SkipEmpty())) {
    std::string candidate = absl::StrCat(directory, "/", name);
    if (access(candidate.c_str(), X_OK) == 0) return candidate;
  }
  return "";
}

}  // namespace lamppost::bench
