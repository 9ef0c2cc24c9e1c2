// The disk space of deleted data comes back without further writes.
#include "services/storage/compactor.h"

#include <algorithm>
#include <filesystem>
#include <memory>
#include <optional>
#include <random>
#include <string>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/synchronization/notification.h"
#include "absl/time/clock.h"
#include "gtest/gtest.h"
#include "rocksdb/listener.h"
#include "services/storage/rocksdb_storage.h"
#include "third_party/compat/rocksdb.h"

namespace lamppost::kv {
namespace {

class CompactorTest : public ::testing::Test {
 protected:
  static constexpr size_t kLargeBytes = 64 << 10;

  void SetUp() override { Reopen(); }
  void Reopen(uint64_t memtable_bytes = 8 << 20, uint64_t interval_ms = 10) {
    storage_.reset();
    RocksDbOptions options;
    options.memtable_bytes = memtable_bytes;
    options.garbage_check_interval_ms = interval_ms;
    storage_ = RocksDbStorage::Open(directory_, options).value();
  }
  void TearDown() override {
    storage_.reset();
    std::filesystem::remove_all(directory_);
  }

  // Writes values that cannot be compressed, or deletes the keys.
  void Write(const std::string& prefix, int keys, std::optional<size_t> value_bytes) {
    WriteBatch batch;
    for (int i = 0; i < keys; ++i) {
      std::string value(value_bytes.value_or(0), '\0');
      for (char& byte : value) byte = static_cast<char>(random_() >> 8);
      if (value_bytes) {
        batch.Put(Space::kData, absl::StrCat(prefix, i), std::move(value));
      } else {
        batch.Remove(Space::kData, absl::StrCat(prefix, i));
      }
    }
    ASSERT_TRUE(storage_->Commit(batch, Durability::kInterval).ok());
  }
  // Of tables and write-ahead logs.
  uint64_t FileBytes() const {
    uint64_t bytes = 0;
    for (const auto& file : std::filesystem::directory_iterator(directory_)) {
      std::error_code gone;
      const uint64_t size = file.file_size(gone);
      if (!gone && (file.path().extension() == ".sst" || file.path().extension() == ".log")) bytes += size;
    }
    return bytes;
  }
  bool HasTable() const {
    return std::any_of(std::filesystem::directory_iterator(directory_), {},
                       [](const auto& file) { return file.path().extension() == ".sst"; });
  }
  // Does not measure again after a success, because the size rises while a later compaction copies a table.
  bool ShrinksTo(uint64_t bytes) const {
    const absl::Time deadline = absl::Now() + absl::Seconds(30);
    while (FileBytes() > bytes) {
      if (absl::Now() > deadline) return false;
      absl::SleepFor(absl::Milliseconds(10));
    }
    return true;
  }

