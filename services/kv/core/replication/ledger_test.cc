#include "services/kv/core/replication/ledger.h"

#include <functional>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"
#include "services/common/error.h"
#include "services/kv/core/replication/resolution.h"
#include "services/kv/core/testing/operations.h"
#include "services/kv/core/value/amendments.h"
#include "services/storage/testing/memory_storage.h"

namespace lamppost::kv {
namespace {

class LedgerTest : public ::testing::Test {
 protected:
  LedgerTest() { options_.node_id = "A"; }

  static Version Written(uint64_t counter, const std::string& text) {
    Version version;
    version.timestamp = {counter, {"A", 1}};
    version.value = Value{Value::Kind::kText, text};
    return version;
  }
  void Lose(uint64_t counter, const std::string& text = "lost") {
    ledger_.AddLoss("x", Written(1000, "won"), Written(counter, text));
  }
  // Writes operations as the replicator does. Returns their keys.
  std::vector<std::string> Collect(const std::function<void(Ledger::Write)>& run) {
    std::vector<std::string> keys;
    run([&](const std::vector<Operation>& operations) {
      ++counter_;
      for (const Operation& operation : operations) {
        Version record;
        record.timestamp = {counter_, {"A", 1}};
        record.value = testing::ValuePutBy(operation);
        EXPECT_TRUE(table_.Apply(operation.key, record, Arrival()).ok());
        keys.push_back(operation.key);
      }
      return absl::OkStatus();
    });
    for (const std::string& key : table_.TakeChangedSystemKeys())
      ledger_.OnRecordChanged(key, *table_.Find(key));
    return keys;
  }
  std::vector<std::string> Record() {
    return Collect([this](Ledger::Write write) { ledger_.RecordLosses(write); });
  }
  std::vector<std::string> EnforceBounds(bool is_first_responding = true) {
    return Collect([=](Ledger::Write write) { ledger_.EnforceBounds(is_first_responding, write); });
  }
  static std::string EntryOf(uint64_t loser) { return ConflictKey({loser, {"A", 1}}, "x"); }
  absl::StatusOr<Conflict> ReadEntry(uint64_t loser) {
    const Version* const record = *table_.Find(EntryOf(loser));
    if (record == nullptr) return absl::NotFoundError("the ledger has no such entry");
    return ReadConflict(EntryOf(loser), *record);
  }
  absl::StatusOr<PlannedResolution> Resolve(Resolution keep, bool is_forced = false) {
    Proposal request;
    request.resolution_request = {.key = "x", .loser = std::nullopt, .keep = keep, .is_forced = is_forced};
    return PlanResolution(request, ledger_, &table_, VersionVector(), group_.unix_ms);
  }

