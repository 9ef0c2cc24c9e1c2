// Measures plain Redis commands with redis-benchmark: beside Redis, Valkey and Kvrocks, and on large
// collections.
//
// Each function starts its own servers below `directory`, and adds its ratios to the report.
#ifndef LAMPPOST_TESTS_BENCH_COMMANDS_H_
#define LAMPPOST_TESTS_BENCH_COMMANDS_H_

#include <string>

#include "absl/status/status.h"
#include "tests/bench/redis.h"
#include "tests/bench/report.h"

namespace lamppost::bench {

// replicas: 0 or 1, for each kind of server. Adds a note for each one that is not installed. With a baseline
// program, compares the nodes only with its nodes.
absl::Status MeasureCommands(const RedisPrograms& redis, int replicas, const std::string& directory,
                             Report* report);

// Compares a pair's writes to large collections with those to small ones, and an old queue with a new one.
absl::Status MeasureCollections(const RedisPrograms& redis, const std::string& directory, Report* report);

// Compares the replica of a pair with HAProxy in front of its primary.
absl::Status MeasureReplica(const RedisPrograms& redis, const std::string& directory, Report* report);

}  // namespace lamppost::bench

#endif  // LAMPPOST_TESTS_BENCH_COMMANDS_H_
