// The simulated witnesses of a pair.
//
// A witness has a record for each cluster id, with a version, which a conditional write replaces. Each call
// travels by itself, so calls overtake each other, and one that its node has given up can still take effect.
//
// Not thread-safe.
#ifndef LAMPPOST_TESTS_SIM_WITNESS_H_
#define LAMPPOST_TESTS_SIM_WITNESS_H_

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>

#include "services/kv/core/failover/witness.h"
#include "tests/sim/network.h"

namespace lamppost::sim {

class Witness {
 public:
  static constexpr char kFirstUrl[] = "W";

  // All arguments must outlive this object.
  Witness(Scheduler* scheduler, Network* network, Observer* observer)
      : scheduler_(scheduler), network_(network), observer_(observer) {}

  // Each URL names a witness of its own. on_answer may never run.
  void Call(NodeIndex from, const std::string& url, kv::WitnessCall call,
            std::function<void(kv::WitnessAnswer)> on_answer);
  // The stores that the latest write has named.
  const std::string& RecordAt(const std::string& url) { return stores_[url].latest; }
  bool AreWritesOnTheirWay() const { return write_token_.use_count() > 1; }

  // Faults. After a power failure, a witness starts a new incarnation.
  void Stop(uint64_t for_ms, bool loses_power);
  void LoseDisk() { stores_.clear(); }
  // Writes that name both nodes arrive no earlier than at this time.
  void HoldReleases(uint64_t until_ms) { releases_held_until_ms_ = until_ms; }

 private:
  struct Record {
    std::optional<Timestamp> version;
    std::string text;
  };
  struct Store {
    uint64_t incarnation = 0;  // 0: it takes a new one with its next call.
    uint64_t counter = 0;
    std::map<uint64_t, Record> records;          // By cluster id.
    std::set<std::set<std::string>> registered;  // The addresses of each pair.
    std::string latest;
  };

  kv::WitnessAnswer Serve(NodeIndex from, const kv::WitnessCall& call, Store* store);

  Scheduler* const scheduler_;
  Network* const network_;
  Observer* const observer_;
  std::map<std::string, Store> stores_;  // By URL.
  uint64_t incarnations_ = 0;
  uint64_t down_until_ms_ = 0;
  uint64_t releases_held_until_ms_ = 0;
  const std::shared_ptr<int> write_token_ = std::make_shared<int>();  // Each write carries a copy.
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_WITNESS_H_
