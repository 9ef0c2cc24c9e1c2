// Decides what the Sentinel port says about its node.
//
// Some clients ask only once, and then rely on the message +switch-master. Only the primary sends it, so two
// nodes do not compete for a client. It does so whenever a client of its peer may have lost its service:
//
// | the node                            | its peer may                       |
// | begins to serve as the primary      | be dead, cut off, or about to stop |
// | no longer reaches its peer          | be dead or cut off                 |
// | drops its peer from the in-sync set | hang, or be about to stop          |
//
// Belongs to the server's thread. Include it only in source files.
#ifndef LAMPPOST_SERVICES_KV_REDIS_NET_SENTINEL_WATCH_H_
#define LAMPPOST_SERVICES_KV_REDIS_NET_SENTINEL_WATCH_H_

#include <cstddef>
#include <cstdint>
#include <optional>

#include "services/kv/driver/driver.h"
#include "services/kv/redis/net/next_hop.h"

namespace lamppost::kv::redis {

class SentinelWatch {
 public:
  static constexpr uint64_t kPollMs = 50;

  // Both must outlive this object.
  SentinelWatch(const Driver* driver, const NextHop* next_hop) : driver_(driver), next_hop_(next_hop) {}

  // Call it every kPollMs. Returns whether the node should send +switch-master now.
  bool Poll();

  // Whether the Redis port runs the commands of a new client, or passes them on.
  bool Serves() const;
  // During a hand-over, neither node serves for a moment, and all clients ask just then. So a node that has
  // just served lets questions wait, instead of naming no master.
  bool HasJustServed() const;

 private:
  struct Primacy {
    uint64_t route_version;
    bool reaches_peer;
    size_t in_sync;
  };

  const Driver* const driver_;
  const NextHop* const next_hop_;
  std::optional<uint64_t> served_ms_;  // The latest poll at which it has served.
  std::optional<Primacy> primacy_;     // At the latest poll at which it has served as the primary.
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_NET_SENTINEL_WATCH_H_
