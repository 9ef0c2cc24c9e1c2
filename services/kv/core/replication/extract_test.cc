#include "services/kv/core/replication/extract.h"

#include <memory>
#include <set>
#include <string>
#include <utility>

#include "gtest/gtest.h"
#include "services/common/error.h"
#include "services/kv/core/testing/replica_fixture.h"

namespace lamppost::kv {
namespace {

class ExtractTest : public ::testing::Test {
 protected:
  static constexpr testing::NodeIndex kDamaged = 0, kHeir = 1, kThird = 2;

  ExtractTest() : cluster_(testing::FullMesh({"A", "B", "C"}), {.full_sync_keys_min = 1}, &recorder_) {
    for (const testing::NodeIndex node : {kDamaged, kHeir, kThird}) EXPECT_TRUE(cluster_.Start(node).ok());
    Settle();
    Put("old");
  }

  void Settle() {
    for (int round = 0; round < 40; ++round) {
      for (const testing::Packet& packet : std::exchange(cluster_.wire(), {})) {
        if (cluster_.IsUp(packet.to)) cluster_.Receive(packet.to, {packet});
      }
      cluster_.Advance(250);
      for (const testing::NodeIndex node : {kDamaged, kHeir, kThird}) {
        if (cluster_.IsUp(node)) cluster_.RunUntilIdle(node);
      }
    }
  }
  void Start(testing::NodeIndex node) {
    ASSERT_TRUE(cluster_.Start(node).ok());
    Settle();
  }
  void Write(Operation operation) {
    Proposal proposal;
    proposal.operations.push_back(std::move(operation));
    cluster_.Run(kDamaged, [&](Replica* replica) { replica->Propose(proposal); });
    Settle();
  }
  void Put(const std::string& key) { Write({key, action::Put{{Value::Kind::kText, "1"}}}); }
  State StateOf(testing::NodeIndex node) const { return *ReadState(cluster_.disk(node)); }

  // Starts the stopped node A on an extract for B, which lacks the key "unreadable".
  void StartExtract() {
    const VersionVector known = StateOf(kHeir).version_vector;
    ExtractBuilder builder({"A", "test"}, known, /*has_witness=*/false);
    WriteBatch batch;
    for (auto at = cluster_.disk(kDamaged).Scan(Space::kMeta, "", ""); at->Valid(); at->Next())
      builder.AddMeta(at->key(), at->value(), /*may_be_outdated=*/false, &batch);
    for (auto at = cluster_.disk(kDamaged).Scan(Space::kData, "", ""); at->Valid(); at->Next()) {
      if (at->key() != "unreadable") builder.AddData(at->key(), at->value(), &batch);
    }
    auto extract = std::make_unique<MemoryStorage>();
    ASSERT_TRUE(extract->Commit(batch, Durability::kSync).ok());
    ASSERT_TRUE(extract->Commit(builder.Finish(known), Durability::kSync).ok());
    cluster_.ExchangeDisk(kDamaged, std::move(extract));
    Start(kDamaged);
  }
  std::string ObstacleAt(testing::NodeIndex node) const {
    const State state = StateOf(kDamaged);
    const absl::Status status =
        CheckCanInherit(cluster_.replica(node), "A", {state.version_vector, state.gc_watermark});
    return status.ok() ? "" : std::string(ErrorReason(status));
  }
  using Keys = std::set<std::string>;
  Keys KeysAt(testing::NodeIndex node) const {
    Keys keys;
    for (auto at = cluster_.disk(node).Scan(Space::kData, "a", ""); at->Valid(); at->Next()) {
      if (ParseRecord(at->value())->kind) keys.emplace(at->key());
    }
    return keys;
  }

