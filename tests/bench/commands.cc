#include "tests/bench/commands.h"

#include <algorithm>
#include <iostream>
#include <memory>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "tests/bench/cluster.h"
#include "tests/bench/files.h"
#include "tests/bench/redis_calls.h"

namespace lamppost::bench {
namespace {

constexpr int kCommandConnections = 50;
constexpr int64_t kCommandsConvergeMs = 600'000;
constexpr uint64_t kSmallCollectionMembers = 10;
constexpr char kLimiterScript[] =
    "local n = redis.call('incr', KEYS[1]) if n == 1 then redis.call('expire', KEYS[1], 3600) end return n";

struct CommandRow {
  std::string name;
  RedisWords command;
  int pipeline = 1;
};

// LPUSH gives RPOPLPUSH its queue, which then never runs empty.
std::vector<CommandRow> CommandRows(const std::string& value) {
  return {
      {"SET EX", {"SET", kRandomKey, value, "EX", "3600"}},
      {"SET EX -P 16", {"SET", kRandomKey, value, "EX", "3600"}, 16},
      {"EXPIRE", {"EXPIRE", kRandomKey, "3600"}},
      {"GET", {"GET", kRandomKey}},
      {"GET -P 16", {"GET", kRandomKey}, 16},
      {"GET, absent", {"GET", "absent:__rand_int__"}},
      {"GET, absent, -P 16", {"GET", "absent:__rand_int__"}, 16},
      {"INCR", {"INCR", "counter:__rand_int__"}},
      {"HSET", {"HSET", "hash", kRandomKey, value}},
      {"ZADD", {"ZADD", "scores", "__rand_int__", kRandomKey}},
      {"LPUSH", {"LPUSH", "queue", value}},
      {"RPOPLPUSH", {"RPOPLPUSH", "queue", "queue"}},
      {"script", {"EVAL", kLimiterScript, "1", "limit:__rand_int__"}},
  };
}

// Owns the servers of one measurement.
class CommandBench {
 public:
  CommandBench(const RedisPrograms& redis, std::string directory, Report* report)
      : redis_(redis), directory_(std::move(directory)), report_(report), options_(report->options) {}

  // The first server is the subject of all ratios.
  absl::Status RunCommands(int replicas) {
    const std::string suffix = replicas == 0 ? "" : " + replica";
    absl::Status status = AddNodes(replicas == 0 ? "node" : "pair", options_.node_program, 1 + replicas);
    if (!options_.baseline_program.empty()) {
      if (status.ok()) status = AddNodes("baseline" + suffix, options_.baseline_program, 1 + replicas);
    } else {
      if (status.ok()) status = AddReference("Redis" + suffix, "redis-server", replicas, "always");
      if (status.ok()) status = AddReference("Valkey" + suffix, "valkey-server", replicas, "always");
      if (status.ok()) status = AddReference("Kvrocks" + suffix, "kvrocks", replicas, "always");
      if (status.ok())
        status = AddReference("Redis, everysec" + suffix, "redis-server", replicas, "everysec");
    }
    for (const Server& server : servers_) {
      if (status.ok()) status = FillKeys(server);
    }
    for (const CommandRow& row : CommandRows(value_)) {
      std::vector<Contender> contenders;
      for (const Server& server : servers_)
        contenders.push_back(
            CallsAt(server, row.name, LoadFor(row.command, options_.command_keys, row.pipeline)));
      if (status.ok()) status = CompareWithOthers(contenders);
    }
    return Stop(status);
  }

  // element: the words after the key, for one element.
  absl::Status RunCollection(const std::string& verb, const RedisWords& element) {
    absl::Status status = AddNodes("pair", options_.node_program, 2);
    if (!status.ok()) return status;
    std::vector<Contender> contenders;
    for (const uint64_t members : {options_.members, kSmallCollectionMembers}) {
      RedisWords command = {verb, absl::StrCat("of-", members)};
      status.Update(FillWithCommands(servers_[0].port, command, members, [&](uint64_t index) {
        RedisWords words = element;
        for (std::string& word : words)
          absl::StrReplaceAll({{"__rand_int__", RedisBenchmarkDigits(index)}}, &word);
        return words;
      }));
      command.insert(command.end(), element.begin(), element.end());
      contenders.push_back(
          CallsAt(servers_[0], absl::StrCat(verb, ", 1 of ", members), LoadFor(command, members)));
    }
    if (status.ok()) status = servers_[0].contender.settle();
    return Stop(status.ok() ? CompareWithOthers(contenders) : status);
  }

