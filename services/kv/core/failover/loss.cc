#include "services/kv/core/failover/loss.h"

#include <optional>
#include <string>
#include <tuple>
#include <vector>

#include "absl/algorithm/container.h"

namespace lamppost::kv {
namespace {

// Whether the node has a part of a catch-up that the peer cannot complete, and that neither has accepted.
bool HasOrphanedParts(const LossEvidence& evidence) {
  const Heartbeat& peer = evidence.detector.latest();
  VersionVector settled = evidence.replica.version_vector();
  settled.RaiseAll(evidence.record.accepted_parts);
  settled.RaiseAll(peer.accepted_parts);
  // A heartbeat can be older than the parts, so the answers to Syncs count, too.
  for (const Peer& member : evidence.replica.peers()) {
    if (member.is_retired()) continue;
    settled.RaiseAll(member.report().version_vector);
    settled.Raise(member.origin(), UINT64_MAX);
  }
  settled.Raise(peer.sender, UINT64_MAX);
  return !evidence.replica.data_state().received.IsCoveredBy(settled);
}

// Whether the node's latest news is that an earlier store of the peer has served without it.
bool WasDropped(const LossEvidence& evidence) {
  const Epoch& epoch = evidence.state.epoch;
  const auto is_self = [&](const Origin& node) { return node.node_id == evidence.replica.options().node_id; };
  return epoch.number > 0 && epoch.primary != evidence.detector.latest().sender &&
         absl::c_none_of(epoch.in_sync, is_self);
}

// A witness gets its record once the pair is in sync. So none is missing for a new store, or for a single
// node that has restarted to get a peer and a witness. The first epoch of a primary has its fence as number.
bool MayHaveHadRecord(const ElectionState& state) {
  const bool has_had_replica = state.role == Role::kPrimary && state.epoch.number > state.fence;
  return !state.is_store_new && (state.epoch.in_sync.size() > 1 || has_had_replica);
}

}  // namespace

// The first row that applies decides:
//
// | the node                                          | lacks                                     |
// | has stored a loss that its peer does not report   | the same                                  |
// | is not in sync, and has orphaned parts            | the rest of that Sync                     |
// | has not read the record since the peer's start    | an unknown amount; but see below          |
// | finds its id in the record, and is not new itself | nothing, even if its store has a new name |
// | finds any other names in the record               | the writes of the peer's earlier store    |
// | has no record, and knows that it was dropped      | the same                                  |
// | has a witness that has lost the record            | an unknown amount                         |
// | otherwise                                         | nothing                                   |
//
// Two new stores are usually a new pair, so they do not wait for a witness that fails to answer.
Loss FindLossBesideNewStore(const LossEvidence& evidence) {
  const ElectionState& state = evidence.state;
  const bool is_loss_of_peer =
      state.loss == Loss::kNone && evidence.detector.latest().state.loss != Loss::kNone;
  if (evidence.record.loss != Loss::kNone && !is_loss_of_peer) return evidence.record.loss;
  if (!state.is_in_sync && HasOrphanedParts(evidence)) return Loss::kRestOfSync;
  if (const Witness* const witness = evidence.witness) {
    const std::optional<std::vector<std::string>> named = witness->NamedSinceStartOfPeer();
    if (!named && !(state.is_store_new && witness->has_failed())) return Loss::kUnknown;
    if (named && !named->empty()) {
      const bool is_named = absl::c_linear_search(*named, evidence.replica.options().node_id);
      return is_named && !state.is_store_new ? Loss::kNone : Loss::kWritesOfPeer;
    }
  }
  if (WasDropped(evidence)) return Loss::kWritesOfPeer;
  return evidence.witness != nullptr && MayHaveHadRecord(state) ? Loss::kUnknown : Loss::kNone;
}

// The node that has found the loss has the data that is left. A new store can only have a copy of it.
bool IsNodeToForce(const Origin& self, const ElectionState& own, const Heartbeat& peer) {
  const auto rank = [](const ElectionState& state) {
    return std::make_tuple(state.loss != Loss::kNone, !state.is_store_new);
  };
  return rank(own) > rank(peer.state) ||
         (rank(own) == rank(peer.state) && self.node_id < peer.sender.node_id);
}

}  // namespace lamppost::kv
