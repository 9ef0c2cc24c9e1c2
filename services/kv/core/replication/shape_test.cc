// Tests cluster mode and pair mode: a store keeps its mode, and a pair never gets a third member.
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "gtest/gtest.h"
#include "services/common/error.h"
#include "services/kv/core/testing/cluster.h"
#include "services/kv/core/testing/replicator_fixture.h"

namespace lamppost::kv {
namespace {

class ShapeTest : public ::testing::Test {
 protected:
  static constexpr testing::NodeIndex kA = 0, kB = 1, kC = 2;
  using Ids = std::vector<std::string>;

  static testing::NodeSpec NodeOf(Shape shape, const std::string& id, Ids peers) {
    return {.address = id, .node_id = id, .peers = std::move(peers), .shape = shape};
  }
  static testing::NodeSpec OfPair(const std::string& id, Ids peers) {
    return NodeOf(Shape::kPair, id, std::move(peers));
  }

  void Create(std::vector<testing::NodeSpec> specs) {
    cluster_.emplace(std::move(specs), testing::Tuning(), &recorder_);
  }
  void Start(std::initializer_list<testing::NodeIndex> nodes) {
    for (const testing::NodeIndex node : nodes) ASSERT_TRUE(cluster_->Start(node).ok());
    Settle();
  }
  void Settle() {
    for (int round = 0; round < 60; ++round) {
      cluster_->Connect();
      for (const testing::Packet& packet : std::exchange(cluster_->wire(), {}))
        cluster_->Receive(packet.to, {packet});
      cluster_->Advance(250);
      for (testing::NodeIndex node = 0; node < cluster_->size(); ++node) {
        if (cluster_->IsUp(node)) cluster_->RunUntilIdle(node);
      }
    }
  }

  void Propose(testing::NodeIndex node, const std::vector<Proposal>& proposals) {
    cluster_->Run(node, [&](Replicator* replicator) {
      for (const Proposal& proposal : proposals) replicator->Propose(proposal);
    });
    Settle();
  }
  void Put(testing::NodeIndex node, const std::string& key) {
    Proposal proposal;
    proposal.operations.emplace_back(key, action::Put{{Value::Kind::kText, "1"}});
    Propose(node, {proposal});
  }
  const Membership& MembersAt(testing::NodeIndex node) const { return cluster_->replicator(node).members(); }
  void Remove(testing::NodeIndex node, const std::string& id) {
    Propose(node, {MembersAt(node).PlanRemoval(id, Removal::kForced).value()});
  }
  void Add(testing::NodeIndex node, const std::string& id) {
    Propose(node, {MembersAt(node).PlanAddition(id, id).value()});
  }

  Ids PeersOf(testing::NodeIndex node) const {
    Ids ids;
    for (const Peer& peer : cluster_->replicator(node).peers()) {
      if (!peer.is_retired() && !peer.node_id().empty()) ids.push_back(peer.node_id());
    }
    return ids;
  }
  uint64_t KeysAt(testing::NodeIndex node) const { return cluster_->replicator(node).data_state().keys; }
  // Returns the reason of the error with which A's store fails to open in this mode.
  std::string ReasonOfOpening(Shape shape) const {
    const auto disk = cluster_->CopyDisk(kA);
    return ErrorReason(
        Replicator::Open({.node_id = "A", .cluster = "test", .shape = shape}, disk.get()).status());
  }

