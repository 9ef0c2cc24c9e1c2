// Counters on real nodes.
#include <atomic>
#include <fstream>
#include <memory>
#include <string>
#include <thread>
#include <vector>

#include "clients/cpp/client.h"
#include "gmock/gmock.h"
#include "gtest/gtest.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/lamppost_command.h"
#include "tests/integration/testing/wait.h"
#include "tests/integration/testing/watch_log.h"

namespace lamppost::testing {
namespace {

class Counters : public ::testing::Test {
 protected:
  void SetUp() override {
    ClusterOptions options;
    options.links = Links::kProxied;
    cluster_ = std::make_unique<Cluster>(options);
    ASSERT_OK(cluster_->StartAll());
    ASSERT_OK(cluster_->WaitConverged());
  }

  void SetLinksOf(const std::string& id, LinkProxy::Mode mode) {
    for (const std::string& other : cluster_->ids()) {
      if (other != id) cluster_->SetBoth(id, other, mode);
    }
  }

  // Returns the output and the errors of the command.
  std::string At(const std::string& id, std::vector<std::string> words) {
    words.insert(words.begin(), {"--node", cluster_->node(id)->address()});
    const Finished finished = RunLamppost(words);
    return finished.out + finished.err;
  }

  std::string FileWith(const std::string& text) const {
    const std::string path = cluster_->node("A")->data_directory() + ".input";
    std::ofstream(path) << text;
    return path;
  }

  // Begins with the node at this position.
  client::ClientOptions AllNodes(size_t first) {
    client::ClientOptions options;
    const std::vector<std::string> ids = cluster_->ids();
    for (size_t i = 0; i < ids.size(); ++i)
      options.nodes.push_back(*ParseAddress(cluster_->node(ids[(first + i) % ids.size()])->address()));
    options.timeout_ms = 120'000;
    options.retry.attempts_max = 1000;
    options.retry.backoff_max_ms = 200;
    options.retry.budget_tokens_max = client::kNoRetryBudget;
    return options;
  }

