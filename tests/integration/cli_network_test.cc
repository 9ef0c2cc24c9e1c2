// The lamppost command and its library with nodes that hang, change their addresses, or stand behind nginx.
#include <filesystem>
#include <fstream>
#include <memory>
#include <string>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/substitute.h"
#include "clients/cpp/client.h"
#include "gtest/gtest.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/lamppost_command.h"
#include "tests/integration/testing/ports.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

constexpr char kCommand[] = "clients/cli/lamppost";
// Less than gRPC needs by itself to notice a silent server or to resolve a name again.
constexpr absl::Duration kRecovery = absl::Seconds(20);

// Two nodes on the same port, A at 127.0.0.11 and B at 127.0.0.12.
class CliNetwork : public ::testing::Test {
 protected:
  void SetUp() override {
    a_.set_peers({b_.address()});
    b_.set_peers({a_.address()});
    ASSERT_OK(a_.Launch());
    ASSERT_OK(b_.Start());
    ASSERT_OK(a_.WaitServing());
    ASSERT_EQ(RunLamppost({"--node", a_.address(), "--timeout", "30s", "put", "k", "old", "--replicas", "2"})
                  .exit_code,
              0);
  }

  NodeOptions OptionsOf(const std::string& id, const std::string& host) const {
    return {.id = id, .host = host, .port = port_, .flags = {"--listen", host}};
  }

  // Runs a program until the end of the test. All programs share one output.
  void Start(std::vector<std::string> command) {
    ProcessOptions options;
    options.command = std::move(command);
    options.output_path = output_path_;
    processes_.push_back(Process::Start(options).value());
  }
  absl::Status WaitOutput(const std::string& text) const {
    return WaitFor(text, kRecovery, [&] { return absl::StrContains(ReadFile(output_path_), text); });
  }

  // Returns a command in which the name "node" has the address of PointNameAt.
  std::vector<std::string> WithName(const std::vector<std::string>& words) const {
    std::vector<std::string> command = {"/usr/bin/unshare",
                                        "-rm",
                                        "sh",
                                        "-c",
                                        R"(mount --bind "$0" /etc/hosts && exec "$@")",
                                        hosts_path_,
                                        kCommand,
                                        "--node",
                                        absl::StrCat("node:", port_)};
    command.insert(command.end(), words.begin(), words.end());
    return command;
  }
  void PointNameAt(const std::string& host) const { std::ofstream(hosts_path_) << host << " node\n"; }
  bool CanUseNames() const {
    PointNameAt("127.0.0.11");
    ProcessOptions options;
    options.command = WithName({"--help"});
    return RunToEnd(options, kPatience).exit_code == 0;
  }

  const int port_ = ReservePort().value();
  const std::string output_path_ = NewTestPath("output");
  const std::string hosts_path_ = NewTestPath("hosts");
  Node a_{OptionsOf("A", "127.0.0.11")};
  Node b_{OptionsOf("B", "127.0.0.12")};
  std::vector<std::unique_ptr<Process>> processes_;
};

TEST_F(CliNetwork, WatchFollowsANameAwayFromASilentAddress) {
  if (!CanUseNames()) GTEST_SKIP() << "cannot create a mount namespace";
  Start(WithName({"--attempt-timeout", "500ms", "watch", "--from-beginning"}));
  ASSERT_OK(WaitOutput("old"));
  a_.Pause();
  PointNameAt("127.0.0.12");
  ASSERT_OK(b_.client()->Put("k", "new").status());
  EXPECT_OK(WaitOutput("new"));
}

