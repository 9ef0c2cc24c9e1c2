// Finds out whether acknowledged writes have gone with a lost store. A pair that knows of such a loss does
// not serve until an operator accepts it (Failover::Force).
//
// Suppose that A serves alone, loses its disk, and starts empty. B then lacks acknowledged writes. Such a
// loss always involves a *new* store, which has neither served nor been in sync, because a store gets in sync
// only while no loss is pending. A new store is *blank* unless it began with data. If both stores are blank,
// only the witness can tell whether an earlier pair has served at their addresses.
//
// Pure.
#ifndef LAMPPOST_SERVICES_KV_CORE_FAILOVER_LOSS_H_
#define LAMPPOST_SERVICES_KV_CORE_FAILOVER_LOSS_H_

#include "services/kv/core/failover/epoch_record.h"
#include "services/kv/core/failover/failure_detector.h"
#include "services/kv/core/failover/heartbeat.h"
#include "services/kv/core/failover/witness.h"
#include "services/kv/core/replication/replicator_view.h"

namespace lamppost::kv {

// The knowledge of one node.
struct LossEvidence {
  const ReplicatorView& replicator;
  const ElectionState& state;
  const EpochRecord& record;
  const FailureDetector& detector;
  const Witness* witness;  // May be null.
};

// Returns the kind of acknowledged writes that neither this store nor the peer's new one has.
// REQUIRES: the latest heartbeat of the peer says that its store is new.
Loss FindLossBesideNewStore(const LossEvidence& evidence);

// Whether the operator has to force this node rather than its peer. peer: its latest heartbeat.
// REQUIRES: one of the two has found a loss.
bool IsNodeToForce(const Origin& self, const ElectionState& own, const Heartbeat& peer);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_FAILOVER_LOSS_H_
