#include "tests/bench/commands.h"

#include <iostream>
#include <memory>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "tests/bench/cluster.h"
#include "tests/bench/files.h"
#include "tests/bench/redis_calls.h"

namespace lamppost::bench {
namespace {

constexpr int kCommandConnections = 50;
constexpr int64_t kCommandsConvergeMs = 600'000;
constexpr uint64_t kRecordOverheadBytes = 80;  // The key, the version, and the entry of the cache.
constexpr char kLimiterScript[] =
    "local n = redis.call('incr', KEYS[1]) if n == 1 then redis.call('expire', KEYS[1], 3600) end return n";

struct CommandRow {
  std::string name;
  std::vector<std::string> command;  // Empty: the queue.
  int pipeline = 1;
};

// Renewals come first, while each key still has this value.
std::vector<CommandRow> CommandRows(const std::string& same_value) {
  const std::string value = ChangingValue(same_value.size());
  return {
      {"SET EX, same value", {"SET", kRandomKey, same_value, "EX", "3600"}},
      {"SET EX", {"SET", kRandomKey, value, "EX", "3600"}},
      {"SET EX -P 16", {"SET", kRandomKey, value, "EX", "3600"}, 16},
      {"EXPIRE", {"EXPIRE", kRandomKey, "3600"}},
      {"GET", {"GET", kRandomKey}},
      {"GET -P 16", {"GET", kRandomKey}, 16},
      {"INCR", {"INCR", "counter:__rand_int__"}},
      {"HSET", {"HSET", "hash", "field:__rand_int__", value}},
      {"ZADD", {"ZADD", "scores", "__rand_int__", "member:__rand_int__"}},
      {"LPUSH+RPOP", {}},
      {"script", {"EVAL", kLimiterScript, "1", "limit:__rand_int__"}},
  };
}

class CommandBench {
 public:
  CommandBench(const RedisPrograms& redis, std::string directory, Report* report)
      : redis_(redis), directory_(std::move(directory)), report_(report), options_(report->options) {
    same_value_ = ChangingValue(options_.value_bytes);
    same_value_.back() = '.';
  }

  absl::Status Run() {
    absl::Status status = AddAllNodes(options_.node_program, "");
    if (status.ok()) status = options_.baseline_program.empty() ? AddReferences() : AddBaseline();
    for (const CommandRow& row : CommandRows(same_value_)) {
      if (status.ok()) status = Measure(row);
    }
    for (const std::unique_ptr<Cluster>& nodes : clusters_) status.Update(nodes->Stop());
    return status;
  }

 private:
  struct Server {
    int port;
    Contender contender;  // Without `run`.
  };

  enum : size_t { kInterval, kDefaults, kSmallCache, kFirstOther };  // Indexes of servers_.

  absl::Status AddAllNodes(const std::string& program, const std::string& prefix) {
    const uint64_t tenth_bytes = options_.command_keys * (options_.value_bytes + kRecordOverheadBytes) / 10;
    absl::Status status = AddNodes(program, prefix + "interval", "interval", {});
    if (status.ok()) status = AddNodes(program, prefix + "defaults", "sync", {});
    if (!status.ok()) return status;
    return AddNodes(program, prefix + "small cache", "interval",
                    {"--cache-bytes", absl::StrCat(std::max(tenth_bytes, uint64_t{2} << 20))});
  }

  absl::Status AddBaseline() {
    for (size_t i = 0; i < kFirstOther; ++i) pairs_.push_back({kFirstOther + i, i});
    return AddAllNodes(options_.baseline_program, "baseline, ");
  }

  // Compares the nodes with the defaults with Redis, the small cache with the large one, and the nodes with
  // interval with each reference.
  absl::Status AddReferences() {
    absl::Status status = AddReference("Redis", "redis-server");
    if (status.ok()) status = AddReference("Valkey", "valkey-server");
    if (status.ok()) status = AddReference("Kvrocks", "kvrocks");
    pairs_ = {{kFirstOther, kDefaults}, {kInterval, kSmallCache}};
    for (size_t i = kFirstOther; i < servers_.size(); ++i) pairs_.push_back({i, kInterval});
    return status;
  }

