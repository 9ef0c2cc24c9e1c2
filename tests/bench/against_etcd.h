// Compares a pair and its witness with three members of etcd. Both have their defaults, so that both are
// linearizable, and acknowledge a write once it is on two disks.
#ifndef LAMPPOST_TESTS_BENCH_AGAINST_ETCD_H_
#define LAMPPOST_TESTS_BENCH_AGAINST_ETCD_H_

#include <string>

#include "absl/status/status.h"
#include "tests/bench/report.h"

namespace lamppost::bench {

// Measures Put, Get and a conditional Put: at the primary against etcd's leader, and at the replica against a
// follower. Starts all servers below `directory`, and adds the six ratios to the report. `etcd_program` is a
// path.
absl::Status MeasureAgainstEtcd(const std::string& etcd_program, const std::string& directory,
                                Report* report);

}  // namespace lamppost::bench

#endif  // LAMPPOST_TESTS_BENCH_AGAINST_ETCD_H_
