#include "clients/cli/lock/process_group.h"

#include <fcntl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cerrno>
#include <csignal>
#include <ctime>
#include <filesystem>
#include <system_error>

#include "absl/algorithm/container.h"
#include "absl/time/clock.h"
#include "absl/time/time.h"
#include "clients/cli/io/program.h"
#include "services/rpc/functions/processes.h"

namespace lamppost::cli {
namespace {

constexpr size_t kTiedGroupsMax = 128;  // Each takes two descriptors, and the renewals need some, too.
constexpr int kPausePerCost = 100;      // Keeps the search for new groups below 1 % of a processor.

// Lets the kernel kill the group as soon as the pipe closes, so also after a SIGKILL of the process that
// holds it. Unlike PR_SET_PDEATHSIG, this reaches the whole group, and unlike a guard process, it cannot be
// killed itself. The end that closes first signals the owner of the other one.
bool TieToPipe(pid_t group, const std::array<int, 2>& fds) {
  for (const int fd : fds) {
    if (fcntl(fd, F_SETOWN, -group) != 0 || fcntl(fd, F_SETSIG, SIGKILL) != 0 ||
        fcntl(fd, F_SETFL, O_ASYNC) != 0)
      return false;
  }
  return true;
}

// Closes the pipe without killing its group.
void Untie(const std::array<int, 2>& fds) {
  for (const int fd : fds) fcntl(fd, F_SETFL, 0);
  for (const int fd : fds) close(fd);
}

absl::Duration TimeOf(clockid_t clock) {
  timespec now = {};
  clock_gettime(clock, &now);
  return absl::DurationFromTimespec(now);
}

bool IsEmptyGroup(pid_t group) {
  return kill(-group, 0) != 0 && errno == ESRCH;
}

// Delivers a pending signal that all threads block.
void DeliverPending(int signal) {
  sigset_t set;
  sigemptyset(&set);
  sigaddset(&set, signal);
  pthread_sigmask(SIG_UNBLOCK, &set, nullptr);
  pthread_sigmask(SIG_BLOCK, &set, nullptr);
}

}  // namespace

ProcessGroup::~ProcessGroup() {
  TakeTerminalBack();
  const bool died_of_sigint = wait_status_ && WIFSIGNALED(*wait_status_) && WTERMSIG(*wait_status_) == SIGINT;
  if (has_taken_terminal_back_ && died_of_sigint && !has_sent_sigint_) kill(0, SIGINT);
  for (const int fd : {terminal_fd_, lifeline_fds_[0], lifeline_fds_[1]}) {
    if (fd >= 0) close(fd);
  }
  for (const auto& [group, fds] : other_lifelines_) {
    for (const int fd : fds) close(fd);
  }
}

bool ProcessGroup::IsInForeground(pid_t group) const {
  return terminal_fd_ >= 0 && tcgetpgrp(terminal_fd_) == group;
}

void ProcessGroup::TakeTerminalBack() {
  const pid_t foreground = needs_terminal_ ? tcgetpgrp(terminal_fd_) : -1;
  if (foreground > 1 && (foreground == id_ || IsEmptyGroup(foreground))) {
    tcsetpgrp(terminal_fd_, getpgrp());
    has_taken_terminal_back_ = true;
  }
}

int ProcessGroup::Start(std::vector<std::string> words, std::vector<std::string> environment,
                        const sigset_t& blocked) {
  terminal_fd_ = open("/dev/tty", O_RDWR | O_CLOEXEC | O_NONBLOCK);
  // A script or the rest of a pipeline shares the terminal with this process, and must still get Ctrl-C. The
  // program then gets the terminal only when it tries to use it.
  needs_terminal_ = getpgrp() == getpid() && isatty(STDIN_FILENO) == 1 && isatty(STDOUT_FILENO) == 1;
  const bool takes_terminal = needs_terminal_ && IsInForeground(getpgrp());
  const std::vector<char*> word_pointers = Pointers(&words);
  const std::vector<char*> variable_pointers = Pointers(&environment);
  std::signal(SIGCHLD, SIG_DFL);  // If the parent has ignored it, there would be no status to wait for.
  // An orphan that nothing reaps, as in many containers, would stay in the group for ever.
  prctl(PR_SET_CHILD_SUBREAPER, 1);
  int error_fds[2];
  if (pipe2(lifeline_fds_.data(), O_CLOEXEC) != 0 || pipe2(error_fds, O_CLOEXEC) != 0) return errno;
  id_ = fork();
  if (id_ == 0) {
    // gRPC's threads may have held any lock during the fork, so only system calls are allowed here.
    if (setpgid(0, 0) == 0 && TieToPipe(getpid(), lifeline_fds_)) {
      if (takes_terminal) tcsetpgrp(terminal_fd_, getpid());
      std::signal(SIGPIPE, SIG_DFL);
      sigprocmask(SIG_SETMASK, &blocked, nullptr);
      execvpe(word_pointers[0], word_pointers.data(), variable_pointers.data());
    }
    const int error = errno;
    _exit(write(error_fds[1], &error, sizeof(error)) > 0 ? 1 : 2);
  }
  int error = id_ < 0 ? errno : 0;
  close(error_fds[1]);
  while (read(error_fds[0], &error, sizeof(error)) < 0 && errno == EINTR) continue;
  close(error_fds[0]);
  if (error != 0 && id_ > 0) waitpid(id_, nullptr, 0);
  if (error == 0 && terminal_fd_ >= 0) StartKeyListener();
  return error;
}

// While the program has the terminal, only its group gets the signals of Ctrl-C and Ctrl-\, and the program
// may handle them and exit with any code. So a child of this process listens in that group. The listener
// exits with 1 after such a signal, and with 0 after the SIGRTMIN of OnExit.
void ProcessGroup::StartKeyListener() {
  sigset_t all, before, awaited;
  sigfillset(&all);
  sigemptyset(&awaited);
  for (const int signal : {SIGINT, SIGQUIT, SIGRTMIN}) sigaddset(&awaited, signal);
  pthread_sigmask(SIG_SETMASK, &all, &before);
  key_listener_ = fork();
  if (key_listener_ == 0) {
    // With a copy of the lifeline, the listener would keep the group alive after this process has died.
    if (setpgid(0, id_) != 0 || syscall(SYS_close_range, 0, ~0U, 0) != 0) _exit(0);
    int signal = 0;
    while ((signal = sigwaitinfo(&awaited, nullptr)) < 0) continue;  // Returns the lowest number first.
    _exit(signal == SIGINT || signal == SIGQUIT ? 1 : 0);
  }
  if (key_listener_ > 0) setpgid(key_listener_, id_);
  pthread_sigmask(SIG_SETMASK, &before, nullptr);
}

void ProcessGroup::SignalProgram(int signal) {
  if (wait_status_) return;
  if (signal == SIGINT) has_sent_sigint_ = true;
  kill(id_, signal);
}

void ProcessGroup::Signal(int signal) {
  if (signal == SIGTSTP && wait_status_) return;
  if (signal == SIGINT) has_sent_sigint_ = true;
  // Searches first, because a process of another session looks like a daemon once its parent has died.
  const std::map<pid_t, pid_t> others = FindOtherGroups();
  if (!is_group_empty_) kill(-id_, signal);
  const bool ends = signal == SIGTERM || signal == SIGKILL;
  for (const auto& [group, session] : others) {
    if (ends) ending_groups_.insert(group);
    if (ends || session == getsid(0)) kill(-group, signal);
  }
}

std::vector<pid_t> ProcessGroup::FindProcesses() const {
  std::error_code error;
  // The folder may be missing, or belong to another namespace.
  if (std::filesystem::read_symlink("/proc/self", error) != std::to_string(getpid())) return {};
  std::vector<pid_t> processes;
  for (const pid_t child : rpc::ChildrenOf(getpid())) {
    const bool is_daemon = getsid(child) != getsid(0) && !ending_groups_.contains(getpgid(child));
    if (is_daemon || child == key_listener_) continue;
    std::vector<pid_t> family = rpc::DescendantsOf(child);
    family.insert(family.begin(), child);
    for (const pid_t process : family) {
      if (getpgid(process) != getpgrp()) processes.push_back(process);
    }
  }
  return processes;
}

std::map<pid_t, pid_t> ProcessGroup::FindOtherGroups() const {
  std::map<pid_t, pid_t> sessions;
  for (const pid_t process : FindProcesses()) {
    const pid_t group = getpgid(process);
    if (group > 1 && group != id_ && group != getpgrp()) sessions[group] = getsid(process);
  }
  return sessions;
}

void ProcessGroup::TieOnly(const std::map<pid_t, pid_t>& groups) {
  std::erase_if(other_lifelines_, [&](const auto& entry) {
    if (groups.contains(entry.first)) return false;
    Untie(entry.second);  // The group has ended, or has become a daemon.
    return true;
  });
  for (const auto& [group, session] : groups) {
    if (other_lifelines_.contains(group)) continue;
    std::array<int, 2> fds;
    if (other_lifelines_.size() == kTiedGroupsMax || pipe2(fds.data(), O_CLOEXEC) != 0) return;
    other_lifelines_[group] = fds;
    TieToPipe(group, fds);
  }
}

void ProcessGroup::Update() {
  int status = 0;
  for (pid_t child; (child = waitpid(-1, &status, WNOHANG | WUNTRACED)) > 0;) {
    if (child == key_listener_ && !WIFSTOPPED(status)) {
      has_seen_interrupt_key_ = WIFEXITED(status) && WEXITSTATUS(status) == 1;
      key_listener_ = 0;
    }
    if (child != id_) continue;
    if (WIFSTOPPED(status)) {
      OnStop(WSTOPSIG(status));
    } else {
      OnExit(status);
    }
  }
  if (wait_status_ && IsEmptyGroup(id_)) is_group_empty_ = true;
  if (!is_group_empty_ && TimeOf(CLOCK_MONOTONIC) < next_search_) return;
  const absl::Duration used_before = TimeOf(CLOCK_THREAD_CPUTIME_ID);
  const std::map<pid_t, pid_t> others = FindOtherGroups();
  TieOnly(others);
  has_ended_ = is_group_empty_ && others.empty();
  next_search_ = TimeOf(CLOCK_MONOTONIC) + (TimeOf(CLOCK_THREAD_CPUTIME_ID) - used_before) * kPausePerCost;
}

// | the program stops                         | then                                     |
// | to use the terminal, which this group has | Resume gives it the terminal.            |
// | by SIGSTOP, and lacks the terminal        | Its sender will continue it.             |
// | while it has a process in another session | Resume continues it, because that        |
// |                                           | process would run on without renewals.   |
// | by a SIGTSTP that this process forwarded  | This process stops.                      |
// | otherwise                                 | The group of this process stops, so that |
// |                                           | the shell notices it also in a script.   |
void ProcessGroup::OnStop(int signal) {
  const bool has_terminal = IsInForeground(id_);
  const bool wants_terminal = signal == SIGTTIN || signal == SIGTTOU;
  if (signal == SIGSTOP && !has_terminal) return;
  is_stopped_ = true;
  if (wants_terminal) needs_terminal_ = true;
  if (wants_terminal && IsInForeground(getpgrp())) return;
  const auto is_in_this_session = [](const auto& group) { return group.second == getsid(0); };
  if (absl::c_all_of(FindOtherGroups(), is_in_this_session)) {
    Signal(SIGSTOP);  // No process may run on while nothing supervises it.
    if (has_terminal) tcsetpgrp(terminal_fd_, getpgrp());
    kill(has_terminal || wants_terminal ? 0 : getpid(), SIGTSTP);
    DeliverPending(SIGTSTP);
  }
  // Without a shell, the kernel discards SIGTSTP. If this process has not stopped, the program would stop
  // again at once.
  if (wants_terminal && !IsInForeground(getpgrp())) absl::SleepFor(absl::Milliseconds(10));
}

// From now on, this process gets Ctrl-C itself. A shell's background processes ignore that signal.
void ProcessGroup::OnExit(int status) {
  wait_status_ = status;
  TakeTerminalBack();
  if (key_listener_ <= 0) return;
  for (const int signal : {SIGRTMIN, SIGCONT}) kill(key_listener_, signal);
}

void ProcessGroup::Resume() {
  if (!is_stopped_) return;
  is_stopped_ = false;
  if (needs_terminal_ && !wait_status_ && IsInForeground(getpgrp())) tcsetpgrp(terminal_fd_, id_);
  Signal(SIGCONT);
}

}  // namespace lamppost::cli
