// What the host of a pair's node does in addition: heartbeats, calls to the witness, long steps, and the
// route.
#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "services/kv/core/store/undo_log.h"
#include "tests/sim/node.h"

namespace lamppost::sim {
namespace {

constexpr uint64_t kKeepAliveUs = 20'000;
constexpr uint64_t kReconnectUs = 100'000;

}  // namespace

void Node::ToFailover(Action input) {
  WhenRunning(Thread::kLinks, [this, input = std::move(input)]() mutable {
    failover_inputs_.push_back(std::move(input));
    Wake(20 + random_.Below(80));
  });
}

void Node::FeedFailover() {
  for (const Action& input : std::exchange(failover_inputs_, {})) input();
}

void Node::HandOver() {
  ToFailover([this] { node_->failover_inputs()->HandOver(NodeId(peer()->index())).IgnoreError(); });
}

void Node::HintCrash() {
  ToFailover([this] {
    env_.observer->OnNote(absl::StrCat(NodeId(index_), " gets a crash hint"));
    ++env_.tally
          ->other[peer()->IsUp() ? "crash hints about a running peer" : "crash hints about a stopped peer"];
    node_->HintCrash();
  });
}

void Node::Force(std::function<bool()> is_wanted, Action on_forced) {
  ToFailover([=, this] {
    if (!is_wanted() || !node_->failover_inputs()->Force().ok()) return;
    env_.observer->OnNote(absl::StrCat("the operator forces ", NodeId(index_)));
    ++env_.tally->other["forced nodes"];
    env_.observer->OnForced(index_);
    on_forced();
  });
}

bool Node::HasUndoLog() const {
  const kv::KeyRange range = kv::KeysWithPrefix(kv::kUndoKeyPrefix);
  return disk_->undamaged().Scan(kv::Space::kMeta, range.start, range.end)->Valid();
}

// ---- Long steps

// The script takes no virtual time here. Instead the node's clock runs ahead, and the group waits for it.
void Node::Inspect(kv::RawNode::Write* write) {
  write->read_only_rank = env_.scheduler->now_us();
  write->proposal.transact = [this, run = std::move(write->proposal.transact)](kv::Transaction* transaction) {
    env_.observer->OnInspected(index_);
    busy_until_ms_ = NodeMs() + kInspectionUs / 1000;
    long_command_.first += kInspectionUs / 1000;
    return run(transaction);
  };
}

void Node::RunLongCommand() {
  auto& [left_ms, is_script] = long_command_;
  if (is_script && is_in_command_ && node_->WhyAbortCommand() != nullptr) left_ms = 0;
  is_in_command_ = left_ms > 0 && serving_;
  if (is_in_command_) {
    read_unix_ms_max_ = group_unix_ms();
    KeepAliveDuringGroup();
    left_ms -= std::min(left_ms, kKeepAliveUs / 1000);
    return After(kKeepAliveUs, Thread::kDriver, [this] { RunLongCommand(); });
  }
  is_script = false;
  const uint64_t process = process_;
  const std::vector<Action> deferred = std::exchange(after_command_, {});
  StageGroup();
  for (const Action& action : deferred) {
    if (process == process_) action();
  }
}

void Node::KeepAliveDuringGroup() {
  if (std::exchange(is_kept_alive_, true)) return;
  After(kKeepAliveUs, Thread::kDriver, [this] {
    is_kept_alive_ = false;
    if (!node_->IsInGroup()) return;
    KeepAliveDuringGroup();
    for (const uint64_t commit : std::exchange(ended_fsyncs_, {})) node_->EndFsync(commit);
    std::optional<kv::Failover::Liveness> liveness =
        node_->KeepAlive({stuck_since_ms_.value_or(NodeMs())}, [this] { FeedFailover(); });
    if (!liveness) return;
    if (liveness->lease_ends_ms) published_->ExtendLease(*liveness->lease_ends_ms);
    SendHeartbeat(std::move(liveness->heartbeat));
    port_->Update();
  });
}

// The writes of a run are too small for a long undo. So the node gets no room for a while, and runs its
// groups without progress.
bool Node::IsUndoStalled() {
  if (plan_.undo_stalls == 0 || !replicator_->data().IsUndoing()) return false;
  if (!undo_resumes_ms_) {
    ++env_.tally->other["undos that outlast the wait"];
    undo_resumes_ms_ = env_.scheduler->now_ms() + plan_.wait_ms + plan_.timeout_max_ms;
  }
  return env_.scheduler->now_ms() < *undo_resumes_ms_;
}

// An undo is too short for the planned faults to hit it often. The process returns at once.
void Node::ConsiderInterruptingUndo() {
  if (!replicator_->data().IsUndoing() || undo_crashes_ >= plan_.undo_crashes || !random_.Percent(20)) return;
  ++undo_crashes_;
  After(random_.Below(500), Thread::kLinks, [this] {
    if (is_leaving_ || !replicator_->data().IsUndoing()) return;
    ++env_.tally->other["crashes during an undo"];
    Crash(plan_.durability == kv::Durability::kSync ? Loss::kPower : Loss::kProcess, Notice::kSoon);
    Start().IgnoreError();
  });
}

// ---- The route

void Node::Publish() {
  published_->Publish(*node_);
  route_ = failover().route();
  ShowConfirmedViews();
  if (std::exchange(reported_state_, state()) != state()) {
    constexpr const char* kRoles[] = {"waiting", "a candidate", "a voter", "the primary", "the replica"};
    env_.observer->OnNote(absl::StrCat(
        NodeId(index_), " is ", kRoles[static_cast<size_t>(state().role)], ": epoch ", state().epoch.number,
        ", fence ", state().fence, ", claims ", state().claims, ", service level ",
        static_cast<int>(state().service_level), state().is_in_sync ? ", in sync" : ""));
  }
  if (is_leaving_ && failover().HasStopped()) return StopServing();
  ConsiderInterruptingUndo();
  port_->Update();
}

// As PublishedData does.
void Node::ShowConfirmedViews() {
  const auto is_confirmed = [this](const View& view) {
    return view.last_writes.At(replicator_->me()) <= failover().confirmed_counter();
  };
  for (; !unconfirmed_views_.empty() && is_confirmed(unconfirmed_views_.front());
       unconfirmed_views_.pop_front())
    view_ = std::move(unconfirmed_views_.front());
}

bool Node::MayBeWatched() const {
  return !port_ ||
         (Executes() && published_->MaySend(route_.version, published_->CommitNumberFor({}), NodeMs()));
}

// ---- Heartbeats and the witness

void Node::ConnectHeartbeats() {
  const auto retry = [this, process = process_] {
    if (process != process_) return;
    heartbeat_link_ = 0;
    After(random_.Between(kReconnectUs / 2, kReconnectUs), Thread::kLinks, [this] { ConnectHeartbeats(); });
  };
  if (stopping_) return;
  heartbeat_link_ = env_.network->Open(index_, peer()->index(), retry);
  if (heartbeat_link_ == 0) retry();
}

void Node::SendHeartbeat(std::optional<kv::OutgoingHeartbeat> outgoing) {
  if (!outgoing) return;
  outgoing->heartbeat.dialect.unknown_value = dialect_.unknown_value;
  env_.network->Post(heartbeat_link_, Network::Way::kForth,
                     [to = peer(), heartbeat = std::move(outgoing->heartbeat)] {
                       if (!to->IsServing() || to->stopping_) return;
                       to->echoed_ms_ = heartbeat.heard.sent_ms;
                       to->ToFailover([to, heartbeat] { to->node_->failover_inputs()->Receive(heartbeat); });
                     });
}

void Node::CallWitness(const kv::WitnessCall& call) {
  env_.witness->Call(index_, state().witness.url, call,
                     [this, process = process_](const kv::WitnessAnswer& answer) {
                       if (process == process_)
                         ToFailover([this, answer] { node_->failover_inputs()->Receive(answer); });
                     });
}

}  // namespace lamppost::sim
