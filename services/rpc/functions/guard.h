// The guard: a small process between the launcher and each program, which leaves no process of the program
// behind.
//
// The kernel only kills a process at the death of its parent if the process has requested that, so the kernel
// does not end a program's descendants. The guard does: as a subreaper (PR_SET_CHILD_SUBREAPER), it becomes
// the parent of every orphaned descendant. It kills them all some time after the program has exited (see
// ProgramLimits), on request, and when the launcher is gone, even if server and launcher were killed at the
// same moment.
//
// The guard also measures these processes, and kills them when they exceed a limit. The limits of setrlimit
// cannot do that: they apply to each process alone, count address space instead of memory, and do not tell
// why a program has failed.
#ifndef LAMPPOST_SERVICES_RPC_FUNCTIONS_GUARD_H_
#define LAMPPOST_SERVICES_RPC_FUNCTIONS_GUARD_H_

#include <signal.h>
#include <sys/types.h>

#include <cstdint>
#include <vector>

#include "services/rpc/functions/launch_messages.h"
#include "services/rpc/functions/program_exec.h"

namespace lamppost::rpc {

// The signals that end a guard's program with all its descendants. Block both before the fork of a guard.
inline constexpr int kTerminateSignal = SIGTERM;  // With SIGTERM, and with SIGKILL after their grace period.
inline constexpr int kKillSignal = SIGUSR1;       // With SIGKILL at once, also during the grace period.

// The launcher's descriptor that each guard keeps open, too. See ProgramHost::Hold.
inline constexpr int kHeldFd = 0;

// The end of the program, which the guard sends before it exits. A killed guard sends nothing.
struct GuardReport {
  ExecFailure failure;  // error is 0 if the program has run.
  int32_t wait_status = 0;
  ExceededLimit exceeded = ExceededLimit::kNone;
  bool terminated = false;  // As in LaunchReport.
  uint32_t killed_processes = 0;
};

// Opens a non-blocking channel for one report, or sets errno. It is a pair of sockets, because a program
// could open a pipe of its guard through /proc, and report that it has never started.
bool OpenPrivateChannel(int (&ends)[2]);

// Turns the process into the guard of the program, which gets the four descriptors. Call it in a fork of the
// launcher.
[[noreturn]] void GuardProgram(const ProgramSpec& spec, const int (&fds)[kProgramFds], int report_fd,
                               pid_t launcher);

// Kills and reaps all children of this process, a subreaper, including those that it inherits meanwhile, for
// at most time_ms. Returns the number of remaining children that `children_of` finds, which is ChildrenOf or
// ChildrenExceptGuards.
uint64_t KillAllChildren(std::vector<pid_t> (*children_of)(pid_t), uint64_t time_ms);

// As ChildrenOf, without guards.
std::vector<pid_t> ChildrenExceptGuards(pid_t pid);

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_FUNCTIONS_GUARD_H_
