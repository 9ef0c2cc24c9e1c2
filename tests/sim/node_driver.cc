// The driver of a simulated node: runs groups, commits them, and sends their output.
#include <algorithm>
#include <utility>

#include "services/common/check.h"
#include "services/common/error.h"
#include "tests/sim/node.h"

namespace lamppost::sim {
namespace {

constexpr uint64_t kFlushIntervalMs = 1000;

}  // namespace

void Node::Enqueue(Input input) {
  inputs_.push_back(std::move(input));
  Wake(20 + random_.Below(80));
}

void Node::Wake(uint64_t delay_us) {
  const uint64_t time_us = std::max(first_group_us_, env_.scheduler->now_us() + delay_us);
  if (in_flight_ || wake_us_ <= time_us) return;
  wake_us_ = time_us;
  env_.scheduler->At(time_us, [this, time_us, process = process_] {
    if (process != process_ || wake_us_ != time_us) return;
    WhenRunning([this] { RunGroup(); });
  });
}

void Node::RunGroup() {
  wake_us_ = UINT64_MAX;
  if (in_flight_) return;
  if (serving_ && stopping_ && inputs_.empty()) {
    if (replica_->held_replies().empty()) return End();
    replica_->EndReplicaWaits();
  }
  group_unix_us_ = WallUs();
  replica_->Begin(NodeMs(), group_unix_us_);
  std::vector<Input> inputs;
  inputs.swap(inputs_);
  for (const Input& input : inputs) input(replica_.get());
  PollLinks();
  in_flight_ = replica_->TakeOutput();
  env_.observer->OnAttempted(index_, *in_flight_, replica_->clock()->now());
  BeginCommit();
}

// Makes the last commit of an orderly shutdown. After ReleaseClock, no counter may be issued, so the messages
// of this group are discarded.
void Node::End() {
  ending_ = true;
  std::map<kv::ProposalId, Request> waiting;
  waiting.swap(waiting_);
  for (const auto& [id, request] : waiting) {
    Reply reply;
    reply.status = MakeError(absl::StatusCode::kUnavailable, "SHUTTING_DOWN", "the node is shutting down");
    Answer(request, std::move(reply));
  }
  std::vector<Request> reads;
  reads.swap(waiting_reads_);
  for (const Request& request : reads) {
    Reply reply;
    reply.status = MakeError(absl::StatusCode::kUnavailable, "SHUTTING_DOWN", "the node is shutting down");
    Answer(request, std::move(reply));
  }
  replica_->ReleaseClock();
  in_flight_ = replica_->TakeOutput();
  in_flight_->messages.clear();
  in_flight_->answers.clear();
  env_.observer->OnAttempted(index_, *in_flight_, replica_->clock()->now());
  BeginCommit();
}

void Node::BeginCommit() {
  if (in_flight_->batch.empty()) return FinishGroup();
  if (Trapped(Step::kBeforeAppend)) return;
  if (trap_ && trap_->step == Step::kBeforeSync) {
    const absl::Status appended = disk_->Commit(in_flight_->batch, kv::Durability::kInterval);
    if (appended.ok() && Trapped(Step::kBeforeSync)) return;
  }
  const uint64_t commit_us = random_.Between(plan_.commit_min_us, plan_.commit_max_us) + slow_disk_us_;
  env_.scheduler->After(commit_us, [this, process = process_] {
    if (process != process_) return;
    WhenRunning([this] { FinishGroup(); });
  });
}

// Ends the process if DieAt has selected this step. Returns whether the process has ended.
bool Node::Trapped(Step step) {
  if (!trap_ || trap_->step != step) return false;
  const Loss loss = trap_->loss;
  EndByItself(loss);
  return true;
}

void Node::FinishGroup() {
  const kv::Output output = *std::exchange(in_flight_, std::nullopt);
  const bool fails = !output.batch.empty() && disk_->IsFailing();
  if (!replica_->Commit(output, disk_.get(), plan_.durability).ok()) {
    env_.observer->OnCommitFailed(index_, output);
    return EndByItself(Loss::kProcess);
  }
  committed_version_vector_ = replica_->version_vector();
  readiness_ = replica_->readiness();
  serving_ = true;
  if (fails) env_.observer->OnSentAfterFailure(index_);
  env_.observer->OnCommitted(index_, output);
  if (!output.batch.empty() && Trapped(Step::kBeforeSend)) return;
  SendMessages(output);
  if (!output.batch.empty() && Trapped(Step::kBeforeReply)) return;
  Dispatch(output);
  for (const auto& read : output.reads) read();
  ServeWaitingReads();
  if (ending_) {
    (void)disk_->Flush();
    return EndByItself(Loss::kNothing);
  }
  Wake(inputs_.empty() && !stopping_ ? 1000 * std::min(kTickMs, replica_->NextTimeoutMs()) : 20);
}

void Node::SendMessages(const kv::Output& output) {
  for (const kv::OutgoingMessage& outgoing : output.messages) {
    const PeerLink known = outgoing.peer < links_.size() ? links_[outgoing.peer] : PeerLink();
    const bool has_link = known.state == PeerLink::State::kUp && known.announced == known.link;
    const kv::LinkId link = has_link ? known.link : 0;
    Packet packet{index_, NodeOf(outgoing.peer), link, outgoing.message, ++packets_sent_};
    env_.observer->OnSent(packet);
    if (has_link) {
      env_.network->Send(std::move(packet));
    } else {
      env_.observer->OnMishap(packet, {Mishap::Kind::kLost, Mishap::Cause::kLinkGone});
    }
  }
  for (const kv::OutgoingAnswer& outgoing : output.answers) {
    Packet packet{index_, NodeOfId(outgoing.to), outgoing.link, outgoing.answer, ++packets_sent_};
    env_.observer->OnSent(packet);
    env_.network->Send(std::move(packet));
  }
}

void Node::Dispatch(const kv::Output& output) {
  for (const kv::Reply& finished : output.replies) {
    const auto it = waiting_.find(finished.id);
    LAMPPOST_CHECK(it != waiting_.end(), "no client waits for this reply");
    const Request request = std::move(it->second);
    waiting_.erase(it);
    Reply reply;
    reply.status = finished.result.status();
    if (finished.result.ok()) {
      reply.written = *finished.result;
      reply.session = committed_version_vector();
      const auto& [counter, origin] = reply.written.version;
      if (counter != 0) reply.session.Raise(origin, counter);
    }
    Answer(request, std::move(reply));
  }
  std::vector<std::function<void()>> next;
  next.swap(after_commit_);
  for (const std::function<void()>& run : next) run();
}

// For kInterval: flushes the page cache periodically, in parallel with the commits.
void Node::Flush() {
  const uint64_t mark = disk_->FlushMark();
  const kv::VersionVector version_vector = committed_version_vector_;
  const uint64_t flush_us = random_.Between(plan_.commit_min_us, plan_.commit_max_us) + slow_disk_us_;
  env_.scheduler->After(flush_us, [this, mark, version_vector, process = process_] {
    if (process != process_) return;
    if (!disk_->FlushUpTo(mark).ok()) return EndByItself(Loss::kProcess);
    env_.observer->OnFlushed(index_, version_vector);
    WhenRunning([this, version_vector] {
      Enqueue([version_vector](kv::Replica* replica) { replica->Flushed(version_vector); });
    });
  });
  env_.scheduler->AfterMs(kFlushIntervalMs, [this, process = process_] {
    if (process == process_) Flush();
  });
}

}  // namespace lamppost::sim
