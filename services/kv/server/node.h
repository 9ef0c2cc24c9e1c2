// A complete node: storage, replica, driver, links and gRPC server, started in order and stopped in reverse.
#ifndef LAMPPOST_SERVICES_KV_SERVER_NODE_H_
#define LAMPPOST_SERVICES_KV_SERVER_NODE_H_

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "lamppost/kv/v1/kv_service.pb.h"
#include "services/kv/core/replication/replica.h"
#include "services/kv/core/store/record.h"
#include "services/kv/driver/driver.h"
#include "services/kv/driver/outbox.h"
#include "services/kv/redis/server.h"
#include "services/kv/server/admin/admin_service.h"
#include "services/kv/server/admin/snapshot_calls.h"
#include "services/kv/server/admin/trace_calls.h"
#include "services/kv/server/calls/kv_service.h"
#include "services/kv/server/links/faulty_outbox.h"
#include "services/kv/server/links/peer_link.h"
#include "services/kv/server/links/replication_service.h"
#include "services/kv/server/monitoring/activity.h"
#include "services/kv/server/monitoring/lag_watch.h"
#include "services/kv/server/monitoring/node_metrics.h"
#include "services/kv/server/scrubber.h"
#include "services/kv/server/settings.h"
#include "services/security/tls.h"
#include "services/server/grpc_server.h"
#include "services/server/metrics.h"
#include "services/server/metrics_server.h"
#include "services/server/request_metrics.h"
#include "services/storage/rocksdb_storage.h"

namespace lamppost::kv {

// The parts of the answer to KvService.Status that the replica does not know.
struct NodeFacts {
  std::string version;
  std::string cluster;
  std::string durability;
  uint64_t started_ms = 0;
};

// Fills in the answer to KvService.Status, as far as the replica knows it. `lags`: the lags of
// replica.peers() in order; the last ones may be missing.
void FillStatus(const NodeFacts& facts, uint64_t now_ms, const Replica& replica,
                const std::vector<PeerLag>& lags, v1::StatusResponse* response);

// The phases of a node. It serves clients only in kServing.
enum class NodeState {
  kDecidingIncarnation,  // Asks the other members about its stored incarnation.
  kRefilling,            // Accepts writes while a peer sends it the complete data.
  kServing,
  kNotAMember,  // Waits for 'member add'.
  kRemoved,     // Permanently removed from the cluster.
};

// Callbacks and facts from the owner of the node. The functions are called on any thread and must not call
// back.
struct NodeEnvironment {
  // Called at least once per second by the driver's thread, so the calls stop if that thread is stuck. May be
  // empty.
  std::function<void(NodeState, uint64_t now_ms)> on_alive;
  // Called when the node can no longer store anything. The owner should then stop it.
  std::function<void(const absl::Status&)> on_fatal_error;
  // Called when stored data is damaged: DATA_LOSS with DATA_CORRUPT or CONTENT_DAMAGED (scrubber.h). May be
  // called often.
  std::function<void(const absl::Status&)> on_damage;
  // The owner of the data directory, if known beforehand; see RunSalvage.
  std::optional<Identity> owner;
};

class Node : private Outbox {
 public:
  // Opens the storage, salvages it if it is marked, opens the replica, and starts to serve. Errors as for
  // RocksDbStorage::Open, RunSalvage, Replica::Open and Server::Start.
  static absl::StatusOr<std::unique_ptr<Node>> Start(const Settings& settings, NodeEnvironment environment);

  ~Node() override;

  // Rejects new calls, gives the running ones the configured time to finish, and closes the store.
  void Drain();

  int port() const { return server_->port(); }
  const std::vector<int>& ports() const { return server_->ports(); }
  // The port of the metrics server; 0 if there is none.
  int metrics_port() const { return metrics_server_ == nullptr ? 0 : metrics_server_->port(); }
  // The Redis port; 0 if there is none.
  int redis_port() const { return redis_server_ == nullptr ? 0 : redis_server_->port(); }
  // The canonical path of the data directory.
  const std::string& data_directory() const { return storage_->directory(); }
  // Whether there are other members. Thread-safe.
  bool HasPeers() const { return has_peers_.load(std::memory_order_relaxed); }
  // As RocksDbStorage::CheckTables. Thread-safe. Not after Drain.
  absl::StatusOr<TablesReport> CheckTables(Pace* pace) const { return storage_->CheckTables(pace); }

