#include "services/kv/driver/read_clock.h"

#include <algorithm>

#include "services/common/host.h"

namespace lamppost::kv {

uint64_t ReadClock::UnixMs() const {
  absl::ReaderMutexLock lock(&mutex_);
  return std::min(lamppost::UnixMs(), unix_ms_max_);
}

// Holds no lock, because the store may block. A snapshot takes microseconds, so the clock rarely moves
// meanwhile. If it moves in every attempt, the earlier time counts, so no value expires too soon.
TimedSnapshot ReadClock::Snapshot(const Store& store) const {
  constexpr int kAttemptsMax = 8;
  for (int attempt = 1;; ++attempt) {
    const uint64_t unix_ms = UnixMs();
    TimedSnapshot snapshot = {store.Snapshot(), unix_ms};
    if (UnixMs() == unix_ms || attempt == kAttemptsMax) return snapshot;
  }
}

uint64_t ReadClock::BeginGroup() {
  absl::MutexLock lock(&mutex_);
  const uint64_t unix_us = UnixUs();
  unix_ms_max_ = std::min(unix_ms_max_, unix_us / 1000);
  return unix_us;
}

void ReadClock::StayBefore(uint64_t unix_ms) {
  absl::MutexLock lock(&mutex_);
  unix_ms_max_ = unix_ms - 1;
}

}  // namespace lamppost::kv
