// Plans as scripts, to store, edit and replay them. Each line is a setting, a client operation or a fault.
//
//   # Text after a number sign is a comment.
//   shape cluster
//   seed 88
//   nodes 3
//   durability interval
//   carriage stream
//   latency_us 50 1500
//   rate drop 5
//   faults_end_ms 6000
//   do 120 client=0 node=A put k1 named
//   do 200 client=1 node=B write k1 k2
//   strike 400 kill node=A other=B for=300 amount=2
//
// The shape comes first, because it decides which other lines are valid. plan.h explains the settings, the
// acts and their words, and has the defaults. faults.cc lists the faults of a cluster, and pair_faults.cc
// those of a pair. Times are in milliseconds. Nothing after faults_end_ms is played; by default, that
// includes all lines.
//
// The time of a pair's plan begins when the nodes are in sync, and stands still at each "settle" until they
// are again. Further clients, which are not in the plan, test whether the pair serves.
//
//   shape witness
//   do 100 client=0 node=A increment k1000 named
//   strike 200 isolate-host for=8000 at-primary
//   do 6000 client=1 node=B get k1000
//   strike 8300 settle
#ifndef LAMPPOST_TESTS_SIM_PLAN_TEXT_H_
#define LAMPPOST_TESTS_SIM_PLAN_TEXT_H_

#include <string>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "tests/sim/plan.h"

namespace lamppost::sim {

std::string ToText(const Plan& plan);
// INVALID_ARGUMENT: the message contains the invalid line.
absl::StatusOr<Plan> FromText(absl::string_view text);
// NOT_FOUND: the file cannot be opened. Other errors are as for FromText.
absl::StatusOr<Plan> ReadPlan(const std::string& path);

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_PLAN_TEXT_H_
