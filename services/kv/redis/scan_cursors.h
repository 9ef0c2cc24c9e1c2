// The integers by which SCAN continues.
//
// A scan goes through the keys in order, and a key does not fit into an integer. So the cursor is a hash of
// the next key, and the node remembers the keys of recent cursors. All nodes compute the same cursors.
//
// HSCAN and SSCAN use the names of fields in the same way.
//
// Thread-safe.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SCAN_CURSORS_H_
#define LAMPPOST_SERVICES_KV_REDIS_SCAN_CURSORS_H_

#include <cstddef>
#include <cstdint>
#include <string>

#include "absl/base/thread_annotations.h"
#include "absl/container/flat_hash_map.h"
#include "absl/synchronization/mutex.h"

namespace lamppost::kv::redis {

class ScanCursors {
 public:
  // A cursor is remembered until at least this many others have been returned.
  static constexpr size_t kRememberedMin = 10'000;

  // Returns the cursor of a key: above 0, and below 2^53, so that JavaScript can represent it.
  uint64_t Remember(std::string key);
  // Returns the key, or an empty string for an unknown cursor. The scan then begins again, because SCAN may
  // repeat keys but must not omit any.
  std::string Find(uint64_t cursor) const;

 private:
  using Generation = absl::flat_hash_map<uint64_t, std::string>;

  mutable absl::Mutex mutex_;
  Generation young_ ABSL_GUARDED_BY(mutex_);  // When it is full, it replaces the old one.
  Generation old_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SCAN_CURSORS_H_
