#include "services/kv/core/replication/state_judge.h"

#include <array>
#include <optional>
#include <string>
#include <utility>
#include <variant>

#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"
#include "services/common/error.h"
#include "services/kv/core/testing/cluster.h"

namespace lamppost::kv {
namespace {

// Three nodes whose catch-ups move about one key per round trip. C is down unless a test starts it.
class StateJudgeTest : public ::testing::Test, private testing::Observer {
 protected:
  static constexpr testing::NodeIndex kA = 0, kB = 1, kC = 2;
  static constexpr uint64_t kStepMs = 250;

  StateJudgeTest()
      : cluster_(testing::FullMesh({"A", "B", "C"}), {.window_bytes = 1, .chunk_bytes = 1}, this) {
    for (const auto node : {kA, kB, kC}) Start(node);
    Pass(3000);
    Put(kA, 1);
    Pass(3000);
    Crash(kC);
    Pass(StateJudge::kSilenceMs);
  }

  void Start(testing::NodeIndex node) { ASSERT_TRUE(cluster_.Start(node).ok()); }
  void Crash(testing::NodeIndex node) {
    judges_[node].reset();
    cluster_.Crash(node, testing::Notice::kAtOnce);
  }
  void Put(testing::NodeIndex node, int keys) {
    for (int i = 0; i < keys; ++i) {
      Proposal proposal;
      proposal.operations.emplace_back(absl::StrCat("k", keys_++), action::Put{{Value::Kind::kText, "v"}});
      cluster_.Run(node, [&](Replicator* replicator) { replicator->Propose(proposal); });
    }
  }
  void RestartBehindB(int keys) {
    Crash(kA);
    Put(kB, keys);
    Pass(2000);
    Start(kA);
  }
  void FillDisk(testing::NodeIndex node) {
    const absl::Status full = MakeError(absl::StatusCode::kResourceExhausted, "DISK_FULL", "full");
    cluster_.Run(node, [&](Replicator* replicator) { replicator->RefuseWrites(full, Exempt::kDeletions); });
  }
  // Each packet takes one step.
  void Pass(uint64_t ms) {
    for (uint64_t passed_ms = 0; passed_ms < ms; passed_ms += kStepMs) {
      cluster_.Advance(kStepMs);
      for (const testing::Packet& packet : std::exchange(cluster_.wire(), {})) {
        const bool is_lost = loses_messages_to_a_ && packet.to == kA && !packet.IsAnswer();
        if (!is_lost) cluster_.Receive(packet.to, {packet});
      }
      for (const auto node : {kA, kB, kC}) {
        if (cluster_.IsUp(node)) cluster_.RunUntilIdle(node);
      }
    }
  }
  // Runs until the node serves, and returns the time that this took. B gets `writes_per_step` writes in each
  // step.
  uint64_t AwaitServing(testing::NodeIndex node, int writes_per_step = 0) {
    const uint64_t began_ms = cluster_.now_ms();
    for (int step = 0; step < 5000 && states_[node] != NodeState::kServing; ++step) {
      Put(kB, writes_per_step);
      Pass(kStepMs);
    }
    EXPECT_EQ(states_[node], NodeState::kServing);
    return cluster_.now_ms() - began_ms;
  }
  uint64_t KeysAt(testing::NodeIndex node) const { return cluster_.replicator(node).data_state().keys; }
  std::string States() const { return absl::StrCat(NameOf(states_[kA]), " ", NameOf(states_[kB])); }

  testing::Cluster cluster_;
  std::array<std::optional<StateJudge>, 3> judges_;
  std::array<NodeState, 3> states_{};
  uint64_t keys_ = 0;
  bool loses_messages_to_a_ = false;

