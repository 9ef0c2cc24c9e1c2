#include "services/rpc/core/engine.h"

#include <algorithm>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <variant>

#include "absl/strings/str_cat.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/rpc/core/call_errors.h"

namespace lamppost::rpc {
namespace {

// Returns the detachment for a new version of the request's record.
Detachment DetachmentOf(const Request& request, const Record& next) {
  Detachment detached;
  detached.id_text = request.input.id_text;
  detached.place = request.ticket.place;
  if (request.record.detached) detached.adopted_from = request.record.detached->adopted_from;
  const bool may_run_later = next.state == Record::State::kQueued || next.repeat == Repeat::kIdempotent;
  if (may_run_later) detached.params = CanonicalText(request.input.params);
  return detached;
}

}  // namespace

Engine::Engine(EngineOptions options, LamportClock* clock, std::string owner,
               std::shared_ptr<const Registry> registry)
    : options_(std::move(options)),
      owner_(std::move(owner)),
      registry_(std::move(registry)),
      store_(&options_, clock, &output_),
      requests_(&counts_, &output_),
      records_(&options_, &store_, this),
      runs_(&options_, &output_),
      expirer_(options_.sweeper, owner_, &store_, &requests_),
      lookups_({&options_, &store_, &requests_, &runs_, &expirer_, &counts_, &output_},
               [this](const StoredRecord& stored, const Times& now) { RecordSeen(stored, now); }),
      adopter_(&options_, owner_, &store_, &counts_, this) {
  store_.ReserveIfLow();
}

// Inputs.

void Engine::Call(CallerId caller, CallInput input, const Times& now) {
  if (is_draining_) return requests_.Refuse(caller, ShuttingDown());
  if (!IsRestored()) return requests_.Refuse(caller, StillRestoring());
  if (!input.request_store_id.empty() && input.request_store_id != options_.request_store_id) {
    return requests_.Refuse(caller, RequestStoreMismatch());
  }
  const std::string params = CanonicalText(input.params);
  Request arrived;
  arrived.fingerprint = Fingerprint(input.method, params);
  arrived.params_bytes = params.size();
  requests_.log()->SetTime(now.wall_ms);
  arrived.log_number = requests_.log()->Attempted(caller, input, arrived.fingerprint, params);
  arrived.input = std::move(input);
  Request* const request = requests_.Find(arrived.id());
  if (absl::Status status = CheckMode(arrived); !status.ok()) {
    // The log must not end a call that is in progress for other callers.
    const bool is_shared =
        request != nullptr && request->phase != Phase::kVacant && request->fingerprint == arrived.fingerprint;
    is_shared ? requests_.Refuse(caller, status) : Refuse(caller, arrived, status);
  } else if (request == nullptr || request->phase == Phase::kVacant) {
    Admit(caller, std::move(arrived), now);
  } else if (request->fingerprint != arrived.fingerprint) {
    Refuse(caller, arrived, RequestIdReused());
  } else {
    request->log_number = arrived.log_number;  // The log may have dropped the entry of an earlier run.
    Join(request, caller, arrived.input.mode, now);
  }
  GrantSlots(now);
}

void Engine::Look(CallerId caller, LookInput input, const Times& now) {
  lookups_.Look(caller, std::move(input), now);
}

void Engine::Leave(CallerId caller, const Times& now) {
  requests_.log()->SetTime(now.wall_ms);
  if (lookups_.Leave(caller)) return;
  Request* const request = requests_.RemoveCaller(caller);
  if (request == nullptr || request->HasCallers() || request->IsDetached()) return;
  switch (request->phase) {
    case Phase::kLooking:
    case Phase::kRunningElsewhere:
    case Phase::kWaiting:
      RejectAndKeepPlace(request, AllCallersLeft(), now);  // Nothing has been started for it.
      return GrantSlots(now);
    case Phase::kRunning:
      return runs_.Abandon(request->id(), now);
    case Phase::kQueueing:
    case Phase::kPostponed:
    case Phase::kRecording:
    case Phase::kStoring:
    case Phase::kReturning:
    case Phase::kVacant:
      return;
  }
}

void Engine::LogHeld(CallerId caller, const CallInput& input, uint64_t wall_ms) {
  requests_.log()->SetTime(wall_ms);
  requests_.log()->Held(caller, input);
}

void Engine::LogTurnedAway(CallerId caller, const absl::Status& reason, uint64_t wall_ms) {
  requests_.log()->SetTime(wall_ms);
  requests_.log()->TurnedAway(caller, reason);
}

void Engine::StoreAnswered(const StoreAnswer& answer, const Times& now) {
  requests_.log()->SetTime(now.wall_ms);
  store_.Answered(answer, now);
  GrantSlots(now);
}

void Engine::Progressed(RunId run, const Progress& progress, const Times&) {
  const std::optional<RequestId> id = runs_.Progressed(run, progress);
  if (!id) return;
  const Request* const request = requests_.Find(*id);
  for (const CallerId caller : request->callers) output_.progress_updates.push_back({caller, progress});
  requests_.log()->Progressed(request->log_number, progress);
}

void Engine::Finished(RunId run, RunResult result, ProgramReport program, const Times& now) {
  std::optional<RunEnd> end = runs_.Finished(run, std::move(result), std::move(program), now);
  if (!end) return;
  Request* const request = requests_.Find(end->id);
  EndRun(request, *std::move(end), now);
  GrantSlots(now);
}

void Engine::Tick(const Times& now) {
  requests_.log()->SetTime(now.wall_ms);
  while (const std::optional<RequestId> id = queue_.TakeOverdue(now.steady_ms)) {
    Request* const request = requests_.Find(*id);
    if (request->phase == Phase::kVacant) {
      Drop(request, AllCallersLeft());
    } else if (request->phase == Phase::kPostponed) {
      AwaitDetachedSlot(request, now);
    }
  }
  records_.Tick(now);
  for (const RequestId& id : runs_.Tick(now)) {
    if (options_.store_kind != StoreKind::kShared) {
      KillIfAbandoned(id);
      continue;
    }
    // Another server may have detached the call since the latest scan.
    store_.Submit(GetRecord{id}, [this, id](const StoreAnswer& answer, const Times& then) {
      if (answer.record && store_.Observe(answer)) RecordSeen(*answer.record, then);
      if (!answer.record || !IsDetached(answer.record->value)) KillIfAbandoned(id);
    });
  }
  GrantSlots(now);
  lookups_.Tick(now);
  adopter_.Tick(now);
  expirer_.Tick(now);
  store_.Tick(now);
}

uint64_t Engine::NextTickMs() const {
  return std::min({lookups_.NextTickMs(), adopter_.NextTickMs(), queue_.NextTickMs(), records_.NextTickMs(),
                   runs_.NextTickMs(), expirer_.NextTickMs(), store_.NextTickMs()});
}

void Engine::Resume(const Times& now) {
  is_resumed_ = true;
  for (const RequestId& id : requests_.Ids()) {
    Request* const request = requests_.Find(id);
    if (request->phase == Phase::kWaiting) queue_.Enter(request->ticket);  // Marks its queue as changed.
  }
  GrantSlots(now);
}

void Engine::Drain(const Times& now) {
  requests_.log()->SetTime(now.wall_ms);
  is_draining_ = true;
  adopter_.Stop();
  lookups_.StopWaiting();
  for (const RequestId& id : requests_.Ids()) {
    Request* const request = requests_.Find(id);
    if (request->phase != Phase::kVacant && !request->IsWaiting()) continue;
    request->IsDetached() ? Reject(request, ShuttingDown()) : Drop(request, ShuttingDown());
  }
}

void Engine::KillAll(const Times& now) {
  requests_.log()->SetTime(now.wall_ms);
  is_draining_ = true;
  store_.Close();
  for (const RequestId& id : requests_.Ids()) {
    Request* const request = requests_.Find(id);
    switch (request->phase) {
      case Phase::kLooking:
      case Phase::kWaiting:
      case Phase::kPostponed:
      case Phase::kRunningElsewhere:
      case Phase::kVacant:
        Reject(request, ShuttingDown());
        break;
      case Phase::kRunning:
        runs_.Kill(id, Runs::KillCause::kShutDown);
        break;
      case Phase::kRecording:  // StartRun will not start the run.
      case Phase::kQueueing:
      case Phase::kStoring:
      case Phase::kReturning:
        break;
    }
  }
}

bool Engine::IsIdle() const {
  return requests_.size() == 0 && lookups_.IsIdle() && store_.IsIdle();
}

EngineLoad Engine::load() const {
  EngineLoad load;
  load.requests = requests_.size();
  load.requests_max = options_.requests_max;
  load.params_bytes = requests_.params_bytes();
  load.params_bytes_max = options_.params_bytes_max;
  load.records = expirer_.sweeper().records();
  load.records_max = options_.sweeper.records_max;
  load.marks = expirer_.sweeper().marks();
  load.marks_max = options_.sweeper.marks_max;
  return load;
}

EngineOutput Engine::TakeOutput() {
  store_.ReserveIfLow();
  return std::exchange(output_, {});
}

// Admission and replies.

// Starts processing a new request. If a slot is free, one store operation is enough: CreateRecord, which
// returns an existing record as a conflict. Otherwise the engine first reads the record, because a call whose
// outcome is already stored must be neither queued nor rejected.
void Engine::Admit(CallerId caller, Request arrived, const Times& now) {
  std::optional<CallQueue::Place> kept_place;
  // A retry inherits the place of a vacant request and nothing else, so it looks up the function and the
  // record afresh.
  if (Request* const vacant = requests_.Find(arrived.id())) {
    if (vacant->fingerprint == arrived.fingerprint) kept_place = vacant->ticket.place;
    kept_place ? Erase(vacant) : Drop(vacant, RequestIdReused());
  }
  absl::Status status = CheckAge(arrived.id(), now);
  // A detached call can be queued for longer than the retention time, so only the store knows whether an old
  // id has expired.
  const absl::Status too_old =
      absl::IsFailedPrecondition(status) ? std::exchange(status, {}) : absl::OkStatus();
  if (status.ok() && !kept_place) status = CheckCapacity(arrived.params_bytes);
  if (status.ok() && !kept_place && arrived.input.mode == CallMode::kDetached) status = CheckBacklog(arrived);
  if (!status.ok()) return Refuse(caller, arrived, status);
  arrived.function = registry_->Find(arrived.input.method);
  arrived.is_too_old = !too_old.ok();
  arrived.rejection = arrived.is_too_old ? too_old : CheckNewCall(arrived);
  arrived.ticket = {arrived.input.method, kept_place ? *kept_place : queue_.NewPlace(now.wall_ms),
                    arrived.id()};
  arrived.first_caller = caller;
  Request* const request = requests_.Add(std::move(arrived));
  requests_.AddCaller(request, caller, request->input.mode);
  if (request->rejection.ok()) queue_.Enter(request->ticket);
  GrantSlots(now);
  if (request->phase == Phase::kLooking) records_.Submit(request->id(), GetRecord{request->id()});
}

absl::Status Engine::CheckMode(const Request& arrived) const {
  if (arrived.input.mode == CallMode::kAttached) return absl::OkStatus();
  if (options_.store_kind == StoreKind::kMemory) return RequestStoreNotDurable();
  if (arrived.params_bytes <= options_.result_bytes_max) return absl::OkStatus();
  return InvalidInput(
      reasons::kParamsTooLarge,
      absl::StrCat("the request store cannot hold params of more than ", options_.result_bytes_max,
                   " bytes of JSON; send smaller params, or do not detach the call"));
}

// Rejects an id that is too old or from the future. The check applies only to new requests: if a retry of a
// request in progress were rejected as too old, its function could still start after that rejection.
absl::Status Engine::CheckAge(const RequestId& id, const Times& now) const {
  if (expirer_.sweeper().IsTooOld(id, now.wall_ms))
    return RequestIdExpired("it is older than the retention time");
  if (expirer_.sweeper().IsFromTheFuture(id, now.wall_ms)) {
    return MakeError(absl::StatusCode::kOutOfRange, reasons::kRequestIdFromTheFuture,
                     "the request id was created by a clock that is far ahead of the server's clock");
  }
  return absl::OkStatus();
}

absl::Status Engine::CheckCapacity(size_t params_bytes) const {
  if (store_.fails()) return StoreUnavailable();
  if (requests_.size() >= options_.requests_max ||
      requests_.params_bytes() + params_bytes > options_.params_bytes_max) {
    return Overloaded("too many calls are in progress");
  }
  return absl::OkStatus();
}

// Detached calls never leave the queue on their own. So they may not take the last quarter of the capacity,
// or one function's backlog could block the calls of all other functions.
absl::Status Engine::CheckBacklog(const Request& arrived) const {
  if (requests_.size() < options_.requests_max - options_.requests_max / 4 &&
      requests_.params_bytes() + arrived.params_bytes <=
          options_.params_bytes_max - options_.params_bytes_max / 4) {
    return absl::OkStatus();
  }
  return Overloaded("too many calls are queued to accept another detached call");
}

// Returns why this call may not start a new run, or OK. The error is sent only if the store has no outcome
// for the id: a recorded outcome is returned even if its function no longer exists.
absl::Status Engine::CheckNewCall(const Request& request) const {
  if (request.function == nullptr) return registry_->UnknownError(request.input.method);
  if (absl::Status status = request.function->params->Check(request.input.params); !status.ok())
    return status;
  return store_.room().ok() ? expirer_.sweeper().CheckRoom(request.id()) : store_.room();
}

void Engine::Join(Request* request, CallerId caller, CallMode mode, const Times& now) {
  if (request->callers.size() + request->starters.size() >= options_.callers_per_request_max) {
    return requests_.Refuse(caller, Overloaded("too many callers are waiting for this request id"));
  }
  ++counts_.joined;
  requests_.AddCaller(request, caller, mode);
  if (const std::optional<Progress> progress = runs_.ProgressOf(request->id())) {
    output_.progress_updates.push_back({caller, *progress});
  }
  if (request->phase == Phase::kRunning) runs_.Attend(request->id());
  AnswerStarters(request, now);
}

// Rejects a call that has not become a request in progress.
void Engine::Refuse(CallerId caller, const Request& arrived, const absl::Status& status) {
  requests_.log()->Aborted(arrived.log_number, status);
  requests_.Refuse(caller, status);
}

void Engine::Reject(Request* request, const absl::Status& status) {
  requests_.Abort(request, status);
  Erase(request);
}

// REQUIRES: the request has no run in progress.
void Engine::Erase(Request* request) {
  ReleaseSlot(request);
  lookups_.Wake(request->id());
  runs_.Forget(request->id());
  queue_.Withdraw(request->ticket);
  records_.Forget(request->id());
  requests_.Erase(request);
}

// The queue. A call enters it before its record is looked up, so the order of the store's responses does not
// matter.

// Makes the request wait for a slot. Called when the store has no record of the id, or has a record that this
// server may take over. May erase the request.
void Engine::AwaitSlot(Request* request, const Times& now) {
  queue_.Enter(request->ticket);
  if (!request->HasCallers()) return RejectAndKeepPlace(request, AllCallersLeft(), now);
  if (is_draining_) return Drop(request, ShuttingDown());
  request->phase = Phase::kWaiting;
  if (CountAsWaiting(request)) AnswerStarters(request, now);
}

// As Reject, but a request in the queue keeps its place for a retry. May erase the request.
void Engine::RejectAndKeepPlace(Request* request, const absl::Status& status, const Times& now) {
  if (is_draining_ || !queue_.Contains(request->ticket)) return Reject(request, status);
  requests_.Abort(request, status);
  records_.Cancel(request->id());
  request->phase = Phase::kVacant;
  queue_.Hold(request->ticket, now.steady_ms + options_.place_kept_ms);
  CountAsWaiting(request);
}

// Removes a queued call for good, and reports that for the log, because its callers may have left already.
void Engine::Drop(Request* request, const absl::Status& cause) {
  output_.dropped_calls.push_back({request->input.method, request->input.id_text, cause});
  request->phase == Phase::kVacant ? Erase(request) : Reject(request, cause);
}

// If the queue overflows, rejects its last call, which need not be this one. If the last call is detached, or
// its record is being changed, rejects this call instead. Returns false if this request was erased.
bool Engine::CountAsWaiting(Request* request) {
  const FunctionSpec& spec = request->function->spec;
  queue_.Wait(request->ticket);
  const std::optional<RequestId> last = queue_.Surplus(spec.name, spec.concurrency_max, spec.queue_max);
  if (!last) return true;
  Request* surplus = requests_.Find(*last);
  if (surplus->IsDetached() || (!surplus->IsWaiting() && surplus->phase != Phase::kVacant)) surplus = request;
  const bool stays = surplus != request;
  // A caller that still waits gets the error and retries, so its call is not lost.
  surplus->HasCallers() ? Reject(surplus, FunctionBusy(spec)) : Drop(surplus, FunctionBusy(spec));
  return stays;
}

// Must be called at the end of every input that may have changed a queue or freed a slot. Erases no request.
// A free slot goes to the first call of the queue, or stays free:
//
// | phase of the first call | gets the slot | because                                                 |
// | kLooking                | yes           | the creation of its record replaces the lookup          |
// | kWaiting                | yes           |                                                         |
// | kRunningElsewhere       | not yet       | it takes the run over only if the owner is dead         |
// | kQueueing, kStoring     | not yet       | after a crash, it could run later than the next call    |
// | kPostponed              | not yet       | its function could not start a moment ago               |
// | kReturning, kVacant     | not yet       | no caller waits for a run, but a retry may soon arrive  |
//
// During a shutdown, no call gets a slot. A new run could be killed halfway, and its request id could then
// not be used again.
void Engine::GrantSlots(const Times& now) {
  if (is_draining_) return;
  queue_.OfferSlots([&](const RequestId& id) {
    Request* const request = requests_.Find(id);
    if (request->phase != Phase::kLooking && request->phase != Phase::kWaiting) return false;
    if (request->IsDetached() && !PrepareDetachedRun(request, now)) return false;
    if (!queue_.TakeSlot(request->ticket, request->function->spec.concurrency_max)) return false;
    request->has_slot = true;
    records_.Cancel(id);
    BeginRecording(request, now);
    return true;
  });
}

void Engine::ReleaseSlot(Request* request) {
  if (std::exchange(request->has_slot, false)) queue_.ReleaseSlot(request->input.method);
}

// Detached calls.

// Replies to the starters if the call is durably detached, and otherwise begins to detach it. In the other
// phases, a store operation is in progress, and its answer leads here again or ends the request.
void Engine::AnswerStarters(Request* request, const Times& now) {
  if (request->starters.empty()) return;
  if (request->IsWaiting()) {
    request->IsDetached() ? requests_.ReplyToStarters(request, CallInfo::State::kQueued)
                          : BeginQueueing(request, now);
  } else if (request->phase == Phase::kRunning) {
    request->IsDetached() ? requests_.ReplyToStarters(request, CallInfo::State::kRunning)
                          : DetachRun(request, request->ticket.place);
  }
}

// Marks the record of a run as detached, on this server or another one.
void Engine::DetachRun(Request* request, CallQueue::Place place) {
  if (records_.IsBusy(request->id())) return;
  Record record = request->record;
  record.detached = DetachmentOf(*request, record);
  record.detached->place = place;
  records_.Submit(request->id(), ReplaceRecord{request->id(), request->revision, Encode(record)});
}

// Stores the call as a queued detached call. REQUIRES: the request has no slot.
void Engine::BeginQueueing(Request* request, const Times& now) {
  queue_.Enter(request->ticket);
  queue_.Wait(request->ticket);
  Record record = NextRecord(*request, Record::State::kQueued, now);
  request->phase = Phase::kQueueing;
  WriteRecord(request, std::move(record));
}

void Engine::QueueingAnswered(Request* request, const StoreAnswer& answer, const Times& now) {
  if (answer.verdict == StoreAnswer::Verdict::kDone) {
    if (request->revision == 0) expirer_.CountCreated();
    request->revision = answer.revision;
  } else if (answer.record && answer.record->value == Encode(request->record)) {
    request->revision = answer.record->revision;  // The answer to an earlier attempt was lost.
  } else if (answer.record && AcceptOwnRun(request, *answer.record)) {
    return EndUnstartedRun(request, Outcome(),
                           now);  // The call was cancelled on its way back into the queue.
  } else {
    return WriteConflicted(request, answer, now);
  }
  requests_.log()->Queued(request->log_number);
  requests_.ReplyToStarters(request, CallInfo::State::kQueued);
  request->unstartable_since_ms && !is_draining_ ? Postpone(request, now) : AwaitDetachedSlot(request, now);
}

// REQUIRES: the call is durably queued. May erase the request.
void Engine::AwaitDetachedSlot(Request* request, const Times& now) {
  if (is_draining_) return Reject(request, ShuttingDown());
  request->phase = Phase::kWaiting;
  queue_.Enter(request->ticket);
  queue_.Wait(request->ticket);
  AnswerStarters(request, now);
}

// Returns true if the first call of a queue may take a slot. The call may have waited for days, so it runs
// the present version of its function.
bool Engine::PrepareDetachedRun(Request* request, const Times& now) {
  if (!is_resumed_) return false;
  const Registry::FunctionPtr function = registry_->Find(request->input.method);
  absl::Status status =
      function == nullptr ? registry_->UnknownError(request->input.method) : absl::OkStatus();
  if (status.ok() && function != request->function) status = function->params->Check(request->input.params);
  if (!status.ok()) {
    // The function may be fixed before a slot is free, so the time limit must not begin earlier.
    const size_t slots_max = request->function == nullptr ? 1 : request->function->spec.concurrency_max;
    const bool has_turn = queue_.taken(request->input.method) < slots_max;
    if (has_turn && !GiveUpIfOverdue(request, status.message(), now)) Postpone(request, now);
    return false;
  }
  request->function = function;
  if (!request->record.MayHaveRun() || function->spec.repeat == Repeat::kIdempotent) return true;
  StoreOutcome(request, ServerCrashed(), now);
  return false;
}

// Notes that the call cannot start. If that has lasted for start_wait_ms, stores an error and returns true.
bool Engine::GiveUpIfOverdue(Request* request, absl::string_view cause, const Times& now) {
  if (!request->unstartable_since_ms) request->unstartable_since_ms = now.steady_ms;
  if (now.steady_ms < *request->unstartable_since_ms + options_.start_wait_ms) return false;
  const std::string message = absl::StrCat(
      "the function could not start for ", options_.start_wait_ms, " ms: ", cause,
      request->record.interruptions > 0 ? "; an earlier run was interrupted" : "; nothing has run",
      ", and a retry needs a new request id");
  output_.dropped_calls.push_back(
      {request->input.method, request->input.id_text, absl::UnavailableError(message)});
  StoreOutcome(request, ErrorOutcome(reasons::kNotExecutable, message), now);
  return true;
}

void Engine::Postpone(Request* request, const Times& now) {
  request->phase = Phase::kPostponed;
  queue_.Hold(request->ticket, now.steady_ms + options_.start_retry_ms);
}

// Handles the record of a detached call for which this request is not responsible. Even if the owner is dead,
// only the adopter may take the call over, because it keeps the order of the owner's queue.
void Engine::FollowDetachedCall(Request* request, const Times& now) {
  queue_.Withdraw(request->ticket);
  lookups_.Wake(request->id());
  const bool is_queued = request->record.state == Record::State::kQueued;
  requests_.ReplyToStarters(request, is_queued ? CallInfo::State::kQueued : CallInfo::State::kRunning);
  if (request->callers.empty()) {
    requests_.log()->Remove(request->log_number);
    return Erase(request);
  }
  if (!store_.room().ok()) return Reject(request, OutcomeNotStored(store_.room()));
  is_queued ? requests_.log()->Queued(request->log_number) : requests_.log()->Started(request->log_number);
  records_.Poll(request->id(), now);
}

bool Engine::IsResponsibleFor(const RequestId& id) const {
  const Request* const request = requests_.Find(id);
  return request != nullptr && request->phase != Phase::kLooking &&
         request->phase != Phase::kRunningElsewhere;
}

// Queues a call from the store. If a request for its id exists, that request knows only an older version of
// the record, so none of its writes can succeed. Its callers move to the adopted call.
void Engine::Adopt(Adopter::Call call, const Times& now) {
  Request* const old = requests_.Find(call.input.id);
  if (old != nullptr && old->phase == Phase::kRunning) return;  // A later scan finds the call again.
  Request adopted;
  adopted.params_bytes = call.record.detached->params.size();
  adopted.fingerprint = call.record.fingerprint;
  adopted.ticket = {call.input.method, call.record.detached->place, call.input.id};
  adopted.revision = call.revision;
  std::vector<std::pair<CallerId, CallMode>> callers;
  if (old != nullptr) {
    if (old->fingerprint != adopted.fingerprint) requests_.Abort(old, RequestIdReused());
    for (const CallerId caller : old->callers) callers.emplace_back(caller, CallMode::kAttached);
    for (const CallerId caller : old->starters) callers.emplace_back(caller, CallMode::kDetached);
    for (const auto& [caller, mode] : callers) requests_.RemoveCaller(caller);
    Erase(old);
  }
  adopted.log_number = requests_.log()->Adopted(call.input, call.record);
  adopted.input = std::move(call.input);
  adopted.record = std::move(call.record);
  Request* const request = requests_.Add(std::move(adopted));
  for (const auto& [caller, mode] : callers) requests_.AddCaller(request, caller, mode);
  AwaitDetachedSlot(request, now);
}

// Reads the records that another server may have changed: those of all runs and queued detached calls, unless
// the scan has listed them as unchanged.
void Engine::Scanned(const std::map<RequestId, uint64_t>& revisions) {
  for (const RequestId& id : requests_.Ids()) {
    const Request* const request = requests_.Find(id);
    if (request->phase != Phase::kRunning && !(request->IsWaiting() && request->IsDetached())) continue;
    if (const auto it = revisions.find(id); it != revisions.end() && it->second <= request->revision)
      continue;
    store_.Submit(GetRecord{id}, [this](const StoreAnswer& answer, const Times& now) {
      if (answer.record && store_.Observe(answer)) RecordSeen(*answer.record, now);
    });
  }
}

// The store's answers about the record of a request.

void Engine::RecordAnswered(const RequestId& id, const StoreOperation& operation, const StoreAnswer& answer,
                            const Times& now) {
  Request* const request = requests_.Find(id);
  LAMPPOST_CHECK(!request->IsWaiting(), "a waiting request has no store operation");
  if (request->phase == Phase::kQueueing) return QueueingAnswered(request, answer, now);
  if (request->phase == Phase::kRecording) return RecordingAnswered(request, answer, now);
  if (request->phase == Phase::kStoring) return StoringAnswered(request, answer, now);
  if (request->phase == Phase::kReturning) return ReturningAnswered(request, answer, now);
  if (std::holds_alternative<FindOwner>(operation)) return OwnerChecked(request, answer.owner_is_alive, now);
  // What remains is a read, or the write of DetachRun.
  std::optional<StoredRecord> written;
  if (const auto* const replace = std::get_if<ReplaceRecord>(&operation);
      replace != nullptr && answer.verdict == StoreAnswer::Verdict::kDone) {
    written = StoredRecord{id, replace->value, answer.revision};
  }
  const std::optional<StoredRecord>& stored = written ? written : answer.record;
  if (request->phase != Phase::kRunning)
    return stored ? RecordFound(request, *stored, now) : AdmitUnrecorded(request, now);
  if (stored) RecordSeen(*stored, now);
}

// The record is unreadable, so nothing may run for this id.
void Engine::RecordIsCorrupt(const RequestId& id, const absl::Status& status) {
  Request* const request = requests_.Find(id);
  request->phase == Phase::kRunning ? requests_.ReplyToStarters(request, status) : Reject(request, status);
}

// The callers get an error. A request that may have changed the store then continues without callers:
//
// | phase                  | the callers are told | the request then                                   |
// | kLooking               | nothing has run      | only keeps its place in the queue                  |
// | kRunningElsewhere      | it may have run      | only keeps its place in the queue                  |
// | kRecording, a new id   | nothing has run      | deletes its record unless a retry waits (StartRun) |
// | kRecording, a takeover | it may have run      | runs the function                                  |
// | detached               | it may have run      | runs the function                                  |
// | kStoring, kReturning   | it may have run      | completes its store operation                      |
void Engine::RecordIsOverdue(const RequestId& id, const Times& now) {
  Request* const request = requests_.Find(id);
  const Phase phase = request->phase;
  const bool is_new = request->revision == 0 && phase != Phase::kReturning && !request->IsDetached();
  const absl::Status refusal = store_.Refusal();
  if (phase == Phase::kRunning) {  // Only the starters wait for the store.
    requests_.ReplyToStarters(request, OutcomeNotStored(refusal));
    records_.Cancel(id);
    return AdjustRun(request, now);
  }
  const absl::Status reply = is_new ? refusal : OutcomeNotStored(refusal);
  if (phase == Phase::kLooking || phase == Phase::kRunningElsewhere) {
    return RejectAndKeepPlace(request, reply, now);
  }
  requests_.ReplyWithError(request, reply);
  if (is_new) request->refusal = refusal;
  // The request holds a slot or a place in the queue until the store recovers. Reject the calls that are
  // queued behind it, which would otherwise wait just as long.
  const bool blocks_queue = request->has_slot || queue_.Contains(request->ticket);
  if (!blocks_queue || queue_.waiting(request->input.method) == 0) return;
  const std::string function = request->input.method;
  for (const RequestId& other_id : requests_.Ids()) {
    Request* const other = requests_.Find(other_id);
    if (other != nullptr && other->phase == Phase::kWaiting && !other->IsDetached() &&
        other->input.method == function) {
      RejectAndKeepPlace(other, refusal, now);
    }
  }
}

// Continues a request for which the store has no record: rejects the call, or queues it for a slot.
void Engine::AdmitUnrecorded(Request* request, const Times& now) {
  request->revision = 0;
  request->record = Record();
  if (request->function == nullptr && request->rejection.ok()) request->rejection = CheckNewCall(*request);
  if (!request->starters.empty()) request->first_caller = request->starters.front();
  if (!request->callers.empty()) request->first_caller = request->callers.front();
  if (!request->rejection.ok()) return Reject(request, request->rejection);
  AwaitSlot(request, now);
}

// The store has a record of the request's id. The first matching row applies:
//
// | the record                   | the callers get                                                     |
// | is unreadable                | DATA_CORRUPT                                                        |
// | is the mark of an expired id | REQUEST_ID_EXPIRED                                                  |
// | has another method or params | REQUEST_ID_REUSED                                                   |
// | has an outcome               | that outcome, as a replay                                           |
// | is of a detached call        | see FollowDetachedCall                                              |
// | belongs to this server       | "unknown", because no run belongs to it (see Expirer::EndIfStray)   |
// | has no outcome yet           | the result of OwnerChecked; without callers, the request is dropped |
void Engine::RecordFound(Request* request, const StoredRecord& stored, const Times& now) {
  runs_.Report(request->id());
  absl::StatusOr<Record> record = DecodeRecord(stored.value);
  if (!record.ok()) return Reject(request, record.status());
  if (record->state == Record::State::kExpired) {
    return Reject(request, RequestIdExpired("its record has been deleted"));
  }
  if (request->is_too_old && !record->detached && record->ended_ms == 0)
    return Reject(request, request->rejection);
  if (record->fingerprint != request->fingerprint) return Reject(request, RequestIdReused());
  // Count only the first discovery of a record: not the later polls, and not a record that this server wrote.
  if (request->phase == Phase::kLooking || request->phase == Phase::kRecording) ++counts_.found;
  request->first_caller = 0;
  request->record = *std::move(record);
  request->revision = stored.revision;
  if (request->record.state == Record::State::kDone) {
    requests_.ReplyWithOutcome(request);
    return Erase(request);
  }
  request->phase = Phase::kRunningElsewhere;
  if (request->record.detached) return FollowDetachedCall(request, now);
  if (request->record.owner == owner_) return StoreOutcome(request, StrayRecordOutcome(), now);
  if (!request->HasCallers()) return RejectAndKeepPlace(request, AllCallersLeft(), now);
  records_.Submit(request->id(), FindOwner{request->record.owner});
}

// Handles a record that was read or written outside the steps of its request: CancelCall or StartCall, on any
// server, may have changed it. A request that is neither running nor waiting has a store operation in
// progress, and learns of the change from that operation.
void Engine::RecordSeen(const StoredRecord& stored, const Times& now) {
  Request* const request = requests_.Find(stored.id);
  if (request == nullptr || stored.revision <= request->revision) return;
  if (request->IsWaiting() || request->phase == Phase::kVacant) return RecordFound(request, stored, now);
  if (request->phase != Phase::kRunning) return;
  if (AcceptOwnRun(request, stored)) return AdjustRun(request, now);
  // Another server has considered this server dead. The run continues, unless the call was cancelled.
  const absl::StatusOr<Record> record = DecodeRecord(stored.value);
  if (record.ok() && (record->is_cancelled || record->outcome.error.reason == reasons::kCancelled)) {
    runs_.Kill(stored.id, Runs::KillCause::kCancelled);
  }
}

// Continues a request whose record has no outcome, now that FindOwner has returned. A run may be repeated
// only if the function was idempotent when the run began, and still is.
//
// | owner | may be repeated | next step                                                           |
// | alive | either          | detach the run, or read the record again later; not in a full store |
// | dead  | no              | store the outcome "unknown"                                         |
// | dead  | yes             | take the record over and run the function, if a new call could run  |
void Engine::OwnerChecked(Request* request, bool is_alive, const Times& now) {
  if (is_alive) {
    queue_.Withdraw(request->ticket);
    if (!store_.room().ok()) return Reject(request, OutcomeNotStored(store_.room()));
    requests_.log()->Started(request->log_number);
    // The run's place in the owner's queue is not known here, but is ahead of all queued calls.
    return request->starters.empty() ? records_.Poll(request->id(), now) : DetachRun(request, 0);
  }
  const bool may_repeat = request->record.repeat == Repeat::kIdempotent && request->function != nullptr &&
                          request->function->spec.repeat == Repeat::kIdempotent;
  if (!may_repeat) return StoreOutcome(request, OutcomeAfterCrash(request->record), now);
  if (!request->rejection.ok()) return Reject(request, request->rejection);
  AwaitSlot(request, now);
}

// From the slot to the run.

// Returns the next version of the request's record, which this server owns. A request with starters is
// detached.
Record Engine::NextRecord(const Request& request, Record::State state, const Times& now) {
  const Record& present = request.record;
  const bool takes_over =
      request.revision != 0 && present.state == Record::State::kRunning && present.owner != owner_;
  LAMPPOST_CHECK(!takes_over || present.repeat == Repeat::kIdempotent,
                 "only an idempotent run may be repeated");
  Record record;
  record.state = state;
  record.method = request.input.method;
  record.fingerprint = request.fingerprint;
  record.owner = owner_;
  record.run = state == Record::State::kRunning ? runs_.NewRun() : takes_over ? 0 : present.run;
  record.repeat = request.function->spec.repeat;
  record.first_seen_ms = request.revision != 0 ? present.first_seen_ms : now.wall_ms;
  record.started = store_.NextTimestamp();
  record.interruptions = present.interruptions + (takes_over ? 1 : 0);
  if (present.detached || !request.starters.empty()) record.detached = DetachmentOf(request, record);
  return record;
}

// Records the run. REQUIRES: the request has a slot.
void Engine::BeginRecording(Request* request, const Times& now) {
  Record record = NextRecord(*request, Record::State::kRunning, now);
  request->phase = Phase::kRecording;
  WriteRecord(request, std::move(record));
}

// Creates the request's record, or replaces the version that the request knows. If that version belongs to
// another server, the write succeeds only while that server is dead.
void Engine::WriteRecord(Request* request, Record record) {
  const std::string dead_owner = request->record.owner == owner_ ? "" : request->record.owner;
  request->record = std::move(record);
  std::string value = Encode(request->record);
  if (request->revision == 0)
    return records_.Submit(request->id(), CreateRecord{request->id(), std::move(value)});
  records_.Submit(request->id(),
                  ReplaceRecord{request->id(), request->revision, std::move(value), dead_owner});
}

// Handles the result of creating the record or taking it over. Only the first two rows start a run:
//
// | verdict  | record in the store | meaning                                                             |
// | done     |                     | the record of this run is durable                                   |
// | conflict | of this run         | the same, but the answer to an earlier attempt was lost             |
// | conflict | of another run      | another call came first, or the owner is back: see RecordFound      |
// | conflict | none                | the record to take over has been deleted: start again as a new call |
// | expired  | none                | the id is covered by an expiry bound                                |
void Engine::RecordingAnswered(Request* request, const StoreAnswer& answer, const Times& now) {
  if (answer.verdict == StoreAnswer::Verdict::kDone) {
    if (request->revision == 0) expirer_.CountCreated();
    return StartRun(request, answer.revision, now);
  }
  if (answer.record && AcceptOwnRun(request, *answer.record))
    return StartRun(request, request->revision, now);
  WriteConflicted(request, answer, now);
}

// If the record belongs to the request's own run and has no outcome, makes it the request's record and
// returns true. CancelCall or StartCall may have changed it.
bool Engine::AcceptOwnRun(Request* request, const StoredRecord& stored) {
  absl::StatusOr<Record> found = DecodeRecord(stored.value);
  if (!found.ok() || found->state != Record::State::kRunning || found->owner != owner_ ||
      !IsSameRun(*found, request->record)) {
    return false;
  }
  request->record = *std::move(found);
  request->revision = stored.revision;
  return true;
}

// The request could not record its run or its place, because the store has another record or none.
void Engine::WriteConflicted(Request* request, const StoreAnswer& answer, const Times& now) {
  ReleaseSlot(request);
  queue_.Enter(request->ticket);  // The request may need a slot again, to take the record over.
  if (answer.record) {
    RecordFound(request, *answer.record, now);
  } else if (answer.verdict == StoreAnswer::Verdict::kExpired) {
    Reject(request, RequestIdExpired("records of its age have been deleted"));
  } else {
    AdmitUnrecorded(request, now);
  }
}

// REQUIRES: the record of the run is durable at this revision.
void Engine::StartRun(Request* request, uint64_t revision, const Times& now) {
  request->revision = revision;
  const bool has_taken_over = request->record.interruptions > 0;
  if (request->record.is_cancelled || (store_.is_closing() && request->IsDetached())) {
    return EndUnstartedRun(request, Outcome(), now);
  }
  if (store_.is_closing()) {
    // The server is shutting down, so the run will not start. Delete a new record, so that another server can
    // run the call. Keep a record that was taken over, because an earlier run of the call did start.
    return has_taken_over ? Reject(request, ShuttingDown()) : ReturnId(request, ShuttingDown());
  }
  if (!request->refusal.ok() && !request->HasCallers() && !has_taken_over && !request->IsDetached()) {
    // During a store outage, possibly hours ago, the callers were told that nothing has run. Nobody has
    // retried since, so the function must not start now.
    return ReturnId(request, request->refusal);
  }
  request->phase = Phase::kRunning;
  counts_.Started(request->input.method);
  requests_.log()->Started(request->log_number);
  runs_.Start(request->record.run, request->input, request->function, now);
  AdjustRun(request, now);  // The run may have no caller, or starters.
}

// Brings a run in line with its record and its callers.
void Engine::AdjustRun(Request* request, const Times& now) {
  if (request->record.is_cancelled) runs_.Kill(request->id(), Runs::KillCause::kCancelled);
  request->HasCallers() || request->IsDetached() ? runs_.Attend(request->id())
                                                 : runs_.Abandon(request->id(), now);
  AnswerStarters(request, now);
}

// A caller whose attempt has timed out cannot rejoin the run while the server drains, or while its store is
// unavailable or full: the server then reports itself as unhealthy, so clients send it nothing. Such a run is
// not abandoned.
void Engine::KillIfAbandoned(const RequestId& id) {
  const Request* const request = requests_.Find(id);
  if (request == nullptr || request->phase != Phase::kRunning || request->HasCallers() ||
      request->IsDetached())
    return;
  if (!is_draining_ && store_.Refusal().ok()) runs_.Kill(id, Runs::KillCause::kAbandoned);
}

// From the end of the run to the reply.

// A detached call keeps its slot until its outcome is durable. Otherwise a crash could make it run again
// after the next call has run.
void Engine::EndRun(Request* request, RunEnd end, const Times& now) {
  LAMPPOST_CHECK(request->phase == Phase::kRunning, "only a running request has a run");
  records_.Cancel(request->id());
  if (!request->IsDetached()) ReleaseSlot(request);
  const bool is_unstarted = end.kind == RunEnd::Kind::kNotStarted;
  if (!is_unstarted) request->unstartable_since_ms.reset();
  const bool is_interrupted =
      end.kind == RunEnd::Kind::kShutDown ||
      (is_unstarted && store_.is_closing() && request->record.interruptions > 0 && !request->IsDetached());
  if (is_interrupted && request->record.repeat == Repeat::kIdempotent) {
    // Leave the record without an outcome, so that a retry or an adoption takes it over.
    ++counts_.interrupted;
    runs_.ReportOf(request->id())->outcome = reasons::kRunInterrupted;
    return Reject(request, RunInterrupted());
  }
  is_unstarted ? EndUnstartedRun(request, std::move(end.outcome), now)
               : StoreOutcome(request, std::move(end.outcome), now);
}

// Handles a run whose program has certainly not started. The id is either returned, so that a retry can run,
// or stays spent, with a stored error. The first matching row applies:
//
// | the record was                 | the id      | because                                               |
// | cancelled                      | stays spent | the call must never run                               |
// | detached                       | is queued   | the call is tried again, until start_wait_ms is over  |
// | taken over                     | stays spent | the interrupted run may have had an effect            |
// | created after a failed attempt | stays spent | that attempt could create it again after the deletion |
// | created at once                | is returned |                                                       |
void Engine::EndUnstartedRun(Request* request, Outcome outcome, const Times& now) {
  FunctionError& error = outcome.error;
  const bool has_taken_over = request->record.interruptions > 0;
  if (request->record.is_cancelled) {
    return StoreOutcome(request, has_taken_over ? CancelledAfterInterruption() : CancelledBeforeStart(), now);
  }
  if (request->IsDetached()) {
    if (!store_.is_closing() && GiveUpIfOverdue(request, error.message, now)) return;
    if (RunReport* const report = runs_.ReportOf(request->id())) report->outcome = reasons::kRunNotStarted;
    runs_.Report(request->id());
    ReleaseSlot(request);
    return BeginQueueing(request, now);
  }
  if (!has_taken_over && !records_.HasFailedCreation(request->id())) {
    runs_.ReportOf(request->id())->outcome = reasons::kRunNotStarted;
    return ReturnId(request, RunNotStarted(error.message));
  }
  error.reason = reasons::kNotExecutable;
  absl::StrAppend(&error.message,
                  has_taken_over ? "; an earlier run was interrupted"
                                 : "; nothing has run, but the request store has failed",
                  ", so a retry needs a new request id");
  StoreOutcome(request, std::move(outcome), now);
}

// Returns the id to the caller as unused: deletes the record, without raising an expiry bound. The request
// goes back to its place in the queue, so that later calls do not overtake its retry. REQUIRES: the request
// has created the record, and its run has not started.
void Engine::ReturnId(Request* request, absl::Status reply) {
  ReleaseSlot(request);
  request->phase = Phase::kReturning;
  request->not_started = std::move(reply);
  queue_.Enter(request->ticket);
  queue_.Wait(request->ticket);  // Keeps room for the call, which may turn out to be detached.
  records_.Submit(request->id(), ExpireRecords{0, {{request->id(), request->revision}}});
}

// Handles the two operations of ReturnId: the deletion, and then a read. The deletion has no effect if
// another server has considered this server dead and changed the record. So the id is treated as unused only
// if the read finds no record.
void Engine::ReturningAnswered(Request* request, const StoreAnswer& answer, const Times& now) {
  if (std::exchange(request->revision, 0) != 0)
    return records_.Submit(request->id(), GetRecord{request->id()});
  if (answer.record && AcceptOwnRun(request, *answer.record) &&
      (request->record.is_cancelled || request->IsDetached())) {
    return EndUnstartedRun(request, ErrorOutcome(reasons::kRunNotStarted, request->not_started.message()),
                           now);
  }
  if (answer.record) return RecordFound(request, *answer.record, now);
  if (answer.verdict == StoreAnswer::Verdict::kExpired) {
    return Reject(request, RequestIdExpired("records of its age have been deleted"));
  }
  runs_.Report(request->id());
  RejectAndKeepPlace(request, request->not_started, now);
}

void Engine::StoreOutcome(Request* request, Outcome outcome, const Times& now) {
  if (RunReport* const report = runs_.ReportOf(request->id())) {
    report->outcome = outcome.kind == Outcome::Kind::kResult ? "result" : outcome.error.reason;
  }
  if (!request->IsDetached()) queue_.Withdraw(request->ticket);
  Record record = request->record;
  SetOutcome(std::move(outcome), store_.NextTimestamp(), now.wall_ms, &record);
  request->phase = Phase::kStoring;
  WriteRecord(request, std::move(record));
}

// Handles the result of storing the outcome:
//
// | verdict  | record in the store | ran here | meaning                                                    |
// | done     |                     | either   | the outcome is durable                                     |
// | conflict | none                | yes      | the record has expired during the run: the outcome is lost |
// | conflict | none                | no       | the owner deleted it before the run started (see ReturnId) |
// | conflict | with this outcome   | either   | it is durable, but an earlier answer was lost              |
// | conflict | of this run         | yes      | the run was cancelled or detached meanwhile: write again   |
// | conflict | any other           | either   | another server came first, or the owner is back            |
void Engine::StoringAnswered(Request* request, const StoreAnswer& answer, const Times& now) {
  RunReport* const own_run = runs_.ReportOf(request->id());
  if (answer.verdict != StoreAnswer::Verdict::kDone) {
    if (Record done = request->record; answer.record && AcceptOwnRun(request, *answer.record)) {
      return WriteRecord(request, std::move(done));
    }
    ReleaseSlot(request);
    if (!answer.record) {
      if (own_run != nullptr) return Reject(request, OutcomeLost());
      return request->HasCallers() ? AdmitUnrecorded(request, now) : Reject(request, AllCallersLeft());
    }
    const absl::StatusOr<Record> found = DecodeRecord(answer.record->value);
    if (!found.ok() || found->state != Record::State::kDone || !IsSameRun(*found, request->record) ||
        found->outcome != request->record.outcome) {
      return RecordFound(request, *answer.record, now);
    }
  }
  if (own_run != nullptr) own_run->is_stored = true;
  counts_.Ended(request->record.method, request->record.outcome);
  requests_.ReplyWithOutcome(request);
  const std::string function = request->input.method;
  const std::optional<uint64_t> unstartable_since_ms = request->unstartable_since_ms;
  Erase(request);
  // If the function could not start, the next call gets one try instead of a wait of its own, so that a long
  // queue does not take hours to fail.
  const std::optional<RequestId> next_id = unstartable_since_ms ? queue_.First(function) : std::nullopt;
  Request* const next = next_id ? requests_.Find(*next_id) : nullptr;
  if (next != nullptr && next->IsWaiting() && next->IsDetached())
    next->unstartable_since_ms = unstartable_since_ms;
}

}  // namespace lamppost::rpc
