#include "services/rpc/functions/launcher.h"

#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <ctime>
#include <deque>
#include <fstream>
#include <map>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "absl/time/clock.h"
#include "absl/time/time.h"
#include "services/common/error.h"
#include "services/rpc/functions/processes.h"

namespace lamppost::rpc {
namespace {

constexpr int kLauncherSocket = 3;

absl::Status LauncherFailed(absl::string_view step) {
  return MakeError(absl::StatusCode::kInternal, "LAUNCHER_FAILED",
                   absl::StrCat(step, ": ", std::strerror(errno)));
}

// Keeps standard error and the socket. All other descriptors belong to the server.
void KeepOnly(int socket) {
  if (socket != kLauncherSocket) dup3(socket, kLauncherSocket, O_CLOEXEC);
  syscall(SYS_close_range, kLauncherSocket + 1, ~0U, 0);
  const int nothing = open("/dev/null", O_RDWR | O_CLOEXEC);
  dup2(nothing, 0);
  dup2(nothing, 1);
  if (nothing > 2) close(nothing);
}

}  // namespace

absl::StatusOr<Launcher> Launcher::Fork() {
  // If the launcher dies, the server inherits the processes of its programs.
  if (prctl(PR_SET_CHILD_SUBREAPER, 1) != 0) return LauncherFailed("prctl");
  int sockets[2];
  if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, sockets) != 0)
    return LauncherFailed("socketpair");
  // Blocks signals until the launcher has decided which ones to ignore.
  sigset_t all;
  sigset_t before;
  sigfillset(&all);
  pthread_sigmask(SIG_SETMASK, &all, &before);
  const pid_t pid = fork();
  if (pid != 0) pthread_sigmask(SIG_SETMASK, &before, nullptr);
  if (pid < 0) {
    const absl::Status failed = LauncherFailed("fork");
    close(sockets[0]);
    close(sockets[1]);
    return failed;
  }
  if (pid == 0) {
    KeepOnly(sockets[1]);
    RunLauncher(kLauncherSocket);
  }
  close(sockets[1]);
  fcntl(sockets[0], F_SETFL, O_NONBLOCK);
  return Launcher(sockets[0], pid);
}

Launcher::Launcher(Launcher&& other) noexcept
    : fd_(std::exchange(other.fd_, -1)), pid_(std::exchange(other.pid_, -1)) {}

Launcher& Launcher::operator=(Launcher&& other) noexcept {
  std::swap(fd_, other.fd_);
  std::swap(pid_, other.pid_);
  return *this;
}

Launcher::~Launcher() {
  if (fd_ < 0) return;
  close(fd_);
  while (waitpid(pid_, nullptr, 0) < 0 && errno == EINTR) {
  }
}

namespace {

struct Header {
  LaunchRequest::Kind kind = LaunchRequest::Kind::kStart;
  uint32_t words = 0;      // Of the command.
  uint32_t variables = 0;  // Of the environment.
  ProgramId program = 0;
  ProgramLimits limits;
};

// Removes and returns the string at the beginning of the packet.
std::optional<std::string> TakeString(absl::string_view* packet) {
  const size_t end = packet->find('\0');
  if (end == absl::string_view::npos) return std::nullopt;
  std::string text(packet->substr(0, end));
  packet->remove_prefix(end + 1);
  return text;
}

bool TakeStrings(absl::string_view* packet, uint32_t count, std::vector<std::string>* strings) {
  for (uint32_t i = 0; i < count; ++i) {
    std::optional<std::string> text = TakeString(packet);
    if (!text) return false;
    strings->push_back(*std::move(text));
  }
  return true;
}

}  // namespace

std::optional<std::string> EncodeRequest(const LaunchRequest& request) {
  Header header;
  header.kind = request.kind;
  header.words = static_cast<uint32_t>(request.spec.command.size());
  header.variables = static_cast<uint32_t>(request.spec.environment.size());
  header.program = request.program;
  header.limits = request.spec.limits;
  std::string packet(reinterpret_cast<const char*>(&header), sizeof(header));
  bool has_nul = false;
  const auto append = [&](const std::string& text) {
    packet.append(text);
    packet.push_back('\0');
    if (absl::StrContains(text, '\0')) has_nul = true;
  };
  append(request.spec.directory);
  for (const std::string& word : request.spec.command) append(word);
  for (const std::string& variable : request.spec.environment) append(variable);
  if (has_nul || packet.size() > kLaunchPacketBytesMax) return std::nullopt;
  return packet;
}

