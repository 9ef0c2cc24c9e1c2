#include "services/rpc/functions/program_runner.h"

#include <signal.h>
#include <sys/wait.h>

#include <algorithm>
#include <deque>
#include <map>
#include <optional>
#include <string>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/strip.h"
#include "services/common/error.h"
#include "services/common/log.h"
#include "services/common/text.h"
#include "services/rpc/functions/program_output.h"

namespace lamppost::rpc {
namespace {

constexpr size_t kLineBytesMax = 4096;
constexpr size_t kSpaceBytesMax = 1024;  // Around a result.
constexpr size_t kShownBytesMax = 60;

std::string WhyNotJson(const std::string& output) {
  constexpr char kAdvice[] =
      "; if the program prints plain text or nothing, add \"result\": \"text\" to the manifest";
  const absl::string_view text = absl::StripAsciiWhitespace(output);
  if (text.empty()) return absl::StrCat("the program wrote no result to its standard output", kAdvice);
  return absl::StrCat("the program's standard output is not JSON; it begins with \"",
                      Utf8Prefix(text, kShownBytesMax), "\"", kAdvice);
}

RunResult TextResultOf(const std::string& output, size_t result_bytes_max) {
  if (IsUtf8(output)) return MakeResult(Json(absl::StripSuffix(output, "\n")), result_bytes_max);
  return MakeFailure("RESULT_NOT_TEXT",
                     "the program's standard output is not valid UTF-8, which a text result requires");
}

RunResult JsonResultOf(const std::string& output, size_t result_bytes_max) {
  const absl::StatusOr<Json> result = ParseJson(output, output.size());
  if (result.ok()) return MakeResult(*result, result_bytes_max);
  if (ErrorReason(result.status()) == "JSON_TOO_DEEP")
    return MakeFailure("RESULT_TOO_DEEP",
                       absl::StrCat("the result is nested more than ", kJsonDepthMax, " levels deep"));
  return MakeFailure("RESULT_NOT_JSON", WhyNotJson(output));
}

// Returns the failure if the output consists only of {"error": …}.
std::optional<FunctionError> OwnFailure(const std::string& output) {
  const absl::StatusOr<Json> json = ParseJson(output, output.size());
  if (!json.ok() || !json->is_object() || json->size() != 1 || !json->contains("error")) return std::nullopt;
  return ParseOwnFailure((*json)["error"]);
}

}  // namespace

class ProcessRunnable::Run final : public ProgramListener {
 public:
  Run(ProgramHost* host, std::shared_ptr<Runs> runs, RunRequest request, RunSink* sink, ResultFormat format)
      : host_(host),
        runs_(std::move(runs)),
        request_(std::move(request)),
        sink_(sink),
        format_(format),
        progress_(host, request_.run, sink) {}

  static void Launch(const std::shared_ptr<Run>& run, const ProgramSpec& program) {
    ProgramSpec spec = program;
    spec.environment.push_back(absl::StrCat("LAMPPOST_REQUEST_ID=", run->request_.id_text));
    (*run->runs_)[run->request_.run] = run;
    run->program_ = run->host_->Launch(std::move(spec), run);
    run->host_->Write(run->program_, absl::StrCat(CanonicalText(run->request_.params), "\n"));
    run->host_->CloseInput(run->program_);
  }

  void Kill() {
    killed_ = true;
    host_->Kill(program_);
  }

  void TakeOutput(absl::string_view bytes) override {
    if (too_large_) return;
    too_large_ = output_.size() + bytes.size() > request_.result_bytes_max + kSpaceBytesMax;
    if (too_large_) {
      output_ = std::string();
      host_->Kill(program_);
    } else {
      output_.append(bytes.data(), bytes.size());
    }
  }

  void TakeErrorOutput(absl::string_view bytes) override {
    error_lines_.Add(bytes, [this](absl::string_view line) { TakeErrorLine(line); });
  }

  void TakeProgress(absl::string_view bytes) override {
    progress_lines_.Add(bytes, [this](absl::string_view line) {
      if (std::optional<Progress> progress = ParseProgress(line)) progress_.Report(*std::move(progress));
    });
  }

  void Lost() override { runs_->erase(request_.run); }

  void Ended(const ProgramEnd& end) override {
    error_lines_.Finish([this](absl::string_view line) { TakeErrorLine(line); });
    progress_.Flush();
    RunResult result = ResultOf(end);
    if (auto* error = std::get_if<FunctionError>(&result)) error->error_output = error_output_.Text();
    runs_->erase(request_.run);
    sink_->Finished(request_.run, std::move(result));
  }

 private:
  void TakeErrorLine(absl::string_view line) {
    if (std::optional<Progress> progress = ParseProgressLine(line)) {
      progress_.Report(*std::move(progress));
    } else {
      error_output_.Add(line);
      error_output_.Add("\n");
    }
  }

