// Three etcd members on loopback, for comparison.
#ifndef LAMPPOST_TESTS_BENCH_ETCD_H_
#define LAMPPOST_TESTS_BENCH_ETCD_H_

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
  // `program` is the path of etcd. Returns when there is a leader.
  static absl::StatusOr<std::unique_ptr<EtcdCluster>> Start(const std::string& program,
                                                            const std::string& directory);
  // Writes all keys of the space. Fails unless a Get then finds a key, and a conditional Put succeeds.
  absl::Status Fill(const KeySpace& space);
  absl::Status Stop();
  double CpuSeconds() const;

  // The leader's host:port. Puts that are sent there need no forwarding.
  const std::string& leader_target() const { return leader_target_; }
  const std::string& follower_target() const { return follower_target_; }
  const std::string& version() const { return version_; }

 private:
  EtcdCluster() = default;
  absl::Status FindLeader(const std::vector<int>& client_ports);

  std::vector<std::unique_ptr<testing::Process>> processes_;
  std::string leader_target_;
  std::string follower_target_;
  std::string version_;
};

// Lanes of calls to etcd, with the same client, keys and values as for the other servers.
Lanes EtcdPutLanes(const Channels& channels, int lanes, const KeySpace& space);
// The reads are linearizable, which is etcd's default.
Lanes EtcdGetLanes(const Channels& channels, int lanes, const KeySpace& space);
// Each call is a transaction that puts a key if it exists.
Lanes EtcdConditionalPutLanes(const Channels& channels, int lanes, const KeySpace& space);

}  // namespace lamppost::bench

#endif  // LAMPPOST_TESTS_BENCH_ETCD_H_
