// The simulated witnesses, and the links from the nodes to them.
//
// A witness has a record for each cluster id, with a version, which a conditional write replaces. Each call
// travels by itself, so calls overtake each other, and one that its node has given up can still take effect.
//
// Not thread-safe.
#ifndef LAMPPOST_TESTS_FAILOVER_SIM_WITNESS_HOST_H_
#define LAMPPOST_TESTS_FAILOVER_SIM_WITNESS_HOST_H_

#include <array>
#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <string>

#include "services/kv/core/failover/witness.h"
#include "tests/failover_sim/run.h"

namespace lamppost::kv::failover_sim {

class WitnessHost {
 public:
  enum Direction { kCalls, kAnswers };

  explicit WitnessHost(Run* run) : run_(run) {}

  // Each URL names a witness of its own. on_answer may never run.
  void Call(NodeIndex from, const std::string& url, WitnessCall call,
            std::function<void(WitnessAnswer)> on_answer);
  // The text of the latest write.
  const std::string& RecordAt(const std::string& url) { return stores_[url].latest; }
  // When the last call so far arrives.
  uint64_t last_arrival_ms() const { return last_arrival_us_ / 1000 + 1; }

  // Faults. A cut loses some messages, and holds the others until it ends.
  void Stop(uint64_t duration_ms);
  void LoseDisk();
  void Cut(NodeIndex node, Direction direction, uint64_t duration_ms);
  // As Network::Delay.
  void Delay(NodeIndex node, uint64_t delay_ms) { slow_link_ = {node, delay_ms}; }
  // Writes that name both nodes arrive no earlier than at this time.
  void HoldReleases(uint64_t until_ms) { releases_held_until_ms_ = until_ms; }
  // From now on, this share of the messages takes up to 10 s longer.
  void DelayAtRandom(uint64_t percent) { late_percent_ = percent; }

 private:
  struct Record {
    std::optional<Timestamp> version;
    std::string text;
  };
  struct Store {
    uint64_t incarnation = 0;  // 0: it takes a new one with its next call.
    uint64_t counter = 0;
    std::map<uint64_t, Record> records;  // By cluster id.
    std::string latest;
  };

  void Send(NodeIndex node, Direction direction, uint64_t earliest_ms, std::function<void()> arrive);
  WitnessAnswer Serve(NodeIndex from, const WitnessCall& call, Store* store);

  Run* const run_;
  std::map<std::string, Store> stores_;  // By URL.
  uint64_t incarnations_ = 0;
  uint64_t down_until_ms_ = 0;
  std::array<std::array<uint64_t, 2>, 2> cut_until_ms_ = {};  // By node and Direction.
  std::pair<NodeIndex, uint64_t> slow_link_ = {kNoNode, 0};
  uint64_t releases_held_until_ms_ = 0;
  uint64_t late_percent_ = 0;
  uint64_t last_arrival_us_ = 0;
};

}  // namespace lamppost::kv::failover_sim

#endif  // LAMPPOST_TESTS_FAILOVER_SIM_WITNESS_HOST_H_
