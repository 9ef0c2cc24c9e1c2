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
// A detached call (StartCall) needs no caller. While it waits for a slot, it has a record with its params and
// its place. The record goes from "queued" to "running" by compare-and-swap, and back only if the program has
// certainly not started. Any server may change a record to cancel or detach its call. The owner learns of
// that change in RecordSeen, or at the latest from the conflict of its own next write.
//
// The engine decides the next step of each request. Its parts own the rest of the state:
//
// | part      | owns                                                                   |
// | Requests  | the requests in progress, their callers, and the call log              |
// | CallQueue | the slots of each function, and the order of the calls that wait       |
// | Runs      | the runs, with their time limits, progress and reports                 |
// | Records   | the operation on each request's record, with its retries               |
// | StoreLink | all pending store operations, the store's health, the clock's counters |
// | Lookups   | the GetCall and CancelCall requests in progress                        |
// | Adopter   | the search for the detached calls of dead servers                      |
// | Expirer   | the scan for old records                                               |
//
// Not thread-safe. Every input may add to the output, which the driver may take after one input or several.
#ifndef LAMPPOST_SERVICES_RPC_CORE_ENGINE_H_
#define LAMPPOST_SERVICES_RPC_CORE_ENGINE_H_

#include <cstddef>
#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <utility>

#include "absl/status/status.h"
#include "absl/strings/string_view.h"
#include "services/clock/clock.h"
#include "services/rpc/core/adopter.h"
#include "services/rpc/core/call_log.h"
#include "services/rpc/core/call_queue.h"
#include "services/rpc/core/engine_counts.h"
#include "services/rpc/core/engine_options.h"
#include "services/rpc/core/expirer.h"
#include "services/rpc/core/function.h"
#include "services/rpc/core/lookups.h"
#include "services/rpc/core/messages.h"
#include "services/rpc/core/record.h"
#include "services/rpc/core/records.h"
#include "services/rpc/core/registry.h"
#include "services/rpc/core/request_id.h"
#include "services/rpc/core/request_store.h"
#include "services/rpc/core/requests.h"
#include "services/rpc/core/runs.h"
#include "services/rpc/core/store_link.h"

namespace lamppost::rpc {

class Engine : private Records::Listener, private Adopter::Listener {
 public:
  // `clock` must outlive the engine, which makes the clock's reservations through the store. `owner` is
  // RequestStore::owner(). The registry, like any later one, must contain only valid functions.
  Engine(EngineOptions options, LamportClock* clock, std::string owner,
         std::shared_ptr<const Registry> registry);
  Engine(const Engine&) = delete;
  Engine& operator=(const Engine&) = delete;

  // Handles a Call or a StartCall. The caller gets exactly one reply, unless Leave comes first. Errors:
  //   INVALID_ARGUMENT     REQUEST_ID_REUSED, PARAMS_INVALID, PARAMS_TOO_LARGE
  //   NOT_FOUND            FUNCTION_UNKNOWN, FUNCTION_UNUSABLE
  //   OUT_OF_RANGE         REQUEST_ID_FROM_THE_FUTURE: created too far ahead of this clock
  //   FAILED_PRECONDITION  REQUEST_ID_EXPIRED: older than the retention time;
  //                        REQUEST_STORE_MISMATCH, REQUEST_STORE_NOT_DURABLE: the call has no effect
  //   RESOURCE_EXHAUSTED   FUNCTION_BUSY, OVERLOADED, REQUEST_STORE_FULL: nothing has run
  //   UNAVAILABLE          STARTING, SHUTTING_DOWN, REQUEST_STORE_UNAVAILABLE: nothing has run;
  //                        RUN_NOT_STARTED: nothing has run, and the record is durably deleted;
  //                        RUN_INTERRUPTED: by KillAll; the function is idempotent, a retry runs it again;
  //                        STORAGE_FAILED: the function may have run, but the store fails or is full
  //   DATA_LOSS            DATA_CORRUPT: the record is unreadable
  void Call(CallerId caller, CallInput input, const Times& now);
  // Looks up or cancels a call, for GetCall and CancelCall. The caller gets one LookReply. Errors: NOT_FOUND
  // (REQUEST_ID_UNKNOWN), and, as for Call, REQUEST_ID_EXPIRED, REQUEST_STORE_UNAVAILABLE, REQUEST_STORE_FULL
  // and DATA_CORRUPT.
  void Look(CallerId caller, LookInput input, const Times& now);
  // The caller has disconnected and gets no reply. A queued call without callers does not start, unless it is
  // detached. It keeps its place for place_kept_ms, and the calls behind it wait.
  void Leave(CallerId caller, const Times& now);
  // Record in the call log that an injected fault has delayed (LogHeld) or rejected (LogTurnedAway) an
  // attempt before it reached Call. They have no other effect.
  void LogHeld(CallerId caller, const CallInput& input, uint64_t wall_ms);
  void LogTurnedAway(CallerId caller, const absl::Status& reason, uint64_t wall_ms);

  void StoreAnswered(const StoreAnswer& answer, const Times& now);
  void Progressed(RunId run, const Progress& progress, const Times& now);
  void Printed(RunId run, ProgramReport program) { runs_.Printed(run, std::move(program)); }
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
  void Reserve(uint64_t counter) { store_.Reserve(counter); }

  // False until the engine has queued the detached calls that it finds in a local store. Until then it
  // rejects calls, which would overtake them.
  bool IsRestored() const { return adopter_.is_restored(); }
  // Lets detached calls from the store start. Call it once the programs of the previous server have exited.
  void Resume(const Times& now);

