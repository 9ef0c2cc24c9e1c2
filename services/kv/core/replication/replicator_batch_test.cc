// Writes that concern many keys at once.
#include <gtest/gtest.h>

#include <string>

#include "services/common/error.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/testing/replicator_fixture.h"

namespace lamppost::kv {
namespace {

using testing::ReplicatorTest;

// The batch would not fit into B's memory, so replication would stop.
TEST_F(ReplicatorTest, RejectsABatchThatRenewsTooManyBytes) {
  ReportMemoryOfB(60 << 20);
  Proposal renewal;
  for (const char* key : {"a", "b", "c"}) {
    const Value value{Value::Kind::kText, std::string(size_t{3} << 20, 'v')};
    cluster_.Run(0, [&](Replicator* replicator) {
      replicator->Propose({1, {{key, action::Put{value}}}, ""});
    });
    renewal.operations.emplace_back(key, action::Expire{{Expiry::After(1000)}});
  }
  cluster_.Run(0, [&](Replicator* replicator) { replicator->Propose(renewal); });
  EXPECT_EQ(ErrorReason(recorder_.last_reply.status()), "BATCH_TOO_LARGE");
  renewal.operations.pop_back();
  cluster_.Run(0, [&](Replicator* replicator) { replicator->Propose(renewal); });
  EXPECT_TRUE(recorder_.last_reply.ok());
}

TEST_F(ReplicatorTest, ACheckOfAValueHoldsOnlyForALiveStringWithTheseBytes) {
  const auto run = [&](Operation operation) {
    cluster_.Run(0, [&](Replicator* replicator) { replicator->Propose({1, {operation}, ""}); });
    return recorder_.last_reply;
  };
  const auto holds = [&](const char* bytes) {
    Operation check("k", action::Check());
    check.condition = {.kind = WriteCondition::Kind::kValue, .bytes = bytes};
    const absl::StatusOr<WriteResult> result = run(check);
    EXPECT_TRUE(result.ok() ? result->version.counter == 0
                            : ErrorReason(result.status()) == "CONDITION_FAILED");
    return result.ok();
  };
  EXPECT_FALSE(holds(""));
  ASSERT_TRUE(run({"k", action::Increment{7, ExpiryChange{Expiry::After(1000)}}}).ok());
  EXPECT_TRUE(holds("7"));
  EXPECT_FALSE(holds("07"));
  cluster_.Advance(1000);
  EXPECT_FALSE(holds("7"));
  ASSERT_TRUE(run({"k", action::ChangeFields{{Value::Kind::kSet, {{"member", Value()}}}}}).ok());
  EXPECT_FALSE(holds("")) << "the header of a collection has no bytes";
}

TEST_F(ReplicatorTest, KeepingTheLosersOfAPrefixSparesNewerValues) {
  const auto put = [&](testing::NodeIndex node, const char* key, const char* text, uint64_t ttl_ms = 0) {
    cluster_.Run(node, [&](Replicator* replicator) {
      replicator->Propose({1, {{key, action::Put{{Value::Kind::kText, text}, Expiry::After(ttl_ms)}}}, ""});
    });
  };
  const auto value_of = [&](const char* key) {
    return VersionReader(&cluster_.disk(0)).Get(key).value().value().value.value_or(Value()).bytes;
  };
  for (const char* key : {"changed", "plain"}) put(0, key, "loser");
  put(0, "expired", "loser", /*ttl_ms=*/60000);
  for (const char* key : {"other", "changed", "plain", "expired"}) put(1, key, "winner");
  Settle();
  put(0, "changed", "newer");
  cluster_.Advance(60000);
  Proposal request;
  request.resolution_request = {"", std::nullopt, Resolution::kLoserKept, std::nullopt, /*is_prefix=*/true};
  cluster_.Run(0, [&](Replicator* replicator) { replicator->Propose(request); });
  ASSERT_TRUE(recorder_.last_reply.ok());
  EXPECT_EQ(recorder_.last_reply->resolved, 2u);
  EXPECT_EQ(cluster_.replicator(0).ledger().open(), 1u);
  EXPECT_EQ(value_of("plain"), "loser");
  EXPECT_EQ(value_of("changed"), "newer");
  EXPECT_EQ(value_of("expired"), "winner");
}

}  // namespace
}  // namespace lamppost::kv
