// The lamppost command against three real nodes. The tests in clients/cli cover its wording and usage errors.
#include <fstream>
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
using ::testing::HasSubstr;

class Cli : public ::testing::Test {
 protected:
  void SetUp() override { ASSERT_OK(cluster_.StartAll()); }

  Finished RunAt(const std::string& id, const std::vector<std::string>& words) {
    return RunLamppostAt(Url(id), words);
  }
  std::string Url(const std::string& id) { return absl::StrCat("http://", cluster_.node(id)->address()); }

  Cluster cluster_{{}};
};

TEST_F(Cli, PutsGetsAndDeletesAKey) {
  EXPECT_EQ(RunAt("A", {"put", "x", "10"}).exit_code, 0);
  ASSERT_OK(cluster_.WaitConverged());
  const Finished get = RunAt("B", {"get", "x"});
  EXPECT_EQ(get.exit_code, 0) << get.err;
  EXPECT_EQ(get.out, "10\n");
  EXPECT_EQ(RunAt("C", {"del", "x"}).exit_code, 0);
  ASSERT_OK(WaitFor("the deletion at A", absl::Seconds(1), [&] { return !cluster_.client("A")->Text("x"); }));
  EXPECT_EQ(RunAt("A", {"get", "x"}).exit_code, 1);
  EXPECT_EQ(RunAt("A", {"get"}).exit_code, 2);
}

TEST_F(Cli, StatusShowsAConvergedCluster) {
  ASSERT_OK(cluster_.client("A")->Put("x", "10").status());
  ASSERT_OK(cluster_.WaitConverged());
  const Finished finished = RunAt("A", {"status", "-o", "json"});
  ASSERT_EQ(finished.exit_code, 0) << finished.err;
  const json status = json::parse(finished.out);
  EXPECT_EQ(status.at("node_id"), "A");
  EXPECT_EQ(status.at("keys"), 1);
  EXPECT_EQ(status.at("converged"), true);
  EXPECT_EQ(status.at("content_hash"), cluster_.client("B")->Status()->content_hash());
  ASSERT_EQ(status.at("peers").size(), 2u);
  for (const json& peer : status.at("peers")) EXPECT_EQ(peer.at("state"), "PEER_STATE_LIVE");
  const Finished table = RunLamppostAt(cluster_.Addresses(), {"status"});
  EXPECT_EQ(table.exit_code, 0) << table.err;
  EXPECT_FALSE(absl::StrContains(table.out, "\x1b")) << "the output must not be coloured without a terminal";
}

TEST_F(Cli, UsesTheNextNodeIfTheFirstIsDead) {
  ASSERT_OK(cluster_.client("B")->Put("x", "10").status());
  cluster_.node("A")->Kill();
  EXPECT_EQ(RunLamppostAt(Url("A") + "," + Url("B"), {"get", "x"}).out, "10\n");
  const Finished put = RunLamppostAt(Url("A") + "," + Url("B"), {"put", "x", "11"});
  EXPECT_EQ(put.exit_code, 0) << put.err;
  EXPECT_EQ(cluster_.client("B")->Text("x"), "11");
}

TEST_F(Cli, UsesTheNextNodeIfTheFirstIsFrozen) {
  cluster_.node("A")->Pause();
  const Finished put =
      RunLamppostAt(Url("A") + "," + Url("B"), {"--attempt-timeout", "500ms", "put", "x", "11"});
  EXPECT_EQ(put.exit_code, 0) << put.err;
  EXPECT_EQ(cluster_.client("B")->Text("x"), "11");
  cluster_.node("A")->Resume();
}

TEST_F(Cli, RetriesUntilTheNodeIsBack) {
  ASSERT_OK(cluster_.client("A")->Put("x", "10").status());
  cluster_.node("A")->Kill();
  RunningLamppost get({"--node", Url("A"), "--timeout", "20s", "get", "x"});
  ASSERT_OK(cluster_.node("A")->Start());
  const absl::Time served = absl::Now();
  EXPECT_EQ(get.Wait(), 0) << get.err();
  EXPECT_LT(absl::Now() - served, absl::Seconds(5));
}

// The node applies the write, but its response is lost. The retry must find the first attempt instead of
// writing again.
TEST_F(Cli, WritesARetriedPutOnlyOnce) {
  LinkProxy proxy(cluster_.node("A")->port());
  const std::string marker = "value-whose-reply-is-lost";
  proxy.DropResponsesAfter(marker);
  const uint64_t before = cluster_.client("A")->Status()->version_vector(0).counter();
  RunningLamppost put({"--node", absl::StrCat("127.0.0.1:", proxy.port()), "-o", "json", "--attempt-timeout",
                       "5s", "--timeout", "30s", "put", "x", marker});
  ASSERT_OK(cluster_.WaitText("A", "x", marker, absl::Seconds(10)));
  EXPECT_TRUE(put.IsRunning());
  const auto first = cluster_.client("A")->Get("x")->version();
  // The retry must not undo this later write.
  ASSERT_OK(cluster_.client("A")->Put("x", "written since").status());
  proxy.DropResponsesAfter("");
  proxy.BreakConnections();
  ASSERT_EQ(put.Wait(), 0) << put.err();
  EXPECT_EQ(proxy.marked_connections(), 1);
  const json answer = json::parse(put.out());
  EXPECT_EQ(answer.at("replayed"), true);
  EXPECT_EQ(answer.at("version").at("counter"), first.counter());
  EXPECT_GT(first.counter(), before);
  EXPECT_EQ(cluster_.client("A")->Text("x"), "written since");
}

