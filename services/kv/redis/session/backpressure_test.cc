#include "services/kv/redis/session/backpressure.h"

#include <gtest/gtest.h>

#include <vector>

namespace lamppost::kv::redis {
namespace {

using enum Backpressure::Demand;

class BackpressureTest : public ::testing::Test {
 protected:
  // Three sessions with large requests ask. Returns those that may go on.
  std::vector<uint64_t> Admitted() {
    std::vector<uint64_t> admitted;
    for (const uint64_t session : {1, 2, 3}) {
      if (backpressure_.Admit(session, kLargeRequests)) admitted.push_back(session);
    }
    return admitted;
  }

  uint64_t now_ms_ = 0;
  BufferBudget budget_{100};
  BufferBudget::Account used_{&budget_, [] {}};
  Backpressure backpressure_{&budget_, [this] { return now_ms_; }};
};

TEST_F(BackpressureTest, LargeSessionsTakeTurnsWhileMemoryIsLow) {
  used_.Set(75);
  EXPECT_FALSE(backpressure_.Admit(5, kLargeReply));
  EXPECT_EQ(Admitted(), std::vector<uint64_t>{1});
  EXPECT_TRUE(backpressure_.Admit(4, kLittle));
  backpressure_.Leave(1);
  EXPECT_TRUE(backpressure_.Admit(2, kLargeRequests));
  EXPECT_EQ(Admitted(), std::vector<uint64_t>{2});
  used_.Set(74);
  EXPECT_EQ(Admitted().size(), 3);
}

TEST_F(BackpressureTest, AStalledSessionHoldsUpOthersOnlyForAWhile) {
  used_.Set(75);
  EXPECT_EQ(Admitted().size(), 1);
  now_ms_ += Backpressure::kShortageMaxMs;
  EXPECT_EQ(Admitted().size(), 3);
}

TEST_F(BackpressureTest, ANewShortageStopsOnlySessionsThatHaveNotWaitedYet) {
  used_.Set(75);
  EXPECT_EQ(Admitted().size(), 1);
  now_ms_ += Backpressure::kWaitMaxMs;
  used_.Set(74);
  EXPECT_TRUE(backpressure_.Admit(2, kLittle));
  used_.Set(75);
  EXPECT_EQ(Admitted(), (std::vector<uint64_t>{1, 3}));
}

TEST_F(BackpressureTest, AllSessionsWaitUntilClosedOnesHaveFreedTheirMemory) {
  used_.Set(126);
  EXPECT_TRUE(Admitted().empty());
  EXPECT_FALSE(backpressure_.Admit(4, kLittle));
}

TEST_F(BackpressureTest, TheMemoryOfReadersStopsOnlyReaders) {
  used_.Set(126);
  used_.SetIsReader(true);
  EXPECT_EQ(Admitted().size(), 3);
  EXPECT_FALSE(backpressure_.Admit(4, kLittle, /*may_write=*/false));
}

}  // namespace
}  // namespace lamppost::kv::redis
