// A whole node without its threads, sockets and clocks. It owns the replicator, the fail-over and the
// pipeline of commits, and decides everything: when a write runs, when output may leave, which writes a short
// disk refuses, and whether the node counts as alive. The name and the shape follow RawNode of etcd-io/raft.
//
// Its *host* only moves bytes and time. It changes the node through named inputs, and sees the parts as
// read-only views. The server's Driver, the simulator, the golden cluster and the fuzzer are hosts. Each runs
// groups:
//
//   node.Begin(unix_us);
//   node.Propose(…); node.Receive(…); …   // Any number of inputs, until IsGroupFull().
//   node.RunWaitingWrites();
//   node.failover_inputs()->Receive(…);   // The inputs of the fail-over come last, so that they are fresh.
//   node.Stage();
//   node.Commit();
//   do {
//     // Report finished fsyncs with EndFsync, and carry out TakeReady().
//   } while (node.IsInGroup());
//
// Any of these calls may take long, and the host calls KeepAlive meanwhile. Fsyncs also end between groups,
// so it calls TakeReady there, too. The first group takes no inputs. After a failed commit or fsync, the node
// must not be used again.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_NODE_RAW_NODE_H_
#define LAMPPOST_SERVICES_KV_CORE_NODE_RAW_NODE_H_

#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/types/span.h"
#include "services/kv/core/failover/failover.h"
#include "services/kv/core/failover/unconfirmed_keys.h"
#include "services/kv/core/node/time_share.h"
#include "services/kv/core/replication/commit_pipeline.h"
#include "services/kv/core/replication/replicator.h"
#include "services/kv/core/replication/state_judge.h"
#include "services/storage/storage.h"

namespace lamppost::kv {
namespace testing {
struct NodeInternals;
}

class RawNode {
 public:
  struct Host {
    std::function<uint64_t()> now_us;  // A monotonic clock that is above 0.
    // Whether a reply to a client of a pair may wait for a commit; see UnconfirmedKeys. Empty: never.
    std::function<bool()> has_unconfirmed = nullptr;
    // Gets the new entries of Output::key_changes after each input that changes keys, so it sees each change
    // before the next write runs. May call ProposeFirst. May be empty.
    std::function<void(absl::Span<const KeyChange>)> on_key_changes = nullptr;
    uint64_t group_bytes_max = uint64_t{4} << 20;  // A group takes no input once it has written this much.
    // Runs every few milliseconds while a group works, and may call KeepAlive. May be empty.
    std::function<void()> on_progress = nullptr;
    // For the simulator; see Replicator::Observe. May be empty.
    Table::MergeObserver on_merge = nullptr;
    Undoer::Observer on_undo = nullptr;
  };

  struct Write {
    Proposal proposal;     // Has passed CheckProposal. Its id names its reply.
    uint64_t bytes = 0;    // Of its keys and values.
    bool is_long = false;  // It runs only once it would not hold up earlier writes, or after a second.
    // Set if its user may not write. Such transactions have a TimeShare, and run in the order of their ranks.
    std::optional<TimeShare::Rank> read_only_rank = std::nullopt;
    // Set for a gRPC call at a pair. Unless the node still executes in this version of its route when it is
    // the write's turn, the write has no effect, and fails with UNAVAILABLE (NO_PRIMARY).
    std::optional<uint64_t> route_version = std::nullopt;
  };
  struct Backlog {
    size_t writes = 0;
    uint64_t bytes = 0;
  };

  // What the host has to do now, in this order.
  struct Ready {
    CommitPipeline::Sendable sendable;
    std::optional<uint64_t> fsync;  // Run Storage::Fsync, and then pass this number to EndFsync.
    // Set once the group has ended: its output without the parts that `sendable` carries. Publish the route
    // first. The replies that are left belong to undoable writes.
    std::optional<Output> output;
    size_t announced_key_changes = 0;  // The first ones of `output`, which Host::on_key_changes has got.
    std::optional<OutgoingHeartbeat> heartbeat;
    std::optional<WitnessCall> witness_call;
  };

  // The latest sign of life of a step that cannot call KeepAlive itself, such as the write of a batch.
  struct Progress {
    uint64_t time_ms;
    uint64_t bytes = 0;  // That the step handles. A large one gets more time.
  };

  struct FreeSpace {
    uint64_t free_bytes;
    uint64_t spare_bytes;  // The free bytes that the store does not need for itself.
    uint64_t reserve_bytes;
    // The store would not survive a restart. The node then acknowledges no write of a client, but stays a
    // replica while it has room, because its memory may become the last copy.
    bool are_files_deleted = false;
  };

  // The storage must outlive the node. failover: unset if the node has no primary. Errors as for
  // Replicator::Open and Failover::Open.
  static absl::StatusOr<std::unique_ptr<RawNode>> Open(ReplicatorOptions options, Storage* storage,
                                                       const std::optional<FailoverOptions>& failover = {},
                                                       std::string witness_url = "");
  // Call it before the first group.
  void Start(Host host);

