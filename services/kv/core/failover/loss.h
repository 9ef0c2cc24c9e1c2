// Finds out whether acknowledged writes have gone with a lost store. A pair that knows of such a loss does
// not serve until an operator accepts it (Failover::Force).
//
// A store is *new* until it has served or has been in sync. Two stores that are not new have all acknowledged
// writes between them, because a store gets in sync only while no loss is pending. So the question arises
// only beside a new store, which has taken the place of a lost one. A new store is *blank* unless it began
// with data. If both are blank, only the witness can tell whether they are the first ones at their addresses.
//
// Pure.
#ifndef LAMPPOST_SERVICES_KV_CORE_FAILOVER_LOSS_H_
#define LAMPPOST_SERVICES_KV_CORE_FAILOVER_LOSS_H_

#include "services/kv/core/failover/epoch_record.h"
#include "services/kv/core/failover/failure_detector.h"
#include "services/kv/core/failover/heartbeat.h"
#include "services/kv/core/failover/witness.h"
#include "services/kv/core/replication/replicator.h"

namespace lamppost::kv {

// What one node knows.
struct LossEvidence {
  const Replicator& replicator;
  const ElectionState& state;
  const EpochRecord& record;
  const FailureDetector& detector;
  const Witness* witness;  // May be null.
};

// Returns what this node's store lacks, and the new store of its peer cannot bring back.
// REQUIRES: the latest heartbeat of the peer says that its store is new.
Loss FindLossBesideNewStore(const LossEvidence& evidence);

// Whether the operator has to force this node rather than its peer. peer: its latest heartbeat.
// REQUIRES: one of the two has found a loss.
bool IsNodeToForce(const Origin& self, const ElectionState& own, const Heartbeat& peer);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_FAILOVER_LOSS_H_
