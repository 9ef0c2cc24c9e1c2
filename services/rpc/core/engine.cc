#include "services/rpc/core/engine.h"

#include <algorithm>
#include <limits>
#include <utility>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"

namespace lamppost::rpc {

Engine::Engine(EngineOptions options, LamportClock* clock, std::string owner,
               std::shared_ptr<const Registry> registry)
    : options_(std::move(options)),
      clock_(clock),
      owner_(std::move(owner)),
      registry_(std::move(registry)),
      sweeper_(options_.sweeper) {
  ReserveIfLow();
}

Engine::~Engine() = default;

void Engine::Call(CallerId caller, CallInput input, const Times& now) {
  LAMPPOST_CHECK(!callers_.contains(caller), "a caller waits for one request at a time");
  if (draining_) return ReplyTo(caller, ShuttingDown());
  const std::string params = CanonicalText(input.params);
  std::string fingerprint = Fingerprint(input.method, params);
  call_log_.SetTime(now.wall_ms);
  const CallLog::Number log_number =
      call_log_.Attempted(input.id, input.id_text, fingerprint, input.method, params);
  const auto reject = [&](const absl::Status& status) {
    call_log_.Aborted(log_number, status);
    ReplyTo(caller, status);
  };
  if (const auto it = requests_.find(input.id); it != requests_.end()) {
    Request* const request = it->second.get();
    if (request->fingerprint != fingerprint) return reject(RequestIdReused());
    request->log_number = log_number;  // The log may have dropped the entry of an earlier run.
    return Join(request, caller, input);
  }
  if (absl::Status status = CheckAge(input, now); !status.ok()) return reject(status);
  if (store_fails_) return reject(StoreUnavailable());
  if (requests_.size() >= options_.requests_max ||
      params_bytes_ + params.size() > options_.params_bytes_max) {
    return reject(Overloaded("too many calls are in progress"));
  }
  auto owned = std::make_unique<Request>();
  Request* const request = owned.get();
  request->function = registry_->Find(input.method);
  request->rejection = CheckNewCall(input, request->function.get());
  request->fingerprint = std::move(fingerprint);
  request->params_bytes = params.size();
  request->log_number = log_number;
  request->input = std::move(input);
  params_bytes_ += params.size();
  requests_.insert({request->id(), std::move(owned)});
  request->callers.push_back(caller);
  request->first_caller = caller;
  callers_.insert({caller, request->id()});
  Admit(request, now);
}

// A call whose run is under way is never too old. Otherwise a rejected caller could see its function start
// afterwards.
absl::Status Engine::CheckAge(const CallInput& input, const Times& now) const {
  if (sweeper_.IsTooOld(input.id, now.wall_ms))
    return RequestIdExpired("it is older than the retention time");
  if (sweeper_.IsFromTheFuture(input.id, now.wall_ms)) {
    return MakeError(absl::StatusCode::kOutOfRange, "REQUEST_ID_FROM_THE_FUTURE",
                     "the request id was created by a clock that is far ahead of the server's clock");
  }
  return absl::OkStatus();
}

// Not final: a recorded outcome is returned even if its function no longer exists.
absl::Status Engine::CheckNewCall(const CallInput& input, const Function* function) const {
  if (function == nullptr) return registry_->UnknownError(input.method);
  if (absl::Status status = function->params->Check(input.params); !status.ok()) return status;
  return sweeper_.CheckRoom(input.id);
}

void Engine::Join(Request* request, CallerId caller, const CallInput& input) {
  if (request->callers.size() >= options_.callers_per_request_max) {
    return ReplyTo(caller, Overloaded("too many callers wait for this request id"));
  }
  ++counts_.joined;
  request->callers.push_back(caller);
  callers_.insert({caller, request->id()});
  if (request->progress) output_.progress_updates.push_back({caller, *request->progress});
  if (request->phase != Request::Phase::kRunning || !request->abandon_at_ms) return;
  request->abandon_at_ms.reset();
  SetRunTimer(request);
}

// Usually takes one operation: if a slot is free, creates the record at once, and an existing record is
// returned as a conflict. Without a free slot, the store must be queried first, because a recorded call may
// not be rejected.
void Engine::Admit(Request* request, const Times& now) {
  if (request->rejection.ok() &&
      limiter_.Take(request->input.method, request->function->spec.concurrency_max)) {
    return BeginRecording(request, now);
  }
  request->phase = Request::Phase::kLooking;
  SubmitFor(request, GetRecord{request->id()});
}

void Engine::Leave(CallerId caller, const Times& now) {
  call_log_.SetTime(now.wall_ms);
  if (const auto it = lookups_.find(caller); it != lookups_.end()) {
    pending_.at(it->second).caller = 0;
    lookups_.erase(it);
    return;
  }
  const auto it = callers_.find(caller);
  if (it == callers_.end()) return;
  Request* const request = requests_.at(it->second).get();
  callers_.erase(it);
  const size_t erased = std::erase(request->callers, caller);
  LAMPPOST_CHECK(erased == 1, "a request must list each of its callers once");
  if (!request->callers.empty()) return;
  switch (request->phase) {
    case Request::Phase::kLooking:
    case Request::Phase::kRunningElsewhere:
    case Request::Phase::kWaiting:
      return Reject(request, AllCallersLeft());  // Nothing has been started for it.
    case Request::Phase::kRunning:
      if (request->function->spec.when_abandoned != WhenAbandoned::kKill) return;
      request->abandon_at_ms = now.steady_ms + request->function->spec.abandon_grace_ms;
      return SetRunTimer(request);
    case Request::Phase::kRecording:
    case Request::Phase::kStoring:
      return;
  }
}

void Engine::ReplyTo(CallerId caller, absl::StatusOr<CallReply> reply) {
  callers_.erase(caller);
  output_.replies.push_back({caller, std::move(reply)});
}

void Engine::ReplyWithOutcome(Request* request) {
  LAMPPOST_CHECK(request->record.state == Record::State::kDone, "a reply needs an outcome");
  const Outcome& outcome = request->record.outcome;
  call_log_.Finished(request->log_number, outcome);
  for (const CallerId caller : request->callers) {
    const Replay replay = caller == request->first_caller ? Replay::kFirst : Replay::kReplayed;
    if (replay == Replay::kReplayed) ++counts_.replayed;
    ReplyTo(caller, CallReply{outcome, replay});
  }
  Erase(request);
}

void Engine::Reject(Request* request, const absl::Status& status) {
  call_log_.Aborted(request->log_number, status);
  for (const CallerId caller : request->callers) ReplyTo(caller, status);
  Erase(request);
}

// REQUIRES: the request has released its slot, if any, and its run has ended.
void Engine::Erase(Request* request) {
  LAMPPOST_CHECK(!runs_.contains(request->run), "a request must outlive its run");
  LAMPPOST_CHECK(params_bytes_ >= request->params_bytes, "the params of a request are not counted");
  if (request->phase == Request::Phase::kWaiting) limiter_.Withdraw(request->input.method, request->id());
  if (request->operation != 0) pending_.erase(request->operation);
  ClearTimer(request);
  params_bytes_ -= request->params_bytes;
  requests_.erase(RequestId(request->id()));
}

void Engine::Tick(const Times& now) {
  call_log_.SetTime(now.wall_ms);
  while (!timers_.empty() && timers_.begin()->first <= now.steady_ms) {
    Request* const request = requests_.at(timers_.begin()->second).get();
    ClearTimer(request);
    HandleTimer(request, now);
  }
  AdmitWaiting(now);
  Sweep(now);
  if (store_fails_ && now.steady_ms >= store_probe_at_ms_ && !reserving_ && !killing_) Reserve(0);
}

uint64_t Engine::NextTickMs() const {
  uint64_t next_ms = std::numeric_limits<uint64_t>::max();
  if (!store_fails_ && !killing_) next_ms = sweeper_.NextPageMs();
  if (store_fails_ && !reserving_ && !killing_) next_ms = std::min(next_ms, store_probe_at_ms_);
  if (!timers_.empty()) next_ms = std::min(next_ms, timers_.begin()->first);
  return next_ms;
}

void Engine::KillAll(const Times& now) {
  call_log_.SetTime(now.wall_ms);
  draining_ = true;
  killing_ = true;
  std::vector<RequestId> ids;
  for (const auto& [id, request] : requests_) ids.push_back(id);
  for (const RequestId& id : ids) {
    const auto it = requests_.find(id);
    if (it == requests_.end()) continue;
    Request* const request = it->second.get();
    switch (request->phase) {
      case Request::Phase::kLooking:
      case Request::Phase::kWaiting:
      case Request::Phase::kRunningElsewhere:
        Reject(request, ShuttingDown());
        break;
      case Request::Phase::kRunning:
        Kill(request, kShutDown);
        break;
      case Request::Phase::kRecording:  // See StartRun.
      case Request::Phase::kStoring:
        break;
    }
  }
}

bool Engine::IsIdle() const {
  return requests_.empty() && pending_.empty();
}

size_t Engine::Running(absl::string_view function) const {
  return limiter_.taken(function);
}

size_t Engine::Waiting(absl::string_view function) const {
  return limiter_.waiting(function);
}

EngineLoad Engine::load() const {
  EngineLoad load;
  load.requests = requests_.size();
  load.requests_max = options_.requests_max;
  load.params_bytes = params_bytes_;
  load.params_bytes_max = options_.params_bytes_max;
  load.records = sweeper_.records();
  load.records_max = options_.sweeper.records_max;
  load.marks = sweeper_.marks();
  load.marks_max = options_.sweeper.marks_max;
  return load;
}

EngineOutput Engine::TakeOutput() {
  ReserveIfLow();
  return std::exchange(output_, {});
}

// Runs, from the concurrency slot to the outcome.
namespace {

FunctionError KilledFor(const std::string& reason, const FunctionSpec& spec, FunctionError error) {
  error.reason = reason;
  error.message = reason == "TIME_LIMIT" ? absl::StrCat("the run exceeded its time limit of ",
                                                        spec.time_limit_ms, " ms (time_limit_ms)")
                                         : "the run was cancelled because no caller was waiting for it";
  return error;
}

}  // namespace

void Engine::AwaitSlot(Request* request, const Times& now) {
  const FunctionSpec& spec = request->function->spec;
  if (limiter_.Take(request->input.method, spec.concurrency_max)) return BeginRecording(request, now);
  if (!limiter_.Wait(request->input.method, spec.queue_max, request->id())) {
    return Reject(request, MakeRetryableError(absl::StatusCode::kResourceExhausted, "FUNCTION_BUSY",
                                              absl::StrCat(spec.name, " is busy: ", spec.concurrency_max,
                                                           " runs are in progress and ", spec.queue_max,
                                                           " calls are waiting"),
                                              kRefusalRetryDelayMs));
  }
  request->phase = Request::Phase::kWaiting;
}

// Creates the request's record, or takes over the record of a dead owner. REQUIRES: the request has a slot.
void Engine::BeginRecording(Request* request, const Times& now) {
  const bool takes_over = request->revision != 0;
  LAMPPOST_CHECK(!takes_over || request->record.repeat == Repeat::kIdempotent,
                 "only an idempotent run may be repeated");
  const uint64_t first_seen_ms = takes_over ? request->record.first_seen_ms : now.wall_ms;
  request->run = next_run_++;
  Record& record = request->record;
  record = Record();
  record.method = request->input.method;
  record.fingerprint = request->fingerprint;
  record.owner = owner_;
  record.run = request->run;
  record.repeat = request->function->spec.repeat;
  record.first_seen_ms = first_seen_ms;
  record.started = NextTimestamp();
  request->phase = Request::Phase::kRecording;
  if (takes_over) {
    SubmitFor(request, ReplaceRecord{request->id(), request->revision, Encode(record)});
  } else {
    SubmitFor(request, CreateRecord{request->id(), Encode(record)});
  }
}

// REQUIRES: the record of the run is durable at this revision.
void Engine::StartRun(Request* request, uint64_t revision, const Times& now) {
  LAMPPOST_CHECK(request->phase == Request::Phase::kRecording, "a run must be recorded before it starts");
  const bool created = request->revision == 0;
  request->revision = revision;
  if (killing_) {
    // The run has not started and never will. Deletes the record, so that another server can run it. A record
    // that was taken over stays, because its run had already started once.
    if (created) SubmitUntracked(ExpireRecords{0, {{request->id(), revision}}});
    ReleaseSlot(request);
    return Reject(request, ShuttingDown());
  }
  request->phase = Request::Phase::kRunning;
  request->started_ms = now.steady_ms;
  runs_.insert({request->run, request});
  counts_.Started(request->input.method);
  call_log_.Started(request->log_number);
  const FunctionSpec& spec = request->function->spec;
  RunRequest run;
  run.run = request->run;
  run.id = request->id();
  run.id_text = request->input.id_text;
  // Copied, because another server may take the run over and this one take it back.
  run.params = request->input.params;
  run.time_limit_ms = spec.time_limit_ms;
  run.result_bytes_max = std::min(spec.result_bytes_max, options_.result_bytes_max);
  output_.starts.push_back({request->function, std::move(run)});
  if (request->callers.empty() && spec.when_abandoned == WhenAbandoned::kKill) {
    request->abandon_at_ms = now.steady_ms + spec.abandon_grace_ms;
  }
  SetRunTimer(request);
}

void Engine::Progressed(RunId run, Progress progress, const Times&) {
  const auto it = runs_.find(run);
  if (it == runs_.end()) return;
  Request* const request = it->second;
  for (const CallerId caller : request->callers) output_.progress_updates.push_back({caller, progress});
  call_log_.Progressed(request->log_number, progress);
  request->progress = std::move(progress);
}

void Engine::Finished(RunId run, RunResult result, const Times& now) {
  const auto it = runs_.find(run);
  if (it == runs_.end()) return;
  Request* const request = it->second;
  LAMPPOST_CHECK(request->phase == Request::Phase::kRunning, "only a running request has a run");
  runs_.erase(it);
  ReleaseSlot(request);
  const auto* const error = std::get_if<FunctionError>(&result);
  const bool shut_down = error != nullptr && error->reason == kKilled && request->kill_reason == kShutDown;
  if (shut_down && request->record.repeat == Repeat::kIdempotent) {
    // Keeps the record, so that a retry after the next start takes it over.
    ++counts_.interrupted;
    Reject(request, RunInterrupted());
  } else if (shut_down) {
    Outcome outcome = UnknownOutcome(kShutDown, "the server was shut down while the function ran");
    outcome.elapsed_ms = now.steady_ms - request->started_ms;
    StoreOutcome(request, std::move(outcome));
  } else {
    StoreOutcome(request, OutcomeOf(request, std::move(result), now));
  }
  AdmitWaiting(now);
}

Outcome Engine::OutcomeOf(Request* request, RunResult result, const Times& now) {
  Outcome outcome;
  outcome.elapsed_ms = now.steady_ms - request->started_ms;
  if (auto* const text = std::get_if<std::string>(&result)) {
    outcome.kind = Outcome::Kind::kResult;
    outcome.result = std::move(*text);
    return outcome;
  }
  outcome.kind = Outcome::Kind::kError;
  outcome.error = std::get<FunctionError>(std::move(result));
  if (outcome.error.reason == kKilled && !request->kill_reason.empty()) {
    outcome.error = KilledFor(request->kill_reason, request->function->spec, std::move(outcome.error));
  }
  return outcome;
}

void Engine::StoreOutcome(Request* request, Outcome outcome) {
  SetOutcome(&request->record, std::move(outcome));
  request->phase = Request::Phase::kStoring;
  ClearTimer(request);
  SubmitFor(request, ReplaceRecord{request->id(), request->revision, Encode(request->record)});
}

void Engine::SetOutcome(Record* record, Outcome outcome) {
  LAMPPOST_CHECK(record->state == Record::State::kRunning, "an outcome is final");
  outcome.started = record->started;
  outcome.finished = NextTimestamp();
  record->state = Record::State::kDone;
  record->outcome = std::move(outcome);
}

// Frees the slot for the longest waiting call, which gets it after the present input.
void Engine::ReleaseSlot(Request* request) {
  limiter_.GiveBack(request->input.method);
  freed_functions_.insert(request->input.method);
}

void Engine::AdmitWaiting(const Times& now) {
  while (!freed_functions_.empty()) {
    const std::string function = *freed_functions_.begin();
    freed_functions_.erase(function);
    while (const auto id = limiter_.First(function)) {
      Request* const request = requests_.at(*id).get();
      if (!limiter_.TakeFirst(function, request->function->spec.concurrency_max)) break;
      BeginRecording(request, now);
    }
  }
}

void Engine::Kill(Request* request, absl::string_view reason) {
  if (!request->kill_reason.empty() && reason != kShutDown) return;
  request->kill_reason = std::string(reason);
  output_.kills.push_back({request->function, request->run});
}

// The timer of a running request enforces its limits. Any other timer delays a store operation.
void Engine::HandleTimer(Request* request, const Times& now) {
  if (request->phase != Request::Phase::kRunning) {
    LAMPPOST_CHECK(request->next_operation.has_value(), "a timer has nothing to do");
    StoreOperation operation = *std::move(request->next_operation);
    request->next_operation.reset();
    return SubmitFor(request, std::move(operation));
  }
  if (now.steady_ms >= request->started_ms + request->function->spec.time_limit_ms) {
    Kill(request, "TIME_LIMIT");
  } else if (request->abandon_at_ms && now.steady_ms >= *request->abandon_at_ms) {
    Kill(request, "CANCELLED");
  } else {
    SetRunTimer(request);
  }
}

void Engine::SetRunTimer(Request* request) {
  const uint64_t limit_ms = request->started_ms + request->function->spec.time_limit_ms;
  SetTimer(request, std::min(limit_ms, request->abandon_at_ms.value_or(limit_ms)));
}

void Engine::SetTimer(Request* request, uint64_t steady_ms) {
  ClearTimer(request);
  request->timer_ms = std::max<uint64_t>(steady_ms, 1);
  timers_.insert({request->timer_ms, request->id()});
}

void Engine::ClearTimer(Request* request) {
  timers_.erase({request->timer_ms, request->id()});
  request->timer_ms = 0;
}

// If the store has not answered for so long that the reservation is used up, repeats the last counter instead
// of failing the call.
Timestamp Engine::NextTimestamp() {
  return {clock_->OwnerTick().value_or(clock_->now()), options_.origin};
}

}  // namespace lamppost::rpc
