#include "services/rpc/core/engine.h"

#include <algorithm>
#include <limits>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/clock/clock.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/rpc/core/call_errors.h"
#include "services/rpc/core/call_log.h"
#include "services/rpc/core/engine_counts.h"
#include "services/rpc/core/engine_request.h"
#include "services/rpc/core/messages.h"
#include "services/rpc/core/record.h"
#include "services/rpc/core/registry.h"
#include "services/rpc/core/request_id.h"
#include "services/rpc/core/request_store.h"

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
  if (!input.request_store_id.empty() && input.request_store_id != options_.request_store_id) {
    return ReplyTo(caller, RequestStoreMismatch());
  }
  const CallLog::Number log_number = call_log_.Attempted(caller, input, fingerprint, params);
  const auto reject = [&](const absl::Status& status) {
    call_log_.Aborted(log_number, status);
    ReplyTo(caller, status);
    GrantSlots(now);
  };
  std::optional<ConcurrencyLimiter::Place> kept_place;
  if (const auto it = requests_.find(input.id); it != requests_.end()) {
    Request* const request = it->second.get();
    if (request->phase != Request::Phase::kVacant) {
      if (request->fingerprint != fingerprint) return reject(RequestIdReused());
      request->log_number = log_number;  // The log may have dropped the entry of an earlier run.
      return Join(request, caller);
    }
    // The old request has no callers, and only keeps its place in the queue. A retry inherits that place and
    // nothing else, so it looks up the function and the record afresh.
    if (request->fingerprint == fingerprint) {
      kept_place = request->place;
      Erase(request);
    } else {
      Drop(request, RequestIdReused());
    }
  }
  if (absl::Status status = CheckAge(input, now); !status.ok()) return reject(status);
  if (absl::Status status = CheckCapacity(params.size()); !status.ok() && !kept_place) return reject(status);
  auto owned = std::make_unique<Request>();
  Request* const request = owned.get();
  request->function = registry_->Find(input.method);
  request->rejection = CheckNewCall(input, request->function.get());
  request->fingerprint = std::move(fingerprint);
  request->params_bytes = params.size();
  request->log_number = log_number;
  request->place = kept_place ? *kept_place : limiter_.NewPlace();
  request->input = std::move(input);
  params_bytes_ += params.size();
  requests_.insert({request->id(), std::move(owned)});
  request->callers.push_back(caller);
  request->first_caller = caller;
  callers_.insert({caller, request->id()});
  Admit(request, now);
}

absl::Status Engine::CheckCapacity(size_t params_bytes) const {
  if (store_fails_) return StoreUnavailable();
  if (requests_.size() >= options_.requests_max || params_bytes_ + params_bytes > options_.params_bytes_max) {
    return Overloaded("too many calls are in progress");
  }
  return absl::OkStatus();
}

// Rejects an id that is too old or from the future. Engine::Call applies this check only to new requests: if
// a retry of a request in progress were rejected as too old, its function could still start after that
// rejection.
absl::Status Engine::CheckAge(const CallInput& input, const Times& now) const {
  if (sweeper_.IsTooOld(input.id, now.wall_ms))
    return RequestIdExpired("it is older than the retention time");
  if (sweeper_.IsFromTheFuture(input.id, now.wall_ms)) {
    return MakeError(absl::StatusCode::kOutOfRange, reasons::kRequestIdFromTheFuture,
                     "the request id was created by a clock that is far ahead of the server's clock");
  }
  return absl::OkStatus();
}

// Returns why this call may not start a new run, or OK. The error is sent only if the store has no outcome
// for the id: a recorded outcome is returned even if its function no longer exists.
absl::Status Engine::CheckNewCall(const CallInput& input, const Function* function) const {
  if (function == nullptr) return registry_->UnknownError(input.method);
  if (absl::Status status = function->params->Check(input.params); !status.ok()) return status;
  return store_room_.ok() ? sweeper_.CheckRoom(input.id) : store_room_;
}

void Engine::Join(Request* request, CallerId caller) {
  if (request->callers.size() >= options_.callers_per_request_max) {
    return ReplyTo(caller, Overloaded("too many callers are waiting for this request id"));
  }
  ++counts_.joined;
  request->callers.push_back(caller);
  callers_.insert({caller, request->id()});
  if (request->progress) output_.progress_updates.push_back({caller, *request->progress});
  if (request->phase != Request::Phase::kRunning || !request->abandon_at_ms) return;
  request->abandon_at_ms.reset();
  SetRunTimer(request);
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
      RejectAndKeepPlace(request, AllCallersLeft(), now);  // Nothing has been started for it.
      return GrantSlots(now);
    case Request::Phase::kRunning:
      if (request->function->spec.when_abandoned != WhenAbandoned::kKill) return;
      request->abandon_at_ms = now.steady_ms + request->function->spec.abandon_grace_ms;
      return SetRunTimer(request);
    case Request::Phase::kRecording:
    case Request::Phase::kStoring:
    case Request::Phase::kReturning:
    case Request::Phase::kVacant:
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
  RejectCallers(request, status);
  Erase(request);
}

void Engine::RejectCallers(Request* request, const absl::Status& status) {
  call_log_.Aborted(request->log_number, status);
  for (const CallerId caller : std::exchange(request->callers, {})) ReplyTo(caller, status);
}

// REQUIRES: the request has released its slot, if any, and its run has ended.
void Engine::Erase(Request* request) {
  LAMPPOST_CHECK(!runs_.contains(request->run), "a request must outlive its run");
  LAMPPOST_CHECK(params_bytes_ >= request->params_bytes, "the params of a request are not counted");
  ReportRun(request);
  Dequeue(request);
  DropOperation(request);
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
  GrantSlots(now);
  Sweep(now);
  ProbeStore(now);
}

uint64_t Engine::NextTickMs() const {
  uint64_t next_ms = std::numeric_limits<uint64_t>::max();
  if (!store_fails_ && !killing_) next_ms = sweeper_.NextPageMs();
  if (NeedsProbe()) next_ms = std::min(next_ms, store_probe_at_ms_);
  if (!timers_.empty()) next_ms = std::min(next_ms, timers_.begin()->first);
  return next_ms;
}

void Engine::LogHeld(CallerId caller, const CallInput& input, uint64_t wall_ms) {
  call_log_.SetTime(wall_ms);
  call_log_.Held(caller, input);
}

void Engine::LogTurnedAway(CallerId caller, const absl::Status& reason, uint64_t wall_ms) {
  call_log_.SetTime(wall_ms);
  call_log_.TurnedAway(caller, reason);
}

void Engine::Drain(const Times& now) {
  call_log_.SetTime(now.wall_ms);
  draining_ = true;
  for (auto it = requests_.begin(); it != requests_.end();) {
    Request* const request = (it++)->second.get();
    if (request->phase == Request::Phase::kVacant || request->phase == Request::Phase::kWaiting)
      Drop(request, ShuttingDown());
  }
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
      case Request::Phase::kVacant:
        Reject(request, ShuttingDown());
        break;
      case Request::Phase::kRunning:
        Kill(request, kShutDown);
        break;
      case Request::Phase::kRecording:  // StartRun will see killing_, and will not start the run.
      case Request::Phase::kStoring:
      case Request::Phase::kReturning:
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

}  // namespace lamppost::rpc
