#include "tests/sim/checks/causes.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"

namespace lamppost::sim {

void DecisionsHaveCauses::OnStarted(NodeIndex node) {
  const uint64_t now_ms = facts().node(node).NodeMs();
  for (NodeIndex other = 0; other < facts().size(); ++other) contacts_[{node, other}] = {now_ms, now_ms};
}

// A node ignores the answers of a member that was removed, or is incompatible.
void DecisionsHaveCauses::OnAnswerTaken(NodeIndex node, NodeIndex from) {
  const auto is_incompatible = [&](const kv::Peer& peer) {
    return peer.node_id() == NodeId(from) && peer.incompatibility();
  };
  if (facts().WasAlwaysMember(from) &&
      std::ranges::none_of(facts().node(node).replicator().peers(), is_incompatible))
    contacts_[{node, from}].arrived_ms = facts().node(node).NodeMs();
}

void DecisionsHaveCauses::CheckGivingUp(NodeIndex node, NodeIndex other, const Contact& contact) {
  const Node& host = facts().node(node);
  const uint64_t silence_ms = host.NodeMs() - contact.answered_ms;
  const std::string decision = absl::StrCat("node ", NodeId(node), " gives ", NodeId(other), " up");
  Compared();
  if (!host.IsDiskShort()) Violated(decision + ", although its disk has room");
  if (silence_ms < Node::kAbsenceMs)
    Violated(absl::StrCat(decision, " only ", silence_ms, " ms after its answer"));
  const Plan& plan = facts().plan();
  const auto has_struck = [this](const Strike& strike) { return 1000 * strike.at_ms <= facts().now_us(); };
  // A node may refuse the first greeting, because it does not know the sender yet.
  const uint64_t exchanges = contact.has_answered ? 1 : 2;
  const bool is_rough =
      plan.RateOf(Rate::kDrop) + plan.RateOf(Rate::kFlip) + plan.RateOf(Rate::kReorder) > 0 ||
      4 * exchanges * (plan.latency_max_us + plan.commit_max_us) >= 1000 * Node::kAbsenceMs;
  if (!plan.IsPair() && !is_rough && std::ranges::none_of(plan.strikes, has_struck))
    Violated(decision + ", although no fault has struck");
}

void DecisionsHaveCauses::OnAttempted(NodeIndex node, const kv::Output&, uint64_t) {
  const Node& host = facts().node(node);
  for (NodeIndex other = 0; other < facts().size(); ++other) {
    Contact& contact = contacts_[{node, other}];
    const bool was_given_up = std::exchange(contact.is_given_up, HasGivenUpNow(host, other));
    if (contact.is_given_up && !was_given_up) CheckGivingUp(node, other, contact);
    if (contact.is_given_up && !facts().MayServeAlone(node))
      Violated(absl::StrCat("node ", NodeId(node), " gives ", NodeId(other), " up without a claim"));
    contact.has_answered |= contact.arrived_ms != contact.answered_ms;
    contact.answered_ms = contact.arrived_ms;
    if (facts().WasAlwaysMember(node) && facts().WasAlwaysMember(other) && !host.HasMember(other))
      Violated(
          absl::StrCat("node ", NodeId(node), " drops the member ", NodeId(other), " without a request"));
  }
  if (host.replicator().local_state().removed && facts().WasAlwaysMember(node))
    Violated(absl::StrCat("node ", NodeId(node), " takes itself for removed without a request"));
  if (!host.replicator().ExpiresEarly()) return;
  Compared();
  if (!facts().ExpiresEarly(node))
    Violated(absl::StrCat("node ", NodeId(node),
                          " does not wait for its members before it removes expired values"));
}

void DecisionsHaveCauses::OnEnd() {
  for (const auto& [nodes, contact] : contacts_) {
    if (contact.is_given_up)
      Violated(
          absl::StrCat("node ", NodeId(nodes.first), " never waits for ", NodeId(nodes.second), " again"));
  }
}

}  // namespace lamppost::sim
