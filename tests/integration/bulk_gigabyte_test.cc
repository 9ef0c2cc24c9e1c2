// Loads a gigabyte while one of three nodes is frozen. The data for that node waits on the disks of the other
// nodes, not in their memory.
#include <cstdint>
#include <random>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/time/time.h"
#include "clients/cpp/bulk_writer.h"
#include "clients/cpp/client.h"
#include "gtest/gtest.h"
#include "services/common/address.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

constexpr size_t kValueBytes = size_t{64} << 10;
constexpr uint64_t kBatchKeys = 16;
constexpr uint64_t kBatches = 1024;
static_assert(kValueBytes * kBatchKeys * kBatches == size_t{1} << 30);

// Generates incompressible values, all different.
class Values {
 public:
  Values() {
    std::mt19937_64 random(1);
    for (char& byte : block_) byte = static_cast<char>(random());
  }
  std::string Of(uint64_t number) const {
    std::string value = absl::StrCat(number, ":", block_);
    value.resize(kValueBytes);
    return value;
  }

 private:
  std::string block_ = std::string(kValueBytes, '\0');
};

std::vector<kv::v1::WriteOperation> BatchAt(uint64_t first, const Values& values) {
  std::vector<kv::v1::WriteOperation> operations;
  for (uint64_t i = first; i < first + kBatchKeys; ++i) {
    kv::v1::PutOperation* const put = operations.emplace_back().mutable_put();
    put->set_key(absl::StrCat("k", i));
    put->mutable_value()->set_data(values.Of(i));
  }
  return operations;
}

TEST(GigabyteBulkWrite, StaysWithinTheMemoryLimitWhileANodeIsFrozen) {
  ClusterOptions options;
  options.flags = {"--cache-bytes", "16777216", "--memtable-bytes", "16777216"};
  Cluster cluster(options);
  ASSERT_OK(cluster.StartAll());
  cluster.node("C")->Pause();
  client::ClientOptions nodes;
  nodes.nodes = ParseAddresses(cluster.node("A")->address()).value();
  client::Client client(nodes);
  client::BulkWriter writer(&client, {});
  const Values values;
  for (uint64_t batch = 0; batch < kBatches; ++batch) {
    ASSERT_TRUE(writer.Add(BatchAt(batch * kBatchKeys, values))) << writer.Finish().status;
  }
  const client::BulkEnd end = writer.Finish();
  ASSERT_OK(end.status);
  EXPECT_EQ(end.answered, kBatches);
  EXPECT_GE(cluster.PeerOf("A", "C").lag_counters(), kBatches) << "the frozen node has received writes";
  for (const std::string id : {"A", "B"}) {
    EXPECT_LT(cluster.node(id)->process()->PeakMemoryBytes(), kMemoryBytesMax) << id << " while C is frozen";
  }

  cluster.node("C")->Resume();
  ASSERT_OK(cluster.WaitConverged(absl::Minutes(10)));
  for (const std::string& id : cluster.ids()) {
    EXPECT_EQ(cluster.client(id)->Status()->keys(), kBatches * kBatchKeys) << id;
    const uint64_t peak = cluster.node(id)->process()->PeakMemoryBytes();
    EXPECT_GT(peak, 0u) << id;
    EXPECT_LT(peak, kMemoryBytesMax) << id;
  }
  EXPECT_EQ(cluster.client("C")->Get(absl::StrCat("k", 4711))->value().data(), values.Of(4711));
}

}  // namespace
}  // namespace lamppost::testing
