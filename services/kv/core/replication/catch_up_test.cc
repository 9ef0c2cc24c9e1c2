#include "services/kv/core/replication/catch_up.h"

#include <map>
#include <memory>
#include <optional>
#include <random>
#include <string>
#include <utility>

#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/write_log.h"
#include "services/kv/core/testing/samples.h"
#include "services/kv/core/testing/store_audit.h"
#include "services/kv/core/testing/table_store.h"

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
    store_.Stage(key, version);
    store_.Commit();
  }

  CatchUp Open(const VersionVector& from, const VersionVector& to) const {
    return CatchUp(store_.storage.Snapshot(), from, to);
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

  testing::TableStore store_;
};

TEST_F(CatchUpTest, ReturnsASingleEmptyChunkForAnEmptyStore) {
  CatchUp catch_up = Open({}, {{kA, 7}});
  const CatchUp::Chunk chunk = Next(&catch_up, kAll);
  EXPECT_TRUE(chunk.last);
  EXPECT_TRUE(chunk.entries.empty());
  EXPECT_EQ(chunk.progress, 7u);
  EXPECT_EQ(chunk.from, VersionVector());
}

// Counts the reads of records.
class GetCounter : public testing::CountingReader {
 public:
  GetCounter(const StoreReader* store, size_t* gets)
      : CountingReader(store, Space::kData, gets), gets_(gets) {}

  absl::StatusOr<std::optional<std::string>> Get(Space space, absl::string_view key) const override {
    if (space == Space::kData) ++*gets_;
    return CountingReader::Get(space, key);
  }

 private:
  size_t* const gets_;
};

TEST_F(CatchUpTest, DoesNotReadALargeValueForEachOfItsWrites) {
  for (uint64_t counter = 1; counter < 1000; ++counter) Write("hot", counter, kA);
  Write("hot", 1000, kA, std::string(kAll, 'v'));
  size_t gets = 0;
  CatchUp catch_up(std::make_unique<GetCounter>(&store_.storage, &gets), {}, {{kA, 1000}});
  CatchUp::Chunk chunk;
  while (!chunk.last) chunk = Next(&catch_up, kAll);
  EXPECT_EQ(FormatEntries(chunk), "hot1000A");
  EXPECT_LT(gets, 10u);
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
  CatchUp catch_up(store_.storage.Snapshot(), {}, {{kA, 2}, {kB, 8}}, options);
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
  CatchUp catch_up(store_.storage.Snapshot(), {}, {{kA, 9}}, options);
  for (int step = 0; step < 2; ++step) {
    const CatchUp::Chunk searching = Next(&catch_up, kAll);
    EXPECT_EQ(FormatEntries(searching), "");
    EXPECT_EQ(searching.progress, 0u);
    EXPECT_FALSE(searching.last);
  }
  const CatchUp::Chunk first = Next(&catch_up, kAll);
  EXPECT_EQ(FormatEntries(first), "wanted33A wanted66A");
  EXPECT_EQ(first.progress, 6u);
  EXPECT_EQ(first.from, VersionVector());
  const CatchUp::Chunk last = Next(&catch_up, kAll);
  EXPECT_EQ(last.from, (VersionVector{{kA, 6}}));
  EXPECT_EQ(FormatEntries(last), "wanted99A");
  EXPECT_TRUE(last.last);
}

TEST_F(CatchUpTest, ReachedCapsEachTargetCounterAtTheProgress) {
  EXPECT_EQ(Reached({{kA, 5}, {kB, 2}}, 3), (VersionVector{{kA, 3}, {kB, 2}}));
  EXPECT_EQ(Reached({}, 3), VersionVector());
}

TEST_F(CatchUpTest, SkipsAKeyOfTheLogWhoseVersionHasBeenDropped) {
  Write("gone", 1, kA);
  ASSERT_TRUE(store_.table.Drop("gone").ok());
  Write("b", 2, kA);
  CatchUp catch_up = Open({}, {{kA, 2}});
  EXPECT_EQ(FormatEntries(Next(&catch_up, kAll)), "b2A");
}

TEST_F(CatchUpTest, ReturnsDataLossForADamagedLog) {
  Write("a", 1, kA);
  store_.Tamper(Space::kLog, EncodeSegmentKey({0, 1, 99}), "\1\5cut");
  EXPECT_EQ(Open({}, {{kA, 1}}).Next(kAll).status().code(), absl::StatusCode::kDataLoss);
}

