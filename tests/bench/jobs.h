// Measures job queues: the real BullMQ, and scripts that clear a backlog.
#ifndef LAMPPOST_TESTS_BENCH_JOBS_H_
#define LAMPPOST_TESTS_BENCH_JOBS_H_

#include <cstdint>
#include <functional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"

namespace lamppost::bench {

// A primary with its replica. The functions cover both.
struct JobServer {
  std::string name;
  int port = 0;  // Serves the Redis protocol on loopback.
  std::function<double()> cpu_seconds;
  std::function<uint64_t()> written_bytes;
  std::function<absl::Status()> wait_converged;
};

// The servers take turns. Each figure of a result is the median of its rounds.
struct JobPlan {
  int rounds = 0;
  uint64_t jobs = 0;  // In each round.
};

struct BullmqResult {
  std::string server;
  double added_per_second = 0;
  double run_per_second = 0;
  // For adding and running a job.
  double cpu_us_per_job = 0;
  double written_bytes_per_job = 0;
};

// `client` is the path of bullmq.mjs, with its node_modules beside it. Its output goes into `directory`.
absl::StatusOr<std::vector<BullmqResult>> MeasureBullmq(const std::vector<JobServer>& servers,
                                                        const JobPlan& plan, const std::string& client,
                                                        const std::string& directory);

// The times until the end of the reply to one script. The jobs have 200 bytes, and are in a sorted set.
struct BacklogResult {
  std::string server;
  double take_seconds = 0;  // Removes all jobs at once, and returns them.
  double move_seconds = 0;  // Moves them to a list, one by one.
};

absl::StatusOr<std::vector<BacklogResult>> MeasureBacklog(const std::vector<JobServer>& servers,
                                                          const JobPlan& plan);

}  // namespace lamppost::bench

#endif  // LAMPPOST_TESTS_BENCH_JOBS_H_
