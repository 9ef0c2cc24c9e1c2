#include "tests/bench/jobs.h"

#include <poll.h>

#include <algorithm>
#include <filesystem>
#include <sstream>

#include "absl/strings/escaping.h"
#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "tests/bench/keys.h"
#include "tests/bench/pairs.h"
#include "tests/bench/redis_calls.h"
#include "tests/integration/testing/process.h"

namespace lamppost::bench {
namespace {

constexpr absl::Duration kJobRoundLimit = absl::Minutes(10);
constexpr size_t kDueJobBytes = 200;
constexpr uint64_t kDueJobsPerCommand = 1000;

// The schedulers of Huey and others take their due tasks in this way.
constexpr char kTakeDueJobs[] = R"(
local jobs = redis.call('ZRANGEBYSCORE', KEYS[1], '-inf', '+inf')
assert(redis.call('ZREMRANGEBYSCORE', KEYS[1], '-inf', '+inf') == tonumber(ARGV[1]))
return jobs)";
constexpr char kMoveDueJobs[] = R"(
for _, job in ipairs(redis.call('ZRANGEBYSCORE', KEYS[1], '-inf', '+inf')) do
  redis.call('RPUSH', KEYS[2], job)
  redis.call('ZREM', KEYS[1], job)
end
assert(redis.call('LLEN', KEYS[2]) == tonumber(ARGV[1])))";

// Returns a result for each server, in which each of `figures` is the median of the server's rounds.
template <typename Result>
absl::StatusOr<std::vector<Result>> MediansOfRounds(
    const std::vector<JobServer>& servers, int rounds, const std::vector<double Result::*>& figures,
    const std::function<absl::StatusOr<Result>(const JobServer&)>& run_round) {
  std::vector<std::vector<Result>> by_server(servers.size());
  for (int round = 0; round < rounds; ++round) {
    for (size_t i = 0; i < servers.size(); ++i) {
      const absl::StatusOr<Result> result = run_round(servers[i]);
      if (!result.ok()) return result.status();
      by_server[i].push_back(*result);
    }
  }
  std::vector<Result> medians;
  for (const std::vector<Result>& results : by_server) {
    Result& median = medians.emplace_back(results.front());
    for (const auto figure : figures) {
      std::vector<double> values;
      for (const Result& result : results) values.push_back(result.*figure);
      median.*figure = Median(values);
    }
  }
  return medians;
}

// Leaves time for the work that follows the replies, so that the next measurement does not pay for it.
absl::Status SettleJobs(const JobServer& server) {
  const absl::Status status = server.wait_converged();
  absl::SleepFor(absl::Seconds(1));
  return status;
}

absl::StatusOr<BullmqResult> RunBullmqRound(const JobServer& server, uint64_t jobs, const std::string& client,
                                            const std::string& directory) {
  const std::string output_path = directory + "/bullmq.out";
  std::filesystem::remove(output_path);
  const double cpu_before = server.cpu_seconds();
  const uint64_t written_before = server.written_bytes();
  auto process = testing::Process::Start({.command = {client, absl::StrCat(server.port), absl::StrCat(jobs)},
                                          .output_path = output_path,
                                          .error_path = directory + "/bullmq.log"});
  if (!process.ok()) return process.status();
  const absl::StatusOr<int> exit_code = (*process)->Wait(kJobRoundLimit);
  if (!exit_code.ok()) return exit_code.status();
  double add_seconds = 0;
  double run_seconds = 0;
  std::istringstream output(testing::ReadFile(output_path));
  if (*exit_code != 0 || !(output >> add_seconds >> run_seconds)) return (*process)->CheckRunning();
  if (absl::Status status = SettleJobs(server); !status.ok()) return status;
  const auto count = static_cast<double>(jobs);
  return BullmqResult{server.name, count / add_seconds, count / run_seconds,
                      (server.cpu_seconds() - cpu_before) * 1e6 / count,
                      static_cast<double>(server.written_bytes() - written_before) / count};
}

absl::Status AddDueJobs(RedisConnection* connection, uint64_t jobs, Random* random) {
  absl::Status status;
  for (uint64_t first = 0; first < jobs && status.ok(); first += kDueJobsPerCommand) {
    std::vector<std::string> command = {"ZADD", "due"};
    for (uint64_t i = first; i < std::min(first + kDueJobsPerCommand, jobs); ++i) {
      command.push_back(absl::StrCat(i));
      command.push_back(absl::BytesToHexString(RandomValue(kDueJobBytes / 2, random)));
    }
    status = connection->Call(RedisCall().Add(command));
  }
  return status;
}

// Builds a backlog, and returns the seconds in which the script clears it.
absl::StatusOr<double> ClearBacklog(const JobServer& server, uint64_t jobs, const std::string& script,
                                    size_t reply_lines, Random* random) {
  RedisConnection connection(server.port);
  absl::Status status = AddDueJobs(&connection, jobs, random);
  if (status.ok()) status = SettleJobs(server);
  if (!status.ok()) return status;
  const absl::Time start = absl::Now();
  status = connection.Send(
      RedisCall().Add({"EVAL", script, "2", "due", "ready", absl::StrCat(jobs)}, reply_lines));
  // The reply can take longer than Receive waits.
  pollfd reply = {connection.fd(), POLLIN, 0};
  if (status.ok()) poll(&reply, 1, static_cast<int>(absl::ToInt64Milliseconds(kJobRoundLimit)));
  while (status.ok() && !connection.is_answered()) status = connection.Receive();
  const double seconds = absl::ToDoubleSeconds(absl::Now() - start);
  if (status.ok()) status = connection.Call(RedisCall().Add({"DEL", "ready"}));
  if (status.ok()) status = SettleJobs(server);
  if (!status.ok()) return status;
  return seconds;
}

}  // namespace

absl::StatusOr<std::vector<BullmqResult>> MeasureBullmq(const std::vector<JobServer>& servers,
                                                        const JobPlan& plan, const std::string& client,
                                                        const std::string& directory) {
  return MediansOfRounds<BullmqResult>(
      servers, plan.rounds,
      {&BullmqResult::added_per_second, &BullmqResult::run_per_second, &BullmqResult::cpu_us_per_job,
       &BullmqResult::written_bytes_per_job},
      [&](const JobServer& server) { return RunBullmqRound(server, plan.jobs, client, directory); });
}

absl::StatusOr<std::vector<BacklogResult>> MeasureBacklog(const std::vector<JobServer>& servers,
                                                          const JobPlan& plan) {
  Random random(1);
  const auto run_round = [&](const JobServer& server) -> absl::StatusOr<BacklogResult> {
    const absl::StatusOr<double> take =
        ClearBacklog(server, plan.jobs, kTakeDueJobs, 1 + 2 * plan.jobs, &random);
    if (!take.ok()) return take.status();
    const absl::StatusOr<double> move = ClearBacklog(server, plan.jobs, kMoveDueJobs, 1, &random);
    if (!move.ok()) return move.status();
    return BacklogResult{server.name, *take, *move};
  };
  return MediansOfRounds<BacklogResult>(
      servers, plan.rounds, {&BacklogResult::take_seconds, &BacklogResult::move_seconds}, run_round);
}

}  // namespace lamppost::bench
