// I1, I2, I15 and I16: the guarantees of the Lamport clocks.
#ifndef LAMPPOST_TESTS_SIM_CHECKS_CLOCK_H_
#define LAMPPOST_TESTS_SIM_CHECKS_CLOCK_H_

#include <map>
#include <optional>
#include <string>
#include <vector>

#include "tests/sim/check.h"

namespace lamppost::sim {

// I1: the counter of an event is greater than all counters in its causal past. Messages without writes are
// not events, so their counters may be equal to earlier ones, but not smaller.
//
// Each counter is compared with the greatest one in its node's past, which this class tracks itself. That is
// enough, because the past of a received message was checked at its sender. A node that has lost its disk
// starts from zero. A process that ends before anything has left it is in no other event's past.
class ClockCondition : public Check {
 public:
  ClockCondition(const Facts* facts, Findings* findings)
      : Check("I1", facts, findings), floors_(facts->size()), floors_at_start_(facts->size()) {}
  void OnStarted(NodeIndex node) override { floors_at_start_[node] = floors_[node]; }
  void OnCommitted(NodeIndex node, const kv::Output&) override { floors_at_start_[node].reset(); }
  void OnStopped(NodeIndex node, Loss, size_t) override {
    floors_[node] = floors_at_start_[node].value_or(floors_[node]);
  }
  void OnReceived(NodeIndex node, const Packet& packet, uint64_t now) override;
  void OnRequest(NodeIndex node, const Request& request, uint64_t now) override;
  void OnAttempted(NodeIndex node, const kv::Output& output, uint64_t now) override;
  void OnReply(NodeIndex node, const Request& request, const Reply& reply) override;
  void OnDiskExchanged(NodeIndex node) override { floors_[node] = 0; }

 private:
  // Checks the counter of an event, which must be greater than all counters in the node's past.
  void Issued(NodeIndex node, uint64_t counter, const char* event);
  // Checks the counter of a message without writes, which may also be equal.
  void Stamped(NodeIndex node, uint64_t counter, const char* event);

  std::vector<uint64_t> floors_;                          // The greatest counter in each node's past.
  std::vector<std::optional<uint64_t>> floors_at_start_;  // Until the first commit or reply of the process.
};

// I2: no incarnation issues a counter twice. Counters that were lost with a disk and that no other node has
// received do not count.
class UniqueTimestamps : public Check {
 public:
  UniqueTimestamps(const Facts* facts, Findings* findings)
      : Check("I2", facts, findings), latest_(facts->size()) {}
  void OnStarted(NodeIndex node) override;
  void OnReceived(NodeIndex node, const Packet& packet, uint64_t now) override;
  void OnAttempted(NodeIndex node, const kv::Output& output, uint64_t now) override;
  void OnReply(NodeIndex node, const Request& request, const Reply& reply) override;
  void OnDiskExchanged(NodeIndex node) override;

 private:
  void Issued(NodeIndex node, uint64_t incarnation, uint64_t counter);

  struct Counters {
    uint64_t issued = 0;
    uint64_t received = 0;  // By another node.
    uint64_t before = 0;    // Issued by earlier processes.
  };
  std::vector<std::map<uint64_t, Counters>> latest_;  // By node and incarnation.
};

// I16: only events advance a clock, by one each. Wall clocks have no influence.
class OnlyEventsMoveTheClock : public Check {
 public:
  OnlyEventsMoveTheClock(const Facts* facts, Findings* findings)
      : Check("I16", facts, findings), expected_(facts->size()), receipts_(facts->size()) {}
  void OnStarted(NodeIndex node) override;
  void OnReceived(NodeIndex node, const Packet& packet, uint64_t now) override;
  void OnRequest(NodeIndex node, const Request& request, uint64_t now) override;
  void OnAttempted(NodeIndex node, const kv::Output& output, uint64_t now) override;
  void OnReply(NodeIndex node, const Request& request, const Reply& reply) override;

 private:
  // Checks that the clock is in [least, greatest] after the event.
  void CheckClock(NodeIndex node, uint64_t least, uint64_t greatest, uint64_t now, const char* event);

  std::vector<uint64_t> expected_;
  std::vector<uint64_t> receipts_;  // Messages with writes that the replica may not have applied yet.
};

// I15: clients cannot push a clock far ahead, however many messages they send.
class ClockJumpsAreBounded : public Check {
 public:
  // The highest counter that hostile clients can reach if each start of each node gives them a new budget.
  static constexpr uint64_t kHostileMax = uint64_t{1} << 50;

  ClockJumpsAreBounded(const Facts* facts, Findings* findings) : Check("I15", facts, findings) {}
  void OnReceived(NodeIndex node, const Packet& packet, uint64_t now) override;
  void OnRequest(NodeIndex node, const Request& request, uint64_t now) override;
  void OnRefused(NodeIndex node, ClientIndex client, uint64_t counter, uint64_t now) override;

 private:
  void CheckClock(NodeIndex node, uint64_t now);
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_CHECKS_CLOCK_H_
