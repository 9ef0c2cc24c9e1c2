// A simulated node: a process with the production RawNode, its disk, and its links.
//
// It is the node's host in virtual time. Inputs wait while a group is being committed, but
// not during its flush. The RawNode decides when the group is *released*: its messages and
// replies leave, and clients read its data.
//
// Not thread-safe.
#ifndef LAMPPOST_TESTS_SIM_NODE_H_
#define LAMPPOST_TESTS_SIM_NODE_H_

#include <algorithm>
#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "services/kv/core/node/raw_node.h"
#include "tests/sim/disk.h"
#include "tests/sim/network.h"
#include "tests/sim/observer.h"
#include "tests/sim/plan.h"
#include "tests/sim/random.h"
#include "tests/sim/scheduler.h"

namespace lamppost::sim {

// The step of a group at which a process dies.
enum class Step {
  kBeforeAppend,  // No part of the batch is written.
  kBeforeSync,    // The batch is in the page cache, but not synced.
  kBeforeSend,    // The batch is as durable as the mode requires, but nothing is sent.
  kBeforeReply,   // The messages are sent, but no replies.
};
constexpr uint64_t kSteps = 4;

class Node : public Endpoint {
 public:
  // The maximum time between two groups, as in the server.
  static constexpr uint64_t kTickMs = 50;

  // The environment of a node.
  struct Environment {
    Scheduler* scheduler;
    Network* network;
    Observer* observer;
    std::function<void(Reply)> reply;                   // Sends a reply to its client.
    std::function<void(NodeIndex, Loss)> on_self_stop;  // The process has ended by itself.
  };

  // The data after a group.
  struct View {
    std::shared_ptr<const kv::StoreReader> snapshot;  // Read it with Disk::ReaderOf.
    kv::VersionVector version_vector;
    kv::VersionVector last_writes;
    kv::VersionVector gc_watermark;
  };

  Node(NodeIndex index, const Plan& plan, Random random, Environment environment);

  // Starts the process. Its first group may wait for the wall clock. Errors are as for Replica::Open.
  absl::Status Start();
  // Ends the process immediately, if there is one. With kPower, a random number of unflushed batches is lost.
  void Crash(Loss loss, Notice notice);
  // Shuts the process down, as after SIGTERM. Returns immediately; the queued inputs are completed first.
  void Stop();
  // Suspend and continue the process, like SIGSTOP and SIGCONT.
  void Pause();
  void Resume();
  // Makes the process die at this step of its next group that writes anything.
  void DieAt(Step step, Loss loss) { trap_ = Trap{step, loss}; }
  // Makes the next flush fail, which ends the process. Until then, later flushes report success without an
  // effect, because the kernel reports the error only once.
  void FailNextFlush() { fails_next_flush_ = true; }
  // Cancels DieAt and FailNextFlush.
  void Disarm() {
    trap_.reset();
    fails_next_flush_ = false;
  }
  bool IsUp() const { return replica_ != nullptr; }
  // Whether the first group is released. Only then does the server open its port.
  bool IsServing() const { return serving_; }
  // Selects the other kind of Lamport clock for the next start.
  void ChangeClockKind() { starts_hybrid_ = !starts_hybrid_; }
  bool IsHybrid() const { return replica_->options().clock == kv::ClockKind::kHybrid; }
  bool IsPaused() const { return paused_; }
  bool IsTrapped() const { return trap_.has_value(); }
  bool IsSettled() const;

  // The machine: its disk and its clocks.
  Disk* disk() { return disk_.get(); }
  const Disk& disk() const { return *disk_; }
  void ExchangeDisk(std::unique_ptr<Disk> disk);
  uint64_t disk_exchanges() const { return disk_exchanges_; }
  // Advances the monotonic clock, as after a suspension of the machine.
  void LeapTime(uint64_t by_ms) { leapt_us_ += by_ms * 1000; }
  // The wall clock, which decides what has expired. It is independent of the monotonic clock and may jump.
  uint64_t WallUs() const;
  uint64_t WallMs() const { return WallUs() / 1000; }
  uint64_t HighestWallMs() const { return std::max(highest_wall_ms_, WallMs()); }
  void JumpWall(int64_t by_ms);
  // Undoes all jumps. The skew stays.
  void CorrectWall() { JumpWall(-wall_jumps_ms_); }
  // The wall clock as the latest group has read it.
  uint64_t group_unix_us() const { return group_unix_us_; }
  uint64_t group_unix_ms() const { return group_unix_us_ / 1000; }
  // Sets the speed of the monotonic clock, in percent.
  void RunTimeAt(uint64_t percent);
  // Delays each commit and flush by this time, or only each flush. 0 ends the delay.
  void SlowDisk(uint64_t extra_us) { slow_commit_us_ = slow_flush_us_ = extra_us; }
  void SlowFlushes(uint64_t extra_us) { slow_flush_us_ = extra_us; }
  // Makes the replica reject all writes with this status, like the server when disk space runs low.
  // std::nullopt ends this.
  void SetDiskFull(std::optional<absl::Status> refusal, kv::Exempt exempt = kv::Exempt::kNothing);

  // Handles a client's request.
  void OnRequest(Request request);
  // Handles an operator's request to add the other node as a member, or to remove it by force.
  enum class Change { kAdd, kRemove };
  void ChangeMembers(NodeIndex other, Change change);
  // Whether the running process considers the other node a member.
  bool HasMember(NodeIndex other) const;

