// The host of a simulated node: gives its groups, commits and flushes their time, and sends their output.
#include <algorithm>
#include <utility>

#include "services/common/check.h"
#include "services/common/error.h"
#include "tests/sim/node.h"

namespace lamppost::sim {
namespace {

// A commit takes this fraction of the time of a flush, so that flushes overlap and groups still get large.
constexpr uint64_t kCommitsPerFlush = 3;
// A disk retries for this time before it reports an error.
constexpr uint64_t kFailingFlushUs = 200'000;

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
  if (node_->IsInGroup()) return;
  if (serving_ && stopping_ && inputs_.empty()) {
    if (!unreleased_.empty()) return;  // Their replies still need counters.
    if (replica_->held_replies().empty()) return End();
    replica_->EndReplicaWaits();
  }
  group_unix_us_ = WallUs();
  node_->Begin(group_unix_us_);
  std::vector<Input> inputs;
  inputs.swap(inputs_);
  for (const Input& input : inputs) node_->Apply(input);
  node_->RunWaitingWrites();
  PollLinks();
  in_flight_ = node_->Stage();
  // No Redis port holds these replies until their flush, so the pipeline has to.
  for (kv::Reply& reply : in_flight_->replies) reply.is_undoable = false;
  env_.observer->OnAttempted(index_, *in_flight_, replica_->clock()->now());
  BeginCommit();
}

// Makes the last commit of an orderly shutdown.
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
  in_flight_ = node_->StageLast();
  env_.observer->OnAttempted(index_, *in_flight_, replica_->clock()->now());
  BeginCommit();
}

void Node::BeginCommit() {
  if (in_flight_->batch.empty()) return FinishGroup();
  if (Trapped(Step::kBeforeAppend)) return;
  const uint64_t commit_us =
      random_.Between(plan_.commit_min_us, plan_.commit_max_us) / kCommitsPerFlush + slow_commit_us_;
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
  // A copy, because the observers need the whole output.
  kv::Output output = *std::exchange(in_flight_, nullptr);
  const bool fails = !output.batch.empty() && disk_->IsFailing();
  if (!node_->Commit().ok()) {
    env_.observer->OnCommitFailed(index_, output);
    return EndByItself(Loss::kProcess);
  }
  if (fails) env_.observer->OnSentAfterFailure(index_);
  env_.observer->OnCommitted(index_, output);
  for (const auto& read : std::exchange(output.reads, {})) read();
  unreleased_.push_back({node_->pipeline().awaited(), std::nullopt, replica_->readiness()});
  if (!output.batch.empty()) {
    if (Trapped(Step::kBeforeSync)) return;
    unreleased_.back().view = View{disk_->undamaged().Snapshot(), replica_->version_vector(),
                                   replica_->LastWrites(), replica_->data_state().key_gc_watermark};
  }
  AdvancePipeline();
}

// Runs between groups: after each commit, and when a flush ends.
void Node::AdvancePipeline() {
  const bool may_have_more_replicas = !ended_flushes_.empty() && !replica_->held_replies().empty();
  for (const uint64_t commit : std::exchange(ended_flushes_, {})) node_->EndFlush(commit);
  kv::RawNode::Ready ready = node_->TakeReady();
  if (ready.flush) BeginFlush(*ready.flush);
  const bool has_written = ReleaseGroups();
  if (has_written && Trapped(Step::kBeforeSend)) return;
  SendMessages(&ready.sendable);
  if (has_written && Trapped(Step::kBeforeReply)) return;
  SendReplies(ready.sendable.replies);
  ServeWaitingReads();
  if (node_->IsInGroup()) return;
  for (const std::function<void()>& run : std::exchange(after_reservation_, {})) run();
  if (ending_) return EndByItself(Loss::kNothing);
  if (!inputs_.empty() || stopping_ || may_have_more_replicas) return Wake(20);
  Wake(1000 * std::min(kTickMs, node_->NextTimeoutMs()));
}

bool Node::ReleaseGroups() {
  bool has_written = false;
  for (; !unreleased_.empty() && unreleased_.front().awaited <= node_->pipeline().flushed();
       unreleased_.pop_front()) {
    UnreleasedGroup& group = unreleased_.front();
    has_written |= group.view.has_value();
    if (group.view) view_ = std::move(group.view);
    readiness_ = group.readiness;
    serving_ = true;
    env_.observer->OnReleased(index_);
  }
  return has_written;
}

void Node::SendMessages(kv::CommitPipeline::Sendable* sendable) {
  for (kv::OutgoingMessage& outgoing : sendable->messages) {
    const PeerLink known = outgoing.peer < links_.size() ? links_[outgoing.peer] : PeerLink();
    const bool has_link = known.state == PeerLink::State::kUp && known.announced == known.link;
    const kv::LinkId link = has_link ? known.link : 0;
    Packet packet{index_, NodeOf(outgoing.peer), link, std::move(outgoing.message), ++packets_sent_};
    env_.observer->OnSent(packet);
    if (has_link) {
      env_.network->Send(std::move(packet));
    } else {
      env_.observer->OnMishap(packet, {Mishap::Kind::kLost, Mishap::Cause::kLinkGone});
    }
  }
  for (kv::OutgoingAnswer& outgoing : sendable->answers) {
    Packet packet{index_, NodeOfId(outgoing.to), outgoing.link, std::move(outgoing.answer), ++packets_sent_};
    env_.observer->OnSent(packet);
    env_.network->Send(std::move(packet));
  }
}

void Node::SendReplies(const std::vector<kv::Reply>& replies) {
  for (const kv::Reply& finished : replies) {
    const auto it = waiting_.find(finished.id);
    LAMPPOST_CHECK(it != waiting_.end(), "no client waits for this reply");
    const Request request = std::move(it->second);
    waiting_.erase(it);
    Reply reply;
    reply.status = finished.result.status();
    if (finished.result.ok()) {
      reply.written = *finished.result;
      reply.session = view_->version_vector;
      const auto& [counter, origin] = reply.written.version;
      if (counter != 0) reply.session.Raise(origin, counter);
    }
    Answer(request, std::move(reply));
  }
}

// Each flush draws its own duration, so a later one may end first.
void Node::BeginFlush(uint64_t commit) {
  const bool fails = std::exchange(fails_next_flush_, false);
  is_flush_failing_ |= fails;
  const uint64_t mark = is_flush_failing_ ? 0 : disk_->FlushMark();
  const uint64_t flush_us =
      fails ? kFailingFlushUs : random_.Between(plan_.commit_min_us, plan_.commit_max_us) + slow_flush_us_;
  env_.scheduler->After(flush_us, [this, commit, mark, fails, process = process_] {
    if (process != process_) return;
    if (fails || !disk_->FlushUpTo(mark).ok()) return EndByItself(Loss::kProcess);
    env_.observer->OnFlushed(index_);
    WhenRunning([this, commit] {
      ended_flushes_.push_back(commit);
      if (!in_flight_) AdvancePipeline();
    });
  });
}

}  // namespace lamppost::sim
