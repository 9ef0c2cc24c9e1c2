// Members are added and removed while the others keep running and accepting writes. A removed node can return
// only with an empty disk.
#include <memory>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "gmock/gmock.h"
#include "grpcpp/grpcpp.h"
#include "gtest/gtest.h"
#include "lamppost/kv/v1/admin_service.grpc.pb.h"
#include "lamppost/kv/v1/kv_service.grpc.pb.h"
#include "services/common/duration_proto.h"
#include "services/common/error.h"
#include "services/common/grpc_status.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/ports.h"
#include "tests/integration/testing/steady_writer.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

using ::testing::AllOf;
using ::testing::Contains;
using ::testing::ElementsAre;
using ::testing::EndsWith;
using ::testing::HasSubstr;
using ::testing::Matches;
using ::testing::PrintToString;
using ::testing::StartsWith;

class MemberTest : public ::testing::Test {
 protected:
  void SetUp() override { ASSERT_OK(cluster_.StartAll()); }

  template <typename Request, typename Response>
  using Method = grpc::Status (kv::v1::AdminService::Stub::*)(grpc::ClientContext*, const Request&,
                                                              Response*);

  template <typename Request, typename Response>
  absl::StatusOr<Response> CallAdmin(KvClient* node, Method<Request, Response> method,
                                     const Request& request) {
    const auto stub = kv::v1::AdminService::NewStub(node->channel());
    grpc::ClientContext context;
    context.set_deadline(absl::ToChronoTime(absl::Now() + absl::Seconds(10)));
    Response response;
    const absl::Status status = FromGrpcStatus((stub.get()->*method)(&context, request, &response));
    if (!status.ok()) return status;
    return response;
  }
  absl::Status Add(const std::string& at, const std::string& address, const std::string& id = "") {
    kv::v1::AddMemberRequest request;
    request.set_address(address);
    request.set_node_id(id);
    return CallAdmin(cluster_.client(at), &kv::v1::AdminService::Stub::AddMember, request).status();
  }
  enum class Force { kNo, kYes };
  absl::Status Remove(const std::string& at, const std::string& id, Force force = Force::kNo) {
    kv::v1::RemoveMemberRequest request;
    request.set_node_id(id);
    request.set_force(force == Force::kYes);
    return CallAdmin(cluster_.client(at), &kv::v1::AdminService::Stub::RemoveMember, request).status();
  }
  // Returns the member list of the node, in the form "A seed self, B member".
  std::string Members(KvClient* node) {
    const auto listed =
        CallAdmin(node, &kv::v1::AdminService::Stub::ListMembers, kv::v1::ListMembersRequest());
    if (!listed.ok()) return listed.status().ToString();
    std::string text;
    for (const kv::v1::Member& member : listed->members()) {
      const char* state = member.state() == kv::v1::MEMBER_STATE_SEED      ? "seed"
                          : member.state() == kv::v1::MEMBER_STATE_MEMBER  ? "member"
                          : member.state() == kv::v1::MEMBER_STATE_REMOVED ? "removed"
                                                                           : "?";
      absl::StrAppend(&text, text.empty() ? "" : ", ", member.node_id(), " ", state,
                      member.self() ? " self" : "");
    }
    return text;
  }
  absl::Status WaitMembers(KvClient* node, const std::string& members) {
    return WaitFor("the member list to be " + members + " instead of " + Members(node), absl::Seconds(15),
                   [&] { return Members(node) == members; });
  }
  // Waits until all nodes have collected the tombstone with this counter.
  absl::Status WaitUntilCollected(uint64_t deletion) {
    return WaitFor("the tombstone to be collected", absl::Seconds(30), [&] {
      for (const std::string& id : cluster_.ids()) {
        const auto status = cluster_.client(id)->Status();
        if (!status.ok() || status->tombstones() > 0 || status->gc_watermark() < deletion) return false;
      }
      return true;
    });
  }
  // The catch-up data that A, B and C have sent to another node.
  struct Sent {
    uint64_t full_syncs = 0;
    uint64_t bytes = 0;
  };
  Sent SentTo(const std::string& id) {
    Sent sent;
    for (const std::string& sender : cluster_.ids()) {
      const kv::v1::PeerStatus peer = cluster_.PeerOf(sender, id);
      sent.full_syncs += peer.full_syncs_sent();
      sent.bytes += peer.catch_up_bytes_sent();
    }
    return sent;
  }
  // Returns the members that block causal stability according to the node, for example "C at http://…: has
  // A.1 up to 17 only".
  std::vector<std::string> StabilityBlockers(const std::string& at) {
    const auto status = cluster_.client(at)->Status();
    if (!status.ok()) return {status.status().ToString()};
    std::vector<std::string> blockers;
    for (const kv::v1::StabilityBlocker& blocker : status->blocked_by()) {
      blockers.push_back(absl::StrCat(blocker.node_id(), " at ", blocker.address(), ": ", blocker.detail()));
    }
    return blockers;
  }

