#include "tests/rpc_sim/sweep.h"

#include <algorithm>

namespace lamppost::rpc::sim {

SweepSummary Run(const Sweep& sweep) {
  SweepSummary summary;
  const auto play = [](uint64_t seed) { return Play(seed); };
  summary.elapsed_ms = ::lamppost::sim::RunSeeds(sweep, play, [&](uint64_t seed, const Played& played) {
    ++summary.seeds;
    summary.events += played.events;
    summary.settle_ms_max = std::max(summary.settle_ms_max, played.settle_ms);
    summary.tally.Add(played.tally);
    if (!played.violations.empty()) ++summary.failed;
    return !sweep.on_played || sweep.on_played(seed, played);
  });
  return summary;
}

std::string ToText(const SweepSummary& summary) {
  const double seconds = std::max<double>(0.001, static_cast<double>(summary.elapsed_ms) / 1000.0);
  std::string text =
      absl::StrFormat("%d seeds in %.1f s, %d failed; %d events; idle after at most %d ms\n", summary.seeds,
                      seconds, summary.failed, summary.events, summary.settle_ms_max);
  for (size_t i = 0; i < FaultNames().size(); ++i) {
    absl::StrAppend(&text, absl::StrFormat("  fault   %9d  %s\n", summary.tally.strikes[i], FaultNames()[i]));
  }
  for (size_t i = 0; i < CheckNames().size(); ++i) {
    absl::StrAppend(&text, absl::StrFormat("  check   %9d  %s\n", summary.tally.checked[i], CheckNames()[i]));
  }
  for (const auto& [name, count] : summary.tally.excuses.UsesByName()) {
    absl::StrAppend(&text, absl::StrFormat("  excuse  %9d  %s\n", count, name));
  }
  for (const auto& [what, count] : summary.tally.other) {
    absl::StrAppend(&text, absl::StrFormat("  other   %9d  %s\n", count, what));
  }
  return text;
}

}  // namespace lamppost::rpc::sim
