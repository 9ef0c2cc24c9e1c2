#include "services/kv/core/replication/merger.h"

#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "gtest/gtest.h"
#include "services/kv/core/testing/parts_fixture.h"

namespace lamppost::kv {
namespace {

using testing::kB;
using testing::TextEntry;

class MergerTest : public testing::PartsTest {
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
    EXPECT_EQ(merger_.Merge(message, others_may_know_more, on_loss), Refusal::kNone);
    Commit();
    return losers;
  }
  bool Has(const std::string& key) { return *data_.table()->HasValue(key, 0); }
};

TEST_F(MergerTest, ReportsConcurrentVersionsThatLose) {
  Write("x", "1");
  EXPECT_EQ(Merge({{"x", 500}, {"y", 501}}), std::vector<std::string>{"x"});
  EXPECT_EQ((*data_.table()->Find("x"))->timestamp.origin, kB);
}

TEST_F(MergerTest, EntriesArePartiallySyncedUntilTheVersionVectorCoversThem) {
  Merge({{"x", 500}});
  EXPECT_TRUE(data_.HasPartiallySynced());
  EXPECT_EQ(data_.PartiallySyncedOf("B"), (VersionVector{{kB, 500}}));
  data_.RaiseVersionVector({{kB, 500}});
  EXPECT_FALSE(data_.HasPartiallySynced());
}

// A key may have been deleted since, and its tombstone collected.
TEST_F(MergerTest, SkipsEntriesThatTheVersionVectorCovers) {
  data_.RaiseVersionVector({{kB, 500}});
  Merge({{"x", 500}});
  EXPECT_FALSE(Has("x"));
}

TEST_F(MergerTest, FullSyncDeletesCoveredKeysThatTheSenderLacks) {
  const Version covered = Write("covered", "1").version;
  Write("later", "1");
  Commit();
  SyncMessage message;
  message.full = KeyRange();
  message.to = {{node_.me(), covered.timestamp.counter}, {kB, 500}};
  message.gc_watermark = {{kB, 400}};
  message.key_gc_watermark = {{kB, 300}};
  Merge({{"sent", 450}}, message);
  EXPECT_FALSE(Has("covered"));
  EXPECT_TRUE(Has("later")) << "the sender may not know it yet";
  EXPECT_TRUE(Has("sent"));
  EXPECT_TRUE(data_.IsBehindGcWatermark())
      << "the version vector does not cover the sender's GC watermark yet";
  EXPECT_EQ(data_.state().key_gc_watermark, message.key_gc_watermark) << "a watch from 350 on can resume";
}

}  // namespace
}  // namespace lamppost::kv
