// A model of the Redis port. It does what services/kv/core/failover/route.h requires, and no more. Writes
// over gRPC follow the same rules, so they use it, too.
//
// A connection has at most one call at a time.
//
// Not thread-safe.
#ifndef LAMPPOST_TESTS_FAILOVER_SIM_PORT_H_
#define LAMPPOST_TESTS_FAILOVER_SIM_PORT_H_

#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <string>

#include "tests/failover_sim/command.h"
#include "tests/failover_sim/network.h"
#include "tests/failover_sim/node.h"

namespace lamppost::kv::failover_sim {

// Gets nothing for an error.
using OnCallReply = std::function<void(std::optional<std::string>)>;

// For a client or a tunnel. Returns null if the node is down or out of reach. from: kNoNode for a client.
ConnectionPtr ConnectToPort(NodeIndex from, Node* node, Cluster* cluster);
void SendCall(const ConnectionPtr& connection, const CallPtr& call, OnCallReply on_reply, Cluster* cluster);
// Records that the client has received this reply.
void Acknowledge(std::string reply, Call* call, Cluster* cluster);
// Sends a write over gRPC on a connection of its own. on_end runs once, after the answer, the end of the
// connection or the timeout. Returns false, and does nothing, if the node is down.
bool SendRequest(const CallPtr& call, Node* node, uint64_t timeout_ms, Action on_end, Cluster* cluster);

class Port {
 public:
  Port(Node* node, Cluster* cluster) : node_(node), cluster_(cluster) {}

  void Accept(const ConnectionPtr& connection, uint64_t opened_us);
  void Receive(uint64_t id, const CallPtr& call, OnCallReply on_reply);
  void Close(uint64_t id);
  // Closes all connections, also those that are not accepted yet.
  void NoticePause();
  // Follows the published route, and sends the output that may leave.
  void Update();

 private:
  struct HeldReply {
    std::optional<std::string> reply;
    uint64_t commit_number = 0;
  };
  struct Session {
    ConnectionPtr connection;
    std::optional<uint64_t> route_version;  // Unset while it waits.
    ConnectionPtr tunnel;
    CallPtr unread;
    CallPtr running;
    OnCallReply on_reply;  // Set from the arrival of a call until its reply.
    std::optional<HeldReply> held;
  };

  // Returns false if the session must close.
  bool Advance(uint64_t id, Session* session);
  bool Begin(uint64_t id, Session* session);
  void RunCall(uint64_t id, Session* session);
  // Returns a function that gives the session its reply, on the port's thread.
  OnCallReply ReplyTo(uint64_t id);

  Node* const node_;
  Cluster* const cluster_;
  std::map<uint64_t, Session> sessions_;  // By Connection::id.
  uint64_t pause_ended_us_ = 0;
  std::optional<uint64_t> drained_route_version_;
};

}  // namespace lamppost::kv::failover_sim

#endif  // LAMPPOST_TESTS_FAILOVER_SIM_PORT_H_
