#include "services/rpc/functions/guard.h"

#include <signal.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/types.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <ctime>
#include <optional>
#include <vector>

#include "absl/time/clock.h"
#include "absl/time/time.h"
#include "services/rpc/functions/launch_messages.h"
#include "services/rpc/functions/processes.h"
#include "services/rpc/functions/program_exec.h"

namespace lamppost::rpc {
namespace {

constexpr char kGuardName[] = "function-guard";
// The guard's own descriptors. The guard closes all others, so that it does not keep any pipe open.
constexpr int kReportFd = kHeldFd + 1;
constexpr int kFailureFd = kHeldFd + 2;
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

// Accompanies a program from its fork to its end.
class Guard {
 public:
  Guard(pid_t program, const ProgramLimits& limits)
      : program_(program), grace_ms_(limits.grace_ms), linger_ms_(limits.linger_ms), limits_(limits) {}

  // Returns once the program has ended. Its descendants may be left.
  GuardReport AwaitEnd() {
    const sigset_t awaited = AwaitedSignals();
    int received = 0;
    while (ReapChildren()) {
      const uint64_t now_ms = ClockMs(CLOCK_MONOTONIC);
      // The children may outlast the program for the rest of the grace period, or else for linger_ms.
      if (reaped_ && !kill_at_ms_) kill_at_ms_ = now_ms + linger_ms_;
      if (received == kKillSignal || (kill_at_ms_ && now_ms >= *kill_at_ms_)) break;
      if (received == kTerminateSignal && !kill_at_ms_) {
        kill_at_ms_ = now_ms + grace_ms_;
        Terminate();
      }
      report_.exceeded = limits_.Poll();
      if (report_.exceeded != ExceededLimit::kNone) break;
      absl::Duration pause = limits_.TimeUntilDue();
      if (kill_at_ms_) pause = std::min(pause, absl::Milliseconds(*kill_at_ms_ - now_ms));
      const timespec timeout = absl::ToTimespec(pause);
      received = sigtimedwait(&awaited, nullptr, &timeout);
    }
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
  const uint64_t grace_ms_;
  const uint64_t linger_ms_;
  LimitCheck limits_;
  bool reaped_ = false;                 // The program.
  std::optional<uint64_t> kill_at_ms_;  // Set once the program has got SIGTERM, or has ended.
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
  syscall(SYS_close_range, kFailureFd + 1, ~0U, 0);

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
