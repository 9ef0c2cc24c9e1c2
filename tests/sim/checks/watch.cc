#include "tests/sim/checks/watch.h"

#include <algorithm>
#include <iterator>
#include <vector>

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

// Returns the versions that the view's own group would have read.
std::map<std::string, Timestamp> VisibleIn(const Node::View& view) {
  std::map<std::string, Timestamp> visible;
  for (const auto& [key, version] : kv::testing::Dump(*view.snapshot, kv::testing::Tombstones::kLeftOut)) {
    if (kv::IsClientKey(key) && !version.IsExpired(view.unix_ms)) visible[key] = version.timestamp;
  }
  return visible;
}

}  // namespace

void WatchIsComplete::Restart() {
  Leave();
  resume_point_ = {};
  passed_ = {};
  always_present_.reset();
  view_.clear();
  with_value_.clear();
  reported_.clear();
}

void WatchIsComplete::Leave() {
  at_.reset();
  feed_ = nullptr;
  newest_read_.reset();
}

// With kInterval, a power failure may remove reported versions. The watch cannot notice that, so start a new
// one.
void WatchIsComplete::OnStopped(NodeIndex node, Loss, size_t lost) {
  if (Excused("lost-watch", facts().MayLoseReleased(lost))) {
    with_lost_commits_.insert(node);
    return Restart();
  }
  if (at_ == node) Leave();
}

void WatchIsComplete::OnDiskExchanged(NodeIndex) {
  if (Excused("lost-watch")) Restart();
}

bool WatchIsComplete::MayMoveTo(NodeIndex node) const {
  if (!facts().node(node).MayBeWatched()) return false;
  const kv::WatchedData& data = facts().node(node).view().watched;
  if (passed_.empty()) return data.gc_watermark.IsCoveredBy(data.version_vector);
  kv::VersionVector held = data.version_vector;
  held.RaiseAll(data.writes);
  return resume_point_.Required().IsCoveredBy(data.version_vector) &&
         resume_point_.token.beyond_session.IsCoveredBy(held);
}

bool WatchIsComplete::MoveTo(NodeIndex node) {
  Leave();
  const Node::View& view = facts().node(node).view();
  kv::VersionVector present;
  for (const auto& [origin, counter] : passed_.empty() ? view.version_vector : *always_present_)
    present.Raise(origin, std::min(counter, view.version_vector.At(origin)));
  always_present_ = std::move(present);
  const absl::StatusOr<kv::WatchPosition> position =
      kv::StartWatch({facts().node(node).replicator().floors().Expand(resume_point_.session),
                      kv::DecodeResumeToken(kv::EncodeResumeToken(resume_point_.token)).value()},
                     view.watched);
  if (!position.ok()) {
    CheckFailure(node, position.status());
    return false;
  }
  at_ = node;
  feed_ = std::make_unique<kv::ChangeFeed>(kv::WatchScope(), *position, SmallChunks());
  CheckMark(node);
  return true;
}

