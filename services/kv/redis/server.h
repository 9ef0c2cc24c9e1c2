// The Redis port of a node (docs/redis.md). One thread serves all connections.
//
// Thread-safe, except that Start and Drain belong to one thread.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SERVER_H_
#define LAMPPOST_SERVICES_KV_REDIS_SERVER_H_

#include <prometheus/collectable.h>

#include <cstdint>
#include <memory>
#include <vector>

#include "absl/status/status.h"
#include "services/common/address.h"
#include "services/kv/core/value/key_events.h"
#include "services/kv/redis/options.h"
#include "services/security/tls.h"
#include "services/server/connection_guard.h"
#include "services/server/metrics.h"

namespace lamppost::kv::redis {

class Server : public prometheus::Collectable {
 public:
  // tls: null for plain text only; otherwise each client chooses. The guard limits the connections of this
  // port together with those of others. Both must outlive the server.
  Server(Options options, const security::ServerTls* tls, ConnectionGuard* guard);
  // REQUIRES: Drain has returned, and the driver has stopped.
  ~Server() override;
  Server(const Server&) = delete;
  Server& operator=(const Server&) = delete;

  // Call it once, while the driver runs. Errors as for BindPort.
  absl::Status Start(const Address& address);
  int port() const;

  // Takes no further requests. Disconnects each client when it has the replies to the running ones, at the
  // latest after timeout_ms. Returns when the driver has no more work of this port.
  void Drain(int64_t timeout_ms);

  // For DriverOptions::on_group.
  void OnGroup(const PeerCounts& peers, std::vector<KeyEvent> events);

  MetricFamilies Collect() const override;

 private:
  class Connection;
  struct State;

  const std::unique_ptr<State> state_;
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SERVER_H_
