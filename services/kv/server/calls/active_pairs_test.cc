#include "services/kv/server/calls/active_pairs.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

namespace lamppost::kv {
namespace {

TEST(ActivePairsTest, PairIsActiveForFiveSecondsAfterAReadOfItsRecord) {
  constexpr char kRecord[] = "lamppost/witness/00000000000000a1";
  ActivePairs pairs;
  EXPECT_EQ(pairs.IsActive(kRecord, 0), false);
  pairs.NoteRead(kRecord, 1'000);
  pairs.NoteRead("lamppost/witness/addresses-00a1", 1'000);
  EXPECT_EQ(pairs.IsActive(kRecord, 5'999), true);
  EXPECT_THAT(pairs.ClusterIds(5'999), ::testing::ElementsAre("00000000000000a1"));
  EXPECT_EQ(pairs.IsActive(kRecord, 6'000), false);
  EXPECT_THAT(pairs.ClusterIds(6'000), ::testing::IsEmpty());
  EXPECT_EQ(pairs.IsActive("lamppost.kv.v1.KvService", 1'000), std::nullopt);
}

}  // namespace
}  // namespace lamppost::kv
