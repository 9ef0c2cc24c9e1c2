// Tests the C++ function in docs/reference/functions.md.
#include <memory>

#include "gtest/gtest.h"
#include "services/rpc/core/function.h"
#include "services/rpc/functions/builtin_definition.h"
#include "services/rpc/functions/builtin_pool.h"
#include "services/rpc/functions/testing/run_collector.h"

namespace lamppost::rpc {

BuiltIn Greet();  // In greet.cc, which the build extracts from the page.

namespace {

TEST(GreetTest, MatchesTheDocumentedBehaviour) {
  const auto greet = MakeFunction(Greet(), std::make_shared<BuiltInPool>(1));
  ASSERT_TRUE(greet.ok()) << greet.status();
  RunCollector runs;
  EXPECT_EQ(TextOf(runs.Call(**greet, {{"name", "you"}})), R"({"greeting":"hello, you"})");
  EXPECT_EQ(TextOf(runs.Call(**greet, {{"name", "you"}, {"loud", true}})), R"({"greeting":"HELLO, you"})");
  EXPECT_EQ(ReasonOf(runs.Call(**greet, {{"name", "nobody"}})), "NOBODY_THERE");
  EXPECT_FALSE((*greet)->params->Check({{"name", ""}}).ok());
  EXPECT_EQ((*greet)->spec.repeat, Repeat::kIdempotent);
}

}  // namespace
}  // namespace lamppost::rpc
