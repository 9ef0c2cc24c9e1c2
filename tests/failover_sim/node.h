// A simulated machine: its disk, and the process that hosts the production RawNode and PublishedRoute.
//
// The process has four threads, which can hang together or, in the case of the driver and the flushes, alone.
// After a hang, they continue in any order. Commands and commits take time, while inputs pile up.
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
#include <set>
#include <string>
#include <vector>

#include "services/kv/core/node/raw_node.h"
#include "services/kv/driver/published_route.h"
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
  bool needs_operator = false;  // The witness can tell that acknowledged writes are lost.
  std::set<std::string> evicted_keys;
  VersionVector shown;        // The writes on which replies may have depended.
  uint64_t shown_claims = 0;  // The same for ElectionState::claims.
  std::vector<std::unique_ptr<Node>> nodes;
};

enum class Thread { kDriver, kLinks, kPort, kFlushes };
// The moments of a group with Redis writes at which a fault can strike.
enum class Moment { kBeforeCommit, kBeforeSend, kAfterSend };
// Whether a write waits while the replica is congested. A node's own writes, such as merges, cannot.
enum class Patience { kWaits, kCannotWait };

// Whether a long commit works, or waits for the disk.
enum class Commit { kMakesProgress, kIsStuck };

// The node after its latest group, for the other threads and for the checks.
struct Published {
  Route route;
  uint64_t unix_ms_max = UINT64_MAX;  // As in ReadClock.
  ElectionState state;
  bool is_protected = false;     // See WitnessStatus::problem.
  bool asks_for_force = false;   // See LossStatus. A witness that does not answer is no reason.
  VersionVector version_vector;  // Stays when the process ends.
};

class Node {
 public:
  using OnReply = std::function<void(const absl::StatusOr<WriteResult>&)>;

  Node(NodeIndex index, Cluster* cluster);
  ~Node();

  // Faults.
  void Start();
  void Kill();
  void LosePower();
  // As SIGTERM. The process ends within kStopMs.
  void Terminate();
  static constexpr uint64_t kStopMs = 3000;
  void Hang(uint64_t duration_ms);
  void StallDriver(uint64_t duration_ms);
  // A command of the next group runs for this time. A script ends earlier if the node asks for that.
  void ProlongNextCommand(uint64_t duration_ms, bool is_script) { long_command_ = {duration_ms, is_script}; }
  // The write of the next batch takes this time.
  void ProlongNextCommit(uint64_t duration_ms, Commit commit) { long_commit_ = {duration_ms, commit}; }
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
  void Propose(Proposal proposal, OnReply on_reply, Patience patience = Patience::kWaits,
               bool is_long = false);
  // Proposes a Redis call, which runs only in this route version. on_reply gets nothing after an error.
  void ProposeCall(const CallPtr& call, uint64_t route_version,
                   std::function<void(std::optional<std::string>)> on_reply);
  // The same for a write over gRPC.
  void ProposeRequest(const CallPtr& call, uint64_t route_version,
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
  // These three REQUIRE is_up().
  const Replica& replica() const { return *replica_; }
  Port* port() { return port_.get(); }
  const PublishedRoute& route() const { return *route_; }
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
    std::vector<oracle::WriteId> writes = {};  // Of a write without a call, from its commit on.
    std::optional<Execution> request = {};     // Set for a write over gRPC.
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
  bool IsUndoStalled();
  void ReportFreeSpace();
  void ApplyInputs(size_t count);
  // Lets time pass within a step, until `has_ended`.
  void Work(std::function<bool()> has_ended, std::optional<uint64_t> stuck_since_ms, Action next);
  void StageGroup();
  void NoteRequests();
  void Reach(Moment moment, Action next);
  void SpendTimeOfCommit(Action next);
  void CommitGroup();
  void WriteGroup();
  void EndCommit();
  // Fails the check, and returns false, unless the visible keys exceed the limit.
  bool CheckLimitIsExceeded(const std::string& check, const std::string& action, uint64_t visible_bytes);
  void RecordEviction(const Timestamp& write, const std::vector<std::string>& keys);
  void RecordGroup();
  void Answer(const Reply& reply);
  void AwaitEndOfGroup();
  void Advance();
  void EndFlushes();
  void Flush(uint64_t commit);
  void FeedFailover();
  void KeepAlive(uint64_t progress_ms);
  void EndGroup(RawNode::Ready ready);
  void ConsiderInterruptingUndo();
  void Publish(bool has_written);
  void PlanNextGroup();
  void Dispatch(const Output& output);
  void SendHeartbeat(std::optional<OutgoingHeartbeat> outgoing);
  void CallWitness(const WitnessCall& call);
  void Send(CommitPipeline::Sendable sendable);

  void NoteEarlyExpiry(const std::string& key, const Version& tombstone);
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
  std::pair<uint64_t, bool> long_command_;
  std::pair<uint64_t, Commit> long_commit_;
  std::optional<Exempt> full_disk_;
  std::pair<Moment, Action> trap_;
  uint64_t pauses_ = 0;  // As PauseWatch counts them.
  // The latest hang of more than 3 s.
  uint64_t long_hang_began_ms_ = 0;
  bool has_interrupted_undo_ = false;
  uint64_t process_ = 0;  // Rises at each start and end.

  // The state of the process.
  std::unique_ptr<RawNode> node_;
  Replica* replica_ = nullptr;  // These two are parts of node_.
  Failover* failover_ = nullptr;
  std::unique_ptr<PublishedRoute> route_;
  FailoverOptions failover_options_;
  std::vector<uint64_t> ended_flushes_;
  std::map<std::string, uint64_t> echoed_ms_;  // By node id, in MonotonicMs.
  std::unique_ptr<Port> port_;
  Published published_;
  std::array<ThreadState, 4> threads_;
  std::vector<std::array<Stream, 2>> streams_;  // By PeerIndex and StreamKind.
  std::map<LinkId, ConnectionPtr> inbound_;
  std::map<LinkId, FrameReader> frame_readers_;
  std::deque<Input> inputs_;
  std::vector<Action> failover_inputs_;
  std::map<ProposalId, Waiter> waiters_;
  ProposalId next_proposal_ = 1;
  uint64_t wake_us_ = UINT64_MAX;
  bool is_first_group_ = true;
  bool is_stopping_ = false;
  // The state of the present group.
  std::optional<bool> was_latest_before_commit_;  // Set during a commit whose Syncs have left.
  bool is_in_group_ = false;
  Output* output_ = nullptr;  // From its Stage on.
  std::map<ProposalId, Execution> executions_;
  uint64_t group_unix_ms_ = 0;
  bool is_blocked_ = false;
  bool has_undone_ = false;
  std::optional<uint64_t> undo_resumes_ms_;  // See Setup::has_long_undos.
};

}  // namespace lamppost::kv::failover_sim

#endif  // LAMPPOST_TESTS_FAILOVER_SIM_NODE_H_
