// `lamppost write` against real nodes: all nodes see a batch as a single event, or not at all.
#include <fstream>
#include <nlohmann/json.hpp>
#include <string>
#include <vector>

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
using ::testing::StartsWith;

constexpr char kBatch[] =
    "{\"key\":\"text\",\"value\":\"10\"}\n"
    "{\"key\":\"data\",\"data\":\"AP8=\"}\n"
    "\n"
    "{\"key\":\"for a time\",\"value\":\"v\",\"ttl\":\"1h\"}\n"
    "{\"event\":\"delete\",\"key\":\"old\"}\n";

// Returns the path of a new file with these lines.
std::string FileOf(const std::string& lines) {
  const std::string path = NewTestPath("lines");
  std::ofstream(path, std::ios::binary) << lines;
  return path;
}

std::string PutLine(const std::string& key, const std::string& value) {
  return json({{"key", key}, {"value", value}}).dump() + "\n";
}

class CliWrite : public ::testing::Test {
 protected:
  void SetUp() override { ASSERT_OK(cluster_.StartAll()); }

  Finished RunAt(const std::string& id, const std::vector<std::string>& words,
                 const std::string& input_path = "") {
    return RunLamppostAt(cluster_.node(id)->address(), words, input_path);
  }

  Cluster cluster_{{}};
};

TEST_F(CliWrite, WritesABatchWithASingleVersionAtAllNodes) {
  ASSERT_OK(cluster_.client("C")->Put("old", "1").status());
  ASSERT_OK(cluster_.WaitConverged());
  const std::string session = NewTestPath("session");
  const Finished wrote =
      RunAt("A", {"write", FileOf(kBatch), "--session", session, "--replicas", "3", "-o", "json"});
  ASSERT_EQ(wrote.exit_code, 0) << wrote.err;
  const json answer = json::parse(wrote.out);
  EXPECT_EQ(answer.at("operations"), 4);
  EXPECT_EQ(answer.at("replicas"), 3);
  EXPECT_EQ(answer.at("replayed"), false);
  EXPECT_EQ(answer.at("version").at("node_id"), "A");
  for (const std::string id : {"A", "B", "C"}) {
    for (const std::string key : {"text", "data", "for a time"}) {
      const Finished got = RunAt(id, {"get", key, "--session", session, "-o", "json"});
      ASSERT_EQ(got.exit_code, 0) << id << " " << key << got.err;
      EXPECT_EQ(json::parse(got.out).at("version"), answer.at("version")) << id << " " << key;
      EXPECT_EQ(json::parse(got.out).contains("expires_at"), key == "for a time");
    }
    EXPECT_EQ(RunAt(id, {"get", "old", "--session", session}).exit_code, 1) << id;
    EXPECT_EQ(RunAt(id, {"get", "data", "-o", "raw"}).out, std::string("\0\xff", 2));
  }
}

TEST_F(CliWrite, WritesStandardInputOnlyOncePerRequestId) {
  const std::string lines = FileOf(kBatch);
  const Finished first = RunAt("A", {"write", "--request-id", "r1", "-o", "raw"}, lines);
  ASSERT_EQ(first.exit_code, 0) << first.err;
  ASSERT_OK(cluster_.client("A")->Put("text", "since").status());
  const Finished again = RunAt("A", {"write", "-", "--request-id", "r1"}, lines);
  EXPECT_EQ(again.exit_code, 0) << again.err;
  EXPECT_EQ("OK " + first.out, again.out.substr(0, again.out.find(" (")) + "\n");
  EXPECT_THAT(again.out, HasSubstr(" (already written)\n"));
  EXPECT_EQ(cluster_.client("A")->Text("text"), "since");
  const Finished other = RunAt("A", {"write", FileOf(PutLine("text", "x")), "--request-id", "r1"});
  EXPECT_EQ(other.exit_code, 3);
  EXPECT_THAT(other.err, StartsWith("lamppost: failed: INVALID_ARGUMENT/REQUEST_ID_REUSED: "));
  EXPECT_EQ(cluster_.client("A")->Text("text"), "since");
}

TEST_F(CliWrite, RecognizesARetryWithAnExpiryTime) {
  const std::string lines =
      FileOf("{\"key\":\"x\",\"value\":\"1\",\"expires_at\":\"2030-01-31T12:00:00Z\"}\n");
  ASSERT_EQ(RunAt("A", {"write", lines, "--request-id", "r1"}).exit_code, 0);
  const Finished again = RunAt("A", {"write", lines, "--request-id", "r1"});
  EXPECT_EQ(again.exit_code, 0) << again.err;
  EXPECT_THAT(again.out, HasSubstr("(already written)"));
}

// `write` accepts the output of `watch`.
TEST_F(CliWrite, AcceptsTheOutputOfWatch) {
  ASSERT_EQ(RunAt("A", {"write", FileOf(PutLine("a", "1\n") + PutLine("b", "2"))}).exit_code, 0);
  const Finished watched = RunAt("A", {"watch", "--from-beginning", "--limit", "2", "-o", "json"});
  ASSERT_EQ(watched.exit_code, 0) << watched.err;
  Cluster other(OneNode());
  ASSERT_OK(other.StartAll());
  const Finished wrote = RunLamppostAt(other.Addresses(), {"write", FileOf(watched.out)});
  EXPECT_EQ(wrote.exit_code, 0) << wrote.err;
  EXPECT_EQ(other.client("A")->Text("a"), "1\n");
  EXPECT_EQ(other.client("A")->Text("b"), "2");
}

TEST_F(CliWrite, ScanExplainAndWatchTruncateLongValuesOnATerminal) {
  const std::string session = NewTestPath("session");
  ASSERT_EQ(RunAt("A", {"put", "small", "1", "--session", session}).exit_code, 0);
  ASSERT_OK(cluster_.client("A")->Put("large", std::string(300'000, 'x')).status());
  for (const std::string& command :
       {std::string("scan"), std::string("explain large"), "watch --limit 1 --session " + session}) {
    ProcessOptions options;  // `script` gives the command a terminal.
    options.command = {
        "/usr/bin/script",
        "--quiet",
        "--return",
        "--command",
        absl::StrCat("clients/cli/lamppost --node ", cluster_.node("A")->address(), " ", command),
        "/dev/null"};
    const Finished shown = RunToEnd(options, kPatience);
    EXPECT_EQ(shown.exit_code, 0) << command;
    EXPECT_THAT(shown.out, HasSubstr("(300000 bytes)")) << command;
    EXPECT_LT(shown.out.size(), 3000u) << command;
  }
}

}  // namespace
}  // namespace lamppost::testing
