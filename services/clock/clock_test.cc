#include "services/clock/clock.h"

#include <algorithm>
#include <cstdint>
#include <set>
#include <string>
#include <thread>
#include <vector>

#include "gtest/gtest.h"

namespace lamppost {
namespace {

using Observed = LamportClock::Observed;

constexpr uint64_t kBlock = LamportClock::kBlock;

std::vector<Timestamp> SomeTimestamps() {
  std::vector<Timestamp> all;
  for (const uint64_t counter : {uint64_t{0}, uint64_t{1}, uint64_t{2}, UINT64_MAX}) {
    for (const char* node_id : {"", "A", "AB", "B", "a", "\xC3\xA9"}) {
      for (const uint64_t incarnation : {uint64_t{0}, uint64_t{1}, uint64_t{1} << 32, UINT64_MAX}) {
        all.push_back({counter, {node_id, incarnation}});
      }
    }
  }
  return all;
}

TEST(TimestampTest, TheOrderIsStrictAndTotal) {
  const std::vector<Timestamp> all = SomeTimestamps();
  for (const Timestamp& a : all) {
    for (const Timestamp& b : all) {
      EXPECT_EQ((a < b) + (b < a) + (a == b), 1) << ToString(a) << " " << ToString(b);
      EXPECT_EQ(a > b, b < a);
      EXPECT_EQ(a <= b, !(b < a));
      EXPECT_EQ(a >= b, !(a < b));
      EXPECT_EQ(a != b, !(a == b));
    }
  }
}

TEST(TimestampTest, TheOrderIsTransitive) {
  std::vector<Timestamp> all = SomeTimestamps();
  std::sort(all.begin(), all.end());
  for (size_t i = 0; i < all.size(); ++i) {
    for (size_t k = i + 1; k < all.size(); ++k) EXPECT_LT(all[i], all[k]);
  }
}

TEST(TimestampTest, ComparesCounterThenNodeIdThenIncarnation) {
  EXPECT_LT((Timestamp{1, {"Z", 9}}), (Timestamp{2, {"A", 1}}));
  EXPECT_LT((Timestamp{1, {"A", 9}}), (Timestamp{1, {"B", 1}}));
  EXPECT_LT((Timestamp{1, {"A", 1}}), (Timestamp{1, {"A", 2}}));
  EXPECT_LT((Timestamp{1, {"B", 1}}), (Timestamp{1, {"\xC3\xA9", 1}})) << "bytes compare as unsigned";
}

TEST(TimestampTest, ToStringShowsTheNumberOfTheIncarnation) {
  EXPECT_EQ(ToString(Timestamp{17, {"A", uint64_t{2} << 32 | 12345}}), "17@A.2");
  EXPECT_EQ(ToString(Origin{}), "?.0");
  EXPECT_FALSE(Origin{}.IsSet());
  EXPECT_FALSE((Origin{"A", 0}).IsSet());
  EXPECT_TRUE((Origin{"A", 1}).IsSet());
}

TEST(LamportClockTest, IssuesNoCounterBeforeTheFirstReservation) {
  LamportClock clock(5);
  EXPECT_EQ(clock.Tick(), std::nullopt);
  EXPECT_EQ(clock.Observe(0), Observed::kNeedsReservation);
  EXPECT_EQ(clock.now(), 5u);
}

TEST(LamportClockTest, LetsOnlyTheOwnerUseTheHeadroom) {
  LamportClock clock(5);
  clock.Reserve(7 + LamportClock::kHeadroom);
  EXPECT_EQ(clock.Tick(), 6u);
  EXPECT_EQ(clock.Tick(), 7u);
  EXPECT_EQ(clock.Tick(), std::nullopt) << "only the owner may use the headroom";
  for (uint64_t i = 1; i <= LamportClock::kHeadroom; ++i) ASSERT_EQ(clock.OwnerTick(), 7 + i);
  EXPECT_EQ(clock.OwnerTick(), std::nullopt);
  EXPECT_EQ(clock.now(), clock.limit());
  clock.Reserve(6);
  EXPECT_EQ(clock.now(), clock.limit()) << "a lower limit changes nothing";
  clock.Reserve(clock.limit() + 1);
  EXPECT_EQ(clock.OwnerTick(), clock.limit());
}

TEST(LamportClockTest, ObserveMovesAboveTheLocalAndTheRemoteCounter) {
  LamportClock clock(10);
  clock.Reserve(10 + kBlock);
  EXPECT_EQ(clock.Observe(3), Observed::kOk);
  EXPECT_EQ(clock.now(), 11u);
  EXPECT_EQ(clock.Observe(11), Observed::kOk);
  EXPECT_EQ(clock.now(), 12u);
  EXPECT_EQ(clock.Observe(100), Observed::kOk);
  EXPECT_EQ(clock.now(), 101u);
  EXPECT_EQ(clock.Observe(0), Observed::kOk) << "a sender without a clock";
  EXPECT_EQ(clock.now(), 102u);
}

TEST(LamportClockTest, FollowAdoptsAHigherCounterWithoutAddingAnEvent) {
  LamportClock clock(10);
  clock.Reserve(10 + kBlock);
  EXPECT_TRUE(clock.Follow(3));
  EXPECT_EQ(clock.now(), 10u);
  EXPECT_TRUE(clock.Follow(100));
  EXPECT_EQ(clock.now(), 100u);
  EXPECT_EQ(clock.Tick(), 101u);
}

TEST(LamportClockTest, FollowsBeyondItsLimitButIssuesNoCounterThere) {
  LamportClock clock(10);
  clock.Reserve(kBlock);
  EXPECT_TRUE(clock.Follow(2 * kBlock));
  EXPECT_EQ(clock.now(), 2 * kBlock);
  EXPECT_EQ(clock.OwnerTick(), std::nullopt);
  EXPECT_EQ(clock.Stamp(), kBlock);
  EXPECT_EQ(clock.Observe(0), Observed::kNeedsReservation);
  clock.Reserve(3 * kBlock);
  EXPECT_EQ(clock.Tick(), 2 * kBlock + 1);
}

TEST(LamportClockTest, FollowsAnyCounterUpToTheMaximum) {
  LamportClock clock(10);
  const uint64_t far = LamportClock::kCounterMax;
  clock.Reserve(far + kBlock);
  EXPECT_TRUE(clock.Follow(far));
  EXPECT_EQ(clock.now(), far);
  EXPECT_FALSE(clock.Follow(far + 1));
  EXPECT_EQ(clock.Observe(UINT64_MAX), Observed::kBeyondMax);
  EXPECT_EQ(clock.now(), far);
  EXPECT_EQ(clock.Tick(), far + 1) << "local events still get counters";
}

TEST(JumpBudgetTest, LimitsTheTotalOfManyJumps) {
  JumpBudget budget;
  uint64_t clock = 0;
  uint64_t refused = 0;
  for (int i = 0; i < 1000; ++i) {
    for (uint64_t jump = JumpBudget::kBurst; jump > 0; jump /= 2) {
      if (budget.Allows(clock + jump, clock, 5000, 0)) {
        clock += jump;
      } else {
        ++refused;
      }
    }
  }
  EXPECT_GT(refused, 0u);
  EXPECT_LE(clock, JumpBudget::kBurst + 1000 * 2 * JumpBudget::kFree);
  EXPECT_GT(clock, JumpBudget::kBurst / 2);
  EXPECT_TRUE(budget.Allows(clock, clock, 5000, 0)) << "a client that is not ahead uses no budget";
}

TEST(JumpBudgetTest, AllowsSmallJumpsAfterAHostileClientExhaustsTheBudget) {
  JumpBudget budget;
  uint64_t clock = 0;
  for (uint64_t now_ms = 1000; now_ms < 3000; ++now_ms) {
    for (uint64_t jump = JumpBudget::kBurst; jump > 0; jump /= 2) {
      if (budget.Allows(clock + jump, clock, now_ms, 0)) clock += jump;
    }
  }
  // The hostile client has just used up the budget. One millisecond later, a client with the counter of a
  // busy node is still served.
  EXPECT_TRUE(budget.Allows(clock + 100000, clock, 3000, 0));
}

TEST(JumpBudgetTest, StaysEmptyForAThreadThatReadTheTimeEarlier) {
  JumpBudget budget;
  for (uint64_t jump = JumpBudget::kBurst / 2; jump > JumpBudget::kFree; jump /= 2)
    ASSERT_TRUE(budget.Allows(jump, 0, /*now_ms=*/2000, 0));
  EXPECT_FALSE(budget.Allows(uint64_t{1} << 60, 0, /*now_ms=*/1000, 0));
}

TEST(JumpBudgetTest, AllowsHybridCountersUpToTheWallClock) {
  constexpr uint64_t kUnixUs = 1'800'000'000'000'000;
  JumpBudget budget;
  EXPECT_TRUE(budget.Allows(kUnixUs - 1000, 5, 1000, kUnixUs));
  EXPECT_TRUE(budget.Allows(kUnixUs + 60'000'000, 5, 1000, kUnixUs)) << "another node's clock may be ahead";
  EXPECT_FALSE(budget.Allows(kUnixUs + JumpBudget::kBurst, 5, 1000, kUnixUs));
  EXPECT_FALSE(budget.Allows(kUnixUs / 2, 5, 1000, kUnixUs)) << "no hybrid clock has issued it";
}

TEST(LamportClockTest, IssuesNoCounterAboveTheLimitThatReleaseReturns) {
  LamportClock clock(0, /*headroom=*/0);
  for (int round = 0; round < 200; ++round) {
    clock.Reserve(clock.now() + kBlock);
    const uint64_t start = clock.now();
    uint64_t highest = 0;
    std::thread ticker([&] {
      while (const std::optional<uint64_t> counter = clock.Tick()) highest = *counter;
    });
    while (clock.now() == start) std::this_thread::yield();
    const uint64_t limit = clock.Release(0);
    ticker.join();
    ASSERT_LE(highest, limit);
  }
}

// A restarted member continues from its clock limit, which is probably close to this node's own limit. After
// such a jump, reserved counters must remain for the response and for the writes of the same commit.
TEST(LamportClockTest, ObserveLeavesCountersForLaterEvents) {
  LamportClock clock(0);
  clock.Reserve(kBlock);
  for (const uint64_t remote : {kBlock, kBlock - 1, kBlock - 100, kBlock - LamportClock::kHeadroom}) {
    EXPECT_EQ(clock.Observe(remote), Observed::kNeedsReservation) << remote;
    EXPECT_EQ(clock.now(), 0u);
  }
  clock.Reserve(2 * kBlock);
  EXPECT_EQ(clock.Observe(kBlock), Observed::kOk);
  for (uint64_t i = 0; i < LamportClock::kHeadroom; ++i) ASSERT_NE(clock.OwnerTick(), std::nullopt);
}

TEST(LamportClockTest, RunsLowWhenHalfABlockIsGone) {
  LamportClock clock(0);
  EXPECT_TRUE(clock.RunsLow());
  clock.Reserve(kBlock);
  EXPECT_FALSE(clock.RunsLow());
  EXPECT_EQ(clock.Observe(kBlock / 2), Observed::kOk);
  EXPECT_TRUE(clock.RunsLow());
}

TEST(LamportClockTest, IssuesUniqueIncreasingCountersToEachThread) {
  constexpr int kThreads = 4;
  constexpr int kTicks = 20000;
  LamportClock clock(0);
  std::vector<std::vector<uint64_t>> got(kThreads);
  std::vector<std::thread> threads;
  for (int t = 0; t < kThreads; ++t) {
    threads.emplace_back([&clock, &mine = got[t], t] {
      for (int i = 0; i < kTicks; ++i) {
        if (i % 64 == 0) clock.Reserve(clock.now() + kBlock);
        if (i % 16 == t) clock.Observe(clock.now() + 3);
        if (const auto counter = clock.Tick()) mine.push_back(*counter);
      }
    });
  }
  for (std::thread& thread : threads) thread.join();
  std::set<uint64_t> all;
  size_t count = 0;
  for (const std::vector<uint64_t>& mine : got) {
    EXPECT_TRUE(std::is_sorted(mine.begin(), mine.end()));
    EXPECT_GT(mine.size(), 0u);
    all.insert(mine.begin(), mine.end());
    count += mine.size();
  }
  EXPECT_EQ(all.size(), count);
  EXPECT_LE(*all.rbegin(), clock.limit());
}

}  // namespace
}  // namespace lamppost
