#include "services/kv/core/store/version_cache.h"

#include <utility>

#include "services/common/check.h"

namespace lamppost::kv {
namespace {

size_t BytesOf(absl::string_view key) {
  return sizeof(VersionSummary) + key.size();
}

}  // namespace

const VersionSummary* VersionCache::Find(absl::string_view key) const {
  for (const Generation* generation : {&young_, &old_}) {
    const auto it = generation->find(key);
    if (it != generation->end()) return &it->second;
  }
  return nullptr;
}

void VersionCache::Put(absl::string_view key, const VersionSummary& version) {
  const bool is_new = young_.insert_or_assign(key, version).second;
  if (!is_new) return;
  old_.erase(key);
  young_bytes_ += BytesOf(key);
  if (young_bytes_ < bytes_max_ && young_.size() < kEntriesMax) return;
  old_ = std::move(young_);
  young_ = Generation();
  young_.reserve(old_.size());  // Reuses the memory of the discarded generation.
  young_bytes_ = 0;
}

void VersionCache::Erase(absl::string_view key) {
  old_.erase(key);
  const size_t erased_bytes = young_.erase(key) * BytesOf(key);
  LAMPPOST_CHECK(erased_bytes <= young_bytes_, "young_bytes_ counts every key of the young generation");
  young_bytes_ -= erased_bytes;
}

}  // namespace lamppost::kv
