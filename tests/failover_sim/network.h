// TCP connections between simulated nodes and clients.
//
// A connection delivers its messages in order. While its path is cut, the messages wait. A connection between
// two nodes breaks if its path is cut, or one of the nodes hangs, for the time of the keepalive.
//
// Not thread-safe.
#ifndef LAMPPOST_TESTS_FAILOVER_SIM_NETWORK_H_
#define LAMPPOST_TESTS_FAILOVER_SIM_NETWORK_H_

#include <array>
#include <cstdint>
#include <functional>
#include <memory>
#include <set>
#include <utility>
#include <vector>

#include "tests/failover_sim/run.h"

namespace lamppost::kv::failover_sim {

using Action = std::function<void()>;

enum Side { kOpener = 0, kAcceptor = 1 };

struct Connection {
  struct End {
    NodeIndex node = kNoNode;  // Or a client.
    bool is_open = true;       // Otherwise, nothing arrives here.
    Action on_closed;          // The other side has closed, or the connection has broken.
    uint64_t last_arrival_us = 0;
  };

  uint64_t id = 0;
  std::array<End, 2> ends;
  std::vector<std::pair<Side, Action>> waiting;  // For the end of a cut, with their receivers.
};
using ConnectionPtr = std::shared_ptr<Connection>;

class Network {
 public:
  static constexpr uint64_t kKeepaliveMs = 8000;

  explicit Network(Run* run) : run_(run) {}
  ~Network();

  // Returns null if the path is cut.
  ConnectionPtr Open(NodeIndex opener, NodeIndex acceptor);
  // Runs `arrive` when the message reaches the other side.
  void Send(const ConnectionPtr& connection, Side from, Action arrive);
  // Delays all further messages of the opener, as a large one does on a slow link.
  void Occupy(const ConnectionPtr& connection, uint64_t duration_us);
  // From now on, Occupy has no effect.
  void Widen() { is_wide_ = true; }
  void Close(const ConnectionPtr& connection, Side from);
  // Closes the ends of a process that has died.
  void CloseAll(NodeIndex node);
  // Breaks the connections between this node and the others.
  void BreakAll(NodeIndex node);

  // Delays each further message between this node and the others. Replaces the previous delay.
  void Delay(NodeIndex node, uint64_t delay_ms) { slow_link_ = {node, delay_ms}; }
  // Cuts both directions of the connections that `opener` opens to `acceptor`.
  void Cut(NodeIndex opener, NodeIndex acceptor);
  void Heal(NodeIndex opener, NodeIndex acceptor);

 private:
  using Path = std::pair<NodeIndex, NodeIndex>;

  static Path PathOf(const Connection& connection);
  void Arrive(const ConnectionPtr& connection, Side at, Action arrive);
  void Break(const ConnectionPtr& connection);
  std::vector<ConnectionPtr> OpenConnections();

  Run* const run_;
  std::vector<ConnectionPtr> connections_;
  std::multiset<Path> cuts_;
  std::pair<NodeIndex, uint64_t> slow_link_;
  bool is_wide_ = false;
  uint64_t next_id_ = 1;
};

}  // namespace lamppost::kv::failover_sim

#endif  // LAMPPOST_TESTS_FAILOVER_SIM_NETWORK_H_
