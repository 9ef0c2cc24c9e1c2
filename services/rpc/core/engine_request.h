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
    kLooking,           // Reading the record, because the call has no slot yet or may not start a run.
    kWaiting,           // Waiting for a concurrency slot.
    kRecording,         // Has a slot. The record is being stored.
    kRunning,           // Has a slot.
    kStoring,           // The outcome is being stored.
    kRunningElsewhere,  // Another server owns the run. The engine polls the record and its owner.
    kReturning,         // The run has not started. The record is being deleted, and then read again.
    kVacant,  // Has no callers. Only keeps its place in the queue for a retry, until its timer fires.
  };

  CallInput input;
  size_t params_bytes = 0;
  CallLog::Number log_number = 0;
  std::string fingerprint;
  Registry::FunctionPtr function;  // Null if there is no such function.
  absl::Status rejection;          // If not OK, the call may not start a run, and gets this error instead.

  Phase phase = Phase::kLooking;
  // Assigned at the first arrival, and kept even while the request is not queued.
  ConcurrencyLimiter::Place place = 0;
  std::vector<CallerId> callers;
  CallerId first_caller = 0;  // The caller that caused the run; 0: none.

  uint64_t operation = 0;                        // The number of the pending store operation, or 0.
  bool checking_owner = false;                   // kRunningElsewhere: the pending operation is FindOwner.
  uint64_t poll_ms = 0;                          // kRunningElsewhere: the current polling interval.
  std::optional<StoreOperation> next_operation;  // Submitted at timer_ms: a retry or a poll.
  uint64_t backoff_ms = 0;
  std::optional<uint64_t> failing_since_ms;  // When the current store operation first failed.
  absl::Status refusal;   // The store error with which callers were told that nothing has run, or OK.
  uint64_t timer_ms = 0;  // When the request's entry in timers_ is due, or 0 if it has none.

  Record record;                      // As stored, or as being stored.
  uint64_t revision = 0;              // The revision of the stored record, or 0 if there is none.
  bool has_taken_over = false;        // This server took the record over from a dead owner.
  bool recording_has_failed = false;  // A write of the record has failed, but may still take effect later.
  absl::Status not_started;           // kReturning: the reply once the record is gone.

  RunId run = 0;
  uint64_t started_ms = 0;                // When the run started, on the steady clock.
  std::optional<uint64_t> abandon_at_ms;  // When to kill the run, because it has no callers.
  std::string kill_reason;                // Set once the run has been killed.
  std::optional<Progress> progress;
  std::optional<RunReport> report;  // Set from the start of the run until ReportRun outputs it.

  const RequestId& id() const { return input.id; }
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_CORE_ENGINE_REQUEST_H_
