#include "services/kv/core/failover/throttle.h"

#include <algorithm>
#include <utility>

namespace lamppost::kv {

// Measures the link's bandwidth, which is possible only while the link is saturated. One message can take
// longer than kPeriodMs, so a measurement ends only with a delivery. A link that delivers nothing is broken
// rather than slow, and gives no measurement.
void Throttle::MeasureLink(uint64_t now_ms, const Traffic& traffic) {
  const uint64_t before = std::exchange(delivered_bytes_, traffic.delivered_bytes);
  if (!traffic.is_link_busy || delivered_bytes_ < before) return measurement_.reset();
  if (measurement_) {
    const uint64_t elapsed_ms = now_ms - measurement_->began_ms;
    if (elapsed_ms < kPeriodMs || delivered_bytes_ == before) return;
    allowed_bytes_per_ms_ = (delivered_bytes_ - measurement_->delivered_bytes) / elapsed_ms / 2;
  }
  measurement_ = {now_ms, delivered_bytes_};
}

bool Throttle::Update(uint64_t now_ms, const Traffic& traffic) {
  MeasureLink(now_ms, traffic);
  if (allowed_bytes_per_ms_ == 0) {
    paid_bytes_ = traffic.written_bytes;
    return true;
  }
  if (now_ms < opens_ms_) return false;
  const uint64_t unpaid_bytes = traffic.written_bytes - paid_bytes_;
  opens_ms_ = now_ms + std::min(unpaid_bytes / allowed_bytes_per_ms_, kPeriodMs);
  paid_bytes_ = traffic.written_bytes - unpaid_bytes % allowed_bytes_per_ms_;
  return true;
}

}  // namespace lamppost::kv
