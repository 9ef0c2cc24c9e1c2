// How nodes agree on the id of their cluster, and how they treat the stores of other clusters.
#include <memory>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/match.h"
#include "gtest/gtest.h"
#include "services/kv/core/testing/cluster.h"
#include "services/kv/core/testing/replicator_fixture.h"

namespace lamppost::kv::testing {
namespace {

// A running cluster. Its seed determines the ids that the nodes draw.
class Site {
 public:
  Site(std::vector<NodeSpec> specs, uint64_t seed) : cluster_(std::move(specs), {.seed = seed}, &recorder_) {}

  Cluster* operator->() { return &cluster_; }
  ClusterId IdOf(NodeIndex node) const { return cluster_.replicator(node).cluster_id(); }
  size_t KeysOf(NodeIndex node) const { return cluster_.replicator(node).data_state().keys; }

  void Start(const std::vector<NodeIndex>& nodes) {
    for (const NodeIndex node : nodes) ASSERT_TRUE(cluster_.Start(node).ok());
    Settle();
  }

  void Settle() {
    for (int round = 0; round < 60; ++round) {
      cluster_.Connect();
      while (!cluster_.wire().empty()) {
        for (const Packet& packet : std::exchange(cluster_.wire(), {})) cluster_.Receive(packet.to, {packet});
      }
      cluster_.Advance(250);
      for (NodeIndex node = 0; node < cluster_.size(); ++node) cluster_.RunUntilIdle(node);
    }
  }

  bool Put(NodeIndex node, const std::string& key) {
    Proposal proposal;
    proposal.operations.emplace_back(key, action::Put{{Value::Kind::kText, "value"}});
    recorder_.last_reply = absl::UnknownError("no reply");
    cluster_.Run(node, [&](Replicator* replicator) { replicator->Propose(proposal); });
    return recorder_.last_reply.ok();
  }

  void Replace(NodeIndex node, std::unique_ptr<MemoryStorage> disk) {
    cluster_.Stop(node);
    cluster_.ExchangeDisk(node, std::move(disk));
    Start({node});
  }

 private:
  Recorder recorder_;
  Cluster cluster_;
};

// A pair with the node ids A and B, whose addresses begin with the prefix.
std::vector<NodeSpec> PairAt(const std::string& prefix) {
  return {{.address = prefix + "a", .node_id = "A", .peers = {prefix + "b"}},
          {.address = prefix + "b", .node_id = "B", .peers = {prefix + "a"}}};
}

TEST(ClusterIdTest, FiveNodesThatFirstMeetInAnyTwoGroupsBecomeOneCluster) {
  for (uint64_t groups = 1; groups < 16; ++groups) {
    SCOPED_TRACE(groups);
    Site site(FullMesh({"A", "B", "C", "D", "E"}), /*seed=*/groups);
    for (NodeIndex from = 0; from < 5; ++from) {
      for (NodeIndex to = 0; to < 5; ++to) {
        if ((groups >> from & 1) != (groups >> to & 1)) site->Cut(from, to);
      }
    }
    site.Start({0, 1, 2, 3, 4});
    std::set<uint64_t> ids;
    for (NodeIndex node = 0; node < 5; ++node) {
      EXPECT_TRUE(site.Put(node, site->spec(node).node_id));
      EXPECT_FALSE(site.IdOf(node).is_final);
      ids.insert(site.IdOf(node).value);
    }
    ASSERT_EQ(ids.size(), 2u);

    site->MendAll();
    site.Settle();
    for (NodeIndex node = 0; node < 5; ++node) {
      EXPECT_EQ(site.IdOf(node), ClusterId::FromFinal(*ids.begin()));
      EXPECT_EQ(site.KeysOf(node), 5u);
    }
  }
}

TEST(ClusterIdTest, FinalIdOutlastsCrashesAndNewDisks) {
  Site site(PairAt("p"), /*seed=*/1);
  site.Start({0, 1});
  const ClusterId id = site.IdOf(0);
  ASSERT_TRUE(id.is_final);
  site->Crash(0, Notice::kAtOnce);
  ASSERT_TRUE(site->Start(0).ok());
  EXPECT_EQ(site.IdOf(0), id);
  for (int round = 0; round < 10; ++round) {
    site.Replace(round % 2, std::make_unique<MemoryStorage>());
    EXPECT_EQ(site.IdOf(0), id);
    EXPECT_EQ(site.IdOf(1), id);
  }
}

TEST(ClusterIdTest, NodeWithoutPeersKeepsAProvisionalId) {
  Site site(FullMesh({"A"}), /*seed=*/1);
  site.Start({0});
  EXPECT_NE(site.IdOf(0).value, 0u);
  EXPECT_FALSE(site.IdOf(0).is_final);
}

class ForeignStoreTest : public ::testing::Test {
 protected:
  // Starts production's B on a disk of another pair, whose addresses begin with the prefix.
  void MisplaceDisk(const std::string& prefix) {
    Site staging(PairAt(prefix), /*seed=*/2);
    for (Site* const site : {&production_, &staging}) site->Start({0, 1});
    ASSERT_TRUE(production_.Put(0, "real"));
    ASSERT_TRUE(staging.Put(0, "test 1") && staging.Put(0, "test 2"));
    for (Site* const site : {&production_, &staging}) site->Settle();
    production_.Replace(1, staging->CopyDisk(1));
  }