  std::unique_ptr<Cluster> cluster_;
};

TEST_F(Counters, AddUpExactlyUnderKillsAndCuts) {
  constexpr int kThreads = 50;
  constexpr int kIncrements = 50'000;
  constexpr int kFaults = 9;
  WatchLog watch(AllNodes(0), {});
  ASSERT_OK(WaitFor("the watch", kPatience, [&] { return watch.HasStarted(); }));
  std::atomic<int> begun{0};
  std::atomic<int> allowed{0};  // The clients cannot finish before the faults.
  std::atomic<int> replayed{0};
  std::vector<std::thread> threads;
  for (int thread = 0; thread < kThreads; ++thread) {
    threads.emplace_back([&, thread] {
      client::Client client(AllNodes(thread));
      for (int number = begun++; number < kIncrements; number = begun++) {
        EXPECT_OK(WaitFor("the next fault", 4 * kPatience, [&] { return number < allowed; }));
        const auto result = client.Increment("x", 1);
        EXPECT_OK(result.status);
        replayed += result.response.replayed() ? 1 : 0;
      }
    });
  }
  constexpr int kStep = kIncrements / (kFaults + 1);
  for (int fault = 1; fault <= kFaults; ++fault) {
    const std::string cut = cluster_->ids()[fault % 3];
    Node* const killed = cluster_->node(cluster_->ids()[fault / 2 % 3]);
    SetLinksOf(cut, LinkProxy::Mode::kCut);
    allowed = fault * kStep + kStep / 2;
    EXPECT_OK(WaitFor("increments", 4 * kPatience, [&] { return begun >= fault * kStep; }));
    killed->Kill();
    if (fault % 3 == 0) killed->RebootHost();  // Leads to a new incarnation.
    EXPECT_OK(killed->Start());
    SetLinksOf(cut, LinkProxy::Mode::kOpen);
  }
  allowed = kIncrements;
  for (std::thread& thread : threads) thread.join();
  ASSERT_OK(cluster_->WaitConverged());
  for (const std::string& id : cluster_->ids()) EXPECT_EQ(At(id, {"get", "x"}), "50000\n") << id;
  EXPECT_EQ(At("A", {"conflicts", "x"}), "no conflicts\n");
  EXPECT_OK(WaitFor("the sum in the watch", kPatience, [&] { return watch.View()["x"] == "50000"; }));
  RecordProperty("replayed", replayed);
}

TEST_F(Counters, ExplainAndTheLedgerShowWhoAddedWhat) {
  At("A", {"put", "x", "10", "--replicas", "3"});
  SetLinksOf("A", LinkProxy::Mode::kCut);
  EXPECT_EQ(At("A", {"incr", "x"}), "11\n");
  EXPECT_EQ(At("B", {"incr", "x", "-4"}), "6\n");
  SetLinksOf("A", LinkProxy::Mode::kOpen);
  ASSERT_OK(cluster_->WaitConverged());
  EXPECT_THAT(At("C", {"explain", "x"}),
              ::testing::ContainsRegex("x = 7.*base +10 from.*added +1 on A.*added +-4 on B"));

  SetLinksOf("A", LinkProxy::Mode::kCut);
  At("A", {"put", "x", "ten"});
  EXPECT_THAT(At("A", {"incr", "x"}), ::testing::HasSubstr("VALUE_NOT_INTEGER"));
  EXPECT_EQ(At("C", {"incr", "x", "100"}), "107\n");
  SetLinksOf("A", LinkProxy::Mode::kOpen);
  ASSERT_OK(cluster_->WaitConverged());
  EXPECT_EQ(At("C", {"get", "x"}), "ten\n");
  EXPECT_THAT(At("B", {"conflicts", "x"}),
              ::testing::ContainsRegex("lost .* 107.*won .* ten.*added +100 on C"));
  At("B", {"conflicts", "resolve", "x", "--keep", "loser"});
  EXPECT_EQ(At("B", {"incr", "x"}), "108\n");
}

TEST_F(Counters, ARetryReturnsTheFirstValueAfterACrash) {
  EXPECT_EQ(At("A", {"incr", "x", "5", "--request-id", "first"}), "5\n");
  EXPECT_EQ(At("A", {"incr", "x", "5"}), "10\n");
  cluster_->node("A")->Kill();
  ASSERT_OK(cluster_->node("A")->Start());
  EXPECT_THAT(At("A", {"incr", "x", "5", "--request-id", "first"}),
              ::testing::StartsWith("5\nalready counted"));
  EXPECT_EQ(At("A", {"scan", "-o", "raw"}), "x\t10\n");
}

TEST_F(Counters, AnIncrementWaitsForItsSession) {
  const std::string session = cluster_->node("A")->data_directory() + ".session";
  SetLinksOf("A", LinkProxy::Mode::kCut);
  At("A", {"put", "x", "10", "--session", session});
  EXPECT_THAT(At("B", {"incr", "x", "--session", session, "--timeout", "1s"}),
              ::testing::HasSubstr("session"));
  SetLinksOf("A", LinkProxy::Mode::kOpen);
  EXPECT_EQ(At("B", {"incr", "x", "--session", session, "--timeout", "30s"}), "11\n");
}

TEST_F(Counters, WorkInBatchesAndLoads) {
  const std::string batch = R"({"key":"x","delta":9223372036854775807})"
                            "\n"
                            R"({"key":"y","delta":-1})";
  EXPECT_THAT(At("A", {"write", FileWith(batch)}), ::testing::StartsWith("OK"));
  EXPECT_THAT(At("A", {"write", FileWith(batch)}), ::testing::HasSubstr("COUNTER_OVERFLOW"));
  EXPECT_EQ(At("A", {"get", "y"}), "-1\n") << "a rejected batch changes nothing";
  std::string lines = R"({"key":"x","delta":-1})"
                      "\n"
                      R"({"key":"x","value":"10"})"
                      "\n";
  for (int i = 0; i < 1000; ++i)
    lines += R"({"key":"x","delta":2})"
             "\n";
  EXPECT_THAT(At("A", {"load", FileWith(lines)}), ::testing::StartsWith("loaded 1002 lines"));
  EXPECT_EQ(At("A", {"dump", "-"}), R"({"key":"x","value":"2010"})"
                                    "\n"
                                    R"({"key":"y","value":"-1"})"
                                    "\ndumped 2 keys to -\n");
}

TEST_F(Counters, SurviveRestoresAndFullSyncs) {
  const std::string file = cluster_->node("A")->data_directory() + ".snapshot";
  At("A", {"incr", "x", "1", "--replicas", "3"});
  At("A", {"snapshot", "save", file});
  At("A", {"incr", "x", "10", "--replicas", "3"});
  SetLinksOf("A", LinkProxy::Mode::kCut);
  for (Node* node : {cluster_->node("A"), cluster_->node("B")}) {
    node->Kill();
    node->WipeDisk();
  }
  At("A", {"snapshot", "restore", file, "--same-cluster", "--id", "A", "--data-dir",
           cluster_->node("A")->data_directory()});
  for (const char* id : {"A", "B"}) ASSERT_OK(cluster_->node(id)->Start());
  EXPECT_EQ(At("A", {"incr", "x", "100"}), "101\n");
  SetLinksOf("A", LinkProxy::Mode::kOpen);
  ASSERT_OK(cluster_->WaitConverged());
  EXPECT_EQ(At("B", {"get", "x"}), "111\n");
}

}  // namespace
}  // namespace lamppost::testing
