// The function commands of lamppost against a real server. The tests in clients/cli cover their wording and
// usage errors.
#include <sys/stat.h>

#include <nlohmann/json.hpp>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "gmock/gmock.h"
#include "gtest/gtest.h"
#include "tests/integration/rpc/testing/functions_directory.h"
#include "tests/integration/rpc/testing/rpc_server.h"
#include "tests/integration/testing/lamppost_command.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

using ::testing::HasSubstr;
using Json = nlohmann::json;

class Cli : public ::testing::Test {
 protected:
  void SetUp() override {
    functions_.AddShell("fails", "echo too bad >&2; exit 3");
    functions_.AddShell("report", "echo report for $LAMPPOST_REQUEST_ID", R"("result":"text",)");
    functions_.AddShell("warns", "echo saved; echo skipped a table >&2", R"("result":"none",)");
    functions_.AddShell("leaves", "sleep 1000 >&- 2>&- & echo 1");
    functions_.AddShell("locked", "echo 1");
    chmod((functions_.path() + "/locked.sh").c_str(), 0644);
    ASSERT_OK(server_.Start());
  }

  Finished Run(std::vector<std::string> words) {
    words.insert(words.begin(), {"--server", server_.address()});
    return RunLamppost(words);
  }

  FunctionsDirectory functions_;
  RpcServer server_{{"--functions-dir", functions_.path(), "--enable-faults"}};
};

TEST_F(Cli, ExitCodeShowsTheOutcome) {
  EXPECT_THAT(Run({"functions"}).out, HasSubstr("fails"));
  EXPECT_EQ(Run({"call", "add", "a=1", "b=2.5"}).out, "3.5\n");
  EXPECT_EQ(Run({"call", "add", "a=1"}).exit_code, 3);
  EXPECT_EQ(Run({"outcome", NewRequestId()}).exit_code, 3);
  const Finished unknown_function = Run({"call", "ad", "a=1", "b=2"});
  EXPECT_EQ(unknown_function.exit_code, 3);
  EXPECT_THAT(unknown_function.err, HasSubstr("add"));
  const Finished failed = Run({"call", "fails"});
  EXPECT_EQ(failed.exit_code, 5);
  EXPECT_THAT(failed.err, HasSubstr("EXIT_CODE"));
  EXPECT_THAT(failed.err, HasSubstr("too bad"));
}

TEST_F(Cli, OutcomeShowsTheOutputOfASuccessfulRunAfterARestart) {
  const Finished call = Run({"call", "warns", "--request-id", "backup"});
  EXPECT_EQ(call.out + call.err, "null\n");
  ASSERT_OK(server_.Stop().status());
  ASSERT_OK(server_.Start());
  const Finished outcome = Run({"outcome", "backup"});
  EXPECT_EQ(outcome.exit_code, 0);
  EXPECT_THAT(outcome.err, ::testing::AllOf(HasSubstr("saved"), HasSubstr("skipped a table")));
  EXPECT_EQ(Json::parse(Run({"-o", "json", "outcome", "backup"}).out)["error_output"], "skipped a table\n");
}

TEST_F(Cli, ReportsKilledProcesses) {
  const Finished call = Run({"call", "leaves", "--request-id", "deployment"});
  EXPECT_EQ(call.exit_code, 0);
  EXPECT_EQ(call.out, "1\n");
  EXPECT_THAT(call.err, HasSubstr("the server killed 1 process"));
  EXPECT_EQ(Json::parse(Run({"-o", "json", "outcome", "deployment"}).out)["killed_processes"], 1);
  EXPECT_OK(WaitFor("the log", absl::Seconds(20),
                    [&] { return absl::StrContains(server_.Log(), "killed_processes=1"); }));
}

TEST_F(Cli, RetriesAfterALostReplyAndGetsTheStoredOutcome) {
  EXPECT_EQ(Run({"fault", "rpc", "lose-reply", "--times", "1"}).exit_code, 0);
  EXPECT_THAT(Run({"fault", "rpc", "list"}).out, HasSubstr("lose"));
  const Finished call = Run({"-v", "-o", "json", "call", "counter", "name=lost"});
  ASSERT_EQ(call.exit_code, 0) << call.err;
  const Json json = Json::parse(call.out);
  EXPECT_EQ(json["attempts"], 2);
  EXPECT_EQ(json["replayed"], true);
  EXPECT_EQ(json["outcome"]["result"]["count"], 1);
  EXPECT_THAT(call.err, HasSubstr("UNAVAILABLE"));
}

TEST_F(Cli, AcceptsAReadableNameAsRequestId) {
  const std::vector<std::string> call = {"-o", "raw", "call", "report", "--request-id", "nightly-2026-12-18"};
  const Finished first = Run(call);
  EXPECT_EQ(first.exit_code, 0) << first.err;
  EXPECT_EQ(first.out, "report for nightly-2026-12-18");
  EXPECT_EQ(first.err, "");
  const Finished again = Run(call);
  EXPECT_EQ(again.out, first.out);
  EXPECT_THAT(again.err, HasSubstr("replayed"));
  EXPECT_EQ(Run({"-o", "raw", "outcome", "nightly-2026-12-18"}).out, first.out);
  const auto known = server_.client()->GetCall("nightly-2026-12-18");
  ASSERT_OK(known.status());
  EXPECT_EQ(known->request_id(), "nightly-2026-12-18");
}

TEST_F(Cli, ListsTheLatestCalls) {
  for (int attempt = 0; attempt < 2; ++attempt) Run({"call", "add", "a=1", "b=2", "--request-id", "sum"});
  Run({"call", "fails", "--request-id", "failure"});
  Run({"call", "ad", "--request-id", "typo"});
  EXPECT_EQ(Run({"-o", "raw", "calls"}).out, "typo\nfailure\nsum\n");
  EXPECT_EQ(Run({"-o", "raw", "calls", "--state", "done", "--limit", "1"}).out, "failure\n");
  EXPECT_THAT(Run({"calls", "--method", "add"}).out,
              ::testing::ContainsRegex("OUTCOME\n[^\n]* sum +add +done +2 .* 3\n$"));
  const Json calls = Json::parse(Run({"-o", "json", "calls"}).out)["servers"][0]["calls"];
  EXPECT_EQ(calls[0]["abort_reason"], "FUNCTION_UNKNOWN");
  EXPECT_EQ(calls[1]["outcome"]["error"]["error_output"], "too bad\n");
  EXPECT_EQ(calls[2]["params"], Json({{"a", 1}, {"b", 2}}));
  EXPECT_EQ(Run({"calls", "--state", "lost"}).exit_code, 2);
}

TEST_F(Cli, ListsCallsBeyondOnePage) {
  std::string newest;
  for (int i = 0; i < 105; ++i) {
    server_.client()->Call(absl::StrCat("id-", i), "missing", "{}").IgnoreError();
    if (i >= 2) newest = absl::StrCat("id-", i, "\n", newest);
  }
  EXPECT_EQ(Run({"-o", "raw", "calls", "--limit", "103"}).out, newest);
}

TEST_F(Cli, ReportsAProgramThatIsNotExecutable) {
  const Finished locked = Run({"call", "locked"});
  EXPECT_EQ(locked.exit_code, 3);
  EXPECT_THAT(locked.err, HasSubstr("is not executable (chmod +x)"));
}

}  // namespace
}  // namespace lamppost::testing
