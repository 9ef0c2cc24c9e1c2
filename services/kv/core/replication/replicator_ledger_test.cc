// Tests the ledger entries of elements that lost a conflict, when clients write before the sweep has recorded
// them.
#include <gtest/gtest.h>

#include <memory>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "services/kv/core/store/conflict.h"
#include "services/kv/core/testing/replicator_fixture.h"

namespace lamppost::kv {
namespace {

class LostElementsTest : public testing::ReplicatorTest {
 protected:
  using Entries = std::set<std::string>;
  static constexpr testing::NodeIndex kA = 0, kB = 1;

  static Action PutField(std::string name, std::string text) {
    return action::ChangeFields{
        {Value::Kind::kMap, {{std::move(name), Value{Value::Kind::kText, std::move(text)}}}}};
  }
  static void Propose(Action action, Replicator* replicator) {
    Proposal proposal;
    proposal.operations.emplace_back("cart", std::move(action));
    replicator->Propose(std::move(proposal));
  }
  void Write(testing::NodeIndex node, const Action& action) {
    cluster_.Run(node, [&](Replicator* replicator) { Propose(action, replicator); });
    ASSERT_TRUE(recorder_.last_reply.ok()) << recorder_.last_reply.status();
  }
  // Removes the packets from the wire, and passes the messages among them that go to the node.
  void Receive(testing::NodeIndex node, Replicator* replicator) {
    for (const testing::Packet& packet : std::exchange(cluster_.wire(), {})) {
      if (packet.to != node || packet.IsAnswer()) continue;
      ASSERT_TRUE(replicator->clock()->Follow(packet.clock().counter));
      replicator->Receive(packet.link, std::get<SyncMessage>(packet.body));
    }
  }
  Entries LedgerAt(testing::NodeIndex node) const {
    Entries entries;
    for (const auto& [key, version] : testing::Dump(cluster_.disk(node), testing::Tombstones::kLeftOut)) {
      if (!IsConflictKey(key)) continue;
      const Conflict conflict = ReadConflict(key, version).value();
      if (conflict.field) entries.insert(absl::StrCat(*conflict.field, "=", conflict.loser.value->bytes));
    }
    return entries;
  }
};

TEST_F(LostElementsTest, KeepsAnEndedFieldThatAClientOverwritesBeforeTheSweep) {
  Write(kA, PutField("tea", "1"));
  for (int i = 0; i < 20; ++i) Write(kB, action::Delete());  // The last one has the higher timestamp.
  cluster_.Run(kA, [&](Replicator* replicator) {
    Receive(kA, replicator);
    Propose(PutField("tea", "2"), replicator);
  });
  Settle();
  EXPECT_EQ(LedgerAt(kA), Entries{"tea=1"});
  EXPECT_EQ(LedgerAt(kB), Entries{"tea=1"});
}

// B's next write has seen A's field, so A will not detect a conflict there. Only B can record the loss.
TEST_F(LostElementsTest, KeepsAFieldThatLosesBeforeItsHeaderArrives) {
  Write(kA, PutField("tea", "1"));
  cluster_.Advance(100);
  cluster_.RunUntilIdle(kA);
  for (int i = 0; i < 20; ++i) Write(kB, action::Delete());
  Write(kB, PutField("tea", "2"));
  // Turns A's push into the first chunk of a catch-up that has no header yet.
  for (testing::Packet& packet : cluster_.wire()) {
    if (packet.to != kB || packet.IsAnswer()) continue;
    SyncMessage& message = std::get<SyncMessage>(packet.body);
    std::vector<KeyedVersion> entries = EntriesOf(message);
    if (std::erase_if(entries, [](const KeyedVersion& entry) { return entry.version.IsHeader(); }) == 0)
      continue;
    message.entries = std::make_shared<std::vector<KeyedVersion>>(std::move(entries));
    message.last = false;
    message.progress = 1;
  }
  cluster_.Run(kB, [&](Replicator* replicator) { Receive(kB, replicator); });
  EXPECT_EQ(LedgerAt(kB), Entries{"tea=1"});
}

}  // namespace
}  // namespace lamppost::kv