TEST_F(CatchUpTest, ReturnsDataLossForADamagedStateOrDictionary) {
  Write("a", 1, kA);
  for (const absl::string_view key : {kStateKey, kDictionaryKey}) {
    store_.Commit();  // Restores the state.
    store_.Tamper(Space::kMeta, std::string(key), "damaged");
    EXPECT_EQ(Open({}, {{kA, 1}}).Next(kAll).status().code(), absl::StatusCode::kDataLoss) << key;
  }
}

TEST_F(CatchUpTest, ReportsDamageOnlyOnTheTurnOfTheRecord) {
  for (uint64_t i = 1; i <= 6; ++i) {
    Write(absl::StrCat("k", 7 - i), i, kA, std::string(i < 4 ? 100 : 200, 'v'));
  }
  store_.Tamper(Space::kData, "k1", "no version");
  CatchUp catch_up = Open({}, {{kA, 6}});
  EXPECT_EQ(FormatEntries(Next(&catch_up, 400)), "k61A k52A k43A");
  EXPECT_EQ(FormatEntries(Next(&catch_up, 400)), "k34A k25A");
  EXPECT_EQ(catch_up.Next(400).status().code(), absl::StatusCode::kDataLoss);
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
        const CatchUp::Chunk chunk = Next(&catch_up, 1 + random() % 200);
        ASSERT_TRUE(chunk.from.IsCoveredBy(reached));
        for (const KeyedVersion& entry : chunk.entries) {
          Timestamp& have = received[entry.key];
          have = std::max(have, entry.version.timestamp);
        }
        reached.RaiseAll(Reached(catch_up.to(), chunk.progress));
        done = chunk.last;
      }
    }
    for (const auto& [key, version] : testing::Dump(store_.storage, testing::Tombstones::kIncluded)) {
      ASSERT_EQ(received[key], version.timestamp) << "round " << round;
    }
  }
}

class ScanCounter : public testing::CountingReader {
 public:
  ScanCounter(const Store& store, size_t* visits)
      : CountingReader(&store, Space::kData, visits), snapshot_(store.Snapshot()) {}

  std::unique_ptr<Scratch> NewScratch() const override { return snapshot_->NewScratch(); }

 private:
  const std::unique_ptr<StoreReader> snapshot_;
};

// With the second number of keys, the search does not fit into the scratch space on disk.
TEST(CatchUpBeyondTheLog, ScansTheRecordsOnceIfTheyFitOnDisk) {
  for (const size_t keys : {MemoryStorage::kScratchBlocksMax, 5 * MemoryStorage::kScratchBlocksMax}) {
    testing::TableStore store(/*log_bytes_max=*/0);
    std::map<std::pair<uint64_t, std::string>, std::string> written;
    for (size_t i = 0; i < keys; ++i) {
      Version version;
      version.timestamp = {1 + i * 7919 % (keys / 3), kA};
      version.value = Value{Value::Kind::kText, std::string(i == 9 ? 2000 : i % 20, 'v')};
      store.Stage(absl::StrCat(i), version);
      written[{version.timestamp.counter, absl::StrCat(i)}] = version.value->bytes;
    }
    store.Commit();
    size_t visits = 0;
    CatchUpOptions options;
    options.sorts_on_disk = true;
    options.search_bytes_max = 400;
    CatchUp catch_up(std::make_unique<ScanCounter>(store.storage, &visits), {}, {{kA, keys}}, options);
    auto expected = written.begin();
    for (CatchUp::Chunk chunk; !chunk.last;) {
      chunk = catch_up.Next(1).value();
      for (const auto& [key, version] : chunk.entries) {
        ASSERT_NE(expected, written.end());
        EXPECT_EQ(std::pair(version.timestamp.counter, key), expected->first);
        EXPECT_EQ(version.value->bytes, (expected++)->second);
      }
      if (expected != written.end()) ASSERT_GT(expected->first.first, chunk.progress) << "an event is split";
    }
    EXPECT_EQ(expected, written.end());
    EXPECT_EQ(visits == keys, keys == MemoryStorage::kScratchBlocksMax) << visits;
  }
}

}  // namespace
}  // namespace lamppost::kv
