#include "tests/sim/checks/watch.h"

#include <algorithm>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/testing/store_audit.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::sim {
namespace {

// Small chunks, so that the watch also moves within a round.
kv::ChangeFeedOptions SmallChunks() {
  kv::ChangeFeedOptions options;
  options.events_max = 1;
  options.visits_max = 10;
  options.search_bytes_max = 200;
  return options;
}

}  // namespace

void WatchIsComplete::Restart() {
  at_.reset();
  feed_ = std::make_unique<kv::ChangeFeed>(kv::WatchScope(), kv::VersionVector(), kv::VersionVector(),
                                           kv::VersionVector(), SmallChunks());
  session_ = kv::VersionVector();
  view_.clear();
  with_value_.clear();
  reported_.clear();
}

// With kInterval, a power failure may remove reported versions. The watch cannot notice that, so start a new
// one.
void WatchIsComplete::OnStopped(NodeIndex node, Loss, size_t lost) {
  if (Excused("lost-watch", facts().MayLoseReleased(lost))) return Restart();
  if (at_ != node) return;
  feed_->Suspend();
  at_.reset();
}

void WatchIsComplete::OnDiskExchanged(NodeIndex) {
  if (Excused("lost-watch")) Restart();
}

bool WatchIsComplete::MayMoveTo(NodeIndex node) const {
  return facts().node(node).MayBeWatched() && session_.IsCoveredBy(facts().node(node).view().version_vector);
}

void WatchIsComplete::MoveTo(NodeIndex node) {
  at_ = node;
  const kv::VersionVector session = facts().node(node).replicator().floors().Expand(session_);
  const Node::View& data = facts().node(node).view();
  feed_ = std::make_unique<kv::ChangeFeed>(kv::WatchScope(), session, data.version_vector, data.gc_watermark,
                                           SmallChunks());
}

void WatchIsComplete::OnReleased(NodeIndex node) {
  constexpr uint64_t kCommitsToStay = 5;
  ++commits_;
  if (at_ == node && !facts().node(node).MayBeWatched()) OnStopped(node, Loss::kNothing, 0);
  const bool leaves = !at_ || (at_ != node && commits_ % kCommitsToStay == 0);
  if (leaves && MayMoveTo(node)) MoveTo(node);
  if (at_ == node && !Follow(node)) Restart();
}

// Clock jumps make tombstones look older than they are, and a node with a full disk collects them early.
bool WatchIsComplete::KeepsAllTombstones() const {
  const Plan& plan = facts().plan();
  const bool collects_early = std::any_of(plan.strikes.begin(), plan.strikes.end(), [](const Strike& strike) {
    return strike.fault == "wall-jump" || strike.fault == "clock-leap" || strike.fault == "disk-full";
  });
  return plan.tombstone_retention_ms >= 3'600'000 && plan.tombstones_max >= 200000 && !collects_early;
}

bool WatchIsComplete::Follow(NodeIndex node) {
  const kv::ReplicatorView& replicator = facts().node(node).replicator();
  const Node::View& data = facts().node(node).view();
  if (!feed_->IsInRound()) {
    if (!feed_->IsBehind(data.last_writes)) return true;
    const absl::Status begun =
        feed_->Begin(facts().node(node).disk().ReaderOf(data.snapshot), data.last_writes, data.gc_watermark);
    if (ErrorReason(begun) == "WATCH_TOO_OLD" && KeepsAllTombstones())
      Violated(absl::StrCat("node ", NodeId(node), " has collected tombstones too early: ", begun.message()));
    if (Excused("failed-watch", !begun.ok())) return false;  // Too old, or the data is damaged.
    if (facts().KeepsPromises()) NoteRead(*data.snapshot);
  }
  const auto versions = feed_->Next();
  if (Excused("failed-watch", !versions.ok())) return false;
  for (const kv::KeyedVersion& version : *versions) CheckEvent(version);
  session_ = replicator.floors().Shorten(feed_->reached());
  if (facts().KeepsPromises() && feed_->IsConsistent(data.last_writes)) CheckCopy();
  if (commits_ % 2 == 0) feed_->Suspend();
  return true;
}