  using Keys = std::vector<std::string>;
  ReplicatorOptions options_;
  MemoryStorage storage_;
  DataState state_;
  Table table_{&storage_, &state_, /*log_bytes_max=*/0};
  Group group_;
  Ledger ledger_{options_, &table_, &group_};
  uint64_t counter_ = 2000;
};

TEST_F(LedgerTest, RecordsEachLosingWriteOnce) {
  Lose(1);
  Lose(1);
  EXPECT_EQ(Record(), Keys{EntryOf(1)});
  Lose(1);
  EXPECT_EQ(Record(), Keys());
  EXPECT_EQ(ledger_.open(), 1u);
}

TEST_F(LedgerTest, DoesNotRecordALosingWriteAgainIfItsEntryIsCorrupt) {
  Lose(1);
  Record();
  WriteBatch damage;
  damage.Put(Space::kData, EntryOf(1), "?");
  ASSERT_TRUE(storage_.Commit(damage, Durability::kSync).ok());
  Table uncached(&storage_, &state_, /*log_bytes_max=*/0);
  ASSERT_FALSE(uncached.TimestampOf(EntryOf(1)).ok());

  Ledger ledger(options_, &uncached, &group_);
  ledger.OnRecordChanged(EntryOf(1), *table_.Find(EntryOf(1)));
  ledger.AddLoss("x", Written(1000, "won"), Written(1, "lost"));
  EXPECT_EQ(Collect([&](Ledger::Write write) { ledger.RecordLosses(write); }), Keys());
}

TEST_F(LedgerTest, IgnoresARetryOfTheSameRequest) {
  Version loser = Written(1, "once");
  Version winner = Written(2, "once");
  loser.request = winner.request = {"id", 7, RequestTag::Before::kAbsent};
  ledger_.AddLoss("x", winner, loser);
  EXPECT_EQ(Record(), Keys());
}

TEST_F(LedgerTest, DropsTheFirstLosingWritesOverTheLimitOfAGroup) {
  options_.ledger.entries_max = 2;
  for (uint64_t loser = 1; loser <= 3; ++loser) Lose(loser);
  EXPECT_EQ(Record(), (Keys{EntryOf(2), EntryOf(3)}));
  EXPECT_EQ(EnforceBounds(), Keys{LedgerDroppedKey("A")});
  EXPECT_EQ(ledger_.dropped(), 1u);
}

TEST_F(LedgerTest, DropsTheOldestEntriesAndLeavesSomeRoom) {
  options_.ledger.entries_max = 16;
  for (uint64_t loser = 17; loser >= 1; --loser) {
    Lose(loser);
    Record();
  }
  EXPECT_EQ(EnforceBounds(), (Keys{EntryOf(17), EntryOf(16), EntryOf(15), LedgerDroppedKey("A")}))
      << "the age of the record counts, and an eighth of the room becomes free";
  EXPECT_EQ(ledger_.size(), 14u);
  EXPECT_EQ(EnforceBounds(), Keys());
}

TEST_F(LedgerTest, DropsEntriesOverTheByteLimit) {
  options_.ledger.bytes_max = 10000;
  for (uint64_t loser = 1; loser <= 3; ++loser) {
    Lose(loser, std::string(4000, 'v'));
    Record();
  }
  EXPECT_GT(ledger_.bytes(), 12000u);
  EXPECT_EQ(EnforceBounds(), (Keys{EntryOf(1), LedgerDroppedKey("A")}));
  EXPECT_LT(ledger_.bytes(), 10000u);
}

TEST_F(LedgerTest, OtherMembersEnforceTheBoundsIfTheFirstOneDoesNot) {
  options_.ledger.entries_max = 1;
  for (uint64_t loser = 1; loser <= 2; ++loser) {
    Lose(loser);
    Record();
  }
  EXPECT_EQ(EnforceBounds(/*is_first_responding=*/false), Keys());
  group_.now_ms += 5000;
  EXPECT_FALSE(EnforceBounds(/*is_first_responding=*/false).empty());
  EXPECT_EQ(ledger_.size(), 1u);
  EXPECT_EQ(EnforceBounds(/*is_first_responding=*/false), Keys());
  Lose(3);
  Record();
  EXPECT_EQ(EnforceBounds(/*is_first_responding=*/false), Keys()) << "the wait starts again";
}

TEST_F(LedgerTest, SumsTheEntriesDroppedByAllNodes) {
  Version record = Written(1, "");
  for (const auto& [node_id, dropped] : {std::pair("A", 3), std::pair("B", 4), std::pair("A", 5)}) {
    record.value->bytes = EncodeLedgerDropped(dropped);
    ledger_.OnRecordChanged(LedgerDroppedKey(node_id), &record);
  }
  EXPECT_EQ(ledger_.dropped(), 9u);
}

TEST_F(LedgerTest, ResolutionReplacesALaterValueOnlyIfItIsForced) {
  Lose(1);
  Record();
  ASSERT_TRUE(table_.Apply("x", Written(1001, "later"), Arrival()).ok());
  for (const Resolution keep : {Resolution::kLoserKept, Resolution::kOtherValue}) {
    EXPECT_EQ(ErrorReason(Resolve(keep).status()), "CONDITION_FAILED");
    EXPECT_TRUE(Resolve(keep, /*is_forced=*/true).ok());
  }
  EXPECT_TRUE(Resolve(Resolution::kWinnerKept).ok());
}

TEST_F(LedgerTest, ResolutionWritesTheKeyAndItsLedgerEntries) {
  EXPECT_EQ(ErrorReason(Resolve(Resolution::kLoserKept).status()), "CONFLICT_UNKNOWN");
  ASSERT_TRUE(table_.Apply("x", Written(1000, "won"), Arrival()).ok());
  Lose(1);
  Record();
  const auto plan = Resolve(Resolution::kLoserKept);
  ASSERT_TRUE(plan.ok()) << plan.status();
  EXPECT_EQ(plan->conflicts, 1u);
  ASSERT_EQ(plan->proposal.operations.size(), 2u);
  EXPECT_EQ(plan->proposal.operations[0].key, "x");
  EXPECT_EQ(testing::ValuePutBy(plan->proposal.operations[0])->bytes, "lost");
  EXPECT_TRUE(plan->proposal.session.Covers({1000, {"A", 1}})) << "both versions are in its causal context";

  Lose(2);
  Record();
  EXPECT_EQ(ErrorReason(Resolve(Resolution::kLoserKept).status()), "CONFLICT_AMBIGUOUS");
  const auto both = Resolve(Resolution::kWinnerKept);
  EXPECT_EQ(both->conflicts, 2u);
  Collect([&](Ledger::Write write) { EXPECT_TRUE(write(both->proposal.operations).ok()); });
  EXPECT_EQ(ledger_.size(), 2u);
  EXPECT_EQ(ledger_.open(), 0u);
}

// Both versions derive their latest content from the same base, so the winner and the loser have the same
// timestamp in the entry.
TEST_F(LedgerTest, ReadsAnEntryWhoseWinnerIsTheTombstoneOfTheLosersBase) {
  for (const bool replaces_expired : {false, true}) {
    const uint64_t base = replaces_expired ? 1 : 2;
    Amendments amendments = AmendmentsOf(Written(base, "extended"));
    Version extended = Written(5, "extended");
    amendments.expiries = {{extended.timestamp, 0}};
    extended.amendments = EncodeAmendments(amendments);
    Version tombstone;
    tombstone.timestamp = {6, {"B", 1}};
    tombstone.replaces_expired = replaces_expired;
    Amendments ended;
    ended.cutoff = amendments.cutoff;
    tombstone.amendments = EncodeAmendments(ended);

    ledger_.AddLoss("x", tombstone, extended);
    Record();
    const absl::StatusOr<Conflict> conflict = ReadEntry(base);
    ASSERT_TRUE(conflict.ok()) << conflict.status();
    EXPECT_EQ(conflict->loser.value, extended.value);
    EXPECT_EQ(conflict->winner.timestamp, conflict->loser.timestamp);
    EXPECT_EQ(RuleOf(*conflict) == DecidedBy::kExpiry, replaces_expired);
  }
}

}  // namespace
}  // namespace lamppost::kv