  // A group.
  void Begin(uint64_t unix_us);
  // Runs the write now if it may, and otherwise in this or a later group. Writes of one kind, undoable or
  // not, keep their order.
  void Propose(Write write);
  // Puts an undoable write ahead of all that wait, except that a read-only one needs its share.
  void ProposeFirst(Write write);
  void RunWaitingWrites();
  // Lets the fail-over decide, and returns the output, which belongs to the node.
  Output* Stage();
  // Begins and stages the last group of an orderly shutdown; see Replicator::ReleaseClock.
  Output* StageLast();
  // For UnconfirmedKeys. Call it between Stage and Commit, because reads see a write once its commit begins.
  UnconfirmedKeys::Commit StagedCommit() const;
  // Returns the Syncs that the host may send before Commit.
  std::vector<OutgoingMessage> TakeEarlySyncs() { return pipeline_.TakeEarlySyncs(&output_); }
  // As CommitPipeline::Commit. Until on_written, another thread may call KeepAlive and EndFsync.
  absl::Status Commit(const std::function<void()>& on_written = nullptr);
  // REQUIRES: the group is committed, or there is none.
  Ready TakeReady();
  // For a host without threads: commits, fsyncs and ends the group. All of its output may then leave.
  // REQUIRES: no fsync is running.
  absl::Status CommitAndFsync();
  bool IsInGroup() const { return is_in_group_; }
  bool IsGroupFull() const { return replicator().written_bytes() > full_at_bytes_; }
  // Whether the next undoable write would have to wait for a later group.
  bool MustDefer() const;

  // The other inputs of a group.
  void Receive(LinkId link, const SyncMessage& message);
  // As Rescuer::Receive. FAILED_PRECONDITION (NOT_PRIMARY) at the replica of a pair.
  absl::StatusOr<bool> Rescue(RescuePart part);
  Exchange* exchange() { return replicator_->exchange(); }
  HostControl* control() { return replicator_->control(); }
  // These two are also for KeepAlive. REQUIRES: the node belongs to a pair.
  FailoverInputs* failover_inputs() { return failover_.get(); }
  void NoteNewLink() { failover_->NoteNewLink(NowMs()); }

  // At any time.
  // Thread-safe. It must have observed the counter of a request before Propose, and have followed that of a
  // peer's message before Receive or ReceiveAnswer.
  LamportClock* clock() const { return replicator_->clock(); }
  void EndFsync(uint64_t commit);
  // Call it every few milliseconds while a group takes long. Returns nothing if the node counts as hanging.
  // Otherwise it first runs `feed`, which forwards the waiting inputs of the fail-over, if it can take them.
  std::optional<Failover::Liveness> KeepAlive(Progress progress, absl::FunctionRef<void()> feed);
  // For a long command, after KeepAlive. Returns why it should be aborted, or null.
  const char* WhyAbortCommand() const;
  // For a long command: whether the replies of earlier writes, and the reads of their keys, wait for it.
  bool HoldsUpEarlierWrites() const { return undoable_writes_ > 1 || HasUnconfirmed(); }
  // As CommitPipeline::HasStalled. The node then sends no heartbeats, and decides nothing.
  bool HasDiskStalled() const { return pipeline_.HasStalled(NowMs()); }

  // Between groups.
  void ReportFreeSpace(const FreeSpace& space);
  void ReportDamage() { judge_->ReportDamage(); }
  // Whether the host was woken only by the end of a short fsync, which needs no group. Any other reason for a
  // group ends the next wait.
  bool MaySkipGroup();
  // How long the next group may wait for inputs.
  uint64_t NextTimeoutMs() const;
  // Whether new writes should gather for a moment, because a group and its fsync take as much processor time
  // as tens of writes. unanswered: the writes without a reply.
  bool ShouldGatherWrites(size_t unanswered) const;

  // Views for reports.
  const ReplicatorView& replicator() const { return replicator_->view(); }
  const Failover* failover() const { return failover_.get(); }  // Null in a cluster.
  const CommitPipeline& pipeline() const { return pipeline_; }
  // As of the latest Stage.
  NodeState state() const { return state_; }
  bool is_disk_full() const { return is_disk_full_; }
  // The waiting writes that are not undoable. The host bounds the others until they are confirmed.
  const Backlog& backlog() const { return backlog_; }

 private:
  friend struct testing::NodeInternals;

  RawNode(std::unique_ptr<Replicator> replicator, Storage* storage);

  uint64_t NowMs() const { return host_.now_us() / 1000; }
  bool HasUnconfirmed() const { return host_.has_unconfirmed && host_.has_unconfirmed(); }
  bool Serves() const;
  bool IsOverloaded() const;
  bool MayRunFirstWaiting() const;
  void Run(Write write);
  void RunReadOnly();
  void AnnounceKeyChanges();
  void JudgeState();

  const std::unique_ptr<Replicator> replicator_;
  Storage* const storage_;
  std::unique_ptr<Failover> failover_;
  CommitPipeline pipeline_;
  std::optional<StateJudge> judge_;  // Set by Start.
  Host host_;
  NodeState state_ = NodeState::kDecidingIncarnation;
  bool is_disk_full_ = false;
  bool has_fsynced_ = false;  // Since the latest group, or the latest MaySkipGroup.

  std::deque<Write> waiting_;
  Backlog backlog_;
  std::optional<uint64_t> long_write_due_ms_;  // While the first of waiting_ is long.
  std::multimap<TimeShare::Rank, Write> read_only_;
  TimeShare read_only_share_;

  // The present or latest group.
  uint64_t groups_ = 0;
  bool is_in_group_ = false;
  uint64_t began_ms_ = 0;
  uint64_t full_at_bytes_ = 0;
  size_t undoable_writes_ = 0;
  size_t announced_key_changes_ = 0;
  std::vector<Reply> rejected_;  // See Write::route_version.
  bool is_deciding_ = false;     // Within Failover::Step.
  bool has_decided_ = false;
  Output output_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_NODE_RAW_NODE_H_
