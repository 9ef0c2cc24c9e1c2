#include "services/kv/server/calls/active_pairs.h"

#include "services/kv/server/calls/witness_record.h"

namespace lamppost::kv {

void ActivePairs::NoteRead(absl::string_view key, uint64_t now_ms) {
  const std::optional<std::string> id = ClusterIdOfRecord(key);
  if (!id) return;
  absl::MutexLock lock(&mutex_);
  if (!active_until_ms_.contains(*id)) {
    std::erase_if(active_until_ms_, [&](const auto& pair) { return pair.second <= now_ms; });
    if (active_until_ms_.size() >= kPairsMax) return;
  }
  active_until_ms_[*id] = now_ms + kActiveMs;
}

std::optional<bool> ActivePairs::IsActive(absl::string_view key, uint64_t now_ms) const {
  const std::optional<std::string> id = ClusterIdOfRecord(key);
  if (!id) return std::nullopt;
  absl::MutexLock lock(&mutex_);
  const auto found = active_until_ms_.find(*id);
  return found != active_until_ms_.end() && now_ms < found->second;
}

std::vector<std::string> ActivePairs::ClusterIds(uint64_t now_ms) const {
  absl::MutexLock lock(&mutex_);
  std::vector<std::string> ids;
  for (const auto& [id, until_ms] : active_until_ms_) {
    if (now_ms < until_ms) ids.push_back(id);
  }
  return ids;
}

}  // namespace lamppost::kv
