// The time at which reads of the committed data judge expiries.
//
// A group runs at one instant, but reads see its writes only after the commit. If a value expired for reads
// in between, the group's extension would bring it back. So this clock follows the wall clock, except that it
// does not reach an expiry on which an uncommitted group may depend.
//
// Thread-safe.
#ifndef LAMPPOST_SERVICES_KV_DRIVER_READ_CLOCK_H_
#define LAMPPOST_SERVICES_KV_DRIVER_READ_CLOCK_H_

#include <cstdint>
#include <memory>

#include "absl/synchronization/mutex.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

// The committed data at one instant.
struct TimedSnapshot {
  std::unique_ptr<StoreReader> store;
  uint64_t unix_ms = 0;
};

class ReadClock {
 public:
  // For a read of one key. Call it before the store is accessed.
  uint64_t UnixMs() const;
  // For a read of several keys.
  TimedSnapshot Snapshot(const Store& store) const;

  // For the driver. Stops the clock, and returns the time of the new group in microseconds since 1970.
  uint64_t BeginGroup();
  // Lets the clock run, but not to this time. REQUIRES: it is after the time of the group.
  void StayBefore(uint64_t unix_ms);
  // Call it after the commit.
  void EndGroup() { StayBefore(UINT64_MAX); }

 private:
  mutable absl::Mutex mutex_;
  uint64_t unix_ms_max_ ABSL_GUARDED_BY(mutex_) = UINT64_MAX;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_DRIVER_READ_CLOCK_H_
