// Slows the clients of a primary down while they write faster than its peer can catch up.
//
// Suppose that the link carries 250 kB/s, and the clients write 1 MB/s. An in-sync replica slows them down,
// because their replies wait for it. A replica that has restarted would fall ever further behind. So once its
// catch-up has kept the link busy for some seconds, the clients may write half of what the link carries,
// until the replica is close.
//
// Pure; not thread-safe. Times are running times (failure_detector.h).
#ifndef LAMPPOST_SERVICES_KV_CORE_FAILOVER_THROTTLE_H_
#define LAMPPOST_SERVICES_KV_CORE_FAILOVER_THROTTLE_H_

#include <cstdint>
#include <optional>

namespace lamppost::kv {

class Throttle {
 public:
  // The link is measured over at least this time, and no reply waits longer.
  static constexpr uint64_t kPeriodMs = 2000;

  struct Traffic {
    uint64_t written_bytes = 0;    // By this node, in total.
    uint64_t delivered_bytes = 0;  // To the peer, in total. Starts again with each connection.
    bool is_link_busy = false;     // The sender has more data than the link takes.
  };

  // Call it regularly while the peer is behind. Returns whether the replies to the writes so far may leave.
  bool Update(uint64_t now_ms, const Traffic& traffic);

 private:
  struct Measurement {
    uint64_t began_ms;
    uint64_t delivered_bytes;  // At that time.
  };

  void MeasureLink(uint64_t now_ms, const Traffic& traffic);

  std::optional<Measurement> measurement_;
  uint64_t delivered_bytes_ = 0;
  uint64_t allowed_bytes_per_ms_ = 0;  // 0: there is no limit.
  uint64_t paid_bytes_ = 0;            // Of written_bytes: the clients have waited for these.
  uint64_t opens_ms_ = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_FAILOVER_THROTTLE_H_
