// Nodes that cannot read each other's messages.
#include <string>
#include <utility>
#include <vector>

#include "gmock/gmock.h"
#include "gtest/gtest.h"
#include "services/common/error.h"
#include "services/kv/core/testing/cluster.h"
#include "services/kv/core/testing/replicator_fixture.h"

namespace lamppost::kv {
namespace {

class TwoReleases {
 public:
  // A has protocol version 1.
  explicit TwoReleases(ProtocolVersion of_b) : cluster_(SpecsWith(of_b), {}, &recorder_) {
    for (const testing::NodeIndex node : {0, 1}) EXPECT_TRUE(cluster_.Start(node).ok());
    Pass(5000);
  }

  // Lets time pass, and applies `change` to each packet from B.
  template <typename Change>
  void Pass(uint64_t duration_ms, Change change) {
    for (uint64_t passed_ms = 0; passed_ms < duration_ms; passed_ms += 50) {
      for (testing::Packet& packet : std::exchange(cluster_.wire(), {})) {
        if (packet.from == 1) change(&packet);
        cluster_.Receive(packet.to, {packet});
      }
      cluster_.Advance(50);
      for (const testing::NodeIndex node : {0, 1}) cluster_.RunUntilIdle(node);
    }
  }
  void Pass(uint64_t duration_ms) {
    Pass(duration_ms, [](testing::Packet*) {});
  }
  void WriteAtBoth() {
    Proposal proposal;
    for (const testing::NodeIndex node : {0, 1}) {
      proposal.operations = {{std::to_string(node), action::Put{{Value::Kind::kText, "x"}}}};
      cluster_.Run(node, [&](Replicator* replicator) { replicator->Propose(proposal); });
    }
  }

  const ReplicatorView& at(testing::NodeIndex node) const { return cluster_.replicator(node); }
  const OutgoingLink& LinkOf(testing::NodeIndex node) const { return at(node).peers()[0].link(); }
  std::vector<uint64_t> KeyCounts() const { return {at(0).data().state().keys, at(1).data().state().keys}; }

 private:
  static std::vector<testing::NodeSpec> SpecsWith(ProtocolVersion of_b) {
    std::vector<testing::NodeSpec> specs = testing::FullMesh({"A", "B"});
    specs[0].protocol = {1, 1};
    specs[1].protocol = of_b;
    return specs;
  }

  testing::Recorder recorder_;
  testing::Cluster cluster_;
};

TEST(IncompatiblePeerTest, NeighbouringVersionsReplicate) {
  TwoReleases nodes({.current = 2, .oldest = 1});
  nodes.WriteAtBoth();
  nodes.Pass(1000);
  EXPECT_THAT(nodes.KeyCounts(), ::testing::ElementsAre(2, 2));
}

TEST(IncompatiblePeerTest, DistantVersionsExchangeNothingAndBothSayWhy) {
  TwoReleases nodes({.current = 3, .oldest = 2});
  nodes.WriteAtBoth();
  nodes.Pass(5000);
  EXPECT_THAT(nodes.KeyCounts(), ::testing::ElementsAre(1, 1));
  EXPECT_THAT(nodes.LinkOf(0).detail(), ::testing::HasSubstr("too new"));
  EXPECT_THAT(nodes.LinkOf(1).detail(), ::testing::HasSubstr("too old"));
}

TEST(IncompatiblePeerTest, AnUnknownValueInEitherDirectionStopsBothUntilItEnds) {
  for (const bool is_in_answers : {false, true}) {
    TwoReleases nodes({.current = 2, .oldest = 1});
    const auto add_value = [&](testing::Packet* packet) {
      if (packet->IsAnswer() != is_in_answers) return;
      std::visit([](auto& body) { body.dialect.unknown_value = "Colour 7"; }, packet->body);
    };
    nodes.Pass(1000, add_value);
    nodes.WriteAtBoth();
    nodes.Pass(10'000, add_value);
    EXPECT_THAT(nodes.KeyCounts(), ::testing::ElementsAre(1, 1));
    EXPECT_THAT(nodes.LinkOf(0).detail(), ::testing::HasSubstr("unknown Colour 7; upgrade this node"));
    EXPECT_THAT(nodes.LinkOf(1).detail(), ::testing::HasSubstr("upgrade the peer"));
    EXPECT_EQ(ErrorReason(nodes.at(0).members().PlanRemoval("B", Removal::kIfAway).status()),
              "MEMBER_IS_LIVE");
    nodes.Pass(5000);
    EXPECT_THAT(nodes.KeyCounts(), ::testing::ElementsAre(2, 2));
  }
}

TEST(IncompatiblePeerTest, AStrayProcessDoesNotDisturbTheMember) {
  TwoReleases nodes({.current = 1, .oldest = 1});
  nodes.Pass(1000, [](testing::Packet* packet) {
    auto* const message = std::get_if<SyncMessage>(&packet->body);
    if (message == nullptr) return;
    ++message->boot_id;
    message->dialect.protocol = {9, 9};
  });
  EXPECT_FALSE(nodes.at(0).peers()[0].incompatibility());
}

}  // namespace
}  // namespace lamppost::kv
