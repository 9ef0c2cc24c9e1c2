#include "services/common/process.h"

#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <sys/eventfd.h>
#include <sys/resource.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/sysinfo.h>
#include <sys/un.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstddef>
#include <cstdint>
#include <cstdio>
#include <cstdlib>
#include <fstream>
#include <string>

#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"

namespace lamppost {
namespace {

sigset_t EndSignals() {
  sigset_t set;
  sigemptyset(&set);
  sigaddset(&set, SIGTERM);
  sigaddset(&set, SIGINT);
  return set;
}

int CheckedFd(int fd, const char* what) {
  if (fd >= 0) return fd;
  std::perror(what);
  std::abort();
}

}  // namespace

SignalWaiter::SignalWaiter(Second second) : second_(second) {
  const sigset_t set = EndSignals();
  pthread_sigmask(SIG_BLOCK, &set, nullptr);
  signal_fd_ = CheckedFd(signalfd(-1, &set, SFD_CLOEXEC | SFD_NONBLOCK), "signalfd");
  wake_fd_ = CheckedFd(eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK), "eventfd");
}

SignalWaiter::~SignalWaiter() {
  close(signal_fd_);
  close(wake_fd_);
}

SignalWaiter::Woken SignalWaiter::Wait() {
  const Woken woken = WaitOrWake();
  UnblockSignals();
  return woken;
}

void SignalWaiter::UnblockSignals() const {
  if (second_ == Second::kWaits) return;
  const sigset_t set = EndSignals();
  pthread_sigmask(SIG_UNBLOCK, &set, nullptr);
}

SignalWaiter::Woken SignalWaiter::WaitOrWake() {
  pollfd fds[] = {{signal_fd_, POLLIN, 0}, {wake_fd_, POLLIN, 0}};
  while (poll(fds, 2, -1) < 0 && errno == EINTR) {
  }
  // Consumes the signal, so that unblocking does not deliver it.
  signalfd_siginfo info;
  const bool signalled = read(signal_fd_, &info, sizeof(info)) == static_cast<ssize_t>(sizeof(info));
  uint64_t wakes = 0;
  [[maybe_unused]] const ssize_t taken = read(wake_fd_, &wakes, sizeof(wakes));
  if (!signalled) return Woken::kByProgram;
  UnblockSignals();
  return Woken::kBySignal;
}

void SignalWaiter::Wake() {
  const uint64_t one = 1;
  // Fails only if the counter is full, and then Wait has already been woken.
  [[maybe_unused]] const ssize_t written = write(wake_fd_, &one, sizeof(one));
}

namespace {

constexpr uint64_t kUsPerMs = 1000;
// The extension of the start-up time limit that a starting service requests from systemd.
constexpr uint64_t kStartExtensionMs = 30'000;
// Requests for more time and watchdog messages are repeated this often before the previous one runs out.
constexpr uint64_t kMessagesPerPeriod = 4;

std::string Variable(const char* name) {
  const char* value = std::getenv(name);
  return value == nullptr ? "" : value;
}

// Returns 0 if there is no watchdog, or if it monitors another process. See sd_watchdog_enabled(3).
uint64_t WatchdogUs() {
  const std::string pid = Variable("WATCHDOG_PID");
  if (!pid.empty() && pid != absl::StrCat(getpid())) return 0;
  uint64_t period_us = 0;
  return absl::SimpleAtoi(Variable("WATCHDOG_USEC"), &period_us) ? period_us : 0;
}

}  // namespace

ServiceNotices::ServiceNotices() : socket_(Variable("NOTIFY_SOCKET")), watchdog_us_(WatchdogUs()) {}

// A failed notification is not worth stopping the service for.
void ServiceNotices::Send(const std::string& message) const {
  sockaddr_un address{};
  if (message.empty() || socket_.size() >= sizeof(address.sun_path)) return;
  address.sun_family = AF_UNIX;
  socket_.copy(address.sun_path, socket_.size());
  if (address.sun_path[0] == '@') address.sun_path[0] = '\0';  // The abstract namespace of unix(7).
  const auto address_bytes = static_cast<socklen_t>(offsetof(sockaddr_un, sun_path) + socket_.size());
  const int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
  if (fd < 0) return;
  sendto(fd, message.data(), message.size(), MSG_NOSIGNAL, reinterpret_cast<sockaddr*>(&address),
         address_bytes);
  close(fd);
}

std::string ServiceNotices::StatusMessage(absl::string_view status) {
  if (status == status_) return "";
  status_ = std::string(status);
  return absl::StrCat("STATUS=", status_, "\n");
}

std::string ServiceNotices::StateMessage(Readiness readiness, uint64_t now_ms) {
  std::string message;
  if (watchdog_suspended_) {
    watchdog_suspended_ = false;
    next_ms_ = 0;
    if (watchdog_us_ > 0) absl::StrAppend(&message, "WATCHDOG_USEC=", watchdog_us_, "\n");
  }
  if (!ready_ && readiness == Readiness::kReady) {
    ready_ = true;
    next_ms_ = 0;
    message += "READY=1\n";
  }
  if (now_ms < next_ms_) return message;
  if (!ready_) {
    next_ms_ = now_ms + kStartExtensionMs / kMessagesPerPeriod;
    absl::StrAppend(&message, "EXTEND_TIMEOUT_USEC=", kStartExtensionMs * kUsPerMs, "\n");
  } else if (watchdog_us_ > 0) {
    next_ms_ = now_ms + watchdog_us_ / kUsPerMs / kMessagesPerPeriod;
    message += "WATCHDOG=1\n";
  }
  return message;
}

void ServiceNotices::Alive(Readiness readiness, uint64_t now_ms, absl::string_view status) {
  if (socket_.empty()) return;
  absl::MutexLock lock(&mutex_);
  if (stopping_) return;
  const std::string message = StateMessage(readiness, now_ms);
  Send(message + StatusMessage(status));
}

void ServiceNotices::SuspendWatchdog(absl::string_view status) {
  if (socket_.empty()) return;
  absl::MutexLock lock(&mutex_);
  if (stopping_) return;
  watchdog_suspended_ = true;
  Send((watchdog_us_ > 0 ? "WATCHDOG_USEC=0\n" : "") + StatusMessage(status));
}

void ServiceNotices::Stopping(uint64_t stop_ms) {
  if (socket_.empty()) return;
  absl::MutexLock lock(&mutex_);
  if (stopping_) return;
  stopping_ = true;
  std::string message = absl::StrCat("STOPPING=1\nEXTEND_TIMEOUT_USEC=", stop_ms * kUsPerMs, "\n");
  if (watchdog_us_ > 0) message += "WATCHDOG_USEC=0\n";
  Send(message + StatusMessage("stopping"));
}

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
