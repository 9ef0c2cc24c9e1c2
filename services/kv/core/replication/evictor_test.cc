#include "services/kv/core/replication/evictor.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <map>
#include <optional>
#include <string>
#include <utility>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/kv/core/store/tombstones.h"
#include "services/kv/core/testing/operations.h"
#include "services/kv/core/testing/replicator_fixture.h"
#include "services/kv/core/value/databases.h"

namespace lamppost::kv {
namespace {

// Only A has a limit, once a test gives it one. All keys have four bytes, and all values 32.
class EvictorTest : public testing::ReplicatorTest {
 protected:
  static constexpr testing::NodeIndex kA = 0, kB = 1;
  static constexpr uint64_t kKeyBytes = LiveBytesOf(4, 32);
  static constexpr uint64_t kHourMs = 3'600'000;

  explicit EvictorTest(EvictionPolicy policy = EvictionPolicy::kAllKeysLru)
      : ReplicatorTest({.wall_ms = 1'000'000}), policy_(policy) {}

  absl::Status Write(testing::NodeIndex node, std::string key, Action action) {
    Proposal proposal;
    proposal.operations.emplace_back(std::move(key), std::move(action));
    cluster_.Advance(1);
    cluster_.Run(node, [&](Replicator* replicator) { replicator->Propose(proposal); });
    return recorder_.last_reply.status();
  }
  absl::Status Put(std::string key, Expiry expiry = {}) {
    return Write(kA, std::move(key), testing::PutText(std::string(32, 'v'), expiry));
  }
  void Fill(char prefix, int count, Expiry expiry = {}) {
    for (int i = 0; i < count; ++i) ASSERT_TRUE(Put(KeyOf(prefix, i), expiry).ok());
  }
  // Writes keys that have expired by the next group. They come first in the store.
  void PutExpired(size_t count) {
    Proposal proposal;
    for (size_t i = 0; i < count; ++i)
      proposal.operations.emplace_back(absl::StrCat("_", i), testing::PutText("v", Expiry::After(1)));
    cluster_.Run(kA, [&](Replicator* replicator) { replicator->Propose(proposal); });
    ASSERT_TRUE(recorder_.last_reply.ok());
    cluster_.Advance(1);
  }
  static action::ChangeFields Fields(int count, std::optional<Value> value = Value{Value::Kind::kText, "v"}) {
    MapChange change;
    for (int i = 0; i < count; ++i) change.fields.push_back({KeyOf('f', i), value});
    return {change};
  }
  static std::string KeyOf(char prefix, int number) {
    return absl::StrCat(std::string(1, prefix), 100 + number);
  }
  void RestartA(uint64_t limit_bytes) {
    cluster_.Stop(kA);
    cluster_.SetEviction(kA, {.policy = policy_, .live_bytes_max = limit_bytes, .visits_max = 20});
    ASSERT_TRUE(cluster_.Start(kA).ok());
  }
  void LimitA(uint64_t bytes) {
    RestartA(bytes);
    Settle();
    EXPECT_EQ(testing::Audit(cluster_.disk(kA)), "");
  }
  // Limits A's data and stops B. A then has to keep its expired values, dead elements and tombstones for B.
  void LimitAWithoutB(uint64_t bytes) {
    LimitA(bytes);
    cluster_.Crash(kB, testing::Notice::kAtOnce);
  }
  uint64_t LiveBytesAfter(uint64_t ms) {
    cluster_.Advance(ms);
    cluster_.RunUntilIdle(kA);
    EXPECT_EQ(testing::Audit(cluster_.disk(kA)), "");
    return cluster_.replicator(kA).evictor().live_bytes();
  }
  std::map<std::string, std::string> ValuesAt(testing::NodeIndex node) const {
    std::map<std::string, std::string> values;
    for (const auto& [key, version] : testing::Dump(cluster_.disk(node), testing::Tombstones::kLeftOut)) {
      if (IsClientKey(key)) values[key] = version.value->bytes;
    }
    return values;
  }
  // Returns the number of keys at A by their first letter.
  using Counts = std::map<char, int>;
  Counts Count() const {
    Counts counts;
    for (const auto& [key, value] : ValuesAt(kA)) ++counts[key[0]];
    return counts;
  }