  Cluster cluster_{{}};
};

TEST_F(MemberTest, NewMemberReceivesAllDataWhileWritesContinue) {
  ASSERT_OK(cluster_.client("A")->Fill("old", 5000, "here"));
  // Once a tombstone has been collected, an empty node needs a full Sync.
  const auto deleted = cluster_.client("A")->Delete("old000000");
  ASSERT_OK(deleted.status());
  ASSERT_OK(WaitUntilCollected(deleted->version().counter()));
  ASSERT_OK(cluster_.WaitConverged());
  EXPECT_EQ(Members(cluster_.client("A")), "A seed self, B seed, C seed");
  const uint64_t uptime_before = MsOf(cluster_.client("B")->Status()->uptime());
  auto d = cluster_.NewNode({"D"});
  ASSERT_OK(d->Launch());
  SteadyWriter writer(cluster_.node("B")->address(), "new");
  ASSERT_OK(WaitFor("D to answer", absl::Seconds(15), [&] { return d->client()->Status().ok(); }));

  ASSERT_OK(Add("A", "http://" + d->address()));
  ASSERT_OK(d->WaitServing());
  const std::vector<Node*> all = {cluster_.node("A"), cluster_.node("B"), cluster_.node("C"), d.get()};
  ASSERT_OK(WaitFor("D to receive the old keys", absl::Seconds(20),
                    [&] { return d->client()->Text("old004999") == "here"; }));
  ASSERT_OK(d->client()->Put("from D", "1").status());
  ASSERT_OK(WaitFor("B to receive the write of D", absl::Seconds(10),
                    [&] { return cluster_.client("B")->Text("from D") == "1"; }));
  ASSERT_OK(WaitFor("writes to continue", absl::Seconds(20), [&] { return writer.written() > 100; }));
  ExpectSteady(&writer);
  ASSERT_OK(WaitConverged(all, absl::Seconds(30)));
  const Sent sent = SentTo("D");
  EXPECT_GE(sent.full_syncs, 1u);
  EXPECT_GE(sent.bytes, 4999 * (sizeof("old000001") - 1 + sizeof("here") - 1));
  EXPECT_EQ(d->client()->Status()->keys(), cluster_.client("A")->Status()->keys());
  EXPECT_GT(MsOf(cluster_.client("B")->Status()->uptime()), uptime_before) << "no node must restart";
  // All nodes list all members, and the member list itself does not appear among the keys.
  for (const std::string& id : cluster_.ids()) {
    EXPECT_OK(WaitFor("D to be listed in " + Members(cluster_.client(id)), absl::Seconds(10), [&] {
      const std::string members = Members(cluster_.client(id));
      return members.find("seed") == std::string::npos && members.find("D member") != std::string::npos;
    }));
  }
  EXPECT_EQ(Members(d->client()), "A member, B member, C member, D member self");
  EXPECT_EQ(d->client()->Everything()->begin()->first, "from D");

  // After a restart with its disk and a single peer, D finds all other members.
  ASSERT_EQ(d->Stop().value(), 0);
  d->set_peers({"http://" + cluster_.node("A")->address()});
  ASSERT_OK(d->Start());
  ASSERT_OK(cluster_.client("C")->Put("later", "2").status());
  EXPECT_OK(WaitConverged(all, absl::Seconds(30)));
  EXPECT_EQ(Members(d->client()), "A member, B member, C member, D member self");
  EXPECT_EQ(SentTo("D").full_syncs, sent.full_syncs) << "a node that lost no data needs no full Sync";
}

TEST_F(MemberTest, NonMemberReceivesNoData) {
  ASSERT_OK(cluster_.client("A")->Put("x", "1").status());
  auto d = cluster_.NewNode({"D"});
  ASSERT_OK(d->Launch());
  ASSERT_OK(WaitFor("D to be rejected", absl::Seconds(15), [&] {
    const auto status = d->client()->Status();
    return status.ok() && status->peers_size() == 3 && status->peers(0).state() == kv::v1::PEER_STATE_REFUSED;
  }));
  EXPECT_THAT(d->client()->Status()->peers(0).detail(), HasSubstr("among its members"));
  EXPECT_EQ(d->client()->Status()->keys(), 0u);
  EXPECT_OK(cluster_.WaitConverged());
}

