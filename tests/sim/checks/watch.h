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
// in ascending order, and only versions that its session covers. In the end it has reported the contents of
// every node. While tombstones are retained, it can continue at every node. While a pair keeps its promises,
// a copy that is marked as consistent equals the latest snapshot that the watch has read.
class WatchIsComplete : public Check {
 public:
  WatchIsComplete(const Facts* facts, Findings* findings) : Check("watch", facts, findings) { Restart(); }
  void OnStopped(NodeIndex node, Loss loss, size_t lost) override;
  void OnDiskExchanged(NodeIndex node) override;
  void OnReleased(NodeIndex node) override;
  void OnEnd() override;
  void OnNotSettled(const std::string&) override { feed_->Suspend(); }

 private:
  // Starts a new watch of all keys, without a session.
  void Restart();
  void MoveTo(NodeIndex node);
  bool MayMoveTo(NodeIndex node) const;
  // Reads one chunk. Returns false if the node cannot serve the watch.
  bool Follow(NodeIndex node);
  // Whether the plan retains tombstones for the whole run.
  bool KeepsAllTombstones() const;
  bool MayFall(const std::string& key, const Timestamp& from, const Timestamp& to) const;
  // Checks and records a reported version.
  void CheckEvent(const kv::KeyedVersion& version);
  // Sets newest_read_. The snapshot itself must not outlive its disk.
  void NoteRead(const kv::StoreReader& snapshot);
  void CheckCopy();

  std::optional<NodeIndex> at_;  // The node that serves the watch.
  kv::VersionVector session_;    // As in the latest message to the caller.
  std::unique_ptr<kv::ChangeFeed> feed_;
  std::map<std::string, Timestamp>
      newest_read_;                        // The keys with a value in the snapshot of the latest Begin.
  std::map<std::string, Timestamp> view_;  // The latest reported version of each key.
  std::set<std::string> with_value_;       // Those of them that are not deleted.
  std::set<std::pair<std::string, Timestamp>> reported_;  // All reported versions.
  uint64_t commits_ = 0;
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_CHECKS_WATCH_H_
