// The simulated applications: Redis clients and gRPC clients, which connect to any node.
//
// They are busy around the beginning and the end of a fault, and slow in between, which keeps runs short.
//
// Not thread-safe.
#ifndef LAMPPOST_TESTS_FAILOVER_SIM_CLIENTS_H_
#define LAMPPOST_TESTS_FAILOVER_SIM_CLIENTS_H_

#include <cstdint>
#include <deque>
#include <functional>
#include <string>
#include <vector>

#include "tests/failover_sim/command.h"
#include "tests/failover_sim/network.h"
#include "tests/failover_sim/node.h"
#include "tests/failover_sim/retriers.h"

namespace lamppost::kv::failover_sim {

class Clients {
 public:
  explicit Clients(Cluster* cluster);

  void BeBusy(uint64_t duration_ms);
  // Checks that a new connection to the node gets a write done within the limit. With kNoNode, one node
  // suffices. It begins within the first half of that time. slow_ms: further time for its call.
  void Probe(NodeIndex node, uint64_t limit_ms, uint64_t slow_ms = 0);
  // Writes more than a small backlog holds, within kBurstMs. Writes that cannot wait are the node's own.
  void Burst(Node* node, Patience patience);
  static constexpr uint64_t kBurstMs = 48;
  void Stop();
  const Retriers& retriers() const { return retriers_; }
  // The keys of the acknowledged Puts over gRPC. No other write changes them.
  const std::vector<std::string>& grpc_keys() const { return grpc_keys_; }

 private:
  struct Client {
    NodeIndex home = kNoNode;  // Or any node.
    uint64_t read_percent = 0;
    bool is_probe = false;  // It ends with its first reply.
    bool is_served = false;
    ConnectionPtr connection = nullptr;
    CallPtr call = nullptr;  // Without a reply.
    uint64_t turn = 0;       // Invalidates planned actions.
  };

  uint64_t PauseUs();
  void Plan(Client* client, uint64_t delay_us);
  void Send(Client* client);
  CallPtr DrawCall(const Client& client);
  void Disconnect(Client* client);
  void WriteOverGrpc();
  void RestoreLosers(Node* node);
  void Put(Node* node, const std::string& key, const std::string& value, Patience patience);
  // Makes one attempt, without a request id.
  void SendOnce(Proposal proposal, Node* node, std::function<void(const WriteResult&)> on_success);

  Cluster* const cluster_;
  Run* const run_;
  const uint64_t large_percent_;  // Of the writes. Without a bias, hardly any run undoes a large one.
  std::deque<Client> clients_;
  std::vector<std::string> grpc_keys_;
  uint64_t next_id_ = 1;
  uint64_t busy_until_ms_ = 0;
  bool is_stopped_ = false;
  Retriers retriers_;
};

}  // namespace lamppost::kv::failover_sim

#endif  // LAMPPOST_TESTS_FAILOVER_SIM_CLIENTS_H_
