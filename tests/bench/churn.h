// Measures a load like that of login sessions: a steady flow of new keys that expire soon.
#ifndef LAMPPOST_TESTS_BENCH_CHURN_H_
#define LAMPPOST_TESTS_BENCH_CHURN_H_

#include <string>

#include "absl/status/statusor.h"
#include "tests/bench/options.h"

namespace lamppost::bench {

// Of the last quarter of the load.
struct ChurnCost {
  double keys_per_second = 0;
  double cpu_us_per_key = 0;  // Of all nodes, including the removal of expired keys and of their tombstones.
  double put_p99_ms = 0;      // Of single Puts of another client.
};

struct ChurnResult {
  ChurnCost without_expiry;
  ChurnCost with_expiry;
};

enum class ChurnTarget { kNode, kPair };

// Starts nodes of its own below `directory` for each of the two loads. At a pair, the clients use the
// primary.
absl::StatusOr<ChurnResult> MeasureChurn(const Options& options, ChurnTarget target,
                                         const std::string& directory);

}  // namespace lamppost::bench

#endif  // LAMPPOST_TESTS_BENCH_CHURN_H_
