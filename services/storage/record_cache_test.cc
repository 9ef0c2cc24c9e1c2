#include "services/storage/record_cache.h"

#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"

namespace lamppost::kv {
namespace {

class RecordCacheTest : public ::testing::Test {
 protected:
  static constexpr uint64_t kBytesMax = 100'000;

  static WriteBatch PutOf(const std::string& key, const std::string& value) {
    WriteBatch batch;
    batch.Put(Space::kData, key, value);
    return batch;
  }
  void Commit(const WriteBatch& batch) {
    cache_.BeginCommit(batch);
    cache_.EndCommit(batch);
  }
  std::optional<std::string> Find(const std::string& key) {
    return cache_.Find(Space::kData, key, cache_.moment());
  }

  RecordCache cache_{kBytesMax};
};

TEST_F(RecordCacheTest, FollowsTheCommits) {
  for (const size_t bytes : {10, 1000, 10, 11}) {
    Commit(PutOf("key", std::string(bytes, 'v')));
    EXPECT_EQ(Find("key"), std::string(bytes, 'v'));
  }
  EXPECT_EQ(cache_.Find(Space::kIndex, "key", cache_.moment()), std::nullopt);
  WriteBatch removal;
  removal.Remove(Space::kData, "key");
  WriteBatch cold = PutOf("key", "new");
  cold.MarkCold();
  for (const WriteBatch& batch : {removal, cold, PutOf("key", ""), PutOf("key", std::string(70'000, 'v'))}) {
    Commit(PutOf("key", "old"));
    Commit(batch);
    EXPECT_EQ(Find("key"), std::nullopt);
  }
}

TEST_F(RecordCacheTest, ShowsNeitherValueDuringACommitNorTheNewOneToAnEarlierReader) {
  Commit(PutOf("key", "old"));
  const uint64_t earlier = cache_.moment();
  cache_.BeginCommit(PutOf("key", "new"));
  EXPECT_EQ(Find("key"), std::nullopt);
  cache_.EndCommit(PutOf("key", "new"));
  EXPECT_EQ(cache_.Find(Space::kData, "key", earlier), std::nullopt);
  cache_.Fill(Space::kData, "key", "old", earlier);
  EXPECT_EQ(Find("key"), "new");
}

TEST_F(RecordCacheTest, KeepsUsedValuesWithinItsLimit) {
  cache_.Fill(Space::kData, "hot", "value", cache_.moment());
  int misses = 0;
  for (int i = 0; i < 10'000; ++i) {
    Commit(PutOf(absl::StrCat(i), std::string(100, 'v')));
    ASSERT_LE(cache_.usage().bytes, kBytesMax);
    if (Find("hot")) continue;
    ++misses;
    cache_.Fill(Space::kData, "hot", "value", cache_.moment());
  }
  EXPECT_GT(cache_.usage().bytes, kBytesMax / 2);
  EXPECT_LT(misses, 10);
}

}  // namespace
}  // namespace lamppost::kv
