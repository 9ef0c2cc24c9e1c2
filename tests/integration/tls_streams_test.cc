// Streams whose callers lose their access. Each ends before its next message, with the same error that a new
// call would get.
#include <grpcpp/grpcpp.h>

#include <memory>
#include <string>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "gmock/gmock.h"
#include "gtest/gtest.h"
#include "lamppost/kv/internal/v1/replication_service.grpc.pb.h"
#include "lamppost/kv/v1/admin_service.grpc.pb.h"
#include "services/common/error.h"
#include "services/common/grpc_status.h"
#include "services/kv/server/codec/sync_codec.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/lamppost_command.h"
#include "tests/integration/testing/tls_files.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

namespace v1 = kv::v1;

// A client of a node, with the context for one stream.
struct Caller {
  Caller(Node* node, const KvClient::Credentials& credentials) : client(node->ClientWith(credentials)) {
    context.set_deadline(absl::ToChronoTime(absl::Now() + kPatience));
  }
  std::unique_ptr<KvClient> client;
  grpc::ClientContext context;
};

std::string StreamReason(const grpc::Status& status) {
  return ErrorReason(FromGrpcStatus(status));
}

class AccessRevocationTest : public ::testing::Test {
 protected:
  void SetUp() override {
    ASSERT_OK(
        tls_.Init({"node/A=127.0.0.1", "user/ops=admin", "user/guest=read,write", "user/auditor=admin"}));
    ASSERT_OK(other_.Init({"node/B=127.0.0.1", "user/other=read"}));
    tls_.Replace("ca.crt", absl::StrCat(tls_.Text("ca.crt"), other_.Text("ca.crt")));
    ClusterOptions options;
    options.ids = {"A"};
    options.flags = {"--log-level", "info", "--listen", "127.0.0.1"};
    options.tls_directory = tls_.path();
    options.credentials = tls_.WithCertificate("user-ops");
    cluster_ = std::make_unique<Cluster>(options);
    ASSERT_OK(cluster_->StartAll());
  }
  Node* node() { return cluster_->node("A"); }
  KvClient::Credentials Token(const std::string& user) { return tls_.WithToken(tls_.Token(user)); }
  std::string ReasonOfGet(const KvClient::Credentials& credentials) {
    return ErrorReason(node()->ClientWith(credentials)->Get("x").status());
  }
  void RemoveUser(const std::string& user) {
    tls_.RemoveUsers({user});
    ASSERT_OK(WaitFor("the user to be rejected", kPatience,
                      [&] { return ReasonOfGet(Token(user)) == "TOKEN_UNKNOWN"; }));
  }

  TlsDirectory tls_;
  TlsDirectory other_;
  std::unique_ptr<Cluster> cluster_;
};

using TlsCommandTest = AccessRevocationTest;

TEST_F(TlsCommandTest, EndsInAnOrderlyWayAtASignal) {
  RunningLamppost trace({"--node", "https://" + node()->address(), "--tls-ca", tls_.Path("ca.crt"),
                         "--token-file", tls_.Path("user-ops.token"), "trace", "-o", "svg"});
  ASSERT_OK(trace.WaitOutput("tracing"));
  EXPECT_EQ(trace.SignalAndWait(SIGTERM), 0);
  EXPECT_TRUE(absl::StrContains(trace.out(), "</svg>"));
}

TEST_F(AccessRevocationTest, EndsAWatchBeforeItsNextEvent) {
  Caller guest(node(), Token("guest"));
  v1::WatchRequest request;
  const auto watch = guest.client->stub()->Watch(&guest.context, request);
  v1::WatchResponse message;
  ASSERT_TRUE(watch->Read(&message)) << watch->Finish().error_message();
  RemoveUser("guest");
  ASSERT_OK(cluster_->client("A")->Put("secret", "1").status());
  while (watch->Read(&message)) EXPECT_EQ(message.events_size(), 0) << message.DebugString();
  EXPECT_EQ(StreamReason(watch->Finish()), "TOKEN_UNKNOWN");
}

// The ledger contains overwritten and deleted values, so a watch of it needs the same role as ListConflicts.
TEST_F(AccessRevocationTest, EndsAConflictWatchWithoutTheAdminRole) {
  v1::WatchRequest request;
  request.set_conflicts(true);
  request.mutable_session();
  request.mutable_progress_interval()->set_nanos(100'000'000);
  v1::WatchResponse message;
  for (const bool keys_only : {false, true}) {
    request.set_keys_only(keys_only);
    Caller guest(node(), Token("guest"));
    const auto refused = guest.client->stub()->Watch(&guest.context, request);
    EXPECT_FALSE(refused->Read(&message)) << message.DebugString();
    EXPECT_EQ(StreamReason(refused->Finish()), "ROLE_MISSING");
  }
  Caller auditor(node(), Token("auditor"));
  const auto watch = auditor.client->stub()->Watch(&auditor.context, request);
  ASSERT_TRUE(watch->Read(&message)) << watch->Finish().error_message();
  tls_.Replace("access", absl::StrReplaceAll(tls_.Text("access"), {{"auditor admin", "auditor read"}}));
  while (watch->Read(&message)) {
  }
  EXPECT_EQ(StreamReason(watch->Finish()), "ROLE_MISSING");
}

