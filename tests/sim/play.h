// Runs a single plan, or a sweep over many seeds.
#ifndef LAMPPOST_TESTS_SIM_PLAY_H_
#define LAMPPOST_TESTS_SIM_PLAY_H_

#include <cstdint>
#include <functional>
#include <map>
#include <ostream>
#include <string>
#include <vector>

#include "tests/sim/plan.h"
#include "tests/sim/seeds.h"
#include "tests/sim/trace.h"
#include "tests/sim/world.h"

namespace lamppost::sim {

struct Played {
  Result result;
  uint64_t trace_hash = 0;

  // Whether no invariant was violated. Planned faults that never took effect do not count.
  bool IsGood() const { return result.violations.empty(); }
  bool Violates(const std::string& invariant) const;
  // Lists the violations and the planned faults that never took effect, one per line.
  std::string DescribeProblems() const;
};

// Runs the plan. The observers do not influence the run, and must outlive the call.
Played Play(const Plan& plan, const std::vector<TimedObserver*>& timed_observers = {});
// Runs the plan, and writes the events to `trace`, one per line.
Played Play(const Plan& plan, std::ostream* trace, TraceText::Detail detail);

struct Sweep : Seeds {
  std::string without;  // As in Plan.
  // Called after each seed, by one thread at a time. Returning false ends the sweep.
  std::function<bool(uint64_t seed, const Played& played)> on_played;
};

struct SweepSummary {
  uint64_t seeds = 0;
  uint64_t events = 0;
  uint64_t failed = 0;
  uint64_t elapsed_ms = 0;
  uint64_t settle_ms_max = 0;
  Tally tally;
};

SweepSummary Run(const Sweep& sweep);
// Returns a readable summary: the amount of work, the faults that occurred, and the number of checks.
std::string ToText(const SweepSummary& summary);

}  // namespace lamppost::sim

#endif  // LAMPPOST_TESTS_SIM_PLAY_H_
