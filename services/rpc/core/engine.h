// The at-most-once logic of function calls, as a state machine.
//
// Inputs: calls, cancellations, answers of the store, events of runs, and time. Outputs: store operations,
// runs to start and to kill, and replies. The driver (services/rpc/server/driver) executes them; the
// simulator (tests/rpc_sim) runs the same code. Pure: no threads, clock, files or randomness.
//
// The steps of a call:
//
//   concurrency slot → CreateRecord, durable → run → ReplaceRecord with the outcome, durable → reply
//
// A second call with the same id joins the first one on this server. On another server, the second call finds
// the record and waits while the record's owner is alive. If the owner is dead, the outcome becomes
// "unknown", or, if the function is idempotent, a compare-and-swap takes the record over and the function
// runs again. Nothing else starts a run, so a function that is not idempotent starts at most once. The rules
// for keeping and deleting records follow RIFL (C. Lee et al., "Implementing Linearizability at Large Scale
// and Low Latency", SOSP 2015).
//
// Not thread-safe. Every input may add to the output. Take it after one input or several.
#ifndef LAMPPOST_SERVICES_RPC_CORE_ENGINE_H_
#define LAMPPOST_SERVICES_RPC_CORE_ENGINE_H_

#include <cstddef>
#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/string_view.h"
#include "services/clock/clock.h"
#include "services/common/error.h"
#include "services/rpc/core/call_log.h"
#include "services/rpc/core/function.h"
#include "services/rpc/core/request_id.h"
#include "services/rpc/core/request_store.h"
#include "services/rpc/core/sweeper.h"

namespace lamppost::rpc {

// Statistics of an engine since its start. Pure; a plain value, not thread-safe.
class EngineCounts {
 public:
  struct Function {
    uint64_t started = 0;
    uint64_t results = 0;
    uint64_t errors = 0;    // Failures reported by the function.
    uint64_t unknowns = 0;  // Unknown outcomes that this server has recorded.
    uint64_t run_ms = 0;    // Total duration of completed runs.
  };

  // Functions come and go with their manifests. Beyond this number of names, the rest counts as "other".
  static constexpr size_t kFunctionsMax = 1000;

  void Started(const std::string& function) { ++Of(function)->started; }
  void Ended(const std::string& function, const Outcome& outcome) {
    Function* const counts = Of(function);
    counts->run_ms += outcome.elapsed_ms;
    switch (outcome.kind) {
      case Outcome::Kind::kResult:
        ++counts->results;
        return;
      case Outcome::Kind::kError:
        ++counts->errors;
        return;
      case Outcome::Kind::kUnknown:
        ++counts->unknowns;
        return;
    }
  }

  const std::map<std::string, Function>& functions() const { return functions_; }

  uint64_t joined = 0;       // Calls that joined a request in progress on this server.
  uint64_t found = 0;        // Calls with an id that was already recorded, here or on another server.
  uint64_t replayed = 0;     // Answers marked as replayed.
  uint64_t interrupted = 0;  // Idempotent runs that a shutdown has interrupted. A retry repeats them.

 private:
  Function* Of(const std::string& function) {
    const auto it = functions_.find(function);
    if (it != functions_.end()) return &it->second;
    return &functions_[functions_.size() < kFunctionsMax ? function : "other"];
  }

  std::map<std::string, Function> functions_;
};

// Present load and its limits.
struct EngineLoad {
  size_t requests = 0;  // In progress.
  size_t requests_max = 0;
  uint64_t params_bytes = 0;
  uint64_t params_bytes_max = 0;
  size_t records = 0;  // Stored records, as of the sweeper's latest round plus newer ones.
  size_t records_max = 0;
  size_t marks = 0;  // Marks of expired ids without a creation time.
  size_t marks_max = 0;
};

// The present time on two clocks: a monotonic one for waiting, and Unix time for the age of ids.
struct Times {
  uint64_t steady_ms = 0;
  uint64_t wall_ms = 0;
};

struct EngineOptions {
  Origin origin;                                   // The origin in timestamps of starts and ends.
  size_t requests_max = 10'000;                    // Concurrent requests.
  size_t callers_per_request_max = 64;             // Callers of one request.
  uint64_t params_bytes_max = uint64_t{64} << 20;  // Of all requests in progress.
  size_t result_bytes_max = size_t{4} << 20;       // For all functions; the store's limit.
  uint64_t owner_poll_ms = 50;                     // The first interval for checking a run on another server
  uint64_t owner_poll_max_ms = 500;                // and the longest interval.
  uint64_t store_retry_ms = 100;                   // Delay after an error of the store.
  uint64_t store_retry_max_ms = 2000;
  SweeperOptions sweeper;
};

// Chosen by the driver, once for each waiting call.
using CallerId = uint64_t;

struct CallInput {
  RequestId id;
  std::string method;
  Json params;          // Normalised.
  std::string id_text;  // CanonicalRequestId, for the function.
};

enum class Replay { kFirst, kReplayed };

struct CallReply {
  Outcome outcome;
  Replay replay = Replay::kFirst;
};

// The answer to Look.
struct CallInfo {
  enum class State { kQueued, kRunning, kDone, kInterrupted };

