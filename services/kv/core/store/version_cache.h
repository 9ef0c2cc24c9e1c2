// Caches summaries of the committed versions of recently used keys. Without the cache, each write would begin
// with a read from the store.
//
// The size is limited by two generations. Put fills the young generation. When the young generation is full,
// it replaces the old one, which is discarded. Deterministic.
//
// Not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_VERSION_CACHE_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_VERSION_CACHE_H_

#include <cstddef>
#include <cstdint>
#include <functional>

#include "absl/container/flat_hash_map.h"
#include "absl/container/inlined_vector.h"
#include "absl/hash/hash.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/value/content_hash.h"

namespace lamppost::kv {

// The fields of a version that an overwrite needs.
struct VersionSummary {
  uint64_t counter = 0;
  uint64_t expires_unix_ms = 0;  // 0: never.
  Hash128 part = {};             // The version's part of the content hash, unless it is a tombstone.
  OriginNumber origin = 0;
  uint16_t value_hash = 0;  // Tells most different values apart without reading them.
  bool is_tombstone : 1 = false;
  // The version vector is known to cover the version and its causal context. Once it does, it always will.
  bool is_covered : 1 = false;
  Value::Kind kind = Value::Kind::kText;  // Unless it is a tombstone.
};

class VersionCache {
 public:
  // The maximum number of entries of a generation. A flat_hash_map of 2^17 slots grows when 7/8 are in use.
  static constexpr size_t kEntriesMax = (size_t{1} << 17) / 8 * 7;

  // bytes_max: of one generation; only long keys reach it.
  explicit VersionCache(size_t bytes_max = size_t{16} << 20) : bytes_max_(bytes_max) {}

  // Returns null if the key is not cached. Valid until the next Put.
  const VersionSummary* Find(absl::string_view key) const;
  // Makes a later Find of the key faster, by loading its place into the processor's cache.
  void Prefetch(absl::string_view key) const { young_.prefetch(key); }
  // Replaces the cached version of the key.
  void Put(absl::string_view key, const VersionSummary& version);

  // Call it when the key's version has been removed.
  void Erase(absl::string_view key);

  // For tests.
  size_t size() const { return young_.size() + old_.size(); }

 private:
  // Holds a key of a usual length inside the table, so that a lookup touches only one place in memory.
  struct Key {
    explicit Key(absl::string_view text) : bytes(text.begin(), text.end()) {}
    operator absl::string_view() const { return {bytes.data(), bytes.size()}; }

    absl::InlinedVector<char, 48> bytes;
  };
  struct KeyHash : absl::Hash<absl::string_view> {
    using is_transparent = void;
  };
  struct KeyEqual : std::equal_to<absl::string_view> {
    using is_transparent = void;
  };
  // Only for lookups; the order is never used.
  using Generation = absl::flat_hash_map<Key, VersionSummary, KeyHash, KeyEqual>;

  const size_t bytes_max_;
  Generation young_;
  Generation old_;          // Has no key that is in young_.
  size_t young_bytes_ = 0;  // The sum over the keys of young_.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_VERSION_CACHE_H_
