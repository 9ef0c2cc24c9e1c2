#include "services/kv/core/store/tombstones.h"

#include <algorithm>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "gtest/gtest.h"
#include "services/storage/testing/memory_storage.h"

namespace lamppost::kv {
namespace {

constexpr uint64_t kRetentionMs = 3'200;
constexpr uint64_t kUnixMs = 1'800'000'000'000;

TEST(StableHistory, AgesACounterFromTheTimeItBecameStable) {
  StableHistory history(kRetentionMs);
  EXPECT_TRUE(history.Note(10, 1000));
  EXPECT_FALSE(history.Note(10, 2000)) << "the stable counter has not risen";
  EXPECT_TRUE(history.Note(20, 2000));
  EXPECT_EQ(history.AgedUpTo(1000 + kRetentionMs - 1), 0u);
  EXPECT_EQ(history.AgedUpTo(1000 + kRetentionMs), 10u);
  EXPECT_EQ(history.AgedUpTo(2000 + kRetentionMs), 20u);
  EXPECT_FALSE(history.Note(15, 9000)) << "a new member can lower the stable counter";
}

TEST(StableHistory, StaysSmallAndAccurateUnderFrequentUpdates) {
  StableHistory history(kRetentionMs);
  size_t saved = 0;
  for (uint64_t now_ms = 1; now_ms <= 10 * kRetentionMs; ++now_ms) {
    saved += history.Note(now_ms, now_ms) ? 1 : 0;
    const uint64_t aged = history.AgedUpTo(now_ms);
    ASSERT_LE(aged + kRetentionMs, std::max(now_ms, kRetentionMs)) << "too early";
    ASSERT_GE(aged + kRetentionMs + 2 * kRetentionMs / 32, now_ms) << "too late";
  }
  EXPECT_LE(saved, 320u);
  EXPECT_LT(history.Encode(10 * kRetentionMs, kUnixMs).size(), 400u);
}

TEST(StableHistory, AgesCountersImmediatelyWithoutRetention) {
  StableHistory history(0);
  EXPECT_FALSE(history.Note(10, 1000)) << "nothing to save";
  EXPECT_EQ(history.AgedUpTo(1000), 10u);
  history.Note(11, 1000);
  EXPECT_EQ(history.AgedUpTo(1000), 11u);
}

TEST(StableHistory, KeepsAgesAcrossARestart) {
  StableHistory before(kRetentionMs);
  before.Note(10, 5000);
  before.Note(20, 6000);
  const std::string record = before.Encode(7000, kUnixMs);
  // A new process, after 500 ms of downtime. Its monotonic clock begins again at 0.
  StableHistory after(kRetentionMs);
  ASSERT_TRUE(after.Load(record, 0, kUnixMs + 500).ok());
  EXPECT_EQ(after.AgedUpTo(kRetentionMs - 2501), 0u);
  EXPECT_EQ(after.AgedUpTo(kRetentionMs - 2500), 10u);
  EXPECT_EQ(after.AgedUpTo(kRetentionMs - 1501), 10u);
  EXPECT_EQ(after.AgedUpTo(kRetentionMs - 1500), 20u);
}

TEST(StableHistory, LimitsTheDelayAfterTheWallClockIsSetBack) {
  StableHistory before(kRetentionMs);
  before.Note(10, 5000);
  StableHistory after(kRetentionMs);
  ASSERT_TRUE(after.Load(before.Encode(7000, kUnixMs), 0, kUnixMs - 1'000'000).ok());
  EXPECT_EQ(after.AgedUpTo(kRetentionMs - 1), 0u);
  EXPECT_EQ(after.AgedUpTo(kRetentionMs), 10u);
}

TEST(StableHistory, RejectsADamagedRecord) {
  StableHistory before(kRetentionMs);
  before.Note(10, 5000);
  const std::string record = before.Encode(5000, kUnixMs);
  EXPECT_FALSE(StableHistory(kRetentionMs).Load(record + "x", 0, kUnixMs).ok());
  EXPECT_FALSE(StableHistory(kRetentionMs).Load(record.substr(1), 0, kUnixMs).ok());
  EXPECT_FALSE(StableHistory(kRetentionMs).Load("", 0, kUnixMs).ok());
}

TEST(StableHistory, StartsAgainAfterADamagedRecord) {
  StableHistory before(kRetentionMs);
  before.Note(10, 5000);
  StableHistory after(kRetentionMs);
  ASSERT_FALSE(after.Load(before.Encode(7000, kUnixMs) + "x", 0, kUnixMs).ok());
  EXPECT_TRUE(after.Note(10, 0));
  EXPECT_EQ(after.AgedUpTo(kRetentionMs - 1), 0u) << "the age in the record does not count";
  EXPECT_EQ(after.AgedUpTo(kRetentionMs), 10u);
}

class TombstoneCollectorTest : public ::testing::Test {
 protected:
  void Delete(const std::string& key, uint64_t counter) { Remove({key}, counter); }
  void Remove(const std::vector<std::string>& keys, uint64_t counter) {
    Version tombstone;
    tombstone.timestamp = {counter, {"A", 1}};
    for (const std::string& key : keys) ASSERT_TRUE(table_.Apply(key, tombstone, Arrival()).ok());
    collector_.Stored(counter);
    Commit();
  }

