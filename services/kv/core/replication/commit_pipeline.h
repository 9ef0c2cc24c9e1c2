// Commits the groups of a replicator without waiting for the disk, and holds back their output (messages,
// answers and replies) until the data that the output depends on is durable enough.
//
// A commit only writes to the page cache. Another thread runs the fsync while the next groups are processed.
// The durability mode only decides which fsync an output has to wait for. The last column refers to the
// stored reservation of Lamport counters, which keeps a node from reusing a counter after a crash.
//
// | output                                | waits for fsync of its commit | waits for fsync of reservation |
// | a Sync to an in-sync replica          | no                            | no                             |
// | an answer to the node's primary       | with Durability::kSync        | no                             |
// | the reply to an undoable write        | see UnconfirmedKeys           | no, as it shows no counter     |
// | all other Syncs, answers and replies  | with Durability::kSync        | yes                            |
//
// The first row lets a primary and its replica fsync in parallel (D. Ongaro, "Consensus: Bridging Theory and
// Practice", 2014, section 10.2.1). After a power failure, the replica can therefore have writes and counters
// that the primary has lost. The former primary then starts a new incarnation, so it never reuses a
// timestamp.
//
// The Syncs of a large batch are even sent before the batch is committed, so that both nodes store it in
// parallel. A mere crash of the process can then lose sent writes, like a power failure. So the store is
// marked until the commit has finished, and a restart treats a marked store as after a power failure.
//
// No output is sent before all earlier commits with Urgency::kMustBeStable are fsynced, and no output waits
// for a commit with Urgency::kCleanUp. The Syncs for each peer, the answers, and the replies are each sent in
// their original order.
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
  // The number of concurrent fsyncs. With two, a new write need not wait for the end of an fsync that began
  // before it.
  static constexpr size_t kFsyncsMax = 2;
  // By default, a disk counts as stalled if it completes no fsync for this long.
  static constexpr uint64_t kStallMs = 2000;

  struct Sendable {
    std::vector<OutgoingMessage> messages;
    std::vector<OutgoingAnswer> answers;
    std::vector<Reply> replies;
  };

  // storage: the one that the replicator was opened on. Both must outlive this object.
  CommitPipeline(Replicator* replicator, Storage* storage) : replicator_(replicator), storage_(storage) {}

  // Removes and returns the Syncs that may be sent before the commit. REQUIRES: Commit is called next.
  std::vector<OutgoingMessage> TakeEarlySyncs(Output* output);
  // Commits the output's batch, and moves its messages, answers and replies into the pipeline. Replies to
  // undoable writes stay in `output`. Returns the errors of Replicator::Commit. The pipeline's state does not
  // change before `on_written` is called, so until then another thread may call the functions that are
  // allowed within a group. REQUIRES: !IsBlocked().
  absl::Status Commit(Output* output, const std::function<void()>& on_written = nullptr);
  // If an fsync is due, returns the number of the latest commit. The caller must then run Storage::Fsync, and
  // pass that number to EndFsync.
  std::optional<uint64_t> BeginFsync(uint64_t now_ms);
  // Reports the success of an fsync. It takes effect once the earlier fsyncs have succeeded, too.
  void EndFsync(uint64_t commit, uint64_t now_ms);
  // Returns the output that may be sent now. Syncs for a connection that has since closed are dropped.
  Sendable TakeSendable();

  // The number of the latest commit on stable storage. Commits with a non-empty batch are numbered from 1.
  uint64_t fsynced() const { return fsynced_; }
  // The number of the commit that must be fsynced before gRPC clients may see the current data.
  uint64_t awaited() const { return awaited_; }
  // The number of the commit that must be fsynced before Redis clients may see the writes of the next batch.
  // 0: none.
  uint64_t awaited_by_next_writes() const { return IsSync() ? committed_ + 1 : 0; }

  // Whether the next group has to wait for an fsync, either because of a commit with Urgency::kMustBeStable,
  // or because too much output or unsynced data has accumulated.
  bool IsBlocked() const;
  // Whether the reply to a new write would need an fsync that cannot start yet, because kFsyncsMax fsyncs are
  // running.
  bool IsSaturated() const { return IsSync() && fsyncs_.size() == kFsyncsMax; }
  // How long an fsync of this size may take. Large ones get the time for their bytes at 4 MB/s.
  uint64_t PatienceMs(uint64_t bytes) const { return kStallMs + extra_patience_ms_ + bytes / 4000; }
  void set_extra_patience_ms(uint64_t extra_patience_ms) { extra_patience_ms_ = extra_patience_ms; }
  // Whether the oldest running fsync has exceeded PatienceMs.
  bool HasStalled(uint64_t now_ms) const;
  // The time until the next periodic fsync, which covers the commits that no output waits for.
  uint64_t NextTimeoutMs(uint64_t now_ms) const;

 private:
  template <typename Item>
  struct Held {
    uint64_t commit;  // The commit that must be fsynced before the item is sent.
    Item item;
  };
  struct PeerQueue {
    uint64_t connection = 0;  // OutgoingLink::connections when the messages were queued.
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
  uint64_t extra_patience_ms_ = 0;
  // Commit numbers, in ascending order: urgent_ <= awaited_by_primary_ <= awaited_ <= committed_.
  uint64_t urgent_ = 0;              // The latest commit with Urgency::kMustBeStable.
  uint64_t awaited_by_primary_ = 0;  // What an answer to the node's primary waits for.
  uint64_t awaited_ = 0;             // What the output in the last row of the table waits for.
  uint64_t committed_ = 0;

  uint64_t fsynced_ = 0;
  uint64_t committed_bytes_ = 0;  // This and the next field are totals since the start.
  uint64_t fsynced_bytes_ = 0;
  std::deque<Fsync> fsyncs_;  // In progress, the oldest first.
  uint64_t progress_ms_ = 0;  // When the first entry of fsyncs_ became the oldest running fsync.
  uint64_t fsync_due_ms_ = 0;

  std::deque<Held<uint64_t>> clock_limits_;  // The reservations that are not fsynced yet.
  std::vector<PeerQueue> peers_;             // By PeerIndex.
  std::deque<Held<OutgoingAnswer>> answers_;
  std::deque<Held<Reply>> replies_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_COMMIT_PIPELINE_H_
