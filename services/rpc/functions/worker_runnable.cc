#include "services/rpc/functions/worker_runnable.h"

#include <algorithm>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <utility>

#include "services/common/log.h"
#include "services/rpc/core/function.h"
#include "services/rpc/functions/launch_messages.h"
#include "services/rpc/functions/program_host.h"
#include "services/rpc/functions/program_output.h"
#include "services/rpc/functions/worker.h"

namespace lamppost::rpc {

// Host thread only.
class WorkerPool : public std::enable_shared_from_this<WorkerPool> {
 public:
  WorkerPool(ProgramHost* host, ProgramSpec program, WorkerOptions options)
      : host_(host), program_(std::move(program)), options_(options) {}

  void Start(WorkerCall call) {
    waiting_.push_back(std::move(call));
    Serve();
  }

  void Kill(RunId run) {
    const auto waiting = std::find_if(waiting_.begin(), waiting_.end(),
                                      [&](const WorkerCall& call) { return call.request.run == run; });
    if (waiting != waiting_.end()) {
      RunSink* const sink = waiting->sink;
      waiting_.erase(waiting);
      sink->Finished(run, KilledBeforeStartFailure(), {});
      return;
    }
    for (const auto& [raw, worker] : workers_) {
      if (worker->run() == run) return worker->Kill();
    }
  }

  // No more calls will come.
  void Retire() {
    retired_ = true;
    if (!workers_.empty() || !waiting_.empty()) self_ = shared_from_this();
    const std::map<Worker*, std::shared_ptr<Worker>> workers = workers_;
    for (const auto& [raw, worker] : workers) {
      if (!worker->run()) EndWorker(raw);
    }
  }

 private:
  // Assigns waiting calls to idle and new workers. Releases a retired pool that has nothing left to do, so
  // the caller must hold a reference.
  void Serve() {
    while (!waiting_.empty()) {
      if (host_->stopping()) {
        const WorkerCall call = TakeFirst();
        call.sink->Finished(call.request.run, KilledBeforeStartFailure(), {});
        continue;
      }
      Worker* const worker = IdleWorker();
      if (worker == nullptr) return;
      CancelIdleTimer(worker);
      worker->Take(TakeFirst());
    }
    if (workers_.empty()) self_.reset();
  }

  WorkerCall TakeFirst() {
    WorkerCall call = std::move(waiting_.front());
    waiting_.pop_front();
    return call;
  }

  // Returns a worker for the next call, starting one if necessary, or null if the limit is reached.
  Worker* IdleWorker() {
    for (const auto& [raw, worker] : workers_) {
      if (!worker->run() && !worker->ending()) return raw;
    }
    if (workers_.size() >= options_.workers_max || back_off_timer_) return nullptr;
    Worker::Hooks hooks;
    hooks.idle = [pool = weak_from_this()](Worker* worker) {
      if (const auto self = pool.lock()) self->BecameIdle(worker);
    };
    hooks.ended = [pool = weak_from_this()](Worker* worker) {
      if (const auto self = pool.lock()) self->HasEnded(worker);
    };
    const auto worker = std::make_shared<Worker>(host_, std::move(hooks));
    workers_[worker.get()] = worker;
    Worker::Launch(worker, program_);
    return worker.get();
  }

  void BecameIdle(Worker* worker) {
    failures_ = 0;
    if (worker->ending()) return;
    if (waiting_.empty()) {
      if (retired_) return EndWorker(worker);
      worker->idle_timer = host_->RunAfter(options_.idle_ms, [pool = weak_from_this(), worker] {
        const auto self = pool.lock();
        if (self == nullptr || self->workers_.count(worker) == 0) return;
        worker->idle_timer.reset();
        self->EndWorker(worker);
      });
    }
    Serve();
  }

  void CancelIdleTimer(Worker* worker) {
    if (worker->idle_timer) host_->Cancel(*worker->idle_timer);
    worker->idle_timer.reset();
  }

  void EndWorker(Worker* worker) {
    CancelIdleTimer(worker);
    worker->End(options_.end_grace_ms);
  }

  void HasEnded(Worker* worker) {
    CancelIdleTimer(worker);
    const bool has_failed = !worker->has_answered() && !worker->was_killed() && !host_->stopping();
    workers_.erase(worker);
    if (has_failed) BackOff();
    Serve();
  }

  // Delays further starts, so that workers that exit at once do not overload the machine.
  void BackOff() {
    if (back_off_timer_) return;
    const uint64_t delay_ms =
        std::min(options_.back_off_ms << std::min(failures_, 20), options_.back_off_max_ms);
    ++failures_;
    Log(LogLevel::kWarn, "a worker exited without responding to a call",
        {{"command", program_.command[0]}, {"next_after_ms", delay_ms}});
    back_off_timer_ = host_->RunAfter(delay_ms, [self = shared_from_this()] {
      self->back_off_timer_.reset();
      self->Serve();
    });
  }

  ProgramHost* const host_;
  const ProgramSpec program_;
  const WorkerOptions options_;
  std::map<Worker*, std::shared_ptr<Worker>> workers_;
  std::deque<WorkerCall> waiting_;  // Limited by the engine.
  bool retired_ = false;
  std::shared_ptr<WorkerPool> self_;  // When retired: keeps this object while it has workers or calls.
  int failures_ = 0;                  // Consecutive worker failures.
  std::optional<ProgramHost::TimerId> back_off_timer_;
};

WorkerRunnable::WorkerRunnable(std::shared_ptr<ProgramHost> host, ProgramSpec program, WorkerOptions options)
    : host_(std::move(host)), pool_(std::make_shared<WorkerPool>(host_.get(), std::move(program), options)) {}

WorkerRunnable::~WorkerRunnable() {
  host_->Post([pool = std::move(pool_)] { pool->Retire(); });
}

void WorkerRunnable::Start(RunRequest request, RunSink* sink) {
  const RunId run = request.run;
  const bool posted =
      host_->Post([pool = pool_, call = WorkerCall{std::move(request), sink}] { pool->Start(call); });
  if (!posted) sink->Finished(run, KilledBeforeStartFailure(), {});
}

void WorkerRunnable::Kill(RunId run) {
  host_->Post([pool = pool_, run] { pool->Kill(run); });
}

}  // namespace lamppost::rpc