  // Runs one group. Returns the keys of the collected tombstones.
  std::vector<std::string> Sweep(uint64_t now_ms, uint64_t stable) {
    std::vector<std::string> collected;
    WriteBatch batch;
    collector_.Sweep(
        storage_, &table_, SweepPace(), now_ms, kUnixMs + now_ms, [stable] { return stable; },
        [&](const std::string& key, const Timestamp&) {
          collected.push_back(key);
          return table_.Drop(key).ok();
        },
        &batch);
    Commit(std::move(batch));
    return collected;
  }

  void Commit(WriteBatch batch = {}) {
    table_.WriteTo(&batch);
    ASSERT_TRUE(storage_.Commit(batch, Durability::kSync).ok());
    table_.Committed();
  }

  using Keys = std::vector<std::string>;
  MemoryStorage storage_;
  State state_;
  Table table_{&storage_, &state_, /*log_bytes_max=*/0};
  TombstoneCollector collector_{{.retention_ms = kRetentionMs, .tombstones_max = 3, .interval_ms = 1}};
};

TEST_F(TombstoneCollectorTest, CollectsATombstoneOnceStableForTheRetentionTime) {
  Delete("x", 5);
  Delete("y", 9);
  EXPECT_EQ(Sweep(0, 6), Keys());
  EXPECT_EQ(Sweep(kRetentionMs - 1, 6), Keys());
  EXPECT_EQ(Sweep(kRetentionMs, 6), Keys({"x"})) << "y is not stable";
  EXPECT_FALSE(collector_.IsSweeping());
}

TEST_F(TombstoneCollectorTest, CollectsStableTombstonesEarlyOverTheLimit) {
  for (uint64_t counter = 1; counter <= 5; ++counter) Delete(std::string(counter, 'k'), counter);
  EXPECT_EQ(Sweep(0, 4), Keys({"k", "kk"})) << "three are within the limit";
}

TEST_F(TombstoneCollectorTest, AKeyThatIsDeletedAgainAndAgainNeitherEndsTheRetentionNorFillsTheIndex) {
  Delete("deleted", 1);
  Remove({"expired", "limit"}, 2);
  for (uint64_t counter = 3; counter < 50; ++counter) {
    Remove({"limit"}, counter);
    ASSERT_EQ(Sweep(counter, /*stable=*/counter < 25 ? 0 : counter), Keys());
    ASSERT_LE(table_.outdated_tombstones(), 3u);
  }
  Sweep(kRetentionMs, 50);
  EXPECT_EQ(Sweep(3 * kRetentionMs, 50).front(), "deleted");
  EXPECT_EQ(table_.tombstones() + table_.outdated_tombstones(), 0u);
  EXPECT_FALSE(storage_.Scan(Space::kTombstones, "", "")->Valid());
}

TEST_F(TombstoneCollectorTest, CollectsATombstoneThatArrivesLate) {
  Delete("x", 5);
  Sweep(0, 9);
  EXPECT_EQ(Sweep(kRetentionMs, 9), Keys({"x"}));
  Delete("late", 3);
  EXPECT_EQ(Sweep(kRetentionMs + 1, 9), Keys({"late"}));
}

TEST_F(TombstoneCollectorTest, ReportsAnUnreadableHistory) {
  class UnreadableStorage : public MemoryStorage {
    absl::StatusOr<std::optional<std::string>> Get(Space, absl::string_view) const override {
      return absl::DataLossError("a checksum is wrong");
    }
  };
  EXPECT_TRUE(collector_.Load(storage_, 0, kUnixMs).ok()) << "a new store has no history";
  EXPECT_TRUE(absl::IsDataLoss(collector_.Load(UnreadableStorage(), 0, kUnixMs)));
}

}  // namespace
}  // namespace lamppost::kv
