#include "services/kv/redis/batch.h"

#include <algorithm>
#include <chrono>

#include "services/common/check.h"

namespace lamppost::kv::redis {
namespace {

constexpr size_t kBatchJobsMax = 1024;
constexpr size_t kBatchBytesMax = size_t{1} << 20;  // Of the requests.
constexpr size_t kBatchWorkBytesMax = size_t{4} << 20;
constexpr uint64_t kBatchDurationMaxNs = 50'000'000;
constexpr uint64_t kTurnMs = 2;
constexpr std::chrono::seconds kLongScan{1};

}  // namespace

bool Batch::IsOpen() const {
  return !is_closed_ && entries_.size() < kBatchJobsMax && bytes_ < kBatchBytesMax;
}

void Batch::Add(Job&& job, Resp version) {
  is_closed_ = std::any_of(job.invocations.begin(), job.invocations.end(),
                           [](const Job::Invocation& each) { return each.command->name == "select"; });
  writes_ = job.NeedsDriver() || (writes_ && !empty());
  bytes_ += job.bytes;
  entries_.emplace_back(this, std::move(job), version);
}

void Batch::AddReply(const std::string& reply) {
  entries_.back().later_replies += reply;
  bytes_ += reply.size();
}

void Batch::Start(std::function<void()> on_done) {
  LAMPPOST_CHECK(!IsRunning() && !empty(), "a batch with jobs is started once at a time");
  on_done_ = std::move(on_done);
  is_closed_ = true;
  is_paused_ = false;
  duration_ns_ = 0;
  unanswered_ =
      std::count_if(entries_.begin(), entries_.end(), [](const Entry& entry) { return !entry.is_finished; });
  writes_ = std::any_of(entries_.begin(), entries_.end(),
                        [](const Entry& entry) { return entry.job.NeedsDriver(); });
  if (!writes_ && (entries_.front().job.flags & Command::kScans) != 0)
    return hub_->RunScan([this] { RunReads(); });
  if (!writes_) return hub_->RunRead([this] { RunReads(); });
  const RequestMeter::Clock::time_point now = RequestMeter::Clock::now();
  for (Entry& entry : entries_) {
    if (entry.is_finished) continue;
    Proposal proposal;
    proposal.is_undoable = true;
    proposal.transact = [this, &entry](Transaction* transaction) {
      absl::StatusOr<std::vector<Operation>> operations = entry.Transact(transaction, Turn(hub_));
      hub_->blocked_clients()->OnWrite(operations);
      return operations;
    };
    hub_->Propose({std::move(proposal), entry.job.bytes, &entry, entry.first_key, now});
  }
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
    hub_->options().store->GetMany(Space::kData, keys, kBatchBytesMax,
                                   [](size_t, std::optional<std::string>) {});
}

absl::Status Batch::RunTurn(Entry* entry) {
  const Options& options = hub_->options();
  if (is_cancelled_) return absl::CancelledError();
  if (absl::Status status = CheckState(options.driver->state(), Need::kKeys); !status.ok()) return status;
  const RequestMeter::Clock::time_point now = RequestMeter::Clock::now();
  if (entry->job.pause == nullptr) {
    auto [snapshot, unix_ms] = options.driver->read_clock().Snapshot(*options.store);
    view_ = {std::move(snapshot), unix_ms, now};
  }
  if (ends_long_scans_ && now - view_->began > kLongScan) {
    return absl::CancelledError(
        "the scan was stopped, because the client has closed its side of the connection; keep it open");
  }
  Transaction transaction(view_->snapshot.get(), /*table=*/nullptr, view_->unix_ms);
  Turn turn(hub_);
  turn.store = view_->snapshot.get();
  turn.end_ms = MonotonicMs() + kTurnMs;
  const absl::Status status = entry->Transact(&transaction, turn).status();
  if (entry->is_finished) options.driver->requests()->RecordSince(view_->began);
  return status;
}

absl::StatusOr<std::vector<Operation>> Batch::Entry::Transact(Transaction* transaction, const Turn& turn) {
  Hub* const hub = batch_->hub_;
  const Options& options = hub->options();
  batch_->is_outdated_ |= hub->IsOutdated(batch_->generation_, batch_->pauses_);
  batch_->is_paused_ |= batch_->is_outdated_ || batch_->work_bytes_ >= kBatchWorkBytesMax ||
                        batch_->duration_ns_ >= kBatchDurationMaxNs ||
                        hub->batch_work_bytes() >= options.RequestBytesMax();
  if (batch_->is_paused_) return std::vector<Operation>();
  const size_t earlier_bytes = reply.size();
  absl::StatusOr<std::vector<Operation>> operations = job.Run(transaction, turn, &writer_);
  const size_t work_bytes = reply.size() - earlier_bytes + transaction->cost_bytes();
  batch_->work_bytes_ += work_bytes;
  batch_->duration_ns_ += std::exchange(job.context.duration_ns, 0);
  hub->batch_work_bytes() += work_bytes;
  is_finished = job.continue_at.empty() && job.pause == nullptr;
  if (is_finished && writer_.errors() > 0) hub->statistics().errors += writer_.errors();
  batch_->is_paused_ = !is_finished;
  return operations;
}

void Batch::Entry::Done(const absl::StatusOr<WriteResult>& result) {
  if (!result.ok()) {
    std::string().swap(reply);
    Reply(&reply, version_).Error(ErrorText(result.status()));
    ++batch_->hub_->statistics().errors;
    job.database = first_database;
    job.context.publications.clear();
    is_finished = true;
  }
  if (--batch_->unanswered_ > 0) return;
  // On the server's thread, the ticket could already include the next group.
  batch_->ticket_ = batch_->hub_->route().ticket();
  batch_->hub_->Return(batch_);
}

void Batch::Finish() {
  hub_->batch_work_bytes() -= std::exchange(work_bytes_, 0);
  std::exchange(on_done_, nullptr)();
}

void Batch::TakeReplies(std::string* out, int* database) {
  for (; !entries_.empty() && entries_.front().is_finished; entries_.pop_front()) {
    Entry& entry = entries_.front();
    if (out->empty() && entry.reply.size() > out->capacity()) out->swap(entry.reply);  // Avoids a large copy.
    out->append(entry.reply).append(entry.later_replies);
    hub_->Finish(&entry.job.context);
    bytes_ -= entry.job.bytes + entry.later_replies.size();
    if (entry.job.database != entry.first_database) *database = entry.job.database;
  }
  const Job::Pause* const pause = empty() ? nullptr : entries_.front().job.pause.get();
  paused_bytes_ = pause == nullptr ? 0 : entries_.front().reply.capacity() + pause->scan.matches.capacity();
}

}  // namespace lamppost::kv::redis
