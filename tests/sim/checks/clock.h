// I1, I2, I15 and I16: the guarantees of the Lamport clocks. Also the guarantee of the hybrid clock.
#ifndef LAMPPOST_TESTS_SIM_CHECKS_CLOCK_H_
#define LAMPPOST_TESTS_SIM_CHECKS_CLOCK_H_

#include <algorithm>
#include <deque>
#include <map>
#include <string>
#include <vector>

#include "tests/sim/check.h"

namespace lamppost::sim {

// I1: the counter of an event is greater than all counters in its causal past. Messages without writes are
// not events, so their counters may be equal to earlier ones, but not smaller.
//
// Each counter is compared with the greatest one in its node's past, which this class tracks itself. That is
// enough, because the past of a received message was checked at its sender. A node that has lost its disk
// starts from zero. A group that is never released, and the messages that it has received, are in no other
// event's past.
class ClockCondition : public Check {
 public:
  ClockCondition(const Facts* facts, Findings* findings)
      : Check("I1", facts, findings), floors_(facts->size()) {}
  void OnReleased(NodeIndex node) override;
  void OnStopped(NodeIndex node, Loss, size_t) override { floors_[node] = {floors_[node].lasting, 0, {}}; }
  void OnReceived(NodeIndex node, const Packet& packet, uint64_t now) override;
  void OnRequest(NodeIndex node, const Request& request, uint64_t now) override;
  void OnAttempted(NodeIndex node, const kv::Output& output, uint64_t now) override;
  void OnReply(NodeIndex node, const Request& request, const Reply& reply) override;
  void OnDiskExchanged(NodeIndex node) override {
    if (Excused("lost-clock")) floors_[node] = {};
  }

 private:
  // The greatest counters in a node's past.
  struct Floors {
    uint64_t lasting = 0;             // Of released groups, requests and replies.
    uint64_t received = 0;            // Of peers' messages.
    std::deque<uint64_t> unreleased;  // Of each later group, in ascending order.

    uint64_t Greatest() const {
      return std::max({lasting, received, unreleased.empty() ? 0 : unreleased.back()});
    }
  };

  // Checks that the counter of the event is at least `least`.
  void CheckCounter(NodeIndex node, uint64_t counter, uint64_t least, const char* event);

  std::vector<Floors> floors_;
};

// I2: no incarnation issues a counter twice. Counters that were lost with a disk and that no other node has
// received do not count. A primary sends its Syncs before it has stored their counters, so at a pair, those
// count from their receipt.
class UniqueTimestamps : public Check {
 public:
  UniqueTimestamps(const Facts* facts, Findings* findings)
      : Check("I2", facts, findings), latest_(facts->size()) {}
  void OnStarted(NodeIndex node) override;
  void OnReceived(NodeIndex node, const Packet& packet, uint64_t now) override;
  void OnCommitted(NodeIndex node, const kv::Output& output) override;
  void OnReleased(NodeIndex node) override;
  void OnSent(const Packet& packet) override;
  void OnReply(NodeIndex node, const Request& request, const Reply& reply) override;
  void OnDiskExchanged(NodeIndex node) override;

 private:
  void CheckIsNew(NodeIndex node, uint64_t incarnation, uint64_t counter);
  void Issued(NodeIndex node, uint64_t incarnation, uint64_t counter);

  struct Counters {
    uint64_t issued = 0;
    uint64_t received = 0;  // By another node.
    uint64_t before = 0;    // Issued by earlier processes.
  };
  std::vector<std::map<uint64_t, Counters>> latest_;  // By node and incarnation.
};

// I16: only events advance a clock, by one each. The wall clock has no influence, except that a write of
// a hybrid node may advance the clock to it.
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
  std::vector<uint64_t> receipts_;  // Messages with writes that the replicator may not have applied yet.
};

// I15: clients cannot push a clock far ahead, however many messages they send.
class ClockJumpsAreBounded : public Check {
 public:
  // How far hostile clients can get if each start of each node gives them a new budget.
  static constexpr uint64_t kHostileMax = uint64_t{1} << 50;

  ClockJumpsAreBounded(const Facts* facts, Findings* findings) : Check("I15", facts, findings) {}
  void OnStarted(NodeIndex node) override { has_hybrid_node_ |= facts().node(node).IsHybrid(); }
  void OnReceived(NodeIndex node, const Packet& packet, uint64_t now) override;
  void OnRequest(NodeIndex node, const Request& request, uint64_t now) override;
  void OnRefused(NodeIndex node, ClientIndex client, uint64_t counter, uint64_t now) override;

 private:
  void CheckClock(NodeIndex node, uint64_t now);

  bool has_hybrid_node_ = false;
};

// Of two Puts or Deletes at hybrid nodes, the one with the higher timestamp is never older by more than the
// clock error so far: the distance between the slowest and the fastest wall clock of the run. A counter that
// a hostile client has pushed into the future counts as a wall clock.
class LaterBasesWin : public Check {
 public:
  // A counter also advances by one microsecond for each event.
  static constexpr int64_t kEventsUs = 2000;

  LaterBasesWin(const Facts* facts, Findings* findings) : Check("hybrid", facts, findings) {}
  void OnAllowed(NodeIndex node, ClientIndex client, uint64_t counter) override;
  void OnAttempted(NodeIndex node, const kv::Output& output, uint64_t now) override;

 private:
  void NoteClock(uint64_t unix_us);
  void CheckBase(const Timestamp& base, uint64_t began_us);

  // Relative to the true time.
  int64_t slowest_us_ = INT64_MAX;
  int64_t fastest_us_ = INT64_MIN;
  std::map<Timestamp, int64_t> records_;  // The bases that were the highest so far, with their true times.
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_CHECKS_CLOCK_H_
