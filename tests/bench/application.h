// Measures how long an application waits for two nodes and for Redis.
//
// Each function starts its own servers below `directory`, and adds its results to the report. If the paths of
// Redis are empty, it measures only the nodes.
#ifndef LAMPPOST_TESTS_BENCH_APPLICATION_H_
#define LAMPPOST_TESTS_BENCH_APPLICATION_H_

#include <string>

#include "absl/status/status.h"
#include "tests/bench/redis.h"
#include "tests/bench/report.h"

namespace lamppost::bench {

// Pages without and with a slower disk, and the ratio of writes that wait for two slower disks.
absl::Status MeasureWebApplication(const RedisPrograms& redis, const std::string& directory, Report* report);

// The selected ones of the parts bullmq and backlog, with a slower disk.
absl::Status MeasureJobQueues(const RedisPrograms& redis, const std::string& directory, Report* report);

}  // namespace lamppost::bench

#endif  // LAMPPOST_TESTS_BENCH_APPLICATION_H_
