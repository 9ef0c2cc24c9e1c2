// Resource limits of the process, and its current memory use.
#ifndef LAMPPOST_SERVICES_COMMON_RESOURCES_H_
#define LAMPPOST_SERVICES_COMMON_RESOURCES_H_

#include <cstddef>
#include <cstdint>
#include <string>

namespace lamppost {

// The resident memory of this process.
uint64_t ResidentBytes();

// The memory that this process may use: that of the machine, or the lowest limit of its control group and the
// groups above it if that is lower. root: contains /proc and /sys; tests pass a directory.
uint64_t AllowedBytes(const std::string& root = "");

// The number of descriptors (files and sockets) that this process may open. Raises the soft limit as far as
// the hard limit allows, up to 65,536. A server divides them so that no part can exhaust another's share:
// half for client connections, a quarter for programs that run functions, an eighth for the store's tables,
// and the rest for everything else, such as logs and connections to peers.
size_t DescriptorsMax();

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_COMMON_RESOURCES_H_
