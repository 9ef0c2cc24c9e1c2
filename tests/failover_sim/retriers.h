// gRPC clients that repeat each write with its request id, at any node, until it succeeds. They ignore some
// answers, as if these were lost, and repeat some old writes much later. They report to the check `once`.
//
// Each client knows what its writes must return. It counts in its own digit of two shared counters, and
// switches its own lock and its own field of a shared map on and off. No other client uses these keys.
//
// Not thread-safe.
#ifndef LAMPPOST_TESTS_FAILOVER_SIM_RETRIERS_H_
#define LAMPPOST_TESTS_FAILOVER_SIM_RETRIERS_H_

#include <array>
#include <cstdint>
#include <deque>
#include <functional>
#include <string>
#include <vector>

#include "tests/failover_sim/command.h"
#include "tests/failover_sim/node.h"

namespace lamppost::kv::failover_sim {

class Retriers {
 public:
  // pause_us: draws the time between two calls of a client. next_id: numbers the calls.
  Retriers(Cluster* cluster, std::function<uint64_t()> pause_us, std::function<uint64_t()> next_id);

  // Draws the present pauses again.
  void Hurry();
  void Stop() { is_stopped_ = true; }
  // Checks the final counters.
  void CheckCounters(const Node& primary) const;

 private:
  enum Kind { kIncrement, kFieldIncrement, kLock, kField, kKinds };
  struct Write {
    Kind kind = kIncrement;
    int64_t number = 0;  // Among the client's writes of this kind, from 1. An odd one switches on.
    Proposal proposal = {};
    std::vector<CallPtr> attempts = {};
    std::string first_result = {};  // Empty until the node has answered with a success.
    Timestamp version = {};         // Of the latest such answer.
  };
  struct Client {
    size_t index = 0;
    std::deque<Write> writes = {};
    std::array<int64_t, kKinds> counts = {};  // Of `writes`, by their kinds.
    Write* pending = nullptr;                 // The client goes on only after its success.
    bool is_idle = false;
    uint64_t turn = 0;  // Invalidates planned actions.
  };

  void Pause(Client* client);
  void Plan(Client* client, uint64_t delay_us);
  bool HaveBothNodesTheMap() const;
  Write* NextWrite(Client* client);
  void Send(Client* client);
  void OnEnd(Client* client, const Call& call);
  void Check(const Client& client, const WriteResult& result, Write* write);
  // Whether no write may run twice, although its client may not see all of its earlier writes.
  bool RunsAtMostOnce() const;

  Cluster* const cluster_;
  Run* const run_;
  const std::function<uint64_t()> pause_us_;
  const std::function<uint64_t()> next_id_;
  std::deque<Client> clients_;
  bool is_stopped_ = false;
};

}  // namespace lamppost::kv::failover_sim

#endif  // LAMPPOST_TESTS_FAILOVER_SIM_RETRIERS_H_
