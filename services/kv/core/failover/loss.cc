#include "services/kv/core/failover/loss.h"

#include <optional>
#include <string>
#include <tuple>
#include <vector>

#include "absl/algorithm/container.h"

namespace lamppost::kv {
namespace {

// Suppose that a catch-up is interrupted, and that its sender loses its disk. The received parts are then
// *orphaned*. Returns whether the node has such parts that neither it nor its peer has accepted as data.
bool HasOrphanedParts(const LossEvidence& evidence) {
  const Heartbeat& peer = evidence.detector.latest();
  VersionVector settled = evidence.replicator.version_vector();
  settled.RaiseAll(evidence.record.accepted_parts);
  settled.RaiseAll(peer.accepted_parts);
  // The latest heartbeat can be older than the parts, so the peer's answers to Syncs count, too.
  for (const Peer& member : evidence.replicator.peers()) {
    if (member.is_retired()) continue;
    settled.RaiseAll(member.report().version_vector);
    settled.Raise(member.origin(), UINT64_MAX);
  }
  settled.Raise(peer.sender, UINT64_MAX);
  return !evidence.replicator.data_state().received.IsCoveredBy(settled);
}

// Whether the node's latest epoch shows that an earlier store of the peer has served without it.
bool WasDropped(const LossEvidence& evidence) {
  const Epoch& epoch = evidence.state.epoch;
  const auto is_self = [&](const Origin& node) {
    return node.node_id == evidence.replicator.options().node_id;
  };
  return epoch.number > 0 && epoch.primary != evidence.detector.latest().sender &&
         absl::c_none_of(epoch.in_sync, is_self);
}

// Whether the peer's lost store may have got a claim after the two were last in sync. That is impossible if
// this node has had the latest claim, as has a single node that later gets a peer and a witness.
bool MayPeerHaveClaimed(const LossEvidence& evidence) {
  return !evidence.state.is_store_new && !evidence.record.has_claimed_last;
}

// Returns the loss that an earlier step or process has stored, unless it is the peer's loss or has ended. A
// loss of both stores ends when an operator gives one of the nodes data.
Loss StoredLoss(const LossEvidence& evidence, bool are_both_blank) {
  const Loss stored = evidence.record.loss;
  if (stored == Loss::kBothStores) return are_both_blank ? stored : Loss::kNone;
  const bool is_loss_of_peer =
      evidence.state.loss == Loss::kNone && evidence.detector.latest().state.loss != Loss::kNone;
  return is_loss_of_peer ? Loss::kNone : stored;
}

}  // namespace

// The first row that applies decides:
//
// | this node                                         | lacks                                     |
// | has stored a loss that its peer does not report   | those writes, unless that loss has ended  |
// | is not in sync, and has orphaned parts            | the rest of that Sync                     |
// | has seen its peer run without the witness         | the writes of the peer's earlier store    |
// | has not read the record since the peer's start    | an unknown amount; but see below          |
// | finds its id in the record, and is not new itself | nothing, even if its store has a new name |
// | finds any other names in the record               | the writes of the peer's earlier store    |
// | is blank like its peer, but they are registered   | the writes of both earlier stores         |
// | has no record, and knows that it was dropped      | the writes of the peer's earlier store    |
// | has a witness that has lost the record            | an unknown amount                         |
// | otherwise                                         | nothing                                   |
//
// Two new stores are usually a new pair, so they do not wait for a witness that fails to answer.
Loss FindLossBesideNewStore(const LossEvidence& evidence) {
  const ElectionState& state = evidence.state;
  const bool are_both_blank = state.is_store_blank && evidence.detector.latest().state.is_store_blank;
  if (const Loss stored = StoredLoss(evidence, are_both_blank); stored != Loss::kNone) return stored;
  if (!state.is_in_sync && HasOrphanedParts(evidence)) return Loss::kRestOfSync;
  if (const Witness* const witness = evidence.witness) {
    if (evidence.record.yields_to_peer && MayPeerHaveClaimed(evidence)) return Loss::kWritesOfPeer;
    const std::optional<std::vector<std::string>> named = witness->NamedSinceStartOfPeer();
    if (!named && !(state.is_store_new && witness->has_failed())) return Loss::kUnknown;
    if (named && !named->empty()) {
      const bool is_named = absl::c_linear_search(*named, evidence.replicator.options().node_id);
      return is_named && !state.is_store_new ? Loss::kNone : Loss::kWritesOfPeer;
    }
    if (named && are_both_blank && witness->is_registered()) return Loss::kBothStores;
  }
  if (WasDropped(evidence)) return Loss::kWritesOfPeer;
  return evidence.witness != nullptr && MayPeerHaveClaimed(evidence) ? Loss::kUnknown : Loss::kNone;
}

// The node to force is the one that has found the loss, because it has the remaining data. Two blank stores
// find their loss one after the other. The answer must not change in between, so the lower id decides there.
bool IsNodeToForce(const Origin& self, const ElectionState& own, const Heartbeat& peer) {
  const bool has_lower_id = self.node_id < peer.sender.node_id;
  if (own.loss == Loss::kBothStores || peer.state.loss == Loss::kBothStores) return has_lower_id;
  const auto rank = [](const ElectionState& state) {
    return std::make_tuple(state.loss != Loss::kNone, !state.is_store_new);
  };
  return rank(own) > rank(peer.state) || (rank(own) == rank(peer.state) && has_lower_id);
}

}  // namespace lamppost::kv
