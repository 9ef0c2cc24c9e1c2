// A client whose addresses lead to two stores uses only one of them.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "clients/cpp/bulk_writer.h"
#include "clients/cpp/client.h"
#include "clients/cpp/watcher.h"
#include "services/common/error.h"
#include "services/common/grpc_status.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/lamppost_command.h"
#include "tests/integration/testing/link_proxy.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

class OneStoreTest : public ::testing::Test {
 protected:
  static constexpr int64_t kGiveUpMs = 1000;  // For calls that must fail.

  void SetUp() override {
    ASSERT_OK(first_.Start());
    ASSERT_OK(second_.Start());
  }

  static client::ClientOptions At(const std::vector<int>& ports) {
    client::ClientOptions options;
    for (const int port : ports)
      options.nodes.push_back(ParseAddress(absl::StrCat("127.0.0.1:", port)).value());
    options.timeout_ms = absl::ToInt64Milliseconds(kPatience);
    options.retry.budget_tokens_max = client::kNoRetryBudget;
    return options;
  }
  static size_t KeysOf(Node* node) { return node->client()->Everything().value().size(); }
  static client::BulkEnd Load(client::Client* client, int64_t timeout_ms) {
    client::BulkOptions options;
    options.timeout_ms = timeout_ms;
    client::BulkWriter writer(client, std::move(options));
    for (const char* key : {"row1", "row2"}) writer.Add({Batch({{key, "1"}}).operations(0)});
    return writer.Finish();
  }

  Node first_{{.id = "A"}};
  Node second_{{.id = "A"}};
};

TEST_F(OneStoreTest, NoKindOfCallMovesToTheOtherStore) {
  client::Client client(At({first_.port(), second_.port()}));
  ASSERT_OK(client.Get("x").status);
  first_.Kill();
  const auto put = client.Put("x", client::TextValue("1"), {.timeout_ms = kGiveUpMs});
  EXPECT_THAT(std::string(put.status.message()),
              ::testing::HasSubstr(second_.address() + " belongs to another store"));
  EXPECT_FALSE(client.Scan({}, {.timeout_ms = kGiveUpMs}).ok());
  EXPECT_EQ(Load(&client, kGiveUpMs).outcome, client::Outcome::kFailed);
  client::WatchOptions watch;
  watch.timeout_ms = kGiveUpMs;
  EXPECT_FALSE(client::Watcher(&client, watch).Next());
  EXPECT_EQ(KeysOf(&second_), 0);
  EXPECT_EQ(client.Status().node, second_.address()) << "Status inspects a node of any store";

  ASSERT_OK(first_.Start());
  ASSERT_OK(Load(&client, absl::ToInt64Milliseconds(kPatience)).status);
  EXPECT_EQ(KeysOf(&first_), 2);
}

TEST_F(OneStoreTest, AFirstWriteWhoseResponseIsLostIsNotRetriedOnTheOtherStore) {
  LinkProxy proxy(first_.port());
  proxy.DropResponsesAfter("lost");
  client::Client client(At({proxy.port(), second_.port()}));
  std::jthread crash([&] {
    EXPECT_TRUE(WaitFor("the write", kPatience, [&] { return first_.client()->Text("lost") == "1"; }).ok());
    proxy.SetMode(LinkProxy::Mode::kCut);
  });
  const auto put = client.Put("lost", client::TextValue("1"), {.timeout_ms = 5 * kGiveUpMs});
  EXPECT_EQ(put.outcome, client::Outcome::kUnknown) << put.status;
  EXPECT_EQ(KeysOf(&second_), 0);
}

TEST_F(OneStoreTest, WritesThroughALoadBalancerReachOneStore) {
  constexpr int kThreads = 8;
  LinkProxy balancer(std::vector<int>{first_.port(), second_.port()});
  client::Client client(At({balancer.port()}));
  for (const char* round : {"a", "b"}) {
    std::vector<std::jthread> threads;
    threads.reserve(kThreads);
    for (int i = 0; i < kThreads; ++i) {
      threads.emplace_back(
          [&, i] { EXPECT_TRUE(client.Put(absl::StrCat(round, i), client::TextValue("1")).ok()); });
    }
    threads.clear();
    balancer.BreakConnections();
  }
  ASSERT_OK(Load(&client, absl::ToInt64Milliseconds(kPatience)).status);
  EXPECT_THAT((std::vector{KeysOf(&first_), KeysOf(&second_)}),
              ::testing::UnorderedElementsAre(0, (2 * kThreads) + 2));
}