TEST_F(CliNetwork, ConsoleFollowsANameAwayFromAnAddressThatStillAnswers) {
  if (!CanUseNames()) GTEST_SKIP() << "cannot create a mount namespace";
  const std::string console = absl::StrCat("127.0.0.1:", ReservePort().value());
  Start(WithName({"console", "--listen", console}));
  ASSERT_OK(WaitOutput("\n"));
  const std::string output = ReadFile(output_path_);
  const size_t token = output.find('#') + 1;
  ProcessOptions curl;
  curl.command = {"/usr/bin/curl",
                  "--silent",
                  "-d",
                  R"({"key":"x","value":{"text":"1"}})",
                  "-H",
                  "content-type: application/json",
                  "-H",
                  "x-lamppost-token: " + output.substr(token, output.find('\n') - token),
                  absl::StrCat("http://", console, "/nodes/A/lamppost.kv.v1.KvService/Put")};
  const auto is_written_by = [&](const std::string& id) {
    return absl::StrContains(RunToEnd(curl, kPatience).out, absl::StrCat(R"("nodeId":")", id));
  };
  ASSERT_TRUE(is_written_by("A"));
  PointNameAt("127.0.0.12");
  EXPECT_OK(WaitFor("the new address", kRecovery, [&] { return is_written_by("B"); }));
}

TEST_F(CliNetwork, IncrementsAvoidAHangingNodeAndReturnToIt) {
  client::ClientOptions options;
  options.nodes = ParseAddresses(absl::StrCat(a_.address(), ",", b_.address())).value();
  client::Client client(options);
  ASSERT_EQ(client.Increment("n", 1).node, a_.address());
  a_.Pause();
  absl::SleepFor(absl::Milliseconds(client::Connection::kQuietMs));
  for (int i = 0; i < 5; ++i) ASSERT_OK(client.Increment("n", 1).status);
  a_.Resume();
  ASSERT_OK(WaitFor("the return to A", kPatience, [&] { return client.Get("n").node == a_.address(); }));
  EXPECT_EQ(client.Get("n").response.value().text(), "6");
}

TEST_F(CliNetwork, IgnoresWebProxies) {
  CommandContext context;
  for (const char* name : {"http_proxy", "https_proxy", "grpc_proxy"})
    context.environment[name] = "http://127.0.0.1:1";
  context.environment["no_proxy"] = "";
  EXPECT_EQ(RunLamppost({"--node", a_.address(), "get", "k"}, context).exit_code, 0);
}

// With nginx's default limits. clients/cpp/network_test.cc covers the same without nginx.
TEST_F(CliNetwork, LoadsAndWatchesThroughNginx) {
  constexpr char kNginx[] = "/usr/sbin/nginx";
  if (!std::filesystem::exists(kNginx)) GTEST_SKIP() << "nginx is not installed";
  const std::string proxy = absl::StrCat("127.0.0.1:", ReservePort().value());
  const std::string config = std::filesystem::absolute(NewTestPath("nginx"));
  std::ofstream(config) << absl::Substitute(R"(
      daemon off; master_process off; user root; pid $0.pid; events {}
      http {
        access_log off; client_body_temp_path $0.d; proxy_temp_path $0.d; fastcgi_temp_path $0.d;
        uwsgi_temp_path $0.d; scgi_temp_path $0.d;
        upstream nodes { server $1; server $2 backup; }
        server { listen $3 http2; location / { grpc_pass grpc://nodes; } }
      })",
                                            config, a_.address(), b_.address(), proxy);
  Start({kNginx, "-e", config + ".log", "-c", config});

  const std::string lines = NewTestPath("lines");
  {
    std::ofstream file(lines);
    for (int i = 0; i < 500; ++i)
      file << R"({"key":"line)" << i << R"(","value":")" << std::string(10'000, 'v') << "\"}\n";
  }
  const Finished load = RunLamppost({"--node", proxy, "--timeout", "30s", "load", lines});
  EXPECT_EQ(load.exit_code, 0) << load.err;

  Start({kCommand, "--node", proxy, "watch", "k", "--from-beginning"});
  ASSERT_OK(WaitOutput("old"));
  a_.Kill();
  ASSERT_OK(b_.client()->Put("k", "new").status());
  EXPECT_OK(WaitOutput("new"));
}

}  // namespace
}  // namespace lamppost::testing