  RunResult ResultOf(const ProgramEnd& end) const {
    const bool exited = end.not_started.empty() && WIFEXITED(end.wait_status);
    if ((killed_ || host_->stopping()) && !exited) return KilledFailure();
    if (too_large_) {
      return MakeFailure("RESULT_TOO_LARGE",
                         absl::StrCat("the program wrote more than ", request_.result_bytes_max,
                                      " bytes (result_bytes_max) to its standard output"));
    }
    if (exited && WEXITSTATUS(end.wait_status) == 0) {
      return format_ == ResultFormat::kText ? TextResultOf(output_, request_.result_bytes_max)
                                            : JsonResultOf(output_, request_.result_bytes_max);
    }
    FunctionError error = FailureOf(end);
    if (exited) {
      if (std::optional<FunctionError> own = OwnFailure(output_)) {
        error.reason = own->reason;
        error.message = own->message;
      }
    }
    return error;
  }

  ProgramHost* const host_;
  const std::shared_ptr<Runs> runs_;
  const RunRequest request_;
  RunSink* const sink_;
  const ResultFormat format_;
  ProgramId program_ = 0;
  ProgressRelay progress_;
  bool killed_ = false;
  bool too_large_ = false;
  std::string output_;
  LineSplitter error_lines_{kLineBytesMax};
  LineSplitter progress_lines_{kLineBytesMax};
  TextTail error_output_;
};

ProcessRunnable::ProcessRunnable(std::shared_ptr<ProgramHost> host, ProgramSpec program, ResultFormat format)
    : host_(std::move(host)),
      program_(std::make_shared<const ProgramSpec>(std::move(program))),
      format_(format),
      runs_(std::make_shared<Runs>()) {}

void ProcessRunnable::Start(RunRequest request, RunSink* sink) {
  const RunId id = request.run;
  // Moved into the task, so that the run is destroyed on the host's thread.
  auto run = std::make_shared<Run>(host_.get(), runs_, std::move(request), sink, format_);
  const bool posted = host_->Post([host = host_.get(), program = program_, run = std::move(run), id, sink] {
    if (host->stopping()) return sink->Finished(id, KilledFailure());
    Run::Launch(run, *program);
  });
  if (!posted) sink->Finished(id, KilledFailure());
}

void ProcessRunnable::Kill(RunId run) {
  host_->Post([runs = runs_, run] {
    const auto found = runs->find(run);
    const std::shared_ptr<Run> running = found == runs->end() ? nullptr : found->second.lock();
    if (running != nullptr) running->Kill();
  });
}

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
      sink->Finished(run, KilledFailure());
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
  // Assigns waiting calls to idle and new workers.
  void Serve() {
    while (!waiting_.empty()) {
      if (host_->launcher_gone()) return waiting_.clear();  // Lost, like the calls of the workers.
      if (host_->stopping()) {
        const WorkerCall call = TakeFirst();
        call.sink->Finished(call.request.run, KilledFailure());
        continue;
      }
      Worker* const worker = IdleWorker();
      if (worker == nullptr) return;
      CancelIdleTimer(worker);
      worker->Take(TakeFirst());
    }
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
    const auto self = shared_from_this();
    CancelIdleTimer(worker);
    const bool has_failed =
        !worker->has_answered() && !worker->was_killed() && !host_->stopping() && !host_->launcher_gone();
    workers_.erase(worker);
    if (has_failed) BackOff();
    Serve();
    if (retired_ && workers_.empty() && waiting_.empty()) self_.reset();
  }

