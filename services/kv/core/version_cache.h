// Caches the latest committed versions of recently used keys, with just the fields that an overwrite needs.
// Without the cache, each write would begin with a read from the store.
//
// The size is limited by two generations. Put fills the young generation. When the young generation is full,
// it replaces the old one, which is discarded. Deterministic.
//
// Not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_VERSION_CACHE_H_
#define LAMPPOST_SERVICES_KV_CORE_VERSION_CACHE_H_

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>

#include "absl/container/flat_hash_map.h"
#include "services/clock/clock.h"
#include "services/kv/core/content_hash.h"

namespace lamppost::kv {

struct CachedVersion {
  Timestamp timestamp;
  std::optional<Hash128> part;  // The version's part of the content hash; unset for a tombstone.
  // Whether the version vector covers the version and its causal context. Once it does, it always will.
  bool is_covered = true;
  uint64_t expires_unix_ms = 0;  // 0: never.
};

class VersionCache {
 public:
  // The maximum number of entries of a generation. A flat_hash_map of 2^17 slots grows when 7/8 are in use.
  static constexpr size_t kEntriesMax = (size_t{1} << 17) / 8 * 7;

  // bytes_max: of one generation; only long keys reach it.
  explicit VersionCache(size_t bytes_max = size_t{16} << 20) : bytes_max_(bytes_max) {}

  // Returns null if the key is not cached. Valid until the next Put.
  const CachedVersion* Find(const std::string& key) const;
  // Replaces the cached version of the key.
  void Put(std::string key, CachedVersion version);

  // Call it when the key's version has been removed.
  void Erase(const std::string& key);

  // For tests.
  size_t size() const { return young_.size() + old_.size(); }

 private:
  // Only for lookups; the order is never used.
  using Generation = absl::flat_hash_map<std::string, CachedVersion>;

  const size_t bytes_max_;
  Generation young_;
  Generation old_;          // Has no key that is in young_.
  size_t young_bytes_ = 0;  // The sum over the keys of young_.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_VERSION_CACHE_H_
