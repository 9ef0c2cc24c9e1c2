#include "services/rpc/core/call_log.h"

#include <algorithm>

#include "services/rpc/core/json.h"
#include "services/rpc/core/record.h"

namespace lamppost::rpc {

CallLog::Number CallLog::Attempted(CallerId caller, const CallInput& input, const std::string& fingerprint,
                                   const std::string& params) {
  const bool is_counted = Release(caller) != calls_.end();
  const Number number = Open(input, fingerprint, params);
  LoggedCall& call = calls_.at(number);
  if (!is_counted) ++call.attempts;
  call.is_in_engine = !call.HasEnded();
  return number;
}

CallLog::Number CallLog::Adopted(const CallInput& input, const Record& record) {
  const Number number = Open(input, record.fingerprint, record.detached->params);
  LoggedCall& call = calls_.at(number);
  call.attempts = std::max<uint64_t>(call.attempts, 1);
  call.received_unix_ms = record.first_seen_ms;
  call.is_in_engine = !call.HasEnded();
  Queued(number);
  return number;
}

void CallLog::Held(CallerId caller, const CallInput& input) {
  const std::string params = CanonicalText(input.params);
  const Number number = Open(input, Fingerprint(input.method, params), params);
  LoggedCall& call = calls_.at(number);
  ++call.attempts;
  ++call.attempts_held;
  held_[caller] = number;
}

void CallLog::TurnedAway(CallerId caller, const absl::Status& reason) {
  const auto entry = Release(caller);
  if (entry == calls_.end()) return;
  const auto& [number, call] = *entry;
  if (call.attempts_held == 0 && !call.is_in_engine) Aborted(number, reason);
}

CallLog::Calls::iterator CallLog::Release(CallerId caller) {
  const auto held = held_.extract(caller);
  if (held.empty()) return calls_.end();
  // The log may have dropped the call, if another attempt ended it long ago.
  const auto entry = calls_.find(held.mapped());
  if (entry != calls_.end()) --entry->second.attempts_held;
  return entry;
}

CallLog::Number CallLog::Open(const CallInput& input, const std::string& fingerprint,
                              const std::string& params) {
  const auto [entry, is_new] = numbers_.try_emplace({input.id, fingerprint}, next_number_);
  const Number number = entry->second;
  LoggedCall& call = calls_[number];
  if (is_new) {
    ++next_number_;
    call.id = input.id;
    call.id_text = input.id_text;
    call.fingerprint = fingerprint;
    call.method = input.method;
    if (params.size() <= kJsonBytesMax) call.params = params;
    call.received_unix_ms = unix_ms_;
  }
  if (call.state == LoggedCall::State::kAborted) {
    call.state = LoggedCall::State::kQueued;
    ended_.erase(std::find(ended_.begin(), ended_.end(), number));
  }
  return number;
}

void CallLog::Queued(Number number) {
  if (LoggedCall* const call = FindInProgress(number)) call->state = LoggedCall::State::kQueued;
}

void CallLog::Started(Number number) {
  if (LoggedCall* const call = FindInProgress(number)) call->state = LoggedCall::State::kRunning;
}

void CallLog::Progressed(Number number, const Progress& progress) {
  if (LoggedCall* const call = FindInProgress(number)) call->progress = progress;
}

void CallLog::Finished(Number number, const Outcome& outcome) {
  LoggedCall* const call = End(number, LoggedCall::State::kDone);
  if (call != nullptr && outcome.result.size() <= kJsonBytesMax) call->outcome = outcome;
}

void CallLog::Aborted(Number number, const absl::Status& reason) {
  if (LoggedCall* const call = End(number, LoggedCall::State::kAborted)) call->abort_reason = reason;
}

void CallLog::Remove(Number number) {
  const LoggedCall* const call = FindInProgress(number);
  if (call == nullptr) return;
  numbers_.erase({call->id, call->fingerprint});
  calls_.erase(number);
}

LoggedCall* CallLog::FindInProgress(Number number) {
  const auto entry = calls_.find(number);
  return entry == calls_.end() || entry->second.HasEnded() ? nullptr : &entry->second;
}

LoggedCall* CallLog::End(Number number, LoggedCall::State state) {
  LoggedCall* const call = FindInProgress(number);
  if (call == nullptr) return nullptr;
  call->state = state;
  call->is_in_engine = false;
  call->ended_unix_ms = unix_ms_;
  ended_.push_back(number);
  if (ended_.size() > kEndedMax) {
    const auto oldest = calls_.extract(ended_.front());
    numbers_.erase({oldest.mapped().id, oldest.mapped().fingerprint});
    ended_.pop_front();
  }
  return call;
}

}  // namespace lamppost::rpc