// Its writes would not replicate, and its reads would miss all keys.
TEST_F(MemberTest, NonMemberRejectsWrites) {
  auto d = cluster_.NewNode({"D"});
  ASSERT_OK(d->Launch());
  ASSERT_OK(WaitFor("D to learn that it is not a member", absl::Seconds(20), [&] {
    const auto status = d->client()->Status();
    return status.ok() && status->write_refusal() == kv::v1::WRITE_REFUSAL_NOT_A_MEMBER;
  }));
  const auto before = d->client()->Status();
  ASSERT_OK(before.status());
  const auto put = d->client()->Put("y", "1", "once");
  EXPECT_EQ(put.status().code(), absl::StatusCode::kUnavailable);
  EXPECT_EQ(ReasonOf(put.status()), "NOT_A_MEMBER");
  EXPECT_TRUE(RetryDelayMs(put.status()).has_value());
  EXPECT_EQ(ReasonOf(d->client()->Delete("y").status()), "NOT_A_MEMBER");
  EXPECT_EQ(ReasonOf(d->client()->Write(Batch({{"y", "1"}, {"z", "1"}})).status()), "NOT_A_MEMBER");
  const auto after = d->client()->Status();
  ASSERT_OK(after.status());
  EXPECT_EQ(after->content_hash(), before->content_hash());
  EXPECT_EQ(after->keys(), 0u);
  EXPECT_EQ(after->tombstones(), 0u);
  EXPECT_EQ(ReasonOf(d->client()->Get("y").status()), "NOT_A_MEMBER");

  // Once the node is a member, a retry of the same call succeeds. It is not a replay, because the rejected
  // call wrote nothing.
  ASSERT_OK(Add("A", d->address()));
  absl::StatusOr<kv::v1::PutResponse> again;
  ASSERT_OK(WaitFor("D to accept writes", absl::Seconds(15), [&] {
    again = d->client()->Put("y", "1", "once");
    return again.ok();
  }));
  EXPECT_FALSE(again->replayed());
  EXPECT_FALSE(d->client()->Status()->has_write_refusal());
  for (const std::string& id : cluster_.ids()) EXPECT_OK(cluster_.WaitText(id, "y", "1", absl::Seconds(10)));
  EXPECT_FALSE(cluster_.client("A")->Text("z"));
}

TEST_F(MemberTest, StatusNamesMembersThatBlockStability) {
  ASSERT_OK(cluster_.client("C")->Put("x", "1").status());
  ASSERT_OK(cluster_.WaitConverged());
  ASSERT_EQ(cluster_.node("C")->Stop().value(), 0);
  const auto deleted = cluster_.client("A")->Delete("x");
  ASSERT_OK(deleted.status());
  const std::string c = "C at http://" + cluster_.node("C")->address();
  for (const std::string id : {"A", "B"}) {
    const auto only = ElementsAre(AllOf(StartsWith(c + ": has "), EndsWith(" only")));
    EXPECT_OK(WaitFor(id + " to report C as blocking", absl::Seconds(15), [&] {
      return Matches(only)(StabilityBlockers(id));
    })) << PrintToString(StabilityBlockers(id));
    EXPECT_LT(cluster_.client(id)->Status()->stable(), deleted->version().counter());
    EXPECT_EQ(cluster_.client(id)->Status()->tombstones(), 1u);
  }
  // A restarted node does not know yet which members are up.
  ASSERT_EQ(cluster_.node("B")->Stop().value(), 0);
  ASSERT_OK(cluster_.node("B")->Start());
  EXPECT_THAT(StabilityBlockers("B"), Contains(c + ": has not responded since this node started"));

  ASSERT_OK(cluster_.node("C")->Start());
  ASSERT_OK(WaitUntilCollected(deleted->version().counter()));
  for (const std::string& id : cluster_.ids()) {
    EXPECT_OK(WaitFor(id + " to report no blocking member", absl::Seconds(15), [&] {
      return StabilityBlockers(id).empty();
    })) << PrintToString(StabilityBlockers(id));
  }
}

