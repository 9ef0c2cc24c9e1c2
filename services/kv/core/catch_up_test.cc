#include "services/kv/core/catch_up.h"

#include <map>
#include <memory>
#include <optional>
#include <random>
#include <string>
#include <utility>

#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"
#include "services/kv/core/record.h"
#include "services/kv/core/table.h"
#include "services/kv/core/testing/samples.h"
#include "services/storage/testing/memory_storage.h"

namespace lamppost::kv {
namespace {

using testing::kA;
using testing::kB;
constexpr uint64_t kAll = 1 << 20;

class CatchUpTest : public ::testing::Test {
 protected:
  void Write(const std::string& key, uint64_t counter, const Origin& origin, const std::string& text = "v") {
    Version version;
    version.timestamp = {counter, origin};
    version.value = Value{Value::Kind::kText, text};
    ASSERT_TRUE(table_.Apply(key, version).ok());
    WriteBatch batch;
    table_.WriteTo(&batch);
    ASSERT_TRUE(storage_.Commit(batch, Durability::kSync).ok());
    table_.Committed();
  }

  CatchUp Open(const VersionVector& from, const VersionVector& to) const {
    return CatchUp(storage_.Snapshot(), from, to);
  }

  static CatchUp::Chunk Next(CatchUp* catch_up, uint64_t bytes_max) {
    absl::StatusOr<CatchUp::Chunk> chunk = catch_up->Next(bytes_max);
    EXPECT_TRUE(chunk.ok()) << chunk.status();
    return chunk.ok() ? *std::move(chunk) : CatchUp::Chunk();
  }

  // Formats the entries as "x3A y4B": key, counter and node id.
  static std::string FormatEntries(const CatchUp::Chunk& chunk) {
    std::string text;
    for (const KeyedVersion& entry : chunk.entries) {
      absl::StrAppend(&text, text.empty() ? "" : " ", entry.key, entry.version.timestamp.counter,
                      entry.version.timestamp.origin.node_id);
    }
    return text;
  }

