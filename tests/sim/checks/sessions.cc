#include "tests/sim/checks/sessions.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "absl/strings/str_cat.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::sim {
namespace {

bool IsRequested(const Request& request, const std::string& key) {
  return request.keys.empty() ||
         std::find(request.keys.begin(), request.keys.end(), key) != request.keys.end();
}

}  // namespace

bool ReadsCoverTheirSession::Contains(NodeIndex node, const Reply& reply, const Write& write,
                                      const Write::Change& change) const {
  for (const history::Item& item : reply.items) {
    if (item.key == change.key)
      return item.version >= write.timestamp || facts().Outlives(item.version, item.key, write.timestamp);
  }
  // The answer has no value, so there must be a deletion. Its tombstone may be in this store, collected, or
  // in an unfinished full Sync.
  if (facts().Holds(node, change.key, write.timestamp)) return true;
  if (facts().IsCollectedBy(node, change.key, write.timestamp)) return true;
  for (const auto& [origin, writes] : facts().writes()) {
    for (const std::unique_ptr<Write>& other : writes) {
      const Write::Change* later = other->Find(change.key);
      const bool may_be_collected = later != nullptr && !later->value && other->timestamp >= write.timestamp;
      if (may_be_collected && reply.session.Covers(other->timestamp)) return true;
    }
  }
  return false;
}

void ReadsCoverTheirSession::CheckRead(NodeIndex node, const Request& request, const Reply& reply) {
  kv::VersionVector covered = reply.session;
  covered.RaiseAll(request.session);
  for (const auto& [origin, writes] : facts().writes()) {
    const uint64_t counter = covered.At(origin);
    for (const std::unique_ptr<Write>& write : writes) {
      if (write->timestamp.counter > counter) break;
      if (!facts().MustBeKept(*write)) continue;
      for (const Write::Change& change : write->changes) {
        if (!IsRequested(request, change.key) || facts().IsRotten(change.key)) continue;
        if (!kv::IsClientKey(change.key)) continue;
        Compared();
        if (Contains(node, reply, *write, change)) continue;
        Violated(absl::StrCat("a read of ", change.key, " at node ", NodeId(node), " is older than ",
                              ToString(write->timestamp), ", which its session covers"));
      }
    }
  }
}

// A commit may have reached the disk although its process has not survived it.
void ReadsCoverTheirSession::OnStarted(NodeIndex node) {
  const kv::StoreReader& disk = facts().node(node).disk().undamaged();
  const kv::KeyRange keys = kv::KeysWithPrefix(kv::kFloorKeyPrefix);
  kv::VersionReader versions(&disk);
  for (const auto cursor = disk.Scan(kv::Space::kData, keys.start, keys.end); cursor->Valid();
       cursor->Next()) {
    const absl::StatusOr<kv::Version> version = versions.Decode(cursor->value());
    if (version.ok()) floors_.OnRecord(cursor->key(), *version);
  }
}

void ReadsCoverTheirSession::OnCommitted(NodeIndex, const kv::Output&) {
  for (const Facts::Stored& stored : facts().stored()) floors_.OnRecord(stored.key, stored.version);
}

// Checking reads with a session is enough.
void ReadsCoverTheirSession::OnRead(NodeIndex node, const Request& request, const Reply& reply) {
  if (!reply.status.ok() || request.session.empty()) return;
  Reply expanded = reply;
  expanded.session = floors_.Expand(facts().node(node).replicator().floors().Shorten(reply.session));
  CheckRead(node, request, expanded);
}

void ReadsCoverTheirSession::OnReply(NodeIndex node, const Request& request, const Reply& shortened) {
  if (!shortened.status.ok() || request.is_redis) return;
  Reply reply = shortened;
  reply.session = floors_.Expand(shortened.session);
  Compared();
  if (request.IsWrite()) {
    if (reply.session.Covers(reply.written.version)) return;
    return Violated(absl::StrCat("node ", NodeId(node), " acknowledges ", ToString(reply.written.version),
                                 " with a session that does not cover it"));
  }
  if (!request.session.IsCoveredBy(reply.session)) {
    Violated(absl::StrCat("node ", NodeId(node),
                          " answers with a session that does not cover the session of the request"));
  }
}

void FloorRecordsAreComplete::OnCommitted(NodeIndex node, const kv::Output&) {
  for (const Facts::Stored& stored : facts().stored()) {
    if (std::optional<kv::VersionVector> list = kv::ReadFloorRecord(stored.key, stored.version))
      lists_.emplace(stored.version.timestamp, *std::move(list));
  }
  const kv::VersionVector& version_vector = facts().node(node).replicator().version_vector();
  for (const auto& [timestamp, list] : lists_) {
    Compared();
    if (!version_vector.Covers(timestamp) || list.IsCoveredBy(version_vector)) continue;
    // With an old disk, an incarnation can continue past a record that has reached no peer.
    if (const Write* const record = facts().Find(timestamp); record != nullptr && facts().IsGone(*record))
      continue;
    Violated(absl::StrCat("node ", NodeId(node), " covers the floor record ", ToString(timestamp),
                          ", but not the writes that it lists"));
  }
}

bool ReplicasHoldTheWrite::Holds(NodeIndex node, const Facts::Answered& answered) const {
  if (Excused("lost-disk", facts().DiskLost(node))) return true;
  const Timestamp& version = answered.result.version;
  const Write* const write = facts().Find(version);
  if (write == nullptr) return false;
  for (const Write::Change& change : write->changes) {
    if (!change.operation && change.edit == nullptr) continue;
    const Facts::Holding& holding = facts().DurablyHeldBy(node);
    const auto held = holding.find(change.key);
    if (held != holding.end()) {
      if (facts().Outlives(held->second, change.key, version)) continue;
      if (held->second < version && !facts().IsEnded(change.key, version)) return false;
      continue;
    }
    // The write may have been a deletion, or the key was deleted later, and the tombstone is collected.
    if (!facts().IsCollected(change.key, version)) return false;
  }
  return true;
}

void ReplicasHoldTheWrite::OnReleased(NodeIndex node) {
  for (const Facts::Answered& answered : facts().answered()) {
    if (facts().IsUndone(answered.result.version)) continue;
    Compared();
    const size_t required = std::max(answered.result.replicas, answered.proposal.replicas);
    if (Excused("interval", required == 1 && facts().plan().durability == kv::Durability::kInterval))
      continue;
    size_t holders = 0;
    for (NodeIndex other = 0; other < facts().size(); ++other) holders += Holds(other, answered) ? 1 : 0;
    if (holders >= required) continue;
    Violated(absl::StrCat("node ", NodeId(node), " reports that ", required, " nodes have ",
                          ToString(answered.result.version), " on stable storage, but only ", holders,
                          " do"));
  }
}

}  // namespace lamppost::sim