  State state = State::kQueued;
  std::string method;
  std::optional<Outcome> outcome;
  std::optional<Progress> progress;
};

struct EngineOutput {
  struct Start {
    Registry::FunctionPtr function;
    RunRequest request;
  };
  struct Kill {
    Registry::FunctionPtr function;
    RunId run = 0;
  };
  struct Reply {
    CallerId caller = 0;
    absl::StatusOr<CallReply> reply;
  };
  struct LookReply {
    CallerId caller = 0;
    absl::StatusOr<CallInfo> reply;
  };
  struct ProgressUpdate {
    CallerId caller = 0;
    Progress progress;
  };

  std::vector<NumberedOperation> operations;
  std::vector<Start> starts;
  std::vector<Kill> kills;
  std::vector<Reply> replies;
  std::vector<LookReply> look_replies;
  std::vector<ProgressUpdate> progress_updates;
};

class Engine {
 public:
  // The clock must outlive the engine, which reserves counters itself through the store. `owner` is
  // RequestStore::owner(). All registries contain valid functions only.
  Engine(EngineOptions options, LamportClock* clock, std::string owner,
         std::shared_ptr<const Registry> registry);
  ~Engine();
  Engine(const Engine&) = delete;
  Engine& operator=(const Engine&) = delete;

  // Handles a call. The caller gets exactly one reply, unless Leave comes first. Errors:
  //   INVALID_ARGUMENT     REQUEST_ID_REUSED, PARAMS_INVALID
  //   NOT_FOUND            FUNCTION_UNKNOWN, FUNCTION_UNUSABLE
  //   OUT_OF_RANGE         REQUEST_ID_FROM_THE_FUTURE: created too far ahead of this clock
  //   FAILED_PRECONDITION  REQUEST_ID_EXPIRED: older than the retention time
  //   RESOURCE_EXHAUSTED   FUNCTION_BUSY, OVERLOADED, REQUEST_STORE_FULL: nothing has run
  //   UNAVAILABLE          SHUTTING_DOWN, REQUEST_STORE_UNAVAILABLE: nothing has run;
  //                        RUN_INTERRUPTED: by KillAll; the function is idempotent, a retry runs it again
  //   DATA_LOSS            DATA_CORRUPT: the record is unreadable
  void Call(CallerId caller, CallInput input, const Times& now);
  // Returns the state of a request id in one LookReply. Errors: NOT_FOUND (REQUEST_ID_UNKNOWN), and as above
  // REQUEST_ID_EXPIRED, REQUEST_STORE_UNAVAILABLE, DATA_CORRUPT.
  void Look(CallerId caller, const RequestId& id, const Times& now);
  // The caller has disconnected and gets no reply.
  void Leave(CallerId caller, const Times& now);

  void StoreAnswered(StoreAnswer answer, const Times& now);
  void Progressed(RunId run, Progress progress, const Times& now);
  void Finished(RunId run, RunResult result, const Times& now);
  // Processes timers. Call it at NextTickMs or shortly after.
  void Tick(const Times& now);
  // On the clock of Times::steady_ms.
  uint64_t NextTickMs() const;

  // Runs in progress are not affected.
  void SetRegistry(std::shared_ptr<const Registry> registry) { registry_ = std::move(registry); }
  const std::shared_ptr<const Registry>& registry() const { return registry_; }
  // Applies to records created from now on.
  void SetOwner(std::string owner) { owner_ = std::move(owner); }
  // Makes sure that the clock can soon observe this counter (LamportClock::Observe).
  void Reserve(uint64_t counter);

  // Rejects new calls. Runs continue.
  void Drain() { draining_ = true; }
  // Kills all runs. Idempotent ones are left for a retry after the next start; the outcome of the others
  // becomes unknown (SHUT_DOWN). Call Drain first. The engine is idle once the resulting outputs have been
  // executed.
  void KillAll(const Times& now);
  // True if there are no callers, no runs and no pending store operations.
  bool IsIdle() const;

  // The number of runs of the function, or of calls that wait for a slot.
  size_t Running(absl::string_view function) const;
  size_t Waiting(absl::string_view function) const;

  const EngineCounts& counts() const { return counts_; }
  const CallLog& call_log() const { return call_log_; }
  EngineLoad load() const;

