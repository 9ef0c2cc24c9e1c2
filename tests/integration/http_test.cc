// HTTP clients use the same port as gRPC clients, with the Connect protocol.
#include <sys/socket.h>
#include <unistd.h>

#include <array>
#include <fstream>
#include <functional>
#include <future>
#include <memory>
#include <string>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "gmock/gmock.h"
#include "gtest/gtest.h"
#include "lamppost/kv/v1/kv_service.grpc.pb.h"
#include "nlohmann/json.hpp"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/lamppost_command.h"
#include "tests/integration/testing/outside_tool.h"
#include "tests/integration/testing/ports.h"
#include "tests/integration/testing/tls_files.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

using nlohmann::json;
using ::testing::AllOf;
using ::testing::EndsWith;
using ::testing::HasSubstr;
using ::testing::StartsWith;

constexpr char kPut[] = "/lamppost.kv.v1.KvService/Put";
constexpr char kGet[] = "/lamppost.kv.v1.KvService/Get";
constexpr char kWrite[] = "/lamppost.kv.v1.KvService/Write";
constexpr char kWatch[] = "/lamppost.kv.v1.KvService/Watch";
constexpr int kTimeLimitReached = 28;  // curl's exit code.

struct Answer {
  int status = 0;
  std::string body;

  json Json() const { return json::parse(body, nullptr, false); }
};

// A message in the envelope of a Connect stream.
std::string Envelope(const std::string& message) {
  return std::string(4, '\0') + static_cast<char>(message.size()) + message;
}

