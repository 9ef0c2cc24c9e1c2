// I5, I6, I7, I12 and I13: the guarantees of the stores, and the replication invariant behind them.
#ifndef LAMPPOST_TESTS_SIM_CHECKS_STORE_H_
#define LAMPPOST_TESTS_SIM_CHECKS_STORE_H_

#include <map>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "tests/sim/check.h"

namespace lamppost::sim {

// The replication invariant (docs/internals/protocol.md): a node whose version vector covers a write has that
// write or a higher version of its key, unless the tombstone was collected. I5 follows from it once the nodes
// have converged.
class VersionVectorInvariant : public Check {
 public:
  VersionVectorInvariant(const Facts* facts, Findings* findings)
      : Check("I5", facts, findings), checked_(facts->size()) {}
  void OnStarted(NodeIndex node) override { checked_[node] = kv::VersionVector(); }
  void OnCommitted(NodeIndex node, const kv::Output& output) override;

 private:
  std::vector<kv::VersionVector> checked_;  // By node: the part that has been checked.
};

// I5: an acknowledged write survives a restart. In the end, every node has it or a higher version of the key.
class AcknowledgedWritesSurvive : public Check {
 public:
  AcknowledgedWritesSurvive(const Facts* facts, Findings* findings) : Check("I5", facts, findings) {}
  void OnStarted(NodeIndex node) override;
  void OnEnd() override;
};

// Batches are whole (docs/internals/protocol.md): a node that serves reads and has one version of a batch
// also has the others, or higher ones. Until its version vector covers the batch, it may lack a key that a
// higher version has replaced, or that a full Sync had not yet brought to the node that relayed the batch,
// or that was lost with a disk during a full Sync. It may also have only the tombstones that went ahead to a
// full node, or the first keys of a repair (repair_of_an_interrupted_catch_up.plan).
class BatchesAreWhole : public Check {
 public:
  BatchesAreWhole(const Facts* facts, Findings* findings)
      : Check("batches", facts, findings), unchecked_(facts->size()) {}
  void OnStarted(NodeIndex node) override;
  void OnCommitted(NodeIndex node, const kv::Output& output) override;

 private:
  // Returns the keys of the batch that the node lacks.
  std::vector<std::string> MissingKeys(NodeIndex node, const Write& batch) const;
  void CheckBatch(NodeIndex node, const Write& batch);

  std::vector<std::set<std::string>> unchecked_;  // By node: the keys stored since it last served reads.
  // By batch and key: the nodes that have lacked this part during a full Sync.
  std::map<std::pair<Timestamp, std::string>, std::set<NodeIndex>> split_at_;
  std::set<Timestamp> sent_key_by_key_;
};

// I7: deleted keys do not come back.
//
// At a node, the version of a key never decreases. A tombstone is first collected once it is on stable
// storage everywhere. Nothing else is removed, and a node that has collected a tombstone accepts none of the
// versions that it deleted. In the end, no node has such a version, whatever disk it came from.
class DeletedKeysStayDeleted : public Check {
 public:
  DeletedKeysStayDeleted(const Facts* facts, Findings* findings) : Check("I7", facts, findings) {}
  void OnCommitted(NodeIndex node, const kv::Output& output) override;
  void OnEnd() override;

 private:
  bool WaitsFor(NodeIndex node, NodeIndex other) const;
  void CheckStable(NodeIndex node, const Facts::Removed& removed);

  std::map<NodeIndex, kv::VersionVector> gc_watermarks_;  // After the previous commit.
};

// I6 and I12: every stored version is exactly what its writer wrote. Damaged data on disks and in messages is
// rejected, not relayed.
class StoredValuesWereWritten : public Check {
 public:
  StoredValuesWereWritten(const Facts* facts, Findings* findings) : Check("I12", facts, findings) {}
  void OnCommitted(NodeIndex node, const kv::Output& output) override;
};

// I6: every value that was read had been written.
class ReadValuesWereWritten : public Check {
 public:
  ReadValuesWereWritten(const Facts* facts, Findings* findings) : Check("I6", facts, findings) {}
  void OnRead(NodeIndex node, const Request& request, const Reply& reply) override;
};

// I13: no message or reply depends on a batch that the disk has rejected.
class NothingDependsOnAFailedCommit : public Check {
 public:
  NothingDependsOnAFailedCommit(const Facts* facts, Findings* findings) : Check("I13", facts, findings) {}
  // Also reports batches that violate the rules of the store.
  void OnCommitFailed(NodeIndex node, const kv::Output& output) override;
  void OnSentAfterFailure(NodeIndex node) override;
};

// Everything up to a node's stable counter is durable at every member. Tombstones up to there may be
// collected. Not checked after the loss of a disk, because a full Sync then replaces this guarantee.
class StableIsDurableEverywhere : public Check {
 public:
  StableIsDurableEverywhere(const Facts* facts, Findings* findings)
      : Check("stable", facts, findings), checked_(facts->size()) {}
  void OnStarted(NodeIndex node) override { checked_[node] = 0; }
  void OnCommitted(NodeIndex node, const kv::Output& output) override;

 private:
  std::vector<uint64_t> checked_;  // By node: the highest stable counter that has been checked.
};

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_CHECKS_STORE_H_
