#include "services/kv/driver/request_meter.h"

#include <algorithm>
#include <bit>

namespace lamppost::kv {
namespace {

// A bucket is the three highest bits of a duration, and their position. Below 8 it is the duration itself.
size_t BucketOfDuration(uint64_t us) {
  const int shift = std::max(static_cast<int>(std::bit_width(us)), 3) - 3;
  return 4 * static_cast<size_t>(shift) + (us >> shift);
}

uint64_t LongestDurationIn(size_t bucket) {
  const size_t shift = std::max<size_t>(bucket / 4, 1) - 1;
  return ((bucket - 4 * shift + 1) << shift) - 1;
}

}  // namespace

void RequestMeter::Record(Clock::duration duration) {
  const auto us = static_cast<uint64_t>(std::chrono::ceil<std::chrono::microseconds>(duration).count());
  counts_[std::min(BucketOfDuration(us), kBuckets - 1)].fetch_add(1, std::memory_order_relaxed);
}

RequestMeter::Summary RequestMeter::Take() {
  std::array<uint64_t, kBuckets> counts;
  Summary summary;
  for (size_t i = 0; i < kBuckets; ++i) {
    counts[i] = counts_[i].exchange(0, std::memory_order_relaxed);
    summary.requests += counts[i];
  }
  uint64_t shorter = 0;  // Requests in the buckets before this one.
  for (size_t i = 0; i < kBuckets; shorter += counts[i++]) {
    if (counts[i] == 0) continue;
    if (2 * shorter < summary.requests) summary.median_us = LongestDurationIn(i);
    if (100 * shorter < 99 * summary.requests) summary.p99_us = LongestDurationIn(i);
  }
  return summary;
}

}  // namespace lamppost::kv
