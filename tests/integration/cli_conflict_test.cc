// `lamppost conflicts` against real nodes.
#include <memory>
#include <nlohmann/json.hpp>
#include <string>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "gmock/gmock.h"
#include "gtest/gtest.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/lamppost_command.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

using nlohmann::json;
using ::testing::AllOf;
using ::testing::HasSubstr;
using ::testing::Not;
using ::testing::SizeIs;
using ::testing::StartsWith;

class CliConflict : public ::testing::Test {
 protected:
  void SetUp() override {
    ClusterOptions options;
    options.ids = {"A", "B"};
    options.links = Links::kProxied;
    cluster_ = std::make_unique<Cluster>(options);
    ASSERT_OK(cluster_->StartAll());
    ASSERT_OK(cluster_->WaitConverged());
  }

  void CauseConflict(const std::string& key) {
    cluster_->SetBoth("A", "B", LinkProxy::Mode::kCut);
    ASSERT_OK(cluster_->client("A")->Put(key, "from A").status());
    ASSERT_OK(cluster_->client("B")->Put(key, "from B").status());
    cluster_->SetBoth("A", "B", LinkProxy::Mode::kOpen);
    ASSERT_OK(cluster_->WaitConverged());
  }

  Finished RunAt(const std::string& id, const std::vector<std::string>& words) {
    return RunLamppostAt(cluster_->node(id)->address(), words);
  }

  json Listed(const std::string& id, const std::vector<std::string>& more = {}) {
    std::vector<std::string> words = {"conflicts", "-o", "json"};
    words.insert(words.end(), more.begin(), more.end());
    const Finished list = RunAt(id, words);
    EXPECT_EQ(list.exit_code, 0) << list.err;
    json ledger = json::parse(list.out);
    ledger.erase("clock");  // Differs between nodes.
    return ledger;
  }

  std::unique_ptr<Cluster> cluster_;
};

TEST_F(CliConflict, ListsAndResolvesConflicts) {
  EXPECT_EQ(RunAt("A", {"conflicts", "x"}).out, "no conflicts\n");
  const Finished unknown = RunAt("A", {"conflicts", "resolve", "x", "--keep", "winner"});
  EXPECT_EQ(unknown.exit_code, 3);
  EXPECT_THAT(unknown.err, HasSubstr("NOT_FOUND/CONFLICT_UNKNOWN"));
  CauseConflict("x");
  CauseConflict("y");
  const json list = Listed("A");
  ASSERT_THAT(list["conflicts"], SizeIs(2));
  EXPECT_EQ(list, Listed("B"));
  EXPECT_THAT(RunAt("B", {"conflicts"}).out, AllOf(StartsWith("KEY"), HasSubstr("open")));
  const std::string loser = list["conflicts"][0]["loser"]["value"]["text"];
  EXPECT_THAT(RunAt("B", {"conflicts", "x"}).out, AllOf(StartsWith("x  found "), HasSubstr("\n  lost  "),
                                                        HasSubstr("did not know"), HasSubstr(" won\n")));
  const Finished resolved = RunAt("B", {"conflicts", "resolve", "x", "--keep", "loser"});
  EXPECT_EQ(resolved.exit_code, 0) << resolved.err;
  EXPECT_THAT(resolved.out, AllOf(StartsWith("OK "), HasSubstr(", 1 conflict resolved\n")));
  EXPECT_EQ(RunAt("B", {"get", "x"}).out, loser + "\n");
  EXPECT_THAT(Listed("B", {"--open"})["conflicts"], SizeIs(1));
  EXPECT_EQ(Listed("B", {"x"})["conflicts"][0]["resolution"], "CONFLICT_RESOLUTION_LOSER");
  EXPECT_EQ(RunAt("B", {"conflicts", "resolve", "y", "--keep", "agreed"}).exit_code, 0);
  EXPECT_EQ(RunAt("B", {"get", "y"}).out, "agreed\n");
}

TEST_F(CliConflict, ReplacesALaterValueOnlyWithForce) {
  CauseConflict("x");
  const std::string loser = Listed("A")["conflicts"][0]["loser"]["value"]["text"];
  ASSERT_OK(cluster_->client("A")->Put("x", "later").status());
  for (const std::string keep : {"loser", "agreed"}) {
    const Finished refused = RunAt("A", {"conflicts", "resolve", "x", "--keep", keep});
    EXPECT_NE(refused.exit_code, 0);
    EXPECT_THAT(refused.err, AllOf(HasSubstr("has changed since the conflict"), HasSubstr("--force")));
  }
  EXPECT_EQ(RunAt("A", {"get", "x"}).out, "later\n");
  EXPECT_EQ(RunAt("A", {"conflicts", "resolve", "x", "--keep", "loser", "--force"}).exit_code, 0);
  EXPECT_EQ(RunAt("A", {"get", "x"}).out, loser + "\n");
}