 private:
  void OnCommitted(testing::NodeIndex node, const Output& output, testing::CrashPoint) override {
    if (!judges_[node]) judges_[node].emplace(&cluster_.replicator(node), cluster_.now_ms());
    states_[node] = judges_[node]->Update(cluster_.now_ms(), output.answers);
  }
  void OnReceived(testing::NodeIndex, const testing::Packet&) override {}
  void OnSent(testing::Packet* packet) override {
    if (auto* answer = std::get_if<SyncAnswer>(&packet->body))
      answer->service_level = judges_[packet->from]->service_level();
  }
};

TEST_F(StateJudgeTest, WaitsAsLongAsTheCatchUpMakesProgress) {
  RestartBehindB(300);
  EXPECT_GT(AwaitServing(kA), 2 * StateJudge::kStallMs);
  EXPECT_EQ(KeysAt(kA), keys_);
}

TEST_F(StateJudgeTest, AlsoWaitsForTheWritesDuringALongCatchUp) {
  RestartBehindB(100);
  Pass(10'000);
  Put(kB, 20);
  AwaitServing(kA);
  EXPECT_EQ(KeysAt(kA), keys_);
}

TEST_F(StateJudgeTest, ServesAlthoughThePeerNeverStopsWriting) {
  RestartBehindB(30);
  AwaitServing(kA, /*writes_per_step=*/1);
  EXPECT_GT(KeysAt(kA), 30u);
}

TEST_F(StateJudgeTest, NodesThatStartTogetherWaitOnlyForTheirWrites) {
  Start(kC);
  Pass(5000);
  for (const auto node : {kA, kB, kC}) cluster_.Pause(node);
  for (const auto node : {kA, kB, kC}) Put(node, 120);
  for (const auto node : {kA, kB, kC}) Crash(node);
  cluster_.wire().clear();
  cluster_.MendAll();
  for (const auto node : {kA, kB, kC}) Start(node);
  for (const auto node : {kA, kB, kC}) {
    AwaitServing(node);
    EXPECT_EQ(KeysAt(node), keys_);
  }
}

TEST_F(StateJudgeTest, ServesOnlyWhileThePeerWithTheMissedWritesIsAway) {
  RestartBehindB(100);
  Pass(10'000);
  Crash(kB);
  EXPECT_LE(AwaitServing(kA), StateJudge::kSilenceMs + kStepMs);
  Pass(2 * StateJudge::kStallMs);
  Start(kB);
  AwaitServing(kB);
  Pass(1000);
  EXPECT_EQ(States(), "catching_up serving");
  AwaitServing(kA);
  EXPECT_EQ(KeysAt(kA), keys_);
}

TEST_F(StateJudgeTest, ServesIfThePeerAnswersButSendsNothing) {
  RestartBehindB(100);
  Pass(10'000);
  loses_messages_to_a_ = true;
  EXPECT_NEAR(AwaitServing(kA), StateJudge::kStallMs, 1000);
}

TEST_F(StateJudgeTest, DamagedNodeServesOnlyWithoutABetterPeer) {
  judges_[kA]->ReportDamage();
  Pass(1000);
  EXPECT_EQ(States(), "damaged serving");
  FillDisk(kB);
  Pass(1000);
  EXPECT_EQ(States(), "serving serving");
  Start(kC);
  AwaitServing(kC);
  Pass(1000);
  EXPECT_EQ(States(), "damaged disk_full");
  Crash(kC);
  Pass(StateJudge::kSilenceMs);
  EXPECT_EQ(States(), "serving serving");
}

TEST_F(StateJudgeTest, FullNodeThatHasMissedWritesCatchesUpBeforeItServes) {
  FillDisk(kA);
  Put(kB, 20);
  FillDisk(kB);
  Pass(2 * StateJudge::kStallMs);
  EXPECT_EQ(States(), "disk_full serving");
  cluster_.Run(kA, [](Replicator* replicator) { replicator->RefuseWrites(std::nullopt); });
  EXPECT_EQ(States(), "catching_up serving");
  AwaitServing(kA);
  EXPECT_EQ(KeysAt(kA), keys_);
}

}  // namespace
}  // namespace lamppost::kv
