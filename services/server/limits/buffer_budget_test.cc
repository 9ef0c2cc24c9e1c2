#include "services/server/limits/buffer_budget.h"

#include <gtest/gtest.h>

#include <map>
#include <string>

namespace lamppost {
namespace {

class BufferBudgetTest : public ::testing::Test {
 protected:
  BufferBudget::Account& Of(char name) {
    return accounts_.try_emplace(name, &budget_, [this, name] { evicted_ += name; }).first->second;
  }

  uint64_t now_ms_ = 0;
  BufferBudget budget_{100'000, [this] { return now_ms_; }};
  std::map<char, BufferBudget::Account> accounts_;
  std::string evicted_;
};

TEST_F(BufferBudgetTest, CountsEvictedBytesUntilTheyAreFreed) {
  Of('a').Set(90'000);
  Of('b').Set(60'000);
  EXPECT_EQ(evicted_, "a");
  EXPECT_FALSE(budget_.HasRoom());
  Of('a').Set(1000);
  Of('a').Readmit();
  EXPECT_FALSE(Of('a').IsEvicted());
  EXPECT_TRUE(budget_.HasRoom());
  accounts_.clear();
  EXPECT_EQ(budget_.bytes(), 0u);
}

TEST_F(BufferBudgetTest, EvictsOldBytesBeforeALargerNewReplyButKeepsSmallAccounts) {
  Of('s').Set(10'000);
  now_ms_ += 60'000;
  Of('o').Set(30'000);
  now_ms_ += 200;
  Of('n').Set(70'000);
  EXPECT_EQ(evicted_, "o");
}

TEST_F(BufferBudgetTest, EvictsReadersWhileTheyHaveMoreThanHalf) {
  Of('w').Set(45'000);
  for (const char reader : {'1', '2', '3'}) {
    Of(reader).SetIsReader(true);
    Of(reader).Set(20'000 + reader);
  }
  EXPECT_EQ(evicted_, "3");
  Of('w').Set(70'000);
  EXPECT_EQ(evicted_, "3w");
}

TEST_F(BufferBudgetTest, EvictsUnauthenticatedClientsFirst) {
  Of('a').Set(99'000);
  Of('s').set_is_unauthenticated(true);
  Of('s').Set(2000);
  EXPECT_EQ(evicted_, "s");
}

}  // namespace
}  // namespace lamppost
