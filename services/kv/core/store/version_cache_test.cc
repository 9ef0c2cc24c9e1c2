#include "services/kv/core/store/version_cache.h"

#include <map>
#include <random>
#include <string>

#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"

namespace lamppost::kv {
namespace {

VersionSummary Cached(uint64_t counter, std::optional<Hash128> part = Hash128{1, 2}) {
  return {.counter = counter, .part = part.value_or(Hash128()), .is_tombstone = !part};
}

uint64_t CounterOf(const VersionCache& cache, const std::string& key) {
  const VersionSummary* found = cache.Find(key);
  return found == nullptr ? 0 : found->counter;
}

// The size of an entry whose key has one letter.
constexpr size_t kEntryBytes = sizeof(VersionSummary) + 1;

TEST(VersionCacheTest, HoldsTheLatestVersionOfAKey) {
  VersionCache cache;
  EXPECT_EQ(cache.Find("x"), nullptr);
  cache.Put("x", Cached(1));
  cache.Put("x", Cached(2, Hash128{3, 4}));
  ASSERT_NE(cache.Find("x"), nullptr);
  EXPECT_EQ(cache.Find("x")->counter, 2u);
  EXPECT_EQ(cache.Find("x")->part, (Hash128{3, 4}));
  cache.Put("x", Cached(3, std::nullopt));
  EXPECT_TRUE(cache.Find("x")->is_tombstone);
  EXPECT_EQ(cache.size(), 1u);
}

TEST(VersionCacheTest, EvictsTheOldGenerationWhenTheYoungGenerationIsFull) {
  VersionCache cache(/*bytes_max=*/2 * kEntryBytes);
  cache.Put("a", Cached(1));
  cache.Put("b", Cached(2));  // The young generation is full. {a, b} becomes the old one.
  cache.Put("c", Cached(3));
  EXPECT_EQ(CounterOf(cache, "a"), 1u);
  EXPECT_EQ(CounterOf(cache, "b"), 2u);
  cache.Put("a", Cached(4));  // {a, c} becomes the old generation, and b is dropped.
  EXPECT_EQ(CounterOf(cache, "a"), 4u);
  EXPECT_EQ(CounterOf(cache, "b"), 0u);
  EXPECT_EQ(CounterOf(cache, "c"), 3u);
  EXPECT_EQ(cache.size(), 2u);
}

TEST(VersionCacheTest, LimitsTheNumberOfShortKeys) {
  constexpr uint64_t kKeys = 3 * VersionCache::kEntriesMax;
  VersionCache cache;
  for (uint64_t i = 1; i <= kKeys; ++i) cache.Put(absl::StrCat(i), Cached(i));
  EXPECT_LE(cache.size(), 2 * VersionCache::kEntriesMax);
  EXPECT_EQ(CounterOf(cache, absl::StrCat(kKeys)), kKeys);
}

TEST(VersionCacheTest, CountsTheSizeOfKeysTowardsTheLimit) {
  VersionCache cache(/*bytes_max=*/10000);
  for (uint64_t i = 1; i <= 1000; ++i) cache.Put(absl::StrCat(std::string(1000, 'k'), i), Cached(i));
  EXPECT_LE(cache.size(), 20u);
  EXPECT_EQ(CounterOf(cache, std::string(1000, 'k') + "1000"), 1000u);
}

TEST(VersionCacheTest, AgreesWithAMapUnderRandomPuts) {
  std::mt19937_64 random(9);
  VersionCache cache(/*bytes_max=*/8 * kEntryBytes);
  std::map<std::string, uint64_t> latest;
  for (uint64_t counter = 1; counter <= 20000; ++counter) {
    const std::string key = absl::StrCat("k", random() % 30);
    cache.Put(key, Cached(counter));
    latest[key] = counter;
    ASSERT_LE(cache.size(), 16u);
    for (const auto& [known, expected] : latest) {
      const uint64_t found = CounterOf(cache, known);
      ASSERT_TRUE(found == 0 || found == expected) << known << " at " << counter;
    }
  }
}

TEST(VersionCacheTest, ErasesKeysFromBothGenerations) {
  VersionCache cache(/*bytes_max=*/2 * kEntryBytes);
  cache.Put("x", Cached(1));
  cache.Put("y", Cached(2));  // Both are now in the old generation.
  cache.Put("z", Cached(3));
  cache.Erase("x");
  cache.Erase("z");
  cache.Erase("unknown");
  EXPECT_EQ(cache.Find("x"), nullptr);
  EXPECT_EQ(cache.Find("z"), nullptr);
  EXPECT_EQ(CounterOf(cache, "y"), 2u);
}

}  // namespace
}  // namespace lamppost::kv
