// Decides which sessions stop reading and running requests because memory is low.
//
// The port has two reactions to low memory. This is the first, which costs a client only time. In the second,
// BufferBudget closes the largest clients.
//
// | the budget is                      | these sessions go on                                |
// | less than three quarters full      | all                                                 |
// | fuller (a *shortage*)              | those that need little, and one with large requests |
// | overfull, while clients are closed | none                                                |
//
// Sessions with large requests take turns, because only a complete request frees its memory. If a shortage
// lasts, some clients have probably stalled. All sessions then go on, so that the budget overflows and closes
// those clients.
//
// Users who may not write take turns, so their memory can be slow to become free. It stops only themselves.
//
// Not thread-safe, except where noted.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SESSION_BACKPRESSURE_H_
#define LAMPPOST_SERVICES_KV_REDIS_SESSION_BACKPRESSURE_H_

#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <utility>

#include "services/common/host.h"
#include "services/server/limits/buffer_budget.h"

namespace lamppost::kv::redis {

class Backpressure {
 public:
  enum class Demand { kLittle, kLargeRequests, kLargeReply };

  static constexpr size_t kSmallBytesMax = size_t{64} << 10;
  static constexpr uint64_t kShortageMaxMs = 2000;
  static constexpr uint64_t kWaitMaxMs = 5000;  // Of a session, if one shortage follows another.
  // Memory becomes free without notice, so a stopped session asks again after this time.
  static constexpr uint64_t kRetryMs = 10;

  // The budget must outlive this object.
  explicit Backpressure(const BufferBudget* budget, std::function<uint64_t()> now_ms = MonotonicMs)
      : budget_(*budget), now_ms_(std::move(now_ms)) {}

  // Whether connections should read and answer in small steps, so that they can stop in time.
  bool IsTight() const { return budget_.bytes() >= budget_.bytes_max() / 2; }
  // Whether the session may go on.
  bool Admit(uint64_t session, Demand demand, bool may_write = true);
  // Whether the budget is not overfull for such a user. Thread-safe.
  bool HasRoom(bool may_write) const { return BytesFor(may_write) <= budget_.bytes_max() / 4 * 5; }
  // Ends the session's turn and its wait, if any. A little demand does that, too.
  void Leave(uint64_t session);

 private:
  struct Shortage {
    uint64_t since_ms;
    std::optional<uint64_t> turn = {};  // The session with large requests that goes on.
  };

  uint64_t BytesFor(bool may_write) const;

  const BufferBudget& budget_;
  const std::function<uint64_t()> now_ms_;
  std::optional<Shortage> shortage_;
  std::map<uint64_t, uint64_t> waiting_since_ms_;  // By session.
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SESSION_BACKPRESSURE_H_
