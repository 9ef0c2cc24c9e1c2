#include "services/kv/core/replication/parts.h"

#include <algorithm>

namespace lamppost::kv {

void Parts::StartNewIncarnation(const std::string& why) {
  node.StartIncarnation(std::max(node.state().incarnation, members.NewestIncarnation(options.node_id)), why);
  data.AddIncarnation(node.stored_origin());
  if (node.IsDecided()) sender.StartIncarnation();
}

// Starts a new incarnation if a peer has writes of this node's current incarnation that are missing here.
// Otherwise this node could issue the timestamps of those writes again. `known_to_peer`: the peer's counter
// for this incarnation.
void Parts::CompareOwnWrites(uint64_t known_to_peer) {
  if (node.IsDecided() && known_to_peer > data.version_vector().At(node.me()))
    StartNewIncarnation("a peer has writes of the previous incarnation that are missing here");
}

void Parts::BecomeRemoved() {
  if (node.state().removed) return;
  node.BecomeRemoved();
  sender.RestartCatchUps();
}

VersionVector Parts::Finished(const VersionVector& version_vector) const {
  return FinishedEntries(version_vector,
                         [this](const std::string& node_id) { return members.IsRemoved(node_id); });
}

bool Parts::IsFilling() const {
  if (data.IsUndoing()) return true;
  // A new node that has already accepted writes does not look empty, so its `filling` flag may be unset. The
  // first, unfinished catch-up from a peer then shows that its data is incomplete.
  const bool has_part_of_first_copy = data.HasPartiallySynced() && !data.HasCountersOfOthers();
  if (has_part_of_first_copy && !keeps_part_of_first_copy && members.count() > 1) return true;
  return (data.state().filling && members.count() > 1) ||
         (data.IsBehindGcWatermark() && members.OthersMayKnowMore());
}

Readiness Parts::readiness() const {
  if (node.state().removed || node.IsNonmember() || node.IsMisplaced()) return Readiness::kNotAMember;
  if (IsFilling()) return Readiness::kFilling;
  const bool may_lack_all = !node.IsDecided() && data.state().max_write == 0 && members.count() > 1;
  return may_lack_all ? Readiness::kStarting : Readiness::kReady;
}

}  // namespace lamppost::kv
