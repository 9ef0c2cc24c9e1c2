// Paces the sweeps, the background scans that remove expired values and tombstones.
//
// While the node receives writes, each group (table.h) does sweep work in proportion to the writes of the
// previous group. So the sweeps keep up with any load, share the commits of the writes, and delay no write
// for long. On an idle node, the sweeps run in large steps without a pause.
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

  // Returns how many entries a sweep may visit in this group. `idle_max` is the limit on an idle node.
  // `entries_per_key` is how many entries one written key can create for this sweep. Under load, the sweep
  // runs 25% faster than the writes create work. A higher rate would make it run in bursts, which clients
  // notice as latency.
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
