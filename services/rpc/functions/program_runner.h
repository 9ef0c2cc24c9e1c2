// Runs a program once for each call, with the params on its standard input and the result on its standard
// output.
#ifndef LAMPPOST_SERVICES_RPC_FUNCTIONS_PROGRAM_RUNNER_H_
#define LAMPPOST_SERVICES_RPC_FUNCTIONS_PROGRAM_RUNNER_H_

#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>

#include "services/rpc/core/function.h"
#include "services/rpc/functions/program_host.h"
#include "services/rpc/functions/program_output.h"

namespace lamppost::rpc {

// The end of a run:
//
//   exit code 0            the JSON or text on standard output; or RESULT_NOT_JSON, RESULT_NOT_TEXT,
//                          RESULT_TOO_LARGE, RESULT_TOO_DEEP
//   another exit code      {"error": {"reason": …, "message": …}} on standard output; otherwise EXIT_CODE
//   a signal               SIGNAL
//   a limit is exceeded    the program is killed: MEMORY_LIMIT, CPU_LIMIT
//   failure to start       NOT_EXECUTABLE
//   too much output        the program is killed: RESULT_TOO_LARGE
//
// Lines "progress PERCENT [MESSAGE]" on its error output, and "PERCENT [MESSAGE]" on descriptor 3, report
// progress. The run ends with the program; its remaining descendants are killed.
class ProcessRunnable final : public Runnable {
 public:
  // `program` lacks the environment variables that differ for each run.
  ProcessRunnable(std::shared_ptr<ProgramHost> host, ProgramSpec program,
                  ResultFormat format = ResultFormat::kJson);

  void Start(RunRequest request, RunSink* sink) override;
  void Kill(RunId run) override;

 private:
  class Run;
  using Runs = std::map<RunId, std::weak_ptr<Run>>;

  const std::shared_ptr<ProgramHost> host_;
  const std::shared_ptr<const ProgramSpec> program_;
  const ResultFormat format_;
  const std::shared_ptr<Runs> runs_;  // Host thread only.
};

// Runs calls in long-lived programs (workers), which handle one call at a time as lines of JSON:
//
//   in   {"params": {…}, "request_id": "…"}
//   out  {"request_id": "…", "progress": {"fraction": 0.5, "message": "…"}}  (any number)
//        {"request_id": "…", "result": …}
//    or  {"request_id": "…", "error": {"reason": "…", "message": "…"}}
//
// Every line has the request_id of its call, so that a late answer is never returned for another call.
//
// Workers are started on demand and reused. After a long idle time, they are ended by closing their input
// and, if necessary, with SIGKILL.

class WorkerPool;

struct WorkerOptions {
  size_t workers_max = 16;
  uint64_t idle_ms = 60'000;      // Workers are ended after this idle time.
  uint64_t end_grace_ms = 2'000;  // The time from closing a worker's input to SIGKILL.
  // The delay before the next start if a worker has ended without answering a call. It doubles each time, up
  // to back_off_max_ms.
  uint64_t back_off_ms = 100;
  uint64_t back_off_max_ms = 5'000;
};

// A call fails with WORKER_FAILED if its worker ends or writes invalid output, with MEMORY_LIMIT if the
// worker exceeds that limit, and with NOT_EXECUTABLE if no worker starts. Killing a run kills its worker.
class WorkerRunnable final : public Runnable {
 public:
  WorkerRunnable(std::shared_ptr<ProgramHost> host, ProgramSpec program, WorkerOptions options);
  ~WorkerRunnable() override;  // Workers end after their present call.

  void Start(RunRequest request, RunSink* sink) override;
  void Kill(RunId run) override;

 private:
  const std::shared_ptr<ProgramHost> host_;
  std::shared_ptr<WorkerPool> pool_;
};

// A worker: a program that answers one call at a time.
//
// Host thread only.

struct WorkerCall {
  RunRequest request;
  RunSink* sink = nullptr;
};

class Worker final : public ProgramListener {
 public:
  // Notifications to the pool. Called once the present call, if any, has been answered.
  struct Hooks {
    std::function<void(Worker*)> idle;   // The worker has answered.
    std::function<void(Worker*)> ended;  // The worker has ended.
  };

  Worker(ProgramHost* host, Hooks hooks) : host_(host), hooks_(std::move(hooks)) {}

  static void Launch(const std::shared_ptr<Worker>& worker, const ProgramSpec& program);

  // Sends a call to the worker, which must be idle.
  void Take(WorkerCall call);
  // The run of the present call.
  std::optional<RunId> run() const;
  // Kills the worker and its call.
  void Kill();
  // Closes the worker's input, and kills the worker if it has not ended after the grace period.
  void End(uint64_t grace_ms);

  bool ending() const { return ending_; }
  // True if the worker has ever answered a call.
  bool has_answered() const { return has_answered_; }
  bool was_killed() const { return killed_; }

  void TakeOutput(absl::string_view bytes) override;
  void TakeErrorOutput(absl::string_view bytes) override { error_output_.Add(bytes); }
  void TakeProgress(absl::string_view bytes) override {}
  void OutputClosed() override;
  void Ending() override { ending_ = true; }
  void Ended(const ProgramEnd& end) override;
  void Lost() override;

  // Set by the pool while the worker is idle.
  std::optional<ProgramHost::TimerId> idle_timer;

 private:
  void TakeLine(absl::string_view line);
  void TakeProgressOf(const Json& progress);
  void Answer(RunResult result);
  void Finish(RunResult result);
  void FailAndKill(FunctionError error);
  RunResult ResultOf(const ProgramEnd& end) const;

  ProgramHost* const host_;
  const Hooks hooks_;
  ProgramId program_ = 0;
  std::optional<WorkerCall> call_;
  std::optional<ProgressRelay> progress_;
  std::optional<FunctionError> failure_;  // Once set, further output is ignored.
  bool output_closed_ = false;
  bool killed_ = false;
  bool ending_ = false;
  bool has_answered_ = false;
  bool answered_now_ = false;            // In the data that is being read.
  LineSplitter lines_{size_t{4} << 20};  // Above the limit of every function.
  TextTail error_output_;                // Since the beginning of the call.
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_FUNCTIONS_PROGRAM_RUNNER_H_
