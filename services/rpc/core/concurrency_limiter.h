// Limits the concurrent runs of each function, with a queue.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_RPC_CORE_CONCURRENCY_LIMITER_H_
#define LAMPPOST_SERVICES_RPC_CORE_CONCURRENCY_LIMITER_H_

#include <cstddef>
#include <deque>
#include <functional>
#include <map>
#include <optional>
#include <string>

#include "absl/strings/string_view.h"
#include "services/rpc/core/request_id.h"

namespace lamppost::rpc {

class ConcurrencyLimiter {
 public:
  // Takes a slot of the function if one is free and the queue is empty.
  bool Take(const std::string& function, size_t slots_max);
  // Joins the end of the queue. Returns false if it is full.
  bool Wait(const std::string& function, size_t queue_max, const RequestId& id);
  void Withdraw(const std::string& function, const RequestId& id);
  // REQUIRES: a slot of the function is taken.
  void GiveBack(const std::string& function);

  // Returns the longest waiting request.
  std::optional<RequestId> First(const std::string& function) const;
  // Takes a slot for the longest waiting request, which leaves the queue. Returns false if none is free.
  // REQUIRES: a request waits.
  bool TakeFirst(const std::string& function, size_t slots_max);

  size_t taken(absl::string_view function) const;
  size_t waiting(absl::string_view function) const;

 private:
  struct Slots {
    size_t taken = 0;
    std::deque<RequestId> queue;
  };
  void DropIfUnused(const std::string& function);

  std::map<std::string, Slots, std::less<>> slots_;  // Functions with runs or a queue.
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_CORE_CONCURRENCY_LIMITER_H_
