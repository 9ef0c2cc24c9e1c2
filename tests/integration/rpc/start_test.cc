// Startup and shutdown of the function server, and its errors when it cannot start.
#include <signal.h>

#include <filesystem>
#include <fstream>
#include <string>
#include <thread>
#include <vector>

#include "absl/strings/str_cat.h"
#include "gmock/gmock.h"
#include "gtest/gtest.h"
#include "services/common/error.h"
#include "tests/integration/rpc/testing/functions_directory.h"
#include "tests/integration/rpc/testing/rpc_server.h"
#include "tests/integration/testing/ports.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

using ::testing::HasSubstr;

Finished RunServer(const std::vector<std::string>& flags) {
  ProcessOptions options;
  options.command = {kRpcProgram};
  options.command.insert(options.command.end(), flags.begin(), flags.end());
  return RunToEnd(options, absl::Seconds(20));
}

TEST(Start, ExitsWithCode2OnInvalidFlags) {
  for (const std::vector<std::string>& flags : {std::vector<std::string>{"--port", "x"},
                                                {"--port", "0", "--nonsense"},
                                                {"--port", "0", "--request-store", "redis://x"},
                                                {"--port", "0", "--retention", "0"},
                                                {"--port", "0", "--listen", "nowhere"}}) {
    const Finished finished = RunServer(flags);
    EXPECT_EQ(finished.exit_code, 2) << finished.err;
    EXPECT_THAT(finished.err, HasSubstr("lamppost-rpc: "));
  }
  EXPECT_EQ(RunServer({"--help"}).exit_code, 0);
  EXPECT_THAT(RunServer({"--version"}).out, HasSubstr("lamppost-rpc "));
}

TEST(Start, ReportsAnUnavailablePortDirectoryOrStore) {
  int port = 0;
  const int listener = ListenOnLoopback(&port);
  const std::string data = NewTestPath("data");
  const Finished taken = RunServer({"--port", absl::StrCat(port), "--data-dir", data});
  EXPECT_EQ(taken.exit_code, 1);
  EXPECT_THAT(taken.err, HasSubstr("PORT_IN_USE"));
  EXPECT_FALSE(std::filesystem::exists(data)) << "a server whose port is in use must not create data";
  close(listener);

  const std::string free_port = absl::StrCat(ReservePort().value());
  const std::string file = NewTestPath("file");
  std::ofstream(file) << "x";
  const Finished no_directory = RunServer({"--port", free_port, "--data-dir", file});
  EXPECT_EQ(no_directory.exit_code, 1);
  EXPECT_THAT(no_directory.err, HasSubstr(file));

  const Finished no_functions =
      RunServer({"--port", free_port, "--data-dir", data, "--functions-dir", NewTestPath("functions")});
  EXPECT_EQ(no_functions.exit_code, 1);
  EXPECT_THAT(no_functions.err, HasSubstr("FUNCTIONS_DIR_UNUSABLE"));

  std::filesystem::create_directories(data + "/work");
  const Finished same =
      RunServer({"--port", free_port, "--data-dir", data, "--functions-dir", data + "/work"});
  EXPECT_EQ(same.exit_code, 1);
  EXPECT_THAT(same.err, HasSubstr("programs cannot start in"));

  const Finished no_etcd = RunServer({"--port", free_port, "--data-dir", data, "--request-store",
                                      absl::StrCat("etcd://127.0.0.1:", ReservePort().value())});
  EXPECT_EQ(no_etcd.exit_code, 1);
  EXPECT_THAT(no_etcd.err, HasSubstr("REQUEST_STORE_UNAVAILABLE"));
}

TEST(Start, RejectsADataDirectoryThatIsInUse) {
  RpcServer first;
  ASSERT_OK(first.Start());
  const Finished second =
      RunServer({"--port", absl::StrCat(ReservePort().value()), "--data-dir", first.data_directory()});
  EXPECT_EQ(second.exit_code, 1);
  EXPECT_THAT(second.err, HasSubstr("DATA_DIR_IN_USE"));
}

TEST(Start, OutcomesSurviveARestart) {
  RpcServer server;
  ASSERT_OK(server.Start());
  const std::string id = NewRequestId();
  const auto first = server.client()->Call(id, "counter", R"({"name":"c"})");
  ASSERT_TRUE(first.ok()) << first.status();
  EXPECT_EQ(server.Stop().value(), 0);
  ASSERT_OK(server.Start());
  const auto again = server.client()->Call(id, "counter", R"({"name":"c"})");
  ASSERT_TRUE(again.ok()) << again.status();
  EXPECT_TRUE(again->replayed());
  EXPECT_EQ(again->outcome().SerializeAsString(), first->outcome().SerializeAsString());
  EXPECT_GT(again->clock().counter(), first->clock().counter());
}

