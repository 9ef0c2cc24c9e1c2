// Decides what can no longer be amended, so that expired values and tombstones may be removed.
//
// That all members have a version is not enough: a member may have amended the key before it received the
// version, or extended an expiry before it passed, and that write may still be on its way. So the members'
// reports count only once this node has every write that the members had when they reported. This is causal
// stability (C. Baquero et al., "Making Operation-based CRDTs Operation-based", DAIS 2014), extended to the
// members' wall clocks. Members that this node has given up do not count.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_HORIZON_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_HORIZON_H_

#include <cstdint>
#include <optional>
#include <vector>

#include "services/kv/core/replication/peer.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {

// Every write that this node still lacks was made after its writer had reached both numbers.
struct Horizon {
  uint64_t stable = 0;   // All members have all writes up to this counter.
  uint64_t unix_ms = 0;  // The wall clocks of all members have passed this time.
};

class HorizonTracker {
 public:
  // Takes the peers' latest reports, and returns the present horizon. own: Membership::StableAmongAwaited and
  // this node's wall clock. version_vector: this node's. Use a new tracker once a peer counts again.
  Horizon Advance(const Horizon& own, const VersionVector& version_vector, const std::vector<Peer>& peers);

 private:
  struct Candidate {
    Horizon horizon;
    VersionVector writes;  // The writes of all members when they reported it.
  };

  Horizon reached_;
  // Under load, this node never has all writes of the latest reports. So it waits for those of one moment.
  std::optional<Candidate> candidate_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_HORIZON_H_
