#include "services/kv/core/replication/data_set.h"

#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "gtest/gtest.h"
#include "services/kv/core/testing/parts_fixture.h"

namespace lamppost::kv {
namespace {

using testing::kB;
using testing::TextEntry;

class DataSetTest : public testing::PartsTest {
 protected:
  // Merges entries of B with these counters. Returns the keys that lost.
  std::vector<std::string> Merge(const std::vector<std::pair<std::string, uint64_t>>& entries,
                                 SyncMessage message = SyncMessage()) {
    std::vector<KeyedVersion> versions;
    for (const auto& [key, counter] : entries) {
      versions.push_back(TextEntry(key, "from B"));
      versions.back().version.timestamp = {counter, kB};
    }
    message.entries = std::make_shared<std::vector<KeyedVersion>>(std::move(versions));
    std::vector<std::string> losers;
    const auto on_loss = [&](const std::string& key, const Version&, const Version&) {
      losers.push_back(key);
    };
    const auto others_may_know_more = [] { return false; };
    EXPECT_EQ(data_.Merge(message, others_may_know_more, on_loss), Refusal::kNone);
    Commit();
    return losers;
  }
  bool Has(const std::string& key) { return *data_.table()->HasValue(key, 0); }
};

TEST_F(DataSetTest, WriteRaisesTheVersionVectorToItsTimestamp) {
  const Version version = Write("x", "1").version;
  EXPECT_EQ(version.timestamp.origin, node_.me());
  EXPECT_TRUE(data_.version_vector().Covers(version.timestamp));
  EXPECT_TRUE(Has("x"));
}

TEST_F(DataSetTest, ReportsConcurrentVersionsThatLose) {
  Write("x", "1");
  EXPECT_EQ(Merge({{"x", 500}, {"y", 501}}), std::vector<std::string>{"x"});
  EXPECT_EQ((*data_.table()->Find("x"))->timestamp.origin, kB);
}

TEST_F(DataSetTest, EntriesArePartiallySyncedUntilTheVersionVectorCoversThem) {
  Merge({{"x", 500}});
  EXPECT_TRUE(data_.HasPartiallySynced());
  EXPECT_EQ(data_.PartiallySyncedOf("B"), (VersionVector{{kB, 500}}));
  data_.RaiseVersionVector({{kB, 500}});
  EXPECT_FALSE(data_.HasPartiallySynced());
}

// A key may have been deleted since, and its tombstone collected.
TEST_F(DataSetTest, SkipsEntriesThatTheVersionVectorCovers) {
  data_.RaiseVersionVector({{kB, 500}});
  Merge({{"x", 500}});
  EXPECT_FALSE(Has("x"));
}

TEST_F(DataSetTest, FullSyncDeletesCoveredKeysThatTheSenderLacks) {
  const Version covered = Write("covered", "1").version;
  Write("later", "1");
  Commit();
  SyncMessage message;
  message.full = KeyRange();
  message.to = {{node_.me(), covered.timestamp.counter}, {kB, 500}};
  message.gc_watermark = {{kB, 400}};
  Merge({{"sent", 450}}, message);
  EXPECT_FALSE(Has("covered"));
  EXPECT_TRUE(Has("later")) << "the sender may not know it yet";
  EXPECT_TRUE(Has("sent"));
  EXPECT_TRUE(data_.IsBehindGcWatermark())
      << "the version vector does not cover the sender's GC watermark yet";
}

TEST_F(DataSetTest, CollectsStableTombstonesAndRemembersTheirCounters) {
  Write("x", "1");
  const Timestamp deletion = Write("x", std::nullopt).version.timestamp;
  Commit();
  data_.CollectTombstones([&] { return deletion.counter - 1; });
  EXPECT_TRUE(data_.state().gc_watermark.empty());
  group_.now_ms += options_.heartbeat_ms;
  data_.CollectTombstones([&] { return deletion.counter; });
  EXPECT_TRUE(data_.state().gc_watermark.Covers(deletion));
  EXPECT_EQ(data_.state().tombstones, 0u);
}

TEST_F(DataSetTest, RemovedNodeCollectsNoTombstones) {
  const Timestamp deletion = Write("x", std::nullopt).version.timestamp;
  Commit();
  node_.BecomeRemoved();
  data_.CollectTombstones([&] { return deletion.counter; });
  EXPECT_EQ(data_.state().tombstones, 1u);
  EXPECT_TRUE(data_.state().gc_watermark.empty());
}

class FindExpiredTest : public DataSetTest {
 protected:
  using Keys = std::vector<std::string>;

