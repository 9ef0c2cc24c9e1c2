// The limit on a node's live data (the keys and elements that clients can see), and the policy that selects
// the keys to evict. Plain values.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_EVICTION_OPTIONS_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_EVICTION_OPTIONS_H_

#include <array>
#include <cstddef>
#include <cstdint>

namespace lamppost::kv {

enum class EvictionPolicy : uint8_t {
  kNoEviction,
  kVolatileLru,  // The least recently used keys among those with an expiry.
  kAllKeysLru,   // The least recently used keys among all keys.
  kVolatileTtl,  // The keys that expire first.
};

// The names that Redis uses, in the order of the enum.
inline constexpr std::array<const char*, 4> kEvictionPolicyNames = {"noeviction", "volatile-lru",
                                                                    "allkeys-lru", "volatile-ttl"};
inline const char* NameOf(EvictionPolicy policy) {
  return kEvictionPolicyNames[static_cast<size_t>(policy)];
}

struct EvictionOptions {
  EvictionPolicy policy = EvictionPolicy::kNoEviction;
  uint64_t live_bytes_max = 0;     // The limit of the live data. 0: none.
  size_t recent_reads_max = 4096;  // The slots of RecentReads.
  size_t visits_max = 8192;        // How many small records one group may read to find candidates.

  // As in Redis, a policy without a limit evicts nothing.
  bool MayEvict() const { return policy != EvictionPolicy::kNoEviction && live_bytes_max != 0; }
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_EVICTION_OPTIONS_H_
