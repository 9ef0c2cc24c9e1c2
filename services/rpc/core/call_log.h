// Remembers the latest calls of one server for ListCalls. The log only informs people: no decision of the
// engine depends on it, and it is not stored. Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_RPC_CORE_CALL_LOG_H_
#define LAMPPOST_SERVICES_RPC_CORE_CALL_LOG_H_

#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <utility>

#include "absl/status/status.h"
#include "services/rpc/core/function.h"
#include "services/rpc/core/messages.h"
#include "services/rpc/core/record.h"

namespace lamppost::rpc {

// All attempts with the same request id, method and params.
struct LoggedCall {
  enum class State { kQueued, kRunning, kDone, kAborted };

  RequestId id;
  std::string id_text;
  std::string fingerprint;  // Of method and params.
  std::string method;
  std::string params;  // JSON; empty if it exceeds CallLog::kJsonBytesMax.
  State state = State::kQueued;
  uint64_t attempts = 0;
  uint64_t attempts_held = 0;  // Of them, those that an injected fault keeps from the engine at present.
  bool is_in_engine = false;   // If set, the engine is going to end the call.
  uint64_t received_unix_ms = 0;
  uint64_t ended_unix_ms = 0;  // For kDone and kAborted.
  std::optional<Progress> progress;
  std::optional<Outcome> outcome;  // For kDone, unless the result exceeds CallLog::kJsonBytesMax.
  absl::Status abort_reason;       // For kAborted.

  bool HasEnded() const { return state == State::kDone || state == State::kAborted; }
};

// Keeps all calls in progress, which the server limits, and the latest kEndedMax that have ended.
class CallLog {
 public:
  using Number = uint64_t;  // Counts the calls in the order of their first attempts, from 1.
  using Calls = std::map<Number, LoggedCall, std::greater<>>;

  static constexpr size_t kEndedMax = 1000;
  static constexpr size_t kJsonBytesMax = 4096;

  // Sets the time of the following events.
  void SetTime(uint64_t unix_ms) { unix_ms_ = unix_ms; }

  // Counts an attempt that has reached the engine, unless Held has counted it. An aborted call is in progress
  // again afterwards. params: their canonical text.
  Number Attempted(CallerId caller, const CallInput& input, const std::string& fingerprint,
                   const std::string& params);
  // Counts an attempt that an injected fault keeps from the engine. Attempted or TurnedAway must follow.
  void Held(CallerId caller, const CallInput& input);
  // Ends a held attempt, and aborts its call unless another attempt is in progress. Ignores other callers.
  void TurnedAway(CallerId caller, const absl::Status& reason);
  // These functions ignore calls that have ended.
  void Started(Number number);
  void Progressed(Number number, const Progress& progress);
  void Finished(Number number, const Outcome& outcome);
  void Aborted(Number number, const absl::Status& reason);

  // Newest first.
  const Calls& calls() const { return calls_; }

 private:
  Number Open(const CallInput& input, const std::string& fingerprint, const std::string& params);
  // Returns the call of a held attempt, or calls_.end().
  Calls::iterator Release(CallerId caller);
  LoggedCall* FindInProgress(Number number);
  LoggedCall* End(Number number, LoggedCall::State state);

  Calls calls_;
  std::map<std::pair<RequestId, std::string>, Number> numbers_;  // By request id and fingerprint.
  std::deque<Number> ended_;                                     // In the order of their ends.
  std::map<CallerId, Number> held_;
  Number next_number_ = 1;
  uint64_t unix_ms_ = 0;
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_CORE_CALL_LOG_H_
