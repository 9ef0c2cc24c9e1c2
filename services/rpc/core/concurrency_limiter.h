// Limits the concurrent runs of each function. Each run occupies one of the function's slots. The other calls
// are queued in the order of their arrival.
//
// A call enters the queue before the engine knows whether it needs a slot: its outcome may already be stored.
// The call therefore counts towards the queue's limit only after Wait has been called for it.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_RPC_CORE_CONCURRENCY_LIMITER_H_
#define LAMPPOST_SERVICES_RPC_CORE_CONCURRENCY_LIMITER_H_

#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <set>
#include <string>

#include "absl/strings/string_view.h"
#include "services/rpc/core/request_id.h"

namespace lamppost::rpc {

class ConcurrencyLimiter {
 public:
  using Place = uint64_t;  // A call's position in the queue. Lower places come first.

  // Returns a place behind all earlier ones.
  Place NewPlace() { return next_place_++; }
  // Puts a call into the queue at its place, unless it is already there.
  void Enter(const std::string& function, Place place, const RequestId& id);
  // Counts the call as waiting for a slot. If the waiting calls now exceed the free slots plus `queue_max`,
  // returns the last waiting call, which the engine must withdraw. REQUIRES: the call is in the queue.
  std::optional<RequestId> Wait(const std::string& function, Place place, size_t slots_max, size_t queue_max);
  // Takes a call out of the queue. Returns false if it was not there.
  bool Withdraw(const std::string& function, Place place);
  bool IsQueued(const std::string& function, Place place) const;

  // Returns the first call of the queue.
  std::optional<RequestId> First(const std::string& function) const;
  // Takes a slot for the first call, which leaves the queue. Returns false if none is free.
  // REQUIRES: the queue is not empty.
  bool TakeFirst(const std::string& function, size_t slots_max);
  // Frees a slot. REQUIRES: a slot of the function is taken.
  void GiveBack(const std::string& function);

  size_t taken(absl::string_view function) const;
  size_t waiting(absl::string_view function) const;

 private:
  struct Slots {
    size_t taken = 0;
    std::map<Place, RequestId> queue;
    std::set<Place> waiting;  // The places in `queue` for which Wait has been called.
  };
  void DropIfUnused(const std::string& function);

  std::map<std::string, Slots, std::less<>> slots_;  // Functions with runs or a queue.
  Place next_place_ = 1;
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_CORE_CONCURRENCY_LIMITER_H_