std::optional<LaunchRequest> DecodeRequest(absl::string_view packet) {
  Header header;
  if (packet.size() < sizeof(header)) return std::nullopt;
  std::memcpy(&header, packet.data(), sizeof(header));
  packet.remove_prefix(sizeof(header));
  LaunchRequest request;
  request.kind = header.kind;
  request.program = header.program;
  request.spec.limits = header.limits;
  std::optional<std::string> directory = TakeString(&packet);
  if (!directory || !TakeStrings(&packet, header.words, &request.spec.command) ||
      !TakeStrings(&packet, header.variables, &request.spec.environment)) {
    return std::nullopt;
  }
  request.spec.directory = *std::move(directory);
  return request;
}

namespace {

constexpr size_t kProgramsMax = 4096;
constexpr char kName[] = "function-launch";
// Limits the wait for processes that cannot die, as in a system call to a dead disk.
constexpr int kCleanupMs = 10'000;

struct Program {
  ProgramId id = 0;
  int report_fd = -1;  // Receives the guard's GuardReport.
};

// Changes the command line that the fork has inherited: `pkill -f lamppost-rpc` should end the server, but
// not the process that cleans up after it.
void RenameCommandLine() {
  constexpr int kArgumentsStart = 48;  // Field number in /proc/self/stat, from 1. The end is the next field.
  std::ifstream file("/proc/self/stat");
  std::string stat;
  std::getline(file, stat);
  // The name can contain anything. The third field follows it.
  const size_t name_end = std::min(stat.rfind(')'), stat.size());
  const std::vector<std::string> rest = absl::StrSplit(stat.substr(name_end), ' ');
  uint64_t start = 0;
  uint64_t end = 0;
  if (rest.size() < kArgumentsStart || !absl::SimpleAtoi(rest[kArgumentsStart - 2], &start) ||
      !absl::SimpleAtoi(rest[kArgumentsStart - 1], &end) || start == 0 || end <= start) {
    return;
  }
  char* const arguments = reinterpret_cast<char*>(start);
  std::memset(arguments, 0, end - start);
  std::strncpy(arguments, kName, end - start - 1);
}

class LauncherProcess {
 public:
  explicit LauncherProcess(int socket) : socket_(socket), self_(getpid()) { SetUp(); }

  [[noreturn]] void Run() {
    while (connected_) {
      pollfd fds[] = {{socket_, static_cast<short>(reports_.empty() ? POLLIN : POLLIN | POLLOUT), 0},
                      {signal_fd_, POLLIN, 0}};
      if (poll(fds, 2, -1) < 0) continue;
      if (fds[1].revents != 0) TakeSignals();
      if (fds[0].revents & (POLLIN | POLLHUP | POLLERR)) TakeRequest();
      SendReports();
    }
    KillEverything();
    _exit(0);
  }

 private:
  void SetUp() {
    setsid();  // The terminal's Ctrl-C should only reach the server, which shuts down in order.
    prctl(PR_SET_NAME, kName);
    RenameCommandLine();
    prctl(PR_SET_CHILD_SUBREAPER, 1);
    for (const int number : {SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGPIPE}) signal(number, SIG_IGN);
    signal(SIGCHLD, SIG_DFL);
    sigset_t children;
    sigemptyset(&children);
    sigaddset(&children, SIGCHLD);
    signal_fd_ = signalfd(-1, &children, SFD_CLOEXEC | SFD_NONBLOCK);
    sigset_t blocked = children;
    sigaddset(&blocked, SIGTERM);  // Keeps a SIGTERM that arrives before the guard is ready.
    sigprocmask(SIG_SETMASK, &blocked, nullptr);
    fcntl(socket_, F_SETFL, O_NONBLOCK);
    packet_.resize(kLaunchPacketBytesMax);
  }

