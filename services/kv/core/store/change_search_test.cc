// Tests the search through CatchUp, which drops the changes that later versions have replaced.
#include "services/kv/core/store/change_search.h"

#include <algorithm>
#include <memory>
#include <random>
#include <string>
#include <tuple>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "gtest/gtest.h"
#include "services/kv/core/replication/catch_up.h"
#include "services/kv/core/testing/samples.h"
#include "services/kv/core/testing/store_audit.h"
#include "services/kv/core/testing/table_store.h"

namespace lamppost::kv {
namespace {

using testing::kA;
using testing::kB;

class ChangeSearchTest : public ::testing::Test {
 protected:
  using Texts = std::vector<std::string>;

  static Version VersionAt(uint64_t counter, const Origin& origin) {
    return {{counter, origin}, Value{Value::Kind::kText, "v"}, {}, {}};
  }
  static std::string Format(const std::string& key, const Timestamp& timestamp) {
    return absl::StrCat(key, "=", ToString(timestamp));
  }

  // Writes events of up to five keys. Their counters repeat, and do not arrive in order.
  static void WriteRandomly(uint64_t seed, int distinct_keys, testing::TableStore* store) {
    std::mt19937_64 random(seed);
    for (int event = 0; event < 60; ++event) {
      const uint64_t counter = 1 + random() % 50;
      const Version version = VersionAt(counter, random() % 2 == 0 ? kA : kB);
      for (uint64_t i = 1 + random() % 5; i > 0; --i)
        store->Stage(absl::StrCat("k", random() % distinct_keys), version);
      if (random() % 3 == 0) store->Commit();
    }
    store->Commit();
  }
  // Returns the stored versions that `from` does not cover, in the order of a catch-up.
  static Texts Expected(const testing::TableStore& store, const VersionVector& from) {
    std::vector<std::tuple<Timestamp, std::string>> versions;
    for (const auto& [key, version] : testing::Dump(store.storage, testing::Tombstones::kIncluded)) {
      if (!from.Covers(version.timestamp)) versions.emplace_back(version.timestamp, key);
    }
    std::sort(versions.begin(), versions.end());
    Texts entries;
    for (const auto& [timestamp, key] : versions) entries.push_back(Format(key, timestamp));
    return entries;
  }

