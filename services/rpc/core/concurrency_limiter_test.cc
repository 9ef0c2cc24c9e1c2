#include "services/rpc/core/concurrency_limiter.h"

#include <gtest/gtest.h>

#include <optional>

#include "services/rpc/core/testing/request_ids.h"

namespace lamppost::rpc {
namespace {

using testing::Id;

TEST(ConcurrencyLimiterTest, GivesAFreeSlotToTheLowestPlace) {
  ConcurrencyLimiter limiter;
  limiter.Enter("f", 2, Id(2));
  limiter.Enter("f", 1, Id(1));
  EXPECT_EQ(limiter.First("f"), Id(1));
  EXPECT_TRUE(limiter.TakeFirst("f", 1));
  EXPECT_FALSE(limiter.TakeFirst("f", 1));
  limiter.GiveBack("f");
  EXPECT_EQ(limiter.First("f"), Id(2));
  EXPECT_TRUE(limiter.TakeFirst("f", 1));
  EXPECT_EQ(limiter.First("f"), std::nullopt);
}

TEST(ConcurrencyLimiterTest, NamesTheLastWaitingCallIfTooManyWait) {
  ConcurrencyLimiter limiter;
  for (uint8_t i = 1; i <= 4; ++i) limiter.Enter("f", i, Id(i));
  EXPECT_EQ(limiter.Wait("f", 3, 1, 1), std::nullopt);
  EXPECT_EQ(limiter.Wait("f", 2, 1, 1), std::nullopt) << "the free slot counts as room";
  EXPECT_EQ(limiter.Wait("f", 1, 1, 1), Id(3));
  EXPECT_TRUE(limiter.Withdraw("f", 3));
  EXPECT_EQ(limiter.waiting("f"), 2u);
}

TEST(ConcurrencyLimiterTest, LimitsEachFunctionSeparately) {
  ConcurrencyLimiter limiter;
  limiter.Enter("f", 1, Id(1));
  limiter.Enter("g", 2, Id(2));
  EXPECT_FALSE(limiter.Withdraw("h", 1));
  EXPECT_TRUE(limiter.TakeFirst("f", 1));
  EXPECT_TRUE(limiter.TakeFirst("g", 1));
  limiter.GiveBack("f");
  EXPECT_EQ(limiter.taken("f"), 0u);
  EXPECT_EQ(limiter.taken("g"), 1u);
}

}  // namespace
}  // namespace lamppost::rpc