  // Begins a shutdown: rejects new calls, retries and queued calls, and drops the places kept for retries.
  // Calls that already have a slot continue. Queued detached calls stay in the store.
  void Drain(const Times& now);
  // Kills all runs. Idempotent ones are left for a retry after the next start; the outcome of the others
  // becomes unknown (SHUT_DOWN). Call Drain first. The engine is idle once the resulting outputs have been
  // executed.
  void KillAll(const Times& now);
  // Adds a RunReport to the output for each run that has not been reported yet. Call it before destroying the
  // engine.
  void ReportRemainingRuns() { runs_.ReportAll(); }
  // True if there are no callers, no kept places, no runs and no pending store operations.
  bool IsIdle() const;

  // Running returns the number of the function's occupied slots. Waiting returns the number of its calls that
  // wait for a slot or keep a place for a retry.
  size_t Running(absl::string_view function) const { return queue_.taken(function); }
  size_t Waiting(absl::string_view function) const { return queue_.waiting(function); }

  const std::string& request_store_id() const { return options_.request_store_id; }
  // The store's error while it is full, and otherwise OK.
  const absl::Status& store_room() const { return store_.room(); }
  const EngineCounts& counts() const { return counts_; }
  const CallLog& call_log() const { return requests_.log(); }
  EngineLoad load() const;

  EngineOutput TakeOutput();

 private:
  using Phase = Request::Phase;

  // Admission and replies.
  void Admit(CallerId caller, Request arrived, const Times& now);
  absl::Status CheckMode(const Request& arrived) const;
  absl::Status CheckAge(const RequestId& id, const Times& now) const;
  absl::Status CheckCapacity(size_t params_bytes) const;
  absl::Status CheckBacklog(const Request& arrived) const;
  absl::Status CheckNewCall(const Request& request) const;
  void Join(Request* request, CallerId caller, CallMode mode, const Times& now);
  void Refuse(CallerId caller, const Request& arrived, const absl::Status& status);
  void Reject(Request* request, const absl::Status& status);
  void Erase(Request* request);

  // The queue.
  void AwaitSlot(Request* request, const Times& now);
  void RejectAndKeepPlace(Request* request, const absl::Status& status, const Times& now);
  void Drop(Request* request, const absl::Status& cause);
  bool CountAsWaiting(Request* request);
  void GrantSlots(const Times& now);
  void ReleaseSlot(Request* request);

  // Detached calls.
  void AnswerStarters(Request* request, const Times& now);
  void DetachRun(Request* request, CallQueue::Place place);
  void BeginQueueing(Request* request, const Times& now);
  void QueueingAnswered(Request* request, const StoreAnswer& answer, const Times& now);
  void AwaitDetachedSlot(Request* request, const Times& now);
  bool PrepareDetachedRun(Request* request, const Times& now);
  bool GiveUpIfOverdue(Request* request, absl::string_view cause, const Times& now);
  void Postpone(Request* request, const Times& now);
  void FollowDetachedCall(Request* request, const Times& now);
  bool IsResponsibleFor(const RequestId& id) const override;
  bool HasFunction(const std::string& name) const override { return registry_->Find(name) != nullptr; }
  bool HasCapacity() const override { return CheckCapacity(0).ok(); }
  void Adopt(Adopter::Call call, const Times& now) override;
  void Scanned(const std::map<RequestId, uint64_t>& revisions) override;

  // The store's answers about the record of a request.
  void RecordAnswered(const RequestId& id, const StoreOperation& operation, const StoreAnswer& answer,
                      const Times& now) override;
  void RecordIsCorrupt(const RequestId& id, const absl::Status& status) override;
  void RecordIsOverdue(const RequestId& id, const Times& now) override;
  void AdmitUnrecorded(Request* request, const Times& now);
  void RecordFound(Request* request, const StoredRecord& stored, const Times& now);
  void RecordSeen(const StoredRecord& stored, const Times& now);
  void OwnerChecked(Request* request, bool is_alive, const Times& now);

  // From the slot to the run.
  Record NextRecord(const Request& request, Record::State state, const Times& now);
  void BeginRecording(Request* request, const Times& now);
  void WriteRecord(Request* request, Record record);
  void RecordingAnswered(Request* request, const StoreAnswer& answer, const Times& now);
  bool AcceptOwnRun(Request* request, const StoredRecord& stored);
  void WriteConflicted(Request* request, const StoreAnswer& answer, const Times& now);
  void StartRun(Request* request, uint64_t revision, const Times& now);
  void AdjustRun(Request* request, const Times& now);
  void KillIfAbandoned(const RequestId& id);

  // From the end of the run to the reply.
  void EndRun(Request* request, RunEnd end, const Times& now);
  void EndUnstartedRun(Request* request, Outcome outcome, const Times& now);
  void ReturnId(Request* request, absl::Status reply);
  void ReturningAnswered(Request* request, const StoreAnswer& answer, const Times& now);
  void StoreOutcome(Request* request, Outcome outcome, const Times& now);
  void StoringAnswered(Request* request, const StoreAnswer& answer, const Times& now);

  const EngineOptions options_;
  const std::string owner_;
  std::shared_ptr<const Registry> registry_;
  EngineOutput output_;
  EngineCounts counts_;
  bool is_draining_ = false;
  bool is_resumed_ = false;

  StoreLink store_;
  Requests requests_;
  CallQueue queue_;
  Records records_;
  Runs runs_;
  Expirer expirer_;
  Lookups lookups_;
  Adopter adopter_;
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_CORE_ENGINE_H_
