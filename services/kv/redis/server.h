// The Redis port of a node (docs/reference/redis.md). One thread serves all connections, as Driver::route
// demands: it runs their commands, forwards them to the primary, or lets them wait. See net/port.h.
//
// Thread-safe, except that Start and Drain belong to one thread.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SERVER_H_
#define LAMPPOST_SERVICES_KV_REDIS_SERVER_H_

#include <prometheus/collectable.h>

#include <atomic>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <thread>

#include "absl/status/status.h"
#include "absl/synchronization/mutex.h"
#include "services/common/address.h"
#include "services/kv/core/value/key_changes.h"
#include "services/kv/redis/session/options.h"
#include "services/kv/redis/session/pair_addresses.h"
#include "services/security/tls.h"
#include "services/server/limits/connection_guard.h"
#include "services/server/monitoring/metrics.h"

namespace lamppost {
class Listener;
}  // namespace lamppost

namespace lamppost::kv::redis {

class Port;

// Returns a line for each command of the port, and for each subcommand, such as "client|id". The names are
// those of INFO commandstats in Redis.
std::string CommandNames();

class Server : public prometheus::Collectable {
 public:
  // tls: null for plain text only; otherwise each client chooses. The guard watches the connections of this
  // port together with those of others. Both must outlive the server.
  Server(Options options, const security::ServerTls* tls, ConnectionGuard* guard);
  // REQUIRES: Drain has returned, and the driver has stopped.
  ~Server() override;

  // Call it once, while the driver runs. The Sentinel port has the same host. socket_path: of a Unix socket,
  // or empty. Errors as for BindPort.
  absl::Status Start(const Address& address, const std::string& socket_path);
  int port() const;
  // For ServerOptions::on_tunnel. Closes the connection before Start and after Drain.
  void AcceptTunnel(int fd, Transport transport);

  // Takes no further requests. Disconnects each client when it has the replies to the running ones, at the
  // latest after timeout_ms. Returns when the driver has no more work of this port.
  void Drain(int64_t timeout_ms);

  // For DriverOptions::on_key_changes and on_group.
  void OnKeyChanges(absl::Span<const KeyChange> changes);
  void OnGroup(const PeerCounts& peers, absl::Span<const KeyChange> changes);
  // For DriverOptions::on_publish.
  void OnPublish();
  // For the answers of the Sentinel port.
  void SetPairAddresses(PairAddresses addresses);
  // Whether new clients wait, because the node cannot forward them to its primary.
  bool AreTunnelsFailing() const;

  MetricFamilies Collect() const override;

 private:
  // tunnel: unset for a client.
  void Accept(int fd, std::optional<Transport> tunnel);
  void CountQueued(int change);

  const std::unique_ptr<Port> port_;
  std::unique_ptr<Listener> listener_;
  std::thread thread_;
  std::atomic<bool> is_open_{false};
  absl::Mutex mutex_;
  size_t queued_ ABSL_GUARDED_BY(mutex_) = 0;  // Accepted connections that the port has not seen yet.
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SERVER_H_