  absl::Status RunQueue() {
    absl::Status status = AddNodes("pair", options_.node_program, 2);
    if (!status.ok()) return status;
    std::vector<Contender> contenders;
    for (const uint64_t jobs : {options_.jobs, uint64_t{0}}) {
      const std::string queue = absl::StrCat("after-", jobs);
      status.Update(PassJobs(queue, jobs));
      contenders.push_back(CallsAt(servers_[0], absl::StrCat("RPOPLPUSH after ", jobs, " jobs"),
                                   LoadFor({"RPOPLPUSH", queue, queue}, 1)));
    }
    if (status.ok()) status = servers_[0].contender.settle();
    return Stop(status.ok() ? CompareWithOthers(contenders) : status);
  }

  absl::Status RunReplica(const std::string& haproxy) {
    absl::Status status = AddNodes("replica", options_.node_program, 2);
    if (status.ok()) status = FillKeys(servers_[0]);
    if (!status.ok()) return status;
    const absl::StatusOr<Haproxy> proxy =
        StartHaproxy(haproxy, servers_[0].port, kCommandConnections, directory_);
    if (!proxy.ok()) return proxy.status();
    Cluster* const pair = nodes_[0].cluster.get();
    const Server replica = {pair->redis_port(1 - nodes_[0].primary), servers_[0].contender};
    const Server proxied = {
        proxy->port,
        {"HAProxy", nullptr, [&] { return pair->CpuSeconds() + proxy->process->CpuSeconds(); },
         servers_[0].contender.settle}};
    for (const RedisWords& command : {RedisWords{"GET", kRandomKey}, RedisWords{"SET", kRandomKey, value_}}) {
      const RedisLoad load = LoadFor(command, options_.command_keys);
      if (status.ok())
        status = CompareWithOthers({CallsAt(replica, command[0], load), CallsAt(proxied, command[0], load)});
    }
    return Stop(status);
  }

 private:
  struct Server {
    int port;
    Contender contender;  // Without `run`.
  };
  struct Nodes {
    std::unique_ptr<Cluster> cluster;
    int primary;
    uint64_t epoch;
  };

  absl::Status AddNodes(const std::string& name, const std::string& program, int count) {
    auto started = Cluster::Start(program, "sync", NextDirectory(), count, RedisPorts::kPrimary);
    if (!started.ok()) return started.status();
    Cluster* const cluster = started->get();
    const absl::StatusOr<int> primary = cluster->WaitForPrimary();
    if (!primary.ok()) return primary.status();
    const auto state = cluster->Status(*primary);
    if (!state.ok()) return state.status();
    nodes_.push_back({*std::move(started), *primary, state->pair().epoch()});
    servers_.push_back({cluster->redis_port(*primary),
                        {name, nullptr, [cluster] { return cluster->CpuSeconds(); },
                         [cluster] { return cluster->WaitConverged(kCommandsConvergeMs); }}});
    return absl::OkStatus();
  }

  absl::Status AddReference(const std::string& name, const std::string& program, int replicas,
                            const std::string& appendfsync) {
    const std::string path = FindProgram(program);
    if (path.empty()) {
      report_->notes.push_back(absl::StrCat(name, ": skipped, because it is not installed"));
      return absl::OkStatus();
    }
    auto started = RedisServers::Start({path, redis_.benchmark}, NextDirectory(), replicas, appendfsync);
    if (!started.ok()) return started.status();
    RedisServers* const redis = references_.emplace_back(*std::move(started)).get();
    servers_.push_back({redis->master_port(),
                        {name, nullptr, [redis] { return redis->CpuSeconds(); },
                         [redis] { return redis->WaitConverged(); }}});
    return absl::OkStatus();
  }

  std::string NextDirectory() const { return absl::StrCat(directory_, "/", servers_.size()); }

