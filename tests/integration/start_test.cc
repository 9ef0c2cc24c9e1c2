// Startup of a node, and its errors when it cannot start or cannot work with its configured peers.
#include <signal.h>

#include <string>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "gmock/gmock.h"
#include "gtest/gtest.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/ports.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

using ::testing::HasSubstr;

Finished RunNode(const std::vector<std::string>& flags) {
  ProcessOptions options;
  options.command = {kNodeProgram};
  options.command.insert(options.command.end(), flags.begin(), flags.end());
  options.directory = ::testing::TempDir();
  return RunToEnd(options, absl::Seconds(20));
}

ClusterOptions TwoNodes() {
  ClusterOptions options;
  options.ids = {"A", "B"};
  return options;
}

struct WrongUsage {
  std::vector<std::string> flags;
  std::string message;
};

TEST(Start, ExitsWithCode2OnInvalidFlags) {
  const std::vector<WrongUsage> cases = {
      {{"--peers", "127.0.0.1:8001"}, "--id is required with --peers"},
      {{"--id", "A", "--port", "x"}, "--port"},
      {{"--id", "A", "--port", "65536"}, "--port"},
      {{"--id", "A", "--port", "8000", "--nonsense"}, "--nonsense"},
      {{"--id", "A B", "--port", "8000"}, "--id: a node id is 1 to 32 characters"},
      {{"--id", std::string(33, 'A'), "--port", "8000"}, "--id: a node id is 1 to 32 characters"},
      {{"--id", "", "--port", "8000"}, "--id"},
      {{"--id", "A", "--port", "8000", "--cluster", "c d"}, "--cluster: a cluster name"},
      {{"--id", "A", "--port", "8000", "--durability", "never"}, "--durability"},
      {{"--id", "A", "--port", "8000", "--value-bytes-max", "0"}, "--value-bytes-max"},
      {{"--id", "A", "--port", "8000", "--value-bytes-max", "99999999"}, "--value-bytes-max"},
      {{"--id", "A", "--port", "8000", "--peers", "http://127.0.0.1"}, "--peers:"},
      {{"--id", "A", "--port", "8000", "--peers", "http://127.0.0.1:8001,,"}, "--peers:"},
      {{"--id", "A", "--port", "8000", "--peers", "ftp://127.0.0.1:8001"}, "--peers:"},
      {{"--id", "A", "--port", "8000", "--listen", "nowhere!"}, "--listen:"},
      {{"--id", "A", "--port", "8000", "--log-level", "loud"}, "--log-level"},
  };
  for (const WrongUsage& wrong : cases) {
    SCOPED_TRACE(wrong.message);
    const Finished finished = RunNode(wrong.flags);
    EXPECT_EQ(finished.exit_code, 2);
    EXPECT_EQ(finished.out, "");
    EXPECT_THAT(finished.err, HasSubstr("lamppost-kv: "));
    EXPECT_THAT(finished.err, HasSubstr(wrong.message));
  }
}

TEST(Start, HelpAndVersionExitWithCode0) {
  const Finished help = RunNode({"--help"});
  EXPECT_EQ(help.exit_code, 0);
  for (const char* flag : {"--id", "--port", "--peers", "--data-dir", "--durability"}) {
    EXPECT_THAT(help.out, HasSubstr(flag));
  }
  const Finished version = RunNode({"--version"});
  EXPECT_EQ(version.exit_code, 0);
  EXPECT_THAT(version.out, ::testing::ContainsRegex("^lamppost-kv [0-9]+\\."));
}

TEST(Start, ExitsWithCode1IfThePortIsInUse) {
  Cluster cluster(OneNode());
  ASSERT_OK(cluster.StartAll());
  const Finished second = RunNode(
      {"--id", "B", "--port", absl::StrCat(cluster.node("A")->port()), "--data-dir", NewTestPath("other")});
  EXPECT_EQ(second.exit_code, 1);
  EXPECT_THAT(second.err, HasSubstr("PORT_IN_USE"));
  EXPECT_THAT(second.err, HasSubstr(absl::StrCat(cluster.node("A")->port())));
  EXPECT_TRUE(cluster.client("A")->IsServing());
}