TEST_F(CliConflict, SelectsALostWriteByVersionWhenAKeyHasSeveral) {
  CauseConflict("x");
  CauseConflict("x");
  const Finished ambiguous = RunAt("A", {"conflicts", "resolve", "x", "--keep", "loser"});
  EXPECT_EQ(ambiguous.exit_code, 3);
  EXPECT_THAT(ambiguous.err, HasSubstr("FAILED_PRECONDITION/CONFLICT_AMBIGUOUS"));
  const Finished unknown = RunAt("A", {"conflicts", "resolve", "x", "--keep", "loser", "--loser", "7@Z.1"});
  EXPECT_EQ(unknown.exit_code, 3);
  EXPECT_THAT(unknown.err, HasSubstr("CONFLICT_UNKNOWN"));
  const std::string raw = RunAt("A", {"conflicts", "-o", "raw"}).out;
  const size_t tab = raw.find('\t');
  const std::string loser = raw.substr(tab + 1, raw.find('\t', tab + 1) - tab - 1);
  const Finished one =
      RunAt("A", {"conflicts", "resolve", "x", "--keep", "loser", "--loser", loser, "--force", "-o", "json"});
  ASSERT_EQ(one.exit_code, 0) << one.err;
  EXPECT_EQ(json::parse(one.out)["resolved"], 1);
  EXPECT_THAT(Listed("A", {"--open"})["conflicts"], SizeIs(1));
  const Finished rest = RunAt("A", {"conflicts", "resolve", "x", "--keep", "winner", "-o", "json"});
  ASSERT_EQ(rest.exit_code, 0) << rest.err;
  EXPECT_THAT(Listed("A", {"--open"})["conflicts"], SizeIs(0));
}

TEST_F(CliConflict, ResolvesAllConflictsUnderAPrefix) {
  constexpr int kKeys = 1030;  // More than one request resolves.
  cluster_->SetBoth("A", "B", LinkProxy::Mode::kCut);
  for (int i = 0; i < kKeys; ++i) {
    for (const std::string id : {"A", "B"})
      ASSERT_OK(cluster_->client(id)->Put(absl::StrCat("p/", i), id).status());
  }
  CauseConflict("q");
  const json listed = Listed("A", {"--prefix", "p/"})["conflicts"];
  ASSERT_THAT(listed, SizeIs(kKeys));
  const Finished resolved =
      RunAt("A", {"conflicts", "resolve", "--prefix", "p/", "--keep", "loser", "--request-id", "r"});
  EXPECT_THAT(resolved.out, HasSubstr(", 1030 conflicts resolved\n")) << resolved.err;
  EXPECT_EQ(RunAt("A", {"get", listed.back()["key"], "-o", "raw"}).out,
            listed.back()["loser"]["value"]["text"].get<std::string>());
  ASSERT_THAT(Listed("A", {"--open"})["conflicts"], SizeIs(1));

  const Finished again =
      RunAt("A", {"conflicts", "resolve", "--prefix", "p/", "--keep", "loser", "--request-id", "r"});
  EXPECT_THAT(again.out, HasSubstr("already resolved")) << again.err;

  const std::string version = RunAt("A", {"explain", "q", "-o", "raw"}).out;
  EXPECT_EQ(RunAt("A", {"conflicts", "resolve", "--all", "--keep", "winner"}).exit_code, 0);
  EXPECT_THAT(Listed("A", {"--open"})["conflicts"], SizeIs(0));
  EXPECT_EQ(RunAt("A", {"explain", "q", "-o", "raw"}).out, version) << "keeping the winner writes no key";
}

TEST_F(CliConflict, WatchReportsOnlyNewConflicts) {
  CauseConflict("old");
  RunningLamppost watch({"--node", cluster_->node("A")->address(), "conflicts", "--watch", "-o", "raw"});
  // The watch misses conflicts that occur while it starts.
  ASSERT_OK(WaitFor("the watch to report a new conflict", kPatience, [&] {
    CauseConflict("new");
    return absl::StrContains(watch.out(), "new\t");
  }));
  EXPECT_THAT(watch.out(), Not(HasSubstr("old\t")));
}

}  // namespace
}  // namespace lamppost::testing