  testing::Recorder recorder_;
  testing::Cluster cluster_;
};

TEST_F(ExtractTest, PassesOnWritesThatAreLaterThanTheReadableStateAndServesNoClient) {
  for (const testing::NodeIndex node : {kHeir, kThird}) cluster_.Stop(node);
  Put("before");
  WriteBatch earlier_state;
  earlier_state.Put(Space::kMeta, std::string(kStateKey), EncodeState(StateOf(kDamaged)));
  for (const char* key : {"unreadable", "later"}) Put(key);
  Write({"old", action::Delete()});
  const Timestamp deletion = recorder_.last_reply->version;
  cluster_.Stop(kDamaged);
  cluster_.Tamper(kDamaged, earlier_state);
  for (const testing::NodeIndex node : {kHeir, kThird}) Start(node);
  StartExtract();
  EXPECT_NE(cluster_.replica(kDamaged).readiness(), Readiness::kReady);
  cluster_.Run(kDamaged, [](Replica* replica) { replica->RefuseWrites(std::nullopt); });
  Put("rejected");
  for (const testing::NodeIndex node : {kHeir, kThird}) {
    EXPECT_EQ(KeysAt(node), Keys({"before", "later"}));
    EXPECT_TRUE(StateOf(node).version_vector.Covers(deletion));
  }
}

TEST_F(ExtractTest, HeirFirstNeedsTheWritesOfAllOtherMembers) {
  cluster_.Stop(kHeir);
  Put("unreadable");
  cluster_.Stop(kThird);
  Put("later");
  cluster_.Stop(kDamaged);
  Start(kHeir);
  EXPECT_EQ(ObstacleAt(kHeir), "MEMBER_UNREACHABLE");
  cluster_.Run(kHeir, [](Replica* replica) { replica->RefuseWrites(absl::UnavailableError("full")); });
  Start(kThird);
  cluster_.Run(kHeir, [](Replica* replica) { replica->RefuseWrites(std::nullopt); });
  EXPECT_EQ(ObstacleAt(kHeir), "MEMBER_NOT_IN_SYNC");
  Settle();
  EXPECT_EQ(ObstacleAt(kHeir), "");
}

TEST_F(ExtractTest, PeerThatIsBehindTheHeirGetsNothingUntilItHasCaughtUp) {
  cluster_.Stop(kThird);
  Put("unreadable");
  cluster_.Stop(kHeir);
  Put("later");
  cluster_.Stop(kDamaged);
  Start(kThird);
  StartExtract();
  EXPECT_EQ(KeysAt(kThird), Keys({"old"}));
  Start(kHeir);
  EXPECT_EQ(KeysAt(kThird), Keys({"old", "unreadable", "later"}));
}

TEST_F(ExtractTest, PeerThatMayHoldDeletedKeysIsNoHeirAndLosesNoKey) {
  Put("unreadable");
  std::unique_ptr<MemoryStorage> backups[] = {cluster_.CopyDisk(kHeir), cluster_.CopyDisk(kThird)};
  Write({"old", action::Delete()});
  ASSERT_EQ(StateOf(kDamaged).tombstones, 0u);
  for (const testing::NodeIndex node : {kDamaged, kHeir, kThird}) cluster_.Stop(node);
  for (const testing::NodeIndex node : {kHeir, kThird}) {
    cluster_.ExchangeDisk(node, std::move(backups[node - kHeir]));
    Start(node);
  }
  EXPECT_EQ(ObstacleAt(kHeir), "MEMBER_NOT_EMPTY");
  StartExtract();
  EXPECT_TRUE(KeysAt(kHeir).contains("unreadable"));
}

TEST_F(ExtractTest, UndoRecordBeforeTheDamageStaysOnlyWithAWitness) {
  const std::string undo_key = std::string(kUndoKeyPrefix) + "1";
  for (const bool has_witness : {false, true}) {
    ExtractBuilder builder({"A", "test"}, {}, has_witness);
    WriteBatch batch;
    builder.AddMeta(kStateKey, EncodeState(StateOf(kDamaged)), /*may_be_outdated=*/false, &batch);
    builder.AddMeta(undo_key, "earlier versions", /*may_be_outdated=*/true, &batch);
    MemoryStorage extract;
    ASSERT_TRUE(extract.Commit(batch, Durability::kSync).ok());
    ASSERT_TRUE(extract.Commit(builder.Finish({}), Durability::kSync).ok());
    EXPECT_EQ(extract.Get(Space::kMeta, undo_key)->has_value(), has_witness);
  }
}

}  // namespace
}  // namespace lamppost::kv
