// The engine's runs, from the concurrency slot to the outcome.
#include <algorithm>
#include <cstdint>
#include <optional>
#include <string>
#include <utility>
#include <variant>

#include "absl/strings/str_cat.h"
#include "absl/strings/string_view.h"
#include "services/clock/clock.h"
#include "services/common/check.h"
#include "services/common/reasons.h"
#include "services/rpc/core/call_errors.h"
#include "services/rpc/core/engine.h"
#include "services/rpc/core/engine_request.h"
#include "services/rpc/core/function.h"
#include "services/rpc/core/messages.h"
#include "services/rpc/core/record.h"
#include "services/rpc/core/request_store.h"

namespace lamppost::rpc {
namespace {

FunctionError KilledFor(const std::string& reason, const FunctionSpec& spec, FunctionError error) {
  error.reason = reason;
  error.message =
      reason == reasons::kTimeLimit
          ? absl::StrCat("the run exceeded its time limit of ", spec.time_limit_ms, " ms (time_limit)")
          : "the run was cancelled because no caller was waiting for it";
  return error;
}

}  // namespace

// Creates the request's record, or takes over the record of a dead owner. REQUIRES: the request has a slot.
void Engine::BeginRecording(Request* request, const Times& now) {
  const bool takes_over = request->revision != 0;
  LAMPPOST_CHECK(!takes_over || request->record.repeat == Repeat::kIdempotent,
                 "only an idempotent run may be repeated");
  const uint64_t first_seen_ms = takes_over ? request->record.first_seen_ms : now.wall_ms;
  const std::string dead_owner = request->record.owner;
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
    SubmitFor(request, ReplaceRecord{request->id(), request->revision, Encode(record), dead_owner});
  } else {
    SubmitFor(request, CreateRecord{request->id(), Encode(record)});
  }
}