  EngineOutput TakeOutput();

 private:
  struct Request;
  // The purpose of a store operation in progress.
  struct Pending {
    enum class Purpose { kRequest, kLook, kSweep, kUnfinished, kReserve, kUntracked };

    Purpose purpose = Purpose::kRequest;
    RequestId id;              // For kRequest, kLook and kUnfinished.
    CallerId caller = 0;       // For kLook; 0 once the caller has left.
    Record record;             // For kLook and kUnfinished: the record that was found
    uint64_t revision = 0;     // and its revision.
    uint64_t clock_limit = 0;  // For kReserve.
    StoreOperation operation;  // For kRequest: repeated if the store fails.
  };

  // Calls (engine.cc).
  absl::Status CheckAge(const CallInput& input, const Times& now) const;
  absl::Status CheckNewCall(const CallInput& input, const Function* function) const;
  void Join(Request* request, CallerId caller, const CallInput& input);
  void Admit(Request* request, const Times& now);
  void ReplyWithOutcome(Request* request);
  void Reject(Request* request, const absl::Status& status);
  void Erase(Request* request);
  void ReplyTo(CallerId caller, absl::StatusOr<CallReply> reply);

  // Records (engine_store.cc).
  uint64_t Submit(StoreOperation operation, Pending pending);
  void SubmitUntracked(StoreOperation operation);
  void SubmitFor(Request* request, StoreOperation operation);
  void AdmitUnrecorded(Request* request, const Times& now);
  void RetryLater(Request* request, StoreOperation operation, const Times& now);
  void RequestAnswered(Request* request, const StoreAnswer& answer, const Times& now);
  void RecordFound(Request* request, const StoredRecord& stored, const Times& now);
  void OwnerChecked(Request* request, bool is_alive, const Times& now);
  void RecordingAnswered(Request* request, const StoreAnswer& answer, const Times& now);
  void StoringAnswered(Request* request, const StoreAnswer& answer, const Times& now);
  void ReplyStored(Request* request);
  void RejectDamaged(Request* request, const absl::Status& status, const Times& now);
  bool ObserveRecord(const StoreAnswer& answer);
  void NoteStoreHealth(const absl::Status& status, const Times& now);
  void ReserveIfLow();

  // Look, and expiry of old records (engine_store.cc).
  void SubmitLook(StoreOperation operation, Pending pending);
  void LookAnswered(Pending pending, const StoreAnswer& answer, const Times& now);
  void LookAtRecord(Pending pending, const StoredRecord& stored);
  void LookAtOwner(Pending pending, const StoreAnswer& answer);
  void ReplyToLook(CallerId caller, absl::StatusOr<CallInfo> reply);
  void Sweep(const Times& now);
  void PageAnswered(const StoreAnswer& answer, const Times& now);
  void ExpireIfOwnerIsDead(const Pending& pending, const StoreAnswer& answer);

  // Runs (engine.cc).
  void AwaitSlot(Request* request, const Times& now);
  void BeginRecording(Request* request, const Times& now);
  void StartRun(Request* request, uint64_t revision, const Times& now);
  void ReleaseSlot(Request* request);
  void AdmitWaiting(const Times& now);
  Outcome OutcomeOf(Request* request, RunResult result, const Times& now);
  void StoreOutcome(Request* request, Outcome outcome);
  void SetOutcome(Record* record, Outcome outcome);
  void Kill(Request* request, absl::string_view reason);
  void HandleTimer(Request* request, const Times& now);
  void SetTimer(Request* request, uint64_t steady_ms);
  void SetRunTimer(Request* request);
  void ClearTimer(Request* request);
  Timestamp NextTimestamp();

  const EngineOptions options_;
  LamportClock* const clock_;
  std::string owner_;
  std::shared_ptr<const Registry> registry_;
  ConcurrencyLimiter limiter_;
  Sweeper sweeper_;

