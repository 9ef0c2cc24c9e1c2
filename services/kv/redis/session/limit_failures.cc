#include "services/kv/redis/session/limit_failures.h"

#include "services/common/error.h"
#include "services/common/host.h"
#include "services/common/log.h"
#include "services/common/reasons.h"

namespace lamppost::kv::redis {

void LimitFailures::Add(const absl::Status& error, absl::string_view client) {
  constexpr uint64_t kLinePauseMs = 60'000;
  auto& [memory, time, value, data] = limits_;
  Limit* limit = nullptr;
  if (ErrorReason(error) == reasons::kBatchTooLarge) limit = &memory;
  if (absl::IsDeadlineExceeded(error)) limit = &time;
  if (ErrorReason(error) == reasons::kValueTooLarge) limit = &value;
  if (ErrorReason(error) == reasons::kMaxmemoryReached) limit = &data;
  if (absl::IsAborted(error)) limit = &aborts_;
  if (limit == nullptr) return;
  const uint64_t count = ++limit->count;
  if (MonotonicMs() < limit->next_line_ms) return;
  limit->next_line_ms = MonotonicMs() + kLinePauseMs;
  Log(LogLevel::kWarn,
      limit == &data ? "the data has reached its limit (not logged again for a minute)"
                     : "a Redis command was too large or too long (not logged again for a minute)",
      {{"client", client}, {"error", error.message()}, {"failures", count}});
}

}  // namespace lamppost::kv::redis
