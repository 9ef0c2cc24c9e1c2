// Counts the reads and writes of clients by their duration, whichever protocol they use.
//
// Unlike the metrics for Prometheus, it always runs: it costs one atomic addition for each request.
#ifndef LAMPPOST_SERVICES_KV_DRIVER_REQUEST_METER_H_
#define LAMPPOST_SERVICES_KV_DRIVER_REQUEST_METER_H_

#include <array>
#include <atomic>
#include <chrono>
#include <cstddef>
#include <cstdint>

namespace lamppost::kv {

// Thread-safe.
class RequestMeter {
 public:
  using Clock = std::chrono::steady_clock;
  // The durations are at most a quarter too high, and 0 without requests.
  struct Summary {
    uint64_t requests = 0;
    uint64_t median_us = 0;
    uint64_t p99_us = 0;
  };

  void Record(Clock::duration duration);
  void RecordSince(Clock::time_point begin) { Record(Clock::now() - begin); }
  // Returns the requests since the previous call.
  Summary Take();

 private:
  // Four buckets for each power of two, up to an hour.
  static constexpr size_t kBuckets = 4 * 31;

  std::array<std::atomic<uint64_t>, kBuckets> counts_ = {};
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_DRIVER_REQUEST_METER_H_