// REQUIRES: the record of the run is durable at this revision.
void Engine::StartRun(Request* request, uint64_t revision, const Times& now) {
  LAMPPOST_CHECK(request->phase == Request::Phase::kRecording, "a run must be recorded before it starts");
  request->has_taken_over = request->revision != 0;
  request->revision = revision;
  if (killing_) {
    // The server is shutting down, so the run will not start. Delete a new record, so that another server can
    // run the call. Keep a record that was taken over, because an earlier run of the call did start.
    ReleaseSlot(request);
    return request->has_taken_over ? Reject(request, ShuttingDown()) : ReturnId(request, ShuttingDown());
  }
  if (!request->refusal.ok() && request->callers.empty() && !request->has_taken_over) {
    // During a store outage, possibly hours ago, the callers were told that nothing has run. Nobody has
    // retried since, so the function must not start now.
    ReleaseSlot(request);
    return ReturnId(request, request->refusal);
  }
  request->phase = Request::Phase::kRunning;
  request->started_ms = now.steady_ms;
  request->report = RunReport();
  request->report->method = request->input.method;
  request->report->id_text = request->input.id_text;
  runs_.insert({request->run, request});
  counts_.Started(request->input.method);
  call_log_.Started(request->log_number);
  const FunctionSpec& spec = request->function->spec;
  RunRequest run;
  run.run = request->run;
  run.id = request->id();
  run.id_text = request->input.id_text;
  // The params are copied, because the request may need them for a second run: another server may take the
  // record over, and this server may then take it back.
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

void Engine::Finished(RunId run, RunResult result, ProgramReport program, const Times& now) {
  const auto it = runs_.find(run);
  if (it == runs_.end()) return;
  Request* const request = it->second;
  LAMPPOST_CHECK(request->phase == Request::Phase::kRunning, "only a running request has a run");
  runs_.erase(it);
  ReleaseSlot(request);
  Outcome outcome = OutcomeOf(request, std::move(result), now);
  outcome.program = std::move(program);
  const std::string& reason = outcome.error.reason;
  const bool shut_down = reason == kKilled && request->kill_reason == kShutDown;
  const bool is_unstarted = reason == kNotStarted;
  request->report->elapsed_ms = outcome.elapsed_ms;
  request->report->killed_processes = outcome.program.killed_processes;
  if (request->record.repeat == Repeat::kIdempotent &&
      (shut_down || (is_unstarted && killing_ && request->has_taken_over))) {
    // The shutdown has interrupted an idempotent run. Leave the record without an outcome, so that a retry
    // after the restart takes it over.
    ++counts_.interrupted;
    request->report->outcome = reasons::kRunInterrupted;
    Reject(request, RunInterrupted());
  } else if (shut_down) {
    Outcome unknown = UnknownOutcome(kShutDown, "the server was shut down while the function ran");
    unknown.program = std::move(outcome.program);
    unknown.elapsed_ms = outcome.elapsed_ms;
    StoreOutcome(request, std::move(unknown));
  } else if (is_unstarted) {
    EndUnstartedRun(request, std::move(outcome));
  } else {
    StoreOutcome(request, std::move(outcome));
  }
  GrantSlots(now);
}

// Handles a run whose program has certainly not started. The id is either returned, so that a retry can run,
// or stays spent, with a stored error. The first matching row applies:
//
// | the record was                 | the id      | because                                               |
// | taken over                     | stays spent | the interrupted run may have had an effect            |
// | created after a failed attempt | stays spent | that attempt could create it again after the deletion |
// | created at once                | is returned |                                                       |
void Engine::EndUnstartedRun(Request* request, Outcome outcome) {
  FunctionError& error = outcome.error;
  request->report->cause = error.message;
  if (!request->has_taken_over && !request->recording_has_failed) {
    request->report->outcome = reasons::kRunNotStarted;
    return ReturnId(request, RunNotStarted(error.message));
  }
  error.reason = reasons::kNotExecutable;
  absl::StrAppend(&error.message,
                  request->has_taken_over ? "; an earlier run was interrupted"
                                          : "; nothing has run, but the request store has failed",
                  ", so a retry needs a new request id");
  StoreOutcome(request, std::move(outcome));
}

void Engine::ReportRun(Request* request) {
  if (request->report) output_.run_reports.push_back(*std::exchange(request->report, std::nullopt));
}

void Engine::ReportRemainingRuns() {
  for (const auto& [id, request] : requests_) ReportRun(request.get());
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
  if (outcome.error.reason == kKilled && !request->kill_reason.empty() && request->kill_reason != kShutDown) {
    outcome.error = KilledFor(request->kill_reason, request->function->spec, std::move(outcome.error));
  }
  return outcome;
}

void Engine::StoreOutcome(Request* request, Outcome outcome) {
  if (request->report) {
    request->report->outcome = outcome.kind == Outcome::Kind::kResult ? "result" : outcome.error.reason;
  }
  Dequeue(request);
  SetOutcome(&request->record, std::move(outcome));
  request->phase = Request::Phase::kStoring;
  ClearTimer(request);
  const std::string dead_owner = request->record.owner == owner_ ? "" : request->record.owner;
  SubmitFor(request, ReplaceRecord{request->id(), request->revision, Encode(request->record), dead_owner});
}

void Engine::SetOutcome(Record* record, Outcome outcome) {
  LAMPPOST_CHECK(record->state == Record::State::kRunning, "an outcome is final");
  outcome.started = record->started;
  outcome.finished = NextTimestamp();
  record->state = Record::State::kDone;
  record->outcome = std::move(outcome);
}

void Engine::Kill(Request* request, absl::string_view reason) {
  if (!request->kill_reason.empty() && reason != kShutDown) return;
  request->kill_reason = std::string(reason);
  output_.kills.push_back({request->function, request->run});
}

// Handles the request's timer. In kRunning, the timer enforces the time limit and abandon_at_ms. In kVacant,
// it ends the wait for a retry. In any other phase, it submits a delayed store operation.
void Engine::HandleTimer(Request* request, const Times& now) {
  if (request->phase == Request::Phase::kVacant) return Drop(request, AllCallersLeft());
  if (request->phase != Request::Phase::kRunning) {
    LAMPPOST_CHECK(request->next_operation.has_value(), "a timer has nothing to do");
    StoreOperation operation = *std::move(request->next_operation);
    request->next_operation.reset();
    return SubmitFor(request, std::move(operation));
  }
  // A caller whose attempt has timed out cannot rejoin the run while the server drains, or while its store is
  // unavailable or full: the server then reports itself as unhealthy, so clients send it nothing. Such a run
  // is not abandoned.
  if (draining_ || !StoreRefusal().ok()) request->abandon_at_ms.reset();
  if (now.steady_ms >= request->started_ms + request->function->spec.time_limit_ms) {
    Kill(request, reasons::kTimeLimit);
  } else if (request->abandon_at_ms && now.steady_ms >= *request->abandon_at_ms) {
    Kill(request, reasons::kCancelled);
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

// If the store has been unavailable for so long that the clock's reserved counters are used up, this repeats
// the last counter instead of failing the call.
Timestamp Engine::NextTimestamp() {
  return {clock_->OwnerTick().value_or(clock_->now()), options_.origin};
}

}  // namespace lamppost::rpc
