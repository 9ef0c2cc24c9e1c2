// Limits one kind of work to half of a thread's time. After work that has taken long, no further work may
// begin for just as long. So the thread's other work waits for one such step at most.
//
// Pure; not thread-safe. Times are microseconds of a monotonic clock.
#ifndef LAMPPOST_SERVICES_KV_CORE_NODE_TIME_SHARE_H_
#define LAMPPOST_SERVICES_KV_CORE_NODE_TIME_SHARE_H_

#include <algorithm>
#include <cstdint>

namespace lamppost::kv {

class TimeShare {
 public:
  // Orders the work that waits, the lowest one first. A client that has had no step yet has the rank 0.
  using Rank = uint64_t;

  // Returns the rank of a client whose latest step has just ended. Each millisecond of that step puts it back
  // by a second, so cheap clients pass costly ones. Ranks are times, so no client waits for ever.
  static Rank RankAfter(uint64_t step_us, uint64_t now_us) { return now_us + 1000 * step_us; }

  // Returns how long the next work has to wait; 0 if it may begin.
  uint64_t WaitMs(uint64_t now_us) const {
    return (repaid_us_ - std::min(repaid_us_, now_us + kCreditUs) + 999) / 1000;
  }
  void Spend(uint64_t began_us, uint64_t ended_us) {
    repaid_us_ = std::max(repaid_us_, began_us) + 2 * (ended_us - began_us);
  }

 private:
  // Short steps follow each other without a pause, until they add up to this time.
  static constexpr uint64_t kCreditUs = 5000;

  uint64_t repaid_us_ = 0;  // When the other work has had as much time.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_NODE_TIME_SHARE_H_
