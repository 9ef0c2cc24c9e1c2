// The engine and its store: handles answers about records.
#include <algorithm>
#include <utility>

#include "services/rpc/core/engine.h"

namespace lamppost::rpc {

uint64_t Engine::Submit(StoreOperation operation, Pending pending) {
  const uint64_t number = next_operation_++;
  pending_.insert({number, std::move(pending)});
  output_.operations.push_back({number, std::move(operation)});
  return number;
}

// Submits an operation whose answer does not matter.
void Engine::SubmitUntracked(StoreOperation operation) {
  Pending pending;
  pending.purpose = Pending::Purpose::kUntracked;
  Submit(std::move(operation), std::move(pending));
}

void Engine::SubmitFor(Request* request, StoreOperation operation) {
  Pending pending;
  pending.purpose = Pending::Purpose::kRequest;
  pending.id = request->id();
  pending.operation = operation;
  request->operation = Submit(std::move(operation), std::move(pending));
}

// It is unknown whether the operation has taken effect, so it is repeated until the store answers, however
// long that takes.
void Engine::RetryLater(Request* request, StoreOperation operation, const Times& now) {
  request->backoff_ms =
      std::clamp(request->backoff_ms * 2, options_.store_retry_ms, options_.store_retry_max_ms);
  request->repeat = std::move(operation);
  Arm(request, now.steady_ms + request->backoff_ms);
}

void Engine::StoreAnswered(StoreAnswer answer, const Times& now) {
  call_log_.SetTime(now.wall_ms);
  const auto it = pending_.find(answer.number);
  NoteStoreHealth(answer.status, now);
  if (it == pending_.end()) return;  // Its caller has left.
  Pending pending = std::move(it->second);
  pending_.erase(it);
  switch (pending.purpose) {
    case Pending::Purpose::kRequest: {
      Request* const request = requests_.at(pending.id).get();
      request->operation = 0;
      if (absl::IsDataLoss(answer.status)) return Damaged(request, answer.status, now);
      if (!answer.status.ok()) return RetryLater(request, std::move(pending.operation), now);
      if (!Observe(answer)) return SubmitFor(request, std::move(pending.operation));
      RequestAnswered(request, answer, now);
      return AdmitWaiting(now);
    }
    case Pending::Purpose::kLook:
      if (pending.caller != 0 && !Observe(answer)) {
        pending.revision = 0;
        GetRecord again{pending.id};
        return SubmitLook(std::move(again), std::move(pending));
      }
      return LookAnswered(std::move(pending), answer, now);
    case Pending::Purpose::kSweep:
      return PageAnswered(answer, now);
    case Pending::Purpose::kSuspect:
      return SuspectAnswered(pending, answer);
    case Pending::Purpose::kReserve:
      reserving_ = false;
      if (answer.status.ok()) clock_->Reserve(pending.clock_limit);
      return;
    case Pending::Purpose::kUntracked:
      return;
  }
}

// The record is unreadable, so nothing may run for this id.
void Engine::Damaged(Request* request, const absl::Status& status, const Times& now) {
  if (request->phase == Request::Phase::kRecording) Release(request);
  Refuse(request, status);
  AdmitWaiting(now);
}

// A record is a message from the server that wrote it, so replies about it need a greater counter. Returns
// false if counters must be reserved first. The reservation is then in progress, and the operation, which has
// changed nothing, must be repeated after it.
bool Engine::Observe(const StoreAnswer& answer) {
  if (!answer.record) return true;
  const absl::StatusOr<Record> record = DecodeRecord(answer.record->value);
  if (!record.ok()) return true;
  const uint64_t counter = std::max(record->started.counter, record->outcome.finished.counter);
  if (clock_->Observe(counter) != LamportClock::Observed::kNeedsReservation) return true;
  Reserve(counter);
  return false;
}

void Engine::NoteStoreHealth(const absl::Status& status, const Times& now) {
  store_fails_ = !status.ok() && !absl::IsDataLoss(status);
  if (store_fails_) probe_ms_ = now.steady_ms + options_.store_retry_ms;
}

void Engine::Reserve(uint64_t counter) {
  const uint64_t limit = std::max(clock_->now(), counter) + LamportClock::kBlock;
  if (reserving_) {
    reserve_wanted_ = std::max(reserve_wanted_, limit);
    return;
  }
  reserving_ = true;
  Pending pending;
  pending.purpose = Pending::Purpose::kReserve;
  pending.clock_limit = std::max({limit, clock_->limit(), std::exchange(reserve_wanted_, 0)});
  ReserveClock operation{pending.clock_limit};
  Submit(std::move(operation), std::move(pending));
}

void Engine::ReserveIfLow() {
  if (reserving_ || store_fails_ || killing_) return;
  if (clock_->RunsLow() || reserve_wanted_ > clock_->limit()) Reserve(0);
}

void Engine::RequestAnswered(Request* request, const StoreAnswer& answer, const Times& now) {
  request->backoff_ms = 0;
  switch (request->phase) {
    case Request::Phase::kRecording:
      return Recorded(request, answer, now);
    case Request::Phase::kStoring:
      return Stored(request, answer, now);
    case Request::Phase::kElsewhere:
    case Request::Phase::kLooking:
      break;
    case Request::Phase::kWaiting:
    case Request::Phase::kRunning:
      return;  // No operation is in progress.
  }
  if (request->phase == Request::Phase::kElsewhere && request->checking_owner) {
    request->checking_owner = false;
    return OwnerChecked(request, answer.owner_is_alive, now);
  }
  if (answer.record) return RecordFound(request, *answer.record, now);
  AdmitNew(request, now);
}

// There is no record, and no operation is in progress. The call is rejected, starts, or waits for a slot.
void Engine::AdmitNew(Request* request, const Times& now) {
  request->revision = 0;
  if (!request->refusal.ok()) return Refuse(request, absl::Status(request->refusal));
  AwaitSlot(request, now);
}

void Engine::RecordFound(Request* request, const StoredRecord& stored, const Times& now) {
  absl::StatusOr<Record> record = DecodeRecord(stored.value);
  if (!record.ok()) return Refuse(request, record.status());
  if (record->state == Record::State::kExpired)
    return Refuse(request, Expired("its record has been deleted"));
  if (record->fingerprint != request->fingerprint) return Refuse(request, Reused());
  // Does not count a record again when it is polled, nor the record of a run on this server.
  const bool is_new =
      request->phase == Request::Phase::kLooking || request->phase == Request::Phase::kRecording;
  if (is_new) ++counts_.found;
  request->first_caller = 0;
  request->record = *std::move(record);
  request->revision = stored.revision;
  if (request->record.state == Record::State::kDone) return Reply(request, Outcome(request->record.outcome));
  request->phase = Request::Phase::kElsewhere;
  if (request->callers.empty()) return Refuse(request, Abandoned());
  request->checking_owner = true;
  SubmitFor(request, FindOwner{request->record.owner});
}

void Engine::OwnerChecked(Request* request, bool is_alive, const Times& now) {
  if (is_alive) {
    call_log_.Started(request->log_number);
    request->poll_ms = std::clamp(request->poll_ms * 2, options_.owner_poll_ms, options_.owner_poll_max_ms);
    request->repeat = GetRecord{request->id()};
    return Arm(request, now.steady_ms + request->poll_ms);
  }
  const bool may_repeat = request->record.repeat == Repeat::kIdempotent && request->function != nullptr &&
                          request->function->spec.repeat == Repeat::kIdempotent;
  if (!may_repeat) return Store(request, ServerCrashed());
  if (!request->refusal.ok()) return Refuse(request, absl::Status(request->refusal));
  AwaitSlot(request, now);
}

// The record for the run has been created, or there is another one.
void Engine::Recorded(Request* request, const StoreAnswer& answer, const Times& now) {
  if (answer.verdict == StoreAnswer::Verdict::kDone) {
    if (request->revision == 0) sweeper_.CountCreated();
    return StartRun(request, answer.revision, now);
  }
  if (answer.verdict == StoreAnswer::Verdict::kConflict && answer.record) {
    const absl::StatusOr<Record> found = DecodeRecord(answer.record->value);
    // An earlier attempt has created the record, but its answer was lost.
    if (found.ok() && found->state == Record::State::kRunning && found->owner == request->record.owner &&
        found->run == request->record.run) {
      return StartRun(request, answer.record->revision, now);
    }
  }
  Release(request);
  if (answer.record) {
    RecordFound(request, *answer.record, now);
  } else if (answer.verdict == StoreAnswer::Verdict::kExpired) {
    Refuse(request, Expired("records of its age have been deleted"));
  } else {
    AdmitNew(request, now);  // The record to take over no longer exists.
  }
}

// The outcome is durable, or another server has changed the record meanwhile.
void Engine::Stored(Request* request, const StoreAnswer& answer, const Times& now) {
  if (answer.verdict == StoreAnswer::Verdict::kDone) return ReplyStored(request);
  const Outcome& outcome = request->record.outcome;
  const bool ran_here = outcome.kind != Outcome::Kind::kUnknown || outcome.error.reason != kServerCrashed;
  if (!answer.record && ran_here) return Refuse(request, OutcomeLost());
  if (!answer.record) {
    // The owner shut down before the run started, and deleted its record (StartRun).
    return request->callers.empty() ? Refuse(request, Abandoned()) : AdmitNew(request, now);
  }
  const absl::StatusOr<Record> found = DecodeRecord(answer.record->value);
  if (found.ok() && found->state == Record::State::kDone && found->owner == request->record.owner &&
      found->run == request->record.run && found->outcome == request->record.outcome) {
    return ReplyStored(request);  // The answer to an earlier attempt was lost.
  }
  RecordFound(request, StoredRecord(*answer.record), now);
}

// The outcome in the store is this server's.
void Engine::ReplyStored(Request* request) {
  counts_.Ended(request->record.method, request->record.outcome);
  Reply(request, Outcome(request->record.outcome));
}

// Look, and the old records that the sweeper finds.
namespace {

CallInfo InfoOf(const Record& record) {
  CallInfo info;
  info.state = record.state == Record::State::kDone ? CallInfo::State::kDone : CallInfo::State::kRunning;
  info.method = record.method;
  if (record.state == Record::State::kDone) info.outcome = record.outcome;
  return info;
}

CallInfo Queued(absl::string_view method) {
  CallInfo info;
  info.method = std::string(method);
  return info;
}

}  // namespace

// Reads the record. If it has no outcome, looks up its owner. If the owner is dead, records "unknown".
void Engine::Look(CallerId caller, const RequestId& id, const Times&) {
  const auto it = requests_.find(id);
  const bool runs_here = it != requests_.end() && (it->second->phase == Request::Phase::kRunning ||
                                                   it->second->phase == Request::Phase::kStoring);
  if (runs_here) {
    CallInfo info;
    info.state = CallInfo::State::kRunning;  // Until the outcome is durable.
    info.method = it->second->input.method;
    info.progress = it->second->progress;
    return ReplyToLook(caller, std::move(info));
  }
  if (store_fails_) return ReplyToLook(caller, StoreUnavailable());
  if (lookups_.size() >= options_.requests_max) {
    return ReplyToLook(caller, Overloaded("too many GetCall requests are in progress"));
  }
  Pending pending;
  pending.purpose = Pending::Purpose::kLook;
  pending.id = id;
  pending.caller = caller;
  SubmitLook(GetRecord{id}, std::move(pending));
}

void Engine::SubmitLook(StoreOperation operation, Pending pending) {
  const CallerId caller = pending.caller;
  lookups_[caller] = Submit(std::move(operation), std::move(pending));
}

void Engine::ReplyToLook(CallerId caller, absl::StatusOr<CallInfo> reply) {
  lookups_.erase(caller);
  output_.look_replies.push_back({caller, std::move(reply)});
}

void Engine::LookAnswered(Pending pending, const StoreAnswer& answer, const Times& now) {
  const bool stored = answer.status.ok() && answer.verdict == StoreAnswer::Verdict::kDone &&
                      pending.revision != 0 && pending.record.state == Record::State::kDone;
  if (stored) counts_.Ended(pending.record.method, pending.record.outcome);
  if (pending.caller == 0) return;
  if (absl::IsDataLoss(answer.status)) return ReplyToLook(pending.caller, answer.status);
  if (!answer.status.ok()) return ReplyToLook(pending.caller, StoreUnavailable());
  if (pending.revision != 0 && pending.record.state == Record::State::kRunning) {
    return LookAtOwner(std::move(pending), answer);
  }
  if (stored) return ReplyToLook(pending.caller, InfoOf(pending.record));
  if (answer.record) return LookAtRecord(std::move(pending), *answer.record);
  if (const auto it = requests_.find(pending.id); it != requests_.end()) {
    return ReplyToLook(pending.caller, Queued(it->second->input.method));
  }
  if (answer.verdict == StoreAnswer::Verdict::kExpired || sweeper_.IsTooOld(pending.id, now.wall_ms)) {
    return ReplyToLook(pending.caller, Expired("it is older than the retention time"));
  }
  ReplyToLook(pending.caller, MakeError(absl::StatusCode::kNotFound, "REQUEST_ID_UNKNOWN",
                                        "the server has no record of this request id"));
}

void Engine::LookAtRecord(Pending pending, const StoredRecord& stored) {
  absl::StatusOr<Record> record = DecodeRecord(stored.value);
  if (!record.ok()) return ReplyToLook(pending.caller, record.status());
  if (record->state == Record::State::kExpired) {
    return ReplyToLook(pending.caller, Expired("its record has been deleted"));
  }
  if (record->state == Record::State::kDone) return ReplyToLook(pending.caller, InfoOf(*record));
  pending.record = *std::move(record);
  pending.revision = stored.revision;
  FindOwner find{pending.record.owner};
  SubmitLook(std::move(find), std::move(pending));
}

void Engine::LookAtOwner(Pending pending, const StoreAnswer& answer) {
  const bool idempotent = pending.record.repeat == Repeat::kIdempotent;
  if (answer.owner_is_alive || idempotent) {
    CallInfo info = InfoOf(pending.record);
    if (!answer.owner_is_alive) info.state = CallInfo::State::kInterrupted;
    return ReplyToLook(pending.caller, std::move(info));
  }
  End(&pending.record, ServerCrashed());
  ReplaceRecord replace{pending.id, pending.revision, Encode(pending.record)};
  SubmitLook(std::move(replace), std::move(pending));
}

void Engine::Sweep(const Times& now) {
  if (store_fails_ || killing_) return;
  Pending pending;
  pending.purpose = Pending::Purpose::kSweep;
  const std::optional<ScanRecords> scan = sweeper_.NextPage(now.steady_ms);
  if (!scan) return;
  Submit(*scan, std::move(pending));
}

void Engine::PageAnswered(const StoreAnswer& answer, const Times& now) {
  if (!answer.status.ok()) return sweeper_.PageFailed(now.steady_ms);
  Sweeper::Page page = sweeper_.TakePage(answer.records, now.steady_ms, now.wall_ms);
  // Operations that fail are repeated in the next round.
  for (StoreOperation& operation : page.operations) SubmitUntracked(std::move(operation));
  for (const StoredRecord& stored : page.suspects) {
    const absl::StatusOr<Record> record = DecodeRecord(stored.value);
    if (!record.ok() || requests_.count(stored.id) > 0) continue;
    Pending pending;
    pending.purpose = Pending::Purpose::kSuspect;
    pending.id = stored.id;
    pending.record = *record;
    pending.revision = stored.revision;
    Submit(FindOwner{record->owner}, std::move(pending));
  }
}

void Engine::SuspectAnswered(const Pending& pending, const StoreAnswer& answer) {
  if (!answer.status.ok() || answer.owner_is_alive) return;
  SubmitUntracked(Sweeper::MakeExpiration({pending.id, "", pending.revision}, pending.record));
}

}  // namespace lamppost::rpc
