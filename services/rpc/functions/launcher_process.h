// The launcher's main loop, in the process that Launcher::Fork creates.
#ifndef LAMPPOST_SERVICES_RPC_FUNCTIONS_LAUNCHER_PROCESS_H_
#define LAMPPOST_SERVICES_RPC_FUNCTIONS_LAUNCHER_PROCESS_H_

namespace lamppost::rpc {

// Serves requests until the socket is closed. Then kills all remaining processes and exits.
//
// Its children are the guards. If a guard is killed, the kernel kills its program, and the program's
// descendants become children of the launcher (PR_SET_CHILD_SUBREAPER), which kills them.
[[noreturn]] void RunLauncher(int socket);

// The environment variable that identifies the program to which a process belongs.
inline constexpr char kMarkName[] = "LAMPPOST_RUN";

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_FUNCTIONS_LAUNCHER_PROCESS_H_
