#include "services/kv/core/replication/full_sync.h"

#include <optional>
#include <set>
#include <string>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"
#include "services/common/error.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/testing/table_store.h"

namespace lamppost::kv {
namespace {

Version At(uint64_t counter, std::optional<std::string> text) {
  Version version;
  version.timestamp = {counter, {"A", 1}};
  if (text) version.value = Value{Value::Kind::kText, *std::move(text)};
  return version;
}

class FullSyncTest : public ::testing::Test {
 protected:
  void Put(const std::string& key, const Version& version) {
    store_.Stage(key, version);
    store_.Commit();
  }

  // Returns all chunks. Checks that each one begins where the previous one ended.
  std::vector<FullSync::Chunk> All(FullSync* walk, uint64_t bytes_max, std::string start = "") {
    std::vector<FullSync::Chunk> chunks;
    do {
      absl::StatusOr<FullSync::Chunk> chunk = walk->Next(bytes_max);
      EXPECT_TRUE(chunk.ok());
      if (!chunk.ok()) break;
      EXPECT_EQ(chunk->range.start, start);
      start = chunk->range.end;
      EXPECT_EQ(start.empty(), chunk->last);
      for (const KeyedVersion& entry : chunk->entries) {
        EXPECT_GE(entry.key, chunk->range.start);
        if (!chunk->last) EXPECT_LT(entry.key, chunk->range.end);
      }
      chunks.push_back(*std::move(chunk));
    } while (!chunks.back().last);
    return chunks;
  }

  testing::TableStore store_;
};

TEST_F(FullSyncTest, ReturnsASingleEmptyChunkForAnEmptyStore) {
  FullSync walk(store_.storage.Snapshot(), "", FullSync::kAllBuckets);
  const auto chunks = All(&walk, 1);
  ASSERT_EQ(chunks.size(), 1u);
  EXPECT_TRUE(chunks[0].entries.empty());
}

TEST_F(FullSyncTest, SendsAllVersionsAndTombstonesInKeyOrder) {
  Put("b", At(2, "two"));
  Put("a", At(9, "nine"));
  Put("c", At(1, std::nullopt));
  FullSync walk(store_.storage.Snapshot(), "", FullSync::kAllBuckets);
  Put("later", At(10, "ten"));
  const auto chunks = All(&walk, 1);
  ASSERT_EQ(chunks.size(), 3u);
  EXPECT_EQ(chunks[0].entries[0].key, "a");
  EXPECT_EQ(chunks[1].entries[0].key, "b");
  EXPECT_TRUE(chunks[2].entries[0].version.IsTombstone());
}

TEST_F(FullSyncTest, StartsAtTheGivenKey) {
  Put("a", At(1, "one"));
  Put("b", At(2, "two"));
  Put("c", At(3, "three"));
  FullSync walk(store_.storage.Snapshot(), "b", FullSync::kAllBuckets);
  const auto chunks = All(&walk, 1000, "b");
  ASSERT_EQ(chunks.size(), 1u);
  EXPECT_EQ(chunks[0].entries.size(), 2u);
}

TEST_F(FullSyncTest, SendsOnlyTheRequestedBucketsAndComputesTheirHash) {
  ContentHash hash;
  for (int i = 0; i < 500; ++i) {
    const std::string key = absl::StrCat("k", i);
    Put(key, At(i + 1, "v"));
    hash.Add(key, *ContentHash::PartOf(key, At(i + 1, "v")));
  }
  const uint64_t buckets = uint64_t{1} << 3 | uint64_t{1} << 63;
  FullSync walk(store_.storage.Snapshot(), "", buckets);
  std::set<int> sent_buckets;
  for (const FullSync::Chunk& chunk : All(&walk, 20)) {
    for (const KeyedVersion& entry : chunk.entries) sent_buckets.insert(ContentHash::BucketOf(entry.key));
  }
  EXPECT_EQ(sent_buckets, (std::set<int>{3, 63}));
  EXPECT_TRUE(walk.Verify(hash).ok());
}

// A group must stay short, even if a repair has to skip many keys of other buckets.
TEST_F(FullSyncTest, LimitsTheNumberOfKeysVisitedPerChunk) {
  for (size_t i = 0; i < FullSync::kKeysMax + 10; ++i)
    store_.Stage(absl::StrCat("k", 1000000 + i), At(i + 1, "v"));
  store_.Commit();
  FullSync walk(store_.storage.Snapshot(), "", 0);
  EXPECT_EQ(All(&walk, 1u << 30).size(), 2u);
}

TEST_F(FullSyncTest, ReturnsDataLossForADamagedVersion) {
  WriteBatch batch;
  batch.Put(Space::kData, "x", "no version");
  ASSERT_TRUE(store_.storage.Commit(batch, Durability::kSync).ok());
  FullSync walk(store_.storage.Snapshot(), "", FullSync::kAllBuckets);
  EXPECT_EQ(walk.Next(1).status().code(), absl::StatusCode::kDataLoss);
}

class FullSyncVerifyTest : public ::testing::Test {
 protected:
  FullSyncVerifyTest() {
    for (int i = 0; i < 100; ++i) {
      Version version;
      version.timestamp = {static_cast<uint64_t>(i + 1), {"A", 1}};
      if (i % 10 != 0) version.value = Value{Value::Kind::kText, "value"};
      store_.Stage(absl::StrCat("key", i), version);
    }
    store_.Commit();
  }
  void Commit(const WriteBatch& batch) { ASSERT_TRUE(store_.storage.Commit(batch, Durability::kSync).ok()); }
  void Replace(const std::string& key, const std::string& record) {
    WriteBatch batch;
    batch.Put(Space::kData, key, record);
    Commit(batch);
  }
  absl::Status Check() {
    FullSync all(store_.storage.Snapshot(), "", FullSync::kAllBuckets);
    while (true) {
      const absl::StatusOr<FullSync::Chunk> chunk = all.Next(100);
      if (!chunk.ok()) return chunk.status();
      if (chunk->last) return all.Verify(store_.state.hash);
    }
  }
  static std::string DamageOf(const std::string& key) {
    return absl::StrCat("in bucket ", ContentHash::BucketOf(key), " of the content hash");
  }

  testing::TableStore store_;
};

TEST_F(FullSyncVerifyTest, FindsNoErrorInIntactData) {
  EXPECT_TRUE(Check().ok());
}

TEST_F(FullSyncVerifyTest, ReportsTheBucketOfAChangedValue) {
  Version version;
  version.timestamp = {2, {"A", 1}};
  version.value = Value{Value::Kind::kText, "valuf"};
  Replace("key1", RecordEncoder(&store_.state.dictionary).Encode(version, Arrival()));
  EXPECT_TRUE(absl::EndsWith(Check().message(), DamageOf("key1")));
}

TEST_F(FullSyncVerifyTest, ReportsTheBucketOfAMissingKey) {
  WriteBatch batch;
  batch.Remove(Space::kData, "key2");
  Commit(batch);
  EXPECT_TRUE(absl::EndsWith(Check().message(), DamageOf("key2")));
}

TEST_F(FullSyncVerifyTest, ReturnsDataCorruptForAnUnreadableRecord) {
  Replace("key3", "\x77");
  EXPECT_EQ(ErrorReason(Check()), "DATA_CORRUPT");
}

}  // namespace
}  // namespace lamppost::kv
