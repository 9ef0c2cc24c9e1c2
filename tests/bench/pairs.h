// Measures the ratio of two throughputs on a noisy machine. Rounds of the two alternate, and the result is
// the median of the ratios of all pairs.
#ifndef LAMPPOST_TESTS_BENCH_PAIRS_H_
#define LAMPPOST_TESTS_BENCH_PAIRS_H_

#include <functional>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "tests/bench/load.h"

namespace lamppost::bench {

// A server and a workload to measure.
struct Contender {
  std::string name;
  std::function<absl::StatusOr<LoadResult>(int64_t duration_ms)> run;
  // CPU time that its servers have used so far. May be empty.
  std::function<double()> server_cpu_seconds;
  // Waits after a round until its remaining work is done, so that it does not slow down the next round. May
  // be empty.
  std::function<absl::Status()> settle;
};

// Returns a contender that runs all lanes.
Contender LoadOf(std::string name, Lanes lanes, std::function<double()> server_cpu_seconds);

struct Throughput {
  std::string name;
  // Medians over the rounds.
  double per_second = 0;
  double p50_us = 0;  // 0: unknown.
  double p99_us = 0;
  // CPU time per call. Other load on the machine disturbs it less than elapsed time. The servers' part
  // includes their work after the round (Contender::settle).
  double client_cpu_us = 0;
  double server_cpu_us = 0;
  uint64_t errors = 0;  // In all rounds.
  std::string first_error;
  double settle_ms_max = 0;  // The longest duration of Contender::settle.
};

struct Ratio {
  Throughput subject;
  Throughput base;
  double median = 0;
  double min = 0;
  double max = 0;
};

struct PairPlan {
  int pairs = 0;
  int64_t round_ms = 0;
  int64_t warm_up_ms = 0;
};

// Runs base, subject, base, subject, …, after a warm-up of each. A round without a successful call is an
// error.
absl::StatusOr<Ratio> MeasurePairs(const Contender& base, const Contender& subject, const PairPlan& plan);

// The same for any number of contenders, which take turns. Returns the ratios of these pairs of indexes.
struct Pair {
  size_t base;
  size_t subject;
};
absl::StatusOr<std::vector<Ratio>> MeasureInTurns(const std::vector<Contender>& contenders,
                                                  const std::vector<Pair>& pairs, const PairPlan& plan);

double Median(std::vector<double> values);

}  // namespace lamppost::bench

#endif  // LAMPPOST_TESTS_BENCH_PAIRS_H_
