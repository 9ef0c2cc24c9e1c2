// The pipelined jobs of one connection that run on another thread, and their replies in order.
//
// Each job is a transaction of its own, so the effect of a pipeline does not depend on how TCP has split it.
// The jobs reach the driver together, so they share a commit. A batch pauses when its values become large, it
// has taken long, or a command needs another step; the remaining jobs then run after the next Start. A long
// scan pauses after each turn of a few milliseconds, so all connections share the thread for scans.
//
// Belongs to the server's thread. While it is running, call only IsRunning, IsCommitting, bytes and Cancel.
#ifndef LAMPPOST_SERVICES_KV_REDIS_BATCH_H_
#define LAMPPOST_SERVICES_KV_REDIS_BATCH_H_

#include <atomic>
#include <cstddef>
#include <functional>
#include <list>
#include <memory>
#include <optional>
#include <string>
#include <utility>

#include "services/kv/driver/driver.h"
#include "services/kv/redis/hub.h"
#include "services/kv/redis/job.h"

namespace lamppost::kv::redis {

class Batch {
 public:
  // The hub must outlive the batch. Jobs run only in this generation of the route, and only until the next
  // pause of the process.
  Batch(Hub* hub, uint64_t generation)
      : hub_(hub), generation_(generation), pauses_(hub->pause_watch()->pauses()) {}

  bool empty() const { return entries_.empty(); }
  bool IsRunning() const { return on_done_ != nullptr; }
  bool IsCommitting() const { return IsRunning() && writes_; }
  // Whether it has jobs, and none of them needs the driver.
  bool OnlyReads() const { return !empty() && !writes_; }
  // Whether the next command may join. Not after an EXEC that may select another database.
  bool IsOpen() const;
  size_t bytes() const { return bytes_ + paused_bytes_; }

  // REQUIRES: empty or IsOpen.
  void Add(Job&& job, Resp version);
  // Appends the reply of a command that was answered at once. It follows that of the last job.
  void AddReply(const std::string& reply);

  // Runs the jobs on the driver's thread, or on one for scans or reads if none of them needs the driver. Then
  // calls on_done on the server's thread, which must keep the batch alive until then. REQUIRES: not empty.
  void Start(std::function<void()> on_done);

  // For the hub: ends the run.
  void Finish();

  // Skips the scans that have not begun, because the client is gone.
  void Cancel() { is_cancelled_ = true; }
  // From now on, a scan fails after a second. A client that has closed its connection looks the same as one
  // that has only finished sending, and the latter still expects replies.
  void EndLongScans() { ends_long_scans_ = true; }

  // Whether a job has come too late to run. The connection must then close without further replies.
  bool IsOutdated() const { return is_outdated_; }
  // The ticket for the replies of the finished jobs; see Release.
  uint64_t ticket() const { return ticket_; }
  // Removes the finished jobs at the front, appends their replies, and calls Hub::Finish. Updates *database
  // after a SELECT.
  void TakeReplies(std::string* out, int* database);

 private:
  class Entry : public WriteWaiter {
   public:
    Entry(Batch* batch, Job&& job, Resp version)
        : job(std::move(job)),
          batch_(batch),
          version_(version),
          writer_(&reply, version, batch->hub_->options().ReplyBytesMax()) {}

    absl::StatusOr<std::vector<Operation>> Transact(Transaction* transaction, const Turn& turn);
    void Done(const absl::StatusOr<WriteResult>& result) override;
    bool SendsAnswer() const override { return false; }

    Job job;
    const int first_database = job.database;
    const std::string first_key = job.FirstKey();
    bool is_finished = false;
    std::string reply;
    std::string later_replies;

   private:
    Batch* const batch_;
    const Resp version_;
    Reply writer_;
  };
  // The moment that a job on the thread for scans sees in all its turns.
  struct View {
    std::unique_ptr<StoreReader> snapshot;
    uint64_t unix_ms;
    RequestMeter::Clock::time_point began;
  };

  void RunReads();
  absl::Status RunTurn(Entry* entry);
  void Prefetch(const std::vector<Entry*>& entries) const;

  Hub* const hub_;
  const uint64_t generation_;
  const uint64_t pauses_;
  std::list<Entry> entries_;
  size_t bytes_ = 0;         // Of the jobs and later_replies.
  size_t paused_bytes_ = 0;  // Of the results that a paused job has collected.
  bool ends_long_scans_ = false;
  bool is_closed_ = false;
  bool writes_ = false;
  std::atomic<bool> is_cancelled_{false};
  std::function<void()> on_done_;

  // While the batch is running, these belong to the other thread.
  size_t unanswered_ = 0;
  size_t work_bytes_ = 0;
  uint64_t duration_ns_ = 0;
  bool is_paused_ = false;
  bool is_outdated_ = false;
  uint64_t ticket_ = 0;
  std::optional<View> view_;  // Of the first unfinished job.
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_BATCH_H_
