// Starts the program in a fork of the guard.
#ifndef LAMPPOST_SERVICES_RPC_FUNCTIONS_PROGRAM_EXEC_H_
#define LAMPPOST_SERVICES_RPC_FUNCTIONS_PROGRAM_EXEC_H_

#include <sys/types.h>

#include <cstdint>

#include "services/rpc/functions/launch_messages.h"

namespace lamppost::rpc {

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

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_FUNCTIONS_PROGRAM_EXEC_H_
