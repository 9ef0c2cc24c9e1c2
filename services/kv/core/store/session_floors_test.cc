#include "services/kv/core/store/session_floors.h"

#include <set>
#include <string>
#include <utility>

#include "gtest/gtest.h"
#include "services/kv/core/testing/aging_cluster.h"
#include "services/kv/core/testing/operations.h"
#include "services/kv/core/testing/replicator_fixture.h"

namespace lamppost::kv {
namespace {

using testing::ReplicatorTest;

KeyedVersion FloorRecordOf(const SessionFloors& floors, const Timestamp& timestamp,
                           const VersionVector& list) {
  Operation operation = floors.NewRecord(timestamp.origin, list);
  return {std::move(operation.key), {timestamp, testing::ValuePutBy(operation), {}, {}}};
}

class SessionFloorsTest : public ::testing::Test {
 protected:
  // Returns the key of the record.
  std::string Record(const Timestamp& timestamp, const VersionVector& list) {
    const KeyedVersion record = FloorRecordOf(floors_, timestamp, list);
    floors_.OnRecord(record.key, record.version);
    return record.key;
  }

  const Origin a1_{"A", uint64_t{1} << 32};
  const Origin a2_{"A", uint64_t{2} << 32};
  const Origin a3_{"A", uint64_t{3} << 32};
  const Origin b1_{"B", uint64_t{1} << 32};
  const Origin b2_{"B", uint64_t{2} << 32};
  const Origin c1_{"C", uint64_t{1} << 32};
  SessionFloors floors_;
};

TEST_F(SessionFloorsTest, IncarnationIsFinishedAfterANewerOneOrARemoval) {
  const VersionVector known = {{a1_, 0}, {a2_, 5}, {a3_, 0}, {b1_, 7}, {c1_, 9}};
  EXPECT_EQ(FinishedEntries(known, [](const std::string& node_id) { return node_id == "C"; }),
            (VersionVector{{a2_, 5}, {c1_, 9}}));
}

TEST_F(SessionFloorsTest, ShortensOnlyASessionThatCoversTheRecord) {
  Record({20, c1_}, {{a1_, 5}, {b1_, 7}});
  const VersionVector before = {{a1_, 5}, {b1_, 7}, {c1_, 19}};
  EXPECT_EQ(floors_.Shorten(before), before);
  EXPECT_EQ(floors_.Expand({{c1_, 19}}), (VersionVector{{c1_, 19}}));
  const VersionVector after = {{a1_, 5}, {a2_, 9}, {b1_, 7}, {c1_, 20}};
  EXPECT_EQ(floors_.Shorten(after), (VersionVector{{a2_, 9}, {c1_, 20}}));
  EXPECT_EQ(floors_.Expand(floors_.Shorten(after)), after);
}

// Lost writes of a finished incarnation can reappear.
TEST_F(SessionFloorsTest, KeepsAnEntryAboveItsFloor) {
  Record({20, c1_}, {{a1_, 5}});
  const VersionVector session = {{a1_, 6}, {c1_, 20}};
  EXPECT_EQ(floors_.Shorten(session), session);
  EXPECT_EQ(floors_.Expand(session), session);
}

TEST_F(SessionFloorsTest, FollowsAChainOfRecordsWhoseWritersHaveFinished) {
  Record({30, a2_}, {{b1_, 25}});
  Record({10, a1_}, {{c1_, 5}});
  Record({40, b2_}, {{a2_, 35}});
  Record({20, b1_}, {{a1_, 15}});
  const VersionVector all = {{a1_, 15}, {a2_, 35}, {b1_, 25}, {b2_, 40}, {c1_, 5}};
  EXPECT_EQ(floors_.Shorten(all), (VersionVector{{b2_, 40}}));
  EXPECT_EQ(floors_.Expand({{b2_, 40}}), all);
  EXPECT_EQ(floors_.Expand({{b1_, 22}}), (VersionVector{{a1_, 15}, {b1_, 22}, {c1_, 5}}));
}

TEST_F(SessionFloorsTest, NoRecordReplacesAnother) {
  const std::set<std::string> keys = {Record({10, a2_}, {{a1_, 5}}), Record({11, a2_}, {{b1_, 5}}),
                                      FloorRecordOf({}, {12, a3_}, {{a1_, 5}}).key,
                                      FloorRecordOf({}, {13, b2_}, {{a1_, 5}}).key};
  EXPECT_EQ(keys.size(), 4u);
}

// A record must not list its own timestamp: Shorten would then remove the very session entry that implies the
// list.
TEST_F(SessionFloorsTest, IgnoresInvalidRecords) {
  Record({10, a1_}, {{a1_, 10}});
  KeyedVersion record = FloorRecordOf(floors_, {10, a2_}, {{a1_, 5}});
  floors_.OnRecord(MemberKey("A"), record.version);
  record.version.value->bytes.pop_back();
  floors_.OnRecord(record.key, record.version);
  record.version.value.reset();
  floors_.OnRecord(record.key, record.version);
  EXPECT_EQ(floors_.size(), 0u);
}

// Otherwise the node would serve a short session although it lacks the writes that the session implies.
TEST_F(ReplicatorTest, AcceptsAFloorRecordOnlyTogetherWithTheWritesOfItsList) {
  const Origin finished{"C", uint64_t{1} << 32};
  SyncMessage message = ValidMessage();
  Change(&message, [&](KeyedVersion* entry) {
    *entry = FloorRecordOf({}, entry->version.timestamp, {{finished, 5}});
  });
  EXPECT_EQ(SendToA(message), Refusal::kGap);
  message.to.Raise(finished, 4);
  EXPECT_EQ(SendToA(message), Refusal::kGap);
  EXPECT_EQ(cluster_.replicator(0).floors().size(), 0u);
  message.to.Raise(finished, 5);
  EXPECT_EQ(SendToA(message), Refusal::kNone);
  EXPECT_EQ(cluster_.replicator(0).floors().recorded(), (VersionVector{{finished, 5}}));
}

TEST_F(ReplicatorTest, RejectsAnInvalidFloorRecord) {
  SyncMessage message = ValidMessage();
  Change(&message, [](KeyedVersion* entry) { entry->key = std::string(kFloorKeyPrefix) + "B"; });
  EXPECT_EQ(SendToA(message), Refusal::kInvalid);
}

TEST(AgedClusterTest, SessionsStayShortAfterTwelveLostDisks) {
  constexpr size_t kNodes = testing::AgingCluster::kNodes;
  testing::AgingCluster aging(ClockKind::kLogical);
  testing::Cluster& cluster = aging.cluster();
  for (size_t lost = 1; lost <= 12; ++lost) {
    aging.LoseDisk(lost % kNodes);
    const ReplicatorView& replicator = cluster.replicator(0);
    EXPECT_LT(replicator.floors().Shorten(replicator.version_vector()).size(),
              kNodes + ReplicatorOptions().floor_entries_min)
        << "after " << lost << " lost disks";
  }
  const VersionVector all = cluster.replicator(0).version_vector();
  const VersionVector session = cluster.replicator(0).floors().Shorten(all);
  EXPECT_EQ(all.size(), kNodes + 12);
  cluster.Stop(1);
  ASSERT_TRUE(cluster.Start(1).ok());
  for (testing::NodeIndex node = 0; node < kNodes; ++node)
    EXPECT_TRUE(Agree(cluster.replicator(node).floors().Expand(session), all)) << "at node " << node;
}

}  // namespace
}  // namespace lamppost::kv
