// Tests of whole commands against nodes in memory: output and exit codes.
#include "clients/cli/run.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <algorithm>
#include <filesystem>
#include <fstream>
#include <nlohmann/json.hpp>
#include <string>
#include <vector>

#include "clients/cli/testing/run_words.h"
#include "clients/cpp/testing/fake_function_service.h"
#include "clients/cpp/testing/fake_kv_service.h"
#include "services/common/error.h"
#include "tests/integration/testing/link_proxy.h"
#include "tests/integration/testing/process.h"

namespace lamppost::cli {
namespace {

using nlohmann::json;
using ::testing::HasSubstr;
using ::testing::StartsWith;

class RunTest : public ::testing::Test {
 protected:
  RunTest() { std::filesystem::create_directory(directory_); }

  // Runs a command against node_, unless `words` contains --node.
  int Run(std::vector<std::string> words, const std::string& input = "") {
    if (std::find(words.begin(), words.end(), "--node") == words.end()) {
      words.insert(words.begin(),
                   {"--node", "127.0.0.1:" + std::to_string(node_.port()), "--attempt-timeout", "20s"});
    }
    const CommandResult result = RunWords(words, input);
    out_ = result.out;
    err_ = result.err;
    return result.exit_code;
  }
  static std::string DeadNode() {
    client::FakeNode node("dead");
    node.Stop();
    return "127.0.0.1:" + std::to_string(node.port());
  }
  std::string Path(const std::string& name) const { return (directory_ / name).string(); }
  std::string Read(const std::string& name) const { return lamppost::testing::ReadFile(Path(name)); }

