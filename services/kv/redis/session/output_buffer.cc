#include "services/kv/redis/session/output_buffer.h"

#include "services/common/host.h"

namespace lamppost::kv::redis {

absl::string_view OutputBuffer::BeginWrite() {
  if (is_writing_) return {};
  if (head_.bytes.empty()) {
    head_.bytes.swap(tail_.bytes);
    head_.commit_number = tail_.commit_number;
  }
  is_writing_ = !head_.bytes.empty() && MaySend();
  return is_writing_ ? head_.bytes : absl::string_view();
}

void OutputBuffer::EndWrite(bool keeps_buffer) {
  constexpr size_t kKeptBytesMax = size_t{16} << 10;
  is_writing_ = false;
  head_.bytes.clear();
  if (!keeps_buffer || head_.bytes.capacity() > kKeptBytesMax) head_.bytes.shrink_to_fit();
}

bool OutputBuffer::MaySend() const {
  return !may_hold_ || route_.MaySend(route_version_, head_.commit_number, MonotonicMs());
}

}  // namespace lamppost::kv::redis
