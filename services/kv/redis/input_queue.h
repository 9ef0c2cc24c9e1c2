// The bytes that a client has sent and its session has not parsed yet. They are kept in blocks, so a long
// pipeline takes little more memory than its size, and frees it while it runs. Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_REDIS_INPUT_QUEUE_H_
#define LAMPPOST_SERVICES_KV_REDIS_INPUT_QUEUE_H_

#include <cstddef>
#include <deque>
#include <string>

#include "absl/strings/string_view.h"

namespace lamppost::kv::redis {

class InputQueue {
 public:
  size_t size() const { return size_; }

  void Append(absl::string_view bytes) {
    if (blocks_.empty() || blocks_.back().size() + bytes.size() > kJoinedBytesMax) {
      if (!blocks_.empty()) blocks_.back().shrink_to_fit();
      blocks_.emplace_back();
    }
    blocks_.back().append(bytes.data(), bytes.size());
    size_ += bytes.size();
  }

  // Returns some of the first bytes. Use it only while size() > 0.
  absl::string_view Front() const { return absl::string_view(blocks_.front()).substr(skipped_bytes_); }

  // Removes this many bytes of Front.
  void Skip(size_t bytes) {
    size_ -= bytes;
    skipped_bytes_ += bytes;
    if (skipped_bytes_ < blocks_.front().size()) return;
    blocks_.pop_front();
    skipped_bytes_ = 0;
  }

 private:
  static constexpr size_t kJoinedBytesMax = 4096;  // Small pieces share a block.

  std::deque<std::string> blocks_;
  size_t skipped_bytes_ = 0;  // Of the first block.
  size_t size_ = 0;
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_INPUT_QUEUE_H_
