// Each job has one of three *runners*:
//
// | runner        | for                                                    | function    |
// | at once       | reads of committed data that is in memory              | TryRead     |
// | the read pool | all other reads of committed data, and scans           | RunInPool   |
// | the driver    | writes, scripts, WATCH, and reads behind any of these  | Propose     |
//
// Belongs to the server's thread, except where noted.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SESSION_EXECUTOR_H_
#define LAMPPOST_SERVICES_KV_REDIS_SESSION_EXECUTOR_H_

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <utility>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/synchronization/mutex.h"
#include "services/kv/driver/driver.h"
#include "services/kv/redis/commands/job.h"
#include "services/kv/redis/session/options.h"
#include "services/kv/redis/session/pause_watch.h"
#include "services/server/net/worker_thread.h"

namespace lamppost::kv::redis {

// The state of one session while it has the server's thread.
struct TimeSlice {
  size_t work_ns = 0;  // Of its reads and patterns.
  // All requests of the slice have arrived before it began, so their reads can share one moment.
  std::optional<TimedSnapshot> snapshot;
};

// The circumstances in which a session has begun. Its jobs run only as long as they last.
struct Validity {
  uint64_t route_version = 0;
  uint64_t pauses = 0;  // As PauseWatch::pauses.
};

enum class Runner { kAtOnce, kPool, kDriver };

class Executor {
 public:
  // All pointers must outlive this object.
  Executor(const Options* options, Poster post, Environment* environment, const PauseWatch* pause_watch)
      : options_(*options), post_(std::move(post)), environment_(environment), pause_watch_(*pause_watch) {}

  // Runs a job that does not need the driver. Returns nothing if it needs the disk or takes long. Unless the
  // result is OK, the caller must drop the reply.
  std::optional<absl::Status> TryRead(Job* job, TimeSlice* slice, Reply* reply);
  // Long reads have threads of their own, so that short ones never wait for them.
  void RunInPool(bool is_long, std::function<void()> work) {
    (is_long ? long_pool_ : pool_).Post(std::move(work));
  }
  // Passes the write to the driver, together with those of all sessions that are ready now, and after all
  // earlier ones. While the driver is overloaded, the writes wait here.
  void Propose(Driver::QueuedWrite&& write);

  // The other functions are thread-safe.
  const Options& options() const { return options_; }
  // Returns a turn without an end.
  Turn NewTurn() const { return {environment_, options_.store}; }
  // Whether a job has come too late to run.
  bool IsOutdated(const Validity& validity) const;
  // Runs a job within the limits of its runner. Errors as for Job::Run, and:
  // - DEADLINE_EXCEEDED after Options::command_timeout_ms; RESOURCE_EXHAUSTED after kReadOnlyTimeoutMs;
  // - ABORTED if the node needs the thread; CANCELLED after SCRIPT KILL;
  // - the error of `check`, which runs about every millisecond.
  // With may_start_over, returns nothing if the job is too long for this runner or moment (limits.h).
  using Result = absl::StatusOr<std::vector<Operation>>;
  std::optional<Result> Run(Runner runner, bool may_start_over, Job* job, Transaction* transaction,
                            const Turn& turn, Reply* reply,
                            absl::FunctionRef<absl::Status()> check = absl::OkStatus);
  // Aborts all long jobs from now on, because the node stops.
  void Stop() { is_stopping_ = true; }
  // The memory of the jobs that have finished on another thread, which no session counts yet. Each runner has
  // its own, so that reads do not wait for the commit of a large write.
  std::atomic<size_t>& finished_bytes(Runner runner) {
    return runner == Runner::kDriver ? driver_bytes_ : pool_bytes_;
  }
  // Whether further jobs of this runner have to wait until earlier ones have returned.
  bool IsSaturated(Runner runner) { return finished_bytes(runner) >= options_.limits().finished_bytes(); }
  // Calls `done` on the server's thread. The calls for one group of the driver go there together.
  void Return(std::function<void()> done);
  // Makes the driver run another group soon.
  void RequestGroup();

 private:
  class Timekeeper;

  void OfferWrites();

  const Options& options_;
  const Poster post_;
  Environment* const environment_;
  const PauseWatch& pause_watch_;
  std::atomic<size_t> driver_bytes_{0};
  std::atomic<size_t> pool_bytes_{0};
  std::atomic<bool> is_stopping_{false};
  std::atomic<bool> is_group_requested_{false};

  bool needs_disk_ = false;
  const std::unique_ptr<Store> without_disk_ = options_.store->WithoutDisk(&needs_disk_);
  // Both are bounded, because each session has at most one batch or blocked command.
  std::vector<Driver::QueuedWrite> writes_;
  std::vector<std::function<void()>> returned_ ABSL_GUARDED_BY(returned_mutex_);
  absl::Mutex returned_mutex_;
  // Last, so that they end first.
  WorkerThread pool_{options_.read_threads};
  WorkerThread long_pool_{(options_.read_threads + 1) / 2};
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SESSION_EXECUTOR_H_
