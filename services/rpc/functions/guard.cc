#include "services/rpc/functions/guard.h"

#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/types.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <ctime>
#include <optional>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "absl/time/time.h"
#include "services/rpc/functions/launch_messages.h"
#include "services/rpc/functions/processes.h"
#include "services/rpc/functions/program_exec.h"

namespace lamppost::rpc {
namespace {

constexpr char kGuardName[] = "function-guard";
// The guard's own descriptors. The guard closes all others, so that it keeps no pipe of the program open for
// writing.
constexpr int kReportFd = kHeldFd + 1;
constexpr int kFailureFd = kHeldFd + 2;
// Read ends of the program's standard output and standard error. The guard only polls them.
constexpr std::array<int, 2> kOutputFds = {kHeldFd + 3, kHeldFd + 4};
constexpr uint64_t kOutputPollMs = 20;
// How long to wait for killed descendants. A process that cannot die yet, as in a system call to a dead disk,
// must not delay the outcome; the launcher inherits it.
constexpr uint64_t kLeftoversMs = 1000;
constexpr absl::Duration kPause = absl::Milliseconds(2);  // For killed processes to die.

uint64_t ClockMs(clockid_t clock) {
  timespec now = {};
  clock_gettime(clock, &now);
  return static_cast<uint64_t>(absl::ToInt64Milliseconds(absl::DurationFromTimespec(now)));
}

// Compares the descendants of this process with their limits. Measures more often as their memory approaches
// its limit, and not at all if the program ends quickly.
class LimitCheck {
 public:
  explicit LimitCheck(const ProgramLimits& limits) : limits_(limits) { Schedule(0, 0); }

  absl::Duration TimeUntilDue() const {
    return absl::Milliseconds(due_ms_ - std::min(due_ms_, ClockMs(CLOCK_MONOTONIC)));
  }

  // Measures if a measurement is due. Otherwise returns kNone.
  ExceededLimit Poll() {
    if (TimeUntilDue() > absl::ZeroDuration()) return ExceededLimit::kNone;
    const uint64_t own_cpu_ms = ClockMs(CLOCK_PROCESS_CPUTIME_ID);
    const std::vector<pid_t> processes = DescendantsOf(getpid());
    if (limits_.cpu_s > 0 && ReapedCpuMs() + CpuMsOf(processes) > limits_.cpu_s * 1000)
      return ExceededLimit::kCpu;
    uint64_t bytes = MemoryBytesBoundOf(processes);
    if (bytes > BytesMax()) bytes = MemoryBytesOf(processes);
    if (bytes > BytesMax()) return ExceededLimit::kMemory;
    Schedule(bytes, ClockMs(CLOCK_PROCESS_CPUTIME_ID) - own_cpu_ms);
    return ExceededLimit::kNone;
  }

 private:
  static constexpr uint64_t kGrowthBytesPerMs = uint64_t{4} << 20;  // The fastest expected growth.
  static constexpr uint64_t kPauseMsMin = 20;
  static constexpr uint64_t kPauseMsMax = 500;
  static constexpr uint64_t kPausePerCost = 20;  // Keeps the guard below 5 % of a processor.

  static uint64_t ReapedCpuMs() {
    rusage usage = {};
    getrusage(RUSAGE_CHILDREN, &usage);
    return static_cast<uint64_t>(absl::ToInt64Milliseconds(absl::DurationFromTimeval(usage.ru_utime) +
                                                           absl::DurationFromTimeval(usage.ru_stime)));
  }

  uint64_t BytesMax() const { return limits_.memory_bytes > 0 ? limits_.memory_bytes : UINT64_MAX; }

  void Schedule(uint64_t used_bytes, uint64_t cost_ms) {
    const uint64_t until_full_ms = (BytesMax() - used_bytes) / kGrowthBytesPerMs;
    const uint64_t pause_ms = std::clamp(until_full_ms, kPauseMsMin, kPauseMsMax);
    due_ms_ = ClockMs(CLOCK_MONOTONIC) + std::max(pause_ms, cost_ms * kPausePerCost);
  }