TEST_F(AccessRevocationTest, EndsABulkWriteBeforeItsNextBatch) {
  Caller guest(node(), Token("guest"));
  const auto bulk = guest.client->stub()->BulkWrite(&guest.context);
  v1::BulkWriteResponse answer;
  const auto write = [&bulk](uint64_t sequence, const std::string& key) {
    v1::BulkWriteRequest batch;
    batch.set_sequence(sequence);
    v1::PutOperation* put = batch.add_operations()->mutable_put();
    put->set_key(key);
    put->mutable_value()->set_text("1");
    return bulk->Write(batch);
  };
  ASSERT_TRUE(write(1, "before"));
  ASSERT_TRUE(bulk->Read(&answer)) << bulk->Finish().error_message();
  RemoveUser("guest");
  write(2, "after");
  EXPECT_FALSE(bulk->Read(&answer));
  EXPECT_EQ(StreamReason(bulk->Finish()), "TOKEN_UNKNOWN");
  EXPECT_EQ(cluster_->client("A")->Text("before"), "1");
  EXPECT_EQ(cluster_->client("A")->Text("after"), std::nullopt);
}

TEST_F(AccessRevocationTest, EndsATraceBeforeItsNextEvent) {
  Caller auditor(node(), Token("auditor"));
  const auto admin = v1::AdminService::NewStub(auditor.client->channel());
  const auto trace = admin->Trace(&auditor.context, {});
  v1::TraceResponse message;
  ASSERT_TRUE(trace->Read(&message)) << trace->Finish().error_message();
  RemoveUser("auditor");
  ASSERT_OK(cluster_->client("A")->Put("secret", "1").status());
  while (trace->Read(&message)) EXPECT_EQ(message.events_size(), 0) << message.DebugString();
  EXPECT_EQ(StreamReason(trace->Finish()), "TOKEN_UNKNOWN");
}

// The snapshot exceeds the connection's buffers, so part of it is still unsent when the caller loses access.
TEST_F(AccessRevocationTest, EndsASnapshotInProgress) {
  for (char key = 'a'; key <= 'p'; ++key)
    ASSERT_OK(cluster_->client("A")->Put(std::string(1, key), std::string(900'000, key)).status());
  Caller auditor(node(), Token("auditor"));
  grpc::ChannelArguments arguments;
  arguments.SetInt(GRPC_ARG_HTTP2_BDP_PROBE, 0);  // Otherwise the buffers grow with the measured speed.
  const auto admin = v1::AdminService::NewStub(
      grpc::CreateCustomChannel("ipv4:" + node()->address(), Token("auditor"), arguments));
  const auto snapshot = admin->Snapshot(&auditor.context, {});
  v1::SnapshotResponse message;
  ASSERT_TRUE(snapshot->Read(&message)) << snapshot->Finish().error_message();
  RemoveUser("auditor");
  while (snapshot->Read(&message)) {
  }
  EXPECT_EQ(StreamReason(snapshot->Finish()), "TOKEN_UNKNOWN");
}

TEST_F(AccessRevocationTest, EndsALinkFromAPeerOfARevokedAuthority) {
  Caller peer(node(), tls_.WithCertificateOf(other_, "node-B"));
  const auto stub = kv::internal::v1::ReplicationService::NewStub(peer.client->channel());
  const auto link = stub->Sync(&peer.context);
  kv::internal::v1::SyncRequest greeting;
  greeting.mutable_clock()->set_node_id("B");
  greeting.mutable_clock()->set_counter(1);
  greeting.set_cluster("lamppost");
  greeting.set_checksum(kv::SyncChecksum(kv::SyncDirection::kRequest, greeting.SerializeAsString()));
  ASSERT_TRUE(link->Write(greeting));
  kv::internal::v1::SyncResponse answer;
  ASSERT_TRUE(link->Read(&answer)) << link->Finish().error_message();

  const std::string both = tls_.Text("ca.crt");
  tls_.Replace("ca.crt", both.substr(0, both.size() - other_.Text("ca.crt").size()));
  ASSERT_OK(WaitFor("the other authority to be rejected", kPatience, [&] {
    return ReasonOfGet(tls_.WithCertificateOf(other_, "user-other")) == "CERTIFICATE_REFUSED";
  }));
  link->Write(greeting);
  while (link->Read(&answer)) {
  }
  EXPECT_EQ(link->Finish().error_code(), grpc::StatusCode::UNAVAILABLE);
}

// B still trusts A, so only A can end the link that it has opened.
TEST_F(AccessRevocationTest, EndsALinkToAPeerOfARevokedAuthority) {
  ASSERT_OK(tls_.Init({"node/B=127.0.0.1"}));
  tls_.Replace("ca-A.crt", tls_.Text("ca.crt"));
  ClusterOptions options;
  options.ids = {"A", "B"};
  options.flags = {"--log-level", "info", "--listen", "127.0.0.1"};
  options.tls_directory = tls_.path();
  options.credentials = Token("ops");
  Cluster cluster(options);
  for (std::string& flag : *cluster.node("A")->flags()) {
    if (absl::EndsWith(flag, "/ca.crt")) flag = tls_.Path("ca-A.crt");
  }
  ASSERT_OK(cluster.StartAll());
  ASSERT_OK(cluster.WaitConverged());
  tls_.Replace("ca-A.crt", other_.Text("ca.crt"));
  int number = 0;
  ASSERT_OK(WaitFor("A to report that it rejects B", kPatience, [&] {
    cluster.client("A")->Put("x", absl::StrCat(++number)).status().IgnoreError();
    return cluster.PeerOf("A", "B").state() == v1::PEER_STATE_REFUSED;
  }));
  ASSERT_OK(cluster.client("A")->Put("secret", "1").status());
  EXPECT_EQ(cluster.client("B")->Text("secret"), std::nullopt);
  tls_.Replace("ca-A.crt", tls_.Text("ca.crt"));
  EXPECT_OK(cluster.WaitText("B", "secret", "1", kPatience));
}

}  // namespace
}  // namespace lamppost::testing
