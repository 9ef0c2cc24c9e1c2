// Information about processes from /proc. Thread-safe.
#ifndef LAMPPOST_SERVICES_RPC_FUNCTIONS_PROCESSES_H_
#define LAMPPOST_SERVICES_RPC_FUNCTIONS_PROCESSES_H_

#include <sys/types.h>

#include <cstdint>
#include <string>
#include <vector>

#include "absl/strings/string_view.h"

namespace lamppost::rpc {

// Returns the children of all threads of a process, or an empty list if they are unknown.
std::vector<pid_t> ChildrenOf(pid_t pid);

// Returns the descendants of a process, each after its parent. A process that starts or changes its parent
// during the search may be missing.
std::vector<pid_t> DescendantsOf(pid_t pid);

// Returns the name of a process (PR_SET_NAME). Empty if the process is gone.
std::string NameOf(pid_t pid);

// Returns the processor time of the processes and of the children that they have reaped. REQUIRES: each
// process comes after its parent, so that a process that is reaped meanwhile does not count twice.
uint64_t CpuMsOf(const std::vector<pid_t>& processes);

// The memory of processes consists of the anonymous and shared pages that they have touched, in RAM or in
// swap. It includes neither reserved address space nor mapped files, which the kernel can drop at any time.

// Returns the memory of the processes. Counts a page once, even if several of them share it. Takes some
// milliseconds for each GiB.
uint64_t MemoryBytesOf(const std::vector<pid_t>& processes);
// Returns an upper bound of MemoryBytesOf quickly: a shared page counts for each process.
uint64_t MemoryBytesBoundOf(const std::vector<pid_t>& processes);

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_FUNCTIONS_PROCESSES_H_
