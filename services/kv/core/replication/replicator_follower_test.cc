// Tests that an in-sync replica receives only whole events (atomic batches) of its primary.
#include <gtest/gtest.h>

#include <string>
#include <utility>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/kv/core/testing/operations.h"
#include "services/kv/core/testing/replicator_fixture.h"

namespace lamppost::kv {
namespace {

// A is the primary, and B its in-sync replica. C is partitioned away at first.
class FollowerTest : public ::testing::Test {
 protected:
  static constexpr testing::NodeIndex kA = 0, kB = 1, kC = 2;
  static constexpr uint64_t kWindowBytes = 1000;

  FollowerTest()
      : cluster_(testing::FullMesh({"A", "B", "C"}), {.window_bytes = kWindowBytes, .chunk_bytes = 1},
                 &recorder_) {
    for (const auto node : {kA, kB, kC}) EXPECT_TRUE(cluster_.Start(node).ok());
    Replicate();
    SetStateOfB(FollowerState::kInSync);
    cluster_.Run(kB, [&](Replicator* replicator) {
      replicator->pair()->RequireWholeEvents(cluster_.replicator(kA).me());
    });
    cluster_.Pause(kC);
  }

  void SetStateOfB(FollowerState state) {
    cluster_.Run(kA, [&](Replicator* replicator) { replicator->pair()->SetFollowerState(0, state); });
  }
  void Write(int events, uint64_t bytes) {
    for (int i = 0; i < events; ++i) {
      Proposal proposal;
      proposal.operations.emplace_back(absl::StrCat("k", ++written_),
                                       testing::PutText(std::string(bytes, 'x')));
      cluster_.Run(kA, [&](Replicator* replicator) { replicator->Propose(proposal); });
    }
  }
  void Replicate() {
    cluster_.Connect();
    for (int round = 0; round < 80; ++round) {
      for (const testing::Packet& packet : std::exchange(cluster_.wire(), {}))
        cluster_.Receive(packet.to, {packet});
      cluster_.Advance(50);
      for (const auto node : {kA, kB, kC}) cluster_.RunUntilIdle(node);
    }
  }
  size_t KeysAt(testing::NodeIndex node) const { return cluster_.replicator(node).data_state().keys; }

  testing::Recorder recorder_;
  testing::Cluster cluster_;
  size_t written_ = 0;
};

// Otherwise a link that always breaks in the middle of a large event would block all writes forever.
TEST_F(FollowerTest, RepeatedFramesAreNoProgressUntilThePeerTakesAWrite) {
  const auto furthest_after = [&](uint64_t frame) {
    cluster_.Run(kA, [&](Replicator* replicator) { replicator->exchange()->ReceiveReceipt(0, frame); });
    return cluster_.replicator(kA).peers()[0].furthest_frame();
  };
  EXPECT_EQ(furthest_after(5), 5u);
  cluster_.Disconnect(kA, kB);
  Replicate();
  EXPECT_EQ(furthest_after(1), 5u);
  Write(1, 10);
  Replicate();
  EXPECT_EQ(furthest_after(1), 1u);
}

TEST_F(FollowerTest, NoNodeCommitsALargeEventThatMayFillItsDisk) {
  const auto set_room = [&](testing::NodeIndex node, uint64_t bytes) {
    cluster_.Run(node, [&](Replicator* replicator) { replicator->SetFreeDiskBytes(bytes, bytes); });
  };
  for (const auto node : {kA, kB}) set_room(node, 10 << 20);
  Write(1, 16 << 20);
  EXPECT_EQ(ErrorReason(recorder_.last_reply.status()), "DISK_FULL");
  set_room(kA, 100 << 20);
  Write(1, 16 << 20);
  Replicate();
  EXPECT_EQ(KeysAt(kB), 0u);
  set_room(kB, 100 << 20);
  Replicate();
  EXPECT_EQ(KeysAt(kB), 1u);
}

TEST_F(FollowerTest, GetsLostAndUnsentPushesAfterANewConnection) {
  Write(3, 10);
  cluster_.wire().clear();
  cluster_.Disconnect(kA, kB);
  Write(3, 10);
  Write(1, 20 * kWindowBytes);
  EXPECT_TRUE(cluster_.replicator(kA).IsCongested());
  Replicate();
  EXPECT_EQ(KeysAt(kB), written_);
  EXPECT_EQ(cluster_.replicator(kA).peers()[0].link().catch_up_bytes_sent(), 0);
  EXPECT_FALSE(cluster_.replicator(kA).IsCongested());
}

TEST_F(FollowerTest, TakesACatchUpOnlyAfterItHasLearnedOfItsDrop) {
  cluster_.Disconnect(kA, kB);
  Write(12, kWindowBytes);
  Replicate();
  SetStateOfB(FollowerState::kOut);
  EXPECT_FALSE(cluster_.replicator(kA).IsCongested());
  Replicate();
  EXPECT_EQ(KeysAt(kB), 0);

  cluster_.Run(kB, [](Replicator* replicator) { replicator->pair()->RequireWholeEvents(std::nullopt); });
  Replicate();
  EXPECT_EQ(KeysAt(kB), written_);
}

}  // namespace
}  // namespace lamppost::kv