TEST(Start, ServesRequestsDespiteAnUnreachablePeer) {
  const int unused_port = ReservePort().value();
  Cluster cluster(OneNode());
  cluster.node("A")->set_peers({absl::StrCat("http://127.0.0.1:", unused_port)});
  ASSERT_OK(cluster.node("A")->Start());
  ASSERT_OK(cluster.client("A")->Put("x", "10").status());
  EXPECT_EQ(cluster.client("A")->Text("x"), "10");
  const auto status = cluster.client("A")->Status();
  ASSERT_OK(status.status());
  EXPECT_FALSE(status->converged());
  ASSERT_EQ(status->peers_size(), 1);
  EXPECT_EQ(status->peers(0).address(), absl::StrCat("http://127.0.0.1:", unused_port));
  EXPECT_EQ(status->peers(0).state(), kv::v1::PEER_STATE_DOWN);
  EXPECT_NE(status->peers(0).detail(), "");
  EXPECT_EQ(status->peers(0).node_id(), "");
}

TEST(Start, NodesOfDifferentClustersRejectEachOther) {
  Cluster cluster(TwoNodes());
  cluster.node("B")->flags()->assign({"--cluster", "other"});
  ASSERT_OK(cluster.node("A")->Start());
  ASSERT_OK(cluster.node("B")->Start());
  ASSERT_OK(cluster.client("A")->Put("x", "10").status());
  ASSERT_OK(cluster.client("B")->Put("y", "10").status());
  for (const std::string& id : cluster.ids()) {
    ASSERT_OK(WaitFor("the link to be rejected", absl::Seconds(10), [&] {
      return cluster.client(id)->Status()->peers(0).state() == kv::v1::PEER_STATE_REFUSED;
    }));
    const auto status = cluster.client(id)->Status();
    EXPECT_THAT(status->peers(0).detail(), HasSubstr("belongs to cluster"));
    EXPECT_THAT(status->peers(0).detail(), HasSubstr("other"));
    EXPECT_EQ(status->version_vector_size(), 1);
    EXPECT_EQ(status->keys(), 1u);
    EXPECT_FALSE(status->converged());
  }
}

TEST(Start, NodesWithTheSameIdRejectEachOther) {
  Cluster cluster(OneNode());
  Cluster impostor(OneNode());
  cluster.node("A")->set_peers({absl::StrCat("http://", impostor.node("A")->address())});
  impostor.node("A")->set_peers({absl::StrCat("http://", cluster.node("A")->address())});
  ASSERT_OK(cluster.node("A")->Start());
  ASSERT_OK(impostor.node("A")->Start());
  ASSERT_OK(cluster.client("A")->Put("x", "10").status());
  for (Cluster* each : {&cluster, &impostor}) {
    ASSERT_OK(WaitFor("the link to be rejected", absl::Seconds(10), [&] {
      return each->client("A")->Status()->peers(0).state() == kv::v1::PEER_STATE_REFUSED;
    }));
    EXPECT_NE(each->client("A")->Status()->peers(0).detail(), "");
  }
  EXPECT_FALSE(impostor.client("A")->Text("x"));
}

