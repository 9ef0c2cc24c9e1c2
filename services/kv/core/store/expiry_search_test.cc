#include "services/kv/core/store/expiry_search.h"

#include <set>
#include <string>

#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"
#include "services/kv/core/testing/table_store.h"

namespace lamppost::kv {
namespace {

// These tests leave handled entries in the index, to simulate the deletion markers that RocksDB has to skip.
class ExpirySearchTest : public ::testing::Test {
 protected:
  void Store(const std::string& node_id, uint64_t expires_unix_ms, const std::string& key) {
    store_.Tamper(Space::kExpiries, EncodeExpiryKey(node_id, expires_unix_ms, key), "");
  }
  void Add(const std::string& node_id, uint64_t expires_unix_ms, const std::string& key) {
    Store(node_id, expires_unix_ms, key);
    search_.Note(node_id, expires_unix_ms);
  }
  // Returns the visited keys without separators, and counts the entries that were read in read_.
  std::string Sweep(uint64_t until_unix_ms, size_t visits_max = 1000) {
    std::string keys;
    read_ = 0;
    const testing::CountingReader reader(&store_.storage, Space::kExpiries, &read_);
    const auto is_responsible = [this](const std::string& node_id) { return responsible_.contains(node_id); };
    for (const ExpiryKey& entry : search_.Sweep(reader, until_unix_ms, visits_max, is_responsible)) {
      keys += entry.key;
      if (postponed_.contains(entry.key)) search_.Note(entry.node_id, entry.expires_unix_ms);
    }
    return keys;
  }

  testing::TableStore store_;
  ExpirySearch search_;
  std::set<std::string> responsible_ = {"A", "B"};
  std::set<std::string> postponed_;
  size_t read_ = 0;
};

TEST_F(ExpirySearchTest, VisitsDueEntriesOfTheWritersItIsResponsibleFor) {
  Add("A", 20, "b");
  Add("A", 10, "a");
  Add("A", 21, "c");
  Add("AB", 5, "x");
  Add("B", 5, "d");
  EXPECT_EQ(Sweep(20), "abd");
  EXPECT_EQ(search_.FirstExpiryUnixMs("A"), 21u);
  responsible_.insert("AB");
  EXPECT_EQ(Sweep(21), "cx");
}

TEST_F(ExpirySearchTest, DoesNotReadBelowItsPosition) {
  for (uint64_t now_ms = 1; now_ms <= 500; ++now_ms) {
    for (const char* key : {"a", "b", "c"}) Add("A", now_ms + 10, key);
    ASSERT_EQ(Sweep(now_ms), now_ms > 10 ? "abc" : "");
    ASSERT_LE(read_, 4u) << "at " << now_ms;
  }
}

TEST_F(ExpirySearchTest, DoesNotReadWhileNothingIsDue) {
  Add("A", 100, "a");
  EXPECT_EQ(Sweep(99), "");
  EXPECT_EQ(read_, 0u);
  EXPECT_EQ(Sweep(100), "a");
  for (const uint64_t now_ms : {101, 1'000'000, 2'000'000}) {
    EXPECT_EQ(Sweep(now_ms), "");
    EXPECT_EQ(read_, 0u);
  }
  EXPECT_EQ(search_.FirstExpiryUnixMs("A"), UINT64_MAX);
}

TEST_F(ExpirySearchTest, FindsAnEntryFarBehindThePreviousOne) {
  Add("A", 100, "a");
  Add("A", 5'000'000, "b");
  EXPECT_EQ(Sweep(100), "a");
  EXPECT_LE(search_.FirstExpiryUnixMs("A"), 5'000'000u);
  EXPECT_EQ(Sweep(4'999'999), "");
  EXPECT_EQ(Sweep(5'000'000), "b");
}

TEST_F(ExpirySearchTest, FindsTheEntriesOfAnEarlierProcessAndSkipsDamagedOnes) {
  Store("A", 100, "a");
  store_.Tamper(Space::kExpiries, std::string("A\0\0\0", 4) + "\1", "");
  search_.Note("A", 0);
  EXPECT_EQ(Sweep(50), "");
  EXPECT_EQ(search_.FirstExpiryUnixMs("A"), 100u);
  EXPECT_EQ(Sweep(100), "a");
}

TEST_F(ExpirySearchTest, ContinuesASweepAcrossWriters) {
  for (const char* key : {"a", "b", "c"}) Add("A", 10, key);
  for (const char* key : {"d", "e"}) Add("B", 10, key);
  postponed_ = {"a", "b", "c", "d", "e"};
  EXPECT_EQ(Sweep(10, 2), "ab");
  EXPECT_TRUE(search_.IsSweeping());
  EXPECT_EQ(Sweep(10, 2), "cd");
  EXPECT_EQ(Sweep(10, 2), "e");
  EXPECT_FALSE(search_.IsSweeping());
}

TEST_F(ExpirySearchTest, ReturnsToAPostponedEntry) {
  Add("A", 10, "a");
  Add("A", 20, "b");
  postponed_ = {"b"};
  EXPECT_EQ(Sweep(30), "ab");
  postponed_.clear();
  EXPECT_EQ(Sweep(30), "b");
  EXPECT_EQ(Sweep(30), "");
  search_.Restart();
  EXPECT_EQ(Sweep(30), "ab");
}

// A catch-up can deliver a value long after its expiry.
TEST_F(ExpirySearchTest, FindsAnEntryThatArrivesBelowThePositionOfASweep) {
  Add("A", 20, "b");
  Add("A", 30, "c");
  EXPECT_EQ(Sweep(50, 1), "b");
  Add("A", 25, "late");
  EXPECT_EQ(Sweep(50, 1), "c");
  EXPECT_EQ(Sweep(50, 1), "late");
}

}  // namespace
}  // namespace lamppost::kv
