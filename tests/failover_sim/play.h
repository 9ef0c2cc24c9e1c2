// Runs one seed: a cluster with a primary for the Redis port, its clients and its faults.
#ifndef LAMPPOST_TESTS_FAILOVER_SIM_PLAY_H_
#define LAMPPOST_TESTS_FAILOVER_SIM_PLAY_H_

#include <cstdint>
#include <ostream>

#include "tests/failover_sim/run.h"

namespace lamppost::kv::failover_sim {

// The same seed always gives the same run. log: may be null. Thread-safe.
Findings Play(Family family, uint64_t seed, std::ostream* log = nullptr);

}  // namespace lamppost::kv::failover_sim

#endif  // LAMPPOST_TESTS_FAILOVER_SIM_PLAY_H_