  // The interface to the network.
  bool Listens() const override { return IsUp(); }
  bool Accepts() const override { return serving_ && !paused_ && !stopping_; }
  void OnConnected(NodeIndex to, kv::LinkId link) override;
  void OnNotConnected(NodeIndex to) override;
  void OnLinkDown(NodeIndex to, kv::LinkId link) override;
  void OnInboundDown(kv::LinkId link) override;
  void OnPacket(Packet packet) override;

  NodeIndex index() const { return index_; }
  const kv::Replica& replica() const { return *replica_; }
  uint64_t counter() const { return replica_->clock()->now(); }
  uint64_t counter_limit() const { return replica_->clock()->limit(); }
  // The data that clients see: that of the latest released group. REQUIRES: IsServing().
  const View& view() const { return *view_; }
  // The number of unanswered writes.
  size_t waiting_writes() const { return waiting_.size(); }

 private:
  using Input = std::function<void(kv::Replica*)>;
  struct Trap {
    Step step;
    Loss loss;
  };
  struct UnreleasedGroup {
    uint64_t awaited;          // As CommitPipeline::awaited.
    std::optional<View> view;  // Unset: the batch was empty.
    kv::Readiness readiness;
  };
  struct PeerLink {
    enum class State { kNone, kConnecting, kUp };
    State state = State::kNone;
    kv::LinkId link = 0;
    // The latest link that the replica has been informed of. While `link` differs, messages are lost.
    kv::LinkId announced = 0;
    uint64_t next_attempt_ms = 0;
    uint64_t backoff_ms = 0;
    uint64_t reconnect_requests = 0;  // Of the peer when the link was requested.
  };

  // The monotonic clock.
  uint64_t NodeMs() const;
  // Returns the replica's peer with that node's address, or nothing if it has no such member.
  std::optional<kv::PeerIndex> PeerOf(NodeIndex node) const;
  NodeIndex NodeOf(kv::PeerIndex peer) const;

  // Runs the action now, or after Resume if the process is paused.
  void WhenRunning(std::function<void()> action);
  // Applies a client's counter to the clock, after a reservation if necessary.
  void Observe(uint64_t counter, std::function<void()> on_done, std::function<void()> on_refused);
  void Take(const Packet& packet);
  // Reads with a session (node_session.cc).
  void ReadOnceCaughtUp(const Request& request);
  void ServeWaitingReads();
  void GiveUpRead(ClientIndex client, uint64_t attempt);

  void Read(const Request& request);
  void Propose(Request request);
  void Answer(const Request& request, Reply reply);

  void Enqueue(Input input);
  void Wake(uint64_t delay_us);
  void RunGroup();
  void End();
  void BeginCommit();
  void FinishGroup();
  bool Trapped(Step step);
  void AdvancePipeline();
  // Returns whether one of the groups has written anything.
  bool ReleaseGroups();
  void SendMessages(kv::CommitPipeline::Sendable* sendable);
  void SendReplies(const std::vector<kv::Reply>& replies);
  void PollLinks();
  void PollLink(kv::PeerIndex peer, uint64_t now_ms);
  void BeginFlush(uint64_t commit);
  void EndByItself(Loss loss);

  const NodeIndex index_;
  uint64_t packets_sent_ = 0;
  const Plan& plan_;
  Random random_;
  const Environment env_;
  std::unique_ptr<Disk> disk_;
  uint64_t disk_exchanges_ = 0;
  uint64_t leapt_us_ = 0;
  const int64_t wall_skew_ms_;
  int64_t wall_jumps_ms_ = 0;
  uint64_t highest_wall_ms_ = 0;  // Before the latest jump.
  bool starts_hybrid_;
  uint64_t time_percent_ = 100;
  uint64_t time_changed_us_ = 0;  // When the speed last changed.
  uint64_t slow_commit_us_ = 0;
  uint64_t slow_flush_us_ = 0;
  bool fails_next_flush_ = false;

  // The state of the process.
  std::unique_ptr<kv::RawNode> node_;
  kv::Replica* replica_ = nullptr;       // Its part.
  std::vector<uint64_t> ended_flushes_;  // Not reported to the pipeline yet.
  bool is_flush_failing_ = false;
  std::deque<UnreleasedGroup> unreleased_;
  std::optional<View> view_;
  kv::Readiness readiness_ = kv::Readiness::kStarting;  // After the latest released group.
  uint64_t first_group_us_ = 0;
  uint64_t group_unix_us_ = 0;
  std::optional<JumpBudget> client_jumps_;
  std::optional<JumpBudget> peer_jumps_;
  uint64_t process_ = 0;  // Numbers the processes, so that actions of earlier ones are ignored.
  bool serving_ = false;
  bool paused_ = false;
  bool stopping_ = false;
  bool ending_ = false;                      // The group in progress is the last one.
  std::vector<std::function<void()>> held_;  // Actions that wait for Resume.
  std::vector<Input> inputs_;
  kv::Output* in_flight_ = nullptr;  // The group that is being committed.
  uint64_t wake_us_ = UINT64_MAX;    // When the next group begins.
  uint64_t next_poll_ms_ = 0;
  std::vector<std::function<void()>> after_reservation_;
  std::map<kv::ProposalId, Request> waiting_;
  std::vector<Request> waiting_reads_;
  kv::ProposalId next_proposal_ = 1;
  std::vector<PeerLink> links_;  // By peer.
  std::optional<Trap> trap_;
  std::optional<absl::Status> disk_full_;
  kv::Exempt exempt_ = kv::Exempt::kNothing;  // While the disk is full.
};

// Whether the disk contains a record of this node as a member.
bool RecordsMember(const Disk& disk, NodeIndex member);

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_NODE_H_
