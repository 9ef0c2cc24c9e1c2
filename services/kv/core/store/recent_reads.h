// Remembers when clients last used each key, so that eviction can keep recently used keys.
//
// This is a lossy hash table of fixed size, kept only in memory. Keys that hash to the same slot overwrite
// each other. So a key that is rarely read may be forgotten, while a popular key soon takes its slot back.
//
// Pure and thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_RECENT_READS_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_RECENT_READS_H_

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <vector>

#include "services/kv/core/store/key_set.h"

namespace lamppost::kv {

class RecentReads {
 public:
  static constexpr size_t kSlotBytes = sizeof(uint64_t);

  // REQUIRES: slots > 0.
  explicit RecentReads(size_t slots) : slots_(slots) {}

  void Note(KeyHash key, uint64_t unix_ms) {
    slots_[key % slots_.size()].store(unix_ms << kTagBits | TagOf(key), std::memory_order_relaxed);
  }
  // Returns 0 if no read of the key is known.
  uint64_t LatestUnixMs(KeyHash key) const {
    const uint64_t slot = slots_[key % slots_.size()].load(std::memory_order_relaxed);
    return slot % (1 << kTagBits) == TagOf(key) ? slot >> kTagBits : 0;
  }

 private:
  static constexpr int kTagBits = 16;  // The other 48 bits hold the time.

  // Distinguishes the keys that share a slot.
  uint64_t TagOf(KeyHash key) const { return key / slots_.size() % (1 << kTagBits); }

  std::vector<std::atomic<uint64_t>> slots_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_RECENT_READS_H_
