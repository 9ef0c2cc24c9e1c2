// Starts and ends programs for the server, in a separate process.
//
// fork() is unsafe in a process with gRPC's threads, and a server that is killed with SIGKILL could not end
// its programs. So main() forks a launcher first, while there is only one thread. The launcher is small and
// single-threaded. It starts each program behind a guard and reports its end. When the server is gone, it
// ends all programs with all of their descendants, and itself. If the launcher is killed instead, the server
// inherits its programs (PR_SET_CHILD_SUBREAPER); see ProgramHost. If both are killed, the guards end their
// programs.
#ifndef LAMPPOST_SERVICES_RPC_FUNCTIONS_LAUNCHER_H_
#define LAMPPOST_SERVICES_RPC_FUNCTIONS_LAUNCHER_H_

#include <sys/types.h>

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"

namespace lamppost::rpc {

// The server's connection to its launcher. Movable, not copyable. The destructor ends the launcher and all
// programs, and waits for them.
class Launcher {
 public:
  // Call it in main() before there is any thread, right after creating the SignalWaiter. Only returns in the
  // server. INTERNAL (LAUNCHER_FAILED) if a system call fails.
  static absl::StatusOr<Launcher> Fork();

  Launcher(Launcher&& other) noexcept;
  Launcher& operator=(Launcher&& other) noexcept;
  ~Launcher();

  // The socket, for ProgramHost.
  int fd() const { return fd_; }
  pid_t pid() const { return pid_; }

 private:
  Launcher(int fd, pid_t pid) : fd_(fd), pid_(pid) {}

  int fd_ = -1;
  pid_t pid_ = -1;
};

// The messages between the server and its launcher, on a SOCK_SEQPACKET socket with one message per packet.
//
// Both processes run the same program, so the messages are plain structs without a stable format.

using ProgramId = uint64_t;  // Unique within a server process.

// Limits for all processes of a program together, which its guard enforces. 0: no limit.
struct ProgramLimits {
  uint64_t cpu_s = 0;
  uint64_t memory_bytes = 0;  // As MemoryBytesOf counts them.
};

// The limit for which a guard has killed its program.
enum class ExceededLimit : uint32_t { kNone, kCpu, kMemory };

struct ProgramSpec {
  std::vector<std::string> command;      // The first word is a path, absolute or relative to the directory.
  std::vector<std::string> environment;  // The complete environment, as "NAME=value".
  std::string directory;
  ProgramLimits limits;
};

// The maximum size of a spec with all its strings.
inline constexpr size_t kLaunchPacketBytesMax = 64 * 1024;

// The number of a program's descriptors: standard input, output and error, and descriptor 3 for progress.
inline constexpr int kProgramFds = 4;

struct LaunchRequest {
  enum class Kind : uint32_t { kStart, kKill };

  Kind kind = Kind::kStart;
  ProgramId program = 0;
  ProgramSpec spec;  // For kStart.
};

// The step at which starting a program failed.
enum class LaunchStep : uint32_t { kReceive, kFork, kDescriptors, kDirectory, kExec };

// The end of a program.
struct LaunchReport {
  ProgramId program = 0;
  // If the program never ran: errno and the failed step.
  int32_t error = 0;
  LaunchStep step = LaunchStep::kExec;
  // Otherwise: the status of wait(2).
  int32_t wait_status = 0;
  ExceededLimit exceeded = ExceededLimit::kNone;
};

// Returns the packet, or nothing if it is too large or a string contains a NUL.
std::optional<std::string> EncodeRequest(const LaunchRequest& request);
// Returns nothing if the packet is invalid.
std::optional<LaunchRequest> DecodeRequest(absl::string_view packet);

// The launcher's main loop, in the process that Launcher::Fork creates.

// Serves requests until the socket is closed. Then kills all remaining processes and exits.
//
// Its children are the guards. If a guard is killed, the kernel kills its program, and the program's
// descendants become children of the launcher (PR_SET_CHILD_SUBREAPER), which kills them.
[[noreturn]] void RunLauncher(int socket);

// Starts the program in a fork of the guard.

// Why a program did not start.
struct ExecFailure {
  LaunchStep step = LaunchStep::kExec;
  int32_t error = 0;  // errno; 0: the program has started.
};

// Turns the process into the program: in its own session and process group, with the four descriptors as 0 to
// 3 and no others, in its directory, without core dumps, with default signal handling, without a way to gain
// privileges, and with SIGKILL at the death of its parent. If memory runs out, the kernel kills the program
// rather than the server. On failure, writes an ExecFailure to error_fd and exits.
[[noreturn]] void BecomeProgram(const ProgramSpec& spec, const int (&fds)[kProgramFds], int error_fd,
                                pid_t parent);

// The guard: a small process between the launcher and each program, which leaves no process of the program
// behind.
//
// The kernel only kills a process at the death of its parent if the process has requested that, so the kernel
// does not end a program's descendants. The guard does: as a subreaper (PR_SET_CHILD_SUBREAPER), it becomes
// the parent of every orphaned descendant. It kills them all when the program has ended, on request, and when
// the launcher is gone, even if server and launcher were killed at the same moment.
//
// The guard also measures these processes, and kills them when they exceed a limit. The limits of setrlimit
// cannot do that: they apply to each process alone, count address space instead of memory, and do not tell
// why a program has failed.

// The end of the program, written to the guard's pipe before the guard exits. A killed guard writes nothing.
struct GuardReport {
  ExecFailure failure;  // error is 0 if the program has run.
  int32_t wait_status = 0;
  ExceededLimit exceeded = ExceededLimit::kNone;
};

// Turns the process into the guard of the program, which gets the four descriptors. Call it in a fork of the
// launcher. SIGTERM ends the program with all its descendants.
[[noreturn]] void GuardProgram(const ProgramSpec& spec, const int (&fds)[kProgramFds], int report_fd,
                               pid_t launcher);

// Cleans up after dead processes.

// Kills and reaps all children of this process, a subreaper, including those that it inherits meanwhile, for
// at most time_ms. Returns the number of remaining children that `children_of` finds, which is ChildrenOf or
// ChildrenExceptGuards.
uint64_t KillAllChildren(std::vector<pid_t> (*children_of)(pid_t), uint64_t time_ms);

// As ChildrenOf, without guards.
std::vector<pid_t> ChildrenExceptGuards(pid_t pid);

// The environment variable that identifies the program to which a process belongs.
inline constexpr char kMarkName[] = "LAMPPOST_RUN";

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_FUNCTIONS_LAUNCHER_H_
