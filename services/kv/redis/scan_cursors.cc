#include "services/kv/redis/scan_cursors.h"

#include <xxhash.h>

#include <utility>

namespace lamppost::kv::redis {

uint64_t ScanCursors::Remember(std::string key) {
  const uint64_t cursor = XXH3_64bits(key.data(), key.size()) >> 11 | 1;
  absl::MutexLock lock(&mutex_);
  if (young_.size() >= kRememberedMin) old_ = std::exchange(young_, {});
  young_.insert_or_assign(cursor, std::move(key));
  return cursor;
}

std::string ScanCursors::Find(uint64_t cursor) const {
  absl::MutexLock lock(&mutex_);
  for (const Generation* generation : {&young_, &old_}) {
    if (const auto it = generation->find(cursor); it != generation->end()) return it->second;
  }
  return "";
}

}  // namespace lamppost::kv::redis