  MemoryStorage storage_;
  State state_;
  Table table_{&storage_, &state_};
};

TEST_F(CatchUpTest, ReturnsASingleEmptyChunkForAnEmptyStore) {
  CatchUp catch_up = Open({}, {{kA, 7}});
  const CatchUp::Chunk chunk = Next(&catch_up, kAll);
  EXPECT_TRUE(chunk.last);
  EXPECT_TRUE(chunk.entries.empty());
  EXPECT_EQ(chunk.progress, 7u);
  EXPECT_EQ(chunk.from, VersionVector());
}

TEST_F(CatchUpTest, OrdersVersionsByCounterAcrossOrigins) {
  Write("a", 5, kA);
  Write("b", 1, kB);
  Write("c", 3, kA);
  Write("d", 4, kB);
  CatchUp catch_up = Open({}, {{kA, 5}, {kB, 4}});
  EXPECT_EQ(FormatEntries(Next(&catch_up, kAll)), "b1B c3A d4B a5A");
}

TEST_F(CatchUpTest, SkipsCoveredAndReplacedVersions) {
  Write("a", 1, kA);
  Write("b", 2, kA);
  Write("b", 3, kA);
  Write("c", 4, kB);
  CatchUp catch_up = Open({{kA, 1}, {kB, 4}}, {{kA, 3}, {kB, 4}});
  EXPECT_EQ(FormatEntries(Next(&catch_up, kAll)), "b3A");
}

TEST_F(CatchUpTest, KeepsEntriesWithTheSameCounterInTheSameChunk) {
  for (const char* key : {"a", "b", "c"}) Write(key, 2, kA);
  Write("d", 2, kB);
  Write("e", 3, kA);
  CatchUp catch_up = Open({}, {{kA, 3}, {kB, 2}});
  const CatchUp::Chunk first = Next(&catch_up, 1);
  EXPECT_EQ(FormatEntries(first), "a2A b2A c2A d2B");
  EXPECT_FALSE(first.last);
  EXPECT_EQ(first.progress, 2u);
  const CatchUp::Chunk second = Next(&catch_up, 1);
  EXPECT_EQ(FormatEntries(second), "e3A");
  EXPECT_TRUE(second.last);
  EXPECT_EQ(second.from, (VersionVector{{kA, 2}, {kB, 2}}));
}

TEST_F(CatchUpTest, KeepsChunksCloseToTheRequestedSize) {
  for (uint64_t i = 1; i <= 100; ++i) Write(absl::StrCat("k", i), i, kA, std::string(100, 'v'));
  CatchUp catch_up = Open({}, {{kA, 100}});
  size_t chunks = 0;
  size_t entries = 0;
  for (bool last = false; !last; ++chunks) {
    const CatchUp::Chunk chunk = Next(&catch_up, 1000);
    last = chunk.last;
    entries += chunk.entries.size();
    EXPECT_LE(chunk.bytes, 1200u);
    EXPECT_TRUE(last || chunk.bytes >= 1000);
  }
  EXPECT_EQ(entries, 100u);
  EXPECT_GE(chunks, 10u);
}

TEST_F(CatchUpTest, IgnoresWritesAfterTheSnapshot) {
  Write("a", 1, kA);
  CatchUp catch_up = Open({}, {{kA, 1}});
  Write("a", 2, kA);
  Write("b", 3, kA);
  EXPECT_EQ(FormatEntries(Next(&catch_up, kAll)), "a1A");
}

// An unfinished Sync has stored entries that the node's own version vector does not cover. One of them may
// have replaced a version that `to` covers, so they are sent as well.
TEST_F(CatchUpTest, SendsVersionsThatTheTargetDoesNotCover) {
  Write("a", 1, kA);
  Write("a", 9, kB);
  Write("b", 2, kA);
  CatchUp catch_up = Open({}, {{kA, 2}});
  const CatchUp::Chunk first = Next(&catch_up, 1);
  EXPECT_EQ(FormatEntries(first), "b2A");
  const CatchUp::Chunk second = Next(&catch_up, 1);
  EXPECT_EQ(FormatEntries(second), "a9B");
  EXPECT_TRUE(second.last);
  EXPECT_EQ(second.from, (VersionVector{{kA, 2}})) << "`from` never exceeds `to`";
}

TEST_F(CatchUpTest, CanSkipVersionsThatTheTargetDoesNotCover) {
  Write("a", 1, kA);
  Write("a", 9, kB);
  Write("b", 2, kA);
  Write("c", 3, kA);
  CatchUpOptions options;
  options.uncovered = CatchUpOptions::Uncovered::kLeftOut;
  CatchUp catch_up(storage_.Snapshot(), {}, {{kA, 2}, {kB, 8}}, options);
  const CatchUp::Chunk chunk = Next(&catch_up, kAll);
  EXPECT_EQ(FormatEntries(chunk), "b2A");
  EXPECT_TRUE(chunk.last);
  EXPECT_EQ(chunk.progress, 8u);
}

TEST_F(CatchUpTest, SendsOnlySelectedKeysAndLimitsVisitsPerChunk) {
  for (uint64_t i = 1; i <= 9; ++i) Write(absl::StrCat(i % 3 == 0 ? "wanted" : "other", i), i, kA);
  CatchUpOptions options;
  options.wants = [](absl::string_view key) { return key[0] == 'w'; };
  options.visits_max = 4;
  options.entries_max = 2;
  CatchUp catch_up(storage_.Snapshot(), {}, {{kA, 9}}, options);
  const CatchUp::Chunk first = Next(&catch_up, kAll);
  EXPECT_EQ(FormatEntries(first), "wanted33A");
  EXPECT_EQ(first.progress, 4u);
  const CatchUp::Chunk second = Next(&catch_up, kAll);
  EXPECT_EQ(FormatEntries(second), "wanted66A");
  EXPECT_EQ(second.progress, 8u);
  EXPECT_EQ(second.from, (VersionVector{{kA, 4}}));
  const CatchUp::Chunk last = Next(&catch_up, kAll);
  EXPECT_EQ(FormatEntries(last), "wanted99A");
  EXPECT_TRUE(last.last);
}

TEST_F(CatchUpTest, ReachedCapsEachTargetCounterAtTheProgress) {
  EXPECT_EQ(Reached({{kA, 5}, {kB, 2}}, 3), (VersionVector{{kA, 3}, {kB, 2}}));
  EXPECT_EQ(Reached({}, 3), VersionVector());
}

TEST_F(CatchUpTest, ReturnsDataLossForAnIndexEntryWithoutAVersion) {
  WriteBatch batch;
  batch.Put(Space::kIndex, EncodeIndexKey({1, kA}, "gone"), "");
  ASSERT_TRUE(storage_.Commit(batch, Durability::kSync).ok());
  CatchUp catch_up = Open({}, {{kA, 1}});
  EXPECT_EQ(catch_up.Next(kAll).status().code(), absl::StatusCode::kDataLoss);
}

// Appends all keys that are read to a string.
class RecordingSnapshot : public StoreReader {
 public:
  RecordingSnapshot(std::unique_ptr<StoreReader> snapshot, std::string* reads)
      : snapshot_(std::move(snapshot)), reads_(reads) {}

