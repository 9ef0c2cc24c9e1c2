#include "services/rpc/core/call_log.h"

#include <algorithm>

#include "services/rpc/core/record.h"

namespace lamppost::rpc {

CallLog::Number CallLog::Attempted(const RequestId& id, const std::string& id_text,
                                   const std::string& fingerprint, const std::string& method,
                                   const std::string& params) {
  const auto [entry, is_new] = numbers_.try_emplace({id, fingerprint}, next_number_);
  const Number number = entry->second;
  LoggedCall& call = calls_[number];
  if (is_new) {
    ++next_number_;
    call.id = id;
    call.id_text = id_text;
    call.fingerprint = fingerprint;
    call.method = method;
    if (params.size() <= kJsonBytesMax) call.params = params;
    call.received_unix_ms = unix_ms_;
  }
  if (call.state == LoggedCall::State::kAborted) {
    call.state = LoggedCall::State::kQueued;
    ended_.erase(std::find(ended_.begin(), ended_.end(), number));
  }
  ++call.attempts;
  return number;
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

LoggedCall* CallLog::FindInProgress(Number number) {
  const auto entry = calls_.find(number);
  return entry == calls_.end() || entry->second.HasEnded() ? nullptr : &entry->second;
}

LoggedCall* CallLog::End(Number number, LoggedCall::State state) {
  LoggedCall* const call = FindInProgress(number);
  if (call == nullptr) return nullptr;
  call->state = state;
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