void WatchIsComplete::NoteRead(const kv::StoreReader& snapshot) {
  newest_read_.clear();
  for (const auto& [key, version] : kv::testing::Dump(snapshot, kv::testing::Tombstones::kLeftOut)) {
    if (kv::IsClientKey(key)) newest_read_[key] = version.timestamp;
  }
}

void WatchIsComplete::CheckCopy() {
  Compared();
  for (const auto& [key, timestamp] : newest_read_) {
    if (with_value_.count(key) == 0 || view_[key] != timestamp)
      Violated(absl::StrCat("a consistent copy lacks ", ToString(timestamp), " of ", key));
  }
  if (with_value_.size() > newest_read_.size()) Violated("a consistent copy has a key that the store lacks");
}

// A node can join or return with its own write of a key whose higher tombstone the members have collected.
bool WatchIsComplete::MayFall(const std::string& key, const Timestamp& from, const Timestamp& to) const {
  if (facts().Outlives(to, key, from)) return true;
  const Write* const write = facts().Find(to);
  return Excused("orphan", write != nullptr && !facts().WasAlwaysMember(write->coordinator) &&
                               facts().IsCollected(key, from));
}

void WatchIsComplete::CheckEvent(const kv::KeyedVersion& version) {
  const Timestamp& timestamp = version.version.timestamp;
  const std::string event = absl::StrCat("the watch reports ", ToString(timestamp), " of ", version.key);
  Compared();
  if (!reported_.insert({version.key, timestamp}).second) {
    Violated(absl::StrCat(event, " twice"));
  } else if (const auto it = view_.find(version.key);
             it != view_.end() && timestamp < it->second && !MayFall(version.key, it->second, timestamp)) {
    Violated(absl::StrCat(event, " after the higher version ", ToString(it->second)));
  }
  if (facts().IsUndone(timestamp)) Violated(absl::StrCat(event, ", which is undone"));
  if (!feed_->reached().Covers(timestamp))
    Violated(absl::StrCat(event, ", but its session does not cover this version"));
  view_[version.key] = timestamp;
  if (version.version.IsTombstone()) {
    with_value_.erase(version.key);
  } else {
    with_value_.insert(version.key);
  }
}

void WatchIsComplete::OnEnd() {
  for (NodeIndex node = 0; node < facts().size(); ++node) {
    if (Excused("lost-watch", !MayMoveTo(node))) continue;
    MoveTo(node);
    while (feed_->IsInRound() || feed_->IsBehind(facts().node(node).view().last_writes)) {
      if (!Follow(node)) return;
    }
    const auto contents =
        kv::testing::Dump(*facts().node(node).view().snapshot, kv::testing::Tombstones::kIncluded);
    Compared();
    for (const auto& [key, version] : contents) {
      if (!kv::IsClientKey(key) || facts().IsRotten(key)) continue;
      if (view_.count(key) > 0 && view_[key] == version.timestamp) continue;
      if (version.IsTombstone() && with_value_.count(key) == 0) continue;  // Never reported with a value.
      // If a node loses its disk after sending only some of its writes, version vectors may never cover them.
      if (Excused("unwatched-write", !facts().node(node).view().version_vector.Covers(version.timestamp)))
        continue;
      // The write has lost at a third member that still had the tombstone. No watch reports the later repair.
      if (Excused("unwatched-write", facts().size() > 2 && facts().OutlivesAny(version.timestamp, key)))
        continue;
      Violated(absl::StrCat("the watch has not reported ", ToString(version.timestamp), " of ", key,
                            ", which node ", NodeId(node), " holds at the end"));
    }
    for (const std::string& key : with_value_) {
      if (contents.count(key) == 0 && !facts().IsRotten(key)) {
        Violated(absl::StrCat("the watch has not reported the deletion of ", key, " at node ", NodeId(node)));
      }
    }
  }
}

}  // namespace lamppost::sim
