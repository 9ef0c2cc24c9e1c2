// The operator learns of a dead node. health_under_load_test.cc also measures how soon.
#include "absl/strings/match.h"
#include "gmock/gmock.h"
#include "gtest/gtest.h"
#include "tests/integration/testing/cluster.h"
#include "tests/integration/testing/health_reports.h"
#include "tests/integration/testing/lamppost_command.h"
#include "tests/integration/testing/wait.h"

namespace lamppost::testing {
namespace {

TEST(Health, TheLogAndTheCommandsNameAKilledNode) {
  Cluster cluster({});
  ASSERT_OK(cluster.StartAll());
  const Node& a = *cluster.node("A");
  ASSERT_OK(WaitInSync(a));
  ASSERT_OK(WaitInSync(*cluster.node("B")));
  ASSERT_OK(KillAndWaitForReports(&cluster));
  EXPECT_THAT(RunLamppostAt(a.address(), {"member", "list"}).out,
              ::testing::ContainsRegex("\nC +[a-z]+ +unreachable "));

  const size_t logged = a.Log().size();
  ASSERT_OK(cluster.node("C")->Start());
  EXPECT_OK(WaitInSync(a));
  EXPECT_OK(WaitFor("A to log the return of C", kPatience,
                    [&] { return absl::StrContains(a.Log().substr(logged), "peer C is back after "); }));
}

}  // namespace
}  // namespace lamppost::testing
