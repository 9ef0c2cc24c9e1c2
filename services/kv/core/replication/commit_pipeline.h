// Commits the groups of a replicator without waiting for the disk, and holds their output until it may leave.
//
// A commit only writes to the page cache. Another thread runs the fsync during the next groups. The
// durability decides only which fsync an output waits for:
//
// | output                                | waits for its commit | waits for its counters' reservation |
// | a Sync to an in-sync replica          | no                   | no                                  |
// | an answer to the node's primary       | with kSync           | no                                  |
// | the reply to an undoable write        | see UnconfirmedKeys  | no, because it shows no counter     |
// | all other Syncs, answers and replies  | with kSync           | yes                                 |
//
// With the first row, a primary and its replica fsync at the same time (D. Ongaro, "Consensus: Bridging
// Theory and Practice", 2014, section 10.2.1). After a power failure, a replica can therefore have writes and
// counters that their origin has lost. The origin then starts a new incarnation, and so repeats no timestamp.
//
// The Syncs of a large batch even leave before its commit, so that both nodes store it at the same time. A
// crash of the process then has the same effect. So the store counts as one that may have lost power, until
// the commit has ended.
//
// Nothing leaves before an earlier commit with Urgency::kMustBeStable is fsynced, and nothing waits for one
// with Urgency::kCleanUp. The Syncs for a peer, the answers and the replies each keep their order.
//
// Pure; not thread-safe. Only EndFsync and the const functions may run within a group. Times are those of
// Replicator::Begin.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_COMMIT_PIPELINE_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_COMMIT_PIPELINE_H_

#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <optional>
#include <vector>

#include "absl/status/status.h"
#include "services/kv/core/replication/replicator.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

class CommitPipeline {
 public:
  // With a second fsync, a write need not wait for the end of one that has begun without it.
  static constexpr size_t kFsyncsMax = 2;
  // A disk that completes no fsync for this time has stalled. A large fsync gets the time of 4 MB/s, too.
  static constexpr uint64_t kStallMs = 2000;
  static constexpr uint64_t PatienceMs(uint64_t bytes) { return kStallMs + bytes / 4000; }

  struct Sendable {
    std::vector<OutgoingMessage> messages;
    std::vector<OutgoingAnswer> answers;
    std::vector<Reply> replies;
  };

  // storage: the one that the replicator was opened on. Both must outlive this object.
  CommitPipeline(Replicator* replicator, Storage* storage) : replicator_(replicator), storage_(storage) {}

  // Takes the Syncs that may leave before the commit. REQUIRES: Commit follows.
  std::vector<OutgoingMessage> TakeEarlySyncs(Output* output);
  // Commits the batch. Takes the messages, the answers, and the replies except those to undoable writes.
  // Errors as for Replicator::Commit. REQUIRES: !IsBlocked().
  // The pipeline does not change before on_written, so another thread may use it as within a group until
  // then.
  absl::Status Commit(Output* output, const std::function<void()>& on_written = nullptr);
  // If an fsync is due, returns the number of the latest commit. The caller then runs Storage::Fsync.
  std::optional<uint64_t> BeginFsync(uint64_t now_ms);
  // Reports the success of an fsync. It takes effect once the earlier fsyncs have succeeded, too.
  void EndFsync(uint64_t commit, uint64_t now_ms);
  // Returns the output that may leave now. Drops the Syncs of connections that have ended meanwhile.
  Sendable TakeSendable();

  // Batches that are not empty are numbered from 1 on. The latest one on stable storage:
  uint64_t fsynced() const { return fsynced_; }
  // The one that must be fsynced before gRPC clients may see the present data:
  uint64_t awaited() const { return awaited_; }
  // The one that must be fsynced before Redis clients may see the writes of the next batch:
  uint64_t awaited_by_next_writes() const { return IsSync() ? committed_ + 1 : 0; }

  // Whether the next group has to wait for an fsync: after an urgent commit, or because much output is held.
  bool IsBlocked() const;
  // Whether the fsync of a further write could not begin yet, although its reply would wait for it.
  bool IsSaturated() const { return IsSync() && fsyncs_.size() == kFsyncsMax; }
  // While this is true, the node counts as hanging.
  bool HasStalled(uint64_t now_ms) const;
  // The time until an fsync is due that no output waits for.
  uint64_t NextTimeoutMs(uint64_t now_ms) const;

 private:
  template <typename Item>
  struct Held {
    uint64_t commit;  // That must be fsynced first.
    Item item;
  };
  struct PeerQueue {
    uint64_t connection = 0;  // As OutgoingLink::connections.
    std::deque<Held<OutgoingMessage>> messages;
  };
  struct Fsync {
    uint64_t commit;
    uint64_t committed_bytes;
    VersionVector version_vector;
    bool has_ended = false;
  };

  bool IsSync() const { return replicator_->view().options().durability == Durability::kSync; }
  uint64_t LatestFsyncBegun() const { return fsyncs_.empty() ? fsynced_ : fsyncs_.back().commit; }
  void RaiseRequirements(const Output& output);
  void Hold(Output* output);
  template <typename Item>
  void TakeFsynced(std::deque<Held<Item>>* held, std::vector<Item>* sendable) const;

  Replicator* const replicator_;
  Storage* const storage_;
  // Numbers of commits. Each is at most the next one.
  uint64_t urgent_ = 0;              // The latest one with Urgency::kMustBeStable.
  uint64_t awaited_by_primary_ = 0;  // The second row of the table.
  uint64_t awaited_ = 0;             // The last row.
  uint64_t committed_ = 0;

  uint64_t fsynced_ = 0;
  uint64_t committed_bytes_ = 0;  // These two since the start.
  uint64_t fsynced_bytes_ = 0;
  std::deque<Fsync> fsyncs_;  // In progress, the oldest first.
  uint64_t progress_ms_ = 0;  // Since when the first of them is the first.
  uint64_t fsync_due_ms_ = 0;

  std::deque<Held<uint64_t>> clock_limits_;  // The reservations that are not fsynced yet.
  std::vector<PeerQueue> peers_;             // By PeerIndex.
  std::deque<Held<OutgoingAnswer>> answers_;
  std::deque<Held<Reply>> replies_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_COMMIT_PIPELINE_H_
