// The at-most-once logic of function calls, as a state machine.
//
// Inputs: calls, cancellations, responses of the store, events of runs, and time. Outputs: store operations,
// runs to start and to kill, and replies. The driver (services/rpc/server/driver) executes the outputs; the
// simulator (tests/rpc_sim) runs the same engine. Pure: no threads, clock, files or randomness.
//
// Terms:
// - A caller is one waiting RPC. A request is the engine's state for one request id, shared by all its
//   callers.
// - A run is one execution of a function. It occupies one of the function's concurrency slots.
// - A record is the entry for a request id in the request store. Its owner is the server process that runs
//   the call.
// - A request id is spent once it has a record. If the run never starts, the engine can return the id: it
//   deletes the record, so that a retry may run the function.
// - A place is a call's position in the queue for slots. It is kept briefly for a retry if all callers leave.
//
// The steps of a call:
//
//   concurrency slot → CreateRecord, durable → run → ReplaceRecord with the outcome, durable → reply
//
// A second call with the same id joins the first one on this server. On another server, the second call finds
// the record and waits while the record's owner is alive. If the owner is dead, the outcome becomes
// "unknown", or, if the function is idempotent, a compare-and-swap takes the record over and the function
// runs again. Both changes take effect only if the owner is still dead, because a server that has merely lost
// contact with the store can return. Nothing else starts a run, so a function that is not idempotent starts
// at most once. The records follow RIFL (C. Lee et al., "Implementing Linearizability at Large Scale and Low
// Latency", SOSP 2015).
//
// Calls get their slots in the order of their first arrival (engine_queue.cc). EndUnstartedRun decides
// whether the id of a run that did not start is returned.
//
// Not thread-safe. Every input may add to the output, which the driver may take after one input or several.
#ifndef LAMPPOST_SERVICES_RPC_CORE_ENGINE_H_
#define LAMPPOST_SERVICES_RPC_CORE_ENGINE_H_

#include <cstddef>
#include <cstdint>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <utility>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/clock/clock.h"
#include "services/rpc/core/call_log.h"
#include "services/rpc/core/concurrency_limiter.h"
#include "services/rpc/core/engine_counts.h"
#include "services/rpc/core/function.h"
#include "services/rpc/core/messages.h"
#include "services/rpc/core/record.h"
#include "services/rpc/core/registry.h"
#include "services/rpc/core/request_id.h"
#include "services/rpc/core/request_store.h"
#include "services/rpc/core/sweeper.h"

namespace lamppost::rpc {

struct EngineOptions {
  Origin origin;                        // This server's identity in the timestamps of a run's start and end.
  std::string request_store_id;         // RequestStore::id.
  size_t requests_max = 10'000;         // Concurrent requests.
  size_t callers_per_request_max = 64;  // Callers of one request.
  uint64_t params_bytes_max = uint64_t{64} << 20;  // Total size of the params of all requests in progress.
  size_t result_bytes_max = size_t{4} << 20;       // The store's limit, which caps that of each function.
  uint64_t owner_poll_ms = 50;                     // First interval for polling a run on another server.
  uint64_t owner_poll_max_ms = 500;                // The interval doubles up to this limit.
  uint64_t store_retry_ms = 100;                   // Delay after an error of the store.
  uint64_t store_retry_max_ms = 2000;
  uint64_t store_wait_ms = 5000;  // If the store fails for this long, callers get an error.
  // How long a queued call without callers keeps its place. Our clients retry within 2.5 s.
  uint64_t place_kept_ms = 3000;
  SweeperOptions sweeper;
};

class Engine {
 public:
  // `clock` must outlive the engine, which makes the clock's reservations through the store. `owner` is
  // RequestStore::owner(). The registry, like any later one, must contain only valid functions.
  Engine(EngineOptions options, LamportClock* clock, std::string owner,
         std::shared_ptr<const Registry> registry);
  ~Engine();
  Engine(const Engine&) = delete;
  Engine& operator=(const Engine&) = delete;

