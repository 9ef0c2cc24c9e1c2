#include "services/kv/core/store/table.h"

#include <random>
#include <string>
#include <utility>

#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"
#include "services/kv/core/testing/store_audit.h"
#include "services/kv/core/testing/table_store.h"
#include "services/kv/core/value/amendments.h"
#include "services/storage/testing/memory_storage.h"

namespace lamppost::kv {
namespace {

using testing::Audit;

class TableTest : public ::testing::Test {
 protected:
  static Version At(uint64_t counter, std::optional<std::string> text, const std::string& node_id = "A") {
    Version version;
    version.timestamp = {counter, {node_id, 1}};
    if (text) version.value = Value{Value::Kind::kText, *std::move(text)};
    return version;
  }

  MergeResult Apply(const std::string& key, const Version& version) {
    state_.received.Raise(version.timestamp.origin, version.timestamp.counter);
    const absl::StatusOr<MergeResult> merge = table_.Apply(key, version, Arrival());
    EXPECT_TRUE(merge.ok()) << merge.status();
    return merge.value_or(MergeResult::kSame);
  }

  // Commits the group and checks that the store's records agree. Returns the number of operations.
  size_t Commit() {
    WriteBatch batch;
    table_.WriteTo(&batch);
    const size_t operations = batch.operations().size();
    batch.Put(Space::kMeta, std::string(kStateKey), EncodeState(state_));
    EXPECT_TRUE(storage_.Commit(batch, Durability::kSync).ok());
    table_.Committed();
    EXPECT_TRUE(table_.ChangedKeys("", "").empty());
    EXPECT_EQ(Audit(storage_), "");
    return operations;
  }

  std::string TextOf(const std::string& key) {
    const absl::StatusOr<const Version*> found = table_.Find(key);
    EXPECT_TRUE(found.ok());
    if (!found.ok() || *found == nullptr) return "absent";
    return (*found)->value ? (*found)->value->bytes : "deleted";
  }

