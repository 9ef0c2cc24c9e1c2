#include "services/server/grpc/frame_meter.h"

#include <algorithm>

namespace lamppost {

FrameMeter::Portion FrameMeter::Take(absl::string_view bytes, uint64_t budget_us) {
  constexpr size_t kHeadBytes = 9;
  Portion portion;
  while (portion.bytes < bytes.size() && portion.cost_us < budget_us && !has_huge_headers()) {
    if (payload_bytes_ == 0) {
      head_ += bytes[portion.bytes++];
      if (head_.size() < kHeadBytes) continue;
      BeginPayload();
      portion.cost_us += kFrameUs;
      continue;
    }
    size_t size = std::min(payload_bytes_, bytes.size() - portion.bytes);
    if (!is_data_) {
      size = std::min<size_t>(size, (budget_us - portion.cost_us + kByteUs - 1) / kByteUs);
      portion.cost_us += size * kByteUs;
    }
    payload_bytes_ -= size;
    portion.bytes += size;
  }
  return portion;
}

void FrameMeter::BeginPayload() {
  constexpr char kData = 0;
  constexpr char kHeaders = 1;
  constexpr char kContinuation = 9;
  for (int i = 0; i < 3; ++i) payload_bytes_ = payload_bytes_ << 8 | static_cast<uint8_t>(head_[i]);
  const char type = head_[3];
  head_.clear();
  is_data_ = type == kData;
  if (type == kHeaders) headers_bytes_ = payload_bytes_;
  if (type == kContinuation) headers_bytes_ += payload_bytes_;
}

}  // namespace lamppost
