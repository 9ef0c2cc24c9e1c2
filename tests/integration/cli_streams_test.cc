// `lamppost load` and `lamppost watch` against real nodes and broken links.
#include <csignal>
#include <fstream>
#include <memory>
#include <nlohmann/json.hpp>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "gmock/gmock.h"
#include "gtest/gtest.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/lamppost_command.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

using nlohmann::json;
using ::testing::AnyOf;
using ::testing::ElementsAre;
using ::testing::HasSubstr;

std::vector<std::string> LinesOf(const std::string& text) {
  return absl::StrSplit(text, '\n', absl::SkipEmpty());
}

class CliStreams : public ::testing::Test {
 protected:
  void Start(const std::vector<std::string>& ids) {
    ClusterOptions options;
    options.ids = ids;
    cluster_ = std::make_unique<Cluster>(options);
    ASSERT_OK(cluster_->StartAll());
  }
  std::string Url(const std::string& id) { return absl::StrCat("http://", cluster_->node(id)->address()); }
  KvClient* client(const std::string& id) { return cluster_->client(id); }
  // Waits until the watch reports a put. From then on it reports every change.
  void AwaitWatching(const RunningLamppost& watch) {
    ASSERT_OK(WaitFor("the watch to report a put", absl::Seconds(20), [&] {
      client("A")->Put("w/started", "1").IgnoreError();
      return watch.out().find("w/started") != std::string::npos;
    }));
  }

  std::unique_ptr<Cluster> cluster_;
};

TEST_F(CliStreams, LoadContinuesAfterBrokenLinks) {
  constexpr int kLines = 60'000;
  Start({"A"});
  const std::string path = NewTestPath("lines");
  {
    std::ofstream file(path);
    for (int i = 0; i < kLines; ++i) file << "{\"key\":\"k" << i << "\",\"value\":\"" << i << "\"}\n";
  }
  LinkProxy proxy(cluster_->node("A")->port());
  proxy.SetDelay(absl::Milliseconds(2));
  RunningLamppost load(
      {"--node", absl::StrCat("127.0.0.1:", proxy.port()), "load", path, "-o", "json", "-v"});
  int breaks = 0;
  for (; load.IsRunning() && breaks < 10; ++breaks) {
    const uint64_t before = client("A")->Status()->keys();
    ASSERT_OK(WaitFor("more keys to be loaded", absl::Seconds(20),
                      [&] { return !load.IsRunning() || client("A")->Status()->keys() > before + 3000; }));
    proxy.BreakConnections();
  }
  ASSERT_EQ(load.Wait(), 0) << load.err();
  EXPECT_EQ(json::parse(load.out()).at("lines_written"), kLines);
  EXPECT_GE(json::parse(load.out()).at("batches"), kLines / 500)
      << "the command must not wait long to fill a batch";
  EXPECT_THAT(load.err(), HasSubstr("BulkWrite"));
  EXPECT_EQ(client("A")->Status()->keys(), static_cast<uint64_t>(kLines));
  EXPECT_EQ(client("A")->Text("k59999"), "59999");
}

TEST_F(CliStreams, WatchPrintsEachEventAndExitsCleanlyOnSigint) {
  Start({"A"});
  RunningLamppost watch({"--node", Url("A"), "watch", "w/", "-o", "json"});
  AwaitWatching(watch);
  ASSERT_OK(client("A")->Put("w/x", "10").status());
  ASSERT_OK(client("A")->Put("other", "10").status());
  ASSERT_OK(client("A")->Delete("w/x").status());
  ASSERT_OK(watch.WaitOutput("delete"));
  EXPECT_EQ(watch.SignalAndWait(SIGINT), 0) << watch.err();
  const std::vector<std::string> lines = LinesOf(watch.out());
  // The watch may skip a put that is replaced before it is reported.
  const json last = json::parse(lines.back());
  EXPECT_EQ(last.at("event"), "delete");
  EXPECT_EQ(last.at("key"), "w/x");
  EXPECT_EQ(last.at("version").at("node_id"), "A");
  // The number of puts of w/started before the watch begins depends on timing.
  int of_x = 0;
  for (const std::string& line : lines) {
    const std::string key = json::parse(line).at("key");
    EXPECT_THAT(key, AnyOf("w/started", "w/x"));
    if (key == "w/x") ++of_x;
  }
  EXPECT_LE(of_x, 2);
}