  struct Result {
    Texts entries;
    Texts chunks;  // Only those with entries.
    size_t scanned_records = 0;
    size_t search_bytes = 0;  // The maximum.
  };
  // Runs a whole catch-up. Checks that each chunk follows the previous one, and that no counter spans two.
  static Result CatchUpFrom(const testing::TableStore& store, const VersionVector& from,
                            CatchUpOptions options = {}) {
    Result result;
    CatchUp catch_up(
        std::make_unique<testing::CountingReader>(&store.storage, Space::kData, &result.scanned_records),
        from, store.state.received, options);
    VersionVector reached = from;
    uint64_t progress = 0;
    for (int step = 0; step < 100'000; ++step) {
      const CatchUp::Chunk chunk = catch_up.Next(UINT64_MAX).value();
      result.search_bytes = std::max(result.search_bytes, catch_up.search_bytes());
      EXPECT_TRUE(chunk.from.IsCoveredBy(reached));
      Texts entries;
      for (const auto& [key, version] : chunk.entries) {
        EXPECT_GT(version.timestamp.counter, progress) << "an earlier chunk has claimed this counter";
        EXPECT_LE(version.timestamp.counter, chunk.progress);
        entries.push_back(Format(key, version.timestamp));
      }
      progress = std::max(progress, chunk.progress);
      if (!entries.empty()) {
        reached.RaiseAll(Reached(catch_up.to(), progress));
        result.entries.insert(result.entries.end(), entries.begin(), entries.end());
        result.chunks.push_back(absl::StrJoin(entries, " "));
      }
      if (chunk.last) return result;
    }
    ADD_FAILURE() << "the catch-up does not end";
    return result;
  }
};

TEST_F(ChangeSearchTest, LogAndScanGiveTheSameEntriesForAnyLimits) {
  for (uint64_t seed = 1; seed <= 10 && !HasFailure(); ++seed) {
    const VersionVector from = {{kA, 4 * (seed - 1)}, {kB, seed % 2 * 30}};
    for (const uint64_t log_bytes : {uint64_t{0}, uint64_t{4000}, testing::kLargeLogBytes}) {
      testing::TableStore store(log_bytes);
      WriteRandomly(seed, /*distinct_keys=*/100, &store);
      const Texts expected = Expected(store, from);
      for (const size_t search_bytes : {0, 60, 300, 1500, 1 << 20}) {
        for (const size_t visits : {1, 7, 10000}) {
          SCOPED_TRACE(absl::StrCat("seed ", seed, ", limits ", log_bytes, " ", search_bytes, " ", visits));
          CatchUpOptions options;
          options.search_bytes_max = search_bytes;
          options.visits_max = visits;
          options.entries_max = 1 + seed % 4;
          ASSERT_EQ(CatchUpFrom(store, from, options).entries, expected);
        }
      }
    }
  }
}

TEST_F(ChangeSearchTest, LogAndScanGiveTheSameChunksInASinglePass) {
  testing::TableStore with_log;
  testing::TableStore without_log(0);
  for (testing::TableStore* store : {&with_log, &without_log}) WriteRandomly(1, /*distinct_keys=*/100, store);
  CatchUpOptions options;
  options.entries_max = 5;
  const Result logged = CatchUpFrom(with_log, {}, options);
  const Result scanned = CatchUpFrom(without_log, {}, options);
  EXPECT_EQ(logged.scanned_records, 0u);
  EXPECT_EQ(scanned.scanned_records, without_log.state.keys);
  EXPECT_GT(logged.chunks.size(), 5u);
  EXPECT_EQ(logged.chunks, scanned.chunks);
}

TEST_F(ChangeSearchTest, NeverSplitsABatchThatExceedsAllLimits) {
  for (const uint64_t log_bytes : {uint64_t{0}, testing::kLargeLogBytes}) {
    testing::TableStore store(log_bytes);
    store.Stage("z", VersionAt(1, kA));
    store.Stage("a", VersionAt(3, kA));
    for (int i = 0; i < 200; ++i) {
      store.Stage(absl::StrCat("k", i), VersionAt(2, kA));
      if (i % 10 == 9) store.Commit();
    }
    CatchUpOptions options;
    options.entries_max = 1;
    options.visits_max = 3;
    options.search_bytes_max = 100;
    const Result result = CatchUpFrom(store, {}, options);
    EXPECT_EQ(result.entries.size(), 202u);
    EXPECT_EQ(result.chunks.size(), 3u);
  }
}

TEST_F(ChangeSearchTest, StaysWithinItsMemory) {
  for (const uint64_t log_bytes : {uint64_t{0}, testing::kLargeLogBytes}) {
    testing::TableStore store(log_bytes);
    for (uint64_t i = 0; i < 1000; ++i) store.Stage(absl::StrCat("k", i), VersionAt(1 + i * 7 % 1000, kA));
    store.Commit();
    CatchUpOptions options;
    options.search_bytes_max = 4000;
    options.visits_max = 50;
    const Result result = CatchUpFrom(store, {}, options);
    EXPECT_EQ(result.entries.size(), 1000u);
    EXPECT_LE(result.search_bytes, 4100u);
  }
}

TEST_F(ChangeSearchTest, ScansTheRecordsOnlyIfTheLogDoesNotReachBack) {
  testing::TableStore store(3000);
  for (uint64_t counter = 1; counter <= 100; ++counter) {
    store.Stage(absl::StrCat("k", counter), VersionAt(counter, kA));
    store.Commit();
  }
  const uint64_t start = store.state.log_start.At(kA);
  ASSERT_TRUE(start > 0 && start < 100) << start;
  const Result recent = CatchUpFrom(store, {{kA, start}});
  EXPECT_EQ(recent.entries.size(), 100 - start);
  EXPECT_EQ(recent.scanned_records, 0u);
  const Result older = CatchUpFrom(store, {{kA, start - 1}});
  EXPECT_EQ(older.entries.size(), 101 - start);
  EXPECT_EQ(older.scanned_records, 100u);
}

TEST_F(ChangeSearchTest, FindsVersionsOfAFullSyncAlthoughTheLogOmitsThem) {
  testing::TableStore store;
  store.Stage("copied", VersionAt(5, kB), {Arrival::Way::kFull, "B", 0});
  store.Stage("written", VersionAt(6, kA));
  store.Commit();
  EXPECT_EQ(CatchUpFrom(store, {}).entries, Expected(store, {}));
  EXPECT_EQ(CatchUpFrom(store, {{kB, 5}}).scanned_records, 0u);
}

TEST_F(ChangeSearchTest, ReportsAVersionOnceThatWasStoredTwice) {
  testing::TableStore store;
  for (int time = 0; time < 2; ++time) {
    ASSERT_TRUE(store.table.Drop("x").ok());
    store.Stage("x", VersionAt(5, kA));
    store.Commit();
  }
  EXPECT_EQ(CatchUpFrom(store, {}).entries.size(), 1u);
}

TEST_F(ChangeSearchTest, RestrictsTheScanToARangeOfKeys) {
  testing::TableStore store(0);
  uint64_t counter = 0;
  for (const char* key : {"a", "b1", "b2", "c"}) store.Stage(key, VersionAt(++counter, kA));
  store.Stage("b3", VersionAt(9, kB));
  store.Commit();
  CatchUpOptions options;
  options.keys = KeysWithPrefix("b");
  const Result result = CatchUpFrom(store, {}, options);
  EXPECT_EQ(result.entries, (Texts{Format("b1", {2, kA}), Format("b2", {3, kA}), Format("b3", {9, kB})}));
  EXPECT_EQ(result.scanned_records, 3u);
}

}  // namespace
}  // namespace lamppost::kv
