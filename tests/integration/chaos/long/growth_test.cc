#include "tests/integration/chaos/long/growth.h"

#include <functional>

#include "gtest/gtest.h"

namespace lamppost::chaos {
namespace {

Growth HourOf(const std::function<uint64_t(int minute)>& bytes) {
  Growth growth(absl::Hours(1));
  for (int minute = 0; minute <= 60; ++minute) growth.Add(absl::Minutes(minute), bytes(minute));
  return growth;
}

TEST(Growth, IgnoresTheFirstHalfAndPeaks) {
  EXPECT_TRUE(HourOf([](int minute) { return minute < 30 ? minute : 1000; }).IsSteady());
  EXPECT_TRUE(HourOf([](int minute) { return minute > 55 ? 9000 : 1000; }).IsSteady());
}

TEST(Growth, AllowsAChangeOfAQuarterAndNoMore) {
  EXPECT_TRUE(HourOf([](int minute) { return minute < 45 ? 1000 : 1250; }).IsSteady());
  EXPECT_FALSE(HourOf([](int minute) { return minute < 45 ? 1000 : 1251; }).IsSteady());
  EXPECT_FALSE(HourOf([](int minute) { return minute < 45 ? 1000 : 749; }).IsSteady());
}

TEST(Growth, FindsASteadyLeak) {
  EXPECT_FALSE(HourOf([](int minute) { return 1000 + 100 * minute; }).IsSteady());
}

TEST(Growth, FailsWithoutSamples) {
  Growth growth(absl::Hours(1));
  EXPECT_FALSE(growth.IsSteady());
  growth.Add(absl::Minutes(40), 1000);
  EXPECT_FALSE(growth.IsSteady());
}

}  // namespace
}  // namespace lamppost::chaos
