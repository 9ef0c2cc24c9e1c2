// The engine's store operations: submits them, and handles the store's responses about records.
#include <algorithm>
#include <cstdint>
#include <utility>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "services/common/check.h"
#include "services/rpc/core/call_errors.h"
#include "services/rpc/core/engine.h"
#include "services/rpc/core/engine_request.h"
#include "services/rpc/core/function.h"
#include "services/rpc/core/messages.h"
#include "services/rpc/core/record.h"
#include "services/rpc/core/request_store.h"

namespace lamppost::rpc {

uint64_t Engine::Submit(StoreOperation operation, Pending pending) {
  const uint64_t number = next_operation_number_++;
  pending_.insert({number, std::move(pending)});
  output_.operations.push_back({number, std::move(operation)});
  return number;
}

// Submits an operation whose result is ignored.
void Engine::SubmitUntracked(StoreOperation operation) {
  Pending pending;
  pending.purpose = Pending::Purpose::kUntracked;
  Submit(std::move(operation), std::move(pending));
}

void Engine::SubmitFor(Request* request, StoreOperation operation) {
  LAMPPOST_CHECK(request->operation == 0 && request->timer_ms == 0,
                 "a request waits for one operation or timer at a time");
  Pending pending;
  pending.purpose = Pending::Purpose::kRequest;
  pending.id = request->id();
  pending.operation = operation;
  request->operation = Submit(std::move(operation), std::move(pending));
}

// Makes the engine ignore the result of the request's pending operation, and cancels the request's timer.
void Engine::DropOperation(Request* request) {
  pending_.erase(std::exchange(request->operation, 0));
  request->next_operation.reset();
  ClearTimer(request);
}

// Retries a failed operation with exponential backoff. The operation may or may not have taken effect, so the
// engine retries until the store responds, however long that takes.
void Engine::RetryLater(Request* request, StoreOperation operation, const Times& now) {
  request->backoff_ms =
      std::clamp(request->backoff_ms * 2, options_.store_retry_ms, options_.store_retry_max_ms);
  request->next_operation = std::move(operation);
  SetTimer(request, now.steady_ms + request->backoff_ms);
  LimitWaitForStore(request, now);
  GrantSlots(now);
}

void Engine::StoreAnswered(StoreAnswer answer, const Times& now) {
  call_log_.SetTime(now.wall_ms);
  const auto it = pending_.find(answer.number);
  NoteStoreHealth(answer.status, now);
  if (it == pending_.end()) return;  // DropOperation has discarded the operation.
  Pending pending = std::move(it->second);
  pending_.erase(it);
  switch (pending.purpose) {
    case Pending::Purpose::kRequest: {
      Request* const request = requests_.at(pending.id).get();
      request->operation = 0;
      if (absl::IsDataLoss(answer.status)) return RejectDamaged(request, answer.status, now);
      if (!answer.status.ok() && request->phase == Request::Phase::kRecording) {
        request->recording_has_failed = true;
      }
      if (!answer.status.ok()) return RetryLater(request, std::move(pending.operation), now);
      if (!ObserveRecord(answer)) {
        if (!store_room_.ok()) return RetryLater(request, std::move(pending.operation), now);
        return SubmitFor(request, std::move(pending.operation));
      }
      RequestAnswered(request, answer, now);
      return GrantSlots(now);
    }
    case Pending::Purpose::kLook:
      if (pending.caller != 0 && !ObserveRecord(answer)) {
        if (!store_room_.ok()) return ReplyToLook(pending.caller, store_room_);
        pending.revision = 0;
        GetRecord again{pending.id};
        return SubmitLook(std::move(again), std::move(pending));
      }
      return LookAnswered(std::move(pending), answer, now);
    case Pending::Purpose::kSweep:
      return PageAnswered(answer, now);
    case Pending::Purpose::kUnfinished:
      return ExpireIfOwnerIsDead(pending, answer);
    case Pending::Purpose::kReserve:
      reserving_ = false;
      if (answer.status.ok()) clock_->Reserve(pending.clock_limit);
      return;
    case Pending::Purpose::kCheckRoom:
      checking_room_ = false;
      if (answer.status.ok()) store_room_ = absl::OkStatus();
      return;
    case Pending::Purpose::kUntracked:
      return;
  }
}

// The record is unreadable, so nothing may run for this id.
void Engine::RejectDamaged(Request* request, const absl::Status& status, const Times& now) {
  if (request->phase == Request::Phase::kRecording) ReleaseSlot(request);
  Reject(request, status);
  GrantSlots(now);
}

// Advances the Lamport clock past the timestamps in the returned record, as for a message from the server
// that wrote it. Returns false if the clock must reserve counters first. In that case this function starts
// the reservation, and the caller must repeat the operation, which has changed nothing.
bool Engine::ObserveRecord(const StoreAnswer& answer) {
  if (!answer.record) return true;
  const absl::StatusOr<Record> record = DecodeRecord(answer.record->value);
  if (!record.ok()) return true;
  const uint64_t counter = std::max(record->started.counter, record->outcome.finished.counter);
  if (clock_->Observe(counter) != LamportClock::Observed::kNeedsReservation) return true;
  Reserve(counter);
  return false;
}

void Engine::Reserve(uint64_t counter) {
  const uint64_t limit = std::max(clock_->now(), counter) + LamportClock::kBlock;
  if (reserving_) {
    wanted_clock_limit_ = std::max(wanted_clock_limit_, limit);
    return;
  }
  reserving_ = true;
  Pending pending;
  pending.purpose = Pending::Purpose::kReserve;
  pending.clock_limit = std::max({limit, clock_->limit(), wanted_clock_limit_});
  wanted_clock_limit_ = 0;
  ReserveClock operation{pending.clock_limit};
  Submit(std::move(operation), std::move(pending));
}

bool Engine::NeedsCounters() const {
  return clock_->RunsLow() || wanted_clock_limit_ > clock_->limit();
}

void Engine::ReserveIfLow() {
  if (reserving_ || store_fails_ || !store_room_.ok() || killing_) return;
  if (NeedsCounters()) Reserve(0);
}

void Engine::RequestAnswered(Request* request, const StoreAnswer& answer, const Times& now) {
  LAMPPOST_CHECK(request->phase != Request::Phase::kWaiting && request->phase != Request::Phase::kRunning,
                 "a waiting or running request has no store operation");
  request->backoff_ms = 0;
  request->failing_since_ms.reset();
  if (request->phase == Request::Phase::kRecording) return RecordingAnswered(request, answer, now);
  if (request->phase == Request::Phase::kStoring) return StoringAnswered(request, answer, now);
  if (request->phase == Request::Phase::kReturning) return ReturningAnswered(request, answer, now);
  if (request->checking_owner) {
    request->checking_owner = false;
    return OwnerChecked(request, answer.owner_is_alive, now);
  }
  if (answer.record) return RecordFound(request, *answer.record, now);
  AdmitUnrecorded(request, now);
}

// Continues a request for which the store has no record: rejects the call, or queues it for a slot. REQUIRES:
// the request has no pending store operation.
void Engine::AdmitUnrecorded(Request* request, const Times& now) {
  request->revision = 0;
  if (!request->callers.empty()) request->first_caller = request->callers.front();
  if (!request->rejection.ok()) return Reject(request, request->rejection);
  AwaitSlot(request, now);
}

// The store has a record of the request's id. The first matching row applies:
//
//   the record                     the callers get
//   is unreadable                  DATA_CORRUPT
//   is the mark of an expired id   REQUEST_ID_EXPIRED
//   has another method or params   REQUEST_ID_REUSED
//   has an outcome                 that outcome, as a replay
//   belongs to this server         "unknown", because no run belongs to it (see EndIfStray)
//   has no outcome yet             the result of OwnerChecked; without callers, the request is dropped
void Engine::RecordFound(Request* request, const StoredRecord& stored, const Times& now) {
  ReportRun(request);
  absl::StatusOr<Record> record = DecodeRecord(stored.value);
  if (!record.ok()) return Reject(request, record.status());
  if (record->state == Record::State::kExpired) {
    return Reject(request, RequestIdExpired("its record has been deleted"));
  }
  if (record->fingerprint != request->fingerprint) return Reject(request, RequestIdReused());
  // Count only the first discovery of a record: not the later polls, and not a record that this server wrote.
  const bool is_new =
      request->phase == Request::Phase::kLooking || request->phase == Request::Phase::kRecording;
  if (is_new) ++counts_.found;
  request->first_caller = 0;
  request->record = *std::move(record);
  request->revision = stored.revision;
  if (request->record.state == Record::State::kDone) return ReplyWithOutcome(request);
  if (request->record.owner == owner_) return StoreOutcome(request, StrayRecordOutcome());
  request->phase = Request::Phase::kRunningElsewhere;
  if (request->callers.empty()) return RejectAndKeepPlace(request, AllCallersLeft(), now);
  request->checking_owner = true;
  SubmitFor(request, FindOwner{request->record.owner});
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
    Dequeue(request);
    if (!store_room_.ok()) return Reject(request, OutcomeNotStored(store_room_));
    call_log_.Started(request->log_number);
    request->poll_ms = std::clamp(request->poll_ms * 2, options_.owner_poll_ms, options_.owner_poll_max_ms);
    request->next_operation = GetRecord{request->id()};
    return SetTimer(request, now.steady_ms + request->poll_ms);
  }
  const bool may_repeat = request->record.repeat == Repeat::kIdempotent && request->function != nullptr &&
                          request->function->spec.repeat == Repeat::kIdempotent;
  if (!may_repeat) return StoreOutcome(request, ServerCrashed());
  if (!request->rejection.ok()) return Reject(request, request->rejection);
  AwaitSlot(request, now);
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
    if (request->revision == 0) sweeper_.CountCreated();
    return StartRun(request, answer.revision, now);
  }
  if (answer.verdict == StoreAnswer::Verdict::kConflict && answer.record) {
    const absl::StatusOr<Record> found = DecodeRecord(answer.record->value);
    if (found.ok() && found->state == Record::State::kRunning && found->owner == request->record.owner &&
        found->run == request->record.run) {
      return StartRun(request, answer.record->revision, now);
    }
  }
  ReleaseSlot(request);
  Enqueue(request);  // The request may need a slot again, to take the record over.
  if (answer.record) {
    RecordFound(request, *answer.record, now);
  } else if (answer.verdict == StoreAnswer::Verdict::kExpired) {
    Reject(request, RequestIdExpired("records of its age have been deleted"));
  } else {
    AdmitUnrecorded(request, now);
  }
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
  if (answer.verdict == StoreAnswer::Verdict::kDone) return ReplyStored(request);
  const Outcome& outcome = request->record.outcome;
  if (!answer.record) {
    const bool ran_here = outcome.kind != Outcome::Kind::kUnknown || outcome.error.reason != kServerCrashed;
    if (ran_here) return Reject(request, OutcomeLost());
    if (request->callers.empty()) return Reject(request, AllCallersLeft());
    return AdmitUnrecorded(request, now);
  }
  const absl::StatusOr<Record> found = DecodeRecord(answer.record->value);
  if (found.ok() && found->state == Record::State::kDone && found->owner == request->record.owner &&
      found->run == request->record.run && found->outcome == outcome) {
    return ReplyStored(request);
  }
  RecordFound(request, *answer.record, now);
}