  testing::Recorder recorder_;
  std::optional<testing::Cluster> cluster_;
};

TEST_F(ShapeTest, PairNeverBecomesACluster) {
  Create({OfPair("A", {})});
  Start({kA});
  EXPECT_EQ(ReasonOfOpening(Shape::kPair), "");
  EXPECT_EQ(ReasonOfOpening(Shape::kCluster), "SHAPE_MISMATCH");
}

TEST_F(ShapeTest, OnlyANodeThatNeverHadAPeerBecomesAPair) {
  Create(testing::FullMesh({"A", "B"}));
  Start({kA});
  Put(kA, "x");
  EXPECT_EQ(ReasonOfOpening(Shape::kPair), "");
  Start({kB});
  EXPECT_EQ(ReasonOfOpening(Shape::kPair), "SHAPE_MISMATCH");
  Remove(kA, "B");
  EXPECT_EQ(ReasonOfOpening(Shape::kPair), "SHAPE_MISMATCH");
}

TEST_F(ShapeTest, NewNodeOfAnotherShapeGetsNothingAndTakesNoWrites) {
  Create({OfPair("A", {"B"}), OfPair("B", {"A"}), NodeOf(Shape::kCluster, "C", {"A"})});
  Start({kA, kB, kC});
  Put(kA, "x");
  EXPECT_EQ(KeysAt(kB), 1u);
  EXPECT_EQ(KeysAt(kC), 0u);
  EXPECT_EQ(cluster_->replicator(kC).readiness(), Readiness::kNotAMember);
  EXPECT_NE(cluster_->replicator(kC).peers()[0].link().detail().find("belongs to a pair"), std::string::npos);
}

TEST_F(ShapeTest, ThirdEntryOfThePeersIsRefused) {
  Create({OfPair("A", {"B", "C"}), OfPair("B", {"A"}), OfPair("C", {"A"})});
  Start({kA, kB});
  Start({kC});
  Put(kA, "x");
  Put(kC, "y");
  EXPECT_EQ(PeersOf(kA), Ids{"B"});
  EXPECT_EQ(KeysAt(kA), 1u);
  EXPECT_EQ(KeysAt(kC), 0u);
  EXPECT_EQ(cluster_->replicator(kC).readiness(), Readiness::kNotAMember);
}

TEST_F(ShapeTest, MemberIsAddedOnlyInThePlaceOfAnother) {
  Create({OfPair("A", {"B"}), OfPair("B", {"A"}), OfPair("C", {"A"})});
  Start({kA, kB, kC});
  Put(kA, "x");
  EXPECT_EQ(ErrorReason(MembersAt(kA).PlanAddition("C", "C").status()), "SHAPE_MISMATCH");
  Remove(kA, "B");
  Add(kA, "C");
  cluster_->Stop(kA);
  Start({kA});
  EXPECT_EQ(PeersOf(kA), Ids{"C"});
  EXPECT_EQ(PeersOf(kC), Ids{"A"});
  EXPECT_EQ(KeysAt(kC), 1u);
}

TEST_F(ShapeTest, OfTwoConcurrentAdditionsTheEarlierCountsUntilItsMemberIsRemoved) {
  Create({OfPair("A", {}), OfPair("B", {"A"}), OfPair("C", {"A"})});
  Start({kA, kB, kC});
  Put(kA, "x");
  Propose(kA, {MembersAt(kA).PlanAddition("C", "C").value(), MembersAt(kA).PlanAddition("B", "B").value()});
  cluster_->Stop(kA);
  Start({kA});
  EXPECT_EQ(PeersOf(kA), Ids{"C"});
  EXPECT_EQ(PeersOf(kC), Ids{"A"});
  EXPECT_EQ(KeysAt(kB), 0u);
  Remove(kA, "C");
  EXPECT_EQ(PeersOf(kA), Ids{"B"});
  EXPECT_EQ(KeysAt(kB), 1u);
}

TEST_F(ShapeTest, EntryOfThePeersDisplacesARecordedMemberThatDoesNotAnswer) {
  Create({OfPair("A", {}), OfPair("B", {"A"})});
  Start({kA, kB});
  Add(kA, "B");
  Put(kA, "x");
  auto disk = cluster_->CopyDisk(kA);
  Create({OfPair("A", {"C"}), OfPair("B", {"A"}), OfPair("C", {"A"})});
  cluster_->ExchangeDisk(kA, std::move(disk));
  Start({kA, kC});
  EXPECT_EQ(PeersOf(kA), Ids{"C"});
  EXPECT_EQ(PeersOf(kC), Ids{"A"});
  EXPECT_EQ(KeysAt(kC), 1u);
}

}  // namespace
}  // namespace lamppost::kv
