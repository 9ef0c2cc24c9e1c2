// Limits one kind of work to half of a thread's time. After a long step of that work, the next step has to
// wait for as long as the previous one took. So the thread's other work is delayed by at most one step.
//
// Pure; not thread-safe. Times are microseconds of a monotonic clock.
#ifndef LAMPPOST_SERVICES_KV_CORE_NODE_TIME_SHARE_H_
#define LAMPPOST_SERVICES_KV_CORE_NODE_TIME_SHARE_H_

#include <algorithm>
#include <cstdint>

namespace lamppost::kv {

class TimeShare {
 public:
  // The priority of waiting work; the lowest rank runs first. A client that has not run a step yet has rank
  // 0.
  using Rank = uint64_t;

  // Returns the rank of a client whose step has just ended after `step_us`. Each millisecond of the step adds
  // a second to the rank, so clients with cheap steps overtake those with expensive ones. The rank of a
  // waiting client stays fixed while new ranks rise with the clock, so cheap steps cannot starve that client.
  static Rank RankAfter(uint64_t step_us, uint64_t now_us) { return now_us + 1000 * step_us; }

  // Returns how long the next work has to wait; 0 if it may begin.
  uint64_t WaitMs(uint64_t now_us) const {
    return (repaid_us_ - std::min(repaid_us_, now_us + kCreditUs) + 999) / 1000;
  }
  void Spend(uint64_t began_us, uint64_t ended_us) {
    repaid_us_ = std::max(repaid_us_, began_us) + 2 * (ended_us - began_us);
  }

 private:
  // Short steps may run back to back until they add up to this time.
  static constexpr uint64_t kCreditUs = 5000;

  uint64_t repaid_us_ = 0;  // The time at which the thread's other work will have had an equal share.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_NODE_TIME_SHARE_H_
