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
      lookups_({&options_, &store_, &requests_, &runs_, &expirer_.sweeper(), &counts_, &output_}) {
  store_.ReserveIfLow();
}

// Inputs.

void Engine::Call(CallerId caller, CallInput input, const Times& now) {
  if (is_draining_) return requests_.Refuse(caller, ShuttingDown());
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
  if (request == nullptr || request->phase == Phase::kVacant) {
    Admit(caller, std::move(arrived), now);
  } else if (request->fingerprint != arrived.fingerprint) {
    Refuse(caller, arrived, RequestIdReused());
  } else {
    request->log_number = arrived.log_number;  // The log may have dropped the entry of an earlier run.
    Join(request, caller);
  }
  GrantSlots(now);
}

void Engine::Look(CallerId caller, const RequestId& id, const Times&) {
  lookups_.Look(caller, id);
}

void Engine::Leave(CallerId caller, const Times& now) {
  requests_.log()->SetTime(now.wall_ms);
  if (lookups_.Leave(caller)) return;
  Request* const request = requests_.RemoveCaller(caller);
  if (request == nullptr || !request->callers.empty()) return;
  switch (request->phase) {
    case Phase::kLooking:
    case Phase::kRunningElsewhere:
    case Phase::kWaiting:
      RejectAndKeepPlace(request, AllCallersLeft(), now);  // Nothing has been started for it.
      return GrantSlots(now);
    case Phase::kRunning:
      return runs_.Abandon(request->id(), now);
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
  EndRun(request, *std::move(end));
  GrantSlots(now);
}

void Engine::Tick(const Times& now) {
  requests_.log()->SetTime(now.wall_ms);
  while (const std::optional<RequestId> id = queue_.TakeOverdue(now.steady_ms)) {
    Drop(requests_.Find(*id), AllCallersLeft());
  }
  records_.Tick(now);
  // A caller whose attempt has timed out cannot rejoin the run while the server drains, or while its store is
  // unavailable or full: the server then reports itself as unhealthy, so clients send it nothing. Such a run
  // is not abandoned.
  const bool is_healthy = !is_draining_ && store_.Refusal().ok();
  runs_.Tick(is_healthy ? Runs::Abandoned::kKill : Runs::Abandoned::kSpare, now);
  GrantSlots(now);
  expirer_.Tick(now);
  store_.Tick(now);
}

uint64_t Engine::NextTickMs() const {
  return std::min({queue_.NextTickMs(), records_.NextTickMs(), runs_.NextTickMs(), expirer_.NextTickMs(),
                   store_.NextTickMs()});
}

void Engine::Drain(const Times& now) {
  requests_.log()->SetTime(now.wall_ms);
  is_draining_ = true;
  for (const RequestId& id : requests_.Ids()) {
    Request* const request = requests_.Find(id);
    if (request->phase == Phase::kVacant || request->phase == Phase::kWaiting) Drop(request, ShuttingDown());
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
      case Phase::kRunningElsewhere:
      case Phase::kVacant:
        Reject(request, ShuttingDown());
        break;
      case Phase::kRunning:
        runs_.Kill(id, Runs::KillCause::kShutDown);
        break;
      case Phase::kRecording:  // StartRun will not start the run.
      case Phase::kStoring:
      case Phase::kReturning:
        break;
    }
  }
}

