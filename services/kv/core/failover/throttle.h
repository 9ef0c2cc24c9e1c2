// Slows down the clients of a primary while they write faster than the replica can catch up.
//
// Suppose that the link carries 250 kB/s, and the clients write 1 MB/s. An in-sync replica slows the clients
// down, because their replies wait for it. But no reply waits for a replica that has restarted, so it would
// fall ever further behind. Once its catch-up has saturated the link for some seconds, the throttle therefore
// limits the clients to half of the link's bandwidth, until the replica has nearly caught up.
//
// Pure; not thread-safe. Times are running times (failure_detector.h).
#ifndef LAMPPOST_SERVICES_KV_CORE_FAILOVER_THROTTLE_H_
#define LAMPPOST_SERVICES_KV_CORE_FAILOVER_THROTTLE_H_

#include <cstdint>
#include <optional>

namespace lamppost::kv {

class Throttle {
 public:
  // The bandwidth is measured over at least this time. It is also the longest delay of a reply.
  static constexpr uint64_t kPeriodMs = 2000;

  struct Traffic {
    uint64_t written_bytes = 0;    // The total that this node has written.
    uint64_t delivered_bytes = 0;  // The total delivered to the peer. Restarts at 0 with each connection.
    bool is_link_busy = false;     // This node has more data to send than the link can carry.
  };

  // Call it regularly while the peer is behind. Returns whether the replies to all writes so far may be sent.
  bool Update(uint64_t now_ms, const Traffic& traffic);

 private:
  struct Measurement {
    uint64_t began_ms;
    uint64_t delivered_bytes;  // Traffic::delivered_bytes at began_ms.
  };

  void MeasureLink(uint64_t now_ms, const Traffic& traffic);

  std::optional<Measurement> measurement_;
  uint64_t delivered_bytes_ = 0;
  uint64_t allowed_bytes_per_ms_ = 0;  // 0: there is no limit.
  // The part of Traffic::written_bytes for which the clients have already been delayed.
  uint64_t paid_bytes_ = 0;
  uint64_t opens_ms_ = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_FAILOVER_THROTTLE_H_
