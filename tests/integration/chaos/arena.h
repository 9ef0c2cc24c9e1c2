// The nodes of a chaos run, with their network and disks.
//
// Not thread-safe; for the thread that starts the processes.
#ifndef LAMPPOST_TESTS_INTEGRATION_CHAOS_ARENA_H_
#define LAMPPOST_TESTS_INTEGRATION_CHAOS_ARENA_H_

#include <map>
#include <memory>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "tests/history/history.h"
#include "tests/integration/chaos/client.h"
#include "tests/integration/chaos/network.h"
#include "tests/integration/chaos/options.h"
#include "tests/integration/chaos/schedule.h"
#include "tests/integration/testing/cluster.h"

namespace lamppost::chaos {

enum class SmallDisk { kNone, kMounted };

class Arena {
 public:
  // With SmallDisk::kMounted the last node gets a small disk. This needs private mounts
  // (testing/namespaces.h).
  static absl::StatusOr<std::unique_ptr<Arena>> Make(const Options& options, std::unique_ptr<Network> network,
                                                     SmallDisk small_disk,
                                                     const std::string& tombstone_retention = "0s");
  ~Arena();

  // Starts all nodes and waits until they serve and have converged.
  absl::Status Start();

  int size() const { return static_cast<int>(nodes_.size()); }
  // The members have the first indexes. A further node is their witness.
  int member_count() const { return size() - (has_witness_ ? 1 : 0); }
  testing::Node* node(int index) { return nodes_[index].get(); }
  Network* network() { return network_.get(); }
  std::vector<Target> targets() const;

  int small_disk_node() const { return size() - 1; }
  // Fills the small disk; FreeSmallDisk frees it again.
  absl::Status FillSmallDisk(Manner manner);
  void FreeSmallDisk();

  // Requests and records the version vector of a node that is expected to answer.
  void PollVersionVector(int node);
  // Returns which writes the other nodes certainly have on disk: the union of their durable version vectors.
  kv::VersionVector DurableWithout(int node);
  // The node must not be running.
  void WipeDisk(int node);

  // Waits until every member serves and accepts a write, and all have converged. A witness must name both
  // members. Call it when all faults are over.
  absl::Status WaitHealthy();
  // Returns all keys of all nodes, read while nothing changes. If the nodes keep changing or do not converge,
  // returns what they had last, and the checks report what is wrong with it.
  absl::StatusOr<std::map<std::string, history::Contents>> ReadContents();

 private:
  // The version vectors that a node has reported. A node may answer just before it commits, so a reported
  // vector is known to be durable only after the same process has answered once more.
  struct NodeVersionVector {
    std::unique_ptr<testing::KvClient> client;
    kv::VersionVector reported;
    int reporter_pid = 0;  // The process that sent `reported`.
    kv::VersionVector durable;
  };

  Arena() = default;

  std::string BallastPath() const { return small_disk_path_ + "/ballast"; }

  bool has_witness_ = false;
  std::string small_disk_path_;  // Empty without a small disk.
  std::unique_ptr<Network> network_;
  std::vector<NodeVersionVector> version_vectors_;  // By node index.
  // Declared last: nodes must end before the network does.
  std::vector<std::unique_ptr<testing::Node>> nodes_;
};

}  // namespace lamppost::chaos

#endif  // LAMPPOST_TESTS_INTEGRATION_CHAOS_ARENA_H_
