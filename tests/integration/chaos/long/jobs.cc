#include "tests/integration/chaos/long/jobs.h"

#include <algorithm>
#include <set>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"

namespace lamppost::chaos {
namespace {

constexpr char kQueueScript[] = R"(
  local from, to = 'old' .. ARGV[2], 'new' .. ARGV[2]
  if redis.call('HEXISTS', 'jobs:fields', from) == 0 then from, to = to, from end
  redis.call('HDEL', 'jobs:fields', from)
  redis.call('HSET', 'jobs:fields', to, ARGV[1])
  redis.call('LPUSH', 'jobs:waiting', ARGV[1])
  return redis.call('INCR', 'jobs:id'))";
// Leaves some jobs, so that both sides of a cut pop the same ones.
constexpr char kFinishScript[] = R"(
  if redis.call('LLEN', 'jobs:waiting') <= 500 then return 0 end
  return redis.call('SADD', 'jobs:finished', unpack(redis.call('RPOP', 'jobs:waiting', 2))))";

// Connections close while the nodes agree on one primary. REQUIRES: the command may run twice.
absl::StatusOr<cli::RedisReply> CallPatiently(RedisClient* client, const cli::RedisCommand& command) {
  const absl::Time deadline = absl::Now() + absl::Minutes(3);
  absl::StatusOr<cli::RedisReply> reply;
  while (!(reply = client->Call(command)).ok() && absl::Now() < deadline)
    absl::SleepFor(absl::Milliseconds(100));
  return reply;
}

absl::StatusOr<std::set<int64_t>> ReadJobs(RedisClient* client, const cli::RedisCommand& command) {
  const absl::StatusOr<cli::RedisReply> reply = CallPatiently(client, command);
  if (!reply.ok()) return reply.status();
  std::set<int64_t> jobs;
  for (const cli::RedisReply& element : reply->elements) jobs.insert(std::stoll(element.text));
  return jobs;
}

}  // namespace

absl::Status Jobs::Fill(RedisClient* client) {
  constexpr int64_t kFieldsInACommand = 2000;
  for (int64_t field = 0; field < kFields;) {
    cli::RedisCommand command = {"HSET", "jobs:fields"};
    for (int64_t i = 0; i < kFieldsInACommand; ++i, ++field)
      command.insert(command.end(), {absl::StrCat("old", field), "0"});
    if (absl::Status status = CallPatiently(client, command).status(); !status.ok()) return status;
  }
  return absl::OkStatus();
}

absl::Status Jobs::Work(RedisClient* client) {
  std::unique_lock lock(mutex_);
  const int64_t job = next_job_++;
  State& state = jobs_[job] = State::kSent;
  lock.unlock();
  const absl::StatusOr<cli::RedisReply> id =
      client->Call({"EVAL", kQueueScript, "0", absl::StrCat(job), absl::StrCat(job % kFields)});
  if (!id.ok()) return id.status();
  lock.lock();
  state = State::kAcknowledged;
  ids_.push_back(id->integer);
  lock.unlock();
  return client->Call({"EVAL", kFinishScript, "0"}).status();
}

absl::Status Jobs::CheckIds() {
  std::vector<int64_t> ids = std::exchange(ids_, {});
  if (!has_witness_) return absl::OkStatus();
  std::ranges::sort(ids);
  for (const int64_t id : ids) {
    if (id <= checked_id_) return absl::DataLossError(absl::StrCat("the id ", id, " was given twice"));
    checked_id_ = id;
  }
  return absl::OkStatus();
}

absl::StatusOr<std::string> Jobs::Check(RedisClient* client) {
  if (absl::Status status = CheckIds(); !status.ok()) return status;
  const auto wrong = [](int64_t job, absl::string_view how) {
    return absl::DataLossError(absl::StrCat("job ", job, " ", how));
  };
  const absl::StatusOr<std::set<int64_t>> waiting = ReadJobs(client, {"LRANGE", "jobs:waiting", "0", "-1"});
  if (!waiting.ok()) return waiting.status();
  absl::StatusOr<std::set<int64_t>> found = ReadJobs(client, {"SMEMBERS", "jobs:finished"});
  if (!found.ok()) return found.status();
  const size_t finished = found->size();
  for (const int64_t job : *waiting) {
    if (!found->insert(job).second) return wrong(job, "is finished, but still waits");
  }
  for (const int64_t job : *found) {
    if (!jobs_.contains(job)) return wrong(job, "has returned, or was never queued");
  }
  for (const auto& [job, state] : jobs_) {
    if (state != State::kSent && !found->contains(job)) return wrong(job, "was acknowledged, but is lost");
    if (state == State::kWaiting) continue;
    const int64_t field = job % kFields;
    if (found->contains(job)) is_renamed_[field].flip();
    const absl::StatusOr<cli::RedisReply> names = CallPatiently(
        client, {"HMGET", "jobs:fields", absl::StrCat("old", field), absl::StrCat("new", field)});
    if (!names.ok()) return names.status();
    if (names->elements[0].is_nil != is_renamed_[field] || names->elements[1].is_nil == is_renamed_[field])
      return wrong(job, "has only a part of the effects of its script");
  }
  const absl::StatusOr<cli::RedisReply> size = CallPatiently(client, {"HLEN", "jobs:fields"});
  if (!size.ok()) return size.status();
  if (size->integer != kFields)
    return absl::DataLossError(absl::StrCat("the hash has ", size->integer, " fields"));
  if (absl::Status status = CallPatiently(client, {"DEL", "jobs:finished"}).status(); !status.ok())
    return status;
  jobs_.clear();
  for (const int64_t job : *waiting) jobs_[job] = State::kWaiting;
  return absl::StrCat(finished, " jobs finished, ", waiting->size(), " waiting");
}

}  // namespace lamppost::chaos
