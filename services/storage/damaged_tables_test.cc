// Tests that damage is found, that a damaged store is set aside, and that its intact blocks stay readable.
#include <fcntl.h>
#include <sys/resource.h>
#include <unistd.h>

#include <atomic>
#include <chrono>
#include <filesystem>
#include <map>
#include <memory>
#include <string>
#include <thread>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/time/clock.h"
#include "gtest/gtest.h"
#include "services/common/error.h"
#include "services/storage/damaged_store.h"
#include "services/storage/data_directory.h"
#include "services/storage/rocksdb_storage.h"
#include "services/storage/table_check.h"
#include "services/storage/testing/test_files.h"

namespace lamppost::kv {
namespace {

namespace fs = std::filesystem;

class DamagedTablesTest : public ::testing::Test {
 protected:
  void SetUp() override {
    const std::string test = ::testing::UnitTest::GetInstance()->current_test_info()->name();
    directory_ = (fs::canonical(::testing::TempDir()) / ("damaged_" + test)).string();
    fs::remove_all(directory_);
  }
  void TearDown() override {
    storage_.reset();
    fs::remove_all(directory_);
  }

  void Open() {
    storage_.reset();
    RocksDbOptions options;
    options.on_damage = [this](const absl::Status& status) { damage_ = status; };
    auto opened = RocksDbStorage::Open(directory_, options);
    ASSERT_TRUE(opened.ok()) << opened.status();
    storage_ = *std::move(opened);
  }
  void Put(Space space, const std::string& key, const std::string& value) {
    WriteBatch batch;
    batch.Put(space, key, value);
    ASSERT_TRUE(storage_->Commit(batch, Durability::kSync).ok());
  }
  // Writes a table for this part. Opening a store moves the contents of its log into a table.
  void FillTable(char part) {
    Open();
    for (int i = 0; i < 100; ++i) {
      const std::string key = absl::StrFormat("%c%02d", part, i);
      Put(Space::kData, key, RandomBytes(1000, i));
      Put(Space::kLog, key, "");
    }
    Put(Space::kMeta, absl::StrFormat("identity-%c", part), "of a table");
    Open();
  }
  absl::Status Check() {
    Pace pace(0);
    return storage_->CheckTables(&pace);
  }
  static std::vector<std::string> TablesIn(const std::string& directory) {
    return FilesEndingIn(directory, ".sst");
  }
  std::map<std::string, std::string> Files(const std::string& folder = "") const {
    std::map<std::string, std::string> files;
    for (const fs::directory_entry& entry : fs::directory_iterator(directory_ + folder)) {
      if (entry.is_regular_file() && entry.path().filename() != "LOCK")
        files[entry.path().filename()] = ReadBytes(entry.path());
    }
    return files;
  }
  // Returns the readable data. A value that may be outdated ends with "?".
  std::map<std::string, std::string> Readable() {
    storage_.reset();
    const auto before = Files();
    std::map<std::string, std::string> values;
    const absl::Status status = ReadDamagedStore(directory_, [&](const ReadableEntry& entry) {
      if (entry.space != Space::kData) return;
      EXPECT_TRUE(
          values.emplace(entry.key, absl::StrCat(entry.value, entry.may_be_outdated ? "?" : "")).second);
    });
    EXPECT_TRUE(status.ok()) << status;
    EXPECT_TRUE(Files() == before) << "reading has changed the directory";
    return values;
  }
  static void FlipBitIn(const std::string& file, const std::string& text) {
    const size_t at = ReadBytes(file).find(text);
    ASSERT_NE(at, std::string::npos);
    FlipBit(file, at);
  }