  Site production_{PairAt("p"), /*seed=*/1};
};

TEST_F(ForeignStoreTest, MergesNothingAndDoesNotStopTheMember) {
  MisplaceDisk("p");
  EXPECT_EQ(production_.KeysOf(0), 1u);
  EXPECT_EQ(production_.KeysOf(1), 2u);
  EXPECT_TRUE(production_.Put(0, "more"));
  EXPECT_TRUE(
      absl::StrContains(production_->replicator(0).peers()[0].link().detail(), production_.IdOf(1).ToHex()));

  production_->Stop(0);
  production_.Start({0});
  EXPECT_TRUE(production_.Put(0, "after a restart"));

  production_.Replace(1, std::make_unique<MemoryStorage>());
  EXPECT_EQ(production_.KeysOf(1), 3u);
}

TEST_F(ForeignStoreTest, ServesNobodyAmongHostsThatItHasNeverMet) {
  MisplaceDisk("s");
  EXPECT_EQ(production_->replicator(1).readiness(), Readiness::kNotAMember);
  EXPECT_FALSE(production_.Put(1, "lost"));
  EXPECT_TRUE(production_.Put(0, "more"));

  production_->Stop(0);
  production_.Settle();
  EXPECT_FALSE(production_.Put(1, "lost"));
  production_->Stop(1);
  production_.Start({1});
  EXPECT_FALSE(production_.Put(1, "lost"));
}

TEST_F(ForeignStoreTest, DiskOfALoneNodeDoesNotPassForThatOfAMember) {
  Site lone(FullMesh({"B"}), /*seed=*/2);
  lone.Start({0});
  production_.Start({0, 1});
  ASSERT_TRUE(lone.Put(0, "test"));
  production_.Replace(1, lone->CopyDisk(0));
  EXPECT_EQ(production_.KeysOf(0), 0u);
  EXPECT_FALSE(production_.Put(1, "lost"));
}

TEST_F(ForeignStoreTest, NewDiskKeepsTheWritesThatItHasTakenAlone) {
  production_.Start({0, 1});
  production_->Stop(0);
  production_.Replace(1, std::make_unique<MemoryStorage>());
  ASSERT_TRUE(production_.Put(1, "alone"));
  production_->Stop(1);
  production_.Start({0, 1});
  EXPECT_EQ(production_.KeysOf(0), 1u);
}

// A has started without peers, and knows B only from B's membership record.
TEST(ClusterIdTest, ForeignNodeAtTheAddressOfAnAddedMemberStopsNothing) {
  std::vector<NodeSpec> specs = PairAt("p");
  specs[0].peers.clear();
  Site site(specs, /*seed=*/1);
  Site staging(PairAt("s"), /*seed=*/2);
  for (Site* const each : {&site, &staging}) each->Start({0, 1});
  site->Run(0, [](Replicator* a) { a->Propose(a->view().members().PlanAddition("B", "pb").value()); });
  site.Settle();
  ASSERT_TRUE(site.IdOf(0).is_final);
  site->Stop(0);
  site.Replace(1, staging->CopyDisk(1));
  site.Start({0});
  EXPECT_TRUE(site.Put(0, "served"));
}

// B's address leads to the node B of another cluster, whose id is provisional because it still waits for its
// third member.
TEST(ClusterIdTest, ForeignNodeWithAProvisionalIdMakesNoDuplicate) {
  Site site(PairAt("p"), /*seed=*/1);
  site.Start({0, 1});
  for (int round = 0; round < 40; ++round) {
    site->Advance(250);
    site->RunUntilIdle(0);
    SyncAnswer answer;
    answer.clock = {1, {"B", uint64_t{1} << 32}};
    answer.cluster = "test";
    answer.cluster_id = {.value = 7};
    answer.boot_id = 7;
    answer.refusal = Refusal::kDuplicateNodeId;
    site->Run(0, [&](Replicator* a) { a->exchange()->ReceiveAnswer(0, answer); });
  }
  EXPECT_TRUE(site.Put(0, "served"));
}

}  // namespace
}  // namespace lamppost::kv::testing
