// A frozen node whose connections stay open does not fill the queues of the other nodes.
#include <algorithm>
#include <string>

#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/steady_writer.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

// The kernel of a frozen node still acknowledges packets, so only a ping without an answer ends the link.
TEST(FrozenNode, LosesItsLinksBeforeTheMinuteThatGrpcWouldWait) {
  ClusterOptions options;
  options.ids = {"A", "B"};
  Cluster cluster(options);
  ASSERT_OK(cluster.StartAll());
  ASSERT_OK(cluster.WaitConverged());
  cluster.node("B")->Pause();
  EXPECT_OK(WaitFor("the link to go down", absl::Seconds(40),
                    [&] { return cluster.PeerOf("A", "B").state() == kv::v1::PEER_STATE_DOWN; }));
}

TEST(FrozenNode, DoesNotDelayOtherNodesAndCatchesUp) {
  ClusterOptions options;
  options.flags = {"--cache-bytes", "16777216", "--memtable-bytes", "16777216"};
  Cluster cluster(options);
  ASSERT_OK(cluster.StartAll());
  cluster.node("C")->Pause();
  const absl::Time frozen_until = absl::Now() + absl::Seconds(20);
  SteadyWriter at_a(cluster.node("A")->address(), "a-steady");
  SteadyWriter at_b(cluster.node("B")->address(), "b-steady");
  uint64_t most_memory = 0;
  const auto measure_memory = [&] {
    for (const char* id : {"A", "B"})
      most_memory = std::max(most_memory, cluster.node(id)->process()->MemoryBytes());
  };
  // 100 MB in a thousand keys, written three to five times: far more than any queue may hold.
  const std::string large(100000, 'v');
  for (int i = 0; i < 3000 || (i < 5000 && absl::Now() < frozen_until); i += 10) {
    TextPairs pairs;
    for (int k = i; k < i + 10; ++k) pairs.emplace_back(absl::StrCat("large", k % 1000), large);
    ASSERT_OK(cluster.client(i % 20 == 0 ? "A" : "B")->Write(Batch(pairs)).status());
    measure_memory();
  }
  ASSERT_OK(WaitFor("the end of the freeze", kPatience, [&] {
    measure_memory();
    return absl::Now() >= frozen_until;
  }));
  EXPECT_LT(most_memory, kMemoryBytesMax);
  ASSERT_OK(WaitFor("A to notice that C does not answer", absl::Seconds(30),
                    [&] { return !cluster.client("A")->Status()->converged(); }));
  cluster.node("C")->Resume();
  ExpectSteady(&at_a);
  ExpectSteady(&at_b);
  ASSERT_OK(cluster.WaitConverged());
  for (const std::string& id : cluster.ids()) {
    EXPECT_LT(cluster.node(id)->process()->MemoryBytes(), kMemoryBytesMax) << id;
  }
}

}  // namespace
}  // namespace lamppost::testing
