// The parts of the commands on sorted sets that the geo commands use, too.
#ifndef LAMPPOST_SERVICES_KV_REDIS_COMMANDS_SORTED_SET_COMMANDS_H_
#define LAMPPOST_SERVICES_KV_REDIS_COMMANDS_SORTED_SET_COMMANDS_H_

#include <cstddef>
#include <optional>
#include <string>
#include <vector>

#include "absl/strings/string_view.h"
#include "services/kv/core/store/collection.h"
#include "services/kv/redis/commands/command.h"

namespace lamppost::kv::redis {

inline constexpr Value::Kind kSortedSet = Value::Kind::kSortedSet;

struct ScoredMember {
  double score;
  std::string name;

  friend auto operator<=>(const ScoredMember&, const ScoredMember&) = default;
};

// Also accepts a set, whose members have the score 1.
std::optional<double> FindScore(const Collection& set, absl::string_view name);
void PutScore(Collection* set, const std::string& name, double score);
// Replaces the key that an argument names, and replies with the number of members.
void StoreMembers(const Call& call, size_t key_index, const std::vector<ScoredMember>& members);

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_COMMANDS_SORTED_SET_COMMANDS_H_
