// A node with little memory takes a large load without closing the client's connection.
#include <algorithm>
#include <cstdint>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "clients/cpp/bulk_writer.h"
#include "clients/cpp/client.h"
#include "gtest/gtest.h"
#include "services/common/address.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

// A container with 256 MiB gives a node this limit.
TEST(MemoryLimit, HoldsDuringALargeBulkWrite) {
  constexpr uint64_t kLimitBytes = uint64_t{128} << 20;
  constexpr int kBatches = 200;
  constexpr int kBatchKeys = 500;
  ClusterOptions options;
  options.ids = {"A"};
  options.flags = {"--memory-bytes-max", absl::StrCat(kLimitBytes)};
  Cluster cluster(options);
  ASSERT_OK(cluster.StartAll());
  Node* const node = cluster.node("A");
  ASSERT_OK(node->client()->Fill("warm", 10'000, std::string(1000, 'x')));

  client::ClientOptions nodes;
  nodes.nodes = ParseAddresses(node->address()).value();
  client::Client client(nodes);
  client::BulkWriter writer(&client, {});
  uint64_t peak_bytes = 0;
  for (int i = 0; i < kBatches; ++i) {
    std::vector<kv::v1::WriteOperation> operations;
    for (int j = 0; j < kBatchKeys; ++j) {
      kv::v1::PutOperation* const put = operations.emplace_back().mutable_put();
      put->set_key(absl::StrCat("k", i, "-", j));
      put->mutable_value()->set_text(std::string(2000, 'x'));
    }
    ASSERT_TRUE(writer.Add(std::move(operations)));
    peak_bytes = std::max(peak_bytes, node->process()->MemoryBytes());
  }
  ASSERT_OK(writer.Finish().status);
  EXPECT_LT(peak_bytes, kLimitBytes + kLimitBytes / 4) << "the node frees unused memory only at the limit";
  EXPECT_EQ(node->Log().find("memory is low"), std::string::npos);
  EXPECT_EQ(node->client()->Status()->keys(), 10'000u + kBatches * kBatchKeys);
}

}  // namespace
}  // namespace lamppost::testing
