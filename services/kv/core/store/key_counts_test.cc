#include "services/kv/core/store/key_counts.h"

#include <gtest/gtest.h>

#include <string>

#include "services/storage/testing/memory_storage.h"

namespace lamppost::kv {
namespace {

class KeyCountsTest : public ::testing::Test {
 protected:
  void Add(const std::string& key, uint64_t expires_unix_ms) {
    WriteBatch batch;
    if (expires_unix_ms != 0) batch.Put(Space::kExpiries, EncodeExpiryKey(writer_, expires_unix_ms, key), "");
    counts_.Add({key, writer_, expires_unix_ms, /*extension_ms=*/0, LiveBytesOf(key.size(), 0)}, 1);
    counts_.WriteTo(&batch);
    ASSERT_TRUE(store_.Commit(batch, Durability::kSync).ok());
  }

  int64_t StoredKeysAt(uint64_t unix_ms) {
    KeyCounts counts = KeyCounts::Read(store_).value();
    EXPECT_TRUE(counts.MoveTo(store_, unix_ms, SIZE_MAX).value());
    return counts.Of(0).keys;
  }

  const std::string writer_ = "A";
  MemoryStorage store_;
  KeyCounts counts_;
};

TEST_F(KeyCountsTest, CountsEachDatabaseWithoutThePortsOwnKeys) {
  for (const char* key : {"a", "@db0/%FF", "@db3/a", "@db03/a", kScriptsKey}) Add(key, 0);
  EXPECT_EQ(counts_.Of(0).keys, 3);
  EXPECT_EQ(counts_.Of(3).keys, 1);
}

TEST_F(KeyCountsTest, ContinuesWithinOneMillisecond) {
  for (const char* key : {"a", "b", "c"}) Add(key, 100);
  EXPECT_FALSE(counts_.MoveTo(store_, 100, /*visits_max=*/2).value());
  Add("aa", 100);
  Add("d", 100);
  EXPECT_EQ(counts_.Of(0).keys, 2);
  EXPECT_EQ(StoredKeysAt(100), 0);
}

// Entries of the conflict ledger expire, too, so the expiry index also contains system keys.
TEST_F(KeyCountsTest, ContinuesBehindSystemRecords) {
  WriteBatch batch;
  for (const char name : {'a', 'b', 'c'})
    batch.Put(Space::kExpiries, EncodeExpiryKey(writer_, 50, std::string{'\0', name}), "");
  ASSERT_TRUE(store_.Commit(batch, Durability::kSync).ok());
  Add("key", 100);
  EXPECT_FALSE(counts_.MoveTo(store_, 100, /*visits_max=*/2).value());
  EXPECT_TRUE(counts_.MoveTo(store_, 100, /*visits_max=*/2).value());
  EXPECT_EQ(counts_.Of(0).keys, 0);
}

TEST_F(KeyCountsTest, FollowsAWallClockThatFalls) {
  Add("early", 100);
  ASSERT_TRUE(counts_.MoveTo(store_, 1'000'000, SIZE_MAX).value());
  Add("late", 200);
  EXPECT_EQ(StoredKeysAt(200), 0);
  EXPECT_EQ(StoredKeysAt(199), 1);
  EXPECT_EQ(StoredKeysAt(99), 2);
}

}  // namespace
}  // namespace lamppost::kv
