#include "services/kv/core/replication/expirer.h"

#include <string>
#include <vector>

#include "gtest/gtest.h"
#include "services/kv/core/testing/parts_fixture.h"

namespace lamppost::kv {
namespace {

class FindExpiredTest : public testing::PartsTest {
 protected:
  using Keys = std::vector<std::string>;

  Keys FindAt(uint64_t now_ms, uint64_t horizon_unix_ms, uint64_t stable = UINT64_MAX) {
    group_.now_ms = now_ms;
    return expirer_.FindExpired([&] { return Horizon{stable, horizon_unix_ms}; });
  }

  Proposer proposer_{&parts_};
  Expirer expirer_{&parts_, &proposer_};
};

TEST_F(FindExpiredTest, WorksInBoundedSteps) {
  options_.expiries_max = 2;
  for (const char* key : {"a", "b", "c"}) Write(key, "1", /*ttl_ms=*/10);
  Commit();
  EXPECT_EQ(FindAt(0, 0), Keys{});
  EXPECT_EQ(FindAt(1000, 1000), (Keys{"a", "b"}));
  EXPECT_EQ(expirer_.NextTimeoutMs(), 0u);
  EXPECT_EQ(FindAt(1000, 1000), Keys{"c"});
  EXPECT_EQ(expirer_.NextTimeoutMs(), UINT64_MAX);
}

TEST_F(FindExpiredTest, FollowsThePaceOfWritesWhileThereAreSome) {
  for (int i = 0; i < 500; ++i) Write(std::to_string(i), "1", /*ttl_ms=*/10);
  Commit();
  collector_.BeginGroup();
  const auto find_after_writes = [this](int writes) {
    for (int i = 0; i < writes; ++i) Write("other", "1");
    collector_.BeginGroup();
    return FindAt(group_.now_ms, 1000).size();
  };
  const size_t after_one = find_after_writes(1);
  EXPECT_LT(after_one, 40u) << "a single write does not wait for a long sweep";
  EXPECT_GT(expirer_.NextTimeoutMs(), 0u);
  EXPECT_GT(find_after_writes(100), 100u) << "the sweep keeps up with many writes";
  group_.now_ms += 1000;
  EXPECT_EQ(find_after_writes(0), options_.expiries_max);
}

TEST_F(FindExpiredTest, SearchesAtIntervals) {
  Write("a", "1", /*ttl_ms=*/10);
  Commit();
  EXPECT_EQ(FindAt(1000, 1), Keys{});
  EXPECT_EQ(FindAt(1000 + options_.expiry_ms, 2), Keys{}) << "nothing can have expired, so it does not read";
  EXPECT_EQ(FindAt(1001 + options_.expiry_ms, 10), Keys{}) << "the next search is not due";
  EXPECT_EQ(FindAt(1000 + 2 * options_.expiry_ms, 10), Keys{"a"});
}

TEST_F(FindExpiredTest, FindsValuesThatExpireAfterASearchFoundNone) {
  EXPECT_EQ(FindAt(0, 0), Keys{});
  Write("a", "1", /*ttl_ms=*/10);
  Commit();
  EXPECT_EQ(FindAt(1000, 1000), Keys{"a"});
}

TEST_F(FindExpiredTest, WaitsUntilAllMembersHaveTheAmendmentsAndHavePassedTheExpiry) {
  Write("put", "1", /*ttl_ms=*/10);
  Proposal proposal;
  proposal.operations.emplace_back("amended", action::Increment{1, ChangeIfGiven(Expiry::After(10))});
  const auto never = [](const auto&) { return false; };
  const uint64_t counter = writer_.Write(proposal, RequestTag(), 0, never, never)->result.version.counter;
  Commit();
  group_.unix_ms = 5000;
  EXPECT_EQ(FindAt(1000, 9, counter), Keys{});
  EXPECT_EQ(FindAt(2000, 10, counter - 1), Keys{"put"});
  EXPECT_EQ(FindAt(3000, 10, /*stable=*/0), Keys{"put"});
  EXPECT_EQ(FindAt(4000, 10, counter), (Keys{"amended", "put"}));
}

}  // namespace
}  // namespace lamppost::kv
