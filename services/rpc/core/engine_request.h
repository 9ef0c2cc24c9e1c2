// A request in progress. Only for the engine's own files.
#ifndef LAMPPOST_SERVICES_RPC_CORE_ENGINE_REQUEST_H_
#define LAMPPOST_SERVICES_RPC_CORE_ENGINE_REQUEST_H_

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "services/rpc/core/call_log.h"
#include "services/rpc/core/concurrency_limiter.h"
#include "services/rpc/core/engine.h"
#include "services/rpc/core/function.h"
#include "services/rpc/core/messages.h"
#include "services/rpc/core/record.h"
#include "services/rpc/core/registry.h"
#include "services/rpc/core/request_id.h"
#include "services/rpc/core/request_store.h"

namespace lamppost::rpc {

struct Engine::Request {
  enum class Phase {
    kLooking,           // Looking for a record, because none can be created at present.
    kWaiting,           // Waiting for a concurrency slot.
    kRecording,         // Has a slot. The record is being stored.
    kRunning,           // Has a slot.
    kStoring,           // The outcome is being stored.
    kRunningElsewhere,  // Another server owns the run. The engine checks that server, or waits for a timer.
    kReturning,         // The run has not started. The record is being deleted, and then read again.
    kVacant,            // Has no callers. Only keeps its place in the queue, until its timer.
  };

  CallInput input;
  size_t params_bytes = 0;
  CallLog::Number log_number = 0;
  std::string fingerprint;
  Registry::FunctionPtr function;  // Null if there is no such function.
  absl::Status rejection;          // kLooking: the reply if there is no record.

  Phase phase = Phase::kLooking;
  ConcurrencyLimiter::Place place = 0;  // From its first arrival. Also valid outside of the queue.
  std::vector<CallerId> callers;
  CallerId first_caller = 0;  // The caller that caused the run; 0: none.

  uint64_t operation = 0;                        // In progress; 0: none.
  bool checking_owner = false;                   // kRunningElsewhere: the operation looks up the owner.
  uint64_t poll_ms = 0;                          // kRunningElsewhere: the latest interval.
  std::optional<StoreOperation> next_operation;  // Submitted at timer_ms: a retry or a poll.
  uint64_t backoff_ms = 0;
  std::optional<uint64_t> failing_since_ms;  // The first error of the operation.
  absl::Status refusal;                      // Set once callers have been told that nothing has run.
  uint64_t timer_ms = 0;                     // Its entry in timers_; 0: none.

  Record record;                      // As stored, or as being stored.
  uint64_t revision = 0;              // Of the stored record; 0: there is none.
  bool has_taken_over = false;        // The record comes from an interrupted run.
  bool recording_has_failed = false;  // The failed operation may still reach the store.
  absl::Status not_started;           // kReturning: the reply once the record is gone.

  RunId run = 0;
  uint64_t started_ms = 0;                // Of the run, on the steady clock.
  std::optional<uint64_t> abandon_at_ms;  // Without callers: when the run is killed.
  std::string kill_reason;                // Set once the run has been killed.
  std::optional<Progress> progress;
  std::optional<RunReport> report;  // From the start of the run until it is in the output.

  const RequestId& id() const { return input.id; }
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_CORE_ENGINE_REQUEST_H_