  void TakeRequest() {
    int fds[kProgramFds];
    int fd_count = 0;
    const ssize_t bytes = Receive(fds, &fd_count);
    if (bytes < 0 && (errno == EAGAIN || errno == EINTR)) return;
    const auto request =
        bytes > 0 ? DecodeRequest({packet_.data(), static_cast<size_t>(bytes)}) : std::nullopt;
    if (!request) {
      connected_ = false;  // The socket is closed. Invalid messages do not occur.
    } else if (request->kind == LaunchRequest::Kind::kKill) {
      Kill(request->program);
    } else if (fd_count < kProgramFds) {
      ReportFailure(request->program, LaunchStep::kReceive, EMFILE);
    } else {
      Start(*request, fds);
    }
    for (int i = 0; i < fd_count; ++i) close(fds[i]);
  }

  ssize_t Receive(int (&fds)[kProgramFds], int* fd_count) {
    alignas(cmsghdr) char control[CMSG_SPACE(sizeof(fds))];
    iovec data = {packet_.data(), packet_.size()};
    msghdr message = {};
    message.msg_iov = &data;
    message.msg_iovlen = 1;
    message.msg_control = control;
    message.msg_controllen = sizeof(control);
    const ssize_t bytes = recvmsg(socket_, &message, MSG_CMSG_CLOEXEC);
    if (bytes <= 0) return bytes;
    const cmsghdr* header = CMSG_FIRSTHDR(&message);
    if (header != nullptr && header->cmsg_type == SCM_RIGHTS) {
      *fd_count = static_cast<int>((header->cmsg_len - CMSG_LEN(0)) / sizeof(int));
      std::memcpy(fds, CMSG_DATA(header), static_cast<size_t>(*fd_count) * sizeof(int));
    }
    return bytes;
  }

  void Start(const LaunchRequest& request, const int (&fds)[kProgramFds]) {
    int report_pipe[2];
    if (programs_.size() >= kProgramsMax) return ReportFailure(request.program, LaunchStep::kFork, EAGAIN);
    if (pipe2(report_pipe, O_CLOEXEC | O_NONBLOCK) != 0)
      return ReportFailure(request.program, LaunchStep::kFork, errno);
    ProgramSpec spec = request.spec;
    spec.environment.push_back(absl::StrCat(kMarkName, "=", MarkOf(request.program)));
    const pid_t pid = fork();
    if (pid == 0) GuardProgram(spec, fds, report_pipe[1], self_);
    const int error = errno;
    close(report_pipe[1]);
    if (pid < 0) {
      close(report_pipe[0]);
      return ReportFailure(request.program, LaunchStep::kFork, error);
    }
    programs_[pid] = {request.program, report_pipe[0]};
    pids_[request.program] = pid;
  }

  void Kill(ProgramId program) {
    const auto found = pids_.find(program);
    if (found != pids_.end()) EndGuard(found->second);
  }

  static void EndGuard(pid_t pid) {
    kill(pid, SIGTERM);
    kill(pid, SIGCONT);  // The program may have stopped its guard.
  }

  void TakeSignals() {
    signalfd_siginfo info;
    while (read(signal_fd_, &info, sizeof(info)) == static_cast<ssize_t>(sizeof(info))) {
    }
    if (ReapAll()) KillStrays();
  }

  // Returns true if a child has died.
  bool ReapAll() {
    bool any = false;
    for (;;) {
      int status = 0;
      const pid_t pid = waitpid(-1, &status, WNOHANG);
      if (pid <= 0) return any;
      any = true;
      const auto program = programs_.find(pid);
      if (program == programs_.end()) continue;
      ReportEnd(program->second, status);
      pids_.erase(program->second.id);
      programs_.erase(program);
    }
  }

  std::string MarkOf(ProgramId program) const { return absl::StrCat(self_, ".", program); }

  // Kills children that are not guards. Their own guard is dead.
  void KillStrays() const {
    for (const pid_t pid : ChildrenOf(self_)) {
      if (programs_.count(pid) == 0) kill(pid, SIGKILL);
    }
  }

  void ReportFailure(ProgramId program, LaunchStep step, int error) {
    LaunchReport report;
    report.program = program;
    report.step = step;
    report.error = error;
    reports_.push_back(report);
  }

