#include "services/rpc/functions/launcher_process.h"

#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/types.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <ctime>
#include <deque>
#include <fstream>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "services/rpc/functions/guard.h"
#include "services/rpc/functions/launch_messages.h"
#include "services/rpc/functions/processes.h"

namespace lamppost::rpc {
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
      if (fds[0].revents & POLLHUP) break;  // Starts no program for a server that is gone.
      if (fds[0].revents & (POLLIN | POLLERR)) TakeRequest();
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
    // A guard keeps these signals if they arrive before it is ready.
    sigaddset(&blocked, kTerminateSignal);
    sigaddset(&blocked, kKillSignal);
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
    } else if (request->kind == LaunchRequest::Kind::kHold) {
      if (fd_count > 0) dup2(fds[0], kHeldFd);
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
    int report_ends[2];
    if (programs_.size() >= kProgramsMax) return ReportFailure(request.program, LaunchStep::kFork, EAGAIN);
    if (!OpenPrivateChannel(report_ends)) return ReportFailure(request.program, LaunchStep::kFork, errno);
    ProgramSpec spec = request.spec;
    spec.environment.push_back(absl::StrCat(kMarkName, "=", MarkOf(request.program)));
    const pid_t pid = fork();
    if (pid == 0) GuardProgram(spec, fds, report_ends[1], self_);
    const int error = errno;
    close(report_ends[1]);
    if (pid < 0) {
      close(report_ends[0]);
      return ReportFailure(request.program, LaunchStep::kFork, error);
    }
    programs_[pid] = {request.program, report_ends[0]};
    pids_[request.program] = pid;
  }

  void Kill(ProgramId program) {
    const auto found = pids_.find(program);
    if (found != pids_.end()) SignalGuard(found->second, kTerminateSignal);
  }

  static void SignalGuard(pid_t pid, int number) {
    kill(pid, number);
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
    report.terminated = guard.terminated;
    report.killed_processes = guard.killed_processes;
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
    for (const auto& [pid, program] : programs_) SignalGuard(pid, kKillSignal);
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

}  // namespace lamppost::rpc
