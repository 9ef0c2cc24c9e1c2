#include "services/rpc/core/lookups.h"

#include <string>
#include <utility>

#include "absl/status/status.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/rpc/core/call_errors.h"
#include "services/rpc/core/function.h"

namespace lamppost::rpc {
namespace {

CallInfo InfoOf(const Record& record) {
  CallInfo info;
  info.state = record.state == Record::State::kDone ? CallInfo::State::kDone : CallInfo::State::kRunning;
  info.method = record.method;
  if (record.state == Record::State::kDone) info.outcome = record.outcome;
  return info;
}

}  // namespace

void Lookups::Look(CallerId caller, const RequestId& id) {
  const Request* const request = parts_.requests->Find(id);
  if (request != nullptr &&
      (request->phase == Request::Phase::kRunning || request->phase == Request::Phase::kStoring)) {
    CallInfo info;
    info.state = CallInfo::State::kRunning;  // Reported as running until the outcome is durable.
    info.method = request->input.method;
    info.progress = parts_.runs->ProgressOf(id);
    return Reply(caller, std::move(info));
  }
  if (parts_.store->fails()) return Reply(caller, StoreUnavailable());
  if (lookups_.size() >= parts_.options->requests_max) {
    return Reply(caller, Overloaded("too many GetCall requests are in progress"));
  }
  lookups_.emplace(caller, id);
  Read(caller);
}

void Lookups::Read(CallerId caller) {
  parts_.store->Submit(GetRecord{lookups_.at(caller)},
                       [this, caller](const StoreAnswer& answer, const Times& now) {
                         if (Accept(caller, answer)) Examine(caller, answer, now);
                       });
}

// Returns true if the lookup can continue with this answer. Otherwise it has ended, or starts again.
bool Lookups::Accept(CallerId caller, const StoreAnswer& answer) {
  if (!lookups_.contains(caller)) return false;
  if (!answer.status.ok()) {
    Reply(caller, absl::IsDataLoss(answer.status) ? answer.status : parts_.store->Refusal());
    return false;
  }
  if (parts_.store->Observe(answer)) return true;
  parts_.store->room().ok() ? Read(caller) : Reply(caller, parts_.store->room());
  return false;
}

// Continues with the record that a read, or the conflict of a write, has returned.
void Lookups::Examine(CallerId caller, const StoreAnswer& answer, const Times& now) {
  if (!answer.record) return ExplainMissingRecord(caller, answer, now);
  const absl::StatusOr<Record> record = DecodeRecord(answer.record->value);
  if (!record.ok()) return Reply(caller, record.status());
  if (record->state == Record::State::kExpired) {
    return Reply(caller, RequestIdExpired("its record has been deleted"));
  }
  if (record->state == Record::State::kDone) return Reply(caller, InfoOf(*record));
  parts_.store->Submit(FindOwner{record->owner},
                       [this, caller, record = *record, revision = answer.record->revision](
                           const StoreAnswer& found, const Times&) {
                         if (Accept(caller, found))
                           OwnerChecked(caller, record, revision, found.owner_is_alive);
                       });
}

void Lookups::ExplainMissingRecord(CallerId caller, const StoreAnswer& answer, const Times& now) {
  const RequestId& id = lookups_.at(caller);
  if (const Request* const request = parts_.requests->Find(id);
      request != nullptr && request->phase != Request::Phase::kVacant) {
    CallInfo info;
    info.method = request->input.method;
    return Reply(caller, std::move(info));
  }
  if (answer.verdict == StoreAnswer::Verdict::kExpired || parts_.sweeper->IsTooOld(id, now.wall_ms)) {
    return Reply(caller, RequestIdExpired("it is older than the retention time"));
  }
  Reply(caller, MakeError(absl::StatusCode::kNotFound, reasons::kRequestIdUnknown,
                          "the server has no record of this request id"));
}

void Lookups::OwnerChecked(CallerId caller, Record record, uint64_t revision, bool is_alive) {
  if (is_alive || record.repeat == Repeat::kIdempotent) {
    CallInfo info = InfoOf(record);
    if (!is_alive) info.state = CallInfo::State::kInterrupted;
    return Reply(caller, std::move(info));
  }
  SetOutcome(ServerCrashed(), parts_.store->NextTimestamp(), &record);
  parts_.store->Submit(ReplaceRecord{lookups_.at(caller), revision, Encode(record), record.owner},
                       [this, caller, record](const StoreAnswer& answer, const Times& now) {
                         const bool is_stored =
                             answer.status.ok() && answer.verdict == StoreAnswer::Verdict::kDone;
                         if (is_stored) parts_.counts->Ended(record.method, record.outcome);
                         if (!Accept(caller, answer)) return;
                         is_stored ? Reply(caller, InfoOf(record)) : Examine(caller, answer, now);
                       });
}

void Lookups::Reply(CallerId caller, absl::StatusOr<CallInfo> reply) {
  lookups_.erase(caller);
  parts_.output->look_replies.push_back({caller, std::move(reply)});
}

}  // namespace lamppost::rpc
