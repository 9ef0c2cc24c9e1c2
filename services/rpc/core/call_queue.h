// Limits the concurrent runs of each function. Each run occupies one of the function's slots. The other calls
// are queued in the order of their arrival.
//
// A call enters the queue before the engine knows whether it needs a slot: its outcome may already be stored.
// The call therefore counts towards the queue's limit only after Wait has been called for it.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_RPC_CORE_CALL_QUEUE_H_
#define LAMPPOST_SERVICES_RPC_CORE_CALL_QUEUE_H_

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <utility>

#include "absl/functional/function_ref.h"
#include "absl/strings/string_view.h"
#include "services/rpc/core/request_id.h"
#include "services/rpc/core/timers.h"

namespace lamppost::rpc {

class CallQueue {
 public:
  using Place = uint64_t;  // A call's position in the queue. Lower places come first.
  // A call keeps its ticket even while it is not in the queue, so that it can return to its place.
  struct Ticket {
    std::string function;
    Place place = 0;
    RequestId id;
  };

  // Returns a place behind all places that it has returned or that were in the queue. Places follow the wall
  // clock where possible, so that calls adopted from another server are queued by the time of their arrival.
  Place NewPlace(uint64_t wall_ms) { return last_place_ = std::max(last_place_ + 1, wall_ms * 1000); }
  // Puts a call into the queue at its place, unless it is already there.
  void Enter(const Ticket& ticket);
  // Counts the call as waiting for a slot. REQUIRES: the call is in the queue.
  void Wait(const Ticket& ticket);
  // If the waiting calls exceed the free slots plus `queue_max`, returns the last waiting call.
  std::optional<RequestId> Surplus(const std::string& function, size_t slots_max, size_t queue_max) const;
  // Takes a call out of the queue, if it is there.
  void Withdraw(const Ticket& ticket);
  bool Contains(const Ticket& ticket) const;
  std::optional<RequestId> First(const std::string& function) const;

  // Notes that a queued call holds up the calls behind it until `until_ms`, when TakeOverdue returns it.
  void Hold(const Ticket& ticket, uint64_t until_ms) { holds_.Set(ticket.id, until_ms); }
  std::optional<RequestId> TakeOverdue(uint64_t now_ms) { return holds_.TakeDue(now_ms); }
  uint64_t NextTickMs() const { return holds_.NextMs(); }

  // For each queue that has changed, calls `offer` with the first call until `offer` returns false. To return
  // true, `offer` must have removed the call from the queue, usually with TakeSlot.
  void OfferSlots(absl::FunctionRef<bool(const RequestId&)> offer);
  // Moves a call from the queue into a slot. Returns false if no slot is free. REQUIRES: the call is first.
  bool TakeSlot(const Ticket& ticket, size_t slots_max);
  // REQUIRES: a slot of the function is taken.
  void ReleaseSlot(const std::string& function);

  size_t taken(absl::string_view function) const;
  size_t waiting(absl::string_view function) const;

 private:
  using Entry = std::pair<Place, RequestId>;
  struct Slots {
    size_t taken = 0;
    std::set<Entry> queue;
    std::set<Entry> waiting;  // The part of `queue` for which Wait has been called.
  };
  void DropIfUnused(const std::string& function);

  std::map<std::string, Slots, std::less<>> slots_;  // Functions with runs or a queue.
  std::set<std::string> changed_;                    // The functions that OfferSlots must examine.
  Timers<RequestId> holds_;
  Place last_place_ = 0;
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_CORE_CALL_QUEUE_H_
