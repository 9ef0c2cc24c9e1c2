#include "services/kv/server/monitoring/lag_watch.h"

#include <algorithm>
#include <string>

#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/testing/samples.h"
#include "services/kv/server/testing/written_store.h"

namespace lamppost::kv {
namespace {

class LagClockTest : public ::testing::Test {
 protected:
  // Returns the lag of a follower at position `reached`.
  uint64_t LagAt(uint64_t now_ms, uint64_t goal, uint64_t reached) {
    clock_.Update(now_ms, goal, [reached](uint64_t position) { return position <= reached; });
    return clock_.lag_ms();
  }

  LagClock<uint64_t> clock_;
};

TEST_F(LagClockTest, ReportsNoLagWhenCaughtUp) {
  EXPECT_EQ(LagAt(1000, 5, 5), 0u);
  EXPECT_EQ(LagAt(2000, 9, 9), 0u);
}

TEST_F(LagClockTest, LagGrowsWhileNoProgressIsMade) {
  EXPECT_EQ(LagAt(1000, 5, 5), 0u);
  EXPECT_EQ(LagAt(2000, 6, 5), 1000u) << "the follower has reached the goal of 1000 ms";
  EXPECT_EQ(LagAt(3000, 7, 5), 2000u);
  EXPECT_EQ(LagAt(60'000, 7, 5), 59'000u);
  EXPECT_EQ(LagAt(61'000, 7, 7), 0u);
}

TEST_F(LagClockTest, MeasuresAConstantLag) {
  // The goal rises by one each millisecond, and the follower is always ten behind.
  uint64_t max_lag_ms = 0;
  for (uint64_t now_ms = 1000; now_ms < 1010; ++now_ms) LagAt(now_ms, now_ms, 1000);
  for (uint64_t now_ms = 1010; now_ms < 2000; ++now_ms) {
    const uint64_t lag_ms = LagAt(now_ms, now_ms, now_ms - 10);
    max_lag_ms = std::max(max_lag_ms, lag_ms);
    EXPECT_GE(lag_ms, 10u);
  }
  EXPECT_LE(max_lag_ms, 11u);
}

TEST_F(LagClockTest, MeasuresLagSinceTheFirstCallIfNeverCaughtUp) {
  EXPECT_EQ(LagAt(1000, 5, 0), 0u);
  EXPECT_EQ(LagAt(1500, 5, 0), 500u);
}

using testing::kA;
using testing::kB;

constexpr size_t kMany = 1000;

constexpr uint64_t kWholeLog = 1 << 20;
constexpr uint64_t kNoLog = 0;

// The parameter is the size of the log. Without a log, CountMissing scans the records.
class CountMissingTest : public ::testing::TestWithParam<uint64_t> {
 protected:
  void SetUp() override {
    for (uint64_t counter = 1; counter <= 10; ++counter) {
      store_.Write({counter, kA}, absl::StrCat("a", counter));
      store_.Write({counter, kA}, absl::StrCat("b", counter));
      store_.Write({counter, kB}, absl::StrCat("c", counter));
    }
  }

  size_t Count(const VersionVector& from, const VersionVector& to, size_t entries_max = kMany) {
    return CountMissing(*store_.storage(), from, to, entries_max).value();
  }

  testing::WrittenStore store_{GetParam()};
};

INSTANTIATE_TEST_SUITE_P(Sources, CountMissingTest, ::testing::Values(kWholeLog, kNoLog),
                         [](const auto& test) { return test.param == kNoLog ? "Scan" : "Log"; });

TEST_P(CountMissingTest, ReturnsZeroWhenCaughtUp) {
  EXPECT_EQ(Count({{kA, 10}, {kB, 10}}, {{kA, 10}, {kB, 10}}), 0u);
  EXPECT_EQ(Count({{kA, 11}, {kB, 10}}, {{kA, 10}}), 0u);
}

TEST_P(CountMissingTest, CountsEachKeyBetweenTheVersionVectors) {
  EXPECT_EQ(Count({{kA, 7}, {kB, 10}}, {{kA, 10}, {kB, 10}}), 6u);
  EXPECT_EQ(Count({{kA, 10}}, {{kA, 10}, {kB, 4}}), 4u);
  EXPECT_EQ(Count({}, {{kA, 10}, {kB, 10}}), 30u);
}

TEST_P(CountMissingTest, CountsAnOverwrittenKeyOnce) {
  store_.Write({11, kA}, "a1");
  store_.Write({12, kB}, "a1");
  EXPECT_EQ(Count({{kA, 10}, {kB, 10}}, {{kA, 11}, {kB, 12}}), 1u);
}

TEST_P(CountMissingTest, ReadsTheRecordsOnlyWithoutALog) {
  WriteBatch unreadable;
  unreadable.Put(Space::kData, "a1", "");
  ASSERT_TRUE(store_.storage()->Commit(unreadable, Durability::kSync).ok());
  const absl::StatusOr<size_t> count = CountMissing(*store_.storage(), {{kA, 9}}, {{kA, 10}}, kMany);
  if (GetParam() == kNoLog) {
    EXPECT_EQ(count.status().code(), absl::StatusCode::kDataLoss);
  } else {
    EXPECT_EQ(count.value(), 2u);
  }
}

TEST_P(CountMissingTest, StopsAtTheGivenLimit) {
  EXPECT_EQ(Count({}, {{kA, 10}, {kB, 10}}, 25), 25u);
  EXPECT_EQ(Count({}, {{kA, 10}, {kB, 10}}, 5), 5u);
}

}  // namespace
}  // namespace lamppost::kv
