#include "services/kv/core/store/write_log.h"

#include <optional>
#include <string>

#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"
#include "services/kv/core/testing/samples.h"
#include "services/storage/testing/memory_storage.h"

namespace lamppost::kv {
namespace {

using testing::kA;
using testing::kB;

class WriteLogTest : public ::testing::Test {
 protected:
  // Three segments with one long key each fit into the limit, but four do not.
  static constexpr size_t kLongKeyBytes = 10'000;
  static constexpr uint64_t kLimitBytes = 35'000;

  WriteLogTest() {
    state_.dictionary.origins = {kA, kB};
    state_.max_write = 1'000'000;
    log_.emplace(kLimitBytes, &state_);
  }

  absl::Status Reload(uint64_t bytes_max = kLimitBytes) {
    return log_.emplace(bytes_max, &state_).Load(storage_);
  }
  void Commit() {
    WriteBatch batch;
    log_->WriteTo(&batch);
    ASSERT_TRUE(storage_.Commit(batch, Durability::kSync).ok());
  }
  void CommitLongKey(OriginNumber origin, uint64_t counter) {
    log_->Add(origin, counter, std::string(kLongKeyBytes, 'k'));
    Commit();
  }
  // Returns the segments as "A7(7x 3y)": node id and last counter, then each counter and its key's first
  // letter.
  std::string Segments() const {
    std::string text;
    for (auto cursor = storage_.Scan(Space::kLog, "", ""); cursor->Valid(); cursor->Next()) {
      const SegmentKey segment = DecodeSegmentKey(cursor->key()).value();
      absl::StrAppend(&text, state_.dictionary.origins[segment.origin].node_id, segment.last_counter, "(");
      const auto append = [&](uint64_t counter, absl::string_view key) {
        absl::StrAppend(&text, counter, key.substr(0, 1), " ");
      };
      EXPECT_TRUE(ReadSegment(cursor->value(), append).ok());
      text.back() = ')';
    }
    return text;
  }