  Keys FindAt(uint64_t now_ms, uint64_t horizon_unix_ms, uint64_t stable = UINT64_MAX) {
    group_.now_ms = now_ms;
    return data_.FindExpired(
        [&] {
          return Horizon{stable, horizon_unix_ms};
        },
        [](const std::string& node_id) { return node_id == "A"; });
  }
};

TEST_F(FindExpiredTest, WorksInBoundedSteps) {
  options_.expiries_max = 2;
  for (const char* key : {"a", "b", "c"}) Write(key, "1", /*ttl_ms=*/10);
  Commit();
  EXPECT_EQ(FindAt(0, 0), Keys{});
  EXPECT_EQ(FindAt(1000, 1000), (Keys{"a", "b"}));
  EXPECT_EQ(data_.NextTimeoutMs(), 0u);
  EXPECT_EQ(FindAt(1000, 1000), Keys{"c"});
  EXPECT_EQ(data_.NextTimeoutMs(), UINT64_MAX);
}

TEST_F(FindExpiredTest, FollowsThePaceOfWritesWhileThereAreSome) {
  for (int i = 0; i < 500; ++i) Write(std::to_string(i), "1", /*ttl_ms=*/10);
  Commit();
  data_.BeginGroup();
  const auto find_after_writes = [this](int writes) {
    for (int i = 0; i < writes; ++i) Write("other", "1");
    data_.BeginGroup();
    return FindAt(group_.now_ms, 1000).size();
  };
  const size_t after_one = find_after_writes(1);
  EXPECT_LT(after_one, 40u) << "a single write does not wait for a long sweep";
  EXPECT_GT(data_.NextTimeoutMs(), 0u);
  EXPECT_GT(find_after_writes(100), 100u) << "the sweep keeps up with many writes";
  group_.now_ms += 1000;
  EXPECT_EQ(find_after_writes(0), options_.expiries_max);
}

TEST_F(FindExpiredTest, SearchesAtIntervals) {
  Write("a", "1", /*ttl_ms=*/10);
  Commit();
  EXPECT_EQ(FindAt(1000, 1), Keys{});
  EXPECT_EQ(FindAt(1000 + options_.expiry_ms, 2), Keys{}) << "nothing can have expired, so it does not read";
  EXPECT_EQ(FindAt(1001 + options_.expiry_ms, 10), Keys{}) << "the next search is not due";
  EXPECT_EQ(FindAt(1000 + 2 * options_.expiry_ms, 10), Keys{"a"});
}

TEST_F(FindExpiredTest, FindsValuesThatExpireAfterASearchFoundNone) {
  EXPECT_EQ(FindAt(0, 0), Keys{});
  Write("a", "1", /*ttl_ms=*/10);
  Commit();
  EXPECT_EQ(FindAt(1000, 1000), Keys{"a"});
}

TEST_F(FindExpiredTest, WaitsUntilAllMembersHaveTheAmendmentsAndHavePassedTheExpiry) {
  Write("put", "1", /*ttl_ms=*/10);
  Proposal proposal;
  proposal.operations.emplace_back("amended", action::Increment{1, ChangeIfGiven(Expiry::After(10))});
  const auto never = [](const auto&) { return false; };
  const uint64_t counter = data_.Write(proposal, RequestTag(), 0, never, never)->result.version.counter;
  Commit();
  group_.unix_ms = 5000;
  EXPECT_EQ(FindAt(1000, 9, counter), Keys{});
  EXPECT_EQ(FindAt(2000, 10, counter - 1), Keys{"put"});
  EXPECT_EQ(FindAt(3000, 10, /*stable=*/0), Keys{"put"});
  EXPECT_EQ(FindAt(4000, 10, counter), (Keys{"amended", "put"}));
}

}  // namespace
}  // namespace lamppost::kv
