// Checks a watch that moves between nodes.
#ifndef LAMPPOST_TESTS_SIM_CHECKS_WATCH_H_
#define LAMPPOST_TESTS_SIM_CHECKS_WATCH_H_

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <utility>

#include "services/kv/core/replication/catch_up.h"
#include "services/kv/core/replication/change_feed.h"
#include "tests/sim/check.h"

namespace lamppost::sim {

// A watch moves between the nodes, even within a round. It reports no version twice, the versions of each key
// in ascending order, and only versions that its position covers. It fails only if it has really missed a
// deletion, or if the disk is corrupt. In the end it has reported the contents of every node, and so does a
// new watch. In a pair, a copy that is marked as consistent equals what a read has seen in one of the
// snapshots.
class WatchIsComplete : public Check {
 public:
  WatchIsComplete(const Facts* facts, Findings* findings) : Check("watch", facts, findings) { Restart(); }
  void OnStopped(NodeIndex node, Loss loss, size_t lost) override;
  void OnDiskExchanged(NodeIndex node) override;
  void OnReleased(NodeIndex node) override;
  void OnEnd() override;
  void OnNotSettled(const std::string&) override { Leave(); }

 private:
  using Contents = std::map<std::string, Timestamp>;  // The version of each key that has a value.

  // Starts a new watch of all keys, with an empty session.
  void Restart();
  // Ends the stream. The watcher keeps only its ResumePoint.
  void Leave();
  // Whether the node has everything that the watcher has received, and serves a watch from there.
  bool MayMoveTo(NodeIndex node) const;
  // These two return false if the watch has failed. Follow reads one chunk.
  bool MoveTo(NodeIndex node);
  bool Follow(NodeIndex node);
  void CheckFailure(NodeIndex node, const absl::Status& status);
  // Whether the plan retains tombstones for the whole run.
  bool KeepsAllTombstones() const;
  bool HasMissedDeletion(NodeIndex node) const;
  bool MayFall(const std::string& key, const Timestamp& from, const Timestamp& to) const;
  // Checks and records a reported version.
  void CheckEvent(const kv::KeyedVersion& version);
  void CheckMark(NodeIndex node);
  // Whether the plan has taken away the origin's disk, or has changed its membership.
  bool MayHaveLostWrites(const Origin& origin) const;
  // Reads all changes of the node, and compares the copy with its contents.
  void CompareWith(NodeIndex node);

  std::optional<NodeIndex> at_;           // The node that serves the watch.
  std::unique_ptr<kv::ChangeFeed> feed_;  // Null without such a node.
  kv::ResumePoint resume_point_;          // As in the latest message to the caller.
  // The check's own record of the watch: the writes that the feeds have passed, and the writes that every
  // snapshot since the first one has had.
  kv::VersionVector passed_;
  std::optional<kv::VersionVector> always_present_;
  std::optional<Contents> newest_read_;    // What a read sees in the snapshot of the feed's latest Begin.
  std::map<std::string, Timestamp> view_;  // The latest reported version of each key.
  std::map<std::string, uint64_t> with_value_;  // The expiries of those that are not deleted; 0: never.
  std::set<std::pair<std::string, Timestamp>> reported_;  // All reported versions.
  std::set<NodeIndex> with_lost_commits_;  // The nodes that have lost released writes in a power failure.
  uint64_t commits_ = 0;
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_CHECKS_WATCH_H_
