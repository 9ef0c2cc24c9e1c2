// buf curl over gRPC, where the node's reflection service replaces the proto files, and over HTTP/1.1.
#include <fstream>
#include <memory>
#include <set>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "gmock/gmock.h"
#include "google/protobuf/descriptor.pb.h"
#include "gtest/gtest.h"
#include "lamppost/kv/v1/kv_service.pb.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/outside_tool.h"
#include "tests/integration/testing/tls_files.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

using ::testing::ContainsRegex;
using ::testing::HasSubstr;

using Words = std::vector<std::string>;

const Words kGrpc = {"--protocol", "grpc", "--http2-prior-knowledge"};
constexpr char kService[] = "lamppost.kv.v1.KvService";
constexpr char kValue[] = R"({"key":"x","value":{"text":"10"}})";
constexpr char kKey[] = R"({"key":"x"})";

// Writes the file and those that it imports, in the order that buf needs.
void AddSchema(const google::protobuf::FileDescriptor* file, std::set<std::string>* added,
               google::protobuf::FileDescriptorSet* schema) {
  if (!added->emplace(file->name()).second) return;
  for (int i = 0; i < file->dependency_count(); ++i) AddSchema(file->dependency(i), added, schema);
  file->CopyTo(schema->add_file());
}

// The flags for the Connect protocol. Its clients need the schema, because HTTP/1.1 has no reflection.
Words Connect() {
  google::protobuf::FileDescriptorSet schema;
  std::set<std::string> added;
  AddSchema(kv::v1::PutRequest::descriptor()->file(), &added, &schema);
  const std::string path = NewTestPath("schema");
  std::ofstream(path) << schema.SerializeAsString();
  return {"--protocol", "connect", "--schema", path + "#format=binpb"};
}

class BufCurl : public ::testing::Test {
 protected:
  void SetUp() override { SKIP_WITHOUT_TOOL("BUF"); }

  void Start(ClusterOptions options = {}) {
    options.ids = {"A"};
    cluster_ = std::make_unique<Cluster>(options);
    ASSERT_OK(cluster_->StartAll());
    url_ =
        absl::StrCat(options.tls_directory.empty() ? "http://" : "https://", cluster_->node("A")->address());
  }

  // Runs `buf curl` with these flags, for a method such as "/grpc.health.v1.Health/Check", or for none.
  Finished Run(Words flags, const std::string& method, const Words& more = {}) {
    ProcessOptions options;
    options.command = {ToolPath("BUF"), "curl", url_ + method};
    flags.insert(flags.end(), more.begin(), more.end());
    options.command.insert(options.command.end(), flags.begin(), flags.end());
    options.environment = {{"HOME", ::testing::TempDir()}, {"BUF_CACHE_DIR", ::testing::TempDir()}};
    return RunToEnd(options, absl::Seconds(30));
  }
  // Writes x, reads it and sends an invalid request.
  void ExpectPutAndGet(const Words& flags) {
    const std::string service = absl::StrCat("/", kService);
    const Finished put = Run(flags, service + "/Put", {"--data", kValue});
    ASSERT_EQ(put.exit_code, 0) << put.err;
    const Finished get = Run(flags, service + "/Get", {"--data", kKey});
    ASSERT_EQ(get.exit_code, 0) << get.err;
    EXPECT_THAT(get.out, ContainsRegex("\"text\": *\"10\""));
    const Finished refused = Run(flags, service + "/Put", {"--data", kKey});
    EXPECT_NE(refused.exit_code, 0);
    EXPECT_THAT(refused.err, HasSubstr("invalid_argument"));
  }

  std::unique_ptr<Cluster> cluster_;
  std::string url_;
};

TEST_F(BufCurl, ListsServicesAndMethods) {
  Start();
  const Finished services = Run(kGrpc, "", {"--list-services"});
  ASSERT_EQ(services.exit_code, 0) << services.err;
  EXPECT_THAT(services.out, HasSubstr(kService));
  EXPECT_THAT(services.out, HasSubstr("grpc.health.v1.Health"));
  const Finished methods = Run(kGrpc, "", {"--list-methods"});
  EXPECT_THAT(methods.out, HasSubstr(absl::StrCat(kService, "/Put")));
}

TEST_F(BufCurl, PutsGetsAndChecksHealth) {
  Start();
  ExpectPutAndGet(kGrpc);
  const Finished status = Run(kGrpc, absl::StrCat("/", kService, "/Status"));
  EXPECT_THAT(status.out, ContainsRegex("\"contentHash\": *\"0*[1-9a-f]"));
  const Finished health = Run(kGrpc, "/grpc.health.v1.Health/Check");
  ASSERT_EQ(health.exit_code, 0) << health.err;
  EXPECT_THAT(health.out, HasSubstr("SERVING"));
}

TEST_F(BufCurl, PutsAndGetsOverHttp) {
  Start();
  ExpectPutAndGet(Connect());
}

TEST_F(BufCurl, PutsAndGetsWithTls) {
  TlsDirectory tls;
  ASSERT_OK(tls.Init({"node/A=127.0.0.1", "user/ops=admin"}));
  ClusterOptions options;
  options.flags = {"--listen", "127.0.0.1"};
  options.tls_directory = tls.path();
  options.credentials = tls.WithCertificate("user-ops");
  Start(options);
  for (Words flags : {Connect(), kGrpc}) {
    flags.insert(flags.end(), {"--cacert", tls.Path("ca.crt"), "--header",
                               absl::StrCat("authorization: Bearer ", tls.Token("ops"))});
    ExpectPutAndGet(flags);
  }
}

}  // namespace
}  // namespace lamppost::testing