  // Returns the first error, beginning with `status`. A primary that has dropped its replica would look
  // faster than it is.
  absl::Status Stop(absl::Status status) {
    for (const auto& [cluster, primary, epoch] : nodes_) {
      if (const auto state = cluster->Status(primary); state.ok() && state->pair().epoch() != epoch) {
        report_->notes.push_back("The ratios of a pair are invalid, because its in-sync set has changed: " +
                                 state->pair().detail());
      }
      status.Update(cluster->Stop());
    }
    return status;
  }

  absl::Status FillKeys(const Server& server) const {
    const absl::Status status =
        FillWithMset(server.port, {options_.command_keys, options_.value_bytes}, RedisBenchmarkKeyAt);
    return status.ok() ? server.contender.settle() : status;
  }

  // Leaves a backlog in the queue, so that no job is popped in the commit that pushes it.
  absl::Status PassJobs(const std::string& queue, uint64_t jobs) const {
    constexpr uint64_t kBacklogJobs = 10'000;
    const int port = servers_[0].port;
    const auto push = [&](uint64_t count) {
      return FillWithCommands(port, {"RPUSH", queue}, count, [&](uint64_t) { return RedisWords{value_}; });
    };
    absl::Status status = push(kBacklogJobs);
    for (uint64_t left = jobs; status.ok() && left > 0; left -= std::min(left, kBacklogJobs)) {
      status = push(std::min(left, kBacklogJobs));
      status.Update(RedisConnection(port).Call(
          RedisCall().Add({"LTRIM", queue, absl::StrCat("-", kBacklogJobs), "-1"})));
    }
    return status;
  }

  static RedisLoad LoadFor(RedisWords command, uint64_t keys, int pipeline = 1) {
    return {std::move(command), kCommandConnections, pipeline, keys};
  }

  Contender CallsAt(const Server& server, const std::string& name, const RedisLoad& load) const {
    Contender contender = server.contender;
    contender.name = absl::StrCat(name, ": ", contender.name);
    contender.run = RedisBenchmarkOf("", redis_, server.port, load, directory_).run;
    return contender;
  }

  // Reports the ratio of the first contender to each other one.
  absl::Status CompareWithOthers(const std::vector<Contender>& contenders) {
    std::cerr << "bench: " << contenders[0].name << std::endl;
    std::vector<Pair> pairs;
    for (size_t i = 1; i < contenders.size(); ++i) pairs.push_back({.base = i, .subject = 0});
    const absl::StatusOr<std::vector<Ratio>> ratios =
        MeasureInTurns(contenders, pairs, {options_.pairs, options_.round_ms, options_.warm_up_ms});
    if (ratios.ok()) report_->ratios.insert(report_->ratios.end(), ratios->begin(), ratios->end());
    return ratios.status();
  }

  const RedisPrograms redis_;
  const std::string directory_;
  Report* const report_;
  const Options& options_;
  const std::string value_ = ChangingValue(options_.value_bytes);
  std::vector<Nodes> nodes_;
  std::vector<std::unique_ptr<RedisServers>> references_;
  std::vector<Server> servers_;
};

}  // namespace

absl::Status MeasureCommands(const RedisPrograms& redis, int replicas, const std::string& directory,
                             Report* report) {
  return CommandBench(redis, directory, report).RunCommands(replicas);
}

// Each measurement has nodes of its own, so that it does not pay for the compactions of another.
absl::Status MeasureCollections(const RedisPrograms& redis, const std::string& directory, Report* report) {
  for (const auto& [verb, element] : {std::pair("HSET", RedisWords{kRandomKey, "value:__rand_int__"}),
                                      {"SADD", RedisWords{kRandomKey}},
                                      {"ZADD", RedisWords{"__rand_int__", kRandomKey}}}) {
    const absl::Status status =
        CommandBench(redis, absl::StrCat(directory, "/", verb), report).RunCollection(verb, element);
    if (!status.ok()) return status;
  }
  return CommandBench(redis, directory + "/queue", report).RunQueue();
}

absl::Status MeasureReplica(const RedisPrograms& redis, const std::string& directory, Report* report) {
  const std::string haproxy = FindProgram("haproxy");
  if (!haproxy.empty()) return CommandBench(redis, directory, report).RunReplica(haproxy);
  report->notes.push_back("Comparisons with HAProxy: skipped, because it is not installed");
  return absl::OkStatus();
}

}  // namespace lamppost::bench