  const ProgramLimits limits_;
  uint64_t due_ms_ = 0;
};

[[noreturn]] void ExitWithReport(int report_fd, const GuardReport& report) {
  [[maybe_unused]] const ssize_t written = write(report_fd, &report, sizeof(report));
  _exit(0);
}

[[noreturn]] void FailFork(int report_fd, int error) {
  GuardReport report;
  report.failure = {LaunchStep::kFork, error};
  ExitWithReport(report_fd, report);
}

sigset_t AwaitedSignals() {
  sigset_t signals;
  sigemptyset(&signals);
  for (const int number : {SIGCHLD, kTerminateSignal, kKillSignal}) sigaddset(&signals, number);
  return signals;
}

// Opens the pipes with these write ends for reading, as kOutputFds. Such a descriptor stays closed if that
// fails, and IsOutputOpen then ignores it.
void KeepReadEndsOf(const std::array<int, 2>& write_ends) {
  std::array<int, 2> read_ends;
  // A write end may have one of the final numbers, so both pipes are opened first, and above these numbers.
  for (size_t i = 0; i < read_ends.size(); ++i) {
    const int opened = open(absl::StrCat("/proc/self/fd/", write_ends[i]).c_str(), O_RDONLY | O_NONBLOCK);
    read_ends[i] = fcntl(opened, F_DUPFD, kOutputFds.back() + 1);
  }
  for (size_t i = 0; i < read_ends.size(); ++i) {
    if (dup2(read_ends[i], kOutputFds[i]) < 0) close(kOutputFds[i]);
  }
}

// Whether any process can still write to the program's standard output or standard error.
bool IsOutputOpen() {
  return std::any_of(kOutputFds.begin(), kOutputFds.end(), [](int fd) {
    pollfd pipe = {fd, 0, 0};
    return poll(&pipe, 1, 0) == 0;  // A pipe without writers reports POLLHUP.
  });
}

// Accompanies a program from its fork to its end. Its processes are killed:
//
// | after                              | when                                                            |
// | kKillSignal, or an exceeded limit  | at once                                                         |
// | kTerminateSignal, while it runs    | grace_ms after their SIGTERM                                    |
// | its own exit                       | linger_ms after its output is closed, but at the latest when    |
// |                                    | the wait for the output ends (see ProgramLimits)                |
// | its own exit, and kTerminateSignal | at once, but not before linger_ms after the exit                |
class Guard {
 public:
  Guard(pid_t program, const ProgramLimits& limits) : program_(program), limits_(limits), check_(limits) {}

  // Returns once the program has ended, and it is time to kill any descendants that are left.
  GuardReport AwaitEnd() {
    const sigset_t awaited = AwaitedSignals();
    int received = 0;
    bool has_children = true;
    while ((has_children = ReapChildren())) {
      const uint64_t now_ms = ClockMs(CLOCK_MONOTONIC);
      if (received == kKillSignal) break;
      if (reaped_ && !report_.terminated) {
        PlanKillOfLeftovers(now_ms, received == kTerminateSignal);
      } else if (received == kTerminateSignal && !kill_at_ms_) {
        kill_at_ms_ = now_ms + limits_.grace_ms;
        Terminate();
      }
      if (kill_at_ms_ && now_ms >= *kill_at_ms_) break;
      report_.exceeded = check_.Poll();
      if (report_.exceeded != ExceededLimit::kNone) break;
      absl::Duration pause = check_.TimeUntilDue();
      if (kill_at_ms_) pause = std::min(pause, absl::Milliseconds(*kill_at_ms_ - now_ms));
      if (exited_at_ms_) pause = std::min(pause, absl::Milliseconds(kOutputPollMs));
      const timespec timeout = absl::ToTimespec(pause);
      received = sigtimedwait(&awaited, nullptr, &timeout);
    }
    if (has_children && exited_at_ms_) report_.killed_processes = DescendantsOf(getpid()).size();
    if (!reaped_) Kill();
    return report_;
  }

 private:
  // Returns true if a child is left.
  bool ReapChildren() {
    for (;;) {
      int status = 0;
      const pid_t pid = waitpid(-1, &status, WNOHANG);
      if (pid == 0 || (pid < 0 && errno != EINTR)) return pid == 0;
      if (pid != program_ || reaped_) continue;
      reaped_ = true;
      report_.wait_status = status;
    }
  }

  // The program has exited by itself, but other processes are left. A shell does not wait for a filter such
  // as the one in `dump | tee >(upload)`, which may still have much work to do.
  void PlanKillOfLeftovers(uint64_t now_ms, bool is_cancelled) {
    if (!exited_at_ms_) {
      exited_at_ms_ = now_ms;
      const uint64_t left_ms =
          limits_.output_wait_end_ms - std::min(limits_.output_wait_end_ms, now_ms - started_ms_);
      kill_at_ms_ = now_ms + std::max(std::min(limits_.output_wait_ms, left_ms), limits_.linger_ms);
    }
    if (is_cancelled) kill_at_ms_ = std::min(*kill_at_ms_, *exited_at_ms_ + limits_.linger_ms);
    if (!IsOutputOpen()) kill_at_ms_ = std::min(*kill_at_ms_, now_ms + limits_.linger_ms);
  }

