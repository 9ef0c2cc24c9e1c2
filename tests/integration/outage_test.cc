// While a node is away, the others continue in bounded memory. Afterwards the node catches up.
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/steady_writer.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

constexpr int kMissedKeys = 200000;
const std::vector<std::string>& SmallMemory() {
  static const auto* const flags =
      new std::vector<std::string>{"--cache-bytes", "16777216", "--memtable-bytes", "16777216"};
  return *flags;
}

// Checks the peak since the start of each process.
void ExpectBoundedMemory(Cluster* cluster) {
  for (const std::string& id : cluster->ids()) {
    const uint64_t peak = cluster->node(id)->process()->PeakMemoryBytes();
    EXPECT_GT(peak, 0u) << id;
    EXPECT_LT(peak, kMemoryBytesMax) << id;
  }
}

TEST(Outage, RestartedNodeReceivesAllMissedWrites) {
  ClusterOptions options;
  options.flags = SmallMemory();
  Cluster cluster(options);
  ASSERT_OK(cluster.StartAll());
  ASSERT_OK(cluster.client("C")->Put("before", "1").status());
  ASSERT_OK(cluster.WaitConverged());
  cluster.node("C")->Kill();
  SteadyWriter at_a(cluster.node("A")->address(), "a-steady");
  SteadyWriter at_b(cluster.node("B")->address(), "b-steady");
  ASSERT_OK(cluster.client("A")->Fill("missed-a-", kMissedKeys / 2, std::string(100, 'a')));
  ASSERT_OK(cluster.client("B")->Fill("missed-b-", kMissedKeys / 2, std::string(100, 'b')));
  ASSERT_OK(cluster.client("B")->Delete("before").status());
  ASSERT_OK(cluster.node("C")->Start());
  const int written_before = at_a.written() + at_b.written();
  ASSERT_OK(WaitFor("C to receive all missed writes", absl::Seconds(60), [&] {
    const auto status = cluster.client("C")->Status();
    return status.ok() && status->keys() >= kMissedKeys && cluster.client("C")->Text("missed-a-099999") &&
           cluster.client("C")->Text("missed-b-099999") && !cluster.client("C")->Text("before");
  }));
  EXPECT_GT(at_a.written() + at_b.written(), written_before);
  ExpectSteady(&at_a);
  ExpectSteady(&at_b);
  ASSERT_OK(cluster.WaitConverged());
  ExpectBoundedMemory(&cluster);
}

TEST(Outage, DetectsAStalledLinkAndRecovers) {
  ClusterOptions options;
  options.links = Links::kProxied;
  Cluster cluster(options);
  ASSERT_OK(cluster.StartAll());
  cluster.SetBoth("A", "C", LinkProxy::Mode::kStalled);
  cluster.SetBoth("B", "C", LinkProxy::Mode::kStalled);
  ASSERT_OK(cluster.client("A")->Put("x", "1").status());
  ASSERT_OK(cluster.WaitText("B", "x", "1", absl::Seconds(1)));
  // The connection stays open, so A can notice the outage only by the silence.
  ASSERT_OK(WaitFor("A to report the link as down", absl::Seconds(30),
                    [&] { return cluster.PeerOf("A", "C").state() == kv::v1::PEER_STATE_DOWN; }));
  EXPECT_FALSE(cluster.PeerOf("A", "C").detail().empty());
  EXPECT_FALSE(cluster.client("C")->Text("x"));
  for (const std::string& id : {"A", "B"}) cluster.SetBoth(id, "C", LinkProxy::Mode::kOpen);
  EXPECT_OK(cluster.WaitText("C", "x", "1", absl::Seconds(15)));
  EXPECT_OK(cluster.WaitConverged());
}

}  // namespace
}  // namespace lamppost::testing