  void ReportEnd(const Program& program, int guard_status) {
    GuardReport guard;
    guard.wait_status = guard_status;  // If the guard was killed, its program was, too.
    [[maybe_unused]] const ssize_t bytes = read(program.report_fd, &guard, sizeof(guard));
    close(program.report_fd);
    LaunchReport report;
    report.program = program.id;
    report.step = guard.failure.step;
    report.error = guard.failure.error;
    report.wait_status = guard.wait_status;
    report.exceeded = guard.exceeded;
    reports_.push_back(report);
  }

  // There are never more reports than started programs.
  void SendReports() {
    while (!reports_.empty()) {
      const ssize_t sent = send(socket_, &reports_.front(), sizeof(LaunchReport), MSG_NOSIGNAL);
      if (sent < 0 && (errno == EAGAIN || errno == EINTR)) return;
      if (sent < 0) {
        connected_ = false;
        return;
      }
      reports_.pop_front();
    }
  }

  void KillEverything() {
    for (const auto& [pid, program] : programs_) EndGuard(pid);
    const time_t deadline = time(nullptr) + kCleanupMs / 1000;
    // Each death may bring new children.
    while (time(nullptr) < deadline) {
      ReapAll();
      KillStrays();
      siginfo_t info = {};
      if (waitid(P_ALL, 0, &info, WEXITED | WNOHANG | WNOWAIT) != 0) return;  // No child is left.
      pollfd fds[] = {{signal_fd_, POLLIN, 0}};
      if (info.si_pid == 0) poll(fds, 1, 100);
      signalfd_siginfo signals;
      while (read(signal_fd_, &signals, sizeof(signals)) > 0) {
      }
    }
  }

  const int socket_;
  const pid_t self_;
  int signal_fd_ = -1;
  bool connected_ = true;
  std::string packet_;
  std::map<pid_t, Program> programs_;  // By guard.
  std::map<ProgramId, pid_t> pids_;    // Of the guards.
  std::deque<LaunchReport> reports_;
};

}  // namespace

void RunLauncher(int socket) {
  LauncherProcess(socket).Run();
}

namespace {

constexpr int kErrorFd = kProgramFds;       // The error pipe, which exec closes.
constexpr int kOutOfTheWay = kErrorFd + 1;  // Descriptors from here on do not collide with the final ones.

[[noreturn]] void Fail(int error_fd, LaunchStep step, int error) {
  const ExecFailure failure = {step, error};
  [[maybe_unused]] const ssize_t written = write(error_fd, &failure, sizeof(failure));
  _exit(127);
}

// Moves the descriptors to their final numbers. Fails only if there are no descriptors left.
bool PlaceDescriptors(const int (&fds)[kProgramFds], int error_fd) {
  // Moves all of them away first, because a descriptor may have the final number of another one.
  int away[kProgramFds];
  for (int i = 0; i < kProgramFds; ++i) {
    away[i] = fcntl(fds[i], F_DUPFD, kOutOfTheWay);
    if (away[i] < 0) return false;
  }
  if (error_fd != kErrorFd && dup3(error_fd, kErrorFd, O_CLOEXEC) < 0) return false;
  for (int i = 0; i < kProgramFds; ++i) {
    if (dup2(away[i], i) < 0) return false;
  }
  return syscall(SYS_close_range, kOutOfTheWay, ~0U, 0) == 0;
}

// Makes this process and its descendants the first that the kernel kills when memory runs out.
void PreferForOutOfMemoryKill() {
  std::ofstream("/proc/self/oom_score_adj") << 1000;
}

void ResetSignals() {
  // Uses the system call, because glibc does not reset its reserved signals, which may be ignored as well.
  struct {
    void* handler;
    unsigned long flags;
    void* restorer;
    uint64_t mask;
  } by_default = {};
  for (int number = 1; number < NSIG; ++number)
    syscall(SYS_rt_sigaction, number, &by_default, nullptr, sizeof(by_default.mask));
  sigset_t none;
  sigemptyset(&none);
  sigprocmask(SIG_SETMASK, &none, nullptr);
}

std::vector<char*> Pointers(const std::vector<std::string>& strings) {
  std::vector<char*> pointers;
  for (const std::string& each : strings) pointers.push_back(const_cast<char*>(each.c_str()));
  pointers.push_back(nullptr);
  return pointers;
}

}  // namespace

