#include "services/kv/core/version_cache.h"

#include <utility>

#include "services/common/check.h"

namespace lamppost::kv {
namespace {

size_t BytesOf(const std::string& key) {
  return sizeof(std::string) + sizeof(CachedVersion) + key.size();
}

}  // namespace

const CachedVersion* VersionCache::Find(const std::string& key) const {
  for (const Generation* generation : {&young_, &old_}) {
    const auto it = generation->find(key);
    if (it != generation->end()) return &it->second;
  }
  return nullptr;
}

void VersionCache::Put(std::string key, CachedVersion version) {
  const auto [it, is_new] = young_.insert_or_assign(std::move(key), std::move(version));
  if (!is_new) return;
  old_.erase(it->first);
  young_bytes_ += BytesOf(it->first);
  if (young_bytes_ < bytes_max_ && young_.size() < kEntriesMax) return;
  old_ = std::move(young_);
  young_ = Generation();
  young_.reserve(old_.size());  // Reuses the memory of the discarded generation.
  young_bytes_ = 0;
}

void VersionCache::Erase(const std::string& key) {
  old_.erase(key);
  const size_t erased_bytes = young_.erase(key) * BytesOf(key);
  LAMPPOST_CHECK(erased_bytes <= young_bytes_, "young_bytes_ counts every key of the young generation");
  young_bytes_ -= erased_bytes;
}

}  // namespace lamppost::kv
