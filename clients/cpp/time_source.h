// The time as a client measures it for timeouts and delays.
#ifndef LAMPPOST_CLIENTS_CPP_TIME_SOURCE_H_
#define LAMPPOST_CLIENTS_CPP_TIME_SOURCE_H_

#include <time.h>

#include <chrono>
#include <cstdint>
#include <thread>

namespace lamppost::client {

// The time source of the retry loop. Tests replace it. Implementations must be thread-safe.
class TimeSource {
 public:
  virtual ~TimeSource() = default;
  // Monotonic, with any origin.
  virtual int64_t NowUs() = 0;
  virtual void SleepMs(int64_t duration_ms) = 0;

  int64_t NowMs() { return NowUs() / 1000; }
};

// Changes of the wall clock do not affect this clock. It also counts a suspension of the machine, which a
// Lock relies on.
class SteadyTimeSource final : public TimeSource {
 public:
  int64_t NowUs() override {
    timespec now = {};
    clock_gettime(CLOCK_BOOTTIME, &now);
    return int64_t{now.tv_sec} * 1'000'000 + now.tv_nsec / 1000;
  }
  void SleepMs(int64_t duration_ms) override {
    std::this_thread::sleep_for(std::chrono::milliseconds(duration_ms));
  }
};

}  // namespace lamppost::client

#endif  // LAMPPOST_CLIENTS_CPP_TIME_SOURCE_H_
