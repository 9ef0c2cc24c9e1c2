// Owns and connects the parts that all sessions of a Redis port share. No part knows the hub, and the header
// of each part says which threads may use it.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SESSION_HUB_H_
#define LAMPPOST_SERVICES_KV_REDIS_SESSION_HUB_H_

#include "services/kv/driver/driver.h"
#include "services/kv/redis/commands/environment.h"
#include "services/kv/redis/session/backpressure.h"
#include "services/kv/redis/session/blocked_clients.h"
#include "services/kv/redis/session/executor.h"
#include "services/kv/redis/session/limit_failures.h"
#include "services/kv/redis/session/options.h"
#include "services/kv/redis/session/pause_watch.h"
#include "services/kv/redis/session/publisher.h"
#include "services/kv/redis/session/reader_line.h"
#include "services/kv/redis/session/replica_waits.h"
#include "services/kv/redis/session/session_list.h"
#include "services/kv/redis/session/statistics.h"
#include "services/server/limits/closing_log.h"

namespace lamppost::kv::redis {

struct Hub {
  Hub(Options port_options, const Poster& post);

  const PublishedRoute& route() const { return options.driver->route(); }
  // As in DriverOptions. Driver's thread only.
  void OnKeyChanges(absl::Span<const KeyChange> changes);
  void OnGroup(const PeerCounts& peers, absl::Span<const KeyChange> changes);

  const Options options;
  Statistics statistics;
  ClosingLog closing_log;
  LimitFailures limit_failures;
  PauseWatch pause_watch;
  Environment environment;
  SessionList sessions;
  Backpressure backpressure;
  ReaderLine reader_line;
  Publisher publisher;
  ReplicaWaits replica_waits;
  Executor executor;
  BlockedClients blocked_clients;
  // For users who may not write. Their retries take turns, so the others must not wait behind them.
  BlockedClients blocked_readers;
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SESSION_HUB_H_
