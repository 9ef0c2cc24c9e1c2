// Tests of what only RecordTable has. The contract suite covers the rest.
#include "services/rpc/core/record_table.h"

#include "gtest/gtest.h"
#include "services/rpc/core/request_store.h"
#include "services/rpc/core/testing/request_ids.h"

namespace lamppost::rpc {
namespace {

using testing::Id;
using testing::IdAt;

TEST(RecordTableTest, AnswersCarryTheOperationNumber) {
  RecordTable table;
  EXPECT_EQ(table.Apply(NumberedOperation{7, GetRecord{Id(1)}}).number, 7u);
  EXPECT_EQ(table.Apply(GetRecord{Id(1)}).number, 0u);
}

TEST(RecordTableTest, CopiesAreIndependent) {
  RecordTable table;
  table.AddOwner("a");
  table.Apply(CreateRecord{Id(1), "before"});
  RecordTable earlier = table;
  table.Apply(CreateRecord{Id(2), "after"});
  table.Apply(ExpireRecords{5, {}});
  table.Apply(ReserveClock{100});
  table.RemoveOwner("a");

  EXPECT_EQ(earlier.records().size(), 1u);
  EXPECT_EQ(earlier.Apply(GetRecord{IdAt(5)}).verdict, StoreAnswer::Verdict::kDone);
  EXPECT_EQ(table.Apply(GetRecord{IdAt(5)}).verdict, StoreAnswer::Verdict::kExpired);
  EXPECT_EQ(earlier.clock_limit(), 0u);
  EXPECT_TRUE(earlier.Apply(FindOwner{"a"}).owner_is_alive);
  EXPECT_FALSE(table.Apply(FindOwner{"a"}).owner_is_alive);
  EXPECT_EQ(table.records().size(), 2u);
}

}  // namespace
}  // namespace lamppost::rpc
