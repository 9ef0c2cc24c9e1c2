#include "services/rpc/core/concurrency_limiter.h"

#include <gtest/gtest.h>

#include <optional>

#include "services/rpc/core/testing/request_ids.h"

namespace lamppost::rpc {
namespace {

using testing::Id;

TEST(ConcurrencyLimiterTest, GivesAFreeSlotToTheLongestWaitingCall) {
  ConcurrencyLimiter limiter;
  EXPECT_TRUE(limiter.Take("f", 1));
  EXPECT_FALSE(limiter.Take("f", 1));
  EXPECT_TRUE(limiter.Wait("f", 2, Id(1)));
  EXPECT_TRUE(limiter.Wait("f", 2, Id(2)));
  EXPECT_FALSE(limiter.Wait("f", 2, Id(3)));
  EXPECT_FALSE(limiter.TakeFirst("f", 1));
  limiter.GiveBack("f");
  // The free slot is for the queue, not for new calls.
  EXPECT_FALSE(limiter.Take("f", 1));
  EXPECT_EQ(limiter.First("f"), Id(1));
  EXPECT_TRUE(limiter.TakeFirst("f", 1));
  EXPECT_EQ(limiter.First("f"), Id(2));
  EXPECT_EQ(limiter.taken("f"), 1u);
  EXPECT_EQ(limiter.waiting("f"), 1u);
}

TEST(ConcurrencyLimiterTest, LimitsEachFunctionSeparately) {
  ConcurrencyLimiter limiter;
  EXPECT_TRUE(limiter.Take("f", 1));
  EXPECT_TRUE(limiter.Take("g", 1));
  limiter.Withdraw("h", Id(1));
  EXPECT_TRUE(limiter.Wait("f", 1, Id(1)));
  limiter.Withdraw("f", Id(1));
  EXPECT_EQ(limiter.First("f"), std::nullopt);
  limiter.GiveBack("f");
  EXPECT_EQ(limiter.taken("f"), 0u);
  EXPECT_EQ(limiter.taken("g"), 1u);
}

}  // namespace
}  // namespace lamppost::rpc
