#include "tests/bench/run.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <functional>
#include <iostream>
#include <memory>
#include <numeric>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "clients/cpp/bulk_writer.h"
#include "clients/cpp/client.h"
#include "services/common/address.h"
#include "tests/bench/against_etcd.h"
#include "tests/bench/application.h"
#include "tests/bench/catch_up.h"
#include "tests/bench/churn.h"
#include "tests/bench/cluster.h"
#include "tests/bench/collections.h"
#include "tests/bench/commands.h"
#include "tests/bench/files.h"
#include "tests/bench/keys.h"
#include "tests/bench/kv_lanes.h"
#include "tests/bench/pairs.h"
#include "tests/bench/redis.h"
#include "tests/bench/redis_calls.h"
#include "tests/integration/testing/ports.h"
#include "tests/integration/testing/process.h"

namespace lamppost::bench {
namespace {

constexpr int64_t kConvergeMs = 600'000;
constexpr absl::Duration kEchoStopLimit = absl::Seconds(10);
constexpr int kIdleSeconds = 10;

void PrintProgress(const std::string& text) {
  std::cerr << "bench: " << text << std::endl;
}

// Measures how many small writes per second can be made durable. This limits the results of --durability
// sync.
absl::StatusOr<double> SyncsPerSecond(const std::string& directory) {
  const std::string path = directory + "/sync-probe";
  const int fd = open(path.c_str(), O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
  if (fd < 0) return absl::InternalError(absl::StrCat("cannot write to ", directory));
  const std::string block(4096, 'x');
  const auto start = std::chrono::steady_clock::now();
  const auto end = start + std::chrono::milliseconds(300);
  int syncs = 0;
  bool failed = false;
  while (!failed && std::chrono::steady_clock::now() < end) {
    failed = pwrite(fd, block.data(), block.size(), 4096 * (syncs % 256)) < 0 || fdatasync(fd) != 0;
    ++syncs;
  }
  close(fd);
  unlink(path.c_str());
  if (failed) return absl::InternalError(absl::StrCat("cannot sync in ", directory));
  return syncs / std::chrono::duration<double>(std::chrono::steady_clock::now() - start).count();
}

// Writes random keys over one BulkWrite stream for this time, in batches as `lamppost load` does. The result
// counts keys.
absl::StatusOr<LoadResult> RunBulkWrite(const std::string& target, const KeySpace& space, int64_t duration_ms,
                                        Random* random) {
  constexpr uint64_t kKeysPerWrite = 500;
  const absl::StatusOr<Address> address = ParseAddress(target);
  if (!address.ok()) return address.status();
  client::ClientOptions client_options;
  client_options.nodes = {*address};
  client::Client node(client_options);
  client::BulkOptions bulk_options;
  bulk_options.batches_max = 8;
  const auto start = std::chrono::steady_clock::now();
  const auto end = start + std::chrono::milliseconds(duration_ms);
  client::BulkWriter writer(&node, bulk_options);
  while (std::chrono::steady_clock::now() < end) {
    std::vector<kv::v1::WriteOperation> operations(kKeysPerWrite);
    // Each operation has its own part of the key space, because a batch must not contain a key twice.
    const uint64_t part = space.keys / kKeysPerWrite;
    for (uint64_t i = 0; i < kKeysPerWrite; ++i) {
      kv::v1::PutOperation* const put = operations[i].mutable_put();
      put->set_key(KeyAt(i * part + random->Below(part)));
      put->mutable_value()->set_data(RandomValue(space.value_bytes, random));
    }
    if (!writer.Add(std::move(operations))) break;
  }
  const client::BulkEnd bulk = writer.Finish();
  if (!bulk.status.ok()) return bulk.status;
  LoadResult result;
  result.calls = bulk.answered * kKeysPerWrite;
  result.seconds = std::chrono::duration<double>(std::chrono::steady_clock::now() - start).count();
  result.calls_per_second = static_cast<double>(result.calls) / result.seconds;
  return result;
}

// A run with its directory and its servers.
class Runner {
 public:
  Runner(const Options& options, Report* report)
      : options_(options),
        report_(report),
        plan_{options.pairs, options.round_ms, options.warm_up_ms},
        space_{options.key_space, options.value_bytes} {}

  absl::Status Run(const std::string& own_program) {
    absl::StatusOr<std::unique_ptr<TemporaryDirectory>> directory =
        TemporaryDirectory::Make(options_.work_directory);
    if (!directory.ok()) return directory.status();
    directory_ = *std::move(directory);
    absl::StatusOr<double> syncs = SyncsPerSecond(directory_->path());
    if (!syncs.ok()) return syncs.status();
    report_->syncs_per_second = *syncs;
    redis_programs_ = FindRedis();
    if (!options_.baseline_program.empty()) return CompareWithBaseline();
    absl::Status status = MeasurePage();
    if (status.ok()) status = MeasureJobs();
    if (status.ok()) status = CompareWithEtcd();
    if (status.ok()) status = MeasureIdle();
    if (status.ok()) status = StartEcho(own_program);
    if (status.ok()) status = MeasureSyncNodes();
    if (status.ok()) status = MeasureMaps();
    if (status.ok()) status = MeasureIntervalNodes();
    if (status.ok()) status = MeasureSingleNode();
    if (status.ok()) status = MeasureRedisProtocol();
    if (status.ok()) status = MeasurePrimary();
    if (status.ok()) status = MeasureCollections();
    if (status.ok()) status = MeasureIf(options_.parts.queue, &Runner::MeasureQueue);
    if (status.ok()) status = MeasureIf(options_.parts.hgetall, &Runner::MeasureHashReads);
    if (!status.ok()) return status;
    if (status = echo_->Stop(kEchoStopLimit).status(); !status.ok()) return status;
    if (status = CatchUp(); !status.ok()) return status;
    return ChurnOfKeys();
  }

 private:
  absl::Status StartEcho(const std::string& own_program) {
    const absl::StatusOr<int> port = testing::ReservePort();
    if (!port.ok()) return port.status();
    auto process =
        testing::Process::Start({.command = {own_program, "echo-server", "--port", absl::StrCat(*port),
                                             "--value-bytes", absl::StrCat(options_.value_bytes)},
                                 .output_path = Path("echo.log")});
    if (!process.ok()) return process.status();
    echo_ = *std::move(process);
    echo_channels_ = Connect(absl::StrCat("127.0.0.1:", *port), options_.channels);
    for (const auto& channel : echo_channels_) {
      if (channel->WaitForConnected(std::chrono::system_clock::now() + std::chrono::seconds(10))) continue;
      absl::Status status = echo_->CheckRunning();
      return status.ok() ? absl::DeadlineExceededError("the echo server does not answer") : status;
    }
    return absl::OkStatus();
  }

  absl::Status MeasurePage() {
    if (!options_.parts.page) return absl::OkStatus();
    PrintProgress("a page, without and with a slower disk");
    return MeasureWebApplication(redis_programs_, Path("page"), report_);
  }

  absl::Status MeasureJobs() {
    if (!options_.parts.bullmq && !options_.parts.backlog) return absl::OkStatus();
    PrintProgress("job queues, with a slower disk");
    return MeasureJobQueues(redis_programs_, Path("jobs"), report_);
  }

  absl::Status MeasureRedisProtocol() {
    if (!options_.parts.redis_protocol || redis_programs_.server.empty()) return absl::OkStatus();
    return MeasureCommands(redis_programs_, Path("commands"), report_);
  }

  absl::Status CompareWithBaseline() {
    absl::Status status = CompareCallsWithBaseline();
    if (status.ok()) status = MeasureRedisProtocol();
    return status.ok() ? MeasureIf(options_.parts.hgetall, &Runner::MeasureHashReads) : status;
  }

  absl::Status CompareCallsWithBaseline() {
    if (!options_.parts.get && !options_.parts.put_sync) return absl::OkStatus();
    SlowDisk disk(options_.disk_library, Path("disk"));
    absl::StatusOr<std::unique_ptr<Cluster>> baseline =
        StartNodes(options_.baseline_program, "sync", options_.nodes, disk.environment());
    if (!baseline.ok()) return baseline.status();
    absl::StatusOr<std::unique_ptr<Cluster>> nodes =
        StartNodes(options_.node_program, "sync", options_.nodes, disk.environment());
    if (!nodes.ok()) return nodes.status();
    const auto compare_puts = [&](const std::string& name) {
      if (!options_.parts.put_sync) return absl::OkStatus();
      return Compare(NodePuts("baseline, " + name, **baseline, RequestIds::kWithout),
                     NodePuts(name, **nodes, RequestIds::kWithout));
    };
    absl::Status status;
    if (options_.parts.get) status = Compare(NodeGets("baseline, Get", **baseline), NodeGets("Get", **nodes));
    if (status.ok()) status = compare_puts("Put, sync");
    if (status.ok()) status = disk.SlowDown();
    if (status.ok()) status = compare_puts("Put, sync, slower disk");
    status.Update((*baseline)->Stop());
    status.Update((*nodes)->Stop());
    return status;
  }

  absl::Status MeasureSyncNodes() {
    const Parts& parts = options_.parts;
    if (!parts.put_sync && !parts.get && !parts.increment) return absl::OkStatus();
    absl::Status status = StartNodes("sync", options_.nodes);
    if (status.ok() && parts.get) status = MeasureGets();
    if (status.ok() && parts.put_sync) status = MeasureSyncPuts();
    if (status.ok() && parts.increment) status = MeasureIncrements();
    if (status.ok()) status = nodes_->Stop();
    nodes_.reset();
    return status;
  }

  absl::Status MeasureIntervalNodes() {
    const bool with_redis =
        !redis_programs_.server.empty() && (options_.parts.redis || options_.parts.bulk_write);
    if (!options_.parts.put_interval && !with_redis) return absl::OkStatus();
    absl::Status status = StartNodes("interval", options_.nodes);
    if (status.ok() && options_.parts.put_interval) {
      status = Compare(EchoPuts(), NodePuts("Put, interval", *nodes_, RequestIds::kWithout));
    }
    if (status.ok() && with_redis) status = CompareWithRedis();
    if (status.ok()) status = nodes_->Stop();
    nodes_.reset();
    return status;
  }

  // Measures a single node, to show how much replication adds to the cost of a Put.
  absl::Status MeasureSingleNode() {
    if (!options_.parts.put_alone) return absl::OkStatus();
    absl::Status status = StartNodes("sync", 1);
    if (status.ok()) {
      status =
          Compare(EchoPuts(), NodePuts("Put, sync, one node without peers", *nodes_, RequestIds::kWithout));
    }
    if (status.ok()) status = nodes_->Stop();
    nodes_.reset();
    return status;
  }

  // The nodes hold all keys and have converged.
  absl::StatusOr<std::unique_ptr<Cluster>> StartNodes(const std::string& program,
                                                      const std::string& durability, int count,
                                                      const Environment& environment = {}) {
    PrintProgress(absl::StrCat("nodes: ", count, ", --durability ", durability));
    auto nodes = Cluster::Start(program, durability, Path(absl::StrCat("nodes-", ++clusters_)), count,
                                RedisPorts::kWithout, {}, environment);
    if (!nodes.ok()) return nodes;
    std::vector<int> all(count);
    std::iota(all.begin(), all.end(), 0);
    const absl::StatusOr<double> filled = Fill(**nodes, all, space_.keys, space_.value_bytes);
    if (!filled.ok()) return filled.status();
    if (absl::Status status = (*nodes)->WaitConverged(kConvergeMs); !status.ok()) return status;
    return nodes;
  }

  absl::Status StartNodes(const std::string& durability, int count) {
    absl::StatusOr<std::unique_ptr<Cluster>> nodes = StartNodes(options_.node_program, durability, count);
    if (nodes.ok()) nodes_ = *std::move(nodes);
    return nodes.status();
  }

  // Measures converged nodes without clients. Precedes the echo, which would close its idle connections.
  absl::Status MeasureIdle() {
    if (!options_.parts.idle) return absl::OkStatus();
    if (absl::Status status = StartNodes("sync", options_.nodes); !status.ok()) return status;
    PrintProgress("idle nodes");
    // Lets the nodes finish their work on the fill.
    std::this_thread::sleep_for(std::chrono::milliseconds(options_.warm_up_ms));
    const double before = nodes_->CpuSeconds();
    std::this_thread::sleep_for(std::chrono::seconds(kIdleSeconds));
    report_->idle_cpu_percent = 100 * (nodes_->CpuSeconds() - before) / kIdleSeconds / nodes_->size();
    absl::Status status = nodes_->Stop();
    nodes_.reset();
    return status;
  }

  absl::Status MeasureGets() {
    return Compare(LoadOf("echo, Get", GetLanes(echo_channels_, options_.concurrency, space_), EchoCpu()),
                   NodeGets("Get", *nodes_));
  }

  absl::Status MeasureSyncPuts() {
    absl::Status status = Compare(EchoPuts(), NodePuts("Put, sync", *nodes_, RequestIds::kWithout));
    if (!status.ok()) return status;
    const Contender echo_with_ids =
        LoadOf("echo, Put with request ids",
               PutLanes(echo_channels_, options_.concurrency, space_, RequestIds::kWith), EchoCpu());
    status = Compare(echo_with_ids, NodePuts("Put with request ids, sync", *nodes_, RequestIds::kWith));
    if (!status.ok()) return status;
    return Compare(EchoPuts(), PutsOnAllNodes());
  }

  absl::Status MeasureIncrements() {
    const auto increments = [this](const Channels& channels, std::string name, const KeySpace& space) {
      return WritesOf(std::move(name), IncrementLanes(channels, options_.concurrency, space), *nodes_);
    };
    absl::Status status =
        Compare(NodePuts("Put, sync", *nodes_, RequestIds::kWithout),
                increments(Connect(nodes_->Target(0), options_.channels), "Increment, sync", space_));
    if (status.ok())
      status = Compare(PutsOnAllNodes(), increments(AllNodes(), "Increment, spread over the nodes", space_));
    if (status.ok())
      status = Compare(PutsOnAllNodes(), increments(AllNodes(), "Increment, one key at all nodes", {1}));
    return status;
  }

  // Uses nodes of its own, because their work on the large maps would slow down later parts.
  absl::Status MeasureMaps() {
    if (!options_.parts.maps) return absl::OkStatus();
    absl::Status status = StartNodes("sync", options_.nodes);
    // Both sizes have the same number of fields in all.
    if (status.ok()) status = MeasureChangesOfAField({space_.keys, 20});
    if (status.ok()) status = MeasureChangesOfAField({space_.keys / 50, 1000});
    if (status.ok()) status = nodes_->Stop();
    nodes_.reset();
    return status;
  }

  absl::Status MeasureChangesOfAField(const MapSpace& space) {
    PrintProgress(absl::StrCat(space.maps, " maps of ", space.fields, " fields"));
    const Channels channels = Connect(nodes_->Target(0), options_.channels);
    if (absl::Status status = FillMaps(channels[0], space); !status.ok()) return status;
    if (absl::Status status = nodes_->WaitConverged(kConvergeMs); !status.ok()) return status;
    return Compare(NodePuts("Put, sync", *nodes_, RequestIds::kWithout),
                   WritesOf(absl::StrCat("UpdateMap, 1 field of ", space.fields, ", sync"),
                            UpdateMapLanes(channels, options_.concurrency, space), *nodes_));
  }

  absl::Status CompareWithEtcd() {
    if (!options_.parts.etcd) return absl::OkStatus();
    const std::string program = FindProgram("etcd");
    if (program.empty()) {
      report_->notes.push_back("etcd: skipped, because it is not installed");
      return absl::OkStatus();
    }
    PrintProgress("a pair with a witness, and three members of etcd");
    return MeasureAgainstEtcd(program, Path("against-etcd"), report_);
  }

  // Returns empty paths if Redis is not installed, or if no selected part needs it.
  RedisPrograms FindRedis() {
    const Parts& parts = options_.parts;
    if (!parts.page && !parts.redis && !parts.bulk_write && !parts.catch_up && !parts.redis_protocol &&
        !parts.redis_primary && !parts.bullmq && !parts.backlog)
      return {};
    RedisPrograms programs = {FindProgram("redis-server"), FindProgram("redis-benchmark")};
    if (!programs.server.empty() && !programs.benchmark.empty()) return programs;
    report_->notes.push_back(
        "Comparisons with Redis: skipped, because redis-server or redis-benchmark is not installed");
    return {};
  }

  absl::Status CompareWithRedis() {
    PrintProgress("a Redis master with two replicas");
    auto redis = RedisServers::Start(redis_programs_, Path("redis"), 2);
    if (!redis.ok()) return redis.status();
    absl::Status status;
    if (options_.parts.redis) {
      status = Compare(RedisCalls("Redis SET, everysec, by redis-benchmark", **redis, RedisLoadOf("SET", 1)),
                       NodePuts("Put, interval", *nodes_, RequestIds::kWithout));
    }
    if (status.ok() && options_.parts.bulk_write) {
      status = Compare(RedisCalls("Redis SET, redis-benchmark -P 16", **redis, RedisLoadOf("SET", 16)),
                       BulkWrites());
    }
    return status;
  }

  // Measures the price of one primary: for writes, and for the clients of a replica.
  absl::Status MeasurePrimary() {
    if (!options_.parts.redis_primary || redis_programs_.server.empty()) return absl::OkStatus();
    PrintProgress("two nodes with a primary, --durability sync");
    auto started = StartRedisNodes(options_.node_program);
    if (!started.ok()) return started.status();
    Cluster& nodes = **started;
    const absl::StatusOr<int> primary = nodes.WaitForPrimary();
    if (!primary.ok()) return primary.status();
    const auto before = nodes.Status(*primary);
    if (!before.ok()) return before.status();
    absl::Status status = CompareWithWait(nodes, *primary);
    if (status.ok()) status = CompareWithHaproxy(nodes, *primary);
    if (!status.ok()) return status;
    const auto after = nodes.Status(*primary);
    if (!after.ok()) return after.status();
    if (after->pair().epoch() != before->pair().epoch()) {
      report_->notes.push_back(
          "The ratios of the primary are invalid, because the in-sync set has changed: " +
          after->pair().detail());
    }
    return nodes.Stop();
  }

  absl::Status CompareWithWait(Cluster& nodes, int primary) {
    auto redis = StartRedisPair("always");
    if (!redis.ok()) return redis.status();
    const auto set_and_wait = [this](Random* random) {
      return RandomSet(space_, random).Add({"WAIT", "1", "0"});
    };
    return Compare(ServedBy(**redis, RedisCallsOf("Redis SET and WAIT 1 0, always", (*redis)->master_port(),
                                                  options_.concurrency, set_and_wait)),
                   CallsAt({&nodes, nodes.redis_port(primary)}, "SET at the primary, sync", Sets()));
  }

  absl::Status CompareWithHaproxy(Cluster& nodes, int primary) {
    const std::string program = FindProgram("haproxy");
    if (program.empty()) {
      report_->notes.push_back("Comparisons with HAProxy: skipped, because it is not installed");
      return absl::OkStatus();
    }
    const absl::StatusOr<Haproxy> proxy =
        StartHaproxy(program, nodes.redis_port(primary), options_.concurrency, directory_->path());
    if (!proxy.ok()) return proxy.status();
    for (const std::string command : {"GET", "SET"}) {
      const RedisLoad load = RedisLoadOf(command, 1);
      Contender proxied = RedisCalls(command + " through HAProxy", nodes, proxy->port, load);
      proxied.server_cpu_seconds = [&] { return nodes.CpuSeconds() + proxy->process->CpuSeconds(); };
      const absl::Status status = Compare(
          proxied, RedisCalls(command + " through a replica", nodes, nodes.redis_port(1 - primary), load));
      if (!status.ok()) return status;
    }
    return absl::OkStatus();
  }

  // The Redis port of a primary.
  struct Primary {
    Cluster* nodes;
    int port;
  };

  // Calls `measure` with two new nodes of the program.
  absl::Status WithPrimary(const std::string& program, const std::function<absl::Status(Primary)>& measure) {
    auto nodes = StartRedisNodes(program);
    if (!nodes.ok()) return nodes.status();
    const absl::StatusOr<int> primary = (*nodes)->WaitForPrimary();
    absl::Status status =
        primary.ok() ? measure({nodes->get(), (*nodes)->redis_port(*primary)}) : primary.status();
    status.Update((*nodes)->Stop());
    return status;
  }

  // Compares the changes of a large collection with those of a small one.
  absl::Status MeasureCollection(Primary primary, CollectionType type) {
    const MeasuredCollection small{type, kSmallCollectionMembers};
    const MeasuredCollection large{type, options_.members};
    PrintProgress(large.Name());
    absl::Status status = small.Fill(primary.port);
    if (status.ok()) status = large.Fill(primary.port);
    if (status.ok()) status = primary.nodes->WaitConverged(kConvergeMs);
    if (!status.ok()) return status;
    return Compare(CallsAt(primary, small.Name(), small.Changes()),
                   CallsAt(primary, large.Name(), large.Changes()));
  }

  // Compares a queue with SET, while it is new and after many jobs.
  absl::Status MeasureQueue(Primary primary) {
    const MeasuredQueue queue{options_.value_bytes};
    const auto compare = [&](const std::string& name) {
      if (absl::Status status = primary.nodes->WaitConverged(kConvergeMs); !status.ok()) return status;
      report_->notes.push_back(absl::StrCat("Files of a node before \"", name, "\": ",
                                            FileBytes(primary.nodes->DataDirectory(0)) >> 20, " MiB"));
      return Compare(CallsAt(primary, "SET at the primary, sync", Sets()),
                     CallsAt(primary, name, queue.Jobs()));
    };
    absl::Status status = queue.Fill(primary.port);
    if (status.ok()) status = compare("RPUSH+LPOP, new queue");
    PrintProgress(absl::StrCat(options_.jobs, " jobs"));
    if (status.ok()) status = queue.PassJobs(primary.port, options_.jobs);
    return status.ok() ? compare(absl::StrCat("RPUSH+LPOP, after ", options_.jobs, " jobs")) : status;
  }

  // Each measurement has nodes of its own, so that it does not pay for the compactions of another.
  absl::Status MeasureCollections() {
    if (!options_.parts.collections) return absl::OkStatus();
    for (const auto type : {CollectionType::kHash, CollectionType::kSet, CollectionType::kSortedSet}) {
      const absl::Status status = WithPrimary(
          options_.node_program, [&](Primary primary) { return MeasureCollection(primary, type); });
      if (!status.ok()) return status;
    }
    return absl::OkStatus();
  }

  // Compares HGETALL with that of the baseline program, or without one with HGET.
  absl::Status MeasureHashReads(Primary primary) {
    const MeasuredHashes hashes{space_.keys / kSmallCollectionMembers};
    const auto fill = [&hashes](Primary at) {
      const absl::Status status = hashes.Fill(at.port);
      return status.ok() ? at.nodes->WaitConverged(kConvergeMs) : status;
    };
    if (absl::Status status = fill(primary); !status.ok()) return status;
    const Contender reads = CallsAt(primary, "HGETALL of 10 fields", hashes.Reads());
    if (options_.baseline_program.empty())
      return Compare(CallsAt(primary, "HGET of 1 field", hashes.ReadsOfAField()), reads);
    return WithPrimary(options_.baseline_program, [&](Primary baseline) {
      const absl::Status status = fill(baseline);
      return status.ok() ? Compare(CallsAt(baseline, "baseline, HGETALL", hashes.Reads()), reads) : status;
    });
  }

  absl::Status MeasureIf(bool is_selected, absl::Status (Runner::*measure)(Primary)) {
    if (!is_selected) return absl::OkStatus();
    return WithPrimary(options_.node_program, [&](Primary primary) { return (this->*measure)(primary); });
  }

  MakeRedisCall Sets() const {
    return [this](Random* random) { return RandomSet(space_, random); };
  }

  Contender CallsAt(Primary primary, std::string name, MakeRedisCall make_call) const {
    return ServedBy(*primary.nodes,
                    RedisCallsOf(std::move(name), primary.port, options_.concurrency, std::move(make_call)));
  }

  // Two nodes that hold the keys of redis-benchmark and have converged.
  absl::StatusOr<std::unique_ptr<Cluster>> StartRedisNodes(const std::string& program) {
    auto nodes =
        Cluster::Start(program, "sync", Path(absl::StrCat("nodes-", ++clusters_)), 2, RedisPorts::kPrimary);
    if (!nodes.ok()) return nodes;
    absl::Status status = FillWithMset((*nodes)->redis_port(0), space_, RedisBenchmarkKeyAt);
    if (status.ok()) status = (*nodes)->WaitConverged(kConvergeMs);
    if (!status.ok()) return status;
    return nodes;
  }

  // The same with a Redis master and one replica.
  absl::StatusOr<std::unique_ptr<RedisServers>> StartRedisPair(const std::string& appendfsync) {
    auto redis =
        RedisServers::Start(redis_programs_, Path(absl::StrCat("redis-", ++clusters_)), 1, appendfsync);
    if (!redis.ok()) return redis;
    absl::Status status = FillWithMset((*redis)->master_port(), space_, RedisBenchmarkKeyAt);
    if (status.ok()) status = (*redis)->WaitConverged();
    if (!status.ok()) return status;
    return redis;
  }

  // command: GET or SET.
  RedisLoad RedisLoadOf(const std::string& command, int pipeline) const {
    RedisLoad load = {{command, kRandomKey}, options_.concurrency, pipeline, space_.keys};
    if (command == "SET") load.command.push_back(ChangingValue(space_.value_bytes));
    return load;
  }

  Contender RedisCalls(std::string name, RedisServers& redis, const RedisLoad& load) {
    return ServedBy(redis, RedisBenchmarkOf(std::move(name), redis_programs_, redis.master_port(), load,
                                            directory_->path()));
  }

  Contender RedisCalls(std::string name, Cluster& nodes, int port, const RedisLoad& load) {
    return ServedBy(nodes,
                    RedisBenchmarkOf(std::move(name), redis_programs_, port, load, directory_->path()));
  }

  static Contender ServedBy(RedisServers& redis, Contender calls) {
    calls.server_cpu_seconds = [&redis] { return redis.CpuSeconds(); };
    calls.settle = [&redis] { return redis.WaitConverged(); };
    return calls;
  }

  static Contender ServedBy(Cluster& nodes, Contender calls) {
    calls.server_cpu_seconds = CpuOf(nodes);
    calls.settle = [&nodes] { return nodes.WaitConverged(kConvergeMs); };
    return calls;
  }

  Contender BulkWrites() {
    Contender writes;
    writes.name = "BulkWrite, interval";
    writes.run = [this, random = Random(1)](int64_t duration_ms) mutable {
      return RunBulkWrite(nodes_->Target(0), space_, duration_ms, &random);
    };
    writes.server_cpu_seconds = CpuOf(*nodes_);
    writes.settle = [this] { return nodes_->WaitConverged(kConvergeMs); };
    return writes;
  }

  absl::Status CatchUp() {
    if (!options_.parts.catch_up) return absl::OkStatus();
    PrintProgress(absl::StrCat("catch-up of a node that misses ", options_.catch_up_keys, " keys"));
    absl::StatusOr<CatchUpResult> result = MeasureCatchUp(options_, redis_programs_, Path("catch-up"));
    if (!result.ok()) return result.status();
    report_->ratios.push_back(result->live_puts);
    report_->catch_up = *std::move(result);
    return absl::OkStatus();
  }

  absl::Status ChurnOfKeys() {
    if (!options_.parts.churn) return absl::OkStatus();
    PrintProgress("new keys, without and with an expiry");
    const absl::StatusOr<ChurnResult> result = MeasureChurn(options_, Path("churn"));
    if (result.ok()) report_->churn = *result;
    return result.status();
  }

  std::function<double()> EchoCpu() {
    return [this] { return echo_->CpuSeconds(); };
  }

  static std::function<double()> CpuOf(Cluster& nodes) {
    return [&nodes] { return nodes.CpuSeconds(); };
  }

  Contender EchoPuts() {
    return LoadOf("echo, Put", PutLanes(echo_channels_, options_.concurrency, space_, RequestIds::kWithout),
                  EchoCpu());
  }

  Contender NodeGets(std::string name, Cluster& nodes) {
    const int node = 1;  // Not the node that receives the writes.
    const Channels channels = Connect(nodes.Target(node), options_.channels);
    return LoadOf(std::move(name), GetLanes(channels, options_.concurrency, space_), CpuOf(nodes));
  }

  Contender NodePuts(std::string name, Cluster& nodes, RequestIds ids) {
    const Channels channels = Connect(nodes.Target(0), options_.channels);
    return PutsOn(channels, std::move(name), nodes, ids);
  }

  Channels AllNodes() {
    Channels channels;
    for (int i = 0; i < std::max(options_.channels, nodes_->size()); ++i) {
      channels.push_back(Connect(nodes_->Target(i % nodes_->size()), 1)[0]);
    }
    return channels;
  }

  Contender PutsOnAllNodes() {
    return PutsOn(AllNodes(), "Put, sync, spread over the nodes", *nodes_, RequestIds::kWithout);
  }

  Contender PutsOn(const Channels& channels, std::string name, Cluster& nodes, RequestIds ids) {
    return WritesOf(std::move(name), PutLanes(channels, options_.concurrency, space_, ids), nodes);
  }

  Contender WritesOf(std::string name, Lanes lanes, Cluster& nodes) {
    Contender writes = LoadOf(std::move(name), std::move(lanes), CpuOf(nodes));
    // The replication of a round's writes belongs to this round.
    writes.settle = [&nodes] { return nodes.WaitConverged(kConvergeMs); };
    return writes;
  }

  absl::Status Compare(const Contender& base, const Contender& subject) {
    absl::StatusOr<Ratio> ratio = MeasurePairs(base, subject, plan_);
    if (!ratio.ok()) return ratio.status();
    PrintProgress(absl::StrFormat("%s / %s = %.2f (%.0f / %.0f per second)", ratio->subject.name,
                                  ratio->base.name, ratio->median, ratio->subject.per_second,
                                  ratio->base.per_second));
    report_->ratios.push_back(*std::move(ratio));
    return absl::OkStatus();
  }

  std::string Path(const std::string& name) const { return absl::StrCat(directory_->path(), "/", name); }

  const Options& options_;
  Report* const report_;
  const PairPlan plan_;
  const KeySpace space_;
  std::unique_ptr<TemporaryDirectory> directory_;  // Must outlive the processes.
  std::unique_ptr<testing::Process> echo_;
  Channels echo_channels_;
  RedisPrograms redis_programs_;  // Empty without Redis.
  int clusters_ = 0;              // Started so far.
  std::unique_ptr<Cluster> nodes_;
};

}  // namespace

absl::Status Run(const Options& options, const std::string& own_program, Report* report) {
  const auto start = std::chrono::steady_clock::now();
  report->options = options;
  report->processors = static_cast<int>(std::thread::hardware_concurrency());
  const absl::Status status = Runner(options, report).Run(own_program);
  report->seconds = std::chrono::duration<double>(std::chrono::steady_clock::now() - start).count();
  return status;
}

}  // namespace lamppost::bench
