// Three etcd members on loopback, for comparison.
#ifndef LAMPPOST_TESTS_BENCH_ETCD_H_
#define LAMPPOST_TESTS_BENCH_ETCD_H_

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "tests/bench/kv_lanes.h"
#include "tests/integration/testing/process.h"

namespace lamppost::bench {

// Not thread-safe.
class EtcdCluster {
 public:
  static constexpr int kMembers = 3;

  // `program` is the path of etcd. Returns when there is a leader.
  static absl::StatusOr<std::unique_ptr<EtcdCluster>> Start(const std::string& program,
                                                            const std::string& directory);
  // Writes all keys of the space. Fails unless a Get then finds a key, and a conditional Put succeeds.
  absl::Status Fill(const KeySpace& space);
  absl::Status StartMember(int member);
  void SignalMember(int member, int signal) { processes_[member]->Signal(signal); }
  void KillMember(int member) { processes_[member].reset(); }
  absl::Status Stop();
  // Waits until a member reports that it leads, and returns it. REQUIRES: all members run.
  absl::StatusOr<int> WaitForLeader();

  // Of all members. REQUIRES: all members run.
  double CpuSeconds() const;
  uint64_t MemoryBytes() const;
  // host:port
  std::string Target(int member) const;
  const std::string& version() const { return version_; }

 private:
  EtcdCluster(std::string program, std::string directory, std::vector<int> ports);

  const std::string program_;
  const std::string directory_;
  const std::vector<int> ports_;  // Those for clients, and then those for peers.
  std::vector<std::unique_ptr<testing::Process>> processes_;
  std::string version_;
};

// Lanes of calls to etcd, with the same client, keys and values as for the other servers.
Lanes EtcdPutLanes(const Channels& channels, int lanes, const KeySpace& space);
// The reads are linearizable, which is etcd's default.
Lanes EtcdGetLanes(const Channels& channels, int lanes, const KeySpace& space);
// Each call is a transaction that puts a key if it exists.
Lanes EtcdConditionalPutLanes(const Channels& channels, int lanes, const KeySpace& space);
// Returns an attempt to put one key at this host:port.
Attempt EtcdPutAttempt(const std::string& target);

}  // namespace lamppost::bench

#endif  // LAMPPOST_TESTS_BENCH_ETCD_H_
