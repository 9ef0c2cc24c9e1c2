// Decides which node the Sentinel port names as the master: the primary, if this node knows that it serves.
//
// Some clients ask only once, and then rely on the message +switch-master. So a node sends that message
// whenever it begins to name a master, also the same one after a gap. The other node may have been the master
// in between.
//
// Belongs to the server's thread. Include it only in source files.
#ifndef LAMPPOST_SERVICES_KV_REDIS_NET_SENTINEL_WATCH_H_
#define LAMPPOST_SERVICES_KV_REDIS_NET_SENTINEL_WATCH_H_

#include <cstdint>
#include <optional>
#include <utility>

#include "services/kv/driver/driver.h"
#include "services/kv/redis/net/next_hop.h"
#include "services/kv/redis/session/options.h"
#include "services/kv/redis/session/pair_addresses.h"
#include "services/kv/redis/session/sentinel_session.h"

namespace lamppost::kv::redis {

class SentinelWatch {
 public:
  using Master = SentinelSession::Master;

  static constexpr uint64_t kPollMs = 50;

  // Both must outlive this object.
  SentinelWatch(const Options* options, const NextHop* next_hop)
      : options_(*options), driver_(options->driver), next_hop_(next_hop) {}

  // Call it every kPollMs. Returns whether the node should send +switch-master now.
  bool Poll();

  Master master() const { return MasterFor(driver_->route().route()); }
  // During a hand-over, neither node serves for a moment, and all clients ask just then. So a node that has
  // just named a master lets questions wait, instead of naming none.
  bool HasJustNamedMaster() const;

  const PairAddresses& addresses() const { return addresses_; }
  void set_addresses(PairAddresses addresses) { addresses_ = std::move(addresses); }

 private:
  Master MasterFor(const Route& route) const;

  const Options& options_;
  const Driver* const driver_;
  const NextHop* const next_hop_;
  PairAddresses addresses_;
  std::optional<uint64_t> named_ms_;                  // The latest poll at which it has named a master.
  std::optional<std::pair<uint64_t, Master>> named_;  // Route::version and the master at that poll.
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_NET_SENTINEL_WATCH_H_