bool Engine::IsIdle() const {
  return requests_.size() == 0 && store_.IsIdle();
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
  if (status.ok() && !kept_place) status = CheckCapacity(arrived.params_bytes);
  if (!status.ok()) return Refuse(caller, arrived, status);
  arrived.function = registry_->Find(arrived.input.method);
  arrived.rejection = CheckNewCall(arrived);
  arrived.ticket = {arrived.input.method, kept_place ? *kept_place : queue_.NewPlace(), arrived.id()};
  arrived.first_caller = caller;
  Request* const request = requests_.Add(std::move(arrived));
  requests_.AddCaller(request, caller);
  if (request->rejection.ok()) queue_.Enter(request->ticket);
  GrantSlots(now);
  if (request->phase == Phase::kLooking) records_.Submit(request->id(), GetRecord{request->id()});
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

// Returns why this call may not start a new run, or OK. The error is sent only if the store has no outcome
// for the id: a recorded outcome is returned even if its function no longer exists.
absl::Status Engine::CheckNewCall(const Request& request) const {
  if (request.function == nullptr) return registry_->UnknownError(request.input.method);
  if (absl::Status status = request.function->params->Check(request.input.params); !status.ok())
    return status;
  return store_.room().ok() ? expirer_.sweeper().CheckRoom(request.id()) : store_.room();
}

void Engine::Join(Request* request, CallerId caller) {
  if (request->callers.size() >= options_.callers_per_request_max) {
    return requests_.Refuse(caller, Overloaded("too many callers are waiting for this request id"));
  }
  ++counts_.joined;
  requests_.AddCaller(request, caller);
  if (const std::optional<Progress> progress = runs_.ProgressOf(request->id())) {
    output_.progress_updates.push_back({caller, *progress});
  }
  if (request->phase == Phase::kRunning) runs_.Attend(request->id());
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

// REQUIRES: the request has released its slot, if any, and its run has ended.
void Engine::Erase(Request* request) {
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
  if (request->callers.empty()) return RejectAndKeepPlace(request, AllCallersLeft(), now);
  if (is_draining_) return Drop(request, ShuttingDown());
  request->phase = Phase::kWaiting;
  CountAsWaiting(request);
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

// If the queue overflows, rejects its last call, which need not be this one.
void Engine::CountAsWaiting(Request* request) {
  const FunctionSpec& spec = request->function->spec;
  queue_.Wait(request->ticket);
  const std::optional<RequestId> last = queue_.Surplus(spec.name, spec.concurrency_max, spec.queue_max);
  if (!last) return;
  Request* const surplus = requests_.Find(*last);
  // A caller that still waits gets the error and retries, so its call is not lost.
  surplus->callers.empty() ? Drop(surplus, FunctionBusy(spec)) : Reject(surplus, FunctionBusy(spec));
}

// Must be called at the end of every input that may have changed a queue or freed a slot. Erases no request.
// A free slot goes to the first call of the queue, or stays free:
//
// | phase of the first call | gets the slot | because                                                 |
// | kLooking                | yes           | the creation of its record replaces the lookup          |
// | kWaiting                | yes           |                                                         |
// | kRunningElsewhere       | not yet       | it takes the run over only if the owner is dead         |
// | kReturning, kVacant     | not yet       | no caller waits for a run, but a retry may soon arrive  |
//
// During a shutdown, no call gets a slot. A new run could be killed halfway, and its request id could then
// not be used again.
void Engine::GrantSlots(const Times& now) {
  if (is_draining_) return;
  queue_.OfferSlots([&](const RequestId& id) {
    Request* const request = requests_.Find(id);
    if (request->phase != Phase::kLooking && request->phase != Phase::kWaiting) return false;
    if (!queue_.TakeSlot(request->ticket, request->function->spec.concurrency_max)) return false;
    records_.Cancel(id);
    BeginRecording(request, now);
    return true;
  });
}

// The store's answers about the record of a request.

void Engine::RecordAnswered(const RequestId& id, const StoreOperation& operation, const StoreAnswer& answer,
                            const Times& now) {
  Request* const request = requests_.Find(id);
  LAMPPOST_CHECK(request->phase != Phase::kWaiting && request->phase != Phase::kRunning,
                 "a waiting or running request has no store operation");
  if (request->phase == Phase::kRecording) return RecordingAnswered(request, answer, now);
  if (request->phase == Phase::kStoring) return StoringAnswered(request, answer, now);
  if (request->phase == Phase::kReturning) return ReturningAnswered(request, answer, now);
  if (std::holds_alternative<FindOwner>(operation)) return OwnerChecked(request, answer.owner_is_alive, now);
  answer.record ? RecordFound(request, *answer.record, now) : AdmitUnrecorded(request, now);
}

// The record is unreadable, so nothing may run for this id.
void Engine::RecordIsCorrupt(const RequestId& id, const absl::Status& status) {
  Request* const request = requests_.Find(id);
  if (request->phase == Phase::kRecording) queue_.ReleaseSlot(request->input.method);
  Reject(request, status);
}

// The callers get an error. A request that may have changed the store then continues without callers:
//
// | phase                  | the callers are told | the request then                                   |
// | kLooking               | nothing has run      | only keeps its place in the queue                  |
// | kRunningElsewhere      | it may have run      | only keeps its place in the queue                  |
// | kRecording, a new id   | nothing has run      | deletes its record unless a retry waits (StartRun) |
// | kRecording, a takeover | it may have run      | runs the function                                  |
// | kStoring, kReturning   | it may have run      | completes its store operation                      |
void Engine::RecordIsOverdue(const RequestId& id, const Times& now) {
  Request* const request = requests_.Find(id);
  const Phase phase = request->phase;
  const bool is_new = request->revision == 0 && phase != Phase::kReturning;
  const absl::Status refusal = store_.Refusal();
  const absl::Status reply = is_new ? refusal : OutcomeNotStored(refusal);
  if (phase == Phase::kLooking || phase == Phase::kRunningElsewhere) {
    return RejectAndKeepPlace(request, reply, now);
  }
  requests_.ReplyWithError(request, reply);
  if (is_new) request->refusal = refusal;
  // The request holds a slot or a place in the queue until the store recovers. Reject the calls that are
  // queued behind it, which would otherwise wait just as long.
  if (phase == Phase::kStoring || queue_.waiting(request->input.method) == 0) return;
  const std::string function = request->input.method;
  for (const RequestId& other_id : requests_.Ids()) {
    Request* const other = requests_.Find(other_id);
    if (other != nullptr && other->phase == Phase::kWaiting && other->input.method == function) {
      RejectAndKeepPlace(other, refusal, now);
    }
  }
}

// Continues a request for which the store has no record: rejects the call, or queues it for a slot.
void Engine::AdmitUnrecorded(Request* request, const Times& now) {
  request->revision = 0;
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
// | belongs to this server       | "unknown", because no run belongs to it (see Expirer::EndIfStray)   |
// | has no outcome yet           | the result of OwnerChecked; without callers, the request is dropped |
void Engine::RecordFound(Request* request, const StoredRecord& stored, const Times& now) {
  runs_.Report(request->id());
  absl::StatusOr<Record> record = DecodeRecord(stored.value);
  if (!record.ok()) return Reject(request, record.status());
  if (record->state == Record::State::kExpired) {
    return Reject(request, RequestIdExpired("its record has been deleted"));
  }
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
  if (request->record.owner == owner_) return StoreOutcome(request, StrayRecordOutcome());
  request->phase = Phase::kRunningElsewhere;
  if (request->callers.empty()) return RejectAndKeepPlace(request, AllCallersLeft(), now);
  records_.Submit(request->id(), FindOwner{request->record.owner});
}

// Continues a request whose record has no outcome, now that FindOwner has returned. A run may be repeated
// only if the function was idempotent when the run began, and still is.
//
// | owner | may be repeated | next step                                                          |
// | alive | either          | read the record again later, unless the store is full              |
// | dead  | no              | store the outcome "unknown"                                        |
// | dead  | yes             | take the record over and run the function, if a new call could run |
void Engine::OwnerChecked(Request* request, bool is_alive, const Times& now) {
  if (is_alive) {
    queue_.Withdraw(request->ticket);
    if (!store_.room().ok()) return Reject(request, OutcomeNotStored(store_.room()));
    requests_.log()->Started(request->log_number);
    return records_.Poll(request->id(), now);
  }
  const bool may_repeat = request->record.repeat == Repeat::kIdempotent && request->function != nullptr &&
                          request->function->spec.repeat == Repeat::kIdempotent;
  if (!may_repeat) return StoreOutcome(request, ServerCrashed());
  if (!request->rejection.ok()) return Reject(request, request->rejection);
  AwaitSlot(request, now);
}

// From the slot to the run.

// Creates the request's record, or takes over the record of a dead owner. REQUIRES: the request has a slot.
void Engine::BeginRecording(Request* request, const Times& now) {
  const bool takes_over = request->revision != 0;
  LAMPPOST_CHECK(!takes_over || request->record.repeat == Repeat::kIdempotent,
                 "only an idempotent run may be repeated");
  Record record;
  record.method = request->input.method;
  record.fingerprint = request->fingerprint;
  record.owner = owner_;
  record.run = runs_.NewRun();
  record.repeat = request->function->spec.repeat;
  record.first_seen_ms = takes_over ? request->record.first_seen_ms : now.wall_ms;
  record.started = store_.NextTimestamp();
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
  if (answer.record) {
    const absl::StatusOr<Record> found = DecodeRecord(answer.record->value);
    if (found.ok() && found->state == Record::State::kRunning && IsSameRun(*found, request->record)) {
      return StartRun(request, answer.record->revision, now);
    }
  }
  queue_.ReleaseSlot(request->input.method);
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
  request->has_taken_over = request->revision != 0;
  request->revision = revision;
  if (store_.is_closing()) {
    // The server is shutting down, so the run will not start. Delete a new record, so that another server can
    // run the call. Keep a record that was taken over, because an earlier run of the call did start.
    queue_.ReleaseSlot(request->input.method);
    return request->has_taken_over ? Reject(request, ShuttingDown()) : ReturnId(request, ShuttingDown());
  }
  if (!request->refusal.ok() && request->callers.empty() && !request->has_taken_over) {
    // During a store outage, possibly hours ago, the callers were told that nothing has run. Nobody has
    // retried since, so the function must not start now.
    queue_.ReleaseSlot(request->input.method);
    return ReturnId(request, request->refusal);
  }
  request->phase = Phase::kRunning;
  counts_.Started(request->input.method);
  requests_.log()->Started(request->log_number);
  runs_.Start(request->record.run, request->input, request->function, now);
  if (request->callers.empty()) runs_.Abandon(request->id(), now);
}

// From the end of the run to the reply.

void Engine::EndRun(Request* request, RunEnd end) {
  LAMPPOST_CHECK(request->phase == Phase::kRunning, "only a running request has a run");
  queue_.ReleaseSlot(request->input.method);
  const bool is_unstarted = end.kind == RunEnd::Kind::kNotStarted;
  const bool is_interrupted =
      end.kind == RunEnd::Kind::kShutDown || (is_unstarted && store_.is_closing() && request->has_taken_over);
  if (is_interrupted && request->record.repeat == Repeat::kIdempotent) {
    // Leave the record without an outcome, so that a retry after the restart takes it over.
    ++counts_.interrupted;
    runs_.ReportOf(request->id())->outcome = reasons::kRunInterrupted;
    return Reject(request, RunInterrupted());
  }
  is_unstarted ? EndUnstartedRun(request, std::move(end.outcome))
               : StoreOutcome(request, std::move(end.outcome));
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
  if (!request->has_taken_over && !records_.HasFailedCreation(request->id())) {
    runs_.ReportOf(request->id())->outcome = reasons::kRunNotStarted;
    return ReturnId(request, RunNotStarted(error.message));
  }
  error.reason = reasons::kNotExecutable;
  absl::StrAppend(&error.message,
                  request->has_taken_over ? "; an earlier run was interrupted"
                                          : "; nothing has run, but the request store has failed",
                  ", so a retry needs a new request id");
  StoreOutcome(request, std::move(outcome));
}

// Returns the id to the caller as unused: deletes the record, without raising an expiry bound. The request
// goes back to its place in the queue, so that later calls do not overtake its retry. REQUIRES: the request
// has created the record and released its slot, and its run has not started.
void Engine::ReturnId(Request* request, absl::Status reply) {
  request->phase = Phase::kReturning;
  request->not_started = std::move(reply);
  queue_.Enter(request->ticket);
  records_.Submit(request->id(), ExpireRecords{0, {{request->id(), request->revision}}});
}

// Handles the two operations of ReturnId: the deletion, and then a read. The deletion has no effect if
// another server has considered this server dead and changed the record. So the id is treated as unused only
// if the read finds no record.
void Engine::ReturningAnswered(Request* request, const StoreAnswer& answer, const Times& now) {
  if (std::exchange(request->revision, 0) != 0)
    return records_.Submit(request->id(), GetRecord{request->id()});
  if (answer.record) return RecordFound(request, *answer.record, now);
  if (answer.verdict == StoreAnswer::Verdict::kExpired) {
    return Reject(request, RequestIdExpired("records of its age have been deleted"));
  }
  runs_.Report(request->id());
  RejectAndKeepPlace(request, request->not_started, now);
}

void Engine::StoreOutcome(Request* request, Outcome outcome) {
  if (RunReport* const report = runs_.ReportOf(request->id())) {
    report->outcome = outcome.kind == Outcome::Kind::kResult ? "result" : outcome.error.reason;
  }
  queue_.Withdraw(request->ticket);
  Record record = request->record;
  SetOutcome(std::move(outcome), store_.NextTimestamp(), &record);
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
// | conflict | any other           | either   | another server came first, or the owner is back            |
void Engine::StoringAnswered(Request* request, const StoreAnswer& answer, const Times& now) {
  RunReport* const own_run = runs_.ReportOf(request->id());
  if (answer.verdict != StoreAnswer::Verdict::kDone) {
    if (!answer.record) {
      if (own_run != nullptr) return Reject(request, OutcomeLost());
      return request->callers.empty() ? Reject(request, AllCallersLeft()) : AdmitUnrecorded(request, now);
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
  Erase(request);
}

}  // namespace lamppost::rpc
