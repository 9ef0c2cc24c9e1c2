// A Redis master with its replicas and HAProxy on loopback, for comparison, and redis-benchmark as a client.
#ifndef LAMPPOST_TESTS_BENCH_REDIS_H_
#define LAMPPOST_TESTS_BENCH_REDIS_H_

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "tests/bench/files.h"
#include "tests/bench/kv_lanes.h"
#include "tests/bench/pairs.h"
#include "tests/integration/testing/process.h"

namespace lamppost::bench {

struct RedisPrograms {
  std::string server;
  std::string benchmark;
};

inline constexpr char kRandomKey[] = "key:__rand_int__";

using RedisWords = std::vector<std::string>;

struct RedisLoad {
  // redis-benchmark replaces each __rand_int__ by twelve digits, which name one of the keys.
  RedisWords command;
  int connections = 0;
  int pipeline = 1;  // The calls in flight on each connection.
  uint64_t keys = 0;
};

// Returns a contender that runs redis-benchmark with random keys against a port on loopback. A round lasts
// about the requested time, and an error reply fails it. The program's output goes into `directory`.
Contender RedisBenchmarkOf(std::string name, const RedisPrograms& programs, int port, const RedisLoad& load,
                           const std::string& directory);

// Sends the words of `count` items to a port on loopback, many after each copy of `command`. REQUIRES: its
// reply is one line.
absl::Status FillWithCommands(int port, const RedisWords& command, uint64_t count,
                              const std::function<RedisWords(uint64_t)>& item_at);
// Writes all keys of a key space with MSET to a port on loopback. `key_at` names the keys.
absl::Status FillWithMset(int port, const KeySpace& space,
                          const std::function<std::string(uint64_t)>& key_at);

// Returns a word for RedisLoad that becomes one of many values of about this size.
std::string ChangingValue(size_t bytes);

// The index-th text that redis-benchmark uses for __rand_int__, and for kRandomKey.
std::string RedisBenchmarkDigits(uint64_t index);
std::string RedisBenchmarkKeyAt(uint64_t index);

struct Haproxy {
  std::unique_ptr<testing::Process> process;
  int port = 0;
};

// Starts a proxy that forwards this number of connections to a Redis port. Returns when PING gets through.
absl::StatusOr<Haproxy> StartHaproxy(const std::string& program, int server_port, int connections,
                                     const std::string& directory);

// Redis and Valkey use append-only files; a server called kvrocks syncs its log only with "always".
// The destructor kills them. Not thread-safe.
class RedisServers {
 public:
  static constexpr int kReplicasMax = 2;

  // Starts a master with this number of replicas. Returns when all replicas have its data. `appendfsync` is
  // the value of Redis's setting.
  static absl::StatusOr<std::unique_ptr<RedisServers>> Start(const RedisPrograms& programs,
                                                             const std::string& directory, int replicas,
                                                             const std::string& appendfsync = "everysec",
                                                             Environment environment = {});
  // Starts another replica. Returns when it has all data of the master.
  absl::Status AddReplica();
  // Waits until all replicas have applied all writes of the master.
  absl::Status WaitConverged();
  double CpuSeconds() const;
  uint64_t WrittenBytes() const;
  const testing::Process& master() const { return *processes_[0]; }
  int master_port() const { return ports_[0]; }

  // Writes all keys of a key space to the master.
  absl::Status Fill(const KeySpace& space);

 private:
  RedisServers(RedisPrograms programs, std::string directory, std::string appendfsync, std::vector<int> ports)
      : programs_(std::move(programs)),
        directory_(std::move(directory)),
        appendfsync_(std::move(appendfsync)),
        ports_(std::move(ports)) {}
  // The first server is the master, the others are its replicas.
  absl::Status StartServer();
  bool HaveConverged() const;

  const RedisPrograms programs_;
  const std::string directory_;
  const std::string appendfsync_;
  const std::vector<int> ports_;
  Environment environment_;
  std::vector<std::unique_ptr<testing::Process>> processes_;
};

}  // namespace lamppost::bench

#endif  // LAMPPOST_TESTS_BENCH_REDIS_H_
