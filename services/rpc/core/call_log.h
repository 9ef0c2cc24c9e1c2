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
  std::string fingerprint;  // A hash of method and params; see Fingerprint.
  std::string method;
  std::string params;  // JSON; empty if it exceeds CallLog::kJsonBytesMax.
  State state = State::kQueued;
  uint64_t attempts = 0;
  uint64_t attempts_held = 0;  // How many of the attempts an injected fault is delaying right now.
  bool is_in_engine = false;   // An attempt has reached the engine, which will finish or abort the call.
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
  using Number = uint64_t;  // Calls are numbered from 1, in the order of their first attempts.
  using Calls = std::map<Number, LoggedCall, std::greater<>>;

  static constexpr size_t kEndedMax = 1000;
  static constexpr size_t kJsonBytesMax = 4096;

  // Sets the time of the following events.
  void SetTime(uint64_t unix_ms) { unix_ms_ = unix_ms; }

  // Records that an attempt has reached the engine, and returns the number of its call. An attempt that Held
  // has counted is not counted again. If the call was aborted, it is in progress again. `params` is the
  // CanonicalText of the params.
  Number Attempted(CallerId caller, const CallInput& input, const std::string& fingerprint,
                   const std::string& params);
  // Adds a detached call that an earlier server has received, and returns its number.
  Number Adopted(const CallInput& input, const Record& record);
  // Counts an attempt that an injected fault delays before it reaches the engine (a "held" attempt).
  // Attempted or TurnedAway must follow for the same caller.
  void Held(CallerId caller, const CallInput& input);
  // Records that a held attempt was rejected without reaching the engine. Aborts its call unless another
  // attempt is in progress. Does nothing if `caller` has no held attempt.
  void TurnedAway(CallerId caller, const absl::Status& reason);
  // These functions ignore calls that have ended.
  void Queued(Number number);
  void Started(Number number);
  void Progressed(Number number, const Progress& progress);
  void Finished(Number number, const Outcome& outcome);
  void Aborted(Number number, const absl::Status& reason);
  // Removes a call that continues on another server.
  void Remove(Number number);

  // Newest first.
  const Calls& calls() const { return calls_; }

 private:
  Number Open(const CallInput& input, const std::string& fingerprint, const std::string& params);
  // Stops counting the caller's attempt as held, and returns its call. Returns calls_.end() if there is none.
  Calls::iterator Release(CallerId caller);
  LoggedCall* FindInProgress(Number number);
  LoggedCall* End(Number number, LoggedCall::State state);

  Calls calls_;
  std::map<std::pair<RequestId, std::string>, Number> numbers_;  // By request id and fingerprint.
  std::deque<Number> ended_;                                     // The calls that have ended, oldest first.
  std::map<CallerId, Number> held_;
  Number next_number_ = 1;
  uint64_t unix_ms_ = 0;
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_CORE_CALL_LOG_H_
