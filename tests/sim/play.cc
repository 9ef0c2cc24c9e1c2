#include "tests/sim/play.h"

#include <algorithm>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "tests/sim/draw_plan.h"

namespace lamppost::sim {
namespace {

template <typename Map>
std::string Counts(const Map& counts) {
  std::string text;
  for (const auto& [name, count] : counts) absl::StrAppend(&text, text.empty() ? "" : ", ", name, " ", count);
  return text;
}

std::string CountFaults(const Tally& tally) {
  std::vector<std::pair<std::string, uint64_t>> counts;
  for (size_t i = 0; i < kRates; ++i) {
    const Rate rate = static_cast<Rate>(i);
    if (rate != Rate::kRecode) counts.emplace_back(NameOf(rate), tally.rates[i]);
  }
  counts.insert(counts.end(), tally.strikes.begin(), tally.strikes.end());
  return Counts(counts);
}

}  // namespace

bool Played::Violates(const std::string& invariant) const {
  return std::any_of(result.violations.begin(), result.violations.end(),
                     [&](const auto& violation) { return violation.invariant == invariant; });
}

std::string Played::DescribeProblems() const {
  std::string text;
  for (const history::Violation& violation : result.violations) {
    absl::StrAppend(&text, "  ", violation.invariant, ": ", violation.what, "\n");
  }
  for (const std::string& fault : result.idle_faults) {
    absl::StrAppend(&text, "  the planned fault ", fault, " had no effect\n");
  }
  return text;
}

Played Play(const Plan& plan, const std::vector<TimedObserver*>& timed_observers) {
  TraceHash hash;
  std::vector<Observer*> observers = {&hash};
  observers.insert(observers.end(), timed_observers.begin(), timed_observers.end());
  World world(plan, observers);
  for (TimedObserver* const observer : timed_observers) observer->Watch(world.scheduler());
  Played played;
  played.result = world.Run();
  // The scheduler is destroyed with the world.
  for (TimedObserver* const observer : timed_observers) observer->Watch(nullptr);
  played.trace_hash = hash.value();
  return played;
}

Played Play(const Plan& plan, std::ostream* trace, TraceText::Detail detail) {
  TraceText text(trace, detail);
  return Play(plan, {&text});
}

SweepSummary Run(const Sweep& sweep) {
  SweepSummary summary;
  const auto play = [&](uint64_t seed) {
    Plan plan = DrawPlan(seed);
    plan.without = sweep.without;
    return Play(plan);
  };
  summary.elapsed_ms = RunSeeds(sweep, play, [&](uint64_t seed, const Played& played) {
    ++summary.seeds;
    summary.events += played.result.events;
    summary.settle_ms_max = std::max(summary.settle_ms_max, played.result.settle_ms);
    summary.tally.Add(played.result.tally);
    if (!played.IsGood()) ++summary.failed;
    return !sweep.on_played || sweep.on_played(seed, played);
  });
  return summary;
}

std::string ToText(const SweepSummary& summary) {
  const double seconds = std::max<double>(0.001, static_cast<double>(summary.elapsed_ms) / 1000.0);
  std::string text = absl::StrFormat(
      "%d seeds in %.1f s, %d failed; %d events, %.0f per second; converged after at most %d ms\n",
      summary.seeds, seconds, summary.failed, summary.events, static_cast<double>(summary.events) / seconds,
      summary.settle_ms_max);
  absl::StrAppend(&text, "faults:  ", CountFaults(summary.tally), "\n");
  absl::StrAppend(&text, "checked: ", Counts(summary.tally.checked), "\n");
  absl::StrAppend(&text, "writes:  ", Counts(summary.tally.fates), "\n");
  absl::StrAppend(&text, "excused: ", Counts(summary.tally.excuses.UsesByName()), "\n");
  absl::StrAppend(&text, "exempt:  ", Counts(summary.tally.exemptions), "\n");
  absl::StrAppend(&text, "ended:   ", Counts(summary.tally.promise_ends), "\n");
  absl::StrAppend(&text, "other:   ", Counts(summary.tally.other), "\n");
  return text;
}

}  // namespace lamppost::sim