  MemoryStorage storage_;
  DataState state_;
  std::optional<WriteLog> log_;
};

TEST_F(WriteLogTest, WritesOneSegmentForEachOriginOfACommit) {
  log_->Add(0, 300, "x");
  log_->Add(1, 5, "y");
  log_->Add(0, 300, "z");
  log_->Add(0, 2, "w");
  Commit();
  Commit();
  log_->Add(1, 6, "y");
  Commit();
  EXPECT_EQ(Segments(), "A300(300x 300z 2w)B5(5y)B6(6y)");
  EXPECT_TRUE(state_.log_start.empty());
}

TEST_F(WriteLogTest, RemovesTheOldestSegmentsAndRaisesItsStart) {
  CommitLongKey(1, 50);
  CommitLongKey(1, 7);
  CommitLongKey(0, 1);
  EXPECT_TRUE(state_.log_start.empty());
  CommitLongKey(0, 2);
  EXPECT_EQ(Segments(), "A1(1k)A2(2k)B7(7k)");
  EXPECT_EQ(state_.log_start, (VersionVector{{kB, 50}}));
  CommitLongKey(0, 3);
  CommitLongKey(0, 4);
  EXPECT_EQ(state_.log_start, (VersionVector{{kA, 1}, {kB, 50}})) << "the start never falls";
}

TEST_F(WriteLogTest, StaysWithinItsLimitWithManySmallCommits) {
  for (uint64_t counter = 1; counter <= 5000; ++counter) {
    log_->Add(0, counter, "k");
    Commit();
  }
  uint64_t bytes = 0;
  uint64_t segments = 0;
  for (auto cursor = storage_.Scan(Space::kLog, "", ""); cursor->Valid(); cursor->Next(), ++segments)
    bytes += cursor->key().size() + cursor->value().size();
  EXPECT_LE(bytes, kLimitBytes);
  EXPECT_GE(segments, 100u);
  EXPECT_EQ(state_.log_start.At(kA), 5000 - segments);
}

TEST_F(WriteLogTest, KeepsNothingOfACommitThatExceedsTheLimit) {
  for (uint64_t counter = 1; counter <= 4; ++counter)
    log_->Add(0, counter, std::string(kLongKeyBytes, "kl"[counter % 2]));
  Commit();
  EXPECT_EQ(Segments(), "");
  EXPECT_EQ(state_.log_start, (VersionVector{{kA, 4}}));
}

TEST_F(WriteLogTest, StartCoversOmittedVersions) {
  log_->Omit(0, 9);
  log_->Omit(0, 4);
  log_->Add(1, 5, "y");
  Commit();
  EXPECT_EQ(Segments(), "B5(5y)");
  EXPECT_EQ(state_.log_start, (VersionVector{{kA, 9}}));
}

TEST_F(WriteLogTest, KeepsTheSizeAndTheAgeOfSegmentsAcrossAReload) {
  CommitLongKey(1, 3);
  CommitLongKey(0, 2);
  CommitLongKey(0, 1);
  ASSERT_TRUE(Reload().ok());
  CommitLongKey(0, 4);
  EXPECT_EQ(Segments(), "A1(1k)A2(2k)A4(4k)");
  ASSERT_TRUE(Reload(kLimitBytes - kLongKeyBytes).ok());
  CommitLongKey(0, 5);
  EXPECT_EQ(Segments(), "A4(4k)A5(5k)");
  EXPECT_EQ(state_.log_start, (VersionVector{{kA, 2}, {kB, 3}}));
}

// A repair can store the keys of one event in several commits.
TEST_F(WriteLogTest, DoesNotOverwriteASegmentWithTheSameCounterAfterAReload) {
  log_->Add(0, 5, "x");
  Commit();
  ASSERT_TRUE(Reload().ok());
  log_->Add(0, 5, "y");
  Commit();
  EXPECT_EQ(Segments(), "A5(5x)A5(5y)");
}

TEST_F(WriteLogTest, ReturnsDataLossForDamagedSegments) {
  for (const std::string& key :
       {std::string("short"), EncodeSegmentKey({2, 1, 0}), EncodeSegmentKey({0, state_.max_write + 1, 0})}) {
    MemoryStorage damaged;
    WriteBatch batch;
    batch.Put(Space::kLog, key, "");
    ASSERT_TRUE(damaged.Commit(batch, Durability::kSync).ok());
    EXPECT_TRUE(absl::IsDataLoss(WriteLog(kLimitBytes, &state_).Load(damaged)));
  }
  const auto fail = [](uint64_t, absl::string_view) { ADD_FAILURE() << "the key is incomplete"; };
  EXPECT_TRUE(absl::IsDataLoss(ReadSegment({"\1\0\5key", 6}, fail)));
}

TEST_F(WriteLogTest, ALargeEventHasSmallSegmentsOrIsLeftOut) {
  ASSERT_TRUE(Reload(/*bytes_max=*/2'000'000).ok());
  for (int i = 0; i < 100; ++i) log_->Add(0, 7, std::string(kLongKeyBytes, "kl"[i % 2]));
  Commit();
  int keys = 0;
  for (const auto cursor = storage_.Scan(Space::kLog, "", ""); cursor->Valid(); cursor->Next()) {
    EXPECT_LT(cursor->value().size(), 300'000u);
    ASSERT_TRUE(ReadSegment(cursor->value(), [&](uint64_t counter, absl::string_view) {
                  keys += counter == 7;
                }).ok());
  }
  EXPECT_EQ(keys, 100);
  EXPECT_EQ(state_.log_start.At(kA), 0u);
  for (int i = 0; i < 300; ++i) log_->Add(0, 8, std::string(kLongKeyBytes, "kl"[i % 2]));
  Commit();
  EXPECT_EQ(state_.log_start.At(kA), 8u);
}

}  // namespace
}  // namespace lamppost::kv