TEST_F(MemberTest, RemovedNodeCanReturnOnlyWithAnEmptyDisk) {
  ASSERT_OK(cluster_.client("C")->Put("from C", "1").status());
  ASSERT_OK(cluster_.WaitConverged());
  cluster_.node("C")->Kill();
  const auto deleted = cluster_.client("A")->Delete("from C");
  ASSERT_OK(deleted.status());
  const uint64_t deletion = deleted->version().counter();
  ASSERT_OK(WaitFor("A to notice that C is down", absl::Seconds(10),
                    [&] { return cluster_.PeerOf("A", "C").state() == kv::v1::PEER_STATE_DOWN; }));
  EXPECT_LT(cluster_.client("A")->Status()->stable(), deletion)
      << "a member that is down must block stability";

  ASSERT_OK(Remove("B", "C"));
  ASSERT_OK(Remove("B", "C")) << "removing a removed member must succeed";
  for (const std::string id : {"A", "B"}) {
    EXPECT_OK(WaitFor("the deletion to become causally stable at " + id, absl::Seconds(10),
                      [&] { return cluster_.client(id)->Status()->stable() >= deletion; }));
    EXPECT_OK(WaitFor(id + " to converge", absl::Seconds(10),
                      [&] { return cluster_.client(id)->Status()->converged(); }));
    EXPECT_EQ(cluster_.client(id)->Status()->peers_size(), 1);
  }
  ASSERT_OK(WaitMembers(cluster_.client("A"), "A member self, B member, C removed"));

  // C returns with its old data. It is rejected and reports that it was removed.
  ASSERT_OK(cluster_.node("C")->Launch());
  ASSERT_OK(WaitFor("C to report that it was removed", absl::Seconds(15), [&] {
    const auto status = cluster_.client("C")->Status();
    return status.ok() && status->state() == kv::v1::NODE_STATE_REMOVED;
  }));
  EXPECT_EQ(cluster_.client("C")->Status()->write_refusal(), kv::v1::WRITE_REFUSAL_NODE_REMOVED);
  const auto write = cluster_.client("C")->Put("y", "1");
  EXPECT_EQ(write.status().code(), absl::StatusCode::kFailedPrecondition);
  EXPECT_EQ(ReasonOf(write.status()), "NODE_REMOVED");
  EXPECT_EQ(ReasonOf(cluster_.client("C")->Get("from C").status()), "NOT_A_MEMBER");
  EXPECT_OK(WaitFor("C to report NOT_SERVING", absl::Seconds(5),
                    [&] { return !cluster_.client("C")->IsServing(); }));
  EXPECT_EQ(ReasonOf(Add("A", cluster_.node("C")->address())), "MEMBER_NOT_EMPTY");
  EXPECT_EQ(Members(cluster_.client("A")), "A member self, B member, C removed");
  EXPECT_EQ(ReasonOf(cluster_.client("C")->Put("y", "1").status()), "NODE_REMOVED");
  EXPECT_FALSE(cluster_.client("A")->Text("from C"));

  // With an empty disk it can be added again.
  EXPECT_EQ(cluster_.node("C")->Stop().value(), 0);
  cluster_.node("C")->WipeDisk();
  ASSERT_OK(cluster_.node("C")->Launch());
  ASSERT_OK(WaitFor("C to answer", absl::Seconds(15), [&] { return cluster_.client("C")->Status().ok(); }));
  ASSERT_OK(Add("A", cluster_.node("C")->address()));
  ASSERT_OK(WaitMembers(cluster_.client("B"), "A member, B member self, C member"));
  ASSERT_OK(cluster_.WaitConverged());
  EXPECT_NE(cluster_.client("C")->Status()->state(), kv::v1::NODE_STATE_REMOVED);
  EXPECT_FALSE(cluster_.client("C")->Text("from C"));
  ASSERT_OK(cluster_.client("C")->Put("again", "1").status());
  EXPECT_OK(cluster_.WaitText("A", "again", "1", absl::Seconds(5)));
}

