// A simulated host: its disk, and the process that runs the production Replica, CommitPipeline, StateJudge,
// Failover and UnconfirmedKeys.
//
// The process follows services/kv/driver/driver.cc. It has four threads, which can hang together or, in the
// case of the driver and the flushes, alone. After a hang, they continue in any order.
//
// Not thread-safe.
#ifndef LAMPPOST_TESTS_FAILOVER_SIM_NODE_H_
#define LAMPPOST_TESTS_FAILOVER_SIM_NODE_H_

#include <array>
#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "services/kv/core/failover/failover.h"
#include "services/kv/core/failover/unconfirmed_keys.h"
#include "services/kv/core/replication/commit_pipeline.h"
#include "services/kv/core/replication/replica.h"
#include "services/kv/core/replication/state_judge.h"
#include "services/kv/server/codec/sync_frames.h"
#include "tests/failover_sim/history.h"
#include "tests/failover_sim/network.h"
#include "tests/failover_sim/run.h"
#include "tests/failover_sim/witness_host.h"
#include "tests/oracle/oracle.h"
#include "tests/oracle/recorder.h"
#include "tests/sim/disk.h"

namespace lamppost::kv::failover_sim {

class Node;
class Port;

struct Cluster {
  Cluster(Family family, uint64_t seed, std::ostream* log);

  // Call it after a disk has lost writes that it was allowed to lose.
  void NoteDiskLoss();

  Run run;
  Network network;
  WitnessHost witness;
  History history;
  oracle::Oracle oracle;
  oracle::Recorder recorder;
  bool has_lost_disk = false;
  VersionVector shown;        // The writes on which replies may have depended.
  uint64_t shown_claims = 0;  // The same for ElectionState::claims.
  std::vector<std::unique_ptr<Node>> nodes;
};

enum class Thread { kDriver, kLinks, kPort, kFlushes };
// The moments of a group with Redis writes at which a fault can strike.
enum class Moment { kBeforeCommit, kBeforeSend, kAfterSend };
// Whether a write waits while the replica is congested. A node's own writes, such as merges, cannot.
enum class Patience { kWaits, kCannotWait };
enum class RedisMode { kPrimary, kIndependent };

// As PublishedRoute and ReadClock: the driver's results for the other threads.
struct Published {
  Route route;
  UnconfirmedKeys keys;
  uint64_t lease_ends_ms = UINT64_MAX;
  uint64_t unix_ms_max = UINT64_MAX;
  ElectionState state;
  bool is_protected = false;     // See WitnessStatus::problem.
  VersionVector version_vector;  // Stays when the process ends.
};

class Node {
 public:
  using OnReply = std::function<void(const absl::StatusOr<WriteResult>&)>;

  Node(NodeIndex index, Cluster* cluster);
  ~Node();

  // Faults.
  void Start(RedisMode mode = RedisMode::kPrimary);
  void Kill();
  void LosePower();
  // As SIGTERM. The process ends within kStopMs.
  void Terminate();
  static constexpr uint64_t kStopMs = 3000;
  void Hang(uint64_t duration_ms);
  void StallDriver(uint64_t duration_ms);
  // The group works for this time, and reports its progress.
  void ProlongNextGroup(uint64_t duration_ms) { work_ms_ = duration_ms; }
  void SlowDisk(uint64_t flush_ms) { slow_flush_ms_ = flush_ms; }
  void StallDisk(uint64_t duration_ms);
  void FillDisk(std::optional<Exempt> exempt);
  // REQUIRES: !is_up().
  void ExchangeDisk(std::unique_ptr<sim::Disk> disk) { disk_ = std::move(disk); }
  void HandOver(NodeIndex successor);
  // The operator gives up if the node does not take the command while `is_wanted` holds.
  void Force(std::function<bool()> is_wanted);
  // For the next start. Empty: none.
  void set_witness_url(std::string url) { witness_url_ = std::move(url); }
  // Runs the action once, at the next such moment. Null removes the trap.
  void SetTrap(Moment moment, Action action) { trap_ = {moment, std::move(action)}; }

  // Returns an action that runs `action` as soon as the thread runs, unless this process has ended.
  Action On(Thread thread, Action action);
  // on_reply runs on the driver's thread, as WriteWaiter::Done does.
  void Propose(Proposal proposal, OnReply on_reply, Patience patience = Patience::kWaits);
  // Proposes a Redis call, which runs only in this route version. on_reply gets nothing after an error.
  void ProposeCall(const CallPtr& call, uint64_t route_version,
                   std::function<void(std::optional<std::string>)> on_reply);
  // Runs a Redis call on the committed data, and returns its reply.
  std::string Read(const CallPtr& call);
  // Call it when the call leaves this node or runs here.
  void NoteWait(Call* call) const;
  // Call it when the reply to a call leaves the node that has run it.
  void CheckDurable(const Call& call) const;
  void NoteShown() const;
  void Drained(uint64_t route_version);

  NodeIndex index() const { return index_; }
  bool is_up() const { return replica_ != nullptr; }
  bool IsHanging() const { return threads_[static_cast<size_t>(Thread::kLinks)].hangs > 0; }
  // Whether all peers have echoed a heartbeat from after this time of the run.
  bool IsEchoedSince(uint64_t run_ms) const;
  bool HasUndoLog() const;
  // These two REQUIRE is_up().
  const Replica& replica() const { return *replica_; }
  Port* port() { return port_.get(); }
  const sim::Disk& disk() const { return *disk_; }
  const Published& published() const { return published_; }
  uint64_t MonotonicMs() const { return run_->now_ms() + 1000 * (index_ + 1); }

