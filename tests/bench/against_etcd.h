// Compares a pair and its witness with three members of etcd. Both have their defaults, so that both are
// linearizable, and acknowledge a write once it is on two disks.
#ifndef LAMPPOST_TESTS_BENCH_AGAINST_ETCD_H_
#define LAMPPOST_TESTS_BENCH_AGAINST_ETCD_H_

#include <string>

#include "absl/status/status.h"
#include "tests/bench/report.h"

namespace lamppost::bench {

// Measures Put, Get and a conditional Put: at the primary against etcd's leader, and at the replica against a
// follower, each with many calls in flight and with one. Then kills and stops both leaders several times.
// Starts all servers below `directory`, and adds the ratios and the costs to the report.
absl::Status MeasureAgainstEtcd(const std::string& directory, Report* report);

}  // namespace lamppost::bench

#endif  // LAMPPOST_TESTS_BENCH_AGAINST_ETCD_H_
