// Starts and ends programs for the server, in a separate process.
//
// fork() is unsafe in a process with gRPC's threads, and a server that is killed with SIGKILL could not end
// its programs. So main() forks a launcher first, while there is only one thread. The launcher is small and
// single-threaded. It starts each program behind a guard and reports its end. When the server is gone, it
// kills all programs with all of their descendants at once, and exits. If the launcher is killed instead, the
// server inherits its programs (PR_SET_CHILD_SUBREAPER); see ProgramHost. If both are killed, the guards end
// their programs.
#ifndef LAMPPOST_SERVICES_RPC_FUNCTIONS_LAUNCHER_H_
#define LAMPPOST_SERVICES_RPC_FUNCTIONS_LAUNCHER_H_

#include <sys/types.h>

#include "absl/status/statusor.h"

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

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_FUNCTIONS_LAUNCHER_H_
