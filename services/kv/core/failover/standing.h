// What a node knows about its own membership in the in-sync set. The primary decides on that membership
// (in_sync_set.h), so a replica's knowledge can be out of date. failover.h defines the terms.
//
// A process starts outside of the set, whatever epoch it has stored.
//
// | transition | the node                                                | afterwards, the node is            |
// | Lead       | becomes the primary                                     | a member, and not in doubt         |
// | Adopt      | receives the epoch of its primary                       | a member if that epoch lists it    |
// | Leave      | is deposed, or finds evidence that it was dropped       | not a member                       |
// | Doubt      | resumes after a long pause, such as a frozen host       | in doubt                           |
// | Verify     | gets an echo of a heartbeat from after that pause       | not in doubt                       |
//
// Leave and Adopt do not end a doubt. Otherwise a heartbeat that has waited in a socket buffer during the
// pause could put the node back into the set.
//
// Pure; not thread-safe. Times are those of Heartbeat::sent_ms.
#ifndef LAMPPOST_SERVICES_KV_CORE_FAILOVER_STANDING_H_
#define LAMPPOST_SERVICES_KV_CORE_FAILOVER_STANDING_H_

#include <cstdint>
#include <optional>

#include "services/clock/clock.h"
#include "services/kv/core/failover/heartbeat.h"

namespace lamppost::kv {

class Standing {
 public:
  bool is_member() const { return is_member_; }
  // Whether the peer may have dropped or replaced this node during a pause.
  bool is_in_doubt() const { return resumed_ms_.has_value(); }

  void Lead() {
    is_member_ = true;
    resumed_ms_.reset();
  }
  void Adopt(const Epoch& epoch, const Origin& self) { is_member_ = epoch.Includes(self); }
  void Leave() { is_member_ = false; }
  void Doubt(uint64_t now_ms) { resumed_ms_ = now_ms; }
  // `echo`: from a heartbeat whose state shows that the two nodes still work together. An echo of a heartbeat
  // from before the pause proves nothing, and is ignored.
  void Verify(const Echo& echo) {
    if (resumed_ms_ && echo.sent_ms >= *resumed_ms_) resumed_ms_.reset();
  }

 private:
  bool is_member_ = false;
  std::optional<uint64_t> resumed_ms_;  // Set while in doubt: the end of the latest long pause.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_FAILOVER_STANDING_H_