  // Sends one SIGTERM to each process. Lists them first, to spare the processes that they start to clean up.
  // REQUIRES: the program has not been reaped, so its number has not been reused.
  void Terminate() {
    report_.terminated = true;
    std::vector<pid_t> targets = {-program_};
    for (const pid_t pid : DescendantsOf(getpid())) {
      if (getpgid(pid) != program_) targets.push_back(pid);
    }
    for (const pid_t target : targets) {
      kill(target, SIGTERM);
      kill(target, SIGCONT);  // A stopped process cannot clean up.
    }
  }

  // REQUIRES: as for Terminate.
  void Kill() {
    kill(-program_, SIGKILL);
    kill(program_, SIGKILL);  // The program may not have its own group yet.
    waitpid(program_, &report_.wait_status, 0);
  }

  const pid_t program_;
  const ProgramLimits limits_;
  const uint64_t started_ms_ = ClockMs(CLOCK_MONOTONIC);
  LimitCheck check_;
  bool reaped_ = false;                   // The program.
  std::optional<uint64_t> exited_at_ms_;  // Set if the program has exited by itself, and left processes.
  std::optional<uint64_t> kill_at_ms_;    // Set once the program has got SIGTERM, or has ended.
  GuardReport report_;
};

}  // namespace

bool OpenPrivateChannel(int (&ends)[2]) {
  return socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0, ends) == 0;
}

void GuardProgram(const ProgramSpec& spec, const int (&fds)[kProgramFds], int report_fd, pid_t launcher) {
  setsid();  // Signals to the launcher's group do not reach the guard.
  prctl(PR_SET_NAME, kGuardName);
  prctl(PR_SET_CHILD_SUBREAPER, 1);
  const sigset_t awaited = AwaitedSignals();
  sigprocmask(SIG_SETMASK, &awaited, nullptr);
  signal(kTerminateSignal, SIG_DFL);
  prctl(PR_SET_PDEATHSIG, kKillSignal);
  if (getppid() != launcher) _exit(0);

  int failure_ends[2];
  if (!OpenPrivateChannel(failure_ends)) FailFork(report_fd, errno);
  const pid_t self = getpid();
  const pid_t program = fork();
  if (program < 0) FailFork(report_fd, errno);
  if (program == 0) BecomeProgram(spec, fds, failure_ends[1], self);
  // Needs no free descriptor, so it cannot fail.
  dup2(report_fd, kReportFd);
  dup2(failure_ends[0], kFailureFd);
  KeepReadEndsOf({fds[STDOUT_FILENO], fds[STDERR_FILENO]});
  syscall(SYS_close_range, kOutputFds.back() + 1, ~0U, 0);

  GuardReport report = Guard(program, spec.limits).AwaitEnd();
  KillAllChildren(ChildrenOf, kLeftoversMs);
  [[maybe_unused]] const ssize_t bytes = read(kFailureFd, &report.failure, sizeof(report.failure));
  ExitWithReport(kReportFd, report);
}

uint64_t KillAllChildren(std::vector<pid_t> (*children_of)(pid_t), uint64_t time_ms) {
  const absl::Time end = absl::Now() + absl::Milliseconds(time_ms);
  for (;;) {
    const pid_t reaped = waitpid(-1, nullptr, WNOHANG);
    if (reaped > 0 || (reaped < 0 && errno == EINTR)) continue;
    if (reaped < 0) return 0;  // ECHILD: no child is left.
    // Unreaped children keep their process ids, so kill() is safe. Each death may add new children.
    const std::vector<pid_t> children = children_of(getpid());
    for (const pid_t pid : children) kill(pid, SIGKILL);
    if (absl::Now() >= end) return children.size();
    absl::SleepFor(kPause);
  }
}

std::vector<pid_t> ChildrenExceptGuards(pid_t parent) {
  std::vector<pid_t> children = ChildrenOf(parent);
  const auto is_guard = [](pid_t pid) { return NameOf(pid) == kGuardName; };
  children.erase(std::remove_if(children.begin(), children.end(), is_guard), children.end());
  return children;
}

}  // namespace lamppost::rpc