TEST_F(MemberTest, InvalidRequestsLeaveTheMembersUnchanged) {
  const std::string before = Members(cluster_.client("A"));
  const auto expect = [&](const absl::Status& status, absl::StatusCode code, const std::string& reason) {
    EXPECT_EQ(status.code(), code) << status;
    EXPECT_EQ(ReasonOf(status), reason) << status;
  };
  expect(Add("A", "nonsense"), absl::StatusCode::kInvalidArgument, "ADDRESS_INVALID");
  expect(Add("A", ""), absl::StatusCode::kInvalidArgument, "ADDRESS_INVALID");
  expect(Add("A", "127.0.0.1:1", "no good"), absl::StatusCode::kInvalidArgument, "NODE_ID_INVALID");
  const int unused_port = ReservePort().value();
  expect(Add("A", absl::StrCat("127.0.0.1:", unused_port)), absl::StatusCode::kUnavailable,
         "MEMBER_UNREACHABLE");
  expect(Add("A", cluster_.node("B")->address()), absl::StatusCode::kAlreadyExists, "MEMBER_EXISTS");
  expect(Add("A", cluster_.node("A")->address()), absl::StatusCode::kAlreadyExists, "MEMBER_EXISTS");
  expect(Add("A", cluster_.node("B")->address(), "E"), absl::StatusCode::kFailedPrecondition,
         "MEMBER_MISMATCH");
  auto other = cluster_.NewNode({.id = "O", .flags = {"--cluster", "other"}});
  other->set_peers({});
  ASSERT_OK(other->Start());
  expect(Add("A", other->address()), absl::StatusCode::kFailedPrecondition, "MEMBER_MISMATCH");
  expect(Add("A", other->address(), "O"), absl::StatusCode::kFailedPrecondition, "MEMBER_MISMATCH");
  // A server that does not report an identity.
  struct FailingService : kv::v1::KvService::Service {
    grpc::Status Status(grpc::ServerContext*, const kv::v1::StatusRequest*,
                        kv::v1::StatusResponse*) override {
      return ToGrpcStatus(error);
    }
    absl::Status error;
  };
  FailingService service;
  grpc::ServerBuilder builder;
  int port = 0;
  builder.AddListeningPort("127.0.0.1:0", grpc::InsecureServerCredentials(), &port);
  builder.RegisterService(&service);
  const std::unique_ptr<grpc::Server> server = builder.BuildAndStart();
  ASSERT_NE(server, nullptr);
  const std::string address = absl::StrCat("127.0.0.1:", port);
  service.error = absl::InternalError("");
  expect(Add("A", address, "E"), absl::StatusCode::kUnavailable, "MEMBER_UNREACHABLE");
  service.error = absl::UnimplementedError("");
  expect(Add("A", address, "E"), absl::StatusCode::kFailedPrecondition, "MEMBER_MISMATCH");
  service.error = MakeError(absl::StatusCode::kUnauthenticated, "CERTIFICATE_REFUSED", "expired");
  expect(Add("A", address, "E"), absl::StatusCode::kUnauthenticated, "CERTIFICATE_REFUSED");
  expect(Remove("A", "X"), absl::StatusCode::kNotFound, "MEMBER_UNKNOWN");
  expect(Remove("A", ""), absl::StatusCode::kInvalidArgument, "NODE_ID_INVALID");
  expect(Remove("A", "A", Force::kYes), absl::StatusCode::kInvalidArgument, "MEMBER_IS_SELF");
  expect(Remove("A", "B"), absl::StatusCode::kFailedPrecondition, "MEMBER_IS_LIVE");
  EXPECT_EQ(Members(cluster_.client("A")), before);
  EXPECT_EQ(cluster_.client("A")->Status()->peers_size(), 2);
}

TEST_F(MemberTest, ForceRemovesALiveMember) {
  ASSERT_OK(cluster_.client("A")->Put("x", "1").status());
  ASSERT_OK(cluster_.WaitConverged());
  ASSERT_OK(Remove("A", "C", Force::kYes));
  EXPECT_OK(WaitFor("C to report that it was removed", absl::Seconds(10),
                    [&] { return cluster_.client("C")->Status()->state() == kv::v1::NODE_STATE_REMOVED; }));
  ASSERT_OK(WaitMembers(cluster_.client("B"), "A member, B member self, C removed"));
  EXPECT_OK(WaitFor("C to list itself as removed", absl::Seconds(5), [&] {
    return Members(cluster_.client("C")).find("C removed self") != std::string::npos;
  }));
}

// A node can be added by its id before it is running. It joins when it starts.
TEST_F(MemberTest, NodeCanBeAddedBeforeItStarts) {
  auto d = cluster_.NewNode({"D"});
  ASSERT_OK(Add("C", d->address(), "D"));
  ASSERT_OK(cluster_.client("A")->Put("x", "1").status());
  ASSERT_OK(WaitFor("D to block stability at A", absl::Seconds(10), [&] {
    return cluster_.client("A")->Status()->peers_size() == 3 && cluster_.client("A")->Status()->stable() == 0;
  }));
  ASSERT_OK(d->Start());
  EXPECT_OK(WaitFor("D to have x", absl::Seconds(15), [&] { return d->client()->Text("x") == "1"; }));
  EXPECT_OK(WaitFor("the write to be causally stable", absl::Seconds(15),
                    [&] { return cluster_.client("A")->Status()->stable() > 0; }));
}

}  // namespace
}  // namespace lamppost::testing
