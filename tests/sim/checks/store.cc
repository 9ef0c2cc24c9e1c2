#include "tests/sim/checks/store.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"

namespace lamppost::sim {
namespace {

// Returns the first write of an origin with a counter above this one.
Facts::Writes::const_iterator After(const Facts::Writes& writes, uint64_t counter) {
  return std::upper_bound(
      writes.begin(), writes.end(), counter,
      [](uint64_t bound, const std::unique_ptr<Write>& write) { return bound < write->timestamp.counter; });
}

// Suppose that C has given D up, and has collected a deletion. While D receives the full Sync of C, it loses
// that key before it gets C's GC watermark. So does a third node that gets D's data meanwhile.
bool IsDeletedEarly(const Facts& facts, const std::string& key, const Timestamp& version) {
  return facts.Excused("given-up", facts.WasDroppedEarly(key) && facts.IsCollected(key, version));
}

}  // namespace

void VersionVectorInvariant::OnCommitted(NodeIndex node, const kv::Output&) {
  const kv::VersionVector& version_vector = facts().node(node).replicator().version_vector();
  kv::VersionVector& checked = checked_[node];
  facts().ForEachWrite(checked, version_vector, [&](const Write& write) {
    if (!facts().MustBeKept(write)) return;
    for (const Write::Change& change : write.changes) {
      Compared();
      if (facts().Holds(node, change.key, write.timestamp)) continue;
      if (facts().IsCollectedBy(node, change.key, write.timestamp)) continue;
      if (facts().IsRotten(change.key) || IsDeletedEarly(facts(), change.key, write.timestamp)) continue;
      Violated(absl::StrCat("node ", NodeId(node), " covers ", ToString(write.timestamp), " of ", change.key,
                            " but has neither this nor a higher version"));
    }
  });
  checked = version_vector;
}

void AcknowledgedWritesSurvive::OnStarted(NodeIndex node) {
  Compared();
  if (facts().missing().empty() || Excused("interval", facts().plan().durability != kv::Durability::kSync))
    return;
  Violated(absl::StrCat("node ", NodeId(node), " has lost its released version of ",
                        facts().missing().front(), " in a restart"));
}

void AcknowledgedWritesSurvive::OnEnd() {
  for (const auto& [origin, writes] : facts().writes()) {
    for (const std::unique_ptr<Write>& write : writes) {
      if (!facts().MustBeKept(*write)) continue;
      for (const Write::Change& change : write->changes) {
        for (NodeIndex node = 0; node < facts().size(); ++node) {
          Compared();
          if (facts().Holds(node, change.key, write->timestamp)) continue;
          if (facts().IsCollectedBy(node, change.key, write->timestamp)) continue;
          // A node that lost the version without a trace may have sent a full Sync, so the others have
          // deleted it, too.
          if (facts().IsRotten(change.key)) continue;
          if (facts().AnyDiskLost() && IsDeletedEarly(facts(), change.key, write->timestamp)) continue;
          Violated(absl::StrCat("write ", ToString(write->timestamp), " of ", change.key, " is lost at node ",
                                NodeId(node)));
        }
      }
    }
  }
}

void BatchesAreWhole::OnStarted(NodeIndex node) {
  for (const auto& [key, version] : facts().HeldBy(node)) unchecked_[node].insert(key);
}

void BatchesAreWhole::OnCommitted(NodeIndex node, const kv::Output&) {
  for (const Facts::Stored& stored : facts().stored()) {
    unchecked_[node].insert(stored.key);
    const Write* const batch = facts().Find(stored.version.timestamp);
    if (batch == nullptr || batch->internal) continue;
    const kv::Arrival::Way way = stored.version.arrival.way;
    const bool is_covered = facts().node(node).replicator().version_vector().Covers(batch->timestamp);
    const bool is_early_tombstone = way == kv::Arrival::Way::kLive && stored.version.IsTombstone();
    if (!is_covered && (is_early_tombstone || way == kv::Arrival::Way::kRepair))
      sent_key_by_key_.insert(batch->timestamp);
    if (way != kv::Arrival::Way::kFull) continue;
    for (const std::string& key : MissingKeys(node, *batch)) split_at_[{batch->timestamp, key}].insert(node);
  }
  if (facts().node(node).replicator().readiness() != kv::Readiness::kReady) return;
  for (const std::string& key : std::exchange(unchecked_[node], {})) {
    const auto held = facts().HeldBy(node).find(key);
    const Write* const write = held == facts().HeldBy(node).end() ? nullptr : facts().Find(held->second);
    if (write != nullptr && write->changes.size() > 1 && !write->internal && !write->undone)
      CheckBatch(node, *write);
  }
}

std::vector<std::string> BatchesAreWhole::MissingKeys(NodeIndex node, const Write& batch) const {
  std::vector<std::string> keys;
  for (const Write::Change& change : batch.changes) {
    const std::string& key = change.key;
    if (facts().Holds(node, key, batch.timestamp) || facts().IsRotten(key)) continue;
    if (IsDeletedEarly(facts(), key, batch.timestamp)) continue;
    if (!facts().IsCollectedBy(node, key, batch.timestamp)) keys.push_back(key);
  }
  return keys;
}

void BatchesAreWhole::CheckBatch(NodeIndex node, const Write& batch) {
  Compared();
  const bool is_covered = facts().node(node).replicator().version_vector().Covers(batch.timestamp);
  const auto is_higher = [&](const Write* other) { return batch.timestamp < other->timestamp; };
  for (const std::string& key : MissingKeys(node, batch)) {
    const std::set<NodeIndex>& split_at = split_at_[{batch.timestamp, key}];
    const bool is_out_of_reach = batch.gone || !facts().node(node).HasMember(batch.coordinator);
    const bool was_split = split_at.size() > (is_out_of_reach ? 0 : split_at.count(node)) ||
                           sent_key_by_key_.contains(batch.timestamp);
    if (Excused("split-batch",
                !is_covered && (was_split || std::ranges::any_of(facts().changes().at(key), is_higher))))
      continue;
    Violated(absl::StrCat("node ", NodeId(node), " shows the batch ", ToString(batch.timestamp), " without ",
                          key));
  }
}

void DeletedKeysStayDeleted::OnCommitted(NodeIndex node, const kv::Output&) {
  const kv::ReplicatorView& replicator = facts().node(node).replicator();
  const kv::VersionVector earlier_watermark =
      std::exchange(gc_watermarks_[node], replicator.state().gc_watermark);
  for (const Facts::Stored& stored : facts().stored()) {
    Compared();
    const Timestamp& version = stored.version.timestamp;
    if (stored.previous && version < *stored.previous && !facts().IsUndone(*stored.previous) &&
        !facts().IsCollected(stored.key, *stored.previous)) {
      Violated(absl::StrCat("node ", NodeId(node), " replaces ", ToString(*stored.previous), " of ",
                            stored.key, " with the lower version ", ToString(version)));
    }
    const Write* const deletion = facts().CollectedAfter(stored.key, version, node);
    if (deletion == nullptr) continue;
    // Later in the same group, a full Sync has begun. It has yet to reach the key.
    if (!earlier_watermark.Covers(deletion->timestamp) &&
        !replicator.version_vector().Covers(deletion->timestamp))
      continue;
    Violated(absl::StrCat("node ", NodeId(node), " stores ", ToString(version), " of ", stored.key,
                          " again, although it has collected the later deletion ",
                          ToString(deletion->timestamp)));
  }
  for (const Facts::Removed& removed : facts().removed()) {
    Compared();
    // If a disk has lost a version without a trace, its node's full Sync reports the version as deleted.
    if (removed.was_collected || facts().IsRotten(removed.key) || facts().IsUndone(removed.version)) continue;
    // Only the model can tell whether a header has ended an element.
    if (!removed.is_tombstone && kv::IsElementKey(removed.key) && facts().HasOrphan(removed.key)) continue;
    if (!removed.is_tombstone) {
      Violated(absl::StrCat("node ", NodeId(node), " removes ", ToString(removed.version), " of ",
                            removed.key, ", although no node has collected a deletion of it"));
      continue;
    }
    CheckStable(node, removed);
  }
}

// Whether the node has to wait for the other one before it collects tombstones. A member that was added later
// in the same group has not answered yet, and does not count.
bool DeletedKeysStayDeleted::WaitsFor(NodeIndex node, NodeIndex other) const {
  if (facts().WasAlwaysMember(node) && facts().WasAlwaysMember(other)) return true;
  const std::vector<kv::Peer>& peers = facts().node(node).replicator().peers();
  return std::any_of(peers.begin(), peers.end(), [&](const kv::Peer& peer) {
    return !peer.is_retired() && peer.has_answered() && peer.node_id() == NodeId(other);
  });
}

// The first node to collect a tombstone may do so only once it is on stable storage everywhere. Nodes that
// have lost their disk or were given up do not count, because they get a full Sync.
void DeletedKeysStayDeleted::CheckStable(NodeIndex node, const Facts::Removed& removed) {
  for (NodeIndex other = 0; other < facts().size(); ++other) {
    if (other == node || Excused("lost-disk", facts().DiskLost(other)) ||
        Excused("orphan", !WaitsFor(node, other)) ||
        Excused("given-up", facts().HasGivenUp(node, other, removed.version.counter)))
      continue;
    Compared();
    const auto held = facts().DurablyHeldBy(other).find(removed.key);
    if (held != facts().DurablyHeldBy(other).end() && !(held->second < removed.version)) continue;
    Violated(absl::StrCat(
        "node ", NodeId(node), " collects the tombstone ", ToString(removed.version), " of ", removed.key,
        ", which node ", NodeId(other), " does not have on stable storage",
        held == facts().DurablyHeldBy(other).end() ? "" : absl::StrCat(": it has ", ToString(held->second))));
  }
}

void DeletedKeysStayDeleted::OnEnd() {
  for (NodeIndex node = 0; node < facts().size(); ++node) {
    for (const auto& [key, timestamp] : facts().HeldBy(node)) {
      Compared();
      const Write* write = facts().Find(timestamp);
      if (write == nullptr || write->Find(key) == nullptr) {
        Violated(absl::StrCat("node ", NodeId(node), " holds ", ToString(timestamp), " of ", key,
                              ", but no such write exists"));
        continue;
      }
      const Write* const deletion = facts().CollectedAfter(key, timestamp, std::nullopt);
      if (deletion == nullptr) continue;
      Violated(absl::StrCat("at the end node ", NodeId(node), " holds ", ToString(timestamp), " of ", key,
                            ", although the later deletion ", ToString(deletion->timestamp),
                            " was collected"));
    }
  }
}

void StoredValuesWereWritten::OnCommitted(NodeIndex node, const kv::Output&) {
  for (const Facts::Stored& stored : facts().stored()) {
    Compared();
    const Write* write = facts().Find(stored.version.timestamp);
    const Write::Change* change = write == nullptr ? nullptr : write->Find(stored.key);
    if (change == nullptr) {
      Violated(absl::StrCat("node ", NodeId(node), " stores ", ToString(stored.version.timestamp), " of ",
                            stored.key, ", but no such write exists"));
    } else if (!(change->value == stored.version.value) ||
               change->expires_unix_ms != stored.version.expires_unix_ms) {
      Violated(absl::StrCat("node ", NodeId(node), " stores ",
                            model::ToString({stored.version.value, stored.version.expires_unix_ms}), " as ",
                            ToString(stored.version.timestamp), " of ", stored.key, ", but its writer wrote ",
                            model::ToString({change->value, change->expires_unix_ms})));
    }
  }
}

void ReadValuesWereWritten::OnRead(NodeIndex node, const Request&, const Reply& reply) {
  for (const history::Item& item : reply.items) {
    Compared();
    const Write* write = facts().Find(item.version);
    const Write::Change* change = write == nullptr ? nullptr : write->Find(item.key);
    const bool same = change != nullptr && item.value.has_value() == change->value.has_value() &&
                      (!item.value || *item.value == kv::ToString(*change->value));
    if (same) continue;
    Violated(absl::StrCat("a read of ", item.key, " at node ", NodeId(node), " returns ",
                          item.value.value_or("nothing"), " as ", ToString(item.version),
                          ", but no client has written that"));
  }
}

void NothingDependsOnAFailedCommit::OnCommitFailed(NodeIndex node, const kv::Output&) {
  Compared();
  if (facts().node(node).disk().batches_rejected() == 0) return;
  Violated(absl::StrCat("node ", NodeId(node), " has built a batch that violates the rules of the store"));
}

void NothingDependsOnAFailedCommit::OnSentAfterFailure(NodeIndex node) {
  Violated(absl::StrCat("node ", NodeId(node), " continues although its disk has rejected a batch"));
}

// A new process takes all of its data for durable, and fsyncs that data before it serves.
void StableIsDurableEverywhere::OnCommitted(NodeIndex node, const kv::Output&) {
  if (!facts().node(node).IsServing() || Excused("lost-disk", facts().AnyDiskLost())) return;
  const uint64_t stable = facts().node(node).replicator().members().Stable();
  const uint64_t from = std::exchange(checked_[node], std::max(checked_[node], stable));
  if (stable <= from) return;
  for (const auto& [origin, writes] : facts().writes()) {
    for (auto it = After(writes, from); it != writes.end() && (*it)->timestamp.counter <= stable; ++it) {
      const Write& write = **it;
      if (!facts().MustBeKept(write)) continue;
      if (Excused("removed-member", !facts().node(node).HasMember(write.coordinator))) continue;
      for (const Write::Change& change : write.changes) {
        for (NodeIndex other = 0; other < facts().size(); ++other) {
          if (!facts().node(node).HasMember(other)) continue;
          Compared();
          const auto held = facts().DurablyHeldBy(other).find(change.key);
          if (held != facts().DurablyHeldBy(other).end() && !(held->second < write.timestamp)) continue;
          if (facts().IsCollected(change.key, write.timestamp)) continue;
          Violated(absl::StrCat("node ", NodeId(node), " reports the stable counter ", stable, ", but node ",
                                NodeId(other), " does not have ", ToString(write.timestamp), " of ",
                                change.key, " on stable storage"));
        }
      }
    }
  }
}

}  // namespace lamppost::sim
