#include "services/kv/core/replication/commit_pipeline.h"

#include <algorithm>
#include <utility>

#include "services/common/check.h"

namespace lamppost::kv {
namespace {

// Backpressure: beyond either limit, the host waits for the disk, so its input queue fills up and it rejects
// further writes.
constexpr size_t kHeldOutputsMax = 8192;
constexpr uint64_t kDirtyBytesMax = uint64_t{8} << 20;

}  // namespace

// Takes only Syncs that would be sent right after the commit anyway. Takes none while the node is traced,
// because the host must record a Sync's trace events before it sends the Sync.
std::vector<OutgoingMessage> CommitPipeline::TakeEarlySyncs(Output* output) {
  std::vector<OutgoingMessage> early;
  const bool waits_for_fsync = output->urgency == Urgency::kMustBeStable || urgent_ > fsynced_;
  if (output->batch.bytes() < replicator_->view().options().window_bytes || waits_for_fsync ||
      !output->trace.points.empty() || !replicator_->CanCommit())
    return early;
  for (OutgoingMessage& outgoing : std::exchange(output->messages, {})) {
    const bool is_first = outgoing.peer < peers_.size() && peers_[outgoing.peer].messages.empty();
    const bool is_in_sync =
        replicator_->view().peers()[outgoing.peer].follower_state() == FollowerState::kInSync;
    (is_first && is_in_sync ? early : output->messages).push_back(std::move(outgoing));
  }
  if (!early.empty()) storage_->UnmarkLatest();
  return early;
}

absl::Status CommitPipeline::Commit(Output* output, const std::function<void()>& on_written) {
  const absl::Status status = replicator_->Commit(&output->batch, storage_);
  if (on_written) on_written();
  if (!status.ok()) return status;
  if (!output->batch.empty()) ++committed_;
  committed_bytes_ += output->batch.bytes();
  if (output->clock_limit != 0) clock_limits_.push_back({committed_, output->clock_limit});
  RaiseRequirements(*output);
  Hold(output);
  return absl::OkStatus();
}

void CommitPipeline::RaiseRequirements(const Output& output) {
  if (output.urgency == Urgency::kMustBeStable) {
    urgent_ = awaited_by_primary_ = awaited_ = committed_;
  } else if (IsSync() && !output.batch.empty() && output.urgency != Urgency::kCleanUp) {
    awaited_by_primary_ = awaited_ = committed_;
  }
  if (output.counter_max <= replicator_->clock()->limit()) return;
  for (const auto& [commit, limit] : clock_limits_) {
    awaited_ = std::max(awaited_, commit);
    if (output.counter_max <= limit) break;
  }
}

void CommitPipeline::Hold(Output* output) {
  const std::vector<Peer>& peers = replicator_->view().peers();
  peers_.resize(peers.size());
  for (PeerIndex i = 0; i < peers.size(); ++i) {
    const uint64_t connection = peers[i].link().connections();
    if (std::exchange(peers_[i].connection, connection) != connection) peers_[i].messages.clear();
  }
  for (OutgoingMessage& outgoing : std::exchange(output->messages, {})) {
    const bool is_in_sync = peers[outgoing.peer].follower_state() == FollowerState::kInSync;
    PeerQueue& queue = peers_[outgoing.peer];
    queue.messages.push_back({is_in_sync ? urgent_ : awaited_, std::move(outgoing)});
  }
  const std::optional<Origin>& primary = replicator_->whole_origin();
  for (OutgoingAnswer& outgoing : std::exchange(output->answers, {})) {
    const bool is_to_primary = primary && primary->node_id == outgoing.to;
    answers_.push_back({is_to_primary ? awaited_by_primary_ : awaited_, std::move(outgoing)});
  }
  for (Reply& reply : output->replies) {
    if (!reply.is_undoable) replies_.push_back({awaited_, std::move(reply)});
  }
  std::erase_if(output->replies, [](const Reply& reply) { return !reply.is_undoable; });
}

// A reservation of counters is fsynced immediately, so that it is usually durable before any output has to
// wait for it.
std::optional<uint64_t> CommitPipeline::BeginFsync(uint64_t now_ms) {
  const uint64_t wanted = std::max(awaited_, clock_limits_.empty() ? 0 : clock_limits_.back().commit);
  const bool is_due = wanted > LatestFsyncBegun() || NextTimeoutMs(now_ms) == 0;
  if (!is_due || fsyncs_.size() == kFsyncsMax) return std::nullopt;
  if (fsyncs_.empty()) progress_ms_ = now_ms;
  fsync_due_ms_ = now_ms + replicator_->view().options().fsync_interval_ms;
  fsyncs_.push_back({committed_, committed_bytes_, replicator_->view().version_vector()});
  return committed_;
}

void CommitPipeline::EndFsync(uint64_t commit, uint64_t now_ms) {
  const auto fsync = std::find_if(fsyncs_.begin(), fsyncs_.end(),
                                  [commit](const Fsync& each) { return each.commit == commit; });
  LAMPPOST_CHECK(fsync != fsyncs_.end(), "only an fsync that has begun can end");
  fsync->has_ended = true;
  for (; !fsyncs_.empty() && fsyncs_.front().has_ended; fsyncs_.pop_front()) {
    fsynced_ = fsyncs_.front().commit;
    fsynced_bytes_ = fsyncs_.front().committed_bytes;
    progress_ms_ = now_ms;
    replicator_->Fsynced(fsyncs_.front().version_vector);
  }
  for (; !clock_limits_.empty() && clock_limits_.front().commit <= fsynced_; clock_limits_.pop_front())
    replicator_->clock()->Reserve(clock_limits_.front().item);
}

template <typename Item>
void CommitPipeline::TakeFsynced(std::deque<Held<Item>>* held, std::vector<Item>* sendable) const {
  for (; !held->empty() && held->front().commit <= fsynced_; held->pop_front())
    sendable->push_back(std::move(held->front().item));
}

CommitPipeline::Sendable CommitPipeline::TakeSendable() {
  Sendable sendable;
  for (PeerQueue& queue : peers_) TakeFsynced(&queue.messages, &sendable.messages);
  TakeFsynced(&answers_, &sendable.answers);
  TakeFsynced(&replies_, &sendable.replies);
  return sendable;
}

bool CommitPipeline::IsBlocked() const {
  if (awaited_ <= fsynced_) return false;
  size_t held = answers_.size() + replies_.size();
  for (const PeerQueue& queue : peers_) held += queue.messages.size();
  return urgent_ > fsynced_ || held > kHeldOutputsMax || committed_bytes_ - fsynced_bytes_ > kDirtyBytesMax;
}

bool CommitPipeline::HasStalled(uint64_t now_ms) const {
  if (fsyncs_.empty()) return false;
  const uint64_t bytes = fsyncs_.front().committed_bytes - fsynced_bytes_;
  return now_ms >= progress_ms_ + PatienceMs(bytes);
}

uint64_t CommitPipeline::NextTimeoutMs(uint64_t now_ms) const {
  if (!fsyncs_.empty() || fsynced_ == committed_) return UINT64_MAX;
  return fsync_due_ms_ - std::min(fsync_due_ms_, now_ms);
}

}  // namespace lamppost::kv