  // Handles a call. The caller gets exactly one reply, unless Leave comes first. Errors:
  //   INVALID_ARGUMENT     REQUEST_ID_REUSED, PARAMS_INVALID
  //   NOT_FOUND            FUNCTION_UNKNOWN, FUNCTION_UNUSABLE
  //   OUT_OF_RANGE         REQUEST_ID_FROM_THE_FUTURE: created too far ahead of this clock
  //   FAILED_PRECONDITION  REQUEST_ID_EXPIRED: older than the retention time;
  //                        REQUEST_STORE_MISMATCH: the call has no effect
  //   RESOURCE_EXHAUSTED   FUNCTION_BUSY, OVERLOADED, REQUEST_STORE_FULL: nothing has run
  //   UNAVAILABLE          SHUTTING_DOWN, REQUEST_STORE_UNAVAILABLE: nothing has run;
  //                        RUN_NOT_STARTED: nothing has run, and the record is durably deleted;
  //                        RUN_INTERRUPTED: by KillAll; the function is idempotent, a retry runs it again;
  //                        STORAGE_FAILED: the function may have run, but the store fails or is full
  //   DATA_LOSS            DATA_CORRUPT: the record is unreadable
  void Call(CallerId caller, CallInput input, const Times& now);
  // Looks up the state of a request id, for GetCall. The caller gets one LookReply. Errors: NOT_FOUND
  // (REQUEST_ID_UNKNOWN), and, as for Call, REQUEST_ID_EXPIRED, REQUEST_STORE_UNAVAILABLE, REQUEST_STORE_FULL
  // and DATA_CORRUPT.
  void Look(CallerId caller, const RequestId& id, const Times& now);
  // The caller has disconnected and gets no reply. A queued call without callers does not start. It keeps its
  // place for place_kept_ms, and the calls behind it wait.
  void Leave(CallerId caller, const Times& now);
  // Record in the call log that an injected fault has delayed (LogHeld) or rejected (LogTurnedAway) an
  // attempt before it reached Call. They have no other effect.
  void LogHeld(CallerId caller, const CallInput& input, uint64_t wall_ms);
  void LogTurnedAway(CallerId caller, const absl::Status& reason, uint64_t wall_ms);

  void StoreAnswered(StoreAnswer answer, const Times& now);
  void Progressed(RunId run, Progress progress, const Times& now);
  void Finished(RunId run, RunResult result, ProgramReport program, const Times& now);
  // Processes timers. Call it at NextTickMs or shortly after.
  void Tick(const Times& now);
  // Returns when Tick is due next, on the clock of Times::steady_ms.
  uint64_t NextTickMs() const;

  // Replaces the set of functions. Runs in progress are not affected.
  void SetRegistry(std::shared_ptr<const Registry> registry) { registry_ = std::move(registry); }
  const std::shared_ptr<const Registry>& registry() const { return registry_; }
  // Asks the store to reserve clock counters beyond `counter`, so that LamportClock::Observe(counter)
  // succeeds once the store has responded.
  void Reserve(uint64_t counter);

  // Begins a shutdown: rejects new calls, retries and queued calls, and drops the places kept for retries.
  // Calls that already have a slot continue.
  void Drain(const Times& now);
  // Kills all runs. Idempotent ones are left for a retry after the next start; the outcome of the others
  // becomes unknown (SHUT_DOWN). Call Drain first. The engine is idle once the resulting outputs have been
  // executed.
  void KillAll(const Times& now);
  // Adds a RunReport to the output for each run that has not been reported yet. Call it before destroying the
  // engine.
  void ReportRemainingRuns();
  // True if there are no callers, no kept places, no runs and no pending store operations.
  bool IsIdle() const;

  // Running returns the number of the function's occupied slots. Waiting returns the number of its calls that
  // wait for a slot or keep a place for a retry.
  size_t Running(absl::string_view function) const;
  size_t Waiting(absl::string_view function) const;

  const std::string& request_store_id() const { return options_.request_store_id; }
  // The store's error while it is full, and otherwise OK.
  const absl::Status& store_room() const { return store_room_; }
  const EngineCounts& counts() const { return counts_; }
  const CallLog& call_log() const { return call_log_; }
  EngineLoad load() const;

  EngineOutput TakeOutput();

 private:
  struct Request;
  // The purpose of a store operation in progress.
  struct Pending {
    enum class Purpose { kRequest, kLook, kSweep, kUnfinished, kReserve, kCheckRoom, kUntracked };

    Purpose purpose = Purpose::kRequest;
    RequestId id;              // For kRequest, kLook and kUnfinished.
    CallerId caller = 0;       // For kLook; 0 once the caller has left.
    Record record;             // For kLook and kUnfinished: the record that was found.
    uint64_t revision = 0;     // The revision of `record`.
    uint64_t clock_limit = 0;  // For kReserve.
    StoreOperation operation;  // For kRequest: repeated if the store fails.
  };

  // Calls (engine.cc).
  absl::Status CheckAge(const CallInput& input, const Times& now) const;
  absl::Status CheckCapacity(size_t params_bytes) const;
  absl::Status CheckNewCall(const CallInput& input, const Function* function) const;
  void Join(Request* request, CallerId caller);
  void ReplyWithOutcome(Request* request);
  void Reject(Request* request, const absl::Status& status);
  void RejectCallers(Request* request, const absl::Status& status);
  void Erase(Request* request);
  void ReplyTo(CallerId caller, absl::StatusOr<CallReply> reply);

