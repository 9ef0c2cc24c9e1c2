// The limit of a node's live data, and which keys may go to keep it. Plain values.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_EVICTION_OPTIONS_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_EVICTION_OPTIONS_H_

#include <array>
#include <cstddef>
#include <cstdint>

namespace lamppost::kv {

enum class EvictionPolicy : uint8_t {
  kNoEviction,
  kVolatileLru,  // Of the keys with an expiry, those that were used least recently.
  kAllKeysLru,   // Of all keys, the same.
  kVolatileTtl,  // The keys that expire first.
};

// As in Redis, in the order of the enum.
inline constexpr std::array<const char*, 4> kEvictionPolicyNames = {"noeviction", "volatile-lru",
                                                                    "allkeys-lru", "volatile-ttl"};
inline const char* NameOf(EvictionPolicy policy) {
  return kEvictionPolicyNames[static_cast<size_t>(policy)];
}

struct EvictionOptions {
  EvictionPolicy policy = EvictionPolicy::kNoEviction;
  uint64_t live_bytes_max = 0;     // The limit of the live data. 0: none.
  size_t recent_reads_max = 4096;  // The slots of RecentReads.
  size_t visits_max = 8192;        // The small records that one group reads to find candidates.

  // As in Redis, a policy without a limit evicts nothing.
  bool MayEvict() const { return policy != EvictionPolicy::kNoEviction && live_bytes_max != 0; }
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_EVICTION_OPTIONS_H_
