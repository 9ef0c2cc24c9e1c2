#include "services/kv/core/store/conflict.h"

#include <string>

#include "gtest/gtest.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {
namespace {

Conflict Example() {
  Conflict conflict;
  conflict.key = "x";
  conflict.loser.timestamp = {10, {"A", 1}};
  conflict.loser.value = Value{Value::Kind::kData, std::string("\0\xff", 2)};
  conflict.loser.expires_unix_ms = 1234;
  conflict.winner.timestamp = {11, {"B", 2}};
  conflict.winner.causal_context = CausalContext({{{"B", 2}, 3}});
  conflict.found_unix_ms = 1'800'000'000'000;
  conflict.resolution = Resolution::kLoserKept;
  return conflict;
}

Version Stored(const Conflict& conflict) {
  Version version;
  version.timestamp = {20, {"C", 1}};
  version.value = Value{Value::Kind::kData, EncodeConflict(conflict)};
  return version;
}

TEST(Conflict, RoundTripsThroughEncoding) {
  const Conflict conflict = Example();
  const auto read = DecodeConflict(EncodeConflict(conflict));
  ASSERT_TRUE(read.ok()) << read.status();
  EXPECT_EQ(*read, conflict);
}

TEST(Conflict, RejectsInvalidBytes) {
  const std::string bytes = EncodeConflict(Example());
  for (size_t size = 0; size < bytes.size(); ++size) {
    EXPECT_TRUE(absl::IsDataLoss(DecodeConflict(bytes.substr(0, size)).status())) << size;
  }
  EXPECT_FALSE(DecodeConflict(bytes + "x").ok());
  std::string other = bytes;
  other[0] = 9;
  EXPECT_FALSE(DecodeConflict(other).ok()) << "unknown resolution";
  Conflict swapped = Example();
  std::swap(swapped.loser, swapped.winner);
  EXPECT_FALSE(DecodeConflict(EncodeConflict(swapped)).ok()) << "the higher version cannot be the loser";
}

TEST(Conflict, RejectsAnEntryStoredUnderAnotherKey) {
  const Conflict conflict = Example();
  const std::string key = ConflictKey(conflict.loser.timestamp, conflict.key);
  EXPECT_TRUE(ReadConflict(key, Stored(conflict)).ok());
  EXPECT_FALSE(ReadConflict(ConflictKey(conflict.loser.timestamp, "y"), Stored(conflict)).ok());
  EXPECT_FALSE(ReadConflict(ConflictKey(conflict.winner.timestamp, "x"), Stored(conflict)).ok());
  EXPECT_FALSE(ReadConflict(key, Version()).ok());
}

TEST(Conflict, UsesSystemKeysOrderedByTheLosingWrite) {
  const std::string key = ConflictKey({255, {std::string(kNodeIdBytesMax, 'n'), UINT64_MAX}}, "\xc3\xa4");
  EXPECT_TRUE(IsConflictKey(key));
  EXPECT_TRUE(IsLedgerKey(key));
  EXPECT_TRUE(IsSystemKey(key));
  EXPECT_TRUE(CheckStoredKey(key).ok());
  EXPECT_LT(ConflictKey({255, {"B", 1}}, "x"), ConflictKey({256, {"A", 1}}, "x"));
  EXPECT_NE(ConflictKey({255, {"B", 1}}, "x"), ConflictKey({255, {"B", 1}}, "y"));
  const std::string dropped = LedgerDroppedKey(std::string(kNodeIdBytesMax, 'n'));
  EXPECT_TRUE(IsLedgerKey(dropped));
  EXPECT_TRUE(CheckStoredKey(dropped).ok());
  EXPECT_FALSE(IsConflictKey(dropped));
  EXPECT_FALSE(IsLedgerKey("conflict/x"));
}

TEST(Conflict, RuleIsTheFirstTimestampPartThatDiffers) {
  Conflict conflict;
  conflict.loser.timestamp = {10, {"A", 1}};
  conflict.winner.timestamp = {11, {"A", 1}};
  EXPECT_EQ(RuleOf(conflict), DecidedBy::kCounter);
  conflict.winner.timestamp = {10, {"B", 1}};
  EXPECT_EQ(RuleOf(conflict), DecidedBy::kNodeId);
  conflict.winner.timestamp = {10, {"A", 2}};
  EXPECT_EQ(RuleOf(conflict), DecidedBy::kIncarnation);
}

TEST(LedgerDropped, RoundTripsThroughEncodingAndRejectsInvalidBytes) {
  const auto read = DecodeLedgerDropped(EncodeLedgerDropped(300));
  ASSERT_TRUE(read.ok());
  EXPECT_EQ(*read, 300u);
  EXPECT_TRUE(absl::IsDataLoss(DecodeLedgerDropped("").status()));
  EXPECT_FALSE(DecodeLedgerDropped(EncodeLedgerDropped(300) + "x").ok());
}

// A node that has lost its disk starts counting before it has received its own earlier count.
TEST(LedgerDropped, KeepsTheHigherCounter) {
  const std::string key = LedgerDroppedKey("A");
  EXPECT_EQ(CorrectedLedgerRecord(key, EncodeLedgerDropped(9), EncodeLedgerDropped(300)),
            EncodeLedgerDropped(300));
  EXPECT_FALSE(CorrectedLedgerRecord(key, EncodeLedgerDropped(300), EncodeLedgerDropped(9)));
  EXPECT_FALSE(CorrectedLedgerRecord(key, EncodeLedgerDropped(300), EncodeLedgerDropped(300)));
}

TEST(Conflict, KeepsAResolutionWhenMergedWithAnOpenEntry) {
  const Conflict resolved = Example();
  Conflict open = resolved;
  open.resolution = Resolution::kOpen;
  open.found_unix_ms += 5;
  const std::string key = ConflictKey(open.loser.timestamp, open.key);
  const auto corrected = CorrectedLedgerRecord(key, EncodeConflict(open), EncodeConflict(resolved));
  ASSERT_TRUE(corrected);
  EXPECT_EQ(DecodeConflict(*corrected)->resolution, resolved.resolution);
  EXPECT_FALSE(CorrectedLedgerRecord(key, EncodeConflict(resolved), EncodeConflict(open)));
  EXPECT_FALSE(CorrectedLedgerRecord(key, EncodeConflict(open), EncodeConflict(open)));
}

// B's header knew B's writes up to 30, and its cutoff covered those before 5. A had seen B's writes up to 10,
// and deletes the key at 20.
EndedWrites ExampleOfEndedWrites() {
  const Origin b{"B", 1};
  EndedWrites ended;
  ended.key = "jobs";
  ended.known = {{b, 30}};
  ended.seen = {{b, 10}};
  ended.before.base = {5, b};
  ended.after.base = ended.winner = {20, {"A", 1}};
  return ended;
}

TEST(EndedWritesTest, IncludesOnlyUnseenWritesThatTheMergeHasEnded) {
  const EndedWrites ended = ExampleOfEndedWrites();
  const auto includes_put = [&](uint64_t counter, const char* node_id = "B") {
    return ended.Includes({{counter, {node_id, 1}}, Value(), {}});
  };
  EXPECT_TRUE(includes_put(11));
  EXPECT_FALSE(includes_put(10)) << "the winner has seen it";
  EXPECT_FALSE(includes_put(21)) << "it has survived";
  EXPECT_FALSE(includes_put(11, "C")) << "the loser did not know it";
  const auto includes_run = [&](uint64_t first, uint64_t last) {
    return ended.Includes({{}, std::nullopt, {{{"B", 1}, {first, last, {}}}}});
  };
  EXPECT_TRUE(includes_run(6, 25));
  EXPECT_FALSE(includes_run(6, 10));
  EXPECT_FALSE(includes_run(4, 25)) << "the loser itself has deleted it";
}

TEST(EndedWritesTest, IsReadOnlyIfCompleteAndOlderThanItsRecord) {
  const std::string bytes = EncodeEndedWrites(ExampleOfEndedWrites());
  const auto read = [](const std::string& stored, uint64_t counter) {
    Version record;
    record.timestamp = {counter, {"A", 1}};
    record.value = Value{Value::Kind::kData, stored};
    return ReadEndedWrites(EndedWritesKey(stored), record);
  };
  EXPECT_EQ(EncodeEndedWrites(read(bytes, 31).value()), bytes);
  EXPECT_FALSE(read(bytes, 19).ok());
  for (size_t size = 0; size < bytes.size(); ++size)
    EXPECT_FALSE(read(bytes.substr(0, size), 31).ok()) << size;
}

}  // namespace
}  // namespace lamppost::kv