  const std::string directory_ = absl::StrCat(
      ::testing::TempDir(), "/compactor_", ::testing::UnitTest::GetInstance()->current_test_info()->name());
  std::minstd_rand random_;
  std::unique_ptr<RocksDbStorage> storage_;
};

TEST_F(CompactorTest, FreesAFewLargeValuesAmongManySmallOnes) {
  Write("small", 10'000, 20);
  Write("large", 256, kLargeBytes);
  Write("large", 256, std::nullopt);
  EXPECT_TRUE(ShrinksTo(1 << 20)) << FileBytes();
  EXPECT_TRUE(storage_->Get(Space::kData, "small7").value().has_value());
}

TEST_F(CompactorTest, FreesValuesThatTombstonesOrSmallValuesHaveReplaced) {
  Write("large", 256, kLargeBytes);
  Write("large", 256, 300);
  EXPECT_TRUE(ShrinksTo(1 << 20)) << FileBytes();
}

TEST_F(CompactorTest, FreesValuesThatWereDeletedJustBeforeARestart) {
  Reopen(/*memtable_bytes=*/8 << 20, /*interval_ms=*/3'600'000);
  Write("large", 256, kLargeBytes);
  Reopen(/*memtable_bytes=*/8 << 20, /*interval_ms=*/3'600'000);
  Write("large", 256, 300);
  ASSERT_GT(FileBytes(), 256 * kLargeBytes);
  Reopen();
  EXPECT_TRUE(ShrinksTo(1 << 20)) << FileBytes();
}

TEST_F(CompactorTest, RemovesTheMarkersOfManySmallDeletions) {
  Write("small", 30'000, 20);
  Write("small", 30'000, std::nullopt);
  EXPECT_TRUE(ShrinksTo(4096)) << FileBytes();
}

TEST_F(CompactorTest, WritesNoTableWhileAnotherProgramFillsTheDisk) {
  constexpr uint64_t kReserveBytes = 64 << 20;
  Write("large", 16, kLargeBytes);
  Write("large", 15, std::nullopt);
  storage_->CheckSpace(2 * kReserveBytes, kReserveBytes);
  storage_->CheckSpace(kReserveBytes / 2, kReserveBytes);
  absl::SleepFor(absl::Milliseconds(200));
  EXPECT_FALSE(HasTable());
  storage_->CheckSpace(kReserveBytes / 2, kReserveBytes);
  EXPECT_TRUE(ShrinksTo(2 * kLargeBytes)) << FileBytes();
}

// The deletions alone would exceed the compactor's threshold. All writes fit into the memtable, so only the
// compactor could create a table.
TEST_F(CompactorTest, WaitsForTheEndOfASteadyFlowOfNewAndDeletedKeys) {
  constexpr int kKeysPerBatch = 50;
  constexpr int kIntervalMs = 200;
  Reopen(/*memtable_bytes=*/64 << 20, kIntervalMs);
  absl::Time committed = absl::Now();
  bool was_steady = true;
  for (int first = 0; first < 50'000; first += kKeysPerBatch) {
    WriteBatch batch;
    for (int i = first; i < first + kKeysPerBatch; ++i) {
      batch.Put(Space::kData, absl::StrCat("session", i + kKeysPerBatch), "value");
      batch.Remove(Space::kData, absl::StrCat("session", i));
    }
    absl::SleepFor(absl::Milliseconds(1));
    ASSERT_TRUE(storage_->Commit(batch, Durability::kInterval).ok());
    const absl::Time previous = std::exchange(committed, absl::Now());
    was_steady &= committed - previous < absl::Milliseconds(kIntervalMs / 2);
  }
  const bool has_table = HasTable();
  was_steady &= absl::Now() - committed < absl::Milliseconds(kIntervalMs / 2);
  EXPECT_FALSE(was_steady && has_table);
  EXPECT_TRUE(ShrinksTo(64 << 10)) << FileBytes();
}

class HeldFlush : public rocksdb::EventListener {
 public:
  void OnFlushBegin(rocksdb::DB*, const rocksdb::FlushJobInfo&) override {
    has_begun.Notify();
    may_end.WaitForNotification();
  }

  absl::Notification has_begun;
  absl::Notification may_end;
};

// A full node accepts its peer's writes while a quarter of the reserve is spare. If the spare room stayed the
// same during slow compactions, these writes would fill the disk, and the next flush would stop the node.
TEST_F(CompactorTest, CountsTheWritesOnAFullDiskAlsoWhileItIsBusy) {
  constexpr uint64_t kMiB = 1 << 20;
  storage_.reset();
  std::filesystem::remove_all(directory_);
  const auto flush = std::make_shared<HeldFlush>();
  rocksdb::Options options;
  options.create_if_missing = true;
  options.listeners = {flush};
  std::unique_ptr<rocksdb::DB> db;
  ASSERT_TRUE(OpenRocksDb(options, directory_, &db).ok());
  ASSERT_TRUE(db->Put(rocksdb::WriteOptions(), "key", "value").ok());
  Compactor compactor(db.get(), directory_, absl::Hours(1), Compactor::Timing::kLate);
  ASSERT_GT(compactor.CheckSpace(/*free_bytes=*/15 * kMiB, /*reserve_bytes=*/16 * kMiB), 14 * kMiB);

  rocksdb::FlushOptions in_background;
  in_background.wait = false;
  ASSERT_TRUE(db->Flush(in_background).ok());
  flush->has_begun.WaitForNotification();
  ASSERT_TRUE(db->Put(rocksdb::WriteOptions(), "of the peer", std::string(3 * kMiB, 'x')).ok());
  compactor.NoteCommit(3 * kMiB);
  EXPECT_LE(compactor.CheckSpace(12 * kMiB, 16 * kMiB), 9 * kMiB);
  flush->may_end.Notify();
}

}  // namespace
}  // namespace lamppost::kv
