#include "services/common/duration_proto.h"

#include <gtest/gtest.h>

namespace lamppost {
namespace {

TEST(DurationProtoTest, GivesSecondsAndNanosTheSameSign) {
  EXPECT_EQ(DurationOfMs(-1500).seconds(), -1);
  EXPECT_EQ(DurationOfMs(-1500).nanos(), -500'000'000);
  EXPECT_EQ(DurationOfUs(2'000'511).nanos(), 511'000);
  for (const int64_t ms : {0, 1, 999, 1000, 86'400'001, -250, -1500})
    EXPECT_EQ(SignedMsOf(DurationOfMs(ms)), ms);
}

TEST(DurationProtoTest, RoundsAwayFromZero) {
  EXPECT_EQ(MsOf(DurationOfUs(1)), 1u);
  EXPECT_EQ(SignedMsOf(DurationOfUs(-1)), -1);
  EXPECT_EQ(MsOf(DurationOfUs(-1)), 0u);
}

TEST(DurationProtoTest, DoesNotOverflow) {
  EXPECT_EQ(DurationOfMs(INT64_MAX).seconds(), 315'576'000'000);
  google::protobuf::Duration duration;
  duration.set_seconds(INT64_MAX);
  EXPECT_EQ(SignedMsOf(duration), 315'576'000'000'000);
  duration.set_seconds(INT64_MIN);
  EXPECT_EQ(SignedMsOf(duration), -315'576'000'000'000);
}

}  // namespace
}  // namespace lamppost