 private:
  Node(const Settings& settings, NodeEnvironment environment)
      : settings_(settings), environment_(std::move(environment)) {}
  absl::Status Open();
  absl::Status OpenTls();
  absl::Status OpenStorage();
  absl::Status Serve();
  void CreateRedisServer();
  absl::Status ServeMetrics();
  NodeState State() const;
  void UpdateHealth(NodeState state, uint64_t now_ms);
  void SetHealth(absl::string_view service, bool serves);
  // See KvServiceImpl::StatusFn.
  std::function<void(const Replica&, v1::StatusResponse*)> PrepareStatus(
      const v1::StatusRequest& request) const;
  // Driver thread only.
  void FillWholeStatus(const std::vector<PeerLag>& lags, v1::StatusResponse* response) const;
  void ObserveActivity(uint64_t now_ms);
  void SavePeers(const v1::StatusResponse& status);

  void Send(PeerIndex peer, SyncMessage message) override;
  void SendAnswer(const OutgoingAnswer& outgoing) override;
  void Poll(uint64_t now_ms) override;
  bool IsQuiet(uint64_t ms) const override;

  const Settings settings_;
  const NodeEnvironment environment_;
  std::unique_ptr<security::ServerTls> tls_;         // Null: plain text.
  std::unique_ptr<security::TokenGate> token_gate_;  // Null unless the Redis port has users without TLS.
  NodeFacts facts_;
  uint64_t boot_id_ = 0;
  std::unique_ptr<RocksDbStorage> storage_;
  std::unique_ptr<Replica> replica_;
  std::unique_ptr<FaultyOutbox> faults_;  // Null unless faults are enabled.
  std::unique_ptr<Driver> driver_;
  std::unique_ptr<NodeContext> node_context_;
  std::unique_ptr<KvServiceImpl> kv_service_;
  std::unique_ptr<ReplicationServiceImpl> replication_service_;
  std::unique_ptr<SnapshotCalls> snapshot_calls_;
  std::unique_ptr<TraceCalls> traces_;
  std::unique_ptr<AdminServiceImpl> admin_service_;
  std::unique_ptr<PeerLinks> links_;
  // Null unless metrics are served.
  std::shared_ptr<RequestMetrics> request_metrics_;
  std::shared_ptr<NodeMetrics> node_metrics_;
  std::unique_ptr<Server> server_;
  std::shared_ptr<redis::Server> redis_server_;  // Null without a Redis port.
  std::unique_ptr<Scrubber> scrubber_;
  std::unique_ptr<MetricsServer> metrics_server_;
  // Driver thread only.
  LagWatch lag_watch_;
  std::optional<ActivityLog> activity_;  // Set before the driver starts.
  uint64_t next_observation_ms_ = 0;
  // The addresses of the latest call of WritePeerFile.
  std::optional<std::vector<std::string>> saved_peers_;
  std::map<std::string, bool> serving_;  // By service.
  bool has_caught_up_ = false;           // Once since the start; see UpdateHealth.
  uint64_t polled_counter_ = 0;          // Of the clock, at the latest poll.
  bool had_events_ = false;              // Between the latest two polls.
  uint64_t last_refusal_ms_ = 0;         // When this node last rejected a message of another node.
  // These two for any thread.
  std::atomic<bool> is_draining_{false};
  std::atomic<bool> has_peers_{false};
};

// Repairs a data directory from which damaged tables were removed, so that a node can open it. Runs the
// salvage of core/salvage.h and finally removes the directory's mark. The next call repeats an interrupted
// salvage. `owner`: the node and cluster to which the directory belongs, if known, in case the directory has
// lost that record. Errors are those of the storage and of Salvage.
absl::Status RunSalvage(RocksDbStorage* storage, const std::optional<Identity>& owner);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_NODE_H_
