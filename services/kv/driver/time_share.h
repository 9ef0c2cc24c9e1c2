// Limits one kind of work to half of a thread's time. After work that has taken long, no further work may
// begin for just as long. So the thread's other work waits for one such step at most.
//
// Not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_DRIVER_TIME_SHARE_H_
#define LAMPPOST_SERVICES_KV_DRIVER_TIME_SHARE_H_

#include <algorithm>
#include <chrono>
#include <cstdint>

namespace lamppost::kv {

class TimeShare {
 public:
  using Clock = std::chrono::steady_clock;

  // Orders the work that waits, the lowest one first. A client that has had no step yet has the default.
  using Rank = Clock::time_point;

  // Returns the rank of a client whose latest step has just ended. Each millisecond of that step puts it back
  // by a second, so cheap clients pass costly ones. Ranks are times, so no client waits for ever.
  static Rank RankAfter(Clock::duration step) { return Clock::now() + 1000 * step; }

  // Returns how long the next work has to wait; 0 if it may begin.
  uint64_t WaitMs(Clock::time_point now = Clock::now()) const {
    return std::chrono::ceil<std::chrono::milliseconds>(std::max(repaid_ - kCredit, now) - now).count();
  }
  void Spend(Clock::time_point began, Clock::time_point ended = Clock::now()) {
    repaid_ = std::max(repaid_, began) + 2 * (ended - began);
  }

 private:
  // Short steps follow each other without a pause, until they add up to this time.
  static constexpr std::chrono::milliseconds kCredit{5};

  Clock::time_point repaid_;  // When the other work has had as much time.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_DRIVER_TIME_SHARE_H_
