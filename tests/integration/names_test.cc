// Nodes find their peers when names get other addresses, as in containers, and on hosts with a web proxy.
#include <fstream>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/lamppost_command.h"
#include "tests/integration/testing/ports.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

// The nodes have the same port on different loopback addresses, and their own /etc/hosts.
class PeerNames : public ::testing::Test {
 protected:
  void SetUp() override {
    std::ofstream(nsswitch_) << "hosts: files\n";
    SetNames(11, 12, 13);
    ProcessOptions probe;
    probe.command = Launcher();
    probe.command.push_back("true");
    const Finished finished = RunToEnd(probe, kPatience);
    if (finished.exit_code != 0) GTEST_SKIP() << "cannot replace /etc/hosts: " << finished.err;
    for (const auto& [id, host] : {std::pair{"A", 11}, {"B", 12}, {"C", 13}}) Launch(id, host);
    ExpectReplication("start");
  }

  std::vector<std::string> Launcher() const {
    return {"/usr/bin/unshare",
            "-rm",
            "sh",
            "-c",
            R"(mount --bind "$1" /etc/hosts && mount --bind "$2" /etc/nsswitch.conf && shift 2 && exec "$@")",
            "sh",
            hosts_,
            nsswitch_};
  }
  // Keeps the file, because it is mounted.
  void SetNames(int a, int b, int c) {
    std::ofstream(hosts_) << "127.0.0." << a << " a\n127.0.0." << b << " b\n127.0.0." << c << " c\n";
  }
  std::unique_ptr<Node> MakeNode(const std::string& id, int host, const std::string& data_directory) {
    NodeOptions options;
    options.id = id;
    options.host = absl::StrCat("127.0.0.", host);
    options.port = port_;
    options.data_directory = data_directory;
    options.flags = {"--listen", options.host};
    options.launcher = Launcher();
    return std::make_unique<Node>(options);
  }
  void Launch(const std::string& id, int host) {
    nodes_[id] = MakeNode(id, host, absl::StrCat(data_, "-", id));
    nodes_[id]->set_peers({absl::StrCat("a:", port_), absl::StrCat("b:", port_), absl::StrCat("c:", port_)});
    ASSERT_OK(nodes_[id]->Launch());
  }
  void ExpectReplication(const std::string& key) {
    std::vector<Node*> all;
    for (const auto& [id, node] : nodes_) {
      ASSERT_OK(node->WaitServing());
      all.push_back(node.get());
    }
    for (Node* node : all) ASSERT_OK(node->client()->Put(key + node->id(), "v").status());
    ASSERT_OK(WaitConverged(all, absl::Seconds(20)));
    for (Node* node : all) EXPECT_EQ(nodes_["A"]->client()->Text(key + node->id()), "v");
  }

  const int port_ = ReservePort().value();
  const std::string hosts_ = NewTestPath("hosts");
  const std::string nsswitch_ = NewTestPath("nsswitch");
  const std::string data_ = NewTestPath("data");
  std::map<std::string, std::unique_ptr<Node>> nodes_;
};

// For a while, each of the two finds the other under its own name, and itself under the other's name.
TEST_F(PeerNames, ReplicationResumesAfterTwoMembersHaveSwappedTheirAddresses) {
  nodes_.erase("B");
  nodes_.erase("C");
  Launch("B", 13);
  Launch("C", 12);
  ASSERT_OK(nodes_["B"]->WaitServing());
  ASSERT_OK(nodes_["C"]->WaitServing());
  SetNames(11, 13, 12);
  ExpectReplication("swapped");
}

TEST_F(PeerNames, ReplicationResumesWhileAnOutsiderAnswersAtTheOldAddress) {
  nodes_.erase("B");
  const std::unique_ptr<Node> outsider = MakeNode("X", 12, NewTestPath("outsider"));
  ASSERT_OK(outsider->Start());
  ASSERT_OK(WaitFor("A to reach the outsider", kPatience,
                    [&] { return nodes_["A"]->Log().find("node X responds there") != std::string::npos; }));
  Launch("B", 22);
  SetNames(11, 22, 13);
  ExpectReplication("moved");
}

TEST(WebProxy, IsNotUsedBetweenNodes) {
  const std::string proxy = absl::StrCat("http://127.0.0.1:", ReservePort().value());
  const auto make_node = [&](const std::string& id) {
    NodeOptions options;
    options.id = id;
    options.launcher = {"/usr/bin/env", "http_proxy=" + proxy, "https_proxy=" + proxy, "no_proxy="};
    return std::make_unique<Node>(options);
  };
  const std::unique_ptr<Node> a = make_node("A");
  const std::unique_ptr<Node> b = make_node("B");
  b->set_peers({a->address()});
  ASSERT_OK(a->Start());
  ASSERT_OK(a->client()->Put("x", "1").status());
  ASSERT_OK(b->Launch());
  ASSERT_OK(WaitFor("B to answer", kPatience, [&] { return b->client()->Status().ok(); }));
  const Finished added = RunLamppost({"--node", a->address(), "member", "add", b->address()});
  ASSERT_EQ(added.exit_code, 0) << added.err;
  EXPECT_OK(WaitFor("B to have x", kPatience, [&] { return b->client()->Text("x") == "1"; }));
}

}  // namespace
}  // namespace lamppost::testing
