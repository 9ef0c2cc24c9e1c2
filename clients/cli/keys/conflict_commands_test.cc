#include "clients/cli/keys/conflict_commands.h"

#include <nlohmann/json.hpp>

#include "gmock/gmock.h"
#include "gtest/gtest.h"

namespace lamppost::cli {
namespace {

using nlohmann::json;
using ::testing::HasSubstr;

void SetVersion(uint64_t counter, const char* node_id, kv::v1::DetailedVersion* version) {
  version->mutable_version()->set_counter(counter);
  version->mutable_version()->set_node_id(node_id);
  version->mutable_version()->set_incarnation(uint64_t{1} << 32 | 7);
}

kv::v1::ListConflictsResponse LedgerOf(std::initializer_list<kv::v1::Conflict> conflicts, uint64_t dropped) {
  kv::v1::ListConflictsResponse ledger;
  ledger.mutable_conflicts()->Add(conflicts.begin(), conflicts.end());
  ledger.set_dropped(dropped);
  return ledger;
}

kv::v1::Conflict ExampleConflict() {
  kv::v1::Conflict conflict;
  conflict.set_key("x");
  SetVersion(25, "B", conflict.mutable_loser());
  conflict.mutable_loser()->mutable_value()->set_text("from\nB");
  auto* entry = conflict.mutable_loser()->add_causal_context();
  entry->mutable_origin()->set_node_id("A");
  entry->mutable_origin()->set_incarnation(uint64_t{1} << 32 | 7);
  entry->set_counter(3);
  SetVersion(26, "A", conflict.mutable_winner());
  conflict.mutable_winner()->set_deleted(true);
  conflict.set_decided_by(kv::v1::CONFLICT_RULE_COUNTER);
  conflict.mutable_found_at()->set_seconds(1'800'000'000);
  conflict.set_resolution(kv::v1::CONFLICT_RESOLUTION_OPEN);
  return conflict;
}

TEST(ConflictFormatTest, FormatsConflictsAsATable) {
  EXPECT_EQ(FormatConflicts(LedgerOf({ExampleConflict()}, 2), OutputFormat::kTable, Colour::kOff),
            "KEY  LOSER   VALUE    LOST TO  VALUE      BY       RESOLVED\n"
            "x    25@B.1  from\\nB  26@A.1   (deleted)  counter  open\n"
            "(2 older ones have been dropped, because the ledger was full)\n");
}

TEST(ConflictFormatTest, NamesTheFieldInEveryFormat) {
  kv::v1::Conflict conflict = ExampleConflict();
  conflict.set_field("a");
  conflict.mutable_loser()->clear_causal_context();
  conflict.mutable_winner()->set_deleted(false);
  conflict.mutable_winner()->mutable_value()->set_text("0");
  conflict.set_decided_by(kv::v1::CONFLICT_RULE_BASE);
  EXPECT_EQ(DescribeConflicts(LedgerOf({conflict}, 0), Colour::kOff),
            "x  found 2027-01-15T08:00:00Z, open\n"
            "  lost  25@B.1  a=from\\nB\n"
            "  won   26@A.1  a=0\n"
            "  a put or delete replaces all earlier elements, and concurrent increments of them\n");
  EXPECT_EQ(FormatConflict(conflict, OutputFormat::kRaw, Colour::kOff), "x\t25@B.1\t26@A.1\topen\ta\n");
}

TEST(ConflictFormatTest, DescribesWhyAWriteLost) {
  kv::v1::Conflict resolved = ExampleConflict();
  resolved.set_resolution(kv::v1::CONFLICT_RESOLUTION_LOSER);
  resolved.set_decided_by(kv::v1::CONFLICT_RULE_NODE_ID);
  EXPECT_EQ(DescribeConflicts(LedgerOf({ExampleConflict(), resolved}, 0), Colour::kOff),
            "x  found 2027-01-15T08:00:00Z, open\n"
            "  lost  25@B.1  from\\nB    knew A.1 up to 3\n"
            "  won   26@A.1  (deleted)  did not know B.1\n"
            "  the higher counter won\n"
            "\n"
            "x  found 2027-01-15T08:00:00Z, resolved: loser\n"
            "  lost  25@B.1  from\\nB    knew A.1 up to 3\n"
            "  won   26@A.1  (deleted)  did not know B.1\n"
            "  the counters are equal, so the greater node id won\n");
  EXPECT_EQ(DescribeConflicts(LedgerOf({}, 0), Colour::kOff), "no conflicts\n");
}

TEST(ConflictFormatTest, FormatsConflictsAsJson) {
  const json conflict = json::parse(FormatConflict(ExampleConflict(), OutputFormat::kJson, Colour::kOff));
  EXPECT_EQ(conflict["key"], "x");
  EXPECT_EQ(conflict["loser"]["version"]["counter"], 25);
  EXPECT_EQ(conflict["loser"]["value"]["text"], "from\nB");
  EXPECT_EQ(conflict["loser"]["deleted"], false);
  EXPECT_EQ(conflict["loser"]["causal_context"][0]["counter"], 3);
  EXPECT_EQ(conflict["winner"]["deleted"], true);
  EXPECT_FALSE(conflict["winner"].contains("value"));
  EXPECT_EQ(conflict["decided_by"], "CONFLICT_RULE_COUNTER");
  EXPECT_EQ(conflict["found_at"], "2027-01-15T08:00:00Z");
  EXPECT_EQ(conflict["resolution"], "CONFLICT_RESOLUTION_OPEN");
}

TEST(ConflictFormatTest, FormatsAConflictOnASingleLine) {
  EXPECT_EQ(FormatConflict(ExampleConflict(), OutputFormat::kTable, Colour::kOff),
            "x  25@B.1 from\\nB  lost to  26@A.1 (deleted)  open\n");
  EXPECT_EQ(FormatConflict(ExampleConflict(), OutputFormat::kRaw, Colour::kOff), "x\t25@B.1\t26@A.1\topen\n");
}

TEST(ConflictFormatTest, ShowsHybridTimestampsAsTimes) {
  kv::v1::Conflict conflict = ExampleConflict();
  SetVersion(1'800'000'000'000'025, "B", conflict.mutable_loser());
  SetVersion(1'800'000'005'000'000, "A", conflict.mutable_winner());
  conflict.mutable_loser()->mutable_causal_context(0)->set_counter(1'799'999'999'000'000);
  EXPECT_EQ(
      DescribeConflicts(LedgerOf({conflict}, 0), Colour::kOff),
      "x  found 2027-01-15T08:00:00Z, open\n"
      "  lost  2027-01-15T08:00:00.000025Z@B.1  from\\nB    knew A.1 up to 2027-01-15T07:59:59.000000Z\n"
      "  won   2027-01-15T08:00:05.000000Z@A.1  (deleted)  did not know B.1\n"
      "  the later timestamp won\n");
  EXPECT_THAT(FormatConflict(conflict, OutputFormat::kRaw, Colour::kOff), HasSubstr("1800000000000025@B.1"));
}

TEST(ConflictFormatTest, FormatsResolutions) {
  kv::v1::ResolveConflictResponse response;
  *response.mutable_version() = ExampleConflict().winner().version();
  response.set_resolved(2);
  EXPECT_EQ(FormatResolved(response, OutputFormat::kTable), "OK 26@A.1, 2 conflicts resolved\n");
  response.set_resolved(1);
  EXPECT_EQ(FormatResolved(response, OutputFormat::kTable), "OK 26@A.1, 1 conflict resolved\n");
  EXPECT_EQ(FormatResolved(response, OutputFormat::kRaw), "26@A.1\n");
  response.set_replayed(true);
  EXPECT_THAT(FormatResolved(response, OutputFormat::kTable), HasSubstr("already resolved"));
}

using ::testing::StartsWith;

void SetVersion(uint64_t counter, const char* node_id, clock::v1::Timestamp* version) {
  version->set_counter(counter);
  version->set_node_id(node_id);
  version->set_incarnation(uint64_t{1} << 32 | 7);
}

client::Result<kv::v1::ExplainResponse> ExampleExplanation() {
  client::Result<kv::v1::ExplainResponse> result;
  result.node = "127.0.0.1:8000";
  kv::v1::ExplainResponse& response = result.response;
  response.set_key("x");
  SetVersion(26, "A", response.mutable_current()->mutable_version());
  response.mutable_current()->mutable_value()->set_text("10");
  auto* causal_context = response.mutable_current()->add_causal_context();
  causal_context->mutable_origin()->set_node_id("B");
  causal_context->mutable_origin()->set_incarnation(uint64_t{1} << 32);
  causal_context->set_counter(12);
  response.mutable_arrival()->set_way(kv::v1::ARRIVAL_WAY_CATCH_UP);
  response.mutable_arrival()->set_from("C");
  response.mutable_arrival()->mutable_at()->set_seconds(1'800'000'000);
  response.set_members(3);
  response.set_stable(true);
  kv::v1::Conflict* rival = response.add_rivals();
  rival->set_key("x");
  SetVersion(25, "B", rival->mutable_loser()->mutable_version());
  rival->mutable_loser()->mutable_value()->set_text("20");
  *rival->mutable_winner() = response.current();
  rival->set_resolution(kv::v1::CONFLICT_RESOLUTION_OPEN);
  return result;
}

std::string AsTable(const client::Result<kv::v1::ExplainResponse>& result) {
  return FormatExplanation(result, OutputFormat::kTable, Colour::kOff);
}

TEST(ExplainFormatTest, DescribesTheCurrentVersion) {
  EXPECT_EQ(AsTable(ExampleExplanation()),
            "x = 10\n"
            "  version  26@A.1\n"
            "  arrived  2027-01-15T08:00:00Z, in a catch-up from C\n"
            "  won      over 1 concurrent write\n"
            "  context  B.1:12\n"
            "  stable   all 3 members have it on disk\n"
            "  rival    x  25@B.1 20  lost to  26@A.1 10  open\n");
}

TEST(ExplainFormatTest, DescribesAmendments) {
  auto result = ExampleExplanation();
  kv::v1::DetailedVersion* current = result.response.mutable_current();
  SetVersion(5, "A", current->mutable_base());
  SetVersion(26, "A", current->add_expiry_changes()->mutable_version());
  SetVersion(24, "B", current->add_expiry_changes()->mutable_version());
  current->mutable_expiry_changes(1)->mutable_expires_at()->set_seconds(1'800'000'060);
  EXPECT_THAT(AsTable(result), HasSubstr("  base     5@A.1, the last put or delete\n"));
  EXPECT_THAT(AsTable(result), HasSubstr("  expires  never, the longest of these concurrent changes:\n"
                                         "  expiry   removed by 26@A.1\n"
                                         "  expiry   set to 2027-01-15T08:01:00Z by 24@B.1\n"));
}

TEST(ExplainFormatTest, DescribesACollectionByItsTypeAndSize) {
  auto result = ExampleExplanation();
  kv::v1::CollectionInfo* collection =
      result.response.mutable_current()->mutable_value()->mutable_collection();
  collection->set_type(kv::v1::VALUE_TYPE_SET);
  collection->set_size(70'000);
  kv::v1::FieldWrite* write = result.response.add_field_writes();
  write->set_field("a");
  write->set_removed(true);
  SetVersion(26, "A", write->mutable_version());
  EXPECT_THAT(AsTable(result), StartsWith("x = (set, 70000 elements)\n"));
  EXPECT_THAT(AsTable(result), HasSubstr("  member   a removed  by 26@A.1\n"));
}

TEST(ExplainFormatTest, DescribesHowTheVersionArrived) {
  auto result = ExampleExplanation();
  const auto expect = [&result](kv::v1::ArrivalWay way, const std::string& text) {
    result.response.mutable_arrival()->set_way(way);
    EXPECT_THAT(AsTable(result), HasSubstr("  arrived  2027-01-15T08:00:00Z, " + text + "\n"));
  };
  expect(kv::v1::ARRIVAL_WAY_WRITTEN, "written by this node");
  expect(kv::v1::ARRIVAL_WAY_LIVE, "sent by C when it was written");
  expect(kv::v1::ARRIVAL_WAY_FULL, "from C in a full Sync");
  expect(kv::v1::ARRIVAL_WAY_REPAIR, "from C to repair missing or corrupt data");
}

TEST(ExplainFormatTest, NamesTheMembersThatBlockStability) {
  auto result = ExampleExplanation();
  result.response.set_stable(false);
  kv::v1::StabilityBlocker* blocker = result.response.add_blocked_by();
  blocker->set_node_id("C");
  blocker->set_detail("has A.1 only up to 15");
  blocker = result.response.add_blocked_by();
  blocker->set_address("10.0.0.4:8000");
  blocker->set_detail("has not answered since this node started");
  EXPECT_THAT(AsTable(result), HasSubstr("not yet: C has A.1 only up to 15; 10.0.0.4:8000 has not answered"));
}

TEST(ExplainFormatTest, DescribesDeletedExpiredAndMissingKeys) {
  auto result = ExampleExplanation();
  result.response.mutable_current()->set_deleted(true);
  EXPECT_THAT(AsTable(result), StartsWith("x is deleted\n"));
  EXPECT_THAT(AsTable(result), HasSubstr("will be garbage-collected after --tombstone-retention"));
  result.response.mutable_current()->set_replaces_expired(true);
  EXPECT_THAT(AsTable(result), StartsWith("x expired and was deleted\n"));
  result = ExampleExplanation();
  result.response.set_expired(true);
  EXPECT_THAT(AsTable(result), StartsWith("x has expired; it was 10\n"));
  result = {};
  result.response.set_key("x");
  EXPECT_THAT(AsTable(result), StartsWith("x has no value\n  never written, or deleted"));
  EXPECT_EQ(FormatExplanation(result, OutputFormat::kRaw, Colour::kOff), "");
}

TEST(ExplainFormatTest, PrintsOnlyTheVersionAsRawText) {
  EXPECT_EQ(FormatExplanation(ExampleExplanation(), OutputFormat::kRaw, Colour::kOff), "26@A.1\n");
}

}  // namespace
}  // namespace lamppost::cli
