#include "services/rpc/functions/processes.h"

#include <dirent.h>
#include <fcntl.h>
#include <linux/kcmp.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <cstdlib>
#include <initializer_list>
#include <optional>
#include <set>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "absl/strings/strip.h"

namespace lamppost::rpc {
namespace {

constexpr size_t kProcFileBytesMax = size_t{4} << 20;

// Fields of /proc/PID/stat, numbered as in proc(5).
constexpr size_t kFirstFieldAfterName = 3;
constexpr size_t kParentField = 4;
constexpr size_t kFirstCpuField = 14;  // utime, stime, cutime and cstime.
constexpr size_t kLastCpuField = 17;

// Returns the contents of /proc/PID/NAME. Empty if the file cannot be read.
std::string ReadProcFile(pid_t pid, absl::string_view name) {
  std::string text;
  const int fd = open(absl::StrCat("/proc/", pid, "/", name).c_str(), O_RDONLY | O_CLOEXEC);
  if (fd < 0) return text;
  char buffer[16 * 1024];
  ssize_t bytes = 0;
  while (text.size() < kProcFileBytesMax && (bytes = read(fd, buffer, sizeof(buffer))) > 0)
    text.append(buffer, static_cast<size_t>(bytes));
  close(fd);
  return text;
}

// Returns the names in a directory that are ids of processes or threads.
std::vector<pid_t> IdsIn(const std::string& path) {
  std::vector<pid_t> ids;
  DIR* const directory = opendir(path.c_str());
  if (directory == nullptr) return ids;
  while (const dirent* entry = readdir(directory)) {
    pid_t id = 0;
    if (absl::SimpleAtoi(entry->d_name, &id)) ids.push_back(id);
  }
  closedir(directory);
  return ids;
}

// Returns the sum of the fields `first` to `last` of /proc/PID/stat, or 0 if the process is gone.
uint64_t SumOfStatFields(pid_t pid, size_t first, size_t last) {
  // "pid (name) state parent ..."; the name can contain anything, including parentheses.
  const std::string stat = ReadProcFile(pid, "stat");
  const size_t name_end = stat.rfind(") ");
  if (name_end == std::string::npos) return 0;
  uint64_t sum = 0;
  size_t field = kFirstFieldAfterName;
  for (const absl::string_view word : absl::StrSplit(absl::string_view(stat).substr(name_end + 2), ' ')) {
    uint64_t number = 0;
    if (field >= first && field <= last && absl::SimpleAtoi(word, &number)) sum += number;
    ++field;
  }
  return sum;
}

pid_t ParentOf(pid_t pid) {
  return static_cast<pid_t>(SumOfStatFields(pid, kParentField, kParentField));
}

// Adds up the lines "NAME: 12 kB" of a text. Returns nothing if one of the lines is missing.
std::optional<uint64_t> SumOfBytes(const std::string& text, std::initializer_list<absl::string_view> names) {
  uint64_t kib = 0;
  for (const absl::string_view name : names) {
    const std::string start = absl::StrCat("\n", name, ":");
    const size_t at = text.find(start);
    if (at == std::string::npos) return std::nullopt;
    kib += std::strtoull(text.c_str() + at + start.size(), nullptr, 10);
  }
  return kib * 1024;
}

uint64_t WholeBytesOf(pid_t pid) {
  const auto bytes_in = [pid](absl::string_view file) {
    return SumOfBytes(ReadProcFile(pid, file), {"RssAnon", "RssShmem", "VmSwap"});
  };
  if (const std::optional<uint64_t> bytes = bytes_in("status")) return *bytes;
  // If the main thread has ended, only the other threads report the memory.
  for (const pid_t thread : IdsIn(absl::StrCat("/proc/", pid, "/task"))) {
    if (const std::optional<uint64_t> bytes = bytes_in(absl::StrCat("task/", thread, "/status")))
      return *bytes;
  }
  return 0;
}

// Divides each shared page among its processes.
uint64_t ProportionalBytesOf(pid_t pid) {
  // Between vfork and exec, a child reports the memory of its parent as its own.
  if (syscall(SYS_kcmp, pid, ParentOf(pid), KCMP_VM, 0, 0) == 0) return 0;
  const std::optional<uint64_t> bytes =
      SumOfBytes(ReadProcFile(pid, "smaps_rollup"), {"Pss_Anon", "Pss_Shmem", "SwapPss"});
  return bytes ? *bytes : WholeBytesOf(pid);  // A process can hide its maps (PR_SET_DUMPABLE).
}

}  // namespace

std::vector<pid_t> ChildrenOf(pid_t pid) {
  std::vector<pid_t> children;
  if (access("/proc/thread-self/children", R_OK) != 0) {  // Not every kernel has these files.
    for (const pid_t each : IdsIn("/proc")) {
      if (ParentOf(each) == pid) children.push_back(each);
    }
    return children;
  }
  for (const pid_t thread : IdsIn(absl::StrCat("/proc/", pid, "/task"))) {
    const std::string text = ReadProcFile(pid, absl::StrCat("task/", thread, "/children"));
    for (const absl::string_view word : absl::StrSplit(text, ' ', absl::SkipWhitespace())) {
      pid_t child = 0;
      if (absl::SimpleAtoi(word, &child)) children.push_back(child);
    }
  }
  return children;
}

std::vector<pid_t> DescendantsOf(pid_t pid) {
  std::vector<pid_t> found = {pid};
  std::set<pid_t> seen = {pid};  // A process appears twice if its parent ends during the search.
  for (size_t i = 0; i < found.size(); ++i) {
    for (const pid_t child : ChildrenOf(found[i])) {
      if (seen.insert(child).second) found.push_back(child);
    }
  }
  found.erase(found.begin());
  return found;
}

std::string NameOf(pid_t pid) {
  return std::string(absl::StripSuffix(ReadProcFile(pid, "comm"), "\n"));
}

uint64_t CpuMsOf(const std::vector<pid_t>& processes) {
  uint64_t ticks = 0;
  for (const pid_t pid : processes) ticks += SumOfStatFields(pid, kFirstCpuField, kLastCpuField);
  return ticks * 1000 / static_cast<uint64_t>(sysconf(_SC_CLK_TCK));
}

uint64_t MemoryBytesOf(const std::vector<pid_t>& processes) {
  uint64_t bytes = 0;
  for (const pid_t pid : processes) bytes += ProportionalBytesOf(pid);
  return bytes;
}

uint64_t MemoryBytesBoundOf(const std::vector<pid_t>& processes) {
  uint64_t bytes = 0;
  for (const pid_t pid : processes) bytes += WholeBytesOf(pid);
  return bytes;
}

}  // namespace lamppost::rpc
