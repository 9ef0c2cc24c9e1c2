// A client for writes that wait for a replica. redis-benchmark cannot send WAIT after each write.
#ifndef LAMPPOST_TESTS_BENCH_REDIS_SETS_H_
#define LAMPPOST_TESTS_BENCH_REDIS_SETS_H_

#include <string>

#include "tests/bench/kv_lanes.h"
#include "tests/bench/pairs.h"

namespace lamppost::bench {

enum class AfterSet {
  kNothing,
  kWait,  // WAIT 1 0, in the same packet, so that it costs no further round trip.
};

// Returns a contender that keeps one SET of a random key in flight on each connection to a port on loopback.
// An unexpected reply fails the round.
Contender RedisSetsOf(std::string name, int port, int connections, const KeySpace& space, AfterSet after);

}  // namespace lamppost::bench

#endif  // LAMPPOST_TESTS_BENCH_REDIS_SETS_H_
