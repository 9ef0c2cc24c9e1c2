// Paces the sweeps that remove expired values and tombstones.
//
// While the node takes writes, each group sweeps in proportion to them. So the sweeps keep up with any load,
// share the commits of the writes, and delay no write for long. Otherwise they run in large steps without a
// pause.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_SWEEP_PACE_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_SWEEP_PACE_H_

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <utility>

#include "services/kv/core/value/limits.h"

namespace lamppost::kv {

class SweepPace {
 public:
  // Counts keys that clients or peers have written in this group.
  void NoteWrites(size_t keys, uint64_t now_ms) {
    keys_ += keys;
    if (keys > 0) busy_until_ms_ = now_ms + kBusyMs;
  }
  // Call it at the start of each group.
  void BeginGroup(uint64_t now_ms) {
    previous_keys_ = std::exchange(keys_, 0);
    is_busy_ = now_ms < busy_until_ms_;
  }

  // How many entries a sweep may visit in this group. idle_max: the number without writes. entries_per_key:
  // how many entries a written key can leave to this sweep. The sweep gains a quarter on the writes; more
  // would make it run in bursts, which clients notice.
  size_t VisitsMax(size_t idle_max, size_t entries_per_key = 1) const {
    if (!is_busy_) return idle_max;
    const size_t entries = entries_per_key * previous_keys_;
    return std::clamp(entries + entries / 4, std::min(idle_max, kBusyVisitsMin), kOperationsMax);
  }
  // How long the next group may wait while a sweep is in progress.
  uint64_t PauseMs() const { return is_busy_ ? kBusyPauseMs : 0; }

 private:
  static constexpr uint64_t kBusyMs = 20;
  static constexpr uint64_t kBusyPauseMs = 8;
  static constexpr size_t kBusyVisitsMin = 32;

  size_t keys_ = 0;
  size_t previous_keys_ = 0;
  uint64_t busy_until_ms_ = 0;
  bool is_busy_ = false;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_SWEEP_PACE_H_
