#include "services/kv/core/replication/replicator_view.h"

#include <algorithm>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/reasons.h"

namespace lamppost::kv {

uint64_t ReplicatorView::StartDelayMs(uint64_t unix_us) const {
  const uint64_t counter = parts_.node.clock()->now();
  if (!IsHybridCounter(counter) || counter <= unix_us) return 0;
  return std::min(counter - unix_us, LamportClock::kBlock) / 1000 + 1;
}

// Readiness alone is not enough, because a node with a new, empty disk is ready while it reaches no peer.
// Such a node is recognized by its version vector, which has no entry for the member.
absl::Status ReplicatorView::CheckCanFill(const Identity& member) const {
  if (member.cluster != options().cluster)
    return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kClusterMismatch,
                     absl::StrCat("it belongs to cluster ", options().cluster));
  if (!members().IsKnown(member.node_id) || members().IsRemoved(member.node_id) ||
      version_vector().NewestIncarnation(member.node_id) == 0)
    return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kMemberUnknown,
                     "it has never received the caller's data, or has removed it");
  return CheckReady(readiness());
}

bool ReplicatorView::Converged() const {
  for (const Peer& peer : peers()) {
    if (peer.is_retired()) continue;
    if (!peer.link().IsReplicating() ||
        parts_.group.now_ms - peer.last_answer_ms() > options().answer_fresh_ms)
      return false;
    if (!Agree(peer.report().version_vector, version_vector()) ||
        peer.report().content_hash != data_state().hash.Total())
      return false;
  }
  return IsIncarnationDecided();
}

std::optional<VersionVector> ReplicatorView::ClusterWriteBound() const {
  if (!IsIncarnationDecided() || IsFilling()) return std::nullopt;
  VersionVector cluster_write_bound = version_vector();
  cluster_write_bound.Raise(me(), UINT64_MAX);
  for (const Peer& peer : peers()) {
    if (peer.is_retired()) continue;
    const bool is_known =
        members().IsAnswering(peer) && peer.link().state() != LinkState::kRefused && peer.incarnation() != 0;
    if (!is_known) return std::nullopt;
    cluster_write_bound.RaiseAll(peer.Known());
    cluster_write_bound.Raise(peer.origin(), UINT64_MAX);
  }
  return cluster_write_bound;
}

}  // namespace lamppost::kv