std::string DeepWrite() {
  return absl::StrCat(R"({"operations":)", std::string(50'000, '['), std::string(50'000, ']'), "}");
}

class Http : public ::testing::Test {
 protected:
  void Start(ClusterOptions options = {}) {
    options.ids = {"A", "B"};
    cluster_ = std::make_unique<Cluster>(options);
    ASSERT_OK(cluster_->StartAll());
  }
  std::string Url() { return "http://" + cluster_->node("A")->address(); }

  // `words` are further arguments of curl.
  Finished Curl(const std::string& url, const std::vector<std::string>& words) {
    ProcessOptions options;
    options.command = {"/usr/bin/curl", "--silent", "--show-error", "--max-time", "20", url};
    options.command.insert(options.command.end(), words.begin(), words.end());
    return RunToEnd(options, absl::Seconds(30));
  }
  Answer Ask(const std::string& url, std::vector<std::string> words = {}) {
    words.insert(words.end(), {"--write-out", "\n%{http_code}"});
    const Finished finished = Curl(url, words);
    EXPECT_EQ(finished.exit_code, 0) << finished.err;
    const size_t end = finished.out.rfind('\n');
    return end == std::string::npos
               ? Answer()
               : Answer{std::stoi(finished.out.substr(end)), finished.out.substr(0, end)};
  }
  Answer Call(const std::string& method, const std::string& body, std::vector<std::string> words = {}) {
    words.insert(words.end(), {"-H", "content-type: application/json", "-d", body});
    return Ask(Url() + method, words);
  }

  std::unique_ptr<Cluster> cluster_;
};

TEST_F(Http, PutsAndGetsOnThePortOfGrpc) {
  Start();
  const Answer put = Call(kPut, R"({"key":"x","value":{"text":"10"}})");
  EXPECT_EQ(put.status, 200) << put.body;
  EXPECT_EQ(put.Json()["version"]["nodeId"], "A");
  EXPECT_EQ(cluster_->client("A")->Text("x"), "10");
  ASSERT_OK(cluster_->client("A")->Put("x", "11").status());
  EXPECT_EQ(Call(kGet, R"({"key":"x"})").Json()["value"]["text"], "11");
  const std::string request = NewTestPath("request");
  kv::v1::GetRequest get;
  get.set_key("x");
  std::ofstream(request) << get.SerializeAsString();
  const Answer binary =
      Ask(Url() + kGet, {"-H", "content-type: application/proto", "--data-binary", "@" + request});
  kv::v1::GetResponse response;
  ASSERT_TRUE(response.ParseFromString(binary.body)) << binary.body;
  EXPECT_EQ(response.value().text(), "11");
}

TEST_F(Http, ToolsForGrpcAndHttpShareThePort) {
  Start();
  ASSERT_OK(cluster_->client("A")->Put("x", "10").status());
  const std::string address = cluster_->node("A")->address();
  const std::string request = R"({"key":"x","value":{"text":"10"}})";
  std::vector<std::future<void>> callers;
  const auto repeat = [&callers](const std::function<int()>& call) {
    callers.push_back(std::async(std::launch::async, [call] {
      for (int i = 0; i < 20; ++i) EXPECT_EQ(call(), 0);
    }));
  };
  repeat([&] {
    ProcessOptions options;
    options.command = {ToolPath("GRPCURL"), "-plaintext", "-d", request, address, &kPut[1]};
    return RunToEnd(options, absl::Seconds(30)).exit_code;
  });
  repeat([&] { return RunLamppost({"--node", address, "get", "x"}).exit_code; });
  repeat([&] { return Call(kPut, request).status - 200; });
  for (std::future<void>& caller : callers) caller.get();
}

TEST_F(Http, TheFirstPageContainsCommandsThatWork) {
  Start();
  const Answer page = Ask(Url());
  EXPECT_EQ(page.status, 200);
  EXPECT_THAT(page.body, AllOf(HasSubstr("node A"), HasSubstr("State: serving")));
  int commands = 0;
  for (const absl::string_view line : absl::StrSplit(page.body, '\n')) {
    if (!absl::StartsWith(line, "  curl ")) continue;
    ProcessOptions options;
    options.command = {"/bin/bash", "-c", absl::StrCat(line, " --silent --fail")};
    const Finished finished = RunToEnd(options, absl::Seconds(30));
    EXPECT_EQ(finished.exit_code, 0) << line << finished.err;
    ++commands;
  }
  EXPECT_EQ(commands, 2);
  EXPECT_EQ(cluster_->client("A")->Text("x"), "10");
  EXPECT_EQ(Ask(Url() + "/healthz").status, 200);
}

TEST_F(Http, ErrorsShowTheirReasonAndRetryDelay) {
  Start();
  const Answer refused = Call(kPut, R"({"key":"","value":{"text":"10"}})");
  EXPECT_EQ(refused.status, 400);
  const json error = refused.Json();
  EXPECT_THAT(refused.body, AllOf(StartsWith(R"({"code":"invalid_argument","message":)"), EndsWith("}\n")));
  EXPECT_EQ(error["message"], "the key is empty");
  EXPECT_EQ(error["details"][0]["type"], "google.rpc.ErrorInfo");
  EXPECT_EQ(error["details"][0]["debug"]["reason"], "KEY_EMPTY");
  EXPECT_EQ(error["details"][0]["value"].get<std::string>().find('='), std::string::npos);
  EXPECT_THAT(Call(kPut, R"({"key":"x","value":"10"})").body,
              HasSubstr("key, value {text, data, map, set, collection}"));
  // No write has this version, so the read waits until shortly before its deadline.
  const Answer late = Call(
      kGet,
      R"({"key":"x","session":{"versionVector":[{"origin":{"nodeId":"A","incarnation":"7"},"counter":"9"}]}})",
      {"-H", "connect-timeout-ms: 500"});
  EXPECT_EQ(late.status, 503) << late.body;
  EXPECT_EQ(late.Json()["details"][0]["debug"]["reason"], "SESSION_AHEAD") << late.body;
  EXPECT_THAT(late.body, HasSubstr("retryDelay"));
}

TEST_F(Http, StreamsEventsUntilTheClientDisconnects) {
  Start();
  ASSERT_OK(cluster_->client("A")->Put("w/x", "10").status());
  const std::string request = NewTestPath("request");
  std::ofstream(request) << Envelope(R"({"prefix":"w/","session":{}})");
  const std::vector<std::string> words = {
      "-H", "content-type: application/connect+json", "--data-binary", "@" + request, "--max-time", "2"};
  const Finished watch = Curl(Url() + kWatch, words);
  EXPECT_EQ(watch.exit_code, kTimeLimitReached) << watch.err;
  EXPECT_THAT(watch.out, AllOf(HasSubstr(R"("key":"w/x")"), HasSubstr(R"("text":"10")")));
  // An error ends the stream in its last message, which has the flag 2.
  std::ofstream(request) << Envelope(R"({"prefix":"w/","session":{},"resume":1})");
  const Finished refused = Curl(Url() + kWatch, words);
  EXPECT_EQ(refused.exit_code, 0) << refused.err;
  EXPECT_EQ(refused.out[0], 2);
  EXPECT_THAT(refused.out, HasSubstr("REQUEST_UNREADABLE"));
  std::ofstream(request) << Envelope(
      R"({"prefix":"w/","progressInterval":"1s","session":{"versionVector":[{}]}})");
  for (int i = 0; i < 30; ++i) EXPECT_THAT(Curl(Url() + kWatch, words).out, HasSubstr("SESSION_INVALID"));
}

TEST_F(Http, RejectsOtherPagesAndUnsuitableRequests) {
  Start();
  const std::string port = absl::StrCat(":", cluster_->node("A")->port());
  const std::string get = R"({"key":"x"})";
  const auto status = [&](const std::vector<std::string>& words) { return Call(kGet, get, words).status; };
  EXPECT_EQ(status({"-H", "origin: http://127.0.0.1" + port}), 200);
  EXPECT_EQ(status({"-H", "origin: http://a.example"}), 403);
  EXPECT_EQ(status({"-H", "origin: null"}), 403);
  // The name server of an attacker can give a.example the address of this node.
  EXPECT_EQ(status({"-H", "host: a.example" + port, "-H", "origin: http://a.example" + port}), 403);
  EXPECT_EQ(Ask(Url(), {"-H", "host: a.example" + port}).status, 403);
  EXPECT_EQ(Ask(Url(), {"-H", "host: kv1.internal" + port}).status, 200);
  // Browsers send such a request to other sites without asking them first.
  EXPECT_EQ(Ask(Url() + kGet, {"-H", "content-type: text/plain", "-d", get}).status, 415);
  EXPECT_EQ(Ask(Url() + kGet).status, 405);
  EXPECT_EQ(Ask(Url() + "/lamppost.kv.v1.KvService/Unknown").status, 404);
  EXPECT_EQ(Call("/lamppost.kv.v1.KvService/BulkWrite", "{}").status, 501);
  // Generated clients can be newer than the server.
  EXPECT_EQ(Call(kGet, R"({"key":"x","new":1})").status, 400);
  EXPECT_EQ(Call(kGet, R"({"key":"x","new":1})", {"-H", "connect-protocol-version: 1"}).status, 200);
  EXPECT_EQ(status({"-H", "content-encoding: gzip"}), 501);
  EXPECT_EQ(status({"-H", "connect-timeout-ms: soon"}), 400);
  EXPECT_EQ(status({"-H", "authorization: Bearer \xff"}), 400);
  const int connection = ConnectToLoopback(cluster_->node("A")->port());
  const std::string no_path = "POST ? HTTP/1.1\r\nConnection: close\r\n\r\n";
  ASSERT_EQ(send(connection, no_path.data(), no_path.size(), 0), static_cast<ssize_t>(no_path.size()));
  std::array<char, 12> answer = {};
  ASSERT_EQ(recv(connection, answer.data(), answer.size(), MSG_WAITALL), 12);
  EXPECT_EQ(std::string(answer.data(), answer.size()), "HTTP/1.1 404");
  close(connection);
  std::string deep;
  for (int i = 0; i < 10'000; ++i) deep += "{\"value\":";
  EXPECT_EQ(Call(kPut, deep).status, 400);
  const Answer arrays = Call(kWrite, DeepWrite());
  EXPECT_EQ(arrays.status, 400);
  EXPECT_THAT(arrays.body, HasSubstr("nested more than 64 levels deep"));
  // An error does not repeat a long request.
  EXPECT_LT(Call(kGet, absl::StrCat("{\"", std::string(100'000, 'x'), "\":1}")).body.size(), 1000u);
}

TEST_F(Http, PagesOfAllowedSitesCanCallTheServer) {
  ClusterOptions options;
  options.flags = {"--allow-origins", "https://a.example,http://localhost:3000"};
  Start(options);
  const std::vector<std::string> words = {"--include", "-H", "origin: http://localhost:3000"};
  const Answer get = Call(kGet, R"({"key":"x"})", words);
  EXPECT_EQ(get.status, 200);
  EXPECT_THAT(get.body, HasSubstr("access-control-allow-origin: http://localhost:3000\r\n"));
  const Answer question = Ask(Url() + kGet, {"--include", "-X", "OPTIONS", words[1], words[2]});
  EXPECT_EQ(question.status, 200);
  EXPECT_THAT(question.body, HasSubstr("access-control-allow-headers: authorization, connect"));
  EXPECT_EQ(Call(kGet, "{}", {"-H", "origin: http://localhost:3001"}).status, 403);
}

TEST_F(Http, CertificatesAndTokensWorkAsOverGrpc) {
  TlsDirectory tls;
  ASSERT_OK(tls.Init({"node/A=127.0.0.1", "node/B=127.0.0.1", "user/ops=admin", "user/reader=read"}));
  ClusterOptions options;
  options.flags = {"--listen", "127.0.0.1"};
  options.tls_directory = tls.path();
  options.credentials = tls.WithCertificate("user-ops");
  Start(options);
  const std::string url = "https://" + cluster_->node("A")->address();
  const auto call = [&](const std::string& method, std::vector<std::string> words) {
    words.insert(words.end(), {"--cacert", tls.Path("ca.crt"), "-H", "content-type: application/json", "-d",
                               R"({"key":"x","value":{"text":"10"}})"});
    return Ask(url + method, words);
  };
  const std::vector<std::string> certificate = {"--cert", tls.Path("user-ops.crt"), "--key",
                                                tls.Path("user-ops.key")};
  const Answer anonymous = call(kPut, {});
  EXPECT_EQ(anonymous.status, 401) << anonymous.body;
  EXPECT_EQ(call(kPut, certificate).status, 200);
  const std::vector<std::string> token = {"-H", "authorization: Bearer " + tls.Token("reader")};
  const Answer denied = call(kPut, token);
  EXPECT_EQ(denied.status, 403) << denied.body;
  EXPECT_EQ(Ask(url + kGet, {"--cacert", tls.Path("ca.crt"), "-H", "content-type: application/json", "-d",
                             R"({"key":"x"})", token[0], token[1]})
                .Json()["value"]["text"],
            "10");
  EXPECT_THAT(Ask(Url() + kGet).body, HasSubstr("write https://"));
  EXPECT_EQ(Ask(Url() + "/healthz").status, 200);
  EXPECT_OK(cluster_->WaitConverged());
}

TEST_F(Http, RejectsCallersWithoutCredentialsBeforeItReadsTheirJson) {
  TlsDirectory tls;
  ASSERT_OK(tls.Init({"node/A=127.0.0.1", "node/B=127.0.0.1", "user/ops=admin"}));
  ClusterOptions options;
  options.flags = {"--listen", "127.0.0.1"};
  options.tls_directory = tls.path();
  options.credentials = tls.WithCertificate("user-ops");
  Start(options);
  const auto call = [&](const std::string& method, const std::string& body,
                        const std::string& header = "x: y") {
    const std::string type = method == kWatch ? "connect+json" : "json";
    return Ask("https://" + cluster_->node("A")->address() + method,
               {"--cacert", tls.Path("ca.crt"), "-H", "content-type: application/" + type, "-H", header, "-d",
                body});
  };
  EXPECT_THAT(call(kPut, "no JSON").body, HasSubstr("CREDENTIALS_MISSING"));
  EXPECT_THAT(call(kWatch, "no envelope").body, HasSubstr("CREDENTIALS_MISSING"));
  EXPECT_THAT(call(kPut, "no JSON", "authorization: Bearer guess").body, HasSubstr("TOKEN_UNKNOWN"));
  EXPECT_EQ(call(kWrite, DeepWrite()).status, 401);
  EXPECT_EQ(call(kWrite, DeepWrite(), "authorization: Bearer " + tls.Token("ops")).status, 400);
  const std::string check = "/grpc.health.v1.Health/Check";
  EXPECT_EQ(call(check, R"({"service":"lamppost.kv.v1.KvService"})").status, 200);
  EXPECT_EQ(call(check, DeepWrite()).status, 413);
}

// The gateway passes an alias of the client to gRPC as metadata.
TEST_F(Http, GrpcClientsCannotPassCertificatesOfOthers) {
  TlsDirectory tls;
  ASSERT_OK(tls.Init({"node/A=127.0.0.1", "node/B=127.0.0.1", "user/ops=admin"}));
  ClusterOptions options;
  options.flags = {"--listen", "127.0.0.1"};
  options.tls_directory = tls.path();
  options.credentials = tls.WithCertificate("user-ops");
  Start(options);
  const auto client = cluster_->node("A")->ClientWith(tls.WithCertificate(""));
  const auto stub = kv::v1::KvService::NewStub(client->channel());
  grpc::ClientContext context;
  context.AddMetadata("lamppost-origin-key", "guess");
  context.AddMetadata("lamppost-origin-alias", "guess");
  kv::v1::GetRequest request;
  request.set_key("x");
  kv::v1::GetResponse response;
  EXPECT_EQ(stub->Get(&context, request, &response).error_code(), grpc::StatusCode::UNAUTHENTICATED);
}

}  // namespace
}  // namespace lamppost::testing