TEST_F(OneStoreTest, AReplicaForwardsOnlyTheCallsForItsOwnStore) {
  ClusterOptions options;
  options.ids = {"A", "B"};
  options.flags = {"--pair"};
  Cluster pair(options);
  ASSERT_OK(pair.StartAll());
  const std::string id = pair.client("A")->Status().value().cluster_id();
  const auto write = [&](const std::string& node, const std::string& store) {
    grpc::ClientContext context;
    context.AddMetadata("lamppost-store-id", store);
    kv::v1::WriteResponse response;
    const grpc::Status status = pair.client(node)->stub()->Write(&context, Batch({{store, "1"}}), &response);
    return std::pair(ErrorReason(FromGrpcStatus(status)), StoreIdText(client::StoreIdFromTrailers(context)));
  };
  for (const std::string node : {"A", "B"}) {
    EXPECT_THAT(write(node, "any"), ::testing::Pair("", id));
    EXPECT_EQ(write(node, id).first, "");
    EXPECT_EQ(write(node, "0123456789abcdef").first, "STORE_MISMATCH");
    EXPECT_EQ(write(node, "production").first, "REQUEST_UNREADABLE");
  }
  EXPECT_EQ(KeysOf(pair.node("A")), 2);
}

// Each node draws a provisional id, and only one of them prevails.
TEST_F(OneStoreTest, AClientOutlastsProvisionalIdsAndANewDisk) {
  ClusterOptions options;
  options.ids = {"A", "B"};
  options.links = Links::kProxied;
  Cluster cluster(options);
  Node* const a = cluster.node("A");
  Node* const b = cluster.node("B");
  cluster.SetBoth("A", "B", LinkProxy::Mode::kCut);
  ASSERT_OK(a->Start());
  ASSERT_OK(b->Start());
  client::Client at_a(At({a->port(), b->port()}));
  client::Client at_b(At({b->port(), a->port()}));
  ASSERT_OK(at_a.Put("a", client::TextValue("1")).status);
  ASSERT_OK(at_b.Put("b", client::TextValue("1")).status);
  EXPECT_NE(at_a.binding().id(), at_b.binding().id());
  cluster.SetBoth("A", "B", LinkProxy::Mode::kOpen);
  ASSERT_OK(cluster.WaitConverged());

  a->Kill();
  a->WipeDisk();
  ASSERT_OK(a->Start());
  ASSERT_OK(cluster.WaitConverged());
  b->Kill();
  for (client::Client* client : {&at_a, &at_b}) EXPECT_EQ(client->Get("b").response.value().text(), "1");
  EXPECT_EQ(at_a.binding().id(), at_b.binding().id());
}

TEST_F(OneStoreTest, AfterARestoreARunningClientAndItsWatchFail) {
  client::Client client(At({first_.port()}));
  ASSERT_OK(client.Put("x", client::TextValue("1")).status);
  client::WatchOptions options;
  options.first_answer_ms = 3 * kGiveUpMs;
  client::Watcher watcher(&client, options);
  ASSERT_TRUE(watcher.Next()) << watcher.status();
  const std::string file = NewTestPath("snapshot");
  ASSERT_EQ(RunLamppostAt(first_.address(), {"snapshot", "save", file}).exit_code, 0);
  first_.Kill();
  first_.WipeDisk();
  ASSERT_EQ(RunLamppost({"snapshot", "restore", file, "--data-dir", first_.data_directory(), "--id", "A"})
                .exit_code,
            0);
  ASSERT_OK(first_.Start());

  while (watcher.Next()) continue;
  EXPECT_EQ(ErrorReason(watcher.status()), "STORE_MISMATCH") << watcher.status();
  // If the timeout cuts the last attempt short, the error is a timeout that names the other store.
  EXPECT_THAT(client.Get("x", {.timeout_ms = kGiveUpMs}).status.ToString(),
              ::testing::ContainsRegex("belongs to (the|another) store"));
  EXPECT_EQ(client::Client(At({first_.port()})).Get("x").response.value().text(), "1");
}

}  // namespace
}  // namespace lamppost::testing