  std::map<RequestId, std::unique_ptr<Request>> requests_;
  std::map<CallerId, RequestId> callers_;  // The request that each caller waits for.
  std::map<CallerId, uint64_t> lookups_;   // The operation that each Look waits for.
  std::map<RunId, Request*> runs_;
  std::map<uint64_t, Pending> pending_;  // Operations in progress, by number.
  std::set<std::pair<uint64_t, RequestId>> timers_;
  std::set<std::string> freed_functions_;  // Functions with a newly freed slot.
  EngineCounts counts_;
  CallLog call_log_;
  uint64_t params_bytes_ = 0;
  uint64_t next_operation_number_ = 1;
  RunId next_run_ = 1;
  uint64_t wanted_clock_limit_ = 0;  // The requested clock limit; 0: the default.
  bool reserving_ = false;
  bool store_fails_ = false;        // According to the store's latest answer.
  uint64_t store_probe_at_ms_ = 0;  // While the store fails: when to try again.
  bool draining_ = false;
  bool killing_ = false;
  EngineOutput output_;
};

// The errors with which the engine and its driver reject calls, and those for unknown outcomes.

inline constexpr int64_t kRefusalRetryDelayMs = 500;

inline absl::Status ShuttingDown() {
  return MakeRetryableError(absl::StatusCode::kUnavailable, "SHUTTING_DOWN", "the server is shutting down",
                            kRefusalRetryDelayMs);
}

// Unlike the others, this error implies that the function may have run.
inline absl::Status RunInterrupted() {
  return MakeRetryableError(absl::StatusCode::kUnavailable, "RUN_INTERRUPTED",
                            "the server is shutting down and has interrupted the run; a retry runs it again",
                            kRefusalRetryDelayMs);
}

inline absl::Status Overloaded(absl::string_view message) {
  return MakeRetryableError(absl::StatusCode::kResourceExhausted, "OVERLOADED", message,
                            kRefusalRetryDelayMs);
}

inline absl::Status RequestIdExpired(absl::string_view why) {
  return MakeError(absl::StatusCode::kFailedPrecondition, "REQUEST_ID_EXPIRED",
                   absl::StrCat("the request id has expired: ", why));
}

// Unlike the error for an expired id, this error does not promise that nothing has run.
inline absl::Status OutcomeLost() {
  return MakeError(
      absl::StatusCode::kUnavailable, "STORAGE_FAILED",
      "the function has run, but its record was removed in the meantime, so its outcome cannot be stored");
}

// Only for the call log, since no caller is left to receive it.
inline absl::Status AllCallersLeft() {
  return MakeError(absl::StatusCode::kCancelled, "CANCELLED",
                   "all callers left before a run began on this server");
}

inline absl::Status RequestIdReused() {
  return MakeError(absl::StatusCode::kInvalidArgument, "REQUEST_ID_REUSED",
                   "the request id was used with another method or other params; choose a new one");
}

inline absl::Status StoreUnavailable() {
  return MakeRetryableError(absl::StatusCode::kUnavailable, "REQUEST_STORE_UNAVAILABLE",
                            "the request store cannot be reached", kRefusalRetryDelayMs);
}

inline Outcome UnknownOutcome(absl::string_view reason, absl::string_view message) {
  Outcome outcome;
  outcome.kind = Outcome::Kind::kUnknown;
  outcome.error.reason = std::string(reason);
  outcome.error.message = std::string(message);
  return outcome;
}

inline constexpr char kServerCrashed[] = "SERVER_CRASHED";
inline constexpr char kShutDown[] = "SHUT_DOWN";

inline Outcome ServerCrashed() {
  return UnknownOutcome(kServerCrashed,
                        "the server stopped during the run; the function may or may not have finished");
}

// A request in progress. Only for the engine's own files.

struct Engine::Request {
  enum class Phase {
    kLooking,           // Looking for a record, because none can be created at present.
    kWaiting,           // Waiting for a concurrency slot.
    kRecording,         // Has a slot. The record is being stored.
    kRunning,           // Has a slot.
    kStoring,           // The outcome is being stored.
    kRunningElsewhere,  // Another server owns the run. Either its owner is being looked up, or a timer is
                        // running.
  };

  CallInput input;
  size_t params_bytes = 0;
  CallLog::Number log_number = 0;
  std::string fingerprint;
  Registry::FunctionPtr function;  // Null if there is no such function.
  absl::Status rejection;          // kLooking: the reply if there is no record.

  Phase phase = Phase::kLooking;
  std::vector<CallerId> callers;
  CallerId first_caller = 0;  // The caller that caused the run; 0: none.

  uint64_t operation = 0;                        // In progress; 0: none.
  bool checking_owner = false;                   // kRunningElsewhere: the operation looks up the owner.
  uint64_t poll_ms = 0;                          // kRunningElsewhere: the latest interval.
  std::optional<StoreOperation> next_operation;  // At timer_ms, after an error of the store.
  uint64_t backoff_ms = 0;
  uint64_t timer_ms = 0;  // Its entry in timers_; 0: none.

  Record record;          // As stored, or as being stored.
  uint64_t revision = 0;  // Of the stored record; 0: there is none.

  RunId run = 0;
  uint64_t started_ms = 0;                // Of the run, on the steady clock.
  std::optional<uint64_t> abandon_at_ms;  // Without callers: when the run is killed.
  std::string kill_reason;                // Set once the run has been killed.
  std::optional<Progress> progress;

  const RequestId& id() const { return input.id; }
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_CORE_ENGINE_H_