TEST_F(Cli, DumpAndLoadPreserve50000Keys) {
  constexpr int kKeys = 50000;
  const std::string source = NewTestPath("source");
  {
    std::ofstream file(source);
    file << R"({"key":"binary","data":"AP8="})"
         << "\n";
    for (int i = 1; i < kKeys; ++i) {
      file
          << json({{"key", absl::StrCat("key \"", i, "\" \u00e9")}, {"value", absl::StrCat("v\n", i)}}).dump()
          << "\n";
    }
  }
  const Finished load = RunAt("A", {"load", source});
  ASSERT_EQ(load.exit_code, 0) << load.err;
  ASSERT_OK(cluster_.WaitConverged());
  EXPECT_EQ(cluster_.client("C")->Status()->keys(), static_cast<uint64_t>(kKeys));
  const std::string dumped = NewTestPath("dumped");
  const Finished dump = RunAt("C", {"dump", dumped});
  ASSERT_EQ(dump.exit_code, 0) << dump.err;

  // Loading the dump into an empty cluster and dumping that again gives the same file.
  Cluster other(OneNode());
  ASSERT_OK(other.StartAll());
  ASSERT_EQ(RunLamppostAt(other.Addresses(), {"load", dumped}).exit_code, 0);
  const std::string again = NewTestPath("again");
  ASSERT_EQ(RunLamppostAt(other.Addresses(), {"dump", again}).exit_code, 0);
  EXPECT_TRUE(ReadFile(again) == ReadFile(dumped));
  EXPECT_EQ(other.client("A")->Get("binary")->value().data(), std::string("\0\xff", 2));
  EXPECT_EQ(other.client("A")->Text("key \"7\" \u00e9"), "v\n7");
}

TEST_F(Cli, ReadsOwnWritesAtAnyNodeWithASessionFile) {
  const std::string file = NewTestPath("session");
  ASSERT_EQ(RunAt("A", {"put", "x", "10", "--session", file}).exit_code, 0);
  const json written = json::parse(ReadFile(file));
  EXPECT_EQ(written.at("lamppost_session"), 1);
  for (int i = 0; i < 20; ++i) {
    const std::string value = absl::StrCat(i);
    ASSERT_EQ(RunAt("A", {"put", "x", value, "--session", file}).exit_code, 0);
    const Finished got = RunAt(i % 2 == 0 ? "B" : "C", {"get", "x", "--session", file});
    EXPECT_EQ(got.out, value + "\n") << got.err;
  }
  const Finished scanned = RunAt("B", {"scan", "--session", file, "-o", "raw"});
  EXPECT_EQ(scanned.out, "x\t19\n") << scanned.err;
  ASSERT_EQ(RunAt("C", {"del", "x", "--session", file}).exit_code, 0);
  EXPECT_EQ(RunAt("A", {"get", "x", "--session", file}).exit_code, 1);
}

TEST_F(Cli, ReportsIfAWriteHasTooFewReplicas) {
  EXPECT_EQ(RunAt("A", {"put", "x", "10", "--replicas", "3"}).exit_code, 0);
  const Finished many = RunAt("A", {"put", "x", "11", "--replicas", "4"});
  EXPECT_EQ(many.exit_code, 3);
  EXPECT_THAT(many.err, HasSubstr("REPLICAS_TOO_MANY"));
  const std::string lines = NewTestPath("lines");
  std::ofstream(lines) << R"({"key":"x","value":"11"})";
  const Finished load = RunAt("A", {"load", lines, "--replicas", "4"});
  EXPECT_EQ(load.exit_code, 3);
  EXPECT_THAT(load.err, HasSubstr("INVALID_ARGUMENT/REPLICAS_TOO_MANY: lines 1 to 1:"));
  cluster_.node("B")->Kill();
  cluster_.node("C")->Kill();
  const Finished pending = RunAt("A", {"put", "x", "12", "--replicas", "2", "--timeout", "2s", "-o", "json"});
  EXPECT_EQ(pending.exit_code, 4);
  const json error = json::parse(pending.err).at("error");
  EXPECT_EQ(error.at("outcome"), "pending");
  EXPECT_EQ(error.at("details").at("have"), "1");
  EXPECT_EQ(error.at("details").at("wanted"), "2");
  const Finished deleted = RunAt("A", {"del", "x", "--replicas", "2", "--timeout", "1s"});
  EXPECT_EQ(deleted.exit_code, 4);
  EXPECT_THAT(deleted.err, HasSubstr("1 of 2 requested replicas"));
  EXPECT_THAT(deleted.err, HasSubstr("the write is kept"));
  EXPECT_FALSE(cluster_.client("A")->Text("x").has_value());
}

TEST_F(Cli, ScansRangesInBothDirectionsAndCountsKeys) {
  ASSERT_OK(cluster_.client("A")->Write(Batch({{"a", "1"}, {"b", "2"}, {"c", "3"}})).status());
  EXPECT_EQ(RunAt("A", {"scan", "--start", "b", "--end", "c", "-o", "raw"}).out, "b\t2\n");
  EXPECT_EQ(RunAt("A", {"scan", "--reverse", "--keys-only", "-o", "raw"}).out, "c\nb\na\n");
  EXPECT_EQ(RunAt("A", {"scan", "--reverse", "--limit", "1", "-o", "raw"}).out, "c\t3\n");
  EXPECT_EQ(RunAt("A", {"scan", "--count"}).out, "3\n");
  EXPECT_EQ(RunAt("A", {"scan", "b", "--count", "-o", "json"}).out, "{\"count\":1}\n");
}

}  // namespace
}  // namespace lamppost::testing
