// Limits the frames that are on their way to a peer to about as many as the link carries in a second.
//
// gRPC's pings wait behind all data that it has written, and it closes the connection if one is late. The
// buffers of TCP and of proxies can hold much more than a slow link carries in that time.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_SERVER_LINKS_FRAME_WINDOW_H_
#define LAMPPOST_SERVICES_KV_SERVER_LINKS_FRAME_WINDOW_H_

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <optional>

namespace lamppost::kv {

// How often a link tells the replicator of frames and receipts. Each time costs the driver a group.
inline constexpr uint64_t kFrameReportMs = 100;

class FrameWindow {
 public:
  // If it is false, a receipt is still to come.
  bool HasRoom(uint64_t now_ms) const {
    const auto is_recent = [now_ms](uint64_t receipt_ms) { return receipt_ms + 1000 > now_ms; };
    return frames_.size() < kFramesMin + std::ranges::count_if(receipts_ms_, is_recent);
  }
  // frame: its number within its message.
  void Add(uint64_t frame) { frames_.push_back(frame); }
  // Returns the frame that a receipt confirms, or nothing if none is on its way.
  std::optional<uint64_t> Confirm(uint64_t now_ms) {
    if (frames_.empty()) return std::nullopt;
    receipts_ms_.push_back(now_ms);
    if (kFramesMin + receipts_ms_.size() > kFramesMax) receipts_ms_.pop_front();
    const uint64_t frame = frames_.front();
    frames_.pop_front();
    return frame;
  }

 private:
  static constexpr size_t kFramesMin = 3;
  static constexpr size_t kFramesMax = 48;

  std::deque<uint64_t> frames_;       // Without a receipt, the oldest first.
  std::deque<uint64_t> receipts_ms_;  // The times of the latest receipts.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_LINKS_FRAME_WINDOW_H_
