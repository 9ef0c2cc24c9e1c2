// Fault injection for links, used by tests, demonstrations and the simulator. This module decides whether
// each message is dropped, delayed or duplicated, and the caller carries the decision out.
//
// Deterministic: the same seed and the same calls give the same results. Not thread-safe. Times are
// milliseconds of a monotonic clock.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_LINK_FAULTS_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_LINK_FAULTS_H_

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "absl/status/status.h"

namespace lamppost::kv {

// The faults of one direction of a link. Several can be active at once.
struct LinkFault {
  static constexpr uint64_t kDelayMsMax = 3'600'000;

  bool cut = false;        // A network partition: no message arrives.
  uint64_t delay_ms = 0;   // Delay added to each message.
  uint64_t jitter_ms = 0;  // Further random delay for each message. Messages may overtake each other.
  // Probabilities for each message, from 0 to 1.
  double drop = 0;
  double duplicate = 0;
  double reorder = 0;     // The message is delayed so that later messages may arrive first.
  uint64_t until_ms = 0;  // When the fault ends; 0: when it is cleared.

  bool IsNone() const {
    return !cut && delay_ms == 0 && jitter_ms == 0 && drop == 0 && duplicate == 0 && reorder == 0;
  }
};

// INVALID_ARGUMENT (FAULT_INVALID): an invalid probability, a delay of more than an hour, or no fault at all.
absl::Status CheckFault(const LinkFault& fault);

// What happens to one message.
struct Fate {
  std::vector<uint64_t> delays_ms;  // One for each copy that arrives; empty: the message is lost.
  bool delayed = false;             // Some copy arrives later than without the fault.

  bool IsLost() const { return delays_ms.empty(); }
};

class LinkFaults {
 public:
  explicit LinkFaults(uint64_t seed) : random_(seed) {}

  // Replaces the fault on the link to the node `to`.
  void Set(const std::string& to, LinkFault fault) { faults_[to] = fault; }
  // Returns whether there was a fault.
  bool Clear(const std::string& to) { return faults_.erase(to) > 0; }
  void ClearAll() { faults_.clear(); }

  // Returns the active faults by destination.
  const std::map<std::string, LinkFault>& At(uint64_t now_ms);

  Fate Draw(const std::string& to, uint64_t now_ms);

 private:
  static constexpr uint64_t kReorderMs = 100;  // Maximum delay of a reordered message.

  uint64_t Below(uint64_t bound);
  bool Occurs(double probability);

  uint64_t random_;
  std::map<std::string, LinkFault> faults_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_LINK_FAULTS_H_
