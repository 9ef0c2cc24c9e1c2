// The parts of a node that its Redis port uses, and the settings of that port.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SESSION_OPTIONS_H_
#define LAMPPOST_SERVICES_KV_REDIS_SESSION_OPTIONS_H_

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "services/common/address.h"
#include "services/common/networks.h"
#include "services/kv/core/failover/options.h"
#include "services/kv/driver/driver.h"
#include "services/kv/redis/session/limits.h"
#include "services/security/gate.h"
#include "services/server/limits/buffer_budget.h"
#include "services/storage/storage.h"

namespace lamppost::kv::redis {

// Runs a function on the server's thread after a delay. Thread-safe if the delay is 0.
using Poster = std::function<void(uint64_t delay_ms, std::function<void()>)>;

struct SentinelOptions {
  int port = 0;
  std::string name;  // Of the master, for clients that do not tell which name they expect.
  // The address of the Redis port. Unset: as in PairAddresses, or else at the IP address that a client has
  // reached.
  std::optional<Address> announced;
  std::function<bool()> is_connected_to_peer;  // Thread-safe.
};

struct Options {
  std::string node_id;
  std::string cluster;
  // These three must outlive the server.
  Driver* driver = nullptr;
  const Store* store = nullptr;
  security::Gate* gate = nullptr;           // Null: every client has full access.
  std::optional<SentinelOptions> sentinel;  // Unset: there is no Sentinel port.
  // With TLS: where clients in plain text may be, besides this host. Unset: anywhere.
  std::optional<Networks> plain_text_networks;

  size_t socket_threads = 1;  // Including the server's thread.
  size_t read_threads = 1;    // For scans, and for reads that need the disk.
  uint64_t failover_timeout_ms = FailoverOptions().timeout_ms;
  size_t value_bytes_max = kValueBytesMax;
  uint64_t command_timeout_ms = kCommandTimeoutMs;
  size_t clients_max = 10'000;
  size_t descriptors_max = 20'000;  // A client needs one, and its tunnel to the primary another.
  // For the requests and replies of all connections.
  std::shared_ptr<BufferBudget> budget = std::make_shared<BufferBudget>(size_t{256} << 20);

  // Without tunnels.
  size_t ClientsMax() const { return std::min(clients_max, descriptors_max); }
  // Whether each of this many connections may keep large buffers, at most 128 KiB, while it is idle.
  bool MayKeepBuffers(size_t connections) const {
    return connections * (128 << 10) <= budget->bytes_max() / 8;
  }
  MemoryLimits limits() const { return {budget->bytes_max(), read_threads}; }
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SESSION_OPTIONS_H_
