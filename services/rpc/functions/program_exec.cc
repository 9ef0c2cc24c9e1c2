#include "services/rpc/functions/program_exec.h"

#include <fcntl.h>
#include <signal.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/types.h>
#include <unistd.h>

#include <cerrno>
#include <fstream>
#include <string>
#include <vector>

#include "services/rpc/functions/launch_messages.h"

namespace lamppost::rpc {
namespace {

constexpr int kErrorFd = kProgramFds;       // For an ExecFailure; exec closes it.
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
  mkdir(spec.directory.c_str(), 0700);  // An earlier program may have removed it.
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

}  // namespace lamppost::rpc