// Returns the id to the caller as unused: deletes the record, without raising an expiry bound. The request
// goes back to its place in the queue, so that later calls do not overtake its retry. REQUIRES: the request
// has created the record and released its slot, and its run has not started.
void Engine::ReturnId(Request* request, absl::Status reply) {
  request->phase = Request::Phase::kReturning;
  request->not_started = std::move(reply);
  Enqueue(request);
  ClearTimer(request);
  SubmitFor(request, ExpireRecords{0, {{request->id(), request->revision}}});
}

// Handles the two operations of ReturnId: the deletion, and then a read. The deletion has no effect if
// another server has considered this server dead and changed the record. So the id is treated as unused only
// if the read finds no record.
void Engine::ReturningAnswered(Request* request, const StoreAnswer& answer, const Times& now) {
  if (std::exchange(request->revision, 0) != 0) return SubmitFor(request, GetRecord{request->id()});
  if (answer.record) return RecordFound(request, *answer.record, now);
  if (answer.verdict == StoreAnswer::Verdict::kExpired) {
    return Reject(request, RequestIdExpired("records of its age have been deleted"));
  }
  ReportRun(request);
  RejectAndKeepPlace(request, request->not_started, now);
}

// Replies with the outcome, after the store has confirmed that it holds the outcome that this server wrote.
void Engine::ReplyStored(Request* request) {
  if (request->report) request->report->is_stored = true;
  counts_.Ended(request->record.method, request->record.outcome);
  ReplyWithOutcome(request);
}

}  // namespace lamppost::rpc