  absl::Status AddNodes(const std::string& program, const std::string& name, const std::string& durability,
                        std::vector<std::string> flags) {
    auto started =
        Cluster::Start(program, durability, NextDirectory(), 2, RedisPorts::kPrimary, std::move(flags));
    if (!started.ok()) return started.status();
    Cluster* const nodes = clusters_.emplace_back(*std::move(started)).get();
    const absl::StatusOr<int> node = nodes->WaitForPrimary();
    if (!node.ok()) return node.status();
    return Add({nodes->redis_port(*node),
                {name, nullptr, [nodes] { return nodes->CpuSeconds(); },
                 [nodes] { return nodes->WaitConverged(kCommandsConvergeMs); }}});
  }

  absl::Status AddReference(const std::string& name, const std::string& program) {
    const std::string path = FindProgram(program);
    if (path.empty()) {
      report_->notes.push_back(absl::StrCat(name, ": skipped, because it is not installed"));
      return absl::OkStatus();
    }
    auto started = RedisServers::Start({path, redis_.benchmark}, NextDirectory(), 1);
    if (!started.ok()) return started.status();
    RedisServers* const pair = references_.emplace_back(*std::move(started)).get();
    return Add(
        {pair->master_port(),
         {name, nullptr, [pair] { return pair->CpuSeconds(); }, [pair] { return pair->WaitConverged(); }}});
  }

  std::string NextDirectory() const { return absl::StrCat(directory_, "/", servers_.size()); }

  // Gives the server all keys, and a queue that never runs empty.
  absl::Status Add(Server server) {
    constexpr uint64_t kKeysInACall = 100;
    uint64_t next = 0;
    absl::Status status = MakeRedisCalls(server.port, options_.command_keys / kKeysInACall, [&](Random*) {
      RedisCall call;
      for (uint64_t i = 0; i < kKeysInACall; ++i)
        call.Add({"SET", RedisBenchmarkKeyAt(next++), same_value_, "EX", "3600"});
      return call.Add({"LPUSH", "queue", same_value_});
    });
    status.Update(server.contender.settle());
    servers_.push_back(std::move(server));
    return status;
  }

  Contender ContenderOf(const Server& server, const CommandRow& row) const {
    const auto push_and_pop = [this](Random*) {
      return RedisCall().Add({"LPUSH", "queue", same_value_}).Add({"RPOP", "queue"}, /*lines=*/2);
    };
    const RedisLoad load = {row.command, kCommandConnections, row.pipeline, options_.command_keys};
    Contender contender = server.contender;
    contender.name = absl::StrCat(row.name, ": ", contender.name);
    contender.run = row.command.empty() ? RedisCallsOf("", server.port, kCommandConnections, push_and_pop).run
                                        : RedisBenchmarkOf("", redis_, server.port, load, directory_).run;
    return contender;
  }

  absl::Status Measure(const CommandRow& row) {
    std::cerr << "bench: " << row.name << std::endl;
    std::vector<Contender> contenders;
    for (const Server& server : servers_) contenders.push_back(ContenderOf(server, row));
    const absl::StatusOr<std::vector<Ratio>> ratios =
        MeasureInTurns(contenders, pairs_, {options_.pairs, options_.round_ms, options_.warm_up_ms});
    if (ratios.ok()) report_->ratios.insert(report_->ratios.end(), ratios->begin(), ratios->end());
    return ratios.status();
  }

  const RedisPrograms redis_;
  const std::string directory_;
  Report* const report_;
  const Options& options_;
  std::string same_value_;
  std::vector<std::unique_ptr<Cluster>> clusters_;
  std::vector<std::unique_ptr<RedisServers>> references_;
  std::vector<Server> servers_;  // Of the clusters, and then of the references.
  std::vector<Pair> pairs_;
};

}  // namespace

absl::Status MeasureCommands(const RedisPrograms& redis, const std::string& directory, Report* report) {
  return CommandBench(redis, directory, report).Run();
}

}  // namespace lamppost::bench