void BecomeProgram(const ProgramSpec& spec, const int (&fds)[kProgramFds], int error_fd, pid_t parent) {
  const std::vector<char*> command = Pointers(spec.command);
  const std::vector<char*> environment = Pointers(spec.environment);
  setsid();
  if (!PlaceDescriptors(fds, error_fd)) Fail(error_fd, LaunchStep::kDescriptors, errno);
  prctl(PR_SET_PDEATHSIG, SIGKILL);
  if (getppid() != parent) _exit(127);
  if (chdir(spec.directory.c_str()) != 0) Fail(kErrorFd, LaunchStep::kDirectory, errno);
  prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
  umask(022);
  ResetSignals();
  const rlimit no_core = {0, 0};
  setrlimit(RLIMIT_CORE, &no_core);
  PreferForOutOfMemoryKill();
  execve(command[0], command.data(), environment.data());
  Fail(kErrorFd, LaunchStep::kExec, errno);
}

namespace {

constexpr char kGuardName[] = "function-guard";
// The guard's own descriptors. The guard closes all others, so that it does not keep any pipe open.
constexpr int kReportFd = 0;
constexpr int kFailureFd = 1;
// How long to wait for killed descendants. A process that cannot die yet, as in a system call to a dead disk,
// must not delay the outcome; the launcher inherits it.
constexpr uint64_t kLeftoversMs = 1000;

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

// Reaps dead children. Returns true once the program is among them.
bool Reap(pid_t program, GuardReport* report) {
  bool ended = false;
  for (;;) {
    int status = 0;
    const pid_t pid = waitpid(-1, &status, WNOHANG);
    if (pid == 0 || (pid < 0 && errno != EINTR)) return ended;
    if (pid != program) continue;
    ended = true;
    report->wait_status = status;
  }
}

}  // namespace

void GuardProgram(const ProgramSpec& spec, const int (&fds)[kProgramFds], int report_fd, pid_t launcher) {
  setsid();  // Signals to the launcher's group do not reach the guard.
  prctl(PR_SET_NAME, kGuardName);
  prctl(PR_SET_CHILD_SUBREAPER, 1);
  sigset_t awaited;
  sigemptyset(&awaited);
  sigaddset(&awaited, SIGCHLD);
  sigaddset(&awaited, SIGTERM);
  sigprocmask(SIG_SETMASK, &awaited, nullptr);
  signal(SIGTERM, SIG_DFL);
  prctl(PR_SET_PDEATHSIG, SIGTERM);
  if (getppid() != launcher) _exit(0);

  int failure_pipe[2];
  if (pipe2(failure_pipe, O_CLOEXEC | O_NONBLOCK) != 0) FailFork(report_fd, errno);
  const pid_t self = getpid();
  const pid_t program = fork();
  if (program < 0) FailFork(report_fd, errno);
  if (program == 0) BecomeProgram(spec, fds, failure_pipe[1], self);
  // Copies both first, so that neither dup2 closes the other descriptor.
  const int report_copy = fcntl(report_fd, F_DUPFD, kFailureFd + 1);
  const int failure_copy = fcntl(failure_pipe[0], F_DUPFD, kFailureFd + 1);
  dup2(report_copy, kReportFd);
  dup2(failure_copy, kFailureFd);
  syscall(SYS_close_range, kFailureFd + 1, ~0U, 0);

  GuardReport report;
  LimitCheck limits(spec.limits);
  while (!Reap(program, &report)) {
    const ExceededLimit exceeded = limits.Poll();
    const timespec pause = absl::ToTimespec(limits.TimeUntilDue());
    if (exceeded == ExceededLimit::kNone && sigtimedwait(&awaited, nullptr, &pause) != SIGTERM) continue;
    report.exceeded = exceeded;
    // The program has not been reaped, so its number has not been reused.
    kill(-program, SIGKILL);
    kill(program, SIGKILL);  // The program may not have its own group yet.
    waitpid(program, &report.wait_status, 0);
    break;
  }
  KillAllChildren(ChildrenOf, kLeftoversMs);
  [[maybe_unused]] const ssize_t bytes = read(kFailureFd, &report.failure, sizeof(report.failure));
  ExitWithReport(kReportFd, report);
}

namespace {

constexpr absl::Duration kPause = absl::Milliseconds(2);  // For killed processes to die.

}  // namespace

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
