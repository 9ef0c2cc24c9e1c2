#include "services/server/monitoring/log_relay.h"

#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <sys/eventfd.h>
#include <sys/stat.h>
#include <unistd.h>

#include <array>
#include <atomic>
#include <cerrno>
#include <cstddef>
#include <cstdlib>
#include <deque>
#include <string>
#include <thread>
#include <utility>

#include "absl/base/thread_annotations.h"
#include "absl/strings/string_view.h"
#include "absl/synchronization/mutex.h"
#include "absl/time/clock.h"
#include "services/common/check.h"

namespace lamppost {
namespace {

class LogRelay {
 public:
  // Replaces stderr. The threads never end before Finish, so the object must not be destroyed.
  explicit LogRelay(LogFormat format) : format_(format) {
    int ends[2];
    LAMPPOST_CHECK(log_ >= 0 && finished_ >= 0 && pipe2(ends, O_CLOEXEC) == 0, "the log gets descriptors");
    input_ = ends[0];
    // The threads take no signals. In particular, a log whose reader has gone raises no SIGPIPE.
    sigset_t all;
    sigset_t before;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    std::thread([this] { ReadLines(); }).detach();
    std::thread([this] { WriteLines(); }).detach();
    pthread_sigmask(SIG_SETMASK, &before, nullptr);
    dup2(ends[1], STDERR_FILENO);
    close(ends[1]);
  }

  // Waits a limited time for the queued lines. Safe in a signal handler.
  void Finish() const {
    // This closes the writing end of the pipe, and lets further writes fail at once.
    dup2(input_, STDERR_FILENO);
    pollfd finished = {finished_, POLLIN, 0};
    if (poll(&finished, 1, kFinishMs) > 0) dup2(log_, STDERR_FILENO);
  }

  uint64_t dropped_lines() const { return dropped_lines_; }

 private:
  // The writing thread holds up to the same amount again.
  static constexpr size_t kQueuedBytesMax = size_t{1} << 20;
  static constexpr int kFinishMs = 1000;

  void ReadLines() {
    std::array<char, 4096> buffer;
    std::string line;
    for (ssize_t size; (size = read(input_, buffer.data(), buffer.size())) != 0;) {
      if (size < 0 && errno != EINTR) break;
      for (ssize_t i = 0; i < size; ++i) {
        line.push_back(buffer[i]);
        if (buffer[i] == '\n' || line.size() == kQueuedBytesMax) Enqueue(std::exchange(line, {}));
      }
    }
    if (!line.empty()) Enqueue(std::move(line));
    absl::MutexLock lock(&mutex_);
    has_input_ended_ = true;
  }

  void Enqueue(std::string line) {
    absl::MutexLock lock(&mutex_);
    queued_bytes_ += line.size();
    queue_.push_back(std::move(line));
    for (; queued_bytes_ > kQueuedBytesMax; queue_.pop_front()) {
      queued_bytes_ -= queue_.front().size();
      ++dropped_lines_;
    }
  }

  bool HasWork() const ABSL_SHARED_LOCKS_REQUIRED(mutex_) { return !queue_.empty() || has_input_ended_; }

  void WriteLines() {
    uint64_t reported = 0;
    for (bool is_last = false; !is_last;) {
      mutex_.LockWhen(absl::Condition(this, &LogRelay::HasWork));
      const std::deque<std::string> lines = std::exchange(queue_, {});
      queued_bytes_ = 0;
      const uint64_t dropped = dropped_lines_;
      is_last = has_input_ended_;
      mutex_.Unlock();
      if (dropped > reported && WriteLine(Warning(dropped - reported))) reported = dropped;
      for (const std::string& line : lines) dropped_lines_ += WriteLine(line) ? 0 : 1;
    }
    eventfd_write(finished_, 1);
  }

  std::string Warning(uint64_t lines) const {
    return FormatLogLine(format_, absl::Now(), LogLevel::kWarn,
                         "dropped lines of this log, because it was not read in time", {{"lines", lines}}) +
           '\n';
  }

  // Each line gets its own call, so that the lines of several processes with one log do not mix. Another
  // process may have made the log non-blocking.
  bool WriteLine(absl::string_view line) const {
    while (!line.empty()) {
      const ssize_t written = write(log_, line.data(), line.size());
      if (written >= 0) {
        line.remove_prefix(written);
      } else if (errno == EAGAIN) {
        pollfd writable = {log_, POLLOUT, 0};
        poll(&writable, 1, -1);
      } else if (errno != EINTR) {
        return false;
      }
    }
    return true;
  }

  const LogFormat format_;
  const int log_ = fcntl(STDERR_FILENO, F_DUPFD_CLOEXEC, STDERR_FILENO + 1);
  const int finished_ = eventfd(0, EFD_CLOEXEC);  // Readable once the last line is written.
  int input_ = -1;
  std::atomic<uint64_t> dropped_lines_ = 0;
  absl::Mutex mutex_;
  std::deque<std::string> queue_ ABSL_GUARDED_BY(mutex_);
  size_t queued_bytes_ ABSL_GUARDED_BY(mutex_) = 0;
  bool has_input_ended_ ABSL_GUARDED_BY(mutex_) = false;
};

const LogRelay* log_relay = nullptr;

}  // namespace

void StartLogRelay(LogFormat format) {
  struct stat log = {};
  if (fstat(STDERR_FILENO, &log) != 0 || S_ISREG(log.st_mode)) return;
  log_relay = new LogRelay(format);
  std::atexit([] { log_relay->Finish(); });
  struct sigaction on_abort = {};
  on_abort.sa_flags = SA_RESETHAND;
  on_abort.sa_handler = [](int number) {
    log_relay->Finish();
    raise(number);  // The signal may come from another process, such as systemd's watchdog.
  };
  sigaction(SIGABRT, &on_abort, nullptr);
}

uint64_t DroppedLogLines() {
  return log_relay == nullptr ? 0 : log_relay->dropped_lines();
}

}  // namespace lamppost