void WatchIsComplete::OnReleased(NodeIndex node) {
  constexpr uint64_t kCommitsToStay = 5;
  ++commits_;
  if (at_ == node && !facts().node(node).MayBeWatched()) Leave();
  const bool leaves = !at_ || (at_ != node && commits_ % kCommitsToStay == 0);
  if (leaves && MayMoveTo(node) && !MoveTo(node)) Restart();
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

// Whether a node has collected the tombstone of a deletion that the watch has not passed, and that was
// missing in one of the watch's snapshots. After an abandoned full Sync, that tombstone can be above the
// node's GC watermark. The facts do not see the collection if the same group writes the key again.
bool WatchIsComplete::HasMissedDeletion(NodeIndex node) const {
  const kv::VersionVector& gc_watermark = facts().node(node).view().watched.gc_watermark;
  kv::VersionVector harmless = passed_;
  harmless.RaiseAll(*always_present_);
  kv::VersionVector suspect;
  for (const auto& [origin, counter] : gc_watermark) {
    if (counter > harmless.At(origin)) suspect.Raise(origin, UINT64_MAX);
  }
  bool has_missed = false;
  facts().ForEachWrite(harmless, suspect, [&](const Write& write) {
    for (const Write::Change& change : write.changes) {
      has_missed |=
          !change.value && !kv::IsElementKey(change.key) &&
          (gc_watermark.Covers(write.timestamp) || facts().IsCollected(change.key, write.timestamp));
    }
  });
  return has_missed;
}

void WatchIsComplete::CheckFailure(NodeIndex node, const absl::Status& status) {
  Compared();
  const bool has_cause = ErrorReason(status) == "WATCH_TOO_OLD"
                             ? !KeepsAllTombstones() && HasMissedDeletion(node)
                             : absl::IsDataLoss(status) && facts().node(node).disk().IsDamaged();
  if (!Excused("failed-watch", has_cause))
    Violated(absl::StrCat("the watch fails on node ", NodeId(node), " without a cause: ", status.message()));
}

bool WatchIsComplete::Follow(NodeIndex node) {
  const Node::View& view = facts().node(node).view();
  absl::Status status;
  if (!feed_->IsInRound()) {
    if (!feed_->IsBehind(view.watched)) return true;
    status = feed_->Begin(facts().node(node).disk().ReaderOf(view.snapshot), view.watched);
    if (facts().plan().IsPair()) newest_read_ = VisibleIn(view);
  }
  const absl::StatusOr<std::vector<kv::KeyedVersion>> versions = status.ok() ? feed_->Next() : status;
  if (!versions.ok()) {
    CheckFailure(node, versions.status());
    return false;
  }
  passed_.RaiseAll(feed_->reached());
  for (const kv::KeyedVersion& version : *versions) CheckEvent(version);
  const kv::SessionFloors& floors = facts().node(node).replicator().floors();
  resume_point_ =
      kv::ResumePointOf({floors.Expand(feed_->reached()), feed_->position().listed}, view.watched);
  if (!resume_point_.session.IsCoveredBy(view.version_vector))
    Violated(absl::StrCat("node ", NodeId(node), " cannot serve the session of its own watch"));
  resume_point_.session = floors.Shorten(resume_point_.session);
  CheckMark(node);
  if (commits_ % 2 == 0) feed_->Suspend();
  return true;
}

// Builds the copy as a client does.
void WatchIsComplete::CheckMark(NodeIndex node) {
  const Node::View& view = facts().node(node).view();
  const std::optional<uint64_t> unix_ms = feed_->ConsistentAt(view.watched);
  if (!unix_ms) return;
  Compared();
  Contents copy;
  for (const auto& [key, expires_unix_ms] : with_value_) {
    if (expires_unix_ms == 0 || expires_unix_ms > *unix_ms) copy[key] = view_[key];
  }
  if (copy == newest_read_) return;
  const Contents current = VisibleIn(view);
  std::vector<std::pair<std::string, Timestamp>> differences;
  std::set_symmetric_difference(copy.begin(), copy.end(), current.begin(), current.end(),
                                std::back_inserter(differences));
  for (const auto& [key, timestamp] : differences) {
    Violated(absl::StrCat("a consistent copy differs from node ", NodeId(node), " in ", ToString(timestamp),
                          " of ", key));
  }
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
    Violated(absl::StrCat(event, ", but its position does not cover this version"));
  view_[version.key] = timestamp;
  if (version.version.IsTombstone()) {
    with_value_.erase(version.key);
  } else {
    with_value_[version.key] = version.version.expires_unix_ms;
  }
}

bool WatchIsComplete::MayHaveLostWrites(const Origin& origin) const {
  const NodeIndex node = NodeOfId(origin.node_id);
  return facts().DiskLost(node) || !facts().WasAlwaysMember(node);
}

void WatchIsComplete::CompareWith(NodeIndex node) {
  const Node::View& view = facts().node(node).view();
  bool has_failed = !MoveTo(node);
  while (!has_failed && (feed_->IsInRound() || feed_->IsBehind(view.watched))) has_failed = !Follow(node);
  if (has_failed) return Restart();
  const auto contents = kv::testing::Dump(*view.snapshot, kv::testing::Tombstones::kIncluded);
  Compared();
  for (const auto& [key, version] : contents) {
    if (!kv::IsClientKey(key) || facts().IsRotten(key)) continue;
    if (view_.count(key) > 0 && view_[key] == version.timestamp) continue;
    if (version.IsTombstone() && with_value_.count(key) == 0) continue;  // Never reported with a value.
    // If a node of a cluster loses its writes after sending only some, version vectors never cover those.
    const Origin& writer = version.timestamp.origin;
    const bool has_lost_writes =
        MayHaveLostWrites(writer) || with_lost_commits_.contains(NodeOfId(writer.node_id));
    if (Excused("unwatched-write", !facts().plan().IsPair() &&
                                       !view.version_vector.Covers(version.timestamp) && has_lost_writes))
      continue;
    // The write has lost at a third member that still had the tombstone. No watch reports the later repair.
    if (Excused("unwatched-write", facts().size() > 2 && facts().OutlivesAny(version.timestamp, key)))
      continue;
    Violated(absl::StrCat("the watch has not reported ", ToString(version.timestamp), " of ", key,
                          ", which node ", NodeId(node), " holds at the end"));
  }
  for (const auto& [key, expires_unix_ms] : with_value_) {
    if (contents.count(key) == 0 && !facts().IsRotten(key))
      Violated(absl::StrCat("the watch has not reported the deletion of ", key, " at node ", NodeId(node)));
  }
}

void WatchIsComplete::OnEnd() {
  std::vector<NodeIndex> watchable;
  for (NodeIndex node = 0; node < facts().size(); ++node) {
    if (facts().node(node).MayBeWatched()) watchable.push_back(node);
  }
  for (const NodeIndex node : watchable) {
    if (MayMoveTo(node)) {
      CompareWith(node);
      continue;
    }
    // Only a node outside the cluster, or the loss of the writer, keeps writes from a node for ever.
    const kv::WatchedData& data = facts().node(node).view().watched;
    kv::VersionVector needed = passed_.empty() ? data.gc_watermark : passed_;
    needed.RaiseAll(resume_point_.Required());
    for (const auto& [origin, counter] : needed) {
      if (counter <= std::max(data.version_vector.At(origin), data.writes.At(origin))) continue;
      if (Excused("lost-watch", !facts().WasAlwaysMember(node) || MayHaveLostWrites(origin))) continue;
      Violated(absl::StrCat("the watch cannot continue on node ", NodeId(node), ", which is missing ",
                            ToString(Timestamp{counter, origin})));
    }
  }
  for (const NodeIndex node : watchable) {
    Restart();
    if (MayMoveTo(node)) CompareWith(node);
  }
}

}  // namespace lamppost::sim