  const EvictionPolicy policy_;
};

TEST_F(EvictorTest, APolicyWithoutALimitEvictsNothing) {
  LimitA(0);
  Fill('k', 5);
  Settle();
  EXPECT_EQ(Count(), (Counts{{'k', 5}}));
  EXPECT_EQ(cluster_.replicator(kA).evictor().recent_reads(), nullptr);
}

// The popular keys come first in the store, and are the oldest.
TEST_F(EvictorTest, SparesTheKeysThatClientsRead) {
  Fill('a', 100);
  Fill('b', 100);
  RestartA(160 * kKeyBytes);
  for (int i = 0; i < 100; ++i)
    cluster_.replicator(kA).evictor().recent_reads()->Note(HashOfKey(KeyOf('a', i)), 2'000'000);
  Settle();
  EXPECT_GE(Count()['a'], 97) << "a few keys share their slots";
  EXPECT_EQ(ValuesAt(kA).size(), 160u);
  EXPECT_EQ(cluster_.replicator(kA).evictor().evicted_keys(), 40u);
}

TEST_F(EvictorTest, ALargeCollectionMakesRoomBeforeItsElementsAreSwept) {
  ASSERT_TRUE(Write(kA, "hash", Fields(100)).ok());
  Fill('k', 50);
  LimitA(60 * kKeyBytes);
  EXPECT_EQ(Count(), (Counts{{'k', 50}}));
}

TEST_F(EvictorTest, KeepsFewTombstonesForAnAbsentMemberAlthoughTheDiskHasRoom) {
  LimitAWithoutB(10 * kKeyBytes);
  const ReplicatorView& a = cluster_.replicator(kA);
  for (int round = 0; a.data_state().tombstones <= TombstoneCollector::kCrowdingTombstonesMin; ++round) {
    EXPECT_FALSE(a.peers()[0].is_given_up());
    Proposal proposal;
    for (int i = 0; i < 500; ++i)
      proposal.operations.emplace_back(absl::StrCat(round, "/", i), testing::PutText("v"));
    cluster_.Run(kA, [&](Replicator* replicator) { replicator->Propose(proposal); });
    cluster_.Advance(a.options().absence_ms);
    cluster_.RunUntilIdle(kA);
  }
  cluster_.Advance(a.options().absence_ms);
  cluster_.RunUntilIdle(kA);
  EXPECT_EQ(a.data_state().tombstones, 0u);
}

TEST_F(EvictorTest, KeepsExpiredValuesForAnAbsentMemberUntilTheyCrowdTheWalk) {
  LimitAWithoutB(10 * kKeyBytes);
  PutExpired(2 * TombstoneCollector::kCrowdingTombstonesMin);
  const ReplicatorView& a = cluster_.replicator(kA);
  Fill('k', 10);
  for (uint64_t ms = 0; ms < 2 * a.options().absence_ms; ms += 1000)
    EXPECT_EQ(LiveBytesAfter(1000), 10 * kKeyBytes);
  EXPECT_FALSE(a.peers()[0].is_given_up());
  Fill('m', 1);
  EXPECT_EQ(LiveBytesAfter(1), 10 * kKeyBytes);
  EXPECT_TRUE(a.peers()[0].is_given_up());
}

TEST_F(EvictorTest, NeverTakesTheRecordsOfTheRedisPort) {
  ASSERT_TRUE(Put(kScriptsKey).ok());
  Fill('k', 3);
  LimitA(2);
  EXPECT_EQ(Count(), (Counts{{'@', 1}}));
}

TEST_F(EvictorTest, BothNodesAnnounceAnEviction) {
  Fill('k', 1);
  LimitA(kKeyBytes);
  for (const auto node : {kA, kB})
    cluster_.Run(node, [](Replicator* replicator) { replicator->control()->SetKeyEvents(true); });
  Fill('m', 1);
  Settle();
  const testing::Recorder::KeyEvents::value_type eviction = {"k100", KeyEvent::Kind::kEvicted};
  EXPECT_EQ(std::ranges::count(recorder_.key_events, eviction), 2);
}

TEST_F(EvictorTest, AConcurrentPutSurvivesALaterEviction) {
  Fill('k', 2);
  LimitA(2 * kKeyBytes);
  ASSERT_TRUE(Write(kB, "k100", testing::PutText("new")).ok());
  for (int i = 0; i < 20; ++i) ASSERT_TRUE(Put("late").ok());
  ASSERT_FALSE(ValuesAt(kA).contains("k100"));
  for (const char* key : {"k101", "late"}) ASSERT_TRUE(Write(kA, key, action::Delete()).ok());
  Settle();
  for (const auto node : {kA, kB}) {
    EXPECT_EQ(ValuesAt(node), (std::map<std::string, std::string>{{"k100", "new"}}));
    EXPECT_EQ(cluster_.replicator(node).ledger().size(), 0u);
  }
}

TEST_F(EvictorTest, AnUnconfirmedEvictionIsUndone) {
  Fill('k', 5);
  LimitA(5 * kKeyBytes);
  cluster_.Run(kA, [](Replicator* replicator) { replicator->pair()->LogUndoableWrites(true); });
  Fill('m', 3);
  cluster_.RunUntilIdle(kA);
  cluster_.Run(kA, [](Replicator* replicator) { EXPECT_EQ(replicator->pair()->Undo(0).value_or(0), 3u); });
  EXPECT_EQ(Count(), (Counts{{'k', 5}, {'m', 3}}));
  EXPECT_EQ(testing::Audit(cluster_.disk(kA)), "");
}

class VolatileTtlTest : public EvictorTest {
 protected:
  VolatileTtlTest() : EvictorTest(EvictionPolicy::kVolatileTtl) {}
};

TEST_F(VolatileTtlTest, TakesTheKeysThatExpireFirst) {
  Fill('a', 30, Expiry::After(2 * kHourMs));
  Fill('b', 30, Expiry::After(kHourMs));
  Fill('c', 30);
  LimitA(70 * kKeyBytes);
  EXPECT_EQ(Count(), (Counts{{'a', 30}, {'b', 10}, {'c', 30}}));
}

TEST_F(VolatileTtlTest, RejectsNewDataUntilAKeyCanGo) {
  Fill('a', 3);
  Fill('b', 3, Expiry::After(kHourMs));
  LimitA(2 * kKeyBytes);
  EXPECT_EQ(Count(), (Counts{{'a', 3}}));
  EXPECT_EQ(ErrorReason(Put("more")), "MAXMEMORY_REACHED");
  EXPECT_TRUE(Write(kA, "a100", action::Expire{{Expiry::After(kHourMs)}}).ok());
  EXPECT_TRUE(Put("more").ok());
  EXPECT_EQ(Count(), (Counts{{'a', 2}, {'m', 1}}));
}

class NoEvictionTest : public EvictorTest {
 protected:
  NoEvictionTest() : EvictorTest(EvictionPolicy::kNoEviction) {}
};

TEST_F(NoEvictionTest, RejectsNewDataUntilAKeyIsDeleted) {
  LimitA(2 * kKeyBytes);
  Fill('k', 3, Expiry::After(kHourMs));
  EXPECT_EQ(ErrorReason(Put("more")), "MAXMEMORY_REACHED");
  EXPECT_TRUE(Write(kA, "k100", action::Delete()).ok());
  EXPECT_TRUE(Put("more").ok());
  EXPECT_EQ(cluster_.replicator(kA).evictor().recent_reads(), nullptr);
}

TEST_F(NoEvictionTest, AKeyMakesRoomInTheMillisecondOfItsExpiry) {
  LimitAWithoutB(kKeyBytes);
  Fill('k', 1);
  ASSERT_TRUE(Put("soon", Expiry::After(2)).ok());
  EXPECT_EQ(ErrorReason(Put("more")), "MAXMEMORY_REACHED");
  EXPECT_TRUE(Put("more").ok());
}

TEST_F(NoEvictionTest, EachWriteOfAGroupSeesTheSizeAfterTheEarlierOnes) {
  LimitAWithoutB(kKeyBytes);
  ASSERT_TRUE(Put("soon", Expiry::After(1)).ok());
  cluster_.Advance(1);
  const Action put = testing::PutText(std::string(32, 'v'));
  const std::pair<const char*, Action> writes[] = {{"k100", put}, {"hash", Fields(3)},
                                                   {"k101", put}, {"hash", action::Delete()},
                                                   {"k102", put}, {"k103", put}};
  cluster_.Run(kA, [&](Replicator* replicator) {
    for (const auto& [key, action] : writes) {
      Proposal proposal;
      proposal.operations.emplace_back(key, action);
      replicator->Propose(proposal);
    }
  });
  const std::map<std::string, std::string> values = ValuesAt(kA);
  EXPECT_TRUE(values.contains("k100") && values.contains("k102"));
  EXPECT_EQ(Count()['k'], 2);
}

TEST_F(NoEvictionTest, ExpiredValuesStayForAnAbsentMemberButDoNotCount) {
  constexpr uint64_t kHashBytes = LiveBytesOf(4, 0) + 20 * LiveBytesOf(8, 1);
  LimitAWithoutB(100 * kKeyBytes);
  ASSERT_TRUE(Put("text", Expiry::After(1000)).ok());
  ASSERT_TRUE(Write(kA, "hash", Fields(10)).ok());
  ASSERT_TRUE(Write(kA, "hash", action::Expire{{Expiry::After(2000)}}).ok());
  ASSERT_TRUE(Write(kA, "hash", Fields(20)).ok());
  EXPECT_EQ(LiveBytesAfter(0), kKeyBytes + kHashBytes);
  EXPECT_EQ(LiveBytesAfter(1500), kHashBytes);
  EXPECT_EQ(LiveBytesAfter(1000), 0u);
  RestartA(100 * kKeyBytes);
  EXPECT_EQ(LiveBytesAfter(0), 0u);
  EXPECT_EQ(Count(), (Counts{{'h', 1}, {'t', 1}}));
  cluster_.SetWallOffset(kA, -2500);
  EXPECT_EQ(LiveBytesAfter(0), kKeyBytes + kHashBytes);
}

TEST_F(NoEvictionTest, AnExtendedValueCountsWithItsLatestSizeUntilItsLatestExpiry) {
  LimitAWithoutB(100 * kKeyBytes);
  ASSERT_TRUE(Write(kA, "text", testing::PutText("short", Expiry::After(1000))).ok());
  ASSERT_TRUE(Put("text", Expiry::After(3000)).ok());
  EXPECT_EQ(LiveBytesAfter(2000), kKeyBytes);
  EXPECT_EQ(LiveBytesAfter(2000), 0u);
}

TEST_F(NoEvictionTest, EndedCollectionsAndTheRecordsOfTheRedisPortDoNotCount) {
  LimitAWithoutB(100 * kKeyBytes);
  for (const char* key : {"deleted", "emptied", "text", kScriptsKey})
    ASSERT_TRUE(Write(kA, key, Fields(10)).ok());
  ASSERT_TRUE(Write(kA, "deleted", action::Delete()).ok());
  ASSERT_TRUE(Write(kA, "emptied", Fields(10, std::nullopt)).ok());
  ASSERT_TRUE(Put("text").ok());
  EXPECT_EQ(LiveBytesAfter(0), kKeyBytes);
}

class EachPolicyTest : public EvictorTest, public ::testing::WithParamInterface<EvictionPolicy> {
 protected:
  EachPolicyTest() : EvictorTest(GetParam()) {}
};
INSTANTIATE_TEST_SUITE_P(, EachPolicyTest,
                         ::testing::Values(EvictionPolicy::kNoEviction, EvictionPolicy::kVolatileLru,
                                           EvictionPolicy::kAllKeysLru, EvictionPolicy::kVolatileTtl));

// More keys expire than one group can subtract from the live data.
TEST_P(EachPolicyTest, ManyKeysThatExpireAtOnceCostNoKeyAndNoWrite) {
  constexpr int kExpired = 50'000;
  LimitAWithoutB(10 * kKeyBytes);
  Fill('k', 5, Expiry::After(kHourMs));
  PutExpired(kExpired);
  Fill('m', 5, Expiry::After(kHourMs));
  cluster_.RunUntilIdle(kA);
  EXPECT_EQ(cluster_.replicator(kA).evictor().live_bytes(), 10 * kKeyBytes);
  EXPECT_EQ(Count(), (Counts{{'_', kExpired}, {'k', 5}, {'m', 5}}));
}

TEST_P(EachPolicyTest, NoExpiredValueIsEvicted) {
  LimitAWithoutB(10 * kKeyBytes);
  PutExpired(100);
  Fill('k', 11, Expiry::After(kHourMs));
  const int keys = GetParam() == EvictionPolicy::kNoEviction ? 11 : 10;
  EXPECT_EQ(LiveBytesAfter(1), keys * kKeyBytes);
  EXPECT_EQ(Count(), (Counts{{'_', 100}, {'k', keys}}));
}

}  // namespace
}  // namespace lamppost::kv