  client::FakeNode node_{"A"};
  const std::filesystem::path directory_ = lamppost::testing::NewTestPath("run");
  std::string out_;
  std::string err_;
};

TEST_F(RunTest, PutsGetsAndDeletesAKey) {
  EXPECT_EQ(Run({"put", "x", "10"}), 0) << err_;
  EXPECT_THAT(out_, StartsWith("OK "));
  EXPECT_EQ(Run({"get", "x"}), 0);
  EXPECT_EQ(out_, "10\n");
  EXPECT_EQ(Run({"get", "x", "-o", "raw"}), 0);
  EXPECT_EQ(out_, "10");
  EXPECT_EQ(Run({"del", "x"}), 0);
  EXPECT_EQ(Run({"get", "x"}), 1);
  EXPECT_EQ(out_, "");
  EXPECT_EQ(err_, "key not found: x\n");
  EXPECT_EQ(Run({"-o", "json", "get", "x"}), 1);
  EXPECT_EQ(json::parse(out_)["found"], false);
  EXPECT_EQ(err_, "");
}

TEST_F(RunTest, AcceptsBinaryValuesOnlyWithTheBytesOption) {
  EXPECT_EQ(Run({"put", "x", "-", "--bytes"}, std::string("\0\xff", 2)), 0);
  EXPECT_EQ(Run({"get", "x", "-o", "raw"}), 0);
  EXPECT_EQ(out_, std::string("\0\xff", 2));
  EXPECT_EQ(Run({"put", "x", "-"}, "\xff"), 2);
  EXPECT_THAT(err_, HasSubstr("--bytes"));
  EXPECT_EQ(Run({"put", "x", "@" + Path("absent")}), 2);
}

TEST_F(RunTest, ScansByPrefixStartKeyAndLimit) {
  for (const char* key : {"a1", "a2", "b1"}) Run({"put", key, "v"});
  node_.service().SetPageKeysMax(1);
  EXPECT_EQ(Run({"scan", "a", "--keys-only", "-o", "raw"}), 0);
  EXPECT_EQ(out_, "a1\na2\n");
  EXPECT_EQ(Run({"scan", "--start", "a2", "-o", "raw"}), 0);
  EXPECT_EQ(out_, "a2\tv\nb1\tv\n");
  EXPECT_EQ(Run({"scan", "--limit", "2", "-o", "json"}), 0);
  EXPECT_EQ(json::parse(out_)["count"], 2);
  EXPECT_EQ(Run({"scan", "none", "-o", "json"}), 0);
  EXPECT_EQ(json::parse(out_)["entries"].size(), 0u);
}

TEST_F(RunTest, ReportsAFailedScan) {
  for (const char* option : {"--count", "--keys-only"}) {
    node_.service().RefuseNext(MakeError(absl::StatusCode::kInternal, "BROKEN", "broken"));
    EXPECT_EQ(Run({"scan", option, "-o", "json"}), 3);
    EXPECT_EQ(out_, "");
    EXPECT_EQ(json::parse(err_)["error"]["reason"], "BROKEN");
  }
  EXPECT_EQ(json::parse(err_)["error"]["keys_printed"], 0);
}

TEST_F(RunTest, ReportsTheStatusOfASingleNodeOrAllNodes) {
  EXPECT_EQ(Run({"status", "-o", "json"}), 0);
  EXPECT_EQ(json::parse(out_)["node_id"], "A");
  const std::string both = "127.0.0.1:" + std::to_string(node_.port()) + "," + DeadNode();
  EXPECT_EQ(Run({"--node", both, "status"}), 0);
  EXPECT_THAT(out_, HasSubstr("no response"));
  EXPECT_EQ(Run({"--node", both, "status", "--all", "-o", "json"}), 0);
  EXPECT_EQ(json::parse(out_)["nodes"][0]["node_id"], "A");
  EXPECT_EQ(json::parse(out_)["nodes"][1]["error"]["code"], "UNAVAILABLE");
  EXPECT_EQ(Run({"--node", both, "status", "-o", "json"}), 0);
  EXPECT_EQ(json::parse(out_)["node_id"], "A");
  EXPECT_EQ(Run({"--node", DeadNode() + "," + DeadNode(), "status"}), 3);
}

TEST_F(RunTest, HealthTellsADeadNodeFromAMistakeOfTheCaller) {
  EXPECT_EQ(Run({"health"}), 0) << out_;
  EXPECT_THAT(out_, StartsWith("Healthy: A is the only node"));
  EXPECT_EQ(Run({"--node", DeadNode(), "health", "--wait", "300ms"}), 9);
  EXPECT_THAT(out_, StartsWith("Unavailable: no node responds ("));
  node_.service().RefuseNext(MakeError(absl::StatusCode::kUnauthenticated, "TOKEN_INVALID", "unknown token"));
  EXPECT_EQ(Run({"health", "--wait", "1h"}), 3);
  EXPECT_THAT(err_, HasSubstr("unknown token"));
  EXPECT_EQ(Run({"health", "--wait", "soon"}), 2);
}

TEST_F(RunTest, ExitsWithCodeThreeAfterADefiniteFailure) {
  EXPECT_EQ(Run({"--node", DeadNode(), "--timeout", "300ms", "put", "x", "1"}), 3);
  EXPECT_THAT(err_, StartsWith("lamppost: failed: UNAVAILABLE/NOT_CONNECTED: "));
  EXPECT_EQ(Run({"--node", DeadNode(), "--timeout", "300ms", "-o", "json", "put", "x", "1"}), 3);
  const json error = json::parse(err_)["error"];
  EXPECT_EQ(error["code"], "UNAVAILABLE");
  EXPECT_EQ(error["reason"], "NOT_CONNECTED");
  EXPECT_EQ(error["outcome"], "failed");
  EXPECT_EQ(error["request_id"].get<std::string>().size(), 36u);
  node_.service().RefuseNext(MakeError(absl::StatusCode::kInvalidArgument, "KEY_TOO_LONG", "too long"));
  EXPECT_EQ(Run({"put", "x", "1"}), 3);
  node_.service().RefuseNext(MakeError(absl::StatusCode::kInvalidArgument, "A\x1b[2J", "B\x1b[2J"));
  EXPECT_EQ(Run({"put", "x", "1"}), 3);
  EXPECT_EQ(err_.find('\x1b'), std::string::npos)
      << "a server's error must not control the terminal: " << err_;
}

TEST_F(RunTest, FailsFastWithAdviceIfTheConnectionIsRefused) {
  const std::string dead = DeadNode();
  for (const std::vector<std::string>& words : std::vector<std::vector<std::string>>{
           {"get", "x"}, {"put", "x", "1"}, {"status"}, {"watch"}, {"load", "-"}}) {
    std::vector<std::string> all = {"--node", dead};
    all.insert(all.end(), words.begin(), words.end());
    EXPECT_EQ(Run(all, "{\"key\":\"x\",\"value\":\"1\"}\n"), 3) << words[0];
    EXPECT_THAT(err_, HasSubstr("cannot connect to " + dead + ": connection refused")) << words[0];
    // The command omits this advice if it has already waited until its timeout.
    EXPECT_THAT(err_, HasSubstr("; check --node, or add --timeout 30s to wait for the node\n")) << words[0];
  }
  EXPECT_EQ(Run({"--node", dead, "--timeout", "300ms", "get", "x"}), 3);
  EXPECT_THAT(err_, HasSubstr("; check --node\n")) << "the command has already retried until the timeout";
}

TEST_F(RunTest, DoesNotSuggestATimeoutToACommandThatWouldNotWait) {
  const std::string dead = DeadNode();
  EXPECT_EQ(Run({"--node", dead, "fault", "list"}), 3);
  EXPECT_THAT(err_, HasSubstr("; check --node\n"));
  EXPECT_EQ(Run({"--node", dead, "hand-over", "B"}), 3);
  EXPECT_THAT(err_, HasSubstr("; check --node\n"));
}

TEST_F(RunTest, ReportsAServerThatIsNotAKvNode) {
  client::FakeFunctionServer server("A");
  EXPECT_EQ(Run({"--node", server.address(), "get", "x"}), 3);
  EXPECT_EQ(
      err_,
      "lamppost: failed: UNIMPLEMENTED: the server at " + server.address() +
          " is not a lamppost-kv, or is too old for this command; check the address, or upgrade the nodes\n");
  EXPECT_EQ(Run({"--node", server.address(), "put", "x", "1"}), 3);
  EXPECT_THAT(err_, HasSubstr("is not a lamppost-kv"));
}

TEST_F(RunTest, ExitsWithCodeFourIfTheOutcomeIsUnknown) {
  lamppost::testing::LinkProxy proxy(node_.port());
  node_.service().SetAfterApply([&proxy] { proxy.BreakConnections(); });
  const std::string address = "127.0.0.1:" + std::to_string(proxy.port());
  EXPECT_EQ(Run({"--node", address, "--timeout", "1s", "put", "x", "1", "--request-id", "r7"}), 4);
  // The error is that of the last attempt, which may have had only a millisecond.
  EXPECT_THAT(err_, StartsWith("lamppost: outcome unknown: "));
  EXPECT_THAT(err_, HasSubstr("request id r7"));
  EXPECT_EQ(Run({"--node", address, "--timeout", "1s", "get", "x"}), 0) << "a read is simply retried";
}

TEST_F(RunTest, PrintsEachAttemptIfVerbose) {
  node_.service().RefuseNext(MakeRetryableError(absl::StatusCode::kUnavailable, "DRAINING", "stopping", 1));
  EXPECT_EQ(Run({"-v", "put", "x", "1"}), 0);
  EXPECT_THAT(err_, HasSubstr("attempt 1: Put at 127.0.0.1:"));
  EXPECT_THAT(err_, HasSubstr("UNAVAILABLE/DRAINING"));
  EXPECT_THAT(err_, HasSubstr("attempt 2: Put at 127.0.0.1:"));
}

TEST_F(RunTest, PrintsHelpAsOutputAndUsageErrorsAsErrors) {
  EXPECT_EQ(Run({"help"}), 0);
  EXPECT_NE(out_, "");
  EXPECT_EQ(err_, "");
  EXPECT_EQ(Run({"put"}), 2);
  EXPECT_EQ(out_, "");
  EXPECT_NE(err_, "");
}

TEST_F(RunTest, RejectsInvalidUsageBeforeSendingARequest) {
  for (const std::vector<std::string>& words :
       std::vector<std::vector<std::string>>{{"explain"},
                                             {"conflicts", "x", "y"},
                                             {"conflicts", "--watch", "--open"},
                                             {"conflicts", "resolve", "x"},
                                             {"conflicts", "resolve", "--keep", "loser"},
                                             {"snapshot", "save", Path("no/such/directory")},
                                             {"snapshot", "verify", Path("absent")},
                                             {"trace", "--from", Path("absent"), "-o", "svg"},
                                             {"trace", "--from", "-", "-o", "svg"}}) {
    EXPECT_EQ(Run(words, "not a trace\n"), 2) << ::testing::PrintToString(words);
    EXPECT_EQ(out_, "");
  }
  EXPECT_EQ(node_.service().calls(), 0);
}

TEST_F(RunTest, RejectsADamagedSessionFileWithoutWriting) {
  const std::string damaged = "{\"lamppost_session\":";
  std::ofstream(Path("session")) << damaged;
  for (std::vector<std::string> words : std::vector<std::vector<std::string>>{
           {"put", "x", "1"}, {"dump", Path("out")}, {"snapshot", "save", Path("out")}}) {
    words.insert(words.end(), {"--session", Path("session")});
    EXPECT_EQ(Run(words), 2) << words[0];
    EXPECT_THAT(err_, HasSubstr(Path("session")));
  }
  EXPECT_EQ(node_.service().calls(), 0);
  EXPECT_EQ(Read("session"), damaged);
  EXPECT_FALSE(std::filesystem::exists(Path("out")));
}

TEST_F(RunTest, TraceChecksItsOutputsBeforeItContactsANode) {
  EXPECT_EQ(Run({"--node", DeadNode(), "trace", "-o", Path("a.svg"), "-o", Path("no-such-directory/b.svg")}),
            2);
  EXPECT_THAT(err_, HasSubstr("no-such-directory"));
  EXPECT_FALSE(std::filesystem::exists(Path("a.svg")));
}

TEST_F(RunTest, ClusterCommandsFailIfNoNodeAnswers) {
  const std::string dead = DeadNode();
  EXPECT_EQ(Run({"--node", dead, "fault", "list"}), 3);
  EXPECT_EQ(Run({"--node", dead, "scenario", "A"}), 3);
  EXPECT_EQ(Run({"--node", dead, "trace", "--for", "1s", "-o", Path("a.svg")}), 3);
  EXPECT_THAT(err_, StartsWith("lamppost: failed: UNAVAILABLE"));
  EXPECT_FALSE(std::filesystem::exists(Path("a.svg"))) << "an empty drawing would look like an idle cluster";
}

TEST_F(RunTest, LoadStopsAtAnInvalidLineAndReportsItsNumber) {
  const std::string input =
      "{\"key\":\"a\",\"value\":\"1\"}\n\n{\"key\":\"b\"}\n{\"key\":\"c\",\"value\":\"1\"}\n";
  EXPECT_EQ(Run({"load", "-"}, input), 3);
  EXPECT_THAT(err_, HasSubstr("line 3: "));
  EXPECT_THAT(err_, HasSubstr("1 line was written"));
  EXPECT_EQ(node_.service().entries().size(), 1u);
  EXPECT_EQ(Run({"load", "-", "-o", "json"}, input), 3);
  EXPECT_EQ(json::parse(err_)["error"]["lines_written"], 1);
  EXPECT_EQ(json::parse(err_)["error"]["reason"], "BAD_LINE");
  EXPECT_EQ(Run({"load", "-", "-o", "json"}, "{\"key\":\"\",\"value\":\"1\"}\n"), 3);
  EXPECT_EQ(json::parse(err_)["error"]["reason"], "KEY_EMPTY") << "an invalid key has its own reason";
  EXPECT_EQ(
      Run({"load", "-"}, "{\"key\":\"a\",\"value\":\"1\"}\n{\"key\":\"b\",\"key\":\"c\",\"value\":\"1\"}\n"),
      3);
  EXPECT_THAT(err_, HasSubstr("line 2: an object has the member \"key\" twice; 1 line was written"));
}

TEST_F(RunTest, LoadCountsWrittenLinesWhileReplicasArePending) {
  for (int i = 0; i < 100; ++i) {
    node_.service().RefuseNext(MakeError(absl::StatusCode::kDeadlineExceeded, "REPLICAS_PENDING", "1 of 2"));
  }
  EXPECT_EQ(Run({"load", "-", "--replicas", "2", "-o", "json", "--timeout", "1s"},
                "{\"key\":\"a\",\"value\":\"1\"}\n{\"key\":\"b\",\"value\":\"1\"}\n"),
            4);
  EXPECT_EQ(json::parse(err_)["error"]["reason"], "REPLICAS_PENDING") << err_;
  EXPECT_EQ(json::parse(err_)["error"]["lines_written"], 2) << err_;
}

TEST_F(RunTest, DumpFailsIfTheDeviceIsFull) {
  EXPECT_EQ(Run({"put", "x", "1"}), 0);
  EXPECT_EQ(Run({"dump", "/dev/full", "-o", "json"}), 3);
  EXPECT_EQ(json::parse(err_)["error"]["reason"], "FILE_NOT_WRITTEN") << err_;
}

TEST_F(RunTest, WatchFailsIfTheNodeDoesNotAnswer) {
  EXPECT_EQ(Run({"--node", DeadNode(), "--timeout", "500ms", "-o", "json", "watch"}), 3);
  EXPECT_EQ(json::parse(err_)["error"]["reason"], "NOT_CONNECTED") << err_;
  EXPECT_EQ(Run({"--timeout", "500ms", "-o", "json", "watch"}), 3);
  EXPECT_EQ(json::parse(err_)["error"]["reason"], "NO_ANSWER") << err_;
}

TEST_F(RunTest, LoadAndDumpRejectUnusableFiles) {
  EXPECT_EQ(Run({"load", Path("absent")}), 2);
  EXPECT_EQ(Run({"load", directory_.string()}), 2);
  EXPECT_EQ(Run({"dump", Path("no/such/directory")}), 2);
  std::ofstream(Path("empty")) << "";
  EXPECT_EQ(Run({"load", Path("empty")}), 0) << err_;
}

TEST_F(RunTest, AFailedDumpLeavesTheOldFileUnchanged) {
  std::ofstream(Path("out")) << "old";
  node_.service().RefuseNext(MakeError(absl::StatusCode::kInternal, "BROKEN", "broken"));
  EXPECT_EQ(Run({"dump", Path("out")}), 3);
  EXPECT_EQ(Read("out"), "old");
}

}  // namespace
}  // namespace lamppost::cli
