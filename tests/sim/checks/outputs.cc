#include "tests/sim/checks/outputs.h"

#include <algorithm>

#include "absl/strings/str_cat.h"

namespace lamppost::sim {

void OutputsAreDurable::OnCommitted(NodeIndex node, const kv::Output& output) {
  if (output.batch.empty()) return;
  const kv::ReplicatorView& replicator = facts().node(node).replicator();
  states_[node].push_back({facts().node(node).disk().FsyncMark(), replicator.local_state().clock_limit,
                           replicator.local_state().incarnation, replicator.version_vector()});
  states_[node].back().writes.RaiseAll(replicator.data_state().received);
}

void OutputsAreDurable::OnFsynced(NodeIndex node) {
  std::deque<State>& states = states_[node];
  while (states.size() > 1 && facts().node(node).disk().IsFsyncedUpTo(states[1].fsync_mark))
    states.pop_front();
}

void OutputsAreDurable::CheckClock(NodeIndex node, const Timestamp& shown) {
  Compared();
  const State& durable = states_[node].front();
  if (shown.counter > durable.clock_limit) {
    Violated(absl::StrCat("node ", NodeId(node), " shows the counter ", shown.counter,
                          ", but its durable reservation ends at ", durable.clock_limit));
  }
  CheckIncarnation(node, shown);
}

void OutputsAreDurable::CheckIncarnation(NodeIndex node, const Timestamp& shown) {
  if (shown.origin.incarnation > states_[node].front().incarnation && shown.origin.node_id == NodeId(node))
    Violated(absl::StrCat("node ", NodeId(node), " shows an incarnation that it has not fsynced"));
}

void OutputsAreDurable::CheckWrites(NodeIndex node, const kv::VersionVector& shown) {
  const kv::VersionVector& durable = states_[node].front().writes;
  if (shown.IsCoveredBy(durable) || Excused("interval", facts().plan().durability != kv::Durability::kSync))
    return;
  Violated(absl::StrCat("node ", NodeId(node), " shows the writes {", ToString(shown),
                        "}, but has fsynced only {", ToString(durable), "}"));
}

void OutputsAreDurable::OnReleased(NodeIndex node) {
  CheckWrites(node, facts().node(node).view().last_writes);
}

// A primary and its in-sync replica fsync at the same time, and the check "durable" judges the replies.
void OutputsAreDurable::OnSent(const Packet& packet) {
  const Node& sender = facts().node(packet.from);
  const bool is_in_sync = facts().plan().IsPair() && sender.state().epoch.in_sync.size() == 2;
  const bool is_primary = is_in_sync && sender.state().epoch.primary.node_id == NodeId(packet.from);
  if (is_primary && !packet.IsAnswer()) return CheckIncarnation(packet.from, packet.clock());
  // A replica does not let its primary wait for a reservation.
  const bool may_be_to_primary = facts().plan().IsPair() && packet.IsAnswer();
  may_be_to_primary ? CheckIncarnation(packet.from, packet.clock()) : CheckClock(packet.from, packet.clock());
  if (packet.IsAnswer())
    return CheckWrites(packet.from, std::get<kv::SyncAnswer>(packet.body).version_vector);
  const auto& message = std::get<kv::SyncMessage>(packet.body);
  // A Sync with early tombstones only repeats the version vector of its receiver.
  kv::VersionVector shown = message.to == message.from ? kv::VersionVector() : message.to;
  for (const kv::KeyedVersion& entry : kv::EntriesOf(message))
    shown.Raise(entry.version.timestamp.origin, entry.version.timestamp.counter);
  CheckWrites(packet.from, shown);
}

// The session covers the version that the client has written or read.
void OutputsAreDurable::OnReply(NodeIndex node, const Request& request, const Reply& reply) {
  if (request.is_redis) return;
  CheckClock(node, {std::max(reply.clock, reply.session.Max()), reply.written.version.origin});
  CheckWrites(node, reply.session);
}

}  // namespace lamppost::sim