  // Queues (engine_queue.cc).
  void Admit(Request* request, const Times& now);
  void AwaitSlot(Request* request, const Times& now);
  void RejectAndKeepPlace(Request* request, const absl::Status& status, const Times& now);
  void Drop(Request* request, const absl::Status& cause);
  void CountAsWaiting(Request* request);
  void Enqueue(Request* request);
  void Dequeue(Request* request);
  void ReleaseSlot(Request* request);
  void GrantSlots(const Times& now);

  // Records (engine_store.cc).
  uint64_t Submit(StoreOperation operation, Pending pending);
  void SubmitUntracked(StoreOperation operation);
  void SubmitFor(Request* request, StoreOperation operation);
  void DropOperation(Request* request);
  void AdmitUnrecorded(Request* request, const Times& now);
  void RetryLater(Request* request, StoreOperation operation, const Times& now);
  void RequestAnswered(Request* request, const StoreAnswer& answer, const Times& now);
  void RecordFound(Request* request, const StoredRecord& stored, const Times& now);
  void OwnerChecked(Request* request, bool is_alive, const Times& now);
  void RecordingAnswered(Request* request, const StoreAnswer& answer, const Times& now);
  void StoringAnswered(Request* request, const StoreAnswer& answer, const Times& now);
  void ReturnId(Request* request, absl::Status reply);
  void ReturningAnswered(Request* request, const StoreAnswer& answer, const Times& now);
  void ReplyStored(Request* request);
  void RejectDamaged(Request* request, const absl::Status& status, const Times& now);
  bool ObserveRecord(const StoreAnswer& answer);
  bool NeedsCounters() const;
  void ReserveIfLow();

  // A store that fails or is full (engine_outages.cc).
  void NoteStoreHealth(const absl::Status& status, const Times& now);
  absl::Status StoreRefusal() const;
  bool NeedsProbe() const;
  void ProbeStore(const Times& now);
  void LimitWaitForStore(Request* request, const Times& now);
  void RejectWaiting(std::string function, const absl::Status& status, const Times& now);

  // Look, and expiry of old records (engine_lookups.cc).
  void SubmitLook(StoreOperation operation, Pending pending);
  void LookAnswered(Pending pending, const StoreAnswer& answer, const Times& now);
  void LookAtRecord(Pending pending, const StoredRecord& stored);
  void LookAtOwner(Pending pending, const StoreAnswer& answer);
  void ReplyToLook(CallerId caller, absl::StatusOr<CallInfo> reply);
  void Sweep(const Times& now);
  void PageAnswered(const StoreAnswer& answer, const Times& now);
  void EndIfStray(const StoredRecord& stored);
  void ExpireIfOwnerIsDead(const Pending& pending, const StoreAnswer& answer);

  // Runs (engine_runs.cc).
  void BeginRecording(Request* request, const Times& now);
  void StartRun(Request* request, uint64_t revision, const Times& now);
  void EndUnstartedRun(Request* request, Outcome outcome);
  void ReportRun(Request* request);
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
  const std::string owner_;
  std::shared_ptr<const Registry> registry_;
  ConcurrencyLimiter limiter_;
  Sweeper sweeper_;

  std::map<RequestId, std::unique_ptr<Request>> requests_;
  std::map<CallerId, RequestId> callers_;  // The request that each caller waits for.
  std::map<CallerId, uint64_t> lookups_;   // The operation that each Look waits for.
  std::map<RunId, Request*> runs_;
  std::map<uint64_t, Pending> pending_;  // Operations in progress, by number.
  std::set<std::pair<uint64_t, RequestId>> timers_;
  std::set<std::string> changed_queues_;  // The functions whose queues GrantSlots must examine.
  EngineCounts counts_;
  CallLog call_log_;
  uint64_t params_bytes_ = 0;
  uint64_t next_operation_number_ = 1;
  RunId next_run_ = 1;
  uint64_t wanted_clock_limit_ = 0;  // A limit requested while another reservation was pending, or 0.
  bool reserving_ = false;
  // The latest store operation failed, and not because the store is full or a record is corrupt.
  bool store_fails_ = false;
  absl::Status store_room_;
  bool checking_room_ = false;
  uint64_t store_probe_at_ms_ = 0;  // While the store fails or is full: when to probe it again.
  bool draining_ = false;
  bool killing_ = false;
  EngineOutput output_;
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_CORE_ENGINE_H_
