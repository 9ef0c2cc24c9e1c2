#include "services/kv/redis/job_ids.h"

#include <optional>

#include "services/common/host.h"
#include "services/kv/redis/hub.h"

namespace lamppost::kv::redis {

// The distance differs between the members. Its random part keeps several moves of one node from adding up to
// a move of another. Lua prints 14 digits, which allows for some hundred thousand moves.
void JobIds::PrepareIncrement(const Call& call, const std::string& key) {
  constexpr uint64_t kDistance = 100'000'000;
  constexpr size_t kQueuesMax = 10'000;
  Transaction& transaction = call.transaction;
  const PublishedRoute& route = call.turn.hub->route();
  const std::optional<FailoverStatus> status = route.status();
  if (!status || status->is_independent || status->in_sync.size() >= transaction.member_count())
    return latest_.clear();
  if (generation_ != route.generation() || latest_.size() > kQueuesMax) latest_.clear();
  generation_ = route.generation();
  absl::StatusOr<int64_t> id = transaction.Increment(key, 0);
  if (!id.ok() || !transaction.status().ok()) return;  // Such as for a key that is too long.
  const auto [latest, is_new] = latest_.try_emplace(key);
  if (is_new || *id != latest->second) {
    const uint64_t distance = (transaction.writer_rank() + 1) * kDistance + RandomNumber() % (kDistance / 2);
    id = transaction.Increment(key, static_cast<int64_t>(distance));
  }
  if (id.ok() && *id < INT64_MAX) latest->second = *id + 1;  // Otherwise INCR reports the error.
}

}  // namespace lamppost::kv::redis
