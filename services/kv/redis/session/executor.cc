#include "services/kv/redis/session/executor.h"

#include <algorithm>
#include <chrono>

#include "absl/strings/str_cat.h"
#include "services/kv/redis/commands/environment.h"

namespace lamppost::kv::redis {
namespace {

// One offer to the driver stays far below the limits of its queue.
constexpr size_t kOfferWritesMax = 2048;
constexpr uint64_t kOfferBytesMax = uint64_t{1} << 20;
constexpr uint64_t kOfferRetryMs = 2;
constexpr uint64_t kGroupDelayMs = 1;

}  // namespace

// Applies the times of limits.h to one run of a job. They count from the first check, which most jobs are too
// short to need.
class Executor::Timekeeper {
 public:
  Timekeeper(const Executor* executor, Runner runner, bool may_start_over, const Job* job)
      : executor_(*executor),
        runner_(runner),
        may_start_over_(may_start_over),
        job_(*job),
        earlier_ms_(job->pause == nullptr ? 0 : job->pause->spent_ns / 1'000'000),
        checked_ms_(earlier_ms_),
        running_ms_(earlier_ms_) {}

  bool starts_over() const { return starts_over_; }

  absl::Status Check(uint64_t memory_bytes) {
    const uint64_t now_ms = MonotonicMs();
    if (!began_) began_ = {now_ms, ThreadCpuSeconds()};
    const uint64_t spent_ms = earlier_ms_ + now_ms - began_->ms;
    running_ms_ += std::min(spent_ms - std::exchange(checked_ms_, spent_ms), kCheckIntervalMaxMs);
    if (const uint64_t timeout_ms = executor_.options_.command_timeout_ms; spent_ms >= timeout_ms) {
      return absl::DeadlineExceededError(
          absl::StrCat("the command has run for more than the allowed ", timeout_ms,
                       " ms and has no effect; raise --redis-command-timeout, or split the command"));
    }
    if (executor_.is_stopping_ && MayInterrupt()) return Interrupted("the node is stopping");
    return runner_ == Runner::kDriver ? CheckAtDriver(spent_ms, memory_bytes)
                                      : StartOverIf(spent_ms - earlier_ms_ >= kQuickReadMs);
  }

 private:
  struct Start {
    uint64_t ms;
    double cpu_seconds;
  };

  static absl::Status Interrupted(absl::string_view why) {
    return absl::AbortedError(
        absl::StrCat("the command was aborted and has no effect, because ", why, "; retry it"));
  }

  absl::Status StartOverIf(bool is_due) {
    starts_over_ = is_due && may_start_over_;
    return starts_over_ ? absl::AbortedError("") : absl::OkStatus();
  }

  absl::Status CheckAtDriver(uint64_t spent_ms, uint64_t memory_bytes) {
    if (absl::Status killed = executor_.environment_->sandbox.CheckNotKilled(); !killed.ok()) return killed;
    Driver* const driver = executor_.options_.driver;
    const char* const why = driver->ContinueCommand(memory_bytes);
    if (why != nullptr && MayInterrupt()) return Interrupted(why);
    if (job_.IsReadOnlyUser()) {
      // A busy machine must not fail a short script.
      if (spent_ms < kReadOnlyTimeoutMs || !HasWorked(kReadOnlyTimeoutMs / 4)) return absl::OkStatus();
      return absl::ResourceExhaustedError(
          absl::StrCat("the command of a read-only user has run for more than the allowed ",
                       kReadOnlyTimeoutMs, " ms and has no effect; split its work into several calls"));
    }
    return StartOverIf(spent_ms >= kQuickWriteMs && driver->HoldsUpEarlierWrites());
  }

  // Libraries treat an interruption as a failure of their work, so only a long job may get that error.
  bool MayInterrupt() const { return HasWorked(kUninterruptedMs); }

  // | the job                                  | running_ms_ | CpuMs | has worked |
  // | waits for the disk again and again       | grows       | stays | yes        |
  // | computes in a few large steps            | stays       | grows | yes        |
  // | is short, but its thread has stood still | stays       | stays | no         |
  bool HasWorked(uint64_t ms) const { return running_ms_ >= ms || CpuMs() >= static_cast<double>(ms); }

