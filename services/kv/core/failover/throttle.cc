#include "services/kv/core/failover/throttle.h"

#include <algorithm>

namespace lamppost::kv {

// Only a busy link shows what it can carry. A link that delivers nothing is broken, and waiting does not
// help.
void Throttle::MeasureLink(uint64_t now_ms, const Traffic& traffic) {
  if (!traffic.is_link_busy || traffic.delivered_bytes < delivered_bytes_) busy_since_ms_.reset();
  if (busy_since_ms_) {
    if (now_ms < *busy_since_ms_ + kPeriodMs) return;
    allowed_bytes_per_ms_ = (traffic.delivered_bytes - delivered_bytes_) / (now_ms - *busy_since_ms_) / 2;
  }
  if (traffic.is_link_busy) busy_since_ms_ = now_ms;
  delivered_bytes_ = traffic.delivered_bytes;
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