  std::string directory_;
  std::unique_ptr<RocksDbStorage> storage_;
  absl::Status damage_;
};

TEST_F(DamagedTablesTest, ReportsNoDamageInIntactTables) {
  FillTable('a');
  FillTable('b');
  EXPECT_TRUE(Check().ok());
  EXPECT_TRUE(damage_.ok());
}

// The check must find damage even if the running store has parts of the table in its caches.
TEST_F(DamagedTablesTest, FindsAFlippedBitAnywhereInATable) {
  FillTable('a');
  ASSERT_TRUE(storage_->Get(Space::kData, "a50").ok());
  const std::string table = TablesIn(directory_).front();
  const size_t size = fs::file_size(table);
  for (const size_t at : {size_t{10}, size / 2, size - 1000, size - 50, size - 5}) {
    FlipBit(table, at);
    EXPECT_EQ(ErrorReason(Check()), "DATA_CORRUPT") << at << " of " << size;
    EXPECT_NE(Check().message().find(table), std::string::npos);
    FlipBit(table, at);
  }
  EXPECT_TRUE(Check().ok());
}

// A node with too many connections must not treat its tables as damaged.
TEST_F(DamagedTablesTest, ReportsATableThatCannotBeOpenedAsUnchecked) {
  FillTable('a');
  ASSERT_TRUE(Check().ok());
  rlimit before{};
  ASSERT_EQ(getrlimit(RLIMIT_NOFILE, &before), 0);
  const int next = open("/dev/null", O_RDONLY | O_CLOEXEC);
  ASSERT_GE(next, 0);
  close(next);
  const rlimit none_left{static_cast<rlim_t>(next), before.rlim_max};
  ASSERT_EQ(setrlimit(RLIMIT_NOFILE, &none_left), 0);
  const absl::Status status = Check();
  ASSERT_EQ(setrlimit(RLIMIT_NOFILE, &before), 0);
  EXPECT_EQ(ErrorReason(status), "STORAGE_FAILED") << status;
  EXPECT_TRUE(Check().ok());
}

TEST_F(DamagedTablesTest, ReadingADamagedTableReportsTheDamage) {
  FillTable('a');
  const std::string table = TablesIn(directory_).front();
  FlipBit(table, fs::file_size(table) / 2);
  Open();
  EXPECT_TRUE(damage_.ok());
  for (const bool reverse : {false, true}) {
    damage_ = absl::OkStatus();
    const auto cursor =
        reverse ? storage_->ScanReverse(Space::kData, "", "") : storage_->Scan(Space::kData, "", "");
    while (cursor->Valid()) cursor->Next();
    EXPECT_EQ(ErrorReason(cursor->status()), "DATA_CORRUPT");
    EXPECT_EQ(ErrorReason(damage_), "DATA_CORRUPT");
  }
}

TEST_F(DamagedTablesTest, FindsATableThatWasTruncatedOrDeletedWhileTheStoreIsOpen) {
  FillTable('a');
  FillTable('b');
  fs::resize_file(TablesIn(directory_).back(), 5000);
  EXPECT_TRUE(absl::IsDataLoss(Check()));
  fs::remove(TablesIn(directory_).back());
  EXPECT_EQ(ErrorReason(Check()), "FILES_DELETED");
}

TEST_F(DamagedTablesTest, AcceptsWritesAfterACompactionHasMetDamage) {
  FillTable('a');
  storage_.reset();
  FlipBit(TablesIn(directory_).front(), 50'000);
  std::atomic<bool> is_damaged = false;
  RocksDbOptions options;
  options.memtable_bytes = 64 << 10;
  options.on_damage = [&](const absl::Status&) { is_damaged = true; };
  storage_ = RocksDbStorage::Open(directory_, options).value();
  for (int i = 0; i < 1000 && !is_damaged; ++i) Put(Space::kData, "a50", RandomBytes(70'000, i));
  EXPECT_TRUE(is_damaged);
  storage_->StopCompactions();
  // More tables than RocksDB accepts while it waits for a compaction.
  for (int i = 0; i < 60; ++i) Put(Space::kData, "a50", RandomBytes(70'000, i));
  storage_.reset();
}

TEST_F(DamagedTablesTest, KeepsEveryStoreThatIsSetAside) {
  std::map<std::string, std::map<std::string, std::string>> stores;
  for (const std::string folder : {"/damaged-1", "/damaged-2"}) {
    FillTable('a');
    EXPECT_EQ(ErrorReason(WithLock(directory_, SetStoreAside)), "DATA_DIR_IN_USE");
    storage_.reset();
    WriteBytes(directory_ + "/notes", "of the operator");
    stores[folder] = Files();
    stores[folder].erase("notes");
    ASSERT_TRUE(WithLock(directory_, SetStoreAside).ok());
    Open();
    EXPECT_FALSE(storage_->Scan(Space::kData, "", "")->Valid());
  }
  EXPECT_EQ(SetAsideStores(directory_).size(), 2u);
  for (const auto& [folder, files] : stores) EXPECT_TRUE(Files(folder) == files);
}

TEST_F(DamagedTablesTest, CompletesAMoveThatACrashHasInterruptedAtAnyFile) {
  for (size_t moved = 0, count = 0; moved <= count; ++moved) {
    FillTable('a');
    storage_.reset();
    const auto files = Files();
    count = files.size();
    fs::create_directory(directory_ + "/setting-aside");
    for (auto it = files.begin(); it != std::next(files.begin(), moved); ++it)
      fs::rename(directory_ + "/" + it->first, directory_ + "/setting-aside/" + it->first);
    Open();
    EXPECT_FALSE(storage_->Scan(Space::kData, "", "")->Valid());
    EXPECT_TRUE(Files("/damaged-1") == files) << moved;
    TearDown();
  }
}

TEST_F(DamagedTablesTest, ReadsTheLatestValuesOfAnIntactStore) {
  FillTable('a');
  Put(Space::kData, "a01", "in a later table");
  FillTable('b');
  Put(Space::kData, "a02", std::string(100'000, 'l'));
  WriteBatch batch;
  batch.Remove(Space::kData, "a03");
  ASSERT_TRUE(storage_->Commit(batch, Durability::kSync).ok());
  auto values = Readable();
  EXPECT_EQ(values.size(), 199u);
  EXPECT_EQ(values["a00"], RandomBytes(1000, 0));
  EXPECT_EQ(values["a01"], "in a later table");
  EXPECT_EQ(values["a02"], std::string(100'000, 'l'));
}

TEST_F(DamagedTablesTest, MarksExactlyTheValuesThatTheDamageMayHaveReplaced) {
  Open();
  for (const char* key : {"0", "a10", "a10+", "a50+", "a90+"}) Put(Space::kData, key, "old");
  FillTable('a');
  Put(Space::kData, "a11", "new");
  const std::string table = TablesIn(directory_).back();
  FlipBitIn(table, RandomBytes(1000, 10));
  auto values = Readable();
  EXPECT_GE(values.size(), 100u);
  EXPECT_EQ(values["a10"], "old?");
  EXPECT_EQ(values["a90+"], "old");
  fs::resize_file(table, 70'000);
  values = Readable();
  EXPECT_EQ(values["a60"], RandomBytes(1000, 60));
  EXPECT_EQ(values["a50+"], "old");
  EXPECT_EQ(values["a90+"], "old?");
  fs::remove(table);
  values = Readable();
  EXPECT_EQ(values["0"], "old");
  EXPECT_EQ(values["a50+"], "old?");
  EXPECT_EQ(values["a11"], "new");
  fs::remove(directory_ + "/CURRENT");
  EXPECT_EQ(Readable()["0"], "old?");
}

TEST_F(DamagedTablesTest, ReadsALogBehindItsDamage) {
  Open();
  Put(Space::kData, "before", "1");
  Put(Space::kData, "damaged", std::string(100'000, '2'));
  Put(Space::kData, "behind", "3");
  FlipBitIn(FilesEndingIn(directory_, ".log").back(), "damaged");
  EXPECT_EQ(Readable(), (std::map<std::string, std::string>{{"before", "1?"}, {"behind", "3"}}));
}

TEST_F(DamagedTablesTest, LosesOnlyTheDamagedBlocksOfACompressedTable) {
  Open();
  std::map<std::string, std::string> written;
  WriteBatch batch;
  for (int i = 0; i < 1000; ++i)
    written[absl::StrCat(i)] = RandomBytes(i % 40, i) + std::string(i % 300, 'v');
  for (const auto& [key, value] : written) batch.Put(Space::kData, key, value);
  ASSERT_TRUE(storage_->Commit(batch, Durability::kSync).ok());
  Open();  // A start writes a table.
  ASSERT_TRUE(Readable() == written);
  const std::string table = TablesIn(directory_).front();
  const std::string intact = ReadBytes(table);
  ASSERT_LT(intact.size(), 100'000u);
  for (size_t at = 0; at < intact.size(); at += 397) {
    WriteBytes(table, std::string(intact).replace(at, 8, RandomBytes(8, at)));
    const auto values = Readable();
    EXPECT_GT(values.size(), 800u) << at;
    size_t doubtful = 0;  // A damaged block may have had later versions of the keys on both sides of it.
    for (const auto& [key, value] : values) {
      doubtful += value != written[key];
      ASSERT_TRUE(value == written[key] || value == written[key] + "?") << at;
    }
    EXPECT_LE(doubtful, 2u) << at;
  }
  WriteBytes(table, intact.substr(0, intact.size() / 2));
  EXPECT_GT(Readable().size(), 400u);
}

TEST_F(DamagedTablesTest, CheckObeysItsRateLimitAndCanBeStopped) {
  FillTable('a');
  FillTable('b');
  Pace pace(200'000);  // At this rate, the second table has to wait.
  const auto begun = std::chrono::steady_clock::now();
  ASSERT_TRUE(storage_->CheckTables(&pace).ok());
  EXPECT_GT(std::chrono::steady_clock::now() - begun, std::chrono::milliseconds(300));
  Pace slow(10);
  std::thread stopper([&slow] { slow.Stop(); });
  EXPECT_TRUE(absl::IsCancelled(storage_->CheckTables(&slow)));
  stopper.join();
}

}  // namespace
}  // namespace lamppost::kv
