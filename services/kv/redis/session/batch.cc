#include "services/kv/redis/session/batch.h"

#include <algorithm>
#include <chrono>

#include "services/common/check.h"
#include "services/common/error.h"
#include "services/common/reasons.h"

namespace lamppost::kv::redis {

bool Batch::IsOpen() const {
  return empty() || (!is_closed_ && entries_.size() < kBatchJobsMax && bytes_ < kBatchRequestBytesMax);
}

void Batch::Add(Job&& job, Resp version, size_t expected_reply_bytes) {
  if (empty()) first_job_ms_ = MonotonicMs();
  expected_reply_bytes_ = expected_reply_bytes;
  is_closed_ = expected_reply_bytes > 0 || job.MayBlock() ||
               (job.flags & (Command::kScans | Command::kSelects | Command::kNeedsSession)) != 0;
  writes_ = job.NeedsDriver() || NeedsDriver();
  bytes_ += job.bytes;
  entries_.emplace_back(this, std::move(job), version);
}

void Batch::AddReply(const std::string& reply) {
  entries_.back().later_replies += reply;
  bytes_ += reply.size();
}

void Batch::Start(std::function<void(Outcome)> on_done) {
  LAMPPOST_CHECK(on_done_ == nullptr && !empty(), "a batch with jobs is started once at a time");
  on_done_ = std::move(on_done);
  is_closed_ = true;
  is_paused_ = false;
  started_ = RequestMeter::Clock::now();
  duration_ns_ = 0;
  unanswered_ =
      std::count_if(entries_.begin(), entries_.end(), [](const Entry& entry) { return !entry.is_finished; });
  writes_ = std::any_of(entries_.begin(), entries_.end(),
                        [](const Entry& entry) { return entry.job.NeedsDriver(); });
  if (!writes_) return executor_->RunInPool(entries_.front().is_long, [this] { RunReads(); });
  // The user may have changed its roles between two jobs, but all of them must wait in the same queue.
  const auto rank = entries_.front().job.IsReadOnlyUser() ? std::make_optional(rank_) : std::nullopt;
  for (Entry& entry : entries_) {
    if (entry.is_finished) continue;
    Proposal proposal;
    proposal.is_undoable = true;
    proposal.transact = [this, &entry](Transaction* transaction) {
      return entry.Transact(transaction, executor_->NewTurn());
    };
    executor_->Propose(
        {std::move(proposal), entry.job.bytes, &entry, entry.first_key, started_, entry.is_long, rank});
  }
}

absl::Status Batch::CheckWanted(RequestMeter::Clock::time_point began) const {
  if (is_cancelled_) return absl::CancelledError();
  if (!has_input_ended_ ||
      RequestMeter::Clock::now() - began <= std::chrono::milliseconds(kClosedClientWaitMs))
    return absl::OkStatus();
  return absl::CancelledError(
      "the read was stopped, because the client has closed its side of the connection; keep it open");
}

bool Batch::HasClientLeft() const {
  return has_client_left_ || (has_input_ended_ && MonotonicMs() > WaitingSinceMs() + kClosedClientWaitMs);
}

// The last Done hands the batch back, so the loop must not touch it afterwards.
void Batch::RunReads() {
  std::vector<Entry*> unfinished;
  for (Entry& entry : entries_) {
    if (!entry.is_finished) unfinished.push_back(&entry);
  }
  Prefetch(unfinished);
  for (Entry* const entry : unfinished) {
    const absl::Status status = is_paused_ ? absl::OkStatus() : RunTurn(entry);
    if (!status.ok() || entry->is_finished) view_.reset();
    entry->Done(status.ok() ? absl::StatusOr<WriteResult>(WriteResult()) : status);
  }
}

// Brings the records into the store's cache.
void Batch::Prefetch(const std::vector<Entry*>& entries) const {
  constexpr size_t kKeysMax = 64;
  std::vector<absl::string_view> keys;
  for (const Entry* const entry : entries) {
    if (!entry->first_key.empty() && keys.size() < kKeysMax) keys.push_back(entry->first_key);
  }
  if (keys.size() > 1)
    executor_->options().store->GetMany(Space::kData, keys, kBatchRequestBytesMax,
                                        [](size_t, std::optional<std::string>) {});
}

absl::Status Batch::RunTurn(Entry* entry) {
  const Options& options = executor_->options();
  if (absl::Status status = CheckState(options.driver->state(), Need::kKeys); !status.ok()) return status;
  const RequestMeter::Clock::time_point now = RequestMeter::Clock::now();
  if (entry->job.pause == nullptr) {
    auto [snapshot, unix_ms] = options.driver->read_clock().Snapshot(*options.store);
    view_ = {std::move(snapshot), unix_ms, now};
  }
  if (absl::Status status = CheckWanted(view_->began); !status.ok()) return status;
  Transaction transaction(view_->snapshot.get(), /*table=*/nullptr, view_->unix_ms);
  Turn turn = executor_->NewTurn();
  turn.store = view_->snapshot.get();
  turn.end_ms = MonotonicMs() + kTurnMs;
  const absl::Status status = entry->Transact(&transaction, turn).status();
  if (entry->is_finished) options.driver->requests()->RecordSince(view_->began);
  return status;
}

absl::StatusOr<std::vector<Operation>> Batch::Entry::Transact(Transaction* transaction, const Turn& turn) {
  Executor* const executor = batch_->executor_;
  const auto check_wanted = [&] {
    return job.IsReadOnlyUser() ? batch_->CheckWanted(batch_->started_) : absl::OkStatus();
  };
  if (absl::Status status = check_wanted(); !status.ok()) return status;
  batch_->outcome_.is_outdated |= executor->IsOutdated(batch_->validity_);
  const Runner runner = batch_->runner();
  batch_->is_paused_ |= batch_->outcome_.is_outdated || batch_->memory_bytes_ >= kBatchMemoryBytesMax ||
                        batch_->duration_ns_ >= 1'000'000 * kQuickWriteMs || executor->IsSaturated(runner);
  if (batch_->is_paused_) return std::vector<Operation>();
  const size_t earlier_bytes = reply.size();
  const std::string continue_at = job.continue_at;
  std::optional<Executor::Result> operations =
      executor->Run(runner, /*may_start_over=*/!is_long, &job, transaction, turn, &writer_, check_wanted);
  batch_->duration_ns_ += std::exchange(job.context.duration_ns, 0);
  if (!operations) {
    is_long = batch_->is_paused_ = true;
    writer_.Clear();
    reply.shrink_to_fit();
    job.Rewind(first_database);
    job.continue_at = continue_at;
    return std::vector<Operation>();
  }
  if (job.MayTake() && operations->ok() && !(*operations)->empty() && batch_->HasClientLeft()) {
    return absl::CancelledError(
        "the command has no effect, because the client has closed its side of the connection, and might "
        "never "
        "get the reply; keep the connection open");
  }
  const size_t memory_bytes = reply.size() - earlier_bytes + transaction->memory_bytes();
  batch_->memory_bytes_ += memory_bytes;
  executor->finished_bytes(runner) += memory_bytes;
  is_finished = job.continue_at.empty() && job.pause == nullptr;
  job.context.errors = writer_.errors();
  batch_->is_paused_ = !is_finished;
  return *std::move(operations);
}

void Batch::Entry::Done(const absl::StatusOr<WriteResult>& result) {
  if (!result.ok()) {
    std::string().swap(reply);
    Reply(&reply, version_).Error(ErrorText(result.status()));
    job.context.failure = result.status();
    job.context.errors = 1;
    job.block = {};
    job.gaps.clear();
    job.database = first_database;
    job.context.publications.clear();
    // Other errors can depend on the data, so their replies wait for the keys. After a failed storage, no
    // write is ever confirmed, so this reply must not wait.
    if (ErrorReason(result.status()) == reasons::kStorageFailed) job.context.keys = {};
    is_finished = true;
  }
  if (--batch_->unanswered_ > 0) return;
  // On the server's thread, the number could already include the next group.
  batch_->outcome_.commit_number = batch_->executor_->options().driver->route().commit_number();
  batch_->executor_->Return([batch = batch_] { batch->Finish(); });
}

void Batch::Finish() {
  has_client_left_ = HasClientLeft();
  if (writes_) rank_ = TimeShare::RankAfter(duration_ns_ / 1000, MonotonicUs());
  executor_->finished_bytes(runner()) -= std::exchange(memory_bytes_, 0);
  std::exchange(on_done_, nullptr)(outcome_);
}

void Batch::TakeReplies(std::string* out, int* database, FillGaps fill_gaps,
                        absl::FunctionRef<void(Job&&)> finish) {
  for (; !entries_.empty() && entries_.front().is_finished; entries_.pop_front()) {
    Entry& entry = entries_.front();
    first_job_ms_ = UINT64_MAX;
    bytes_ -= entry.job.bytes + entry.later_replies.size();
    if (entry.job.database != entry.first_database) *database = entry.job.database;
    if (!entry.job.gaps.empty()) fill_gaps(&entry.job, &entry.reply);
    if (out->empty() && entry.reply.size() > out->capacity()) out->swap(entry.reply);  // Avoids a large copy.
    out->append(entry.reply).append(entry.later_replies);
    finish(std::move(entry.job));
  }
  if (!empty()) first_job_ms_ = std::min(first_job_ms_, MonotonicMs());
  const Job::Pause* const pause = empty() ? nullptr : entries_.front().job.pause.get();
  paused_bytes_ = pause == nullptr ? 0 : entries_.front().reply.capacity() + pause->scan.matches.capacity();
}

}  // namespace lamppost::kv::redis
