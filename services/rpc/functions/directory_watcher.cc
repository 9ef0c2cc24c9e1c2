#include "services/rpc/functions/directory_watcher.h"

#include <poll.h>
#include <sys/eventfd.h>
#include <sys/inotify.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>
#include <memory>
#include <optional>
#include <string>
#include <thread>
#include <utility>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/log.h"
#include "services/common/reasons.h"

namespace lamppost::rpc {
namespace {

// Without IN_MODIFY, because a file is incomplete while it is being written.
constexpr uint32_t kEvents = IN_CLOSE_WRITE | IN_CREATE | IN_DELETE | IN_MOVED_FROM | IN_MOVED_TO |
                             IN_ATTRIB | IN_DELETE_SELF | IN_MOVE_SELF | IN_ONLYDIR;
constexpr int kQuietWaitsMax = 20;  // Limits the wait if a file changes all the time.

}  // namespace

absl::StatusOr<std::unique_ptr<DirectoryWatcher>> DirectoryWatcher::Start(std::string path, Hooks hooks) {
  std::unique_ptr<DirectoryWatcher> watcher(new DirectoryWatcher(std::move(path), std::move(hooks)));
  watcher->stop_fd_ = eventfd(0, EFD_CLOEXEC);
  if (watcher->stop_fd_ < 0) {
    return MakeError(absl::StatusCode::kInternal, reasons::kWatcherFailed,
                     absl::StrCat("eventfd: ", std::strerror(errno)));
  }
  watcher->inotify_fd_ = inotify_init1(IN_CLOEXEC | IN_NONBLOCK);
  if (watcher->inotify_fd_ < 0) {
    Log(LogLevel::kWarn,
        "cannot watch the functions directory with inotify; detecting a change takes up to a second",
        {{"error", std::strerror(errno)}});
  }
  watcher->thread_ = std::thread([raw = watcher.get()] { raw->Loop(); });
  return watcher;
}

DirectoryWatcher::~DirectoryWatcher() {
  Stop();
  if (inotify_fd_ >= 0) close(inotify_fd_);
  if (stop_fd_ >= 0) close(stop_fd_);
}

void DirectoryWatcher::Stop() {
  if (!thread_.joinable()) return;
  eventfd_write(stop_fd_, 1);
  thread_.join();
}

void DirectoryWatcher::Loop() {
  std::optional<std::string> reported;
  do {
    RenewWatch();
    std::string state = hooks_.state();
    for (int i = 0; i < kQuietWaitsMax; ++i) {
      // Also waits without a change, so that events of other files cannot keep this thread busy.
      if (!Wait(kQuietMs, -1)) return;
      if (state == reported) break;
      const std::string before = std::exchange(state, hooks_.state());
      if (state == before) break;
    }
    if (state != reported) {
      reported = std::move(state);
      hooks_.changed();
    }
  } while (Wait(kCheckIntervalMs - kQuietMs, inotify_fd_));
}

// Watches the directory that is now at the path, and discards the events so far.
void DirectoryWatcher::RenewWatch() {
  if (inotify_fd_ < 0) return;
  const int before = std::exchange(watch_, inotify_add_watch(inotify_fd_, path_.c_str(), kEvents));
  if (before >= 0 && before != watch_) inotify_rm_watch(inotify_fd_, before);
  char events[16 * 1024];
  while (read(inotify_fd_, events, sizeof(events)) > 0) {
  }
}

// Waits until the time has passed or wake_fd (-1: none) is readable. Returns false if the watcher should
// stop.
bool DirectoryWatcher::Wait(int time_ms, int wake_fd) const {
  pollfd fds[] = {{stop_fd_, POLLIN, 0}, {wake_fd, POLLIN, 0}};
  poll(fds, 2, time_ms);
  return fds[0].revents == 0;
}

}  // namespace lamppost::rpc
