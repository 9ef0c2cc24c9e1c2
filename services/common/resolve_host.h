// Asks the system's resolver for the IP addresses of a host. Thread-safe.
#ifndef LAMPPOST_SERVICES_COMMON_RESOLVE_HOST_H_
#define LAMPPOST_SERVICES_COMMON_RESOLVE_HOST_H_

#include <string>
#include <vector>

#include "absl/status/statusor.h"

namespace lamppost {

// Returns at least one address, each once and in the system's order of preference. IPv6 addresses have no
// brackets. UNAVAILABLE: the message is the cause. Blocks without a time limit, and cannot be cancelled.
absl::StatusOr<std::vector<std::string>> ResolveHost(const std::string& host);

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_COMMON_RESOLVE_HOST_H_
