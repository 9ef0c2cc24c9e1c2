#include "tests/sim/facts.h"

#include <algorithm>

#include "services/common/error.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/record_codec.h"

namespace lamppost::sim {

Write* Facts::Find(const Timestamp& timestamp) const {
  const auto incarnation = writes_.find(timestamp.origin);
  if (incarnation == writes_.end()) return nullptr;
  const auto it = std::lower_bound(incarnation->second.begin(), incarnation->second.end(), timestamp.counter,
                                   [](const std::unique_ptr<Write>& write, uint64_t counter) {
                                     return write->timestamp.counter < counter;
                                   });
  return it != incarnation->second.end() && (*it)->timestamp == timestamp ? it->get() : nullptr;
}

const Write::Change* Facts::FindChange(const Timestamp& timestamp, const std::string& key) const {
  const Write* const write = Find(timestamp);
  return write == nullptr ? nullptr : write->Find(key);
}

void Facts::ForEachWrite(const kv::VersionVector& from, const kv::VersionVector& to,
                         absl::FunctionRef<void(const Write&)> visit) const {
  for (const auto& [origin, counter] : to) {
    const uint64_t start = from.At(origin);
    if (counter <= start) continue;
    const auto of_origin = writes_.find(origin);
    if (of_origin == writes_.end()) continue;
    const Writes& writes = of_origin->second;
    auto it = std::partition_point(writes.begin(), writes.end(), [&](const std::unique_ptr<Write>& write) {
      return write->timestamp.counter <= start;
    });
    for (; it != writes.end() && (*it)->timestamp.counter <= counter; ++it) visit(**it);
  }
}

const Write::Change* Facts::HeldChange(NodeIndex node, const std::string& key) const {
  const auto it = views_[node].current.find(key);
  return it == views_[node].current.end() ? nullptr : FindChange(it->second, key);
}

uint64_t Facts::HighestWallMs() const {
  uint64_t highest = 0;
  for (const std::unique_ptr<Node>& node : *nodes_) highest = std::max(highest, node->HighestWallMs());
  return highest;
}

bool Facts::Holds(NodeIndex node, const std::string& key, const Timestamp& at_least) const {
  const auto it = views_[node].current.find(key);
  return it != views_[node].current.end() && !(it->second < at_least);
}

bool Facts::IsCollected(const std::string& key, const Timestamp& at_least) const {
  const auto of_key = collected_.find(key);
  return (of_key != collected_.end() && !(*of_key->second.rbegin() < at_least)) || IsEnded(key, at_least);
}

bool Facts::IsEnded(const std::string& key, const Timestamp& at_least) const {
  if (!kv::IsElementKey(key) || !changes_.contains(key)) return false;
  Timestamp& ended = ended_[key];
  const std::string owner(kv::OwnerOf(key));
  for (const Write* write : changes_.at(key)) {
    if (at_least <= ended) break;
    const Write::Change& element = *write->Find(key);
    if (write->timestamp < at_least || !element.value) continue;
    const auto ends_it = [&](const Write* other) {
      return !element.state->element.ValueUnder(other->Find(owner)->state->header);
    };
    if (std::any_of(changes_.at(owner).rbegin(), changes_.at(owner).rend(), ends_it))
      ended = write->timestamp;
  }
  return at_least <= ended;
}

bool Facts::IsCollectedExactly(const std::string& key, const Timestamp& tombstone) const {
  const auto of_key = collected_.find(key);
  return of_key != collected_.end() && of_key->second.count(tombstone) > 0;
}

bool Facts::IsCollectedBy(NodeIndex node, const std::string& key, const Timestamp& at_least) const {
  if (IsEnded(key, at_least)) return true;
  const auto of_key = collected_.find(key);
  if (of_key == collected_.end()) return false;
  const kv::VersionVector& gc_watermark = this->node(node).replica().state().gc_watermark;
  return std::any_of(of_key->second.lower_bound(at_least), of_key->second.end(),
                     [&](const Timestamp& deletion) { return gc_watermark.Covers(deletion); });
}

const Write* Facts::CollectedAfter(const std::string& key, const Timestamp& version,
                                   std::optional<NodeIndex> node) const {
  const auto of_key = collected_.find(key);
  const Write* const write = Find(version);
  if (of_key == collected_.end() || write == nullptr) return nullptr;
  for (auto it = of_key->second.upper_bound(version); it != of_key->second.end(); ++it) {
    if (node && !this->node(*node).replica().state().gc_watermark.Covers(*it)) continue;
    const Write* const deletion = Find(*it);
    if (deletion == nullptr || deletion->number <= write->number) continue;
    if (WasAlwaysMember(write->coordinator) || deletion->version_vector.Covers(version)) return deletion;
  }
  return nullptr;
}

std::optional<bool> Facts::Knew(const Write& later, const Timestamp& earlier, const std::string& key) const {
  for (const Write* write = &later; write != nullptr;) {
    if (write->version_vector.Covers(earlier)) return true;
    if (!write->exact) return std::nullopt;
    if (write->timestamp.origin == earlier.origin) {
      // After a power failure, an incarnation may continue. It knows its earlier writes, but not the lost
      // ones.
      const Write* const other = Find(earlier);
      if (other != nullptr && other->gone) return std::nullopt;
      return earlier.counter < write->timestamp.counter;
    }
    const Write::Change* change = write->Find(key);
    if (change == nullptr || !change->replaced) return false;
    if (*change->replaced == earlier) return true;
    write = Find(*change->replaced);
  }
  return false;
}

void Facts::OnCommitted(NodeIndex node, const kv::Output& output) {
  View& view = views_[node];
  stored_.clear();
  removed_.clear();
  kv::RecordDecoder decoder(&this->node(node).replica().data_state().dictionary);
  for (const kv::WriteBatch::Operation& operation : output.batch.operations()) {
    if (operation.space != kv::Space::kData) continue;
    if (!operation.value) {
      Remove(node, operation.key);
      continue;
    }
    absl::StatusOr<kv::Version> version = decoder.Decode(*operation.value);
    if (!version.ok()) continue;  // The damage is found when it is read.
    Stored stored{operation.key, *std::move(version), std::nullopt};
    const auto [it, is_new] = view.current.insert({operation.key, stored.version.timestamp});
    if (!is_new) stored.previous = std::exchange(it->second, stored.version.timestamp);
    view.expected[operation.key] = stored.version.timestamp;
    const Write* const write = Find(stored.version.timestamp);
    const bool is_awaited =
        write == nullptr || (WasAlwaysMember(write->coordinator) && !DiskLost(write->coordinator));
    if (!is_awaited && !kv::IsElementKey(stored.key) && IsCollectedBy(node, stored.key, write->timestamp))
      revived_.insert(stored.key);
    stored_.push_back(std::move(stored));
  }
  for (Write* write : std::exchange(view.uncommitted, {})) write->committed = true;
  answered_.clear();
  declined_.clear();
  for (const kv::Reply& reply : output.replies) {
    const auto proposed = view.proposed.find(reply.id);
    if (proposed == view.proposed.end()) continue;
    kv::Proposal& proposal = proposed->second.proposal;
    if (reply.result.ok() && reply.result->version.counter != 0) {
      answered_.push_back({std::move(proposal), *reply.result});
    } else if (reply.result.ok() || ErrorReason(reply.result.status()) == "CONDITION_FAILED") {
      declined_.push_back({std::move(proposal), !reply.result.ok()});
    }
    view.proposed.erase(proposed);
  }
  if (plan_.durability == kv::Durability::kSync) return;
  if (!output.batch.empty()) {
    view.unflushed.emplace_back();
    for (const Stored& stored : stored_) {
      view.unflushed.back().emplace_back(stored.key, stored.version.timestamp);
    }
    for (const Removed& removed : removed_) view.unflushed.back().emplace_back(removed.key, std::nullopt);
  }
  NoteFlushed(node);
}

void Facts::Remove(NodeIndex node, const std::string& key) {
  View& view = views_[node];
  const auto held = view.current.find(key);
  if (held == view.current.end()) return;
  const Write* const write = Find(held->second);
  const Write::Change* const change = write == nullptr ? nullptr : write->Find(key);
  const Removed removed{key, held->second, change != nullptr && !change->value,
                        IsCollected(key, held->second)};
  // The node has collected it itself, or adopted the GC watermark of another node in a full Sync.
  if (removed.is_tombstone && this->node(node).replica().state().gc_watermark.Covers(removed.version)) {
    collected_[key].insert(removed.version);
  }
  view.current.erase(held);
  view.expected.erase(key);
  removed_.push_back(removed);
}

void Facts::NoteFlushed(NodeIndex node) {
  View& view = views_[node];
  while (view.unflushed.size() > this->node(node).disk().unflushed()) {
    for (auto& [key, timestamp] : view.unflushed.front()) {
      if (timestamp) view.durable[key] = *timestamp;
      if (!timestamp) view.durable.erase(key);
    }
    view.unflushed.pop_front();
  }
}

void Facts::OnFlushed(NodeIndex node, const kv::VersionVector&) {
  NoteFlushed(node);
}

// Finds tombstones and elements that a group has dropped without an event: its process died after the batch
// had reached the disk.
void Facts::FindUnreportedCollections(NodeIndex node, const Holding& found) {
  const auto bytes = this->node(node).disk().Get(kv::Space::kMeta, kv::kStateKey);
  if (!bytes.ok() || !*bytes) return;
  const absl::StatusOr<kv::State> state = kv::DecodeState(**bytes);
  if (!state.ok()) return;
  View& view = views_[node];
  for (const auto& [key, timestamp] : view.current) {
    if (found.contains(key)) continue;
    if (IsEnded(key, timestamp)) view.expected.erase(key);
    if (!state->gc_watermark.Covers(timestamp)) continue;
    const Write* const write = Find(timestamp);
    const Write::Change* const change = write == nullptr ? nullptr : write->Find(key);
    if (change == nullptr || change->value) continue;
    collected_[key].insert(timestamp);
    view.expected.erase(key);
  }
}

void Facts::Rebuild(NodeIndex node) {
  View& view = views_[node];
  const Disk& disk = this->node(node).disk();
  Holding found;
  kv::VersionReader versions(&disk.undamaged());
  const auto cursor = disk.ScanUndamaged(kv::Space::kData);
  for (; cursor->Valid(); cursor->Next()) {
    absl::StatusOr<kv::Version> version = versions.Decode(cursor->value());
    if (!version.ok()) continue;
    found[cursor->key()] = version->timestamp;
  }
  FindUnreportedCollections(node, found);
  view.current = std::move(found);
  view.unflushed.clear();
  if (disk.unflushed() == 0) {
    view.durable = view.current;
    return;
  }
  // It is not known which batch contained which version, so the last batch counts as having written all of
  // them.
  view.unflushed.resize(disk.unflushed());
  for (const auto& [key, timestamp] : view.current) view.unflushed.back().emplace_back(key, timestamp);
}

// Whether other nodes accept data from this node. A spare is a member once another node has recorded it.
bool Facts::IsMemberForOthers(NodeIndex node) const {
  if (node < plan_.nodes) return true;
  for (NodeIndex other = 0; other < size(); ++other) {
    if (other != node && RecordsMember(this->node(other).disk(), node)) return true;
  }
  return false;
}

// A write still exists if a member has it as the version of its keys, or if its version vector covers it.
void Facts::RecordDataLoss(NodeIndex node) {
  history::DiskLoss loss;
  loss.node = NodeId(node);
  loss.at_us = now_us();
  std::vector<const View*> members;
  for (NodeIndex other = 0; other < views_.size(); ++other) {
    if (!IsMemberForOthers(other)) continue;
    members.push_back(&views_[other]);
    const auto bytes = this->node(other).disk().Get(kv::Space::kMeta, kv::kStateKey);
    if (!bytes.ok() || !*bytes) continue;
    const absl::StatusOr<kv::State> state = kv::DecodeState(**bytes);
    if (state.ok()) loss.kept.RaiseAll(state->version_vector);
  }
  for (auto& [origin, of_incarnation] : writes_) {
    for (const std::unique_ptr<Write>& write : of_incarnation) {
      if (loss.kept.Covers(write->timestamp)) continue;
      bool all_there = true;
      for (const Write::Change& change : write->changes) {
        all_there &= std::any_of(members.begin(), members.end(), [&](const View* view) {
          const auto it = view->current.find(change.key);
          return it != view->current.end() && it->second == write->timestamp;
        });
      }
      write->gone |= !all_there;
    }
  }
  losses_.push_back(std::move(loss));
}

void Facts::OnStopped(NodeIndex node, Loss, size_t lost) {
  views_[node].proposed.clear();
  views_[node].uncommitted.clear();
  if (lost == 0 || plan_.durability == kv::Durability::kSync) return;
  Rebuild(node);
  views_[node].expected = views_[node].current;
  RecordDataLoss(node);
}

void Facts::OnDiskExchanged(NodeIndex node) {
  views_[node].lost = true;
  views_[node].current.clear();
  Rebuild(node);
  views_[node].expected = views_[node].current;
  RecordDataLoss(node);
}

void Facts::OnStarted(NodeIndex node) {
  Rebuild(node);
  missing_.clear();
  const Holding& now = views_[node].current;
  for (const auto& [key, timestamp] : views_[node].expected) {
    const auto it = now.find(key);
    if (it == now.end() || it->second < timestamp) missing_.push_back(key);
  }
  std::sort(missing_.begin(), missing_.end());
}

}  // namespace lamppost::sim
