// The times of the fail-over protocol. All members must use the same timeout and lease.
#ifndef LAMPPOST_SERVICES_KV_CORE_FAILOVER_OPTIONS_H_
#define LAMPPOST_SERVICES_KV_CORE_FAILOVER_OPTIONS_H_

#include <cstdint>

namespace lamppost::kv {

struct FailoverOptions {
  uint64_t heartbeat_ms = 100;
  // A peer is lost after this time without a heartbeat. Only time in which this node was running counts.
  uint64_t timeout_ms = 2000;
  uint64_t lease_ms = 1000;  // Clearly below timeout_ms.
  // How long a node without a primary waits for members that may have newer writes. UINT64_MAX: for ever.
  uint64_t wait_ms = 30'000;
  uint64_t drain_ms = 500;  // The time for the outstanding replies of a primary that hands over.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_FAILOVER_OPTIONS_H_