  MemoryStorage storage_;
  State state_;
  Table table_{&storage_, &state_, testing::kLargeLogBytes};
};

TEST_F(TableTest, FindsStagedAndCommittedVersions) {
  EXPECT_EQ(TextOf("x"), "absent");
  EXPECT_TRUE(table_.ChangedKeys("", "").empty());
  EXPECT_EQ(Apply("x", At(1, "one")), MergeResult::kReplaces);
  EXPECT_FALSE(table_.ChangedKeys("", "").empty());
  EXPECT_EQ(TextOf("x"), "one");
  Commit();
  EXPECT_EQ(TextOf("x"), "one");
  Apply("x", At(2, std::nullopt));
  EXPECT_EQ(TextOf("x"), "deleted");
  Commit();
  EXPECT_EQ(TextOf("x"), "deleted");
  EXPECT_EQ(state_.keys, 0u);
  EXPECT_EQ(state_.tombstones, 1u);
}

TEST_F(TableTest, DoesNotWrapADamagedCountAround) {
  Apply("x", At(1, "one"));
  Commit();
  state_.keys = 0;
  Apply("x", At(2, std::nullopt));
  EXPECT_EQ(state_.keys, 0u);
}

TEST_F(TableTest, IgnoresLowerAndEqualVersions) {
  Apply("x", At(5, "five"));
  Commit();
  EXPECT_EQ(Apply("x", At(4, "four", "B")), MergeResult::kLosesConcurrent);
  EXPECT_EQ(Apply("x", At(5, "five")), MergeResult::kSame);
  EXPECT_TRUE(table_.ChangedKeys("", "").empty());
  EXPECT_EQ(Commit(), 0u);
  EXPECT_EQ(TextOf("x"), "five");
}

TEST_F(TableTest, WritesEachKeyOncePerGroup) {
  Apply("x", At(1, "1"));
  Apply("x", At(2, std::nullopt));
  Apply("x", At(3, "3"));
  EXPECT_EQ(Commit(), 4u) << "its version, a segment of the log, the counts and the dictionary";
  Apply("x", At(4, "4"));
  Apply("x", At(5, "5"));
  EXPECT_EQ(Commit(), 2u) << "the dictionary has not changed";
  EXPECT_EQ(state_.keys, 1u);
  EXPECT_EQ(state_.max_write, 5u);
}

TEST_F(TableTest, KeepsCountsIndexAndHashConsistentUnderRandomWrites) {
  std::mt19937_64 random(6);
  for (int group = 0; group < 300; ++group) {
    for (uint64_t i = random() % 6; i > 0; --i) {
      const std::string key = absl::StrCat("k", random() % 8);
      const std::optional<std::string> text =
          random() % 3 == 0 ? std::nullopt : std::make_optional(absl::StrCat(random() % 100));
      Apply(key, At(1 + random() % 500, text, random() % 2 == 0 ? "A" : "B"));
    }
    Commit();
    ASSERT_FALSE(HasFailure()) << "group " << group;
  }
}

// The result is the same for a version in the group and in the store.
TEST_F(TableTest, FindsAVersionWithAnUncoveredCausalContext) {
  const Origin a{"A", 1};
  const Origin b{"B", 1};
  const auto beyond = [](Table* table) {
    const absl::StatusOr<const Version*> found = table->FindBeyondVersionVector("x");
    return found.ok() && *found != nullptr ? (*found)->timestamp.counter : 0;
  };
  state_.version_vector = {{a, 3}, {b, 9}};
  EXPECT_EQ(beyond(&table_), 0u) << "the key has no version";
  Version version = At(9, "v", "B");
  version.causal_context = CausalContext(VersionVector{{a, 5}}, 9);
  Apply("x", version);
  EXPECT_EQ(beyond(&table_), 9u) << "its writer knew more writes of A";
  Commit();
  EXPECT_EQ(beyond(&table_), 9u);
  Table fresh(&storage_, &state_, testing::kLargeLogBytes);
  EXPECT_EQ(beyond(&fresh), 9u);
  state_.version_vector.Raise(a, 5);
  EXPECT_EQ(beyond(&table_), 0u);
  EXPECT_EQ(beyond(&fresh), 0u);
}

TEST_F(TableTest, ReturnsDataLossForADamagedVersionAndChangesNothing) {
  WriteBatch batch;
  batch.Put(Space::kData, "x", "garbage");
  ASSERT_TRUE(storage_.Commit(batch, Durability::kSync).ok());
  EXPECT_EQ(table_.Find("x").status().code(), absl::StatusCode::kDataLoss);
  EXPECT_EQ(table_.Apply("x", At(1, "v"), Arrival()).status().code(), absl::StatusCode::kDataLoss);
  EXPECT_TRUE(table_.ChangedKeys("", "").empty());
  EXPECT_EQ(state_.keys, 0u);
}

TEST_F(TableTest, RemovesAllRecordsOfADroppedKey) {
  Apply("x", At(1, "one"));
  Apply("y", At(2, std::nullopt));
  Apply("z", At(3, "three"));
  Commit();
  ASSERT_TRUE(table_.Drop("x").ok());
  ASSERT_TRUE(table_.Drop("y").ok());
  ASSERT_TRUE(table_.Drop("never there").ok());
  EXPECT_EQ(TextOf("x"), "absent");
  EXPECT_EQ(TextOf("y"), "absent");
  Commit();
  EXPECT_EQ(TextOf("x"), "absent");
  EXPECT_EQ(state_.keys, 1u);
  EXPECT_EQ(state_.tombstones, 0u);
}

// This also holds if the same group has written it.
TEST_F(TableTest, TreatsADroppedKeyAsNewWhenWrittenAgain) {
  Apply("x", At(9, "nine"));
  Commit();
  ASSERT_TRUE(table_.Drop("x").ok());
  EXPECT_EQ(Apply("x", At(2, "two")), MergeResult::kReplaces);
  Apply("y", At(3, "three"));
  ASSERT_TRUE(table_.Drop("y").ok());
  Commit();
  EXPECT_EQ(TextOf("x"), "two");
  EXPECT_EQ(TextOf("y"), "absent");
  ASSERT_TRUE(table_.Drop("x").ok());
  EXPECT_EQ(Apply("x", At(2, "two")), MergeResult::kReplaces)
      << "the same version comes back in the same group";
  Commit();
  EXPECT_EQ(TextOf("x"), "two");
}

TEST_F(TableTest, ReplacesATombstoneWithAnotherOfTheSameCounter) {
  Apply("x", At(5, std::nullopt, "A"));
  Commit();
  Apply("x", At(5, std::nullopt, "B"));
  Commit();
  Apply("x", At(6, "six"));
  Commit();
  EXPECT_EQ(state_.tombstones, 0u);
}

TEST_F(TableTest, DoesNotCountSystemKeys) {
  const std::string own("\0own", 4);
  Apply(own, At(1, "one"));
  Commit();
  EXPECT_EQ(state_.keys, 0u);
  Apply(own, At(2, std::nullopt));
  Commit();
  EXPECT_EQ(state_.tombstones, 0u);
  ASSERT_TRUE(table_.Drop(own).ok());
  Commit();
}

TEST_F(TableTest, RepairKeepsTheHigherVersionAndBreaksTiesDeterministically) {
  const auto repair = [this](const std::string& key, const Version& version) {
    state_.received.Raise(version.timestamp.origin, version.timestamp.counter);
    const absl::StatusOr<bool> changed = table_.Repair(key, version, Arrival());
    EXPECT_TRUE(changed.ok());
    return changed.value_or(false);
  };
  Apply("x", At(5, "five"));
  Commit();
  EXPECT_FALSE(repair("x", At(4, "four")));
  EXPECT_FALSE(repair("x", At(5, "five")));
  const bool takes_other = repair("x", At(5, "FIVE"));
  MemoryStorage other_storage;
  State other_state;
  Table other(&other_storage, &other_state, testing::kLargeLogBytes);
  ASSERT_TRUE(other.Apply("x", At(5, "FIVE"), Arrival()).ok());
  EXPECT_NE(takes_other, *other.Repair("x", At(5, "five"), Arrival()))
      << "both nodes must keep the same version";
  EXPECT_EQ(state_.hash, other_state.hash);
  Commit();
  EXPECT_TRUE(repair("x", At(6, std::nullopt)));
  EXPECT_TRUE(repair("absent", At(1, "one")));
  Commit();
}

// Commit compares the index of expiries with the versions.
TEST_F(TableTest, KeepsTheExpiryIndexConsistent) {
  const auto expiring = [](uint64_t counter, uint64_t expires_unix_ms) {
    Version version = At(counter, "v");
    version.expires_unix_ms = expires_unix_ms;
    return version;
  };
  Apply("x", expiring(1, 500));
  Apply("y", expiring(2, 600));
  Commit();
  EXPECT_TRUE(*table_.HasValue("x", 499));
  EXPECT_FALSE(*table_.HasValue("x", 500));
  Apply("x", expiring(3, 500));  // The same expiry time again.
  Apply("y", At(4, "stays"));
  Commit();
  EXPECT_TRUE(*table_.HasValue("y", UINT64_MAX));
  Apply("y", expiring(5, 700));
  Apply("y", expiring(6, 800));  // Replaced within the same group.
  Apply("x", At(7, std::nullopt));
  Commit();
  EXPECT_FALSE(*table_.HasValue("x", 0));
  EXPECT_TRUE(*table_.HasValue("y", 799));
}

TEST_F(TableTest, KnowsTheFirstExpiry) {
  uint64_t counter = 0;
  const auto first_after = [&](const std::string& key, uint64_t expires_unix_ms) {
    Version version = At(++counter, "v");
    version.expires_unix_ms = expires_unix_ms;
    Apply(key, version);
    Commit();
    return table_.expiries()->FirstExpiryUnixMs("A");
  };
  EXPECT_EQ(first_after("x", 600), 600u);
  EXPECT_EQ(first_after("y", 700), 600u);
  EXPECT_EQ(first_after("z", 550), 550u);
  Table reloaded(&storage_, &state_, testing::kLargeLogBytes);
  ASSERT_TRUE(reloaded.Load().ok());
  EXPECT_LE(reloaded.expiries()->FirstExpiryUnixMs("A"), 550u);
}

TEST_F(TableTest, ReportsChangedSystemKeys) {
  const std::string record = MemberKey("A");
  Apply("x", At(1, "1"));
  Apply(record, At(2, "member"));
  EXPECT_EQ(table_.TakeChangedSystemKeys(), std::vector<std::string>{record});
  Commit();
  EXPECT_EQ(state_.keys, 1u);
  Apply(record, At(1, "older"));
  EXPECT_TRUE(table_.TakeChangedSystemKeys().empty());
  Apply(record, At(3, "newer"));
  EXPECT_EQ(table_.TakeChangedSystemKeys().size(), 1u);
  Commit();
  EXPECT_EQ(state_.keys, 1u);
}

TEST_F(TableTest, AnExtensionLeavesTheIndexAloneUntilItsEntryIsDue) {
  const auto put = [this](uint64_t counter, uint64_t expires_unix_ms) {
    Version version = At(counter, "session");
    version.expires_unix_ms = expires_unix_ms;
    Apply("key", version);
  };
  const auto indexed_unix_ms = [this] {
    Commit();
    return DecodeExpiryKey(storage_.Scan(Space::kExpiries, "", "")->key())->expires_unix_ms;
  };
  const auto stored_keys_at = [this](uint64_t unix_ms) {
    KeyCounts counts = KeyCounts::Read(storage_).value();
    EXPECT_TRUE(counts.MoveTo(storage_, unix_ms, SIZE_MAX).value());
    return counts.Of(0).keys;
  };
  put(1, 1000);
  EXPECT_EQ(indexed_unix_ms(), 1000u);
  put(2, 5000);
  EXPECT_EQ(indexed_unix_ms(), 1000u);
  EXPECT_EQ(stored_keys_at(4999), 1);
  EXPECT_EQ(stored_keys_at(5000), 0);
  table_.CountExpiries(1000, /*reads_max=*/10);
  EXPECT_EQ(indexed_unix_ms(), 5000u);
  put(3, 4000);
  EXPECT_EQ(indexed_unix_ms(), 4000u);
  put(4, 9000);  // Extends the expiry in the same group in which the counts pass the old entry.
  EXPECT_EQ(table_.CountKeys(4500, SIZE_MAX).Of(0), (KeyCounts::Count{1, 1, 9000}));
  EXPECT_EQ(indexed_unix_ms(), 9000u);
  Version large = At(5, std::string(1 << 20, 'v'));
  large.expires_unix_ms = 20'000;
  Apply("key", large);
  EXPECT_EQ(indexed_unix_ms(), 20'000u);
}

TEST_F(TableTest, AnEmptyCollectionStaysUncountedWhenItsEntryMoves) {
  for (const uint64_t counter : {1, 2}) {
    Version header = At(counter, "");
    header.value->kind = Value::Kind::kMap;
    header.expires_unix_ms = 1000 * counter;
    Amendments amendments;
    amendments.additions = {header.timestamp};
    header.amendments = EncodeAmendments(amendments);
    Apply("key", header);
    Commit();
  }
  table_.CountExpiries(1000, /*reads_max=*/10);
  Commit();
  EXPECT_EQ(table_.CountKeys(1001, SIZE_MAX).Of(0).keys, 0);
}

TEST_F(TableTest, AWriteLooksOnlyForElementsThatMayBeStored) {
  struct Store : MemoryStorage {
    void GetMany(Space space, absl::Span<const absl::string_view> keys, size_t bytes_max,
                 OnRead on_read) const override {
      for (const absl::string_view key : keys) read.emplace_back(key);
      MemoryStorage::GetMany(space, keys, bytes_max, on_read);
    }
    mutable std::vector<std::string> read;
  } store;
  Table table(&store, &state_, testing::kLargeLogBytes);
  const auto of_list = [](absl::string_view name) {
    return EncodeElementKey({"k", Value::Kind::kList, name});
  };
  const auto of_map = [](absl::string_view key) { return EncodeElementKey({key, Value::Kind::kMap, "f"}); };
  // These tombstones have arrived before their elements and headers.
  for (const std::string& key : {of_list("b"), of_list("d"), of_map("old")})
    ASSERT_TRUE(table.Apply(key, At(5, std::nullopt), Arrival()).ok());
  WriteBatch batch;
  table.WriteTo(&batch);
  ASSERT_TRUE(store.Commit(batch, Durability::kSync).ok());
  table.Committed();

  const std::vector<std::string> keys = {of_list("a"), of_list("b"),  of_list("c"),
                                         of_list("e"), of_map("new"), of_map("old")};
  table.PrefetchForWrite(std::vector<absl::string_view>(keys.begin(), keys.end()));
  EXPECT_EQ(store.read, (std::vector{of_list("b"), of_list("c"), of_map("old")}));
}

TEST_F(TableTest, TheTombstonesOfACommitShareAListUntilItIsCollected) {
  for (uint64_t counter = 3; const char* key : {"a", "b", "c"}) Apply(key, At(counter++, std::nullopt));
  Commit();
  const std::unique_ptr<Cursor> list = storage_.Scan(Space::kTombstones, "", "");
  EXPECT_EQ(DecodeTombstoneList(list->key(), list->value())->keys, (std::vector<std::string>{"a", "b", "c"}));
  Apply("b", At(5, "concurrent", "B"));
  Commit();
  EXPECT_EQ(table_.tombstones(), 2u);
  EXPECT_EQ(table_.outdated_tombstones(), 1u);
  EXPECT_EQ(table_.TombstoneOf("b").value(), std::nullopt);
  for (const char* key : {"a", "c"}) ASSERT_TRUE(table_.Drop(key).ok());
  table_.ShortenTombstoneList(std::string(list->key()), 3);
  Commit();
  EXPECT_EQ(table_.tombstones() + table_.outdated_tombstones(), 0u);
}

}  // namespace
}  // namespace lamppost::kv
