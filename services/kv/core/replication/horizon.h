// Computes the *horizon*: the counter and the wall-clock time before which no unknown amendment (such as an
// increment or a change of an expiry) can still arrive. Expired values and tombstones before the horizon may
// be removed.
//
// It is not enough that all members have a version. A member may have amended the key before it received that
// version, or may have extended an expiry at the last moment, and that amendment may still be in flight. So
// the members' reports count only once this node has every write that the members had when they reported.
// This is causal stability (C. Baquero et al., "Making Operation-based CRDTs Operation-based", DAIS 2014),
// extended to the members' wall clocks. Absent members for which this node has stopped waiting are ignored.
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

// Every write that this node is still missing was made after its writer had passed both of these values.
struct Horizon {
  uint64_t stable = 0;   // All members have all writes up to this counter.
  uint64_t unix_ms = 0;  // The wall clocks of all members have passed this time.
};

class HorizonTracker {
 public:
  // Returns the current horizon, given the peers' latest reports. `own` has Membership::StableAmongAwaited
  // and this node's wall clock, and `version_vector` is this node's. When the node starts waiting for an
  // absent peer again, the caller must use a new tracker.
  Horizon Advance(const Horizon& own, const VersionVector& version_vector, const std::vector<Peer>& peers);

 private:
  struct Candidate {
    Horizon horizon;
    VersionVector writes;  // The writes that the members had when they reported this horizon.
  };

  Horizon reached_;
  // The next horizon, which takes effect once this node has its `writes`. Under load, this node never has all
  // writes of the very latest reports, so the candidate stays fixed until its `writes` have arrived, instead
  // of following each new report.
  std::optional<Candidate> candidate_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_HORIZON_H_
