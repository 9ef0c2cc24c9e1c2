// The replies and messages for one client, until its socket has taken them.
//
// Output is *held* until the commits that it shows are confirmed; see UnconfirmedKeys. It has two
// parts. New output joins the *tail*. The *head* is held or being written. It does not grow, so later commits
// cannot delay it.
//
// Not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SESSION_OUTPUT_BUFFER_H_
#define LAMPPOST_SERVICES_KV_REDIS_SESSION_OUTPUT_BUFFER_H_

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <string>

#include "absl/strings/string_view.h"
#include "services/kv/driver/published_route.h"

namespace lamppost::kv::redis {

class OutputBuffer {
 public:
  // Nothing is sent once the route has another version. The route must outlive this object.
  OutputBuffer(const PublishedRoute* route, uint64_t route_version)
      : route_(*route), route_version_(route_version) {}

  // Append only whole replies, and call HoldFor before the next BeginWrite if they show data.
  std::string* tail() { return &tail_.bytes; }
  // Holds the tail until this commit is confirmed.
  void HoldFor(uint64_t commit_number) { tail_.commit_number = std::max(tail_.commit_number, commit_number); }
  // From now on, no output is held. REQUIRES: none of it shows data.
  void NeverHold() { may_hold_ = false; }
  void DropTail() { std::string().swap(tail_.bytes); }

  // Returns the bytes to send, which stay valid until EndWrite. Empty if there are none, if they are held,
  // or if a write is running.
  absl::string_view BeginWrite();
  // keeps_buffer: a small buffer stays allocated for later output.
  void EndWrite(bool keeps_buffer);
  bool is_writing() const { return is_writing_; }
  // Whether BeginWrite has held bytes back. Call it again once MaySend, which only the driver can change.
  bool IsHeld() const { return !head_.bytes.empty() && !is_writing_; }
  bool MaySend() const;

  size_t unsent_bytes() const { return head_.bytes.size() + tail_.bytes.size(); }
  size_t memory_bytes() const { return head_.bytes.capacity() + tail_.bytes.capacity(); }

 private:
  struct Part {
    std::string bytes;
    uint64_t commit_number = 0;
  };

  const PublishedRoute& route_;
  const uint64_t route_version_;
  Part head_;
  Part tail_;
  bool is_writing_ = false;
  bool may_hold_ = true;
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SESSION_OUTPUT_BUFFER_H_