// B and a node with the same id start simultaneously, so A may connect to either first.
TEST(Start, ClusterRecoversFromADuplicateNodeId) {
  Cluster cluster(TwoNodes());
  Cluster other(TwoNodes());
  Node* const a = cluster.node("A");
  Node* const b = cluster.node("B");
  Node* const duplicate = other.node("B");
  const auto url = [](const Node* node) { return absl::StrCat("http://", node->address()); };
  a->set_peers({url(b), url(duplicate)});
  b->set_peers({url(a), url(duplicate)});
  duplicate->set_peers({url(a), url(b)});
  for (Node* node : {a, duplicate, b}) ASSERT_OK(node->Launch());
  for (Node* node : {a, duplicate, b}) ASSERT_OK(node->WaitServing());

  const auto before = a->client()->Status();
  absl::SleepFor(absl::Seconds(2));
  const auto after = a->client()->Status();
  ASSERT_OK(before.status());
  ASSERT_OK(after.status());
  EXPECT_LT(after->clock().counter() - before->clock().counter(), 2000u)
      << "messages must not circulate between the nodes";

  // Eventually the node that the others reject also rejects writes, because these would never reach the
  // cluster.
  ASSERT_OK(WaitFor("one of the nodes with the same id to reject writes", absl::Seconds(20), [&] {
    const auto first = b->client()->Put("x", "1");
    const auto second = duplicate->client()->Put("x", "2");
    return !first.ok() || !second.ok();
  }));
  ASSERT_OK(WaitFor("A to log the duplicate node id", absl::Seconds(20), [&] {
    return absl::StrContains(a->Log(), "rejected a node with the id B: another node has that id");
  }));
  ASSERT_OK(duplicate->Stop().status());
  // A node keeps the address at which it has met a member first, for as long as that is in --peers.
  if (cluster.PeerOf("A", "B").address() == url(duplicate)) {
    ASSERT_OK(a->Stop().status());
    a->set_peers({url(b)});
    ASSERT_OK(a->Start());
  }
  ASSERT_OK(
      WaitFor("B to accept writes", absl::Seconds(20), [&] { return b->client()->Put("y", "1").ok(); }));
  ASSERT_OK(WaitFor("A to receive the write of B", absl::Seconds(20),
                    [&] { return a->client()->Text("y") == "1"; }));
  ASSERT_OK(a->client()->Put("z", "1").status());
  ASSERT_OK(WaitFor("B to receive the write of A", absl::Seconds(20),
                    [&] { return b->client()->Text("z") == "1"; }));
}

// A common deployment: all hosts have the same peer list. It includes the node's own address and a second
// name for another node.
TEST(Start, AllNodesCanUseTheSamePeerList) {
  Cluster cluster(TwoNodes());
  const auto url = [&](const char* host, const char* id) {
    return absl::StrCat("http://", host, ":", cluster.node(id)->port());
  };
  const std::vector<std::string> peers = {url("localhost", "A"), url("127.0.0.1", "B"), url("localhost", "B"),
                                          url("127.0.0.1", "A")};
  for (const std::string& id : cluster.ids()) cluster.node(id)->set_peers(peers);
  ASSERT_OK(cluster.StartAll());
  ASSERT_OK(cluster.WaitConverged());
  ASSERT_OK(cluster.client("A")->Put("x", "10").status());
  const auto deleted = cluster.client("A")->Delete("x");
  ASSERT_OK(deleted.status());
  for (const std::string& id : cluster.ids()) {
    EXPECT_OK(WaitFor("the deletion to be causally stable", absl::Seconds(20), [&] {
      return cluster.client(id)->Status()->stable() >= deleted->version().counter();
    }));
    EXPECT_EQ(cluster.client(id)->Status()->peers_size(), 1);
  }
  const uint64_t incarnation = cluster.client("A")->Status()->incarnation();
  ASSERT_OK(cluster.node("A")->Stop().status());
  ASSERT_OK(cluster.node("A")->Start());
  EXPECT_EQ(cluster.client("A")->Status()->incarnation(), incarnation)
      << "all other members answered, so the node must keep its incarnation";
}

TEST(Start, KeepsItsIncarnationAfterAnOrderlyRestart) {
  Cluster cluster({});
  ASSERT_OK(cluster.StartAll());
  ASSERT_OK(cluster.client("A")->Put("x", "10").status());
  ASSERT_OK(cluster.WaitConverged());
  const uint64_t incarnation = cluster.client("A")->Status()->incarnation();
  const uint64_t counter = cluster.client("A")->Status()->clock().counter();
  const auto code = cluster.node("A")->Stop();
  ASSERT_OK(code.status());
  EXPECT_EQ(*code, 0);
  EXPECT_THAT(cluster.node("A")->Log(), HasSubstr("message=draining"));
  EXPECT_THAT(cluster.node("A")->Log(), HasSubstr("message=stopped"));
  ASSERT_OK(cluster.node("A")->Start());
  EXPECT_EQ(cluster.client("A")->Status()->incarnation(), incarnation);
  EXPECT_GE(cluster.client("A")->Status()->clock().counter(), counter);
  EXPECT_OK(cluster.WaitConverged());
  EXPECT_LT(cluster.client("A")->Status()->clock().counter(), counter + 10)
      << "a reservation must not be skipped";
}

}  // namespace
}  // namespace lamppost::testing
