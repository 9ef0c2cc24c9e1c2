// Measures how long a node needs to get many keys: after it has missed them, and with an empty disk.
#ifndef LAMPPOST_TESTS_BENCH_CATCH_UP_H_
#define LAMPPOST_TESTS_BENCH_CATCH_UP_H_

#include <cstdint>
#include <optional>
#include <string>

#include "absl/status/statusor.h"
#include "tests/bench/options.h"
#include "tests/bench/pairs.h"
#include "tests/bench/redis.h"

namespace lamppost::bench {

// A full copy of the same number of keys from a Redis master to a new replica, without other writes.
struct RedisCopy {
  double seconds = 0;  // From the start of the replica.
  double keys_per_second = 0;
  double resident_bytes_per_key = 0;  // Of the master.
};

struct CatchUpResult {
  uint64_t keys = 0;  // The number of keys that the node missed.
  double fill_keys_per_second = 0;
  // Puts to one of the other two nodes, while the third node is suspended and during its catch-up.
  Ratio live_puts;
  double live_keys_per_second = 0;  // That the node received during these Puts.
  // Without other load, from the start of the node: with its old data, and with an empty disk.
  double keys_per_second = 0;
  double copy_keys_per_second = 0;
  double cpu_seconds = 0;  // Of all nodes, for the first of these two.
  // Of the first node, empty and with all keys. Measured before the catch-up.
  uint64_t resident_empty = 0;
  uint64_t resident_full = 0;
  uint64_t disk_empty = 0;  // The total size of its files.
  uint64_t disk_full = 0;
  double resident_bytes_per_key = 0;
  double disk_bytes_per_key = 0;
  // The highest resident size during the catch-up: of the restarted node, and of the larger sender.
  uint64_t receiver_peak = 0;
  uint64_t sender_peak = 0;
  std::optional<RedisCopy> redis;
};

// Starts its own servers below `directory`. Omits Redis if the paths of its programs are empty.
absl::StatusOr<CatchUpResult> MeasureCatchUp(const Options& options, const RedisPrograms& redis,
                                             const std::string& directory);

}  // namespace lamppost::bench

#endif  // LAMPPOST_TESTS_BENCH_CATCH_UP_H_
