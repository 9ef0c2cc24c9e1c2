// How the engine behaves while its store fails or is full. The engine retries its store operations
// indefinitely, but limits how long callers wait for them.
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "services/rpc/core/call_errors.h"
#include "services/rpc/core/engine.h"
#include "services/rpc/core/engine_request.h"
#include "services/rpc/core/messages.h"
#include "services/rpc/core/request_id.h"
#include "services/rpc/core/request_store.h"

namespace lamppost::rpc {

// Updates the store's health from the status of an operation. A full store still serves reads and some
// writes, so a success does not clear store_room_. Only a successful CheckRoom does.
void Engine::NoteStoreHealth(const absl::Status& status, const Times& now) {
  const bool is_full = absl::IsResourceExhausted(status);
  if (is_full) store_room_ = status;
  store_fails_ = !status.ok() && !absl::IsDataLoss(status) && !is_full;
  if (store_fails_ || is_full) store_probe_at_ms_ = now.steady_ms + options_.store_retry_ms;
}

// OK if the store neither fails nor is full.
absl::Status Engine::StoreRefusal() const {
  return store_fails_ ? StoreUnavailable() : store_room_;
}

bool Engine::NeedsProbe() const {
  return (store_fails_ || !store_room_.ok()) && !reserving_ && !checking_room_ && !killing_;
}

void Engine::ProbeStore(const Times& now) {
  if (!NeedsProbe() || now.steady_ms < store_probe_at_ms_) return;
  if (store_fails_ || NeedsCounters()) Reserve(0);
  if (store_room_.ok()) return;
  checking_room_ = true;
  Pending pending;
  pending.purpose = Pending::Purpose::kCheckRoom;
  Submit(CheckRoom{}, std::move(pending));
}

// Called when a store operation of the request has failed. The callers get an error after store_wait_ms, or
// immediately if the store is full. A request that may have changed the store then continues without callers:
//
// | phase                  | the callers are told | the request then                                   |
// | kLooking               | nothing has run      | only keeps its place in the queue                  |
// | kRunningElsewhere      | it may have run      | only keeps its place in the queue                  |
// | kRecording, a new id   | nothing has run      | deletes its record unless a retry waits (StartRun) |
// | kRecording, a takeover | it may have run      | runs the function                                  |
// | kStoring, kReturning   | it may have run      | completes its store operation                      |
void Engine::LimitWaitForStore(Request* request, const Times& now) {
  if (!request->failing_since_ms) request->failing_since_ms = now.steady_ms;
  if (store_fails_ && now.steady_ms < *request->failing_since_ms + options_.store_wait_ms) return;
  const Request::Phase phase = request->phase;
  const bool is_new = request->revision == 0 && phase != Request::Phase::kReturning;
  const absl::Status refusal = StoreRefusal();
  const absl::Status reply = is_new ? refusal : OutcomeNotStored(refusal);
  if (phase == Request::Phase::kLooking || phase == Request::Phase::kRunningElsewhere) {
    return RejectAndKeepPlace(request, reply, now);
  }
  for (const CallerId caller : std::exchange(request->callers, {})) ReplyTo(caller, reply);
  if (is_new) request->refusal = refusal;
  // The request holds a slot or a place in the queue until the store recovers. Reject the calls that are
  // queued behind it, which would otherwise wait just as long.
  if (phase != Request::Phase::kStoring) RejectWaiting(request->input.method, refusal, now);
}

void Engine::RejectWaiting(std::string function, const absl::Status& status, const Times& now) {
  if (limiter_.waiting(function) == 0) return;
  std::vector<RequestId> ids;
  for (const auto& [id, request] : requests_) {
    if (request->phase == Request::Phase::kWaiting && request->input.method == function) ids.push_back(id);
  }
  for (const RequestId& id : ids) {
    const auto it = requests_.find(id);
    if (it != requests_.end()) RejectAndKeepPlace(it->second.get(), status, now);
  }
}

}  // namespace lamppost::rpc
