// The clients' side of a pair's node. It does what services/kv/core/failover/route.h requires of the Redis
// port and of gRPC calls, and no more. Each request has a connection of its own.
//
// Not thread-safe.
#ifndef LAMPPOST_TESTS_SIM_PORT_H_
#define LAMPPOST_TESTS_SIM_PORT_H_

#include <cstdint>
#include <functional>
#include <map>
#include <optional>

#include "services/kv/core/store/key_set.h"
#include "tests/sim/wire.h"

namespace lamppost::sim {

class Node;

class Port {
 public:
  using Send = std::function<void(Reply)>;

  explicit Port(Node* node) : node_(node) {}

  // Runs the request, forwards it or refuses it, as the route says. `send` runs at most once.
  void Accept(Request request, Send send, bool is_forwarded = false);
  // Takes the node's reply, which leaves once the writes of these keys are confirmed.
  void Hold(const Request& request, Reply reply, const kv::KeySet& keys);
  // The version of the route in which the request was admitted; 0 if its connection has closed.
  uint64_t RouteVersionOf(const Request& request) const;
  // Follows the published route, and sends the replies that may leave.
  void Update();
  void CloseAll();

 private:
  struct Call {
    Request request;
    Send send;
    bool is_forwarded = false;
    std::optional<uint64_t> route_version = {};  // Unset while it waits.
    kv::LinkId tunnel = 0;
    std::optional<Reply> reply = {};
    uint64_t commit_number = 0;  // These two are what the reply waits for.
    uint64_t fsync = 0;
  };

  void Advance(uint64_t id);
  void Begin(Call* call);
  void Forward(Call* call);
  void End(uint64_t id, Reply reply);
  void Fail(uint64_t id, absl::Status why);

  Node* const node_;
  std::map<uint64_t, Call> calls_;
  uint64_t next_id_ = 1;
  std::optional<uint64_t> drained_version_;
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_PORT_H_
