// Follows the IP addresses of a host name.
//
// gRPC resolves a name again only after a connection has failed, so it stays connected to whatever answers at
// an old address.
#ifndef LAMPPOST_SERVICES_KV_SERVER_LINKS_NAME_RESOLVER_H_
#define LAMPPOST_SERVICES_KV_SERVER_LINKS_NAME_RESOLVER_H_

#include <cstddef>
#include <cstdint>
#include <deque>
#include <future>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "services/common/address.h"

namespace lamppost::kv {

// Asks the system's resolver once a second, in the background. An IP address and localhost need no lookups.
// Never blocks, not even in the destructor. Not thread-safe.
class NameResolver {
 public:
  // For grpc::CreateChannel, in the order in which to try them. Distinct, and never empty. UNAVAILABLE: the
  // name has not been resolved yet.
  using Targets = absl::StatusOr<std::vector<std::string>>;

  explicit NameResolver(Address address);

  // Starts a lookup if it is due. Returns true if a lookup has ended since the last call.
  bool Poll(uint64_t now_ms);
  // The result of the latest successful lookup. So links survive an outage of the name server.
  const Targets& targets() const { return targets_; }

 private:
  static constexpr uint64_t kIntervalMs = 1000;
  // Lookups overlap. Otherwise one that gets no answer would hide a new address for its whole timeout.
  static constexpr size_t kLookupsMax = 16;

  const Address address_;
  Targets targets_;
  uint64_t due_ms_ = 0;
  std::deque<std::future<Targets>> lookups_;  // The oldest first.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_LINKS_NAME_RESOLVER_H_