  // Delays further starts, so that workers that exit at once do not overload the machine.
  void BackOff() {
    if (back_off_timer_) return;
    const uint64_t delay_ms =
        std::min(options_.back_off_ms << std::min(failures_, 20), options_.back_off_max_ms);
    ++failures_;
    Log(LogLevel::kWarn, "a worker exited without answering a call",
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
  std::shared_ptr<WorkerPool> self_;  // When retired: keeps this object until the last worker has ended.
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
  if (!posted) sink->Finished(run, KilledFailure());
}

void WorkerRunnable::Kill(RunId run) {
  host_->Post([pool = pool_, run] { pool->Kill(run); });
}

namespace {

constexpr size_t kAroundResultBytesMax = 1024;

FunctionError WorkerFailed(absl::string_view message) {
  return MakeFailure("WORKER_FAILED", message);
}

}  // namespace

void Worker::Launch(const std::shared_ptr<Worker>& worker, const ProgramSpec& program) {
  worker->program_ = worker->host_->Launch(program, worker);
}

void Worker::Take(WorkerCall call) {
  call_ = std::move(call);
  progress_.emplace(host_, call_->request.run, call_->sink);
  error_output_ = TextTail();
  const Json line = {{"request_id", call_->request.id_text}, {"params", call_->request.params}};
  host_->Write(program_, absl::StrCat(CanonicalText(line), "\n"));
}

std::optional<RunId> Worker::run() const {
  if (!call_) return std::nullopt;
  return call_->request.run;
}

void Worker::Kill() {
  killed_ = true;
  ending_ = true;
  host_->Kill(program_);
}

void Worker::End(uint64_t grace_ms) {
  if (ending_) return;
  ending_ = true;
  host_->CloseInput(program_);
  host_->RunAfter(grace_ms, [host = host_, program = program_] { host->Kill(program); });
}

void Worker::TakeOutput(absl::string_view bytes) {
  if (failure_) return;
  lines_.Add(bytes, [this](absl::string_view line) { TakeLine(line); });
  if (call_ && !failure_ &&
      lines_.pending_bytes() > call_->request.result_bytes_max + kAroundResultBytesMax) {
    FailAndKill(MakeFailure("RESULT_TOO_LARGE",
                            absl::StrCat("the worker wrote more than ", call_->request.result_bytes_max,
                                         " bytes (result_bytes_max) in a line")));
  }
  if (!answered_now_) return;
  answered_now_ = false;
  if (failure_) return;
  if (lines_.pending_bytes() > 0)
    return FailAndKill(WorkerFailed("the worker wrote more output after its answer"));
  // Only now, so that output after the answer does not count as the answer to the next call.
  hooks_.idle(this);
}

void Worker::TakeLine(absl::string_view line) {
  if (failure_ || absl::StripAsciiWhitespace(line).empty()) return;
  if (!call_) return FailAndKill(WorkerFailed("the worker wrote a line without a call"));
  const absl::StatusOr<Json> json = ParseJson(line, line.size());
  if (!json.ok() && ErrorReason(json.status()) == "JSON_TOO_DEEP") {
    // The answer cannot be assigned to a call.
    FailAndKill(MakeFailure("RESULT_TOO_DEEP",
                            absl::StrCat("the result is nested more than ", kJsonDepthMax, " levels deep")));
  } else if (!json.ok() || !json->is_object()) {
    FailAndKill(
        WorkerFailed(absl::StrCat("the worker wrote a line that is not a JSON object; it begins with: ",
                                  Utf8Prefix(line, kShownBytesMax))));
  } else if (const auto id = json->find("request_id"); id == json->end()) {
    FailAndKill(WorkerFailed("the worker wrote an answer without a request id"));
  } else if (*id != Json(call_->request.id_text)) {
    // A late answer, which must not reach another caller.
    FailAndKill(WorkerFailed("the worker wrote an answer with the request id of another call"));
  } else if (const auto result = json->find("result"); result != json->end()) {
    Answer(MakeResult(*result, call_->request.result_bytes_max));
  } else if (const auto error = json->find("error"); error != json->end()) {
    std::optional<FunctionError> failure = ParseOwnFailure(*error);
    Answer(failure ? *std::move(failure) : MakeFailure("FUNCTION_FAILED", CanonicalText(*error)));
  } else if (const auto progress = json->find("progress"); progress != json->end()) {
    TakeProgressOf(*progress);
  } else {
    FailAndKill(WorkerFailed("the worker wrote a line without \"result\", \"error\" or \"progress\""));
  }
}

void Worker::TakeProgressOf(const Json& report) {
  if (!report.is_object()) return;
  Progress progress;
  const auto fraction = report.find("fraction");
  if (fraction != report.end() && fraction->is_number())
    progress.fraction = std::clamp(fraction->get<double>(), 0.0, 1.0);
  const auto message = report.find("message");
  if (message != report.end() && message->is_string())
    progress.message = Utf8Prefix(message->get_ref<const std::string&>(), kProgressMessageBytesMax);
  progress_->Report(std::move(progress));
}

void Worker::Answer(RunResult result) {
  has_answered_ = true;
  answered_now_ = true;
  Finish(std::move(result));
}

void Worker::Finish(RunResult result) {
  if (auto* error = std::get_if<FunctionError>(&result)) error->error_output = error_output_.Text();
  progress_->Flush();
  progress_.reset();
  const WorkerCall call = *std::exchange(call_, std::nullopt);
  call.sink->Finished(call.request.run, std::move(result));
}

void Worker::FailAndKill(FunctionError error) {
  failure_ = std::move(error);
  ending_ = true;
  host_->Kill(program_);
}

// No answer can arrive any more. If the program is ending anyway, its exit status explains more.
void Worker::OutputClosed() {
  if (ending_) return;
  output_closed_ = true;
  ending_ = true;
  host_->Kill(program_);
}

void Worker::Ended(const ProgramEnd& end) {
  if (call_) Finish(ResultOf(end));
  hooks_.ended(this);
}

// It is unknown whether the call was completed, so no end is reported.
void Worker::Lost() {
  ending_ = true;
  progress_.reset();
  call_.reset();
  hooks_.ended(this);
}

RunResult Worker::ResultOf(const ProgramEnd& end) const {
  if (killed_ || host_->stopping()) return KilledFailure();
  if (failure_) return *failure_;
  FunctionError error = FailureOf(end);
  if (!end.not_started.empty() || end.exceeded != ExceededLimit::kNone) return error;
  if (output_closed_ && error.signal == SIGKILL)
    return WorkerFailed("the worker closed its standard output during the call");
  error.reason = "WORKER_FAILED";
  error.message = absl::StrCat("the worker ended during the call: ", error.message);
  return error;
}

}  // namespace lamppost::rpc