  double CpuMs() const { return 1000 * (ThreadCpuSeconds() - began_->cpu_seconds); }

  const Executor& executor_;
  const Runner runner_;
  const bool may_start_over_;
  const Job& job_;
  const uint64_t earlier_ms_;
  std::optional<Start> began_;
  uint64_t checked_ms_;  // The job's time at the latest check.
  uint64_t running_ms_;  // The same without the pauses of its thread.
  bool starts_over_ = false;
};

std::optional<Executor::Result> Executor::Run(Runner runner, bool may_start_over, Job* job,
                                              Transaction* transaction, const Turn& turn, Reply* reply,
                                              absl::FunctionRef<absl::Status()> check) {
  if (runner != Runner::kDriver) transaction->set_memory_bytes_max(options_.limits().read_bytes());
  Timekeeper timekeeper(this, runner, may_start_over, job);
  transaction->ObserveProgress([&] {
    const absl::Status status = check();
    return status.ok() ? timekeeper.Check(transaction->memory_bytes()) : status;
  });
  Result result = job->Run(transaction, turn, reply);
  transaction->ObserveProgress(nullptr);
  if (runner == Runner::kDriver) options_.driver->EndCommand();
  if (timekeeper.starts_over()) return std::nullopt;
  return result;
}

std::optional<absl::Status> Executor::TryRead(Job* job, TimeSlice* slice, Reply* reply) {
  const ReadClock& clock = options_.driver->read_clock();
  std::optional<TimedSnapshot>& snapshot = slice->snapshot;
  const bool uses_keys = job->UsesKeys();
  if (uses_keys && !snapshot) snapshot = clock.Snapshot(without_disk_ ? *without_disk_ : *options_.store);
  Transaction transaction(uses_keys ? snapshot->store.get() : options_.store, /*table=*/nullptr,
                          snapshot ? snapshot->unix_ms : clock.UnixMs());
  const std::optional<Result> result =
      Run(Runner::kAtOnce, /*may_start_over=*/true, job, &transaction, NewTurn(), reply);
  slice->work_ns += job->context.duration_ns;
  const std::chrono::nanoseconds duration(std::exchange(job->context.duration_ns, 0));
  if (std::exchange(needs_disk_, false) || !result) return std::nullopt;
  if (uses_keys) options_.driver->requests()->Record(duration);
  return result->status();
}

void Executor::Propose(Driver::QueuedWrite&& write) {
  if (writes_.empty()) post_(0, [this] { OfferWrites(); });
  writes_.push_back(std::move(write));
}

// The driver stops only after all sessions have ended, so every refusal is temporary.
void Executor::OfferWrites() {
  size_t offered = 0;
  while (offered < writes_.size()) {
    size_t count = 0;
    for (uint64_t bytes = 0;
         offered + count < writes_.size() && count < kOfferWritesMax && bytes < kOfferBytesMax; ++count)
      bytes += writes_[offered + count].bytes;
    if (!options_.driver->OfferAll(absl::MakeSpan(writes_).subspan(offered, count)).ok()) break;
    offered += count;
  }
  writes_.erase(writes_.begin(), writes_.begin() + static_cast<ptrdiff_t>(offered));
  if (!writes_.empty()) post_(kOfferRetryMs, [this] { OfferWrites(); });
}

bool Executor::IsOutdated(const Validity& validity) const {
  return options_.driver->route().version() != validity.route_version ||
         pause_watch_.HasPausedSince(validity.pauses, MonotonicMs());
}

void Executor::Return(std::function<void()> done) {
  {
    absl::MutexLock lock(&returned_mutex_);
    returned_.push_back(std::move(done));
    if (returned_.size() > 1) return;
  }
  post_(0, [this] {
    std::vector<std::function<void()>> returned;
    {
      absl::MutexLock lock(&returned_mutex_);
      returned.swap(returned_);
    }
    for (const std::function<void()>& each : returned) each();
  });
}

void Executor::RequestGroup() {
  if (is_group_requested_.exchange(true)) return;
  post_(0, [this] {
    post_(kGroupDelayMs, [this] {
      is_group_requested_ = false;
      options_.driver->Post([](RawNode*) {});
    });
  });
}

}  // namespace lamppost::kv::redis
