// Records what really happened in a run: all writes, which other writes their writers knew, and which
// versions each node has committed and made durable. The checks compare the replicas with these facts. The
// replicas have no access to them.
//
// Facts is the first observer, so it already includes the event that a check is handling. "The current group"
// below is the group of that event.
#ifndef LAMPPOST_TESTS_SIM_FACTS_H_
#define LAMPPOST_TESTS_SIM_FACTS_H_

#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "absl/container/flat_hash_map.h"
#include "services/kv/core/version.h"
#include "tests/sim/node.h"
#include "tests/sim/timed_observer.h"

namespace lamppost::sim {

struct Write {
  struct Change {
    std::string key;
    std::optional<kv::Value> value;              // Unset: a deletion.
    std::optional<Timestamp> replaced;           // The version that the coordinator replaced.
    std::vector<Timestamp> maybe_replaced = {};  // Others from the same group that it may have replaced.
    kv::CausalContext causal_context;            // As stored with the version.
    uint64_t expires_unix_ms = 0;                // By the coordinator's wall clock; 0: never.
    std::optional<int64_t> delta = {};  // Of an increment. Its value is empty until it is stored or sent.
    bool has_ttl = false;
  };

  Timestamp timestamp;
  NodeIndex coordinator = 0;
  std::vector<Change> changes;
  kv::VersionVector version_vector;     // The coordinator's at the proposal, raised by the session.
  kv::VersionVector unapplied_session;  // The part of the session that the coordinator lacked.
  bool exact = true;                    // False if the writer may have known more writes than these.
  bool committed = false;               // By the coordinator, as durably as the mode requires.
  bool gone = false;                    // Lost with a disk, and no other member had it.
  std::string request_id;               // The client's; may be empty.
  uint64_t number = 0;                  // The position in the order of all writes.
  bool internal = false;                // Made by the node itself: an expiry or a record.

  const Change* Find(const std::string& key) const {
    for (const Change& change : changes) {
      if (change.key == key) return &change;
    }
    return nullptr;
  }
};

class Facts : public TimedObserver {
 public:
  using TimedObserver::Watch;

  // A version that the current group has stored.
  struct Stored {
    std::string key;
    kv::Version version;
    std::optional<Timestamp> previous;  // The node's previous version of the key.
  };
  // A version that the current group has removed from the store.
  struct Removed {
    std::string key;
    Timestamp version;
    bool is_tombstone = false;
    bool was_collected = false;  // Some node had already collected this tombstone or a higher one.
  };
  // A write that the current group has acknowledged, possibly as a replay.
  struct Answered {
    kv::Proposal proposal;
    kv::WriteResult result;
  };
  // The version of each key that a node holds.
  using Holding = absl::flat_hash_map<std::string, Timestamp>;

  // The plan must outlive this object. Call both Watch functions before the run.
  explicit Facts(const Plan& plan) : plan_(plan), views_(plan.machines()) {}
  void Watch(std::vector<std::unique_ptr<Node>>* nodes) { nodes_ = nodes; }

  const Plan& plan() const { return plan_; }
  size_t size() const { return views_.size(); }
  const Node& node(NodeIndex index) const { return *(*nodes_)[index]; }

  // All writes by origin, in the order of their counters.
  using Writes = std::vector<std::unique_ptr<Write>>;
  const std::map<Origin, Writes>& writes() const { return writes_; }
  Write* Find(const Timestamp& timestamp) const;

  // Return the versions that the node holds after its latest commit, and after its latest flush.
  const Holding& HeldBy(NodeIndex node) const { return views_[node].current; }
  const Holding& DurablyHeldBy(NodeIndex node) const {
    return plan_.durability == kv::Durability::kSync ? views_[node].current : views_[node].durable;
  }
  bool Holds(NodeIndex node, const std::string& key, const Timestamp& at_least) const;
  const std::vector<Stored>& stored() const { return stored_; }
  const std::vector<Removed>& removed() const { return removed_; }
  // Records that a disk has lost a version of the key without a trace. Until the repair, the version may be
  // missing on other nodes, too.
  void NoteRot(const std::string& key) { rotten_.insert(key); }
  bool IsRotten(const std::string& key) const { return rotten_.count(key) > 0; }
  // Whether any node has collected a tombstone of the key with at least this timestamp. IsCollectedBy:
  // whether this node's GC watermark covers such a tombstone.
  bool IsCollected(const std::string& key, const Timestamp& at_least) const;
  bool IsCollectedBy(NodeIndex node, const std::string& key, const Timestamp& at_least) const;
  // Returns a collected deletion of the key that was made after `version` and has a higher timestamp, or
  // null. If a node is given, only deletions that its GC watermark covers count.
  const Write* CollectedAfter(const std::string& key, const Timestamp& version,
                              std::optional<NodeIndex> node) const;
  const std::vector<Answered>& answered() const { return answered_; }
  // The writes of the current group. Their replies may follow in a later group.
  const std::vector<Timestamp>& issued() const { return issued_; }
  // The maximum number of writes in the current group that no client requested.
  uint64_t internal_writes() const { return internal_writes_; }
  // The keys whose committed version was missing when the latest node started.
  const std::vector<std::string>& missing() const { return missing_; }

