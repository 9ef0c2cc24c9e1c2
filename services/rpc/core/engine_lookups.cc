// The engine's lookups: the implementation of Look, and the expiry of the old records that the sweeper finds.
#include <optional>
#include <string>
#include <utility>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/rpc/core/call_errors.h"
#include "services/rpc/core/engine.h"
#include "services/rpc/core/engine_request.h"
#include "services/rpc/core/function.h"
#include "services/rpc/core/messages.h"
#include "services/rpc/core/record.h"
#include "services/rpc/core/request_id.h"
#include "services/rpc/core/request_store.h"
#include "services/rpc/core/sweeper.h"

namespace lamppost::rpc {
namespace {

CallInfo InfoOf(const Record& record) {
  CallInfo info;
  info.state = record.state == Record::State::kDone ? CallInfo::State::kDone : CallInfo::State::kRunning;
  info.method = record.method;
  if (record.state == Record::State::kDone) info.outcome = record.outcome;
  return info;
}

CallInfo QueuedInfo(absl::string_view method) {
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
    info.state = CallInfo::State::kRunning;  // Reported as running until the outcome is durable.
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

// A lookup takes up to three store operations. The fields of `pending` tell which one has completed:
//
// | revision | record  | operation     | next step                                                   |
// | 0        |         | GetRecord     | LookAtRecord, or explain why there is no record             |
// | set      | running | FindOwner     | LookAtOwner                                                 |
// | set      | done    | ReplaceRecord | reply with "unknown"; after a conflict, as in the first row |
void Engine::LookAnswered(Pending pending, const StoreAnswer& answer, const Times& now) {
  const bool stored = answer.status.ok() && answer.verdict == StoreAnswer::Verdict::kDone &&
                      pending.revision != 0 && pending.record.state == Record::State::kDone;
  if (stored) counts_.Ended(pending.record.method, pending.record.outcome);
  if (pending.caller == 0) return;
  if (absl::IsDataLoss(answer.status)) return ReplyToLook(pending.caller, answer.status);
  if (!answer.status.ok()) return ReplyToLook(pending.caller, StoreRefusal());
  if (pending.revision != 0 && pending.record.state == Record::State::kRunning) {
    return LookAtOwner(std::move(pending), answer);
  }
  if (stored) return ReplyToLook(pending.caller, InfoOf(pending.record));
  if (answer.record) return LookAtRecord(std::move(pending), *answer.record);
  if (const auto it = requests_.find(pending.id);
      it != requests_.end() && it->second->phase != Request::Phase::kVacant) {
    return ReplyToLook(pending.caller, QueuedInfo(it->second->input.method));
  }
  if (answer.verdict == StoreAnswer::Verdict::kExpired || sweeper_.IsTooOld(pending.id, now.wall_ms)) {
    return ReplyToLook(pending.caller, RequestIdExpired("it is older than the retention time"));
  }
  ReplyToLook(pending.caller, MakeError(absl::StatusCode::kNotFound, reasons::kRequestIdUnknown,
                                        "the server has no record of this request id"));
}

void Engine::LookAtRecord(Pending pending, const StoredRecord& stored) {
  absl::StatusOr<Record> record = DecodeRecord(stored.value);
  if (!record.ok()) return ReplyToLook(pending.caller, record.status());
  if (record->state == Record::State::kExpired) {
    return ReplyToLook(pending.caller, RequestIdExpired("its record has been deleted"));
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
  SetOutcome(&pending.record, ServerCrashed());
  ReplaceRecord replace{pending.id, pending.revision, Encode(pending.record), pending.record.owner};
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
  // Failed operations are not retried here. The sweeper's next scan finds the same records again.
  for (StoreOperation& operation : page.operations) SubmitUntracked(std::move(operation));
  for (const StoredRecord& stored : page.running) EndIfStray(stored);
  for (const StoredRecord& stored : page.unfinished) {
    const absl::StatusOr<Record> record = DecodeRecord(stored.value);
    if (!record.ok() || requests_.count(stored.id) > 0) continue;
    Pending pending;
    pending.purpose = Pending::Purpose::kUnfinished;
    pending.id = stored.id;
    pending.record = *record;
    pending.revision = stored.revision;
    Submit(FindOwner{record->owner}, std::move(pending));
  }
}

// Gives a stray record the outcome "unknown". A record becomes stray if this server's CreateRecord or
// takeover times out, but takes effect later, after the engine has dropped the request. The record then names
// a live owner that runs nothing, so other servers would wait for it forever. If the sweeper has merely read
// an outdated version of the record, the compare-and-swap fails.
void Engine::EndIfStray(const StoredRecord& stored) {
  if (killing_ || requests_.contains(stored.id)) return;
  absl::StatusOr<Record> record = DecodeRecord(stored.value);
  if (!record.ok() || record->owner != owner_) return;
  SetOutcome(&*record, StrayRecordOutcome());
  SubmitUntracked(ReplaceRecord{stored.id, stored.revision, Encode(*record)});
}

void Engine::ExpireIfOwnerIsDead(const Pending& pending, const StoreAnswer& answer) {
  if (!answer.status.ok() || answer.owner_is_alive) return;
  SubmitUntracked(Sweeper::MakeExpiration({pending.id, "", pending.revision}, pending.record));
}

}  // namespace lamppost::rpc
