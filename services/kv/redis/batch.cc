#include "services/kv/redis/batch.h"

#include <algorithm>
#include <memory>

#include "services/common/check.h"

namespace lamppost::kv::redis {
namespace {

constexpr size_t kBatchJobsMax = 1024;
constexpr size_t kBatchBytesMax = size_t{1} << 20;  // Of the requests.
constexpr size_t kBatchWorkBytesMax = size_t{4} << 20;

}  // namespace

bool Batch::IsOpen() const {
  return !is_closed_ && entries_.size() < kBatchJobsMax && bytes_ < kBatchBytesMax;
}

void Batch::Add(Job job, Resp version) {
  is_closed_ = std::any_of(job.invocations.begin(), job.invocations.end(),
                           [](const Job::Invocation& each) { return each.command->name == "select"; });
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
  unanswered_ =
      std::count_if(entries_.begin(), entries_.end(), [](const Entry& entry) { return !entry.is_finished; });
  writes_ = std::any_of(entries_.begin(), entries_.end(),
                        [](const Entry& entry) { return (entry.job.flags & Command::kWrites) != 0; });
  if (!writes_) return hub_->RunScan([this] { RunScans(); });
  for (Entry& entry : entries_) {
    if (entry.is_finished) continue;
    Proposal proposal;
    proposal.transact = [&entry](Transaction* transaction) { return entry.Transact(transaction); };
    hub_->Propose({std::move(proposal), entry.job.bytes, &entry});
  }
}

// The last Done hands the batch back, so the loop must not touch it afterwards.
void Batch::RunScans() {
  std::vector<Entry*> unfinished;
  for (Entry& entry : entries_) {
    if (!entry.is_finished) unfinished.push_back(&entry);
  }
  for (Entry* const entry : unfinished) {
    absl::Status status =
        is_cancelled_ ? absl::CancelledError() : CheckReady(hub_->options().driver->readiness());
    if (status.ok()) {
      const RequestMeter::Clock::time_point began = RequestMeter::Clock::now();
      const std::unique_ptr<StoreReader> snapshot = hub_->options().store->Snapshot();
      Transaction transaction(snapshot.get(), /*table=*/nullptr, UnixMs());
      status = entry->Transact(&transaction).status();
      hub_->options().driver->requests()->RecordSince(began);
    }
    entry->Done(status.ok() ? absl::StatusOr<WriteResult>(WriteResult()) : status);
  }
}

absl::StatusOr<std::vector<Operation>> Batch::Entry::Transact(Transaction* transaction) {
  Hub* const hub = batch_->hub_;
  const Options& options = hub->options();
  batch_->is_paused_ |=
      batch_->work_bytes_ >= kBatchWorkBytesMax || hub->batch_work_bytes() >= options.RequestBytesMax();
  if (batch_->is_paused_) return std::vector<Operation>();
  Reply writer(&reply, version_, options.ReplyBytesMax());
  absl::StatusOr<std::vector<Operation>> operations =
      job.Run(transaction, hub->cursors(), options.value_bytes_max, &writer);
  if (writer.errors() > 0) hub->statistics().errors += writer.errors();
  const size_t work_bytes = reply.size() + transaction->work_bytes();
  batch_->work_bytes_ += work_bytes;
  hub->batch_work_bytes() += work_bytes;
  is_finished = job.continue_at.empty();
  batch_->is_paused_ = !is_finished;
  return operations;
}

void Batch::Entry::Done(const absl::StatusOr<WriteResult>& result) {
  if (result.ok() && result->version.counter != 0) written = result->version;
  if (!result.ok()) {
    std::string().swap(reply);
    Reply(&reply, version_).Error(ErrorText(result.status()));
    ++batch_->hub_->statistics().errors;
    job.database = first_database;
    is_finished = true;
  }
  if (--batch_->unanswered_ == 0) batch_->hub_->RunOnServerThread([batch = batch_] { batch->Finish(); });
}

void Batch::Finish() {
  hub_->batch_work_bytes() -= std::exchange(work_bytes_, 0);
  std::exchange(on_done_, nullptr)();
}

void Batch::TakeReplies(std::string* out, int* database, Timestamp* last_write) {
  for (; !entries_.empty() && entries_.front().is_finished; entries_.pop_front()) {
    Entry& entry = entries_.front();
    out->append(entry.reply).append(entry.later_replies);
    bytes_ -= entry.job.bytes + entry.later_replies.size();
    if (entry.job.database != entry.first_database) *database = entry.job.database;
    if (entry.written.counter != 0) *last_write = std::move(entry.written);
  }
}

}  // namespace lamppost::kv::redis