  // Whether the writer of `later` knew `earlier`, another write of the key: its version vector covered
  // `earlier`, or it replaced `earlier`, or it replaced a version whose writer knew `earlier`. Unset if this
  // depends on a write with inexact knowledge.
  std::optional<bool> Knew(const Write& later, const Timestamp& earlier, const std::string& key) const;

  // Whether any node has lost its disk, or acknowledged writes in a power failure.
  bool AnyDiskLost() const { return !losses_.empty(); }
  bool DiskLost(NodeIndex node) const { return views_[node].lost; }
  const std::vector<history::DiskLoss>& losses() const { return losses_; }

  void OnStarted(NodeIndex node) override;
  void OnStopped(NodeIndex node, Loss loss, size_t lost) override;
  void OnDiskExchanged(NodeIndex node) override;
  void OnSent(const Packet& packet) override;
  void OnReceived(NodeIndex node, const Packet& packet, uint64_t now) override;
  void OnProposed(NodeIndex node, const kv::Proposal& proposal,
                  const kv::VersionVector& version_vector) override;
  void OnAttempted(NodeIndex node, const kv::Output& output, uint64_t now) override;
  void OnCommitted(NodeIndex node, const kv::Output& output) override;
  void OnFlushed(NodeIndex node, const kv::VersionVector& version_vector) override;

 private:
  struct Proposed {
    kv::Proposal proposal;
    kv::VersionVector version_vector;
    kv::VersionVector unapplied_session;
    bool waits = false;       // Proposed in an earlier group.
    bool exact = true;        // The coordinator knew all nodes of the session.
    bool registered = false;  // Applied, but the reply may wait for other nodes.
  };
  struct View {
    Holding current;
    Holding durable;
    Holding expected;  // The versions that must still exist after a restart.
    // The changes of each unflushed batch. Unset: the key was removed.
    std::deque<std::vector<std::pair<std::string, std::optional<Timestamp>>>> unflushed;
    std::map<kv::ProposalId, Proposed> proposed;             // Not answered yet.
    std::map<std::string, std::vector<Timestamp>> arriving;  // Received since the last group, by key.
    bool lost = false;
    uint64_t conflicts = 0;       // The number that its process has counted so far.
    uint64_t counter_merges = 0;  // Likewise.
  };

  void Register(NodeIndex node, kv::ProposalId id, const Timestamp& version);
  bool Expires(const Timestamp& timestamp, const std::string& key) const;
  // Whether the node has received the version from a peer since its last group.
  bool HasArrived(NodeIndex node, const std::string& key, const Timestamp& version) const;
  void RegisterInternalWrites(NodeIndex node, const kv::Output& output);
  Write* AddInternal(NodeIndex node, const Timestamp& timestamp);
  void Add(std::unique_ptr<Write> write);
  // Adds the causal context and the expiry of a stored version to its write.
  void CompleteWrite(const Stored& stored);
  void Remove(NodeIndex node, const std::string& key);
  // Applies the batches that the disk has flushed to `durable`.
  void NoteFlushed(NodeIndex node);
  // Reloads what the node holds from its disk.
  void Rebuild(NodeIndex node);
  void FindUnreportedCollections(NodeIndex node, const Holding& found);
  bool IsMemberForOthers(NodeIndex node) const;
  // Records a loss of data on a node, and marks the writes that no member holds any more.
  void RecordDataLoss(NodeIndex node);

  const Plan& plan_;
  std::vector<std::unique_ptr<Node>>* nodes_ = nullptr;
  std::vector<View> views_;
  std::map<Origin, Writes> writes_;
  std::vector<Stored> stored_;
  std::vector<Removed> removed_;
  std::map<std::string, std::set<Timestamp>> collected_;  // Collected tombstones, by key.
  std::set<std::string> rotten_;                          // Keys.
  uint64_t next_number_ = 0;
  std::vector<Answered> answered_;
  std::vector<Timestamp> issued_;
  std::vector<std::string> missing_;
  uint64_t internal_writes_ = 0;
  std::vector<history::DiskLoss> losses_;
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_FACTS_H_
