// A Redis master and its replicas on loopback, for comparison.
#ifndef LAMPPOST_TESTS_BENCH_REDIS_H_
#define LAMPPOST_TESTS_BENCH_REDIS_H_

#include <cstdint>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "tests/bench/kv_lanes.h"
#include "tests/bench/load.h"
#include "tests/integration/testing/process.h"

namespace lamppost::bench {

struct RedisPrograms {
  std::string server;
  std::string benchmark;
};

// All servers use append-only files that are synced every second. The destructor kills them. Not thread-safe.
class RedisServers {
 public:
  static constexpr int kReplicasMax = 2;

  // Starts a master with this number of replicas. Returns when all replicas have its data.
  static absl::StatusOr<std::unique_ptr<RedisServers>> Start(const RedisPrograms& programs,
                                                             const std::string& directory, int replicas);
  // Starts another replica. Returns when it has all data of the master.
  absl::Status AddReplica();
  // Waits until all replicas have applied all writes of the master.
  absl::Status WaitConverged();
  double CpuSeconds() const;
  const testing::Process& master() const { return *processes_[0]; }

  // Writes all keys of a key space to the master.
  absl::Status Fill(const KeySpace& space);
  // Measures SETs of random keys with redis-benchmark for about this time. Each of the `concurrency`
  // connections has `pipeline` calls in flight.
  absl::StatusOr<LoadResult> Set(int concurrency, int pipeline, const KeySpace& space, int64_t duration_ms);

 private:
  RedisServers(RedisPrograms programs, std::string directory, std::vector<int> ports)
      : programs_(std::move(programs)), directory_(std::move(directory)), ports_(std::move(ports)) {}
  // The first server is the master, the others are its replicas.
  absl::Status StartServer();
  bool HaveConverged() const;

  const RedisPrograms programs_;
  const std::string directory_;
  const std::vector<int> ports_;
  std::vector<std::unique_ptr<testing::Process>> processes_;
  double expected_per_second_ = 50'000;  // The rate of the latest round, to choose the number of calls.
  int rounds_ = 0;
};

}  // namespace lamppost::bench

#endif  // LAMPPOST_TESTS_BENCH_REDIS_H_
