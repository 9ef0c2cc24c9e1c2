// The metrics of a node.
#ifndef LAMPPOST_SERVICES_KV_SERVER_NODE_METRICS_H_
#define LAMPPOST_SERVICES_KV_SERVER_NODE_METRICS_H_

#include <prometheus/client_metric.h>
#include <prometheus/collectable.h>

#include <cstddef>
#include <cstdint>
#include <functional>
#include <optional>
#include <utility>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/status/statusor.h"
#include "absl/synchronization/mutex.h"
#include "absl/time/time.h"
#include "lamppost/kv/v1/kv_service.pb.h"
#include "services/kv/core/replica.h"
#include "services/kv/core/version.h"
#include "services/kv/server/driver.h"
#include "services/server/coalesced_request.h"
#include "services/server/metrics.h"
#include "services/storage/rocksdb_storage.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

struct PeerFacts {
  uint64_t window_used_bytes = 0;  // Data that was sent and not acknowledged.
};

// The measurements that need the driver's thread.
struct ReplicaFacts {
  v1::StatusResponse status;
  std::vector<PeerFacts> peers;  // In the order of the status's peers.
  uint64_t window_bytes = 0;     // The limit of window_used_bytes for each peer.
  uint64_t max_write = 0;        // The greatest counter of all known writes.
  uint64_t stable_lag_ms = 0;
  size_t held_replies = 0;
  size_t held_replies_max = 0;
  uint64_t ledger_bytes = 0;
  uint64_t ledger_bytes_max = 0;
  size_t ledger_entries_max = 0;
  RocksDbFacts rocksdb;
};

// The measurements that are available without the driver's thread.
struct ServerFacts {
  size_t queued_writes = 0;
  size_t queued_writes_max = 0;
  uint64_t queued_bytes = 0;
  uint64_t queued_bytes_max = 0;
  uint64_t overloaded = 0;
  prometheus::ClientMetric::Histogram commit_seconds;
  prometheus::ClientMetric::Histogram flush_seconds;
  prometheus::ClientMetric::Histogram commit_writes;
  uint64_t committed_bytes = 0;
  uint64_t disk_free_bytes = 0;
  uint64_t disk_reserve_bytes = 0;
  size_t watches = 0;
  size_t watches_max = 0;
  size_t bulk_streams = 0;
  size_t bulk_streams_max = 0;
  uint64_t bulk_bytes = 0;
  uint64_t bulk_bytes_max = 0;
};

// Converts the measurements into metrics, which docs/metrics.md lists. replica: null if the driver's thread
// has not answered; the result then lacks its metrics. Pure.
MetricFamilies NodeFamilies(const ReplicaFacts* replica, const ServerFacts& server);

// Measures how long a follower has been behind a rising position, such as this node's version vector.
//
// Versions have no wall-clock times. So this class remembers an earlier position with its time, the mark.
// Once the follower reaches the mark, the lag is the time since then. With a single mark, the lag under a
// steady load is up to twice the true lag.
//
// Times are milliseconds of a monotonic clock. Not thread-safe.
template <typename Position>
class LagClock {
 public:
  // Call it periodically. `goal`: the present position. has_reached(position): whether the follower has
  // reached it.
  template <typename HasReached>
  void Update(uint64_t now_ms, Position goal, HasReached has_reached) {
    if (!mark_ || has_reached(goal)) {
      caught_up_ms_ = now_ms;
    } else if (has_reached(*mark_)) {
      caught_up_ms_ = mark_ms_;
    } else {
      now_ms_ = now_ms;
      return;  // The mark has not been reached yet.
    }
    if (!mark_) mark_.emplace();
    *mark_ = std::move(goal);
    mark_ms_ = now_ms;
    now_ms_ = now_ms;
  }

  // As of the latest Update; 0 without a lag.
  uint64_t lag_ms() const { return now_ms_ - caught_up_ms_; }

 private:
  std::optional<Position> mark_;  // The goal at mark_ms_.
  uint64_t mark_ms_ = 0;
  uint64_t caught_up_ms_ = 0;  // The follower has reached the goal of that time.
  uint64_t now_ms_ = 0;
};

// Counts the keys that a catch-up would send: `to` covers their latest write, and `from` does not. Reads that
// part of the index, and stops at writes_max. Errors are the store's.
absl::StatusOr<size_t> CountMissing(const StoreReader& store, const VersionVector& from,
                                    const VersionVector& to, size_t writes_max);

struct PeerLag {
  std::optional<size_t> writes;  // At most LagWatch::kWritesMax. Unset: the peer has never answered.
  uint64_t ms = 0;               // Since the peer last had all writes of this node.
};

// Measures how far the peers are behind this node, in writes and in time, and how long stability has been
// behind the latest write. Thread-safe.
class LagWatch {
 public:
  static constexpr size_t kWritesMax = 10'000;

  // Records all version vectors. Driver thread only. More frequent calls give more precise times.
  void Update(const Replica& replica, uint64_t now_ms);

  // Returns the lags of replica.peers() in order, as of the latest Update. Reads the store, so do not call it
  // on the driver's thread.
  std::vector<PeerLag> PeerLags(const StoreReader& store) const;
  // Returns how long some member has lacked a write of this node on stable storage.
  uint64_t StableLagMs() const;

 private:
  struct PeerMark {
    LagClock<VersionVector> clock;
    // Unset: the peer has never answered or is no longer a member.
    std::optional<VersionVector> version_vector;
  };

  mutable absl::Mutex mutex_;
  VersionVector written_ ABSL_GUARDED_BY(mutex_);
  std::vector<PeerMark> peers_ ABSL_GUARDED_BY(mutex_);
  LagClock<uint64_t> stable_ ABSL_GUARDED_BY(mutex_);
};

struct NodeMetricsOptions {
  // How long to wait for the driver's thread. Prometheus itself waits ten seconds by default.
  absl::Duration driver_timeout = absl::Seconds(1);
};

// All must outlive the metrics.
struct NodeMetricsParts {
  Driver* driver = nullptr;
  const LagWatch* lag = nullptr;
  // Prepares the answer to KvService.Status on any thread. The returned function fills in the answer on the
  // driver's thread.
  std::function<std::function<void(const Replica&, v1::StatusResponse*)>()> status;
  // Returns measurements of the store. Called on the driver's thread.
  std::function<RocksDbFacts()> rocksdb;
  // Fills in the numbers of watches and bulk writes. Called on any thread.
  std::function<void(ServerFacts*)> services;
};

// Collects the metrics at each scrape. Asks the driver's thread for its part, and continues without that part
// if the thread is stuck. Must outlive the driver's thread, because a request may be in its queue.
// Thread-safe.
class NodeMetrics : public prometheus::Collectable {
 public:
  explicit NodeMetrics(NodeMetricsParts parts, NodeMetricsOptions options = {});

  MetricFamilies Collect() const override;

 private:
  // Everything but the status.
  ReplicaFacts FactsOf(const Replica& replica) const;
  ServerFacts Server() const;

  const NodeMetricsParts parts_;
  const NodeMetricsOptions options_;
  mutable CoalescedRequest<ReplicaFacts> coalesced_request_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_NODE_METRICS_H_
