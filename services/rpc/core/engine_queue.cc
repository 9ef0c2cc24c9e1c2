// The engine's queues: the calls of a function get their slots in the order of their first arrival.
//
// A call enters the queue before its record is looked up, so the order of the store's responses does not
// matter. A free slot goes to the first call of the queue, or stays free:
//
// | phase of the first call | gets the slot | because                                                 |
// | kLooking                | yes           | the creation of its record replaces the lookup          |
// | kWaiting                | yes           |                                                         |
// | kRunningElsewhere       | not yet       | it takes the run over only if the owner is dead         |
// | kReturning, kVacant     | not yet       | no caller waits for a run, but a retry may soon arrive  |
//
// During a shutdown, no call gets a slot. A new run could be killed halfway, and its request id could then
// not be used again.
#include <optional>
#include <string>

#include "absl/status/status.h"
#include "services/rpc/core/call_errors.h"
#include "services/rpc/core/engine.h"
#include "services/rpc/core/engine_request.h"
#include "services/rpc/core/function.h"
#include "services/rpc/core/messages.h"
#include "services/rpc/core/request_id.h"
#include "services/rpc/core/request_store.h"

namespace lamppost::rpc {

// Starts processing a new request. If a slot is free, one store operation is enough: CreateRecord, which
// returns an existing record as a conflict. Otherwise the engine first reads the record, because a call whose
// outcome is already stored must be neither queued nor rejected.
void Engine::Admit(Request* request, const Times& now) {
  if (request->rejection.ok()) Enqueue(request);
  GrantSlots(now);
  if (request->phase == Request::Phase::kLooking) SubmitFor(request, GetRecord{request->id()});
}

// Makes the request wait for a slot. Called when the store has no record of the id, or has a record that this
// server may take over. May erase the request.
void Engine::AwaitSlot(Request* request, const Times& now) {
  Enqueue(request);
  if (request->callers.empty()) return RejectAndKeepPlace(request, AllCallersLeft(), now);
  if (draining_) return Drop(request, ShuttingDown());
  request->phase = Request::Phase::kWaiting;
  CountAsWaiting(request);
}

// As Reject, but a request in the queue keeps its place for a retry. May erase the request.
void Engine::RejectAndKeepPlace(Request* request, const absl::Status& status, const Times& now) {
  if (draining_ || !limiter_.IsQueued(request->input.method, request->place)) return Reject(request, status);
  RejectCallers(request, status);
  DropOperation(request);
  request->phase = Request::Phase::kVacant;
  SetTimer(request, now.steady_ms + options_.place_kept_ms);
  CountAsWaiting(request);
}

// Removes a queued call for good, and reports that for the log, because its callers may have left already.
void Engine::Drop(Request* request, const absl::Status& cause) {
  output_.dropped_calls.push_back({request->input.method, request->input.id_text, cause});
  if (request->phase != Request::Phase::kVacant) RejectCallers(request, cause);
  Erase(request);
}

// If the queue overflows, rejects its last call, which need not be this one.
void Engine::CountAsWaiting(Request* request) {
  const FunctionSpec& spec = request->function->spec;
  const std::optional<RequestId> last =
      limiter_.Wait(request->input.method, request->place, spec.concurrency_max, spec.queue_max);
  if (!last) return;
  Request* const surplus = requests_.at(*last).get();
  // A caller that still waits gets the error and retries, so its call is not lost.
  surplus->callers.empty() ? Drop(surplus, FunctionBusy(spec)) : Reject(surplus, FunctionBusy(spec));
}

void Engine::Enqueue(Request* request) {
  limiter_.Enter(request->input.method, request->place, request->id());
  changed_queues_.insert(request->input.method);
}

void Engine::Dequeue(Request* request) {
  if (limiter_.Withdraw(request->input.method, request->place)) changed_queues_.insert(request->input.method);
}

void Engine::ReleaseSlot(Request* request) {
  limiter_.GiveBack(request->input.method);
  changed_queues_.insert(request->input.method);
}

// Gives free slots to the first calls of the queues that have changed. Must be called at the end of every
// input that may have changed a queue or freed a slot. Erases no request.
void Engine::GrantSlots(const Times& now) {
  if (draining_) changed_queues_.clear();
  while (!changed_queues_.empty()) {
    const std::string function = *changed_queues_.begin();
    changed_queues_.erase(function);
    while (const std::optional<RequestId> id = limiter_.First(function)) {
      Request* const request = requests_.at(*id).get();
      if (request->phase != Request::Phase::kLooking && request->phase != Request::Phase::kWaiting) break;
      if (!limiter_.TakeFirst(function, request->function->spec.concurrency_max)) break;
      DropOperation(request);
      BeginRecording(request, now);
    }
  }
}

}  // namespace lamppost::rpc