  absl::StatusOr<std::optional<std::string>> Get(Space space, absl::string_view key) const override {
    absl::StrAppend(reads_, key);
    return snapshot_->Get(space, key);
  }
  std::unique_ptr<Cursor> Scan(Space space, absl::string_view start, absl::string_view end) const override {
    return snapshot_->Scan(space, start, end);
  }
  std::unique_ptr<Cursor> ScanReverse(Space space, absl::string_view start,
                                      absl::string_view end) const override {
    return snapshot_->ScanReverse(space, start, end);
  }

 private:
  const std::unique_ptr<StoreReader> snapshot_;
  std::string* const reads_;
};

TEST_F(CatchUpTest, ReadsLaterChunksInKeyOrderAndLimitsTheirMemory) {
  uint64_t counter = 0;
  for (const char* key : {"i", "h", "g", "f", "e", "d"}) Write(key, ++counter, kA, std::string(100, 'v'));
  for (const char* key : {"c", "b", "a"}) Write(key, ++counter, kA, std::string(1000, 'v'));
  std::string reads;
  CatchUp catch_up(std::make_unique<RecordingSnapshot>(storage_.Snapshot(), &reads), {}, {{kA, counter}});
  EXPECT_EQ(FormatEntries(Next(&catch_up, 300)), "i1A h2A g3A");
  EXPECT_EQ(std::exchange(reads, ""), "ihg");
  EXPECT_EQ(FormatEntries(Next(&catch_up, 300)), "f4A e5A d6A");
  EXPECT_EQ(std::exchange(reads, ""), "def");
  EXPECT_EQ(FormatEntries(Next(&catch_up, 300)), "c7A");
  EXPECT_EQ(std::exchange(reads, ""), "ac") << "one large value is enough";
  EXPECT_EQ(FormatEntries(Next(&catch_up, 300)), "b8A");
  EXPECT_EQ(FormatEntries(Next(&catch_up, 300)), "a9A");
  EXPECT_EQ(reads, "b");
}

TEST_F(CatchUpTest, ReportsDamageOnlyOnTheTurnOfTheRecord) {
  for (uint64_t i = 1; i <= 6; ++i) {
    Write(absl::StrCat("k", 7 - i), i, kA, std::string(i < 4 ? 100 : 200, 'v'));
  }
  std::string incomplete = IndexStart(kA, 256);
  incomplete.pop_back();
  WriteBatch damaged_index;
  damaged_index.Put(Space::kIndex, incomplete, "");
  WriteBatch missing_version;
  missing_version.Remove(Space::kData, "k1");
  for (const WriteBatch& damage : {damaged_index, missing_version}) {
    ASSERT_TRUE(storage_.Commit(damage, Durability::kSync).ok());
    CatchUp catch_up = Open({}, {{kA, 6}});
    EXPECT_EQ(FormatEntries(Next(&catch_up, 300)), "k61A k52A k43A");
    EXPECT_EQ(FormatEntries(Next(&catch_up, 300)), "k34A k25A") << "the damage has been read, too";
    EXPECT_EQ(catch_up.Next(300).status().code(), absl::StatusCode::kDataLoss);
  }
}

// Interrupts catch-ups at random places and continues them on later snapshots, while more is written. At the
// end, the receiver must have the latest version of every key.
TEST_F(CatchUpTest, SendsEveryKeyWhenResumedOnLaterSnapshots) {
  std::mt19937_64 random(7);
  uint64_t counter = 0;
  VersionVector to;
  for (int round = 0; round < 200; ++round) {
    std::map<std::string, Timestamp> received;
    VersionVector reached;
    for (bool done = false; !done;) {
      for (uint64_t i = random() % 5; i > 0; --i) {
        const Origin& origin = random() % 2 == 0 ? kA : kB;
        Write(absl::StrCat("k", random() % 12), ++counter, origin);
        to.Raise(origin, counter);
      }
      CatchUp catch_up = Open(reached, to);
      for (uint64_t chunks = 1 + random() % 4; chunks > 0 && !done; --chunks) {
        const CatchUp::Chunk chunk = Next(&catch_up, 1 + random() % 40);
        ASSERT_TRUE(chunk.from.IsCoveredBy(reached));
        for (const KeyedVersion& entry : chunk.entries) {
          Timestamp& have = received[entry.key];
          have = std::max(have, entry.version.timestamp);
        }
        reached.RaiseAll(Reached(catch_up.to(), chunk.progress));
        done = chunk.last;
      }
    }
    for (auto cursor = storage_.Scan(Space::kData, "", ""); cursor->Valid(); cursor->Next()) {
      const Version version = *DecodeVersion(cursor->value());
      ASSERT_EQ(received[std::string(cursor->key())], version.timestamp) << "round " << round;
    }
  }
}

}  // namespace
}  // namespace lamppost::kv
