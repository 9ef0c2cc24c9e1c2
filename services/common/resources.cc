#include "services/common/resources.h"

#include <sys/resource.h>
#include <sys/sysinfo.h>
#include <unistd.h>

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <fstream>
#include <string>

#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"

namespace lamppost {
namespace {

constexpr rlim_t kDescriptorsWanted = 65'536;

// Reads version 2 of control groups ("0::/GROUP") and version 1 ("4:memory:/GROUP").
uint64_t CgroupBytesMax(const std::string& root) {
  uint64_t lowest = UINT64_MAX;
  std::ifstream own(root + "/proc/self/cgroup");
  std::string line;
  while (std::getline(own, line)) {
    const bool is_v1 = absl::StrContains(line, ":memory:/");
    if (!is_v1 && line.rfind("0::/", 0) != 0) continue;
    const std::string top = absl::StrCat(root, "/sys/fs/cgroup", is_v1 ? "/memory" : "");
    const char* const file_name = is_v1 ? "/memory.limit_in_bytes" : "/memory.max";
    // From the process's own group up to the top, whose path is empty.
    for (std::string group = line.substr(line.find('/'));; group.erase(group.rfind('/'))) {
      std::ifstream file(absl::StrCat(top, group, file_name));
      std::string text;
      uint64_t bytes = 0;
      if (file >> text && absl::SimpleAtoi(text, &bytes)) lowest = std::min(lowest, bytes);
      if (group.empty()) break;
    }
  }
  return lowest;
}

}  // namespace

uint64_t ResidentBytes() {
  std::ifstream file("/proc/self/statm");
  uint64_t all_pages = 0, resident_pages = 0;
  file >> all_pages >> resident_pages;
  return resident_pages * static_cast<uint64_t>(sysconf(_SC_PAGESIZE));
}

uint64_t AllowedBytes(const std::string& root) {
  struct sysinfo info = {};
  const uint64_t machine = sysinfo(&info) == 0 ? uint64_t{info.totalram} * info.mem_unit : UINT64_MAX;
  return std::min(machine, CgroupBytesMax(root));
}

size_t DescriptorsMax() {
  rlimit limit = {};
  if (getrlimit(RLIMIT_NOFILE, &limit) != 0) return 1024;
  const rlim_t wanted = std::min(limit.rlim_max, kDescriptorsWanted);
  if (limit.rlim_cur < wanted) {
    limit.rlim_cur = wanted;
    if (setrlimit(RLIMIT_NOFILE, &limit) != 0) getrlimit(RLIMIT_NOFILE, &limit);
  }
  return static_cast<size_t>(std::min(limit.rlim_cur, kDescriptorsWanted));
}

}  // namespace lamppost
