// The pipelined jobs of one connection that run on another thread, and their replies in order.
//
// Each job is a transaction of its own, so the effect of a pipeline does not depend on how TCP has split it.
// The jobs reach the driver together, so they share a commit. A batch pauses when its values become large, it
// has taken long, or a command needs another step; the remaining jobs then run after the next Start. A long
// scan pauses after each turn of a few milliseconds, so all connections share the read pool.
//
// Belongs to the server's thread. While it is running, call only the const functions, NoteInput, Cancel and
// EndInput.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SESSION_BATCH_H_
#define LAMPPOST_SERVICES_KV_REDIS_SESSION_BATCH_H_

#include <algorithm>
#include <atomic>
#include <cstddef>
#include <functional>
#include <list>
#include <memory>
#include <optional>
#include <string>
#include <utility>

#include "absl/functional/function_ref.h"
#include "services/common/host.h"
#include "services/kv/driver/driver.h"
#include "services/kv/redis/commands/job.h"
#include "services/kv/redis/session/executor.h"

namespace lamppost::kv::redis {

class Batch {
 public:
  // The result of a run.
  struct Outcome {
    // A job has come too late to run. The connection must then close without further replies.
    bool is_outdated = false;
    uint64_t commit_number = 0;  // The finished jobs have seen no later commit.
  };

  // The executor must outlive the batch.
  Batch(Executor* executor, Validity validity) : executor_(executor), validity_(validity) {}

  bool empty() const { return entries_.empty(); }
  bool NeedsDriver() const { return !empty() && writes_; }
  size_t expected_reply_bytes() const { return empty() ? 0 : expected_reply_bytes_; }
  // Whether the next command may join. None may follow a job that may scan, block, select a database,
  // or need its session.
  bool IsOpen() const;
  size_t bytes() const { return bytes_ + paused_bytes_; }

  // expected_reply_bytes: set if the reply is known to be large. No command may follow then. REQUIRES:
  // IsOpen.
  void Add(Job&& job, Resp version, size_t expected_reply_bytes = 0);
  // Appends the reply of a command that was answered at once. It follows that of the last job.
  void AddReply(const std::string& reply);

  // Runs the jobs on the driver's thread if one of them needs it, and otherwise in the read pool. Then calls
  // on_done on the server's thread, which must keep the batch alive until then. REQUIRES: not empty.
  void Start(std::function<void(Outcome)> on_done);

  // Ends the reads that the client would have to wait for, because it is gone. Implies EndInput.
  void Cancel() { is_cancelled_ = has_input_ended_ = true; }
  // From now on, these jobs fail after kClosedClientWaitMs: a scan, any job of a user who may not write, and
  // a job that would take work.
  void EndInput() { has_input_ended_ = true; }
  // Reports that requests have arrived.
  void NoteInput() { received_ms_ = MonotonicMs(); }
  // A time since which the client has waited for its next reply, by MonotonicMs. The request may have arrived
  // much earlier than its job has joined the batch, but not after the latest input.
  uint64_t WaitingSinceMs() const { return std::min<uint64_t>(first_job_ms_, received_ms_); }
  // Whether the client has probably timed out. Stays true, because a job that it has sent behind a slow one
  // is just as late.
  bool HasClientLeft() const;

  // Removes the finished jobs at the front. For each one, updates *database after a SELECT, lets `fill_gaps`
  // complete the reply if the job has gaps, appends the reply, and calls `finish`. A job that has blocked has
  // no reply.
  using FillGaps = absl::FunctionRef<void(Job*, std::string* reply)>;
  void TakeReplies(std::string* out, int* database, FillGaps fill_gaps,
                   absl::FunctionRef<void(Job&&)> finish);

 private:
  class Entry : public WriteWaiter {
   public:
    Entry(Batch* batch, Job&& job, Resp version)
        : job(std::move(job)),
          batch_(batch),
          version_(version),
          writer_(&reply, version, batch->executor_->options().limits().reply_bytes()) {}

    absl::StatusOr<std::vector<Operation>> Transact(Transaction* transaction, const Turn& turn);
    void Done(const absl::StatusOr<WriteResult>& result) override;
    bool SendsAnswer() const override { return false; }

    Job job;
    const int first_database = job.database;
    const std::string first_key = job.FirstKey();
    bool is_long = false;  // It has started over; see Driver::QueuedWrite.
    bool is_finished = false;
    std::string reply;
    std::string later_replies;

   private:
    Batch* const batch_;
    const Resp version_;
    Reply writer_;
  };
  // The moment that a job in the read pool sees in all its turns.
  struct View {
    std::unique_ptr<StoreReader> snapshot;
    uint64_t unix_ms;
    RequestMeter::Clock::time_point began;
  };

  Runner runner() const { return writes_ ? Runner::kDriver : Runner::kPool; }
  void Finish();
  // CANCELLED after Cancel or EndInput. began: when the job began to wait or to run.
  absl::Status CheckWanted(RequestMeter::Clock::time_point began) const;
  void RunReads();
  absl::Status RunTurn(Entry* entry);
  void Prefetch(const std::vector<Entry*>& entries) const;

  Executor* const executor_;
  const Validity validity_;
  std::list<Entry> entries_;
  size_t bytes_ = 0;         // Of the jobs and later_replies.
  size_t paused_bytes_ = 0;  // Of the results that a paused job has collected.
  size_t expected_reply_bytes_ = 0;
  bool is_closed_ = false;
  bool writes_ = false;
  std::atomic<bool> is_cancelled_{false};
  std::atomic<bool> has_input_ended_{false};
  std::atomic<uint64_t> received_ms_{0};
  uint64_t first_job_ms_ = UINT64_MAX;  // Since when the first job has been the first. UINT64_MAX: none.
  bool has_client_left_ = false;
  RequestMeter::Clock::time_point started_;
  TimeShare::Rank rank_ = 0;  // At the driver, for a user who may not write.
  std::function<void(Outcome)> on_done_;

  // While the batch is running, these belong to the other thread.
  size_t unanswered_ = 0;
  size_t memory_bytes_ = 0;
  uint64_t duration_ns_ = 0;
  bool is_paused_ = false;
  Outcome outcome_;
  std::optional<View> view_;  // Of the first unfinished job.
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SESSION_BATCH_H_
