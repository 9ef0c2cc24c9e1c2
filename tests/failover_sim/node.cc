#include "tests/failover_sim/node.h"

#include <algorithm>
#include <utility>

#include "absl/strings/match.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/store/conflict.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/store/undo_log.h"
#include "services/kv/core/testing/store_audit.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/limits.h"
#include "tests/failover_sim/port.h"

namespace lamppost::kv::failover_sim {
namespace {

constexpr uint64_t kStartUnixMs = 1'700'000'000'000;
constexpr uint64_t kTickMs = 100;
constexpr uint64_t kKeepAliveMs = 20;
constexpr uint64_t kLongHangMarginMs = 1000;  // Promise 4 holds for hangs that exceed the timeout by this.
constexpr uint64_t kBackoffMs = 100;

}  // namespace

Cluster::Cluster(Family family, uint64_t seed, std::ostream* log)
    : run(family, seed, log), network(&run), witness(&run), recorder(run.setup.nodes, &oracle) {
  for (NodeIndex i = 0; i < run.setup.nodes; ++i) nodes.push_back(std::make_unique<Node>(i, this));
}

// With one fault at a time, the other node has all writes. A write also counts if a node has a part of it.
// So does a claim, if only the lost disk knew that it has doomed the peer's unconfirmed writes.
void Cluster::NoteDiskLoss() {
  has_lost_disk = true;
  VersionVector needed = shown;
  VersionVector kept;
  bool has_claim = false;
  bool has_undo_log = false;
  for (const auto& node : nodes) {
    const State state = ReadState(node->disk()).value_or(State());
    needed.RaiseAll(state.received);
    kept.RaiseAll(state.version_vector);
    has_claim |= ReadEpochRecord(node->disk())->claims >= shown_claims;
    has_undo_log |= node->HasUndoLog();
  }
  oracle.NoteDiskLoss(kept);
  if (!run.setup.has_witness || run.setup.weather != Weather::kChaos) return;
  if (history.HasWriteIn(needed, kept) || (!has_claim && has_undo_log)) run.EndPromises("lost disks");
}

Node::Node(NodeIndex index, Cluster* cluster)
    : index_(index),
      cluster_(cluster),
      run_(&cluster->run),
      wall_skew_ms_(run_->random.Between(0, run_->setup.wall_skew_max_ms)),
      disk_(std::make_unique<sim::Disk>()),
      witness_url_(run_->setup.has_witness ? "W" : "") {}

Node::~Node() = default;

uint64_t Node::UnixUs() const {
  return (kStartUnixMs + wall_skew_ms_) * 1000 + run_->scheduler.now_us();
}

// The process and its faults.

void Node::Start() {
  if (is_up()) return;
  const Setup& setup = run_->setup;
  failover_options_ = {.timeout_ms = run_->random.Pick({setup.timeout_min_ms, setup.timeout_max_ms}),
                       .wait_ms = setup.wait_ms};
  run_->Log(NodeId(index_), " starts with a timeout of ", failover_options_.timeout_ms, " ms");
  ReplicaOptions options;
  options.node_id = NodeId(index_);
  options.cluster = "sim";
  for (PeerIndex peer = 0; peer + 1 < setup.nodes; ++peer)
    options.peer_addresses.push_back(NodeId(NodeAt(peer)));
  options.boot_id = run_->random.Next();
  options.incarnation_seed = run_->random.Next();
  if (disk_->IsLatest() && setup.proves_continuity) options.continuity = Continuity::kProven;
  if (setup.has_hybrid_clocks) options.clock = ClockKind::kHybrid;
  options.index_page_bytes = 256;  // A large collection has three levels.
  options.durability = setup.durability;
  options.chunk_bytes = setup.chunk_bytes;
  options.window_bytes = setup.window_bytes;
  options.live_gather_bytes = std::min(options.live_gather_bytes, setup.window_bytes);
  options.tombstone_retention_ms = setup.tombstone_retention_ms;
  options.absence_ms = 200;
  options.eviction = setup.eviction;
  options.undo_group_bytes = setup.undo_group_bytes;
  ++process_;
  node_ = RawNode::Open(std::move(options), disk_.get(), failover_options_, witness_url_).value();
  replica_ = node_->replica();
  failover_ = node_->failover();
  route_ = std::make_unique<PublishedRoute>();
  node_->Start({.now_us = [this] { return 1000 * MonotonicMs(); },
                .has_unconfirmed = [this] { return route_->HasUnconfirmed(); }});
  cluster_->recorder.OnStarted(index_, *disk_);
  replica_->ObserveMerges(
      [this](const std::string& key, const std::optional<Timestamp>& held, const Version& version) {
        cluster_->recorder.OnMerge(index_, key, held, version, replica_->version_vector());
        if (held == version.timestamp && version.arrival.way == Arrival::Way::kWritten)
          run_->Count("event a write shares a header");
        if (!held || !version.replaces_expired || version.arrival.way != Arrival::Way::kWritten) return;
        if (IsEviction(version)) return;  // It counts as a deletion.
        // If both nodes have removed an expired value, the merge of their tombstones removes nothing.
        if (!cluster_->history.Reaps(*held)) CheckSweep(key, *held);
        if (replica_->ExpiresEarly() && IsClientKey(key)) NoteEarlyExpiry(key, version);
      });
  port_ = std::make_unique<Port>(this, cluster_);
  streams_.resize(setup.nodes - 1);
  After(1000 * replica_->StartDelayMs(UnixUs()), Thread::kDriver, [this] { BeginGroup(); });
}

void Node::Kill() {
  if (!is_up()) return;
  run_->Log(NodeId(index_), " ends");
  if (const std::optional<bool> was_latest = std::exchange(was_latest_before_commit_, {})) {
    run_->Count("event a crash loses a batch whose Sync has left");
    disk_->AbortCommit(*was_latest);
  }
  ++process_;
  cluster_->network.CloseAll(index_);
  is_in_group_ = is_blocked_ = false;
  output_ = nullptr;
  executions_.clear();
  port_.reset();
  route_.reset();
  failover_ = nullptr;
  replica_ = nullptr;
  node_.reset();
  ended_flushes_.clear();
  long_command_ = {};
  long_commit_ = {};
  published_ = {.route = {}, .state = {}, .version_vector = published_.version_vector};
  threads_ = {};
  streams_.clear();
  inbound_.clear();
  frame_readers_.clear();
  inputs_.clear();
  failover_inputs_.clear();
  waiters_.clear();
  wake_us_ = UINT64_MAX;
  is_first_group_ = true;
  is_stopping_ = false;
}

void Node::LosePower() {
  Kill();
  disk_->LosePower(run_->random.Between(0, disk_->unflushed()));
  if (run_->setup.durability == Durability::kInterval || cluster_->has_lost_disk) cluster_->NoteDiskLoss();
}

void Node::Terminate() {
  if (failover_ == nullptr) return Kill();
  failover_inputs_.push_back([this] { failover_->Stop(); });
  is_stopping_ = true;
  Wake(0);
  run_->scheduler.AfterMs(std::min(kStopMs, failover_options_.stop_ms()), [this, process = process_] {
    if (process != process_) return;
    run_->Count("event a stop ends at its limit");
    Kill();
  });
}

void Node::Hang(uint64_t duration_ms) {
  if (!is_up()) return;
  const uint64_t began_ms = run_->now_ms();
  if (duration_ms > failover_options_.timeout_ms) {
    ++pauses_;
    // The first thing that the port does after the hang.
    threads_[static_cast<size_t>(Thread::kPort)].waiting.push_front([this] { port_->NoticePause(); });
  }
  for (const Thread thread : {Thread::kDriver, Thread::kLinks, Thread::kPort, Thread::kFlushes})
    Suspend(thread, 1000 * duration_ms + run_->random.Below(run_->random.Pick<uint64_t>({100, 20'000})));
  run_->scheduler.AfterMs(std::min(duration_ms, Network::kKeepaliveMs), [=, this, process = process_] {
    if (process != process_) return;
    if (duration_ms > failover_options_.timeout_ms + kLongHangMarginMs) long_hang_began_ms_ = began_ms;
    if (duration_ms > Network::kKeepaliveMs) cluster_->network.BreakAll(index_);
  });
}

void Node::StallDriver(uint64_t duration_ms) {
  if (is_up()) Suspend(Thread::kDriver, 1000 * duration_ms);
}

void Node::StallDisk(uint64_t duration_ms) {
  if (is_up()) Suspend(Thread::kFlushes, 1000 * duration_ms);
}

void Node::FillDisk(std::optional<Exempt> exempt) {
  full_disk_ = exempt;
  if (is_up()) Wake(20);
}

void Node::HandOver(NodeIndex successor) {
  if (failover_ == nullptr) return;
  failover_inputs_.push_back([this, successor] { failover_->HandOver(NodeId(successor)).IgnoreError(); });
  Wake(0);
}

void Node::Force(std::function<bool()> is_wanted) {
  if (failover_ == nullptr) return;
  failover_inputs_.push_back([this, is_wanted] {
    if (!is_wanted() || !failover_->Force().ok()) return;
    run_->Log("the operator forces ", NodeId(index_));
    run_->Count("event a node is forced");
    cluster_->needs_operator = false;
  });
  Wake(0);
}

// Threads.

Action Node::On(Thread thread, Action action) {
  return [this, thread, process = process_, action = std::move(action)]() mutable {
    if (process == process_) RunOn(thread, std::move(action));
  };
}

void Node::RunOn(Thread thread, Action action) {
  ThreadState& state = threads_[static_cast<size_t>(thread)];
  if (state.hangs == 0) return action();
  state.waiting.push_back(std::move(action));
}

void Node::After(uint64_t delay_us, Thread thread, Action action) {
  run_->scheduler.After(delay_us, On(thread, std::move(action)));
}

void Node::Suspend(Thread thread, uint64_t duration_us) {
  ThreadState& state = threads_[static_cast<size_t>(thread)];
  ++state.hangs;
  run_->scheduler.After(duration_us, [this, &state, process = process_] {
    if (process != process_) return;
    --state.hangs;
    while (state.hangs == 0 && !state.waiting.empty()) {
      const Action action = std::move(state.waiting.front());
      state.waiting.pop_front();
      action();
    }
  });
}

// Clients.

void Node::Propose(Proposal proposal, OnReply on_reply, Patience patience, bool is_long) {
  proposal.id = next_proposal_++;
  waiters_[proposal.id] = {std::move(on_reply), proposal.operations, proposal.resolution_request.has_value()};
  Enqueue(0, [this, patience, is_long, proposal = std::move(proposal)]() mutable {
    if (patience == Patience::kCannotWait) return replica_->Propose(std::move(proposal));
    if (replica_->IsCongested()) run_->Count("event a write waits for the backlog");
    node_->Propose({.proposal = std::move(proposal), .is_long = is_long});
  });
}

void Node::ProposeCall(const CallPtr& call, uint64_t route_version,
                       std::function<void(std::optional<std::string>)> on_reply) {
  const auto reply = std::make_shared<std::string>();
  const auto visible_bytes = std::make_shared<uint64_t>();  // Measured only if the call may fail with OOM.
  Proposal proposal;
  proposal.is_undoable = true;
  proposal.transact = [=, this, id = next_proposal_, pauses = pauses_](Transaction* transaction) {
    // As Executor::IsOutdated.
    if (route_version != published_.route.version || pauses != pauses_) {
      transaction->Fail(absl::AbortedError("the connection is closed"));
    } else {
      NoteWait(call.get());
      transaction->RecordKeysIn(&call->keys);
      if (replica_->evictor().IsFull()) *visible_bytes = VisibleBytes(transaction);
      *reply = Execute(*call, transaction);
      executions_[id] = {call, Tenure(route_version), transaction->now_unix_ms()};
    }
    auto operations = transaction->TakeOperations(Limits().value_bytes_max);
    if (operations.ok()) waiters_.at(id).operations = *operations;
    return operations;
  };
  Propose(
      std::move(proposal),
      [=, this, on_reply = std::move(on_reply)](const absl::StatusOr<WriteResult>& result) {
        if (ErrorReason(result.status()) == reasons::kMaxmemoryReached)
          call->has_met_limit = CheckLimitIsExceeded("serves", "rejects a write", *visible_bytes);
        on_reply(result.ok() ? std::make_optional(*reply) : std::nullopt);
      },
      // A long write waits up to a second, which the limits of the other weathers leave no room for.
      Patience::kWaits, /*is_long=*/run_->setup.weather == Weather::kChaos && call->id % 32 == 0);
}

void Node::ProposeRequest(const CallPtr& call, uint64_t route_version,
                          std::function<void(std::optional<std::string>)> on_reply) {
  Proposal proposal = *call->request;
  proposal.id = next_proposal_++;
  proposal.is_undoable = proposal.shows_version = true;
  call->keys = KeysOf(proposal);
  const auto answer = [on_reply = std::move(on_reply)](const absl::StatusOr<WriteResult>& result) {
    on_reply(result.ok() ? std::make_optional<std::string>() : std::nullopt);
  };
  waiters_[proposal.id] = {.on_reply = answer,
                           .operations = proposal.operations,
                           .is_resolution = proposal.resolution_request.has_value(),
                           .request = Execution{call, Tenure(route_version)}};
  Enqueue(0, [this, route_version, proposal = std::move(proposal)]() mutable {
    if (replica_->IsCongested()) run_->Count("event a write waits for the backlog");
    node_->Propose({.proposal = std::move(proposal), .route_version = route_version});
  });
}

bool Node::CheckLimitIsExceeded(const std::string& check, const std::string& action, uint64_t visible_bytes) {
  run_->Count(absl::StrCat("event a node ", action, " at the limit"));
  const uint64_t limit_bytes = run_->setup.eviction.live_bytes_max;
  if (limit_bytes != 0 && visible_bytes > limit_bytes) return true;
  run_->Fail(check, absl::StrCat(NodeId(index_), " ", action, ", although clients see only ", visible_bytes,
                                 " of ", limit_bytes, " bytes"));
  return false;
}

std::string Node::Read(const CallPtr& call) {
  Transaction transaction(disk_.get(), nullptr, std::min(UnixUs() / 1000, published_.unix_ms_max));
  cluster_->history.Add({call, Tenure(published_.route.version), transaction.now_unix_ms()}, *run_);
  transaction.RecordKeysIn(&call->keys);
  std::string reply = Execute(*call, &transaction);
  if (RecentReads* const reads = replica_->evictor().recent_reads()) {
    for (const KeyHash key : call->keys.hashes()) reads->Note(key, transaction.now_unix_ms());
  }
  return reply;
}

// Such a removal shows at a later primary whose wall clock is behind. So it is a part of the history.
void Node::NoteEarlyExpiry(const std::string& key, const Version& tombstone) {
  run_->Count("event a value expires without the peer");
  run_->Log(NodeId(index_), " removes the expired ", key, " as ", ToString(tombstone.timestamp));
  const uint64_t unix_ms = tombstone.arrival.unix_ms;
  cluster_->oracle.NoteEarlyExpiry(key, RaisedBy(tombstone, {}), unix_ms);
  const CallPtr call = std::make_shared<Call>();
  call->commands.push_back({.kind = Command::Kind::kReap, .key = key});
  cluster_->history.Add({call, Tenure(published_.route.version), unix_ms, tombstone.timestamp}, *run_);
}

void Node::NoteWait(Call* call) const {
  call->is_stale |= call->arrived_ms < long_hang_began_ms_;
}

void Node::Drained(uint64_t route_version) {
  failover_inputs_.push_back([this, route_version] { failover_->Drained(route_version); });
  Wake(0);
}

// The driver.

void Node::Enqueue(uint64_t counter, Action apply) {
  inputs_.push_back({counter, std::move(apply)});
  Wake(run_->random.Between(20, run_->setup.crowded_key == nullptr ? 100 : 2000));
}

void Node::Wake(uint64_t delay_us) {
  const uint64_t time_us = run_->scheduler.now_us() + delay_us;
  if (is_first_group_ || is_in_group_ || wake_us_ <= time_us) return;
  wake_us_ = time_us;
  After(delay_us, Thread::kDriver, [this, time_us] {
    if (wake_us_ == time_us) BeginGroup();
  });
}

void Node::BeginGroup() {
  wake_us_ = UINT64_MAX;
  Advance();
  if (!is_first_group_ && inputs_.empty() && node_->MaySkipGroup()) {
    Publish(/*has_written=*/false);
    RunOn(Thread::kPort, [this] { port_->Update(); });
    return PlanNextGroup();
  }
  is_in_group_ = true;
  ReportFreeSpace();
  has_undone_ = replica_->IsUndoing();
  node_->Begin(UnixUs());
  published_.unix_ms_max = group_unix_ms_ = UnixUs() / 1000;
  if (is_first_group_) return StageGroup();
  const size_t later = inputs_.size() / 2;
  ApplyInputs(inputs_.size() - later);
  const auto [duration_ms, is_script] = std::exchange(long_command_, {});
  const auto has_ended = [this, end_ms = run_->now_ms() + duration_ms, is_script = is_script] {
    if (run_->now_ms() >= end_ms) return true;
    if (!is_script || node_->WhyAbortCommand() == nullptr) return false;
    run_->Count("event a script is aborted");
    return true;
  };
  Work(has_ended, std::nullopt, [this, later] {
    ApplyInputs(later);
    node_->RunWaitingWrites();
    StageGroup();
  });
}

// The writes of a run are too small for a long undo. So the node gets no room for a while, and runs its
// groups without progress.
bool Node::IsUndoStalled() {
  const Setup& setup = run_->setup;
  if (!setup.has_long_undos || !replica_->IsUndoing()) return false;
  if (!undo_resumes_ms_) {
    run_->Count("event an undo outlasts the wait");
    undo_resumes_ms_ = run_->now_ms() + setup.wait_ms + setup.timeout_max_ms;
  }
  return run_->now_ms() < *undo_resumes_ms_;
}

// The numbers are those of the rows of RawNode::ReportFreeSpace.
void Node::ReportFreeSpace() {
  constexpr uint64_t kReserveBytes = 64;
  const uint64_t bytes = IsUndoStalled()                            ? 0
                         : !full_disk_                              ? UINT64_MAX
                         : full_disk_ == Exempt::kDeletionsAndPeers ? kReserveBytes / 2
                         : full_disk_ == Exempt::kDeletions         ? kReserveBytes / 8
                                                                    : 0;
  const uint64_t spare_bytes = run_->setup.has_short_disks ? std::min(bytes, 2 * kReserveBytes) : bytes;
  node_->ReportFreeSpace({bytes, spare_bytes, kReserveBytes});
}

void Node::ApplyInputs(size_t count) {
  for (; count > 0; --count, inputs_.pop_front()) {
    replica_->clock()->Follow(inputs_.front().counter);
    node_->Apply([this](Replica*) { inputs_.front().apply(); });
  }
}

void Node::Work(std::function<bool()> has_ended, std::optional<uint64_t> stuck_since_ms, Action next) {
  if (has_ended()) return next();
  After(1000 * kKeepAliveMs, Thread::kDriver, [=, this] {
    KeepAlive(stuck_since_ms.value_or(MonotonicMs()));
    Work(has_ended, stuck_since_ms, next);
  });
}

void Node::StageGroup() {
  if (!is_first_group_) FeedFailover();
  const uint64_t undone_keys = failover_->status().undone_keys;
  output_ = node_->Stage();
  NoteRequests();
  has_undone_ |= failover_->status().undone_keys > undone_keys;
  route_->AddCommit(*node_);
  published_.unix_ms_max = output_->next_expiry_unix_ms - 1;
  if (output_->batch.empty()) return CommitGroup();
  std::vector<OutgoingMessage> early = node_->TakeEarlySyncs();
  if (early.empty()) return SpendTimeOfCommit([this] { CommitGroup(); });
  // The checkers must know the writes before a peer gets them. So the disk takes the batch now, and a crash
  // takes it back.
  run_->Count("event a Sync leaves before its commit");
  was_latest_before_commit_ = disk_->IsLatest();
  WriteGroup();
  Send({.messages = std::move(early), .answers = {}, .replies = {}});
  SpendTimeOfCommit([this] {
    was_latest_before_commit_.reset();
    EndCommit();
  });
}

void Node::NoteRequests() {
  for (const Reply& reply : output_->replies) {
    const std::optional<Execution>& request = waiters_.at(reply.id).request;
    if (!request) continue;
    request->call->result = reply.result;
    if (!reply.result.ok()) continue;
    if (reply.result->replayed) {
      request->call->write = reply.result->version;
    } else {
      executions_[reply.id] = {request->call, request->tenure, group_unix_ms_};
    }
  }
}

void Node::SpendTimeOfCommit(Action next) {
  const auto [duration_ms, commit] = std::exchange(long_commit_, {});
  const auto stuck_since_ms = commit == Commit::kIsStuck ? std::make_optional(MonotonicMs()) : std::nullopt;
  Work([this, end_ms = run_->now_ms() + duration_ms] { return run_->now_ms() >= end_ms; }, stuck_since_ms,
       [this, next] {
         After(run_->random.Between(20, 200), Thread::kDriver,
               [this, next] { Reach(Moment::kBeforeCommit, next); });
       });
}

void Node::Reach(Moment moment, Action next) {
  if (!trap_.second || trap_.first != moment || executions_.empty()) return next();
  const Action resume = On(Thread::kDriver, std::move(next));
  std::exchange(trap_.second, nullptr)();
  resume();
}

void Node::CommitGroup() {
  WriteGroup();
  EndCommit();
}

void Node::EndCommit() {
  published_.version_vector = replica_->version_vector();
  published_.unix_ms_max = UINT64_MAX;
  Reach(Moment::kBeforeSend, [this] { AwaitEndOfGroup(); });
}

void Node::WriteGroup() {
  std::map<std::string, Version> before;
  UndoLog undo_log;
  if (has_undone_) {
    before = RedisVersions();
    // A full Sync can follow the last step of the undo in its group, and drop keys that the peer has deleted.
    const VersionVector& watermark = replica_->data_state().gc_watermark;
    if (watermark != ReadState(*disk_).value().gc_watermark) {
      const std::map<std::string, Version> at_peer = cluster_->nodes[NodeAt(0)]->RedisVersions();
      std::erase_if(before, [&](const auto& entry) {
        return !at_peer.contains(entry.first) && !cluster_->history.IsUnacknowledged(entry.second.timestamp);
      });
    }
    LAMPPOST_CHECK(undo_log.Load(*disk_).ok(), "the disk is not damaged");
  }
  for (const auto& [write, keys] : cluster_->recorder.Evictions(index_)) RecordEviction(write, keys);
  RecordGroup();
  for (const WriteBatch::Operation& operation : output_->batch.operations()) {
    if (operation.space != Space::kData || operation.value || has_undone_) continue;
    if (const auto held = VersionReader(disk_.get()).Get(operation.key).value())
      CheckSweep(operation.key, held->timestamp);
  }
  LAMPPOST_CHECK(node_->Commit().ok(), "the disk takes each batch");
  if (has_undone_) CheckUndo(before, undo_log.FirstCounter());
  Timestamp previous;
  for (const Reply& reply : output_->replies) {
    const auto it = executions_.find(reply.id);
    if (it == executions_.end() || !reply.result.ok()) continue;
    const Timestamp& version = reply.result->version;
    if (version.counter != 0 && std::exchange(previous, version) == version)
      run_->Count("event a write shares an event");
    it->second.call->write = it->second.write = version;
    run_->Log(NodeId(index_), " commits #", it->second.call->id, " as ", ToString(it->second.write));
    cluster_->history.Add(it->second, *run_);
  }
}

// An eviction comes first in its group, so the disk still has the keys.
void Node::RecordEviction(const Timestamp& write, const std::vector<std::string>& keys) {
  const CallPtr call = std::make_shared<Call>();
  Transaction before(disk_.get(), nullptr, group_unix_ms_);
  CheckLimitIsExceeded("evicts", "evicts", VisibleBytes(&before));
  for (const std::string& key : keys) {
    run_->Count("check evicts");
    if (!before.Exists(key))
      run_->Fail("evicts", absl::StrCat(NodeId(index_), " evicts ", key, ", which no client can see"));
    const Version evicted = VersionReader(disk_.get()).Get(key).value().value_or(Version());
    if (run_->setup.eviction.policy != EvictionPolicy::kAllKeysLru && evicted.expires_unix_ms == 0)
      run_->Fail("evicts", absl::StrCat(NodeId(index_), " evicts ", key, ", which has no expiry"));
    call->commands.push_back({.kind = Command::Kind::kBlindDel, .key = key});
    cluster_->evicted_keys.insert(key);
  }
  if (published_.route.kind != Route::Kind::kExecute)
    run_->Fail("evicts", absl::StrCat(NodeId(index_), " evicts, although it runs no commands"));
  run_->Log(NodeId(index_), " evicts with ", ToText(*call), " as ", ToString(write));
  cluster_->history.Add({call, Tenure(published_.route.version), group_unix_ms_, write}, *run_);
}

void Node::RecordGroup() {
  oracle::Recorder& recorder = cluster_->recorder;
  for (const Reply& reply : output_->replies) {
    if (!reply.result.ok() || reply.result->replayed) continue;
    Waiter& waiter = waiters_.at(reply.id);
    const Timestamp& version = reply.result->version;
    if (waiter.is_resolution) waiter.operations = recorder.OperationsOfResolution(index_, version);
    const auto execution = executions_.find(reply.id);
    (execution == executions_.end() ? waiter.writes : execution->second.call->recorded_writes) =
        recorder.AddRequest(index_, {version, std::move(waiter.operations), group_unix_ms_});
  }
  recorder.OnGroup(index_, output_->batch, group_unix_ms_, replica_->version_vector());
}

void Node::Answer(const Reply& reply) {
  const Waiter waiter = std::move(waiters_.extract(reply.id).mapped());
  for (const oracle::WriteId id : waiter.writes) cluster_->oracle.Acknowledge(id);
  waiter.on_reply(reply.result);
}

void Node::AwaitEndOfGroup() {
  is_blocked_ = true;
  Advance();
  if (!is_blocked_) return;
  After(1000 * kKeepAliveMs, Thread::kDriver, [this] {
    if (!is_blocked_) return;
    KeepAlive(MonotonicMs());
    AwaitEndOfGroup();
  });
}

void Node::Advance() {
  EndFlushes();
  RawNode::Ready ready = node_->TakeReady();
  if (ready.flush) Flush(*ready.flush);
  Send(std::move(ready.sendable));
  if (ready.output) EndGroup(std::move(ready));
}

void Node::EndFlushes() {
  for (const uint64_t commit : std::exchange(ended_flushes_, {})) node_->EndFlush(commit);
}

void Node::Flush(uint64_t commit) {
  const uint64_t duration_us = run_->random.Between(50, run_->setup.flush_max_us) + 1000 * slow_flush_ms_;
  After(duration_us, Thread::kFlushes,
        [this, commit, mark = disk_->FlushMark(), writes = published_.version_vector] {
          disk_->FlushUpTo(mark).IgnoreError();
          flushed_.RaiseAll(writes);
          ended_flushes_.push_back(commit);
          RunOn(Thread::kDriver, [this] { is_blocked_ ? AwaitEndOfGroup() : Wake(20); });
        });
}

void Node::FeedFailover() {
  for (const Action& apply : std::exchange(failover_inputs_, {})) apply();
}

void Node::KeepAlive(uint64_t progress_ms) {
  EndFlushes();
  std::optional<Failover::Liveness> liveness = node_->KeepAlive({progress_ms}, [this] { FeedFailover(); });
  if (!liveness) return;
  if (liveness->lease_ends_ms) route_->ExtendLease(*liveness->lease_ends_ms);
  SendHeartbeat(std::move(liveness->heartbeat));
  RunOn(Thread::kPort, [this] { port_->Update(); });
}

void Node::EndGroup(RawNode::Ready ready) {
  is_blocked_ = false;
  output_ = nullptr;
  Publish(/*has_written=*/!ready.output->batch.empty());
  SendHeartbeat(std::move(ready.heartbeat));
  if (ready.witness_call) CallWitness(*ready.witness_call);
  Dispatch(*ready.output);
  RunOn(Thread::kPort, [this] { port_->Update(); });
  Reach(Moment::kAfterSend, [this] {
    is_in_group_ = false;
    executions_.clear();
    if (is_stopping_ && failover_->HasStopped()) return Kill();
    if (has_undone_ && replica_->IsUndoing()) ConsiderInterruptingUndo();
    if (std::exchange(is_first_group_, false)) {
      for (const StreamKind kind : {kSyncs, kHeartbeats}) Connect(/*peer=*/0, kind);
    }
    PlanNextGroup();
  });
}

// An undo is too short for the planned faults to hit it often. The process returns at once.
void Node::ConsiderInterruptingUndo() {
  run_->Count("event an undo takes a further group");
  if (has_interrupted_undo_ || !run_->random.Percent(20)) return;
  has_interrupted_undo_ = true;
  After(run_->random.Below(500), Thread::kLinks, [this] {
    if (is_stopping_ || !replica_->IsUndoing()) return;
    run_->Count("event a crash interrupts an undo");
    run_->setup.durability == Durability::kSync ? LosePower() : Kill();
    Start();
  });
}

void Node::Publish(bool has_written) {
  const uint64_t changes = route_->changes();
  route_->Publish(*node_);
  if (is_first_group_ || route_->changes() != changes) published_.route = route_->route();
  const std::optional<WitnessStatus>& witness = failover_->status().witness;
  published_.is_protected = witness && witness->problem.empty();
  const ElectionState& state = failover_->state();
  const std::optional<LossStatus>& loss = failover_->status().loss;
  if (state.loss != Loss::kNone && state.loss != Loss::kUnknown && !cluster_->has_lost_disk)
    run_->Fail("asks", absl::StrCat(NodeId(index_), " reports a loss, although no disk has lost a write"));
  const bool may_resolve = state.loss == Loss::kUnknown && (!witness->answers || !witness->named.empty());
  published_.asks_for_force =
      loss && loss->node_to_force == NodeId(index_) && state.loss != Loss::kNone && !may_resolve;
  if (published_.state != state || has_written) CheckWhole();
  if (published_.state == state) return;
  constexpr const char* kRoles[] = {"waiting", "candidate", "voter", "primary", "replica"};
  published_.state = state;
  run_->Log(NodeId(index_), " is ", kRoles[static_cast<size_t>(state.role)], ": leader ",
            state.leader.node_id, ", epoch ", state.epoch.number, ", fence ", state.fence, ", claims ",
            state.claims, ", service level ", static_cast<int>(state.service_level),
            state.is_in_sync ? ", in sync" : "");
}

void Node::PlanNextGroup() {
  const bool has_inputs = !inputs_.empty() || !failover_inputs_.empty() || !ended_flushes_.empty();
  Wake(20 + (has_inputs ? 0 : 1000 * std::min(kTickMs, node_->NextTimeoutMs())));
}

void Node::Dispatch(const Output& output) {
  for (const auto& read : output.reads) read();
  for (const std::string& note : output.notes) {
    run_->Log(NodeId(index_), ": ", note);
    if (run_->setup.KeepsDisks() && absl::StrContains(note, "writes of the last incarnation"))
      run_->Count("event a power failure removes a write that a replica has");
  }
  for (const std::string& warning : output.warnings) {
    run_->Log(NodeId(index_), " warns: ", warning);
    if (absl::StartsWith(warning, "stops waiting")) {
      const Node& peer = *cluster_->nodes[NodeAt(0)];
      const bool is_mutual = peer.is_up() && peer.replica().members().HasGivenUpAny();
      run_->Count(is_mutual ? "event both nodes give each other up" : "event a node gives up its peer");
    }
    if (!absl::StrContains(warning, "repairing")) continue;
    run_->Count("event repair");
    if (run_->setup.weather == Weather::kPromised)
      run_->Fail("repair", absl::StrCat(NodeId(index_), " ", warning));
  }
  for (const Reply& reply : output.replies) Answer(reply);
}

void Node::SendHeartbeat(std::optional<OutgoingHeartbeat> outgoing) {
  const ConnectionPtr connection = outgoing ? streams_[outgoing->peer][kHeartbeats].connection : nullptr;
  if (connection == nullptr) return;
  cluster_->network.Send(
      connection, kOpener,
      [to = cluster_->nodes[NodeAt(outgoing->peer)].get(),
       heartbeat = std::move(outgoing->heartbeat)]() mutable { to->ReceiveHeartbeat(std::move(heartbeat)); });
}

void Node::CallWitness(const WitnessCall& call) {
  cluster_->witness.Call(index_, failover_->state().witness.url, call,
                         [this, process = process_](const WitnessAnswer& answer) {
                           if (process != process_) return;
                           RunOn(Thread::kLinks, [this, answer] {
                             failover_inputs_.push_back([this, answer] { failover_->Receive(answer); });
                             Wake(run_->random.Between(20, 100));
                           });
                         });
}

void Node::Send(CommitPipeline::Sendable sendable) {
  Network& network = cluster_->network;
  for (OutgoingMessage& outgoing : sendable.messages) {
    const ConnectionPtr& connection = streams_[outgoing.peer][kSyncs].connection;
    if (connection == nullptr) continue;
    if (run_->setup.frame_bytes != 0) {
      SendFrames(cluster_->nodes[NodeAt(outgoing.peer)].get(), connection, outgoing.message);
      continue;
    }
    network.Occupy(connection, EntriesOf(outgoing.message).size() * run_->setup.entry_us);
    network.Send(connection, kOpener,
                 [to = cluster_->nodes[NodeAt(outgoing.peer)].get(), connection,
                  message = std::move(outgoing.message)]() mutable {
                   to->ReceiveSync(connection, std::move(message));
                 });
  }
  for (OutgoingAnswer& outgoing : sendable.answers) {
    const ConnectionPtr& connection = inbound_.at(outgoing.link);
    if (outgoing.answer.refusal == Refusal::kBusy && published_.state.is_in_sync &&
        published_.state.role == Role::kReplica)
      run_->Count("event an in-sync replica refuses a catch-up");
    network.Send(connection, kAcceptor,
                 [to = cluster_->nodes[NodeOf(outgoing.to)].get(), connection,
                  answer = std::move(outgoing.answer)]() mutable {
                   to->ReceiveAnswer(connection, std::move(answer));
                 });
  }
  for (const Reply& reply : sendable.replies) Answer(reply);
}

// Checks.

std::map<std::string, Version> Node::RedisVersions() const {
  std::map<std::string, Version> versions;
  for (const char* const key : kRedisKeys) {
    if (const auto version = VersionReader(disk_.get()).Get(key).value()) versions[key] = *version;
  }
  return versions;
}

void Node::CheckDurable(const Call& call) const {
  if (run_->setup.durability != Durability::kSync || call.write.counter == 0) return;
  run_->Count("check durable");
  for (const auto& node : cluster_->nodes) {
    const std::string id = NodeId(node->index_);
    const bool must_have =
        node.get() == this || std::ranges::count(published_.state.epoch.in_sync, id, &Origin::node_id) > 0;
    if (must_have && !node->flushed_.Covers(call.write))
      run_->Fail("durable", absl::StrCat("#", call.id, " is acknowledged before ", id, " has flushed it"));
  }
}

void Node::NoteShown() const {
  if (!run_->setup.has_witness) return;
  if (cluster_->needs_operator && published_.route.kind == Route::Kind::kExecute)
    run_->Fail("asks", absl::StrCat(NodeId(index_), " serves without the writes of an emptied disk"));
  cluster_->shown_claims = std::max(cluster_->shown_claims, published_.state.claims);
  const uint64_t confirmed = failover_->clearance().confirmed;
  for (const auto& [origin, counter] : published_.version_vector) {
    const bool may_wait = origin == replica_->me() && counter >= confirmed;
    cluster_->shown.Raise(origin, may_wait ? confirmed - std::min<uint64_t>(confirmed, 1) : counter);
  }
}

bool Node::HasUndoLog() const {
  const KeyRange range = KeysWithPrefix(kUndoKeyPrefix);
  return disk_->Scan(Space::kMeta, range.start, range.end)->Valid();
}

bool Node::IsEchoedSince(uint64_t run_ms) const {
  const uint64_t since_ms = MonotonicMs() - run_->now_ms() + run_ms;
  return std::ranges::all_of(echoed_ms_, [&](const auto& entry) { return entry.second >= since_ms; });
}

// After a cut without a witness, the transfers of the other side arrive in a catch-up, also at the primary.
void Node::CheckWhole() {
  const ElectionState& state = failover_->state();
  const bool is_listed = state.role == Role::kReplica && state.epoch.Includes(replica_->me());
  if (!run_->KeepsPromises() || (!state.is_in_sync && !is_listed)) return;
  run_->Count("check whole");
  Transaction transaction(disk_.get(), nullptr, UnixUs() / 1000);
  if (const int64_t sum = SumOfAccounts(&transaction); sum != 0)
    run_->Fail("whole", absl::StrCat("the accounts at ", NodeId(index_), " have the sum ", sum));
}

// Compares the keys before and after a group that has undone writes. first_logged: see UndoLog::FirstCounter.
void Node::CheckUndo(const std::map<std::string, Version>& before, uint64_t first_logged) {
  const std::map<std::string, Version> after = RedisVersions();
  std::vector<Conflict> ledger;
  for (const auto& [key, version] : testing::Dump(*disk_, testing::Tombstones::kLeftOut)) {
    if (IsConflictKey(key)) ledger.push_back(ReadConflict(key, version).value());
  }
  for (const auto& [key, version] : before) {
    const auto restored = after.find(key);
    const bool is_undone =
        restored == after.end() ? !version.IsTombstone() : restored->second.timestamp < version.timestamp;
    if (!is_undone) continue;
    run_->Count("check undo");
    const uint64_t kept = restored == after.end() ? 0 : restored->second.timestamp.counter;
    cluster_->oracle.NoteUndo(key, NodeId(index_), std::max(first_logged, kept + 1));
    if (IsEviction(version)) run_->Count("event undo of an eviction");
    const bool has_deleted_many = restored != after.end() && restored->second.IsHeader() &&
                                  AmendmentsOf(restored->second).size >= kLargeSize && version.IsTombstone();
    if (has_deleted_many) {
      const bool is_rename = cluster_->history.Renames(version.timestamp, key);
      run_->Count(absl::StrCat("event undo of a large ", is_rename ? "RENAME" : "DEL"));
    }
    const std::string write =
        absl::StrCat(NodeId(index_), " has undone ", key, " of ", ToString(version.timestamp));
    // The merge of an undone write with that of a gRPC client is undone, too. So is its merge with the
    // tombstone that another node has written for the expired earlier value.
    const bool is_expired_elsewhere = restored != after.end() && restored->second.replaces_expired &&
                                      restored->second.timestamp.origin.node_id != NodeId(index_);
    const bool is_merge = (!run_->KeepsPromises() || is_expired_elsewhere) && !version.amendments.empty() &&
                          !cluster_->history.IsOfClient(version.timestamp);
    const bool has_all_writes = run_->setup.has_witness ? run_->KeepsPromises() : run_->setup.KeepsDisks();
    if (has_all_writes && !is_merge && !cluster_->history.IsUnacknowledged(version.timestamp))
      run_->Fail("undo", absl::StrCat(write, ", which is not an unacknowledged write"));
    const bool is_lost = version.IsVisible(UnixUs() / 1000) && executions_.empty() && !version.IsHeader() &&
                         (restored == after.end() || restored->second.value != version.value);
    const auto keeps_it = [&key = key, &value = version.value](const Conflict& conflict) {
      return conflict.key == key && conflict.loser.value == value;
    };
    if (is_lost && run_->KeepsPromises() && std::ranges::none_of(ledger, keeps_it))
      run_->Fail("undo", absl::StrCat(write, ", but the ledger lacks its value"));
  }
}

// A write may be undone as long as a member of its writer's in-sync set lacks it.
void Node::CheckSweep(const std::string& key, const Timestamp& write) {
  if (!run_->setup.KeepsDisks() || write.origin.node_id != NodeId(index_)) return;
  const ElectionState& state = failover_->state();
  if (!cluster_->history.IsUnacknowledged(write) ||
      (state.role != Role::kPrimary && !replica_->HasUnconfirmed()))
    return;
  run_->Count("check sweep");
  for (const Origin& member : state.epoch.in_sync) {
    if (member.node_id == NodeId(index_)) continue;  // It may have made the write in this very group.
    if (!cluster_->nodes[NodeOf(member.node_id)]->published().version_vector.Covers(write))
      run_->Fail("sweep", absl::StrCat(NodeId(index_), " removes ", key, ", although ", member.node_id,
                                       " lacks its write ", ToString(write)));
  }
}

// Links.

void Node::Connect(PeerIndex peer, StreamKind kind) {
  Node& other = *cluster_->nodes[NodeAt(peer)];
  const bool accepts = other.is_up() && !other.is_first_group_ && !other.IsHanging();
  const ConnectionPtr connection = accepts ? cluster_->network.Open(index_, other.index_) : nullptr;
  if (connection == nullptr) return Reconnect(peer, kind);
  streams_[peer][kind].backoff_ms = 0;
  connection->ends[kOpener].on_closed = On(Thread::kLinks, [this, peer, kind] { Reconnect(peer, kind); });
  if (kind == kHeartbeats) {
    streams_[peer][kind].connection = connection;
    return;
  }
  other.inbound_[connection->id] = connection;
  connection->ends[kAcceptor].on_closed = other.On(Thread::kLinks, [&other, link = connection->id] {
    if (other.frame_readers_[link].frames() > 0) other.run_->Count("event a broken link discards frames");
    other.frame_readers_.erase(link);
    other.Enqueue(0, [&other, link] { other.replica_->InboundDown(link); });
  });
  Enqueue(0, [this, peer, connection] {
    streams_[peer][kSyncs].connection = connection;
    replica_->LinkUp(peer);
  });
}

void Node::Reconnect(PeerIndex peer, StreamKind kind) {
  if (kind == kSyncs) Enqueue(0, [this, peer] { replica_->LinkDown(peer, "there is no connection"); });
  uint64_t& backoff_ms = streams_[peer][kind].backoff_ms;
  backoff_ms = std::clamp(2 * backoff_ms, kBackoffMs, run_->setup.backoff_max_ms);
  After(1000 * run_->random.Between(backoff_ms / 2, backoff_ms), Thread::kLinks,
        [this, peer, kind] { Connect(peer, kind); });
}

void Node::SendFrames(Node* to, const ConnectionPtr& connection, const SyncMessage& message) {
  const Setup& setup = run_->setup;
  std::vector<std::string> requests;
  SyncEncoder encoder({.frame_bytes = setup.frame_bytes, .part_bytes = 8 * setup.frame_bytes});
  for (FrameWriter writer = encoder.Encode(message); !writer.IsDone();) requests.push_back(writer.Next());
  const std::vector<KeyedVersion>& entries = EntriesOf(message);
  if (requests.size() > 1 && entries.front().version.timestamp == entries.back().version.timestamp)
    run_->Count("event an event has several frames");
  for (const std::string& request : requests) {
    cluster_->network.Occupy(connection, entries.size() * setup.entry_us / requests.size());
    cluster_->network.Send(connection, kOpener, to->On(Thread::kLinks, [this, to, connection, request] {
      to->ReceiveRequest(this, connection, request);
    }));
  }
}

void Node::ReceiveRequest(Node* sender, const ConnectionPtr& connection, const std::string& request) {
  FrameReader& reader = frame_readers_[connection->id];
  std::optional<SyncMessage> message = reader.Read(request).value();
  if (message) return ReceiveSync(connection, *std::move(message));
  const uint64_t frame = reader.frames();
  Enqueue(0, [this, frame] { replica_->NoteFrame(frame); });
  cluster_->network.Send(connection, kAcceptor,
                         [this, sender, frame] { sender->ReceiveReceipt(index_, frame); });
}

void Node::ReceiveReceipt(NodeIndex from, uint64_t frame) {
  RunOn(Thread::kLinks, [this, peer = from < index_ ? from : from - 1, frame] {
    Enqueue(0, [this, peer, frame] { replica_->ReceiveReceipt(peer, frame); });
  });
}

void Node::ReceiveSync(const ConnectionPtr& connection, SyncMessage message) {
  RunOn(Thread::kLinks, [this, link = connection->id, message = std::move(message)]() mutable {
    const uint64_t counter = message.clock.counter;
    Enqueue(counter, [this, link, message = std::move(message)] { replica_->Receive(link, message); });
  });
}

void Node::ReceiveAnswer(const ConnectionPtr& connection, SyncAnswer answer) {
  const NodeIndex from = connection->ends[kAcceptor].node;
  RunOn(Thread::kLinks, [this, peer = from < index_ ? from : from - 1, answer = std::move(answer)]() mutable {
    const uint64_t counter = answer.clock.counter;
    Enqueue(counter, [this, peer, answer = std::move(answer)] { replica_->ReceiveAnswer(peer, answer); });
  });
}

void Node::ReceiveHeartbeat(Heartbeat heartbeat) {
  if (failover_ == nullptr) return;
  echoed_ms_[heartbeat.sender.node_id] = heartbeat.heard.sent_ms;
  RunOn(Thread::kLinks, [this, heartbeat = std::move(heartbeat)]() mutable {
    failover_inputs_.push_back(
        [this, heartbeat = std::move(heartbeat)]() mutable { failover_->Receive(std::move(heartbeat)); });
    Wake(run_->random.Between(20, 100));
  });
}

}  // namespace lamppost::kv::failover_sim
