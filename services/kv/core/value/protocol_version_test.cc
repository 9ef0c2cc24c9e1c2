#include "services/kv/core/value/protocol_version.h"

#include "gtest/gtest.h"

namespace lamppost::kv {
namespace {

TEST(ProtocolVersionTest, TheNewerSideDecidesForBoth) {
  const ProtocolVersion first = {1, 1}, second = {2, 1}, third = {3, 2};
  EXPECT_TRUE(first.WorksWith(second) && second.WorksWith(first));
  EXPECT_TRUE(second.WorksWith(third) && third.WorksWith(second));
  EXPECT_FALSE(first.WorksWith(third) || third.WorksWith(first));
  EXPECT_FALSE(first.WorksWith({}));
}

TEST(ProtocolVersionTest, ReadsItsWordAlsoWithAnAddition) {
  for (const char* word : {"v2-3", "v2-3,more-4"}) EXPECT_EQ(ToWord(ParseProtocolVersion(word)), "v2-3");
  EXPECT_EQ(ParseProtocolVersion("v2-3").oldest, 2u);
  for (const char* word : {"", "2-3", "v2", "v2-", "v2-3-4", "v1-1/00ff", "v1-4294967297"})
    EXPECT_EQ(ToWord(ParseProtocolVersion(word)), "v0-0") << word;
}

}  // namespace
}  // namespace lamppost::kv