TEST_F(CliStreams, WatchResumesFromItsSessionFileAtAnotherNode) {
  Start({"A", "B"});
  const std::string session = NewTestPath("session");
  RunningLamppost watch({"--node", Url("A"), "watch", "w/", "--session", session, "-o", "raw"});
  AwaitWatching(watch);
  // When the watch reports this key, it has reported everything before it, including the last write of
  // AwaitWatching.
  ASSERT_OK(client("A")->Put("w/0", "v").status());
  ASSERT_OK(watch.WaitOutput("w/0"));
  ASSERT_EQ(watch.SignalAndWait(SIGTERM), 0) << watch.err();
  for (int i = 1; i <= 5; ++i) ASSERT_OK(client("A")->Put(absl::StrCat("w/", i), "v").status());
  ASSERT_OK(cluster_->WaitConverged());
  const auto with_limit = [&](const std::string& limit) -> std::vector<std::string> {
    return {"watch", "w/", "--session", session, "-o", "raw", "--limit", limit};
  };
  const Finished two = RunLamppostAt(Url("B"), with_limit("2"));
  EXPECT_EQ(two.exit_code, 0) << two.err;
  EXPECT_THAT(LinesOf(two.out), ElementsAre("put\tw/1\tv", "put\tw/2\tv"));
  const Finished three = RunLamppostAt(Url("A"), with_limit("3"));
  EXPECT_EQ(three.exit_code, 0) << three.err;
  EXPECT_THAT(LinesOf(three.out), ElementsAre("put\tw/3\tv", "put\tw/4\tv", "put\tw/5\tv"));
}

TEST_F(CliStreams, WatchStopsAtAFailedCommandAndRepeatsItsEvent) {
  Start({"A"});
  const std::string session = NewTestPath("session");
  const std::string done = NewTestPath("done");
  for (int i = 1; i <= 3; ++i)
    ASSERT_OK(client("A")->Put(absl::StrCat("w/", i), absl::StrCat("v", i)).status());
  const auto words = [&](const std::string& command) {
    return std::vector<std::string>{"watch",     "w/",    "--from-beginning", "--limit", "3",
                                    "--session", session, "--exec",           command};
  };
  const std::string note = absl::StrCat("{ echo $LAMPPOST_EVENT $LAMPPOST_KEY; cat; echo; } >>", done);
  const Finished failing =
      RunLamppostAt(Url("A"), words(absl::StrCat("test $LAMPPOST_KEY != w/2 && ", note)));
  EXPECT_EQ(failing.exit_code, 3);
  EXPECT_THAT(failing.err, HasSubstr("ABORTED/COMMAND_FAILED: the command exited with code 1 on put of w/2"));
  EXPECT_EQ(ReadFile(done), "put w/1\nv1\n");
  const Finished rest =
      RunLamppostAt(Url("A"), {"watch", "w/", "--limit", "2", "--session", session, "--exec", note});
  EXPECT_EQ(rest.exit_code, 0) << rest.err;
  EXPECT_EQ(ReadFile(done), "put w/1\nv1\nput w/2\nv2\nput w/3\nv3\n");
}

TEST_F(CliStreams, WatchFailsIfItTimesOutBeforeTheEventLimit) {
  Start({"A"});
  EXPECT_EQ(RunLamppostAt(Url("A"), {"watch", "--timeout", "500ms"}).exit_code, 0);
  const Finished too_few = RunLamppostAt(Url("A"), {"watch", "--timeout", "500ms", "--limit", "1"});
  EXPECT_EQ(too_few.exit_code, 3);
  EXPECT_THAT(too_few.err, HasSubstr("DEADLINE_EXCEEDED/TIMEOUT"));
}

}  // namespace
}  // namespace lamppost::testing