 private:
  struct ThreadState {
    int hangs = 0;
    std::deque<Action> waiting;
  };
  struct Input {
    uint64_t counter = 0;  // Of a peer's message.
    Action apply;
  };
  // The Syncs or the heartbeats for one peer.
  struct Stream {
    ConnectionPtr connection;
    uint64_t backoff_ms = 0;
  };
  // A proposal without a reply.
  struct Waiter {
    OnReply on_reply;
    std::vector<Operation> operations;  // Those of a transaction are known once it has run.
    bool is_resolution = false;
    std::vector<oracle::WriteId> writes = {};  // Of a gRPC client, from its commit on.
  };
  enum StreamKind { kSyncs, kHeartbeats };

  uint64_t UnixUs() const;
  uint64_t Tenure(uint64_t route_version) const { return (process_ * 8 + index_) << 32 | route_version; }
  void RunOn(Thread thread, Action action);
  void After(uint64_t delay_us, Thread thread, Action action);
  void Suspend(Thread thread, uint64_t duration_us);

  void Enqueue(uint64_t counter, Action apply);
  void Wake(uint64_t delay_us);
  void BeginGroup();
  void ApplyInputs();
  void WorkUntil(uint64_t end_ms);
  void EndGroup();
  bool HasRunnableWrite() const { return !deferred_.empty() && !replica_->IsCongested(); }
  void RunWrites();
  void Reach(Moment moment, Action next);
  void Commit();
  void RecordGroup();
  void Answer(const Reply& reply);
  void AwaitUnblocked();
  void AdvancePipeline();
  void EndFlushes();
  void Flush(uint64_t commit);
  void KeepAlive();
  void Publish();
  void Dispatch();
  void SendHeartbeats(std::vector<OutgoingHeartbeat> heartbeats);
  void CallWitness();
  void Send(CommitPipeline::Released released);

  void CheckWhole();
  void CheckUndo(const std::map<std::string, Version>& before, uint64_t first_logged);
  void CheckSweep(const std::string& key, const Timestamp& write);
  std::map<std::string, Version> RedisVersions() const;

  void Connect(PeerIndex peer, StreamKind kind);
  void Reconnect(PeerIndex peer, StreamKind kind);
  NodeIndex NodeAt(PeerIndex peer) const { return peer < index_ ? peer : peer + 1; }
  void SendFrames(Node* to, const ConnectionPtr& connection, const SyncMessage& message);
  void ReceiveRequest(Node* sender, const ConnectionPtr& connection, const std::string& request);
  void ReceiveReceipt(NodeIndex from, uint64_t frame);
  void ReceiveSync(const ConnectionPtr& connection, SyncMessage message);
  void ReceiveAnswer(const ConnectionPtr& connection, SyncAnswer answer);
  void ReceiveHeartbeat(Heartbeat heartbeat);

  const NodeIndex index_;
  Cluster* const cluster_;
  Run* const run_;
  const uint64_t wall_skew_ms_;
  std::unique_ptr<sim::Disk> disk_;
  VersionVector flushed_;  // The writes that a flush has made durable.
  std::string witness_url_;
  uint64_t slow_flush_ms_ = 0;
  uint64_t work_ms_ = 0;
  std::optional<Exempt> full_disk_;
  std::pair<Moment, Action> trap_;
  uint64_t pauses_ = 0;  // As PauseWatch counts them.
  // The latest hang of more than 3 s.
  uint64_t long_hang_began_ms_ = 0;
  uint64_t process_ = 0;  // Rises at each start and end.

  // The state of the process.
  std::unique_ptr<Replica> replica_;
  std::unique_ptr<CommitPipeline> pipeline_;
  std::vector<uint64_t> ended_flushes_;
  std::map<std::string, uint64_t> echoed_ms_;  // By node id, in MonotonicMs.
  std::unique_ptr<StateJudge> judge_;
  FailoverOptions failover_options_;
  std::unique_ptr<Failover> failover_;  // Null in RedisMode::kIndependent.
  std::unique_ptr<Port> port_;
  Published published_;
  std::array<ThreadState, 4> threads_;
  std::vector<std::array<Stream, 2>> streams_;  // By PeerIndex and StreamKind.
  std::map<LinkId, ConnectionPtr> inbound_;
  std::map<LinkId, FrameReader> frame_readers_;
  std::deque<Input> inputs_;
  std::deque<Proposal> deferred_;
  std::vector<Action> failover_inputs_;
  std::map<ProposalId, Waiter> waiters_;
  ProposalId next_proposal_ = 1;
  uint64_t wake_us_ = UINT64_MAX;
  bool is_first_group_ = true;
  bool is_stopping_ = false;
  // The state of the present group.
  std::optional<Output> output_;
  std::map<ProposalId, Execution> executions_;
  uint64_t group_unix_ms_ = 0;
  bool runs_failover_ = false;
  bool is_blocked_ = false;
  bool has_undone_ = false;
};

}  // namespace lamppost::kv::failover_sim

#endif  // LAMPPOST_TESTS_FAILOVER_SIM_NODE_H_