TEST(Drain, FinishesRunningCallsAndRejectsNewOnes) {
  const std::string finish = NewTestPath("finish");
  FunctionsDirectory functions;
  functions.AddShell("wait", absl::StrCat("until [ -e ", finish, " ]; do sleep 0.01; done; cat"));
  RpcServer server({"--functions-dir", functions.path(), "--drain-timeout", "60s"});
  ASSERT_OK(server.Start());
  const std::string id = NewRequestId();
  const std::string http_id = NewRequestId();
  absl::StatusOr<rpc::v1::CallResponse> slow;
  ProcessOptions http;
  http.command = {"/usr/bin/curl",
                  "--silent",
                  "-H",
                  "content-type: application/json",
                  "-d",
                  absl::StrCat(R"({"method":"wait","requestId":")", http_id, R"("})"),
                  absl::StrCat("http://", server.address(), "/lamppost.rpc.v1.FunctionService/Call")};
  http.output_path = NewTestPath("http");
  const auto http_caller = Process::Start(http);
  ASSERT_OK(http_caller.status());
  std::thread caller([&] { slow = server.client()->Call(id, "wait", "{}"); });
  for (const std::string& each : {id, http_id}) {
    EXPECT_OK(WaitFor("the run to start", absl::Seconds(10), [&] {
      const auto info = server.client()->GetCall(each);
      return info.ok() && info->state() == rpc::v1::CALL_STATE_RUNNING;
    }));
  }
  server.process()->Signal(SIGTERM);
  EXPECT_OK(WaitFor("new calls to be rejected", absl::Seconds(10), [&] {
    return absl::IsUnavailable(server.client()->Call(NewRequestId(), "echo", "{}").status());
  }));
  std::ofstream(finish) << "now";
  caller.join();
  ASSERT_TRUE(slow.ok()) << slow.status();
  EXPECT_TRUE(slow->outcome().has_result()) << TextOf(slow->outcome());
  EXPECT_EQ((*http_caller)->Wait(absl::Seconds(10)).value(), 0);
  EXPECT_NE(ReadFile(http.output_path).find("\"result\""), std::string::npos) << ReadFile(http.output_path);
  EXPECT_EQ(server.process()->Wait(absl::Seconds(10)).value(), 0);
}

TEST(Start, WaitsForTheProgramsOfAKilledServer) {
  const std::string ids = NewTestPath("ids");
  FunctionsDirectory functions;
  // The first run delays its own end, because a stopped guard kills nothing. A later run looks for the first.
  functions.AddShell("job",
                     absl::StrCat("if read program rest <", ids, R"(; then
  [ -e /proc/$program ] && echo true || echo false
else
  launcher=$(cut -d ' ' -f 4 /proc/$PPID/stat)
  kill -STOP $PPID $launcher
  echo $$ $launcher >)",
                                  ids, "\n  sleep 2; kill -CONT $launcher; sleep 60\nfi"),
                     R"("idempotent":true,)");
  RpcServer server({"--functions-dir", functions.path()});
  ASSERT_OK(server.Start());
  const std::string id = NewRequestId();
  std::thread caller([&] { server.client()->Call(id, "job", "{}").IgnoreError(); });
  EXPECT_OK(WaitFor("the run to start", absl::Seconds(20), [&] { return !ReadFile(ids).empty(); }));
  server.Kill();
  caller.join();
  ASSERT_OK(server.Start());
  const auto again = server.client()->Call(id, "job", "{}");
  ASSERT_OK(again.status());
  EXPECT_EQ(TextOf(again->outcome()), "false");
}

TEST(Drain, StopsLongCallsWithAnUnknownOutcome) {
  FunctionsDirectory functions;
  const std::string notes = NewTestPath("notes");
  functions.AddShell("long",
                     absl::StrCat("exec >", notes, "; trap 'echo cleaned up; exit' TERM; echo started\n",
                                  "while :; do sleep 0.01; done"));
  RpcServer server({"--functions-dir", functions.path(), "--drain-timeout", "300ms"});
  ASSERT_OK(server.Start());
  const std::string id = NewRequestId();
  absl::StatusOr<rpc::v1::CallResponse> cut;
  std::thread caller([&] { cut = server.client()->Call(id, "long", "{}"); });
  EXPECT_OK(WaitFor("the run to start", absl::Seconds(10), [&] { return !ReadFile(notes).empty(); }));
  EXPECT_EQ(server.Stop(absl::Seconds(20)).value(), 0);
  EXPECT_EQ(ReadFile(notes), "started\ncleaned up\n");
  caller.join();
  ASSERT_OK(server.Start());
  const auto after = server.client()->Call(id, "long", "{}");
  ASSERT_TRUE(after.ok()) << after.status();
  EXPECT_EQ(TextOf(after->outcome()), "unknown SHUT_DOWN");
}

}  // namespace
}  // namespace lamppost::testing
