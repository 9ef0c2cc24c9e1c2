// Tests what a replay returns: the result of the first attempt or nothing, but never a different result.
#include <gtest/gtest.h>

#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "services/kv/core/testing/operations.h"
#include "services/kv/core/testing/replicator_fixture.h"

namespace lamppost::kv {
namespace {

// The nodes form a cluster. They exchange writes only in Settle, so writes in between are concurrent.
class ReplayTest : public testing::ReplicatorTest {
 protected:
  static constexpr testing::NodeIndex kA = 0, kB = 1;
  static constexpr uint64_t kHourMs = 3'600'000;

  WriteResult Send(testing::NodeIndex node, Action action, std::string request_id = "",
                   std::string key = "k") {
    Proposal proposal;
    proposal.operations.emplace_back(std::move(key), std::move(action));
    proposal.request_id = std::move(request_id);
    cluster_.Run(node, [&](Replicator* replicator) { replicator->Propose(proposal); });
    return recorder_.last_reply.value();
  }
  // Sends an Expire that returns the value, always with the same request id. Returns a string, the size of a
  // collection, or "unavailable".
  std::string GetAndExpire(testing::NodeIndex node, Expiry expiry = Expiry::After(kHourMs)) {
    const WriteResult result = Send(node, action::Expire{{expiry}, /*returns_value=*/true}, "id");
    EXPECT_TRUE(result.found);
    if (!result.value) return "unavailable";
    return IsCollection(result.value->kind) ? absl::StrCat(result.size, " members") : result.value->bytes;
  }
  static Action Add(const std::vector<std::string>& members) {
    MapChange change = {Value::Kind::kSet, {}};
    for (const std::string& member : members) change.fields.push_back({member, Value()});
    return action::ChangeFields{std::move(change)};
  }
  static Action Remove(std::string member) {
    return action::ChangeFields{{Value::Kind::kSet, {{std::move(member)}}}};
  }
  // Makes the next write of A later than the latest write of B.
  void AdvanceClockOfA() {
    for (int i = 0; i < 100; ++i) Send(kA, testing::PutText(""), "", "other");
  }
};

TEST_F(ReplayTest, ADeletedValueIsUnavailableAndNoLaterValueReplacesIt) {
  Send(kA, testing::PutText("alice"));
  EXPECT_EQ(GetAndExpire(kA, Expiry::Passed()), "alice");
  EXPECT_EQ(GetAndExpire(kA, Expiry::Passed()), "unavailable");
  Settle();
  Send(kA, testing::PutText("bob"));
  Settle();
  for (const auto node : {kA, kB}) EXPECT_EQ(GetAndExpire(node, Expiry::Passed()), "unavailable");
}

TEST_F(ReplayTest, AStringSurvivesARestartAndLaterRenewalsButNoPut) {
  Send(kA, testing::PutText("alice"));
  EXPECT_EQ(GetAndExpire(kA), "alice");
  Settle();
  Send(kB, action::Expire{{Expiry::After(2 * kHourMs)}});
  Settle();
  cluster_.Crash(kA, testing::Notice::kAtOnce);
  ASSERT_TRUE(cluster_.Start(kA).ok());
  Settle();
  for (const auto node : {kA, kB}) EXPECT_EQ(GetAndExpire(node), "alice");
  Send(kB, testing::PutText("bob"));
  EXPECT_EQ(GetAndExpire(kB), "unavailable");
}

TEST_F(ReplayTest, AConcurrentPutWithALowerTimestampIsNotTheValueOfTheFirstAttempt) {
  Send(kA, testing::PutText("alice"));
  Settle();
  Send(kB, testing::PutText("bob"));
  AdvanceClockOfA();
  EXPECT_EQ(GetAndExpire(kA), "alice");
  Settle();
  for (const auto node : {kA, kB}) EXPECT_EQ(GetAndExpire(node), "unavailable");
}

TEST_F(ReplayTest, ACounterIsAvailableUntilItsNextIncrement) {
  Send(kA, testing::PutText("1"));
  EXPECT_EQ(GetAndExpire(kA), "1");
  EXPECT_EQ(GetAndExpire(kA), "1");
  Send(kA, action::Increment{1});
  EXPECT_EQ(GetAndExpire(kA), "unavailable");
}

TEST_F(ReplayTest, ASetIsAvailableUntilItsNextChange) {
  Send(kA, Add({"a", "b"}));
  EXPECT_EQ(GetAndExpire(kA), "2 members");
  Settle();
  for (const auto node : {kA, kB}) EXPECT_EQ(GetAndExpire(node), "2 members");
  Send(kA, Remove("a"));
  Send(kA, Add({"c"}));
  EXPECT_EQ(GetAndExpire(kA), "unavailable");
}

TEST_F(ReplayTest, AConcurrentRemovalMakesASetUnavailable) {
  Send(kA, Add({"a", "b"}));
  Settle();
  Send(kB, Remove("a"));
  AdvanceClockOfA();
  EXPECT_EQ(GetAndExpire(kA), "2 members");
  Settle();
  for (const auto node : {kA, kB}) EXPECT_EQ(GetAndExpire(node), "unavailable");
}

TEST_F(ReplayTest, OnlyTheNodeOfTheFirstAttemptKnowsTheCounts) {
  EXPECT_EQ(Send(kA, Add({"a"}), "new").added, 1u);
  EXPECT_EQ(Send(kA, Add({"a"}), "again").added, 0u);
  Settle();
  for (const char* const id : {"new", "again"}) {
    EXPECT_TRUE(Send(kA, Add({"a"}), id).has_counts) << id;
    EXPECT_FALSE(Send(kB, Add({"a"}), id).has_counts) << id;
  }
}

TEST_F(ReplayTest, AResolutionOfAPrefixReportsThatConflictsAreOpen) {
  Proposal resolution;
  resolution.resolution_request = {.key = "", .loser = std::nullopt, .keep = Resolution::kWinnerKept};
  resolution.resolution_request->is_prefix = true;
  resolution.request_id = "id";
  const auto resolve = [&] {
    cluster_.Run(kA, [&](Replicator* replicator) { replicator->Propose(resolution); });
    return recorder_.last_reply.value();
  };
  const auto make_conflict = [&](const std::string& key) {
    for (const auto node : {kA, kB}) Send(node, testing::PutText(absl::StrCat("of ", node)), "", key);
    Settle();
  };
  make_conflict("x");
  EXPECT_EQ(resolve().resolved, 1u);
  EXPECT_FALSE(resolve().has_more);
  make_conflict("y");
  EXPECT_TRUE(resolve().has_more);
}

}  // namespace
}  // namespace lamppost::kv
