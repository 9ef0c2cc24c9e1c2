#include "tests/sim/checks/members.h"

#include <algorithm>

#include "absl/strings/str_cat.h"
#include "services/kv/core/replication/membership.h"

namespace lamppost::sim {

bool UnreadyNodesDoNotRead::IsUnready(NodeIndex node) const {
  const kv::ReplicatorView& replicator = facts().node(node).replicator();
  if (replicator.local_state().removed) return true;
  // After the removal of its last peer, no further data can come (last_peer_removed_while_filling.plan).
  if (Excused("removed-member", replicator.members().count() == 1)) return false;
  const std::string id = NodeId(node);
  for (const auto& [origin, counter] : replicator.version_vector()) {
    if (origin.node_id != id && counter != 0) return false;
  }
  const Facts::Holding& held = facts().HeldBy(node);
  return std::any_of(held.begin(), held.end(),
                     [&](const auto& entry) { return entry.second.origin.node_id != id; });
}

void UnreadyNodesDoNotRead::OnCommitted(NodeIndex node, const kv::Output&) {
  const bool was_unready = is_unready_[node].back();
  is_unready_[node].push_back(IsUnready(node));
  if (!was_unready || !is_unready_[node].back()) return;
  for (const Timestamp& version : facts().IssuedBy(node)) {
    for (const Write::Change& change : facts().Find(version)->changes) {
      if (!change.operation) continue;
      Compared();
      const kv::Operation& operation = *change.operation;
      if (operation.Is<kv::action::Put, kv::action::Delete>() &&
          operation.condition.kind == kv::WriteCondition::Kind::kNone)
        continue;
      Violated(absl::StrCat(ToString(version), " reads ", change.key, ", although its node is not ready"));
    }
  }
}

void UnreadyNodesDoNotRead::OnRead(NodeIndex node, const Request&, const Reply& reply) {
  // The clients of a pair read the committed data.
  if (!(facts().plan().IsPair() ? is_unready_[node].back() : is_unready_[node].front())) return;
  Compared();
  if (reply.status.ok())
    Violated(absl::StrCat("node ", NodeId(node), " answers a read, although it is not ready"));
}

bool RemovedMembersAreRejected::IsBarred(NodeIndex node, const kv::SyncMessage& message) const {
  const auto it = barred_[node].find(message.clock.origin.node_id);
  if (it == barred_[node].end()) return false;
  return it->second.state == kv::MemberState::kRemoved || kv::IsBarred(it->second, message.birth);
}

void RemovedMembersAreRejected::OnReceived(NodeIndex node, const Packet& packet, uint64_t) {
  if (packet.IsAnswer()) return;
  const auto& message = std::get<kv::SyncMessage>(packet.body);
  bool& acceptable = waiting_[{node, packet.link}];
  // The group in progress may be adding the sender again.
  const kv::MemberRecord* record =
      facts().node(node).replicator().members().RecordOf(message.clock.origin.node_id);
  const bool is_member =
      record != nullptr && record->state == kv::MemberState::kMember && !kv::IsBarred(*record, message.birth);
  acceptable |= is_member || !IsBarred(node, message);
}

void RemovedMembersAreRejected::OnStopped(NodeIndex node, Loss, size_t) {
  waiting_.erase(waiting_.lower_bound({node, 0}), waiting_.lower_bound({node + 1, 0}));
}

// The membership records of this group apply from the next group on.
void RemovedMembersAreRejected::OnCommitted(NodeIndex node, const kv::Output& output) {
  for (const kv::OutgoingAnswer& outgoing : output.answers) {
    const auto it = waiting_.find({node, outgoing.link});
    if (it == waiting_.end()) continue;
    if (!it->second) {
      Compared();
      if (outgoing.answer.refusal == kv::Refusal::kNone) {
        Violated(absl::StrCat("node ", NodeId(node), " accepts a message from a removed node on link ",
                              outgoing.link));
      }
    }
  }
  for (const kv::OutgoingAnswer& outgoing : output.answers) waiting_.erase({node, outgoing.link});
  for (const auto& [node_id, recorded] : facts().node(node).replicator().members().records()) {
    barred_[node][node_id] = recorded.record;
  }
}

}  // namespace lamppost::sim
