// Tests of an open RocksDbStorage whose files another program deletes, moves or replaces.
#include "services/storage/store_files.h"

#include <filesystem>
#include <fstream>
#include <memory>
#include <random>
#include <string>

#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"
#include "services/storage/rocksdb_storage.h"

namespace lamppost::kv {
namespace {

class StoreFilesTest : public ::testing::Test {
 protected:
  // Has several tables, which the store has not read since it was opened.
  StoreFilesTest() {
    std::filesystem::remove_all(folder_);
    Open();
    Write(300);
    Open();
  }
  ~StoreFilesTest() override {
    storage_.reset();
    std::filesystem::remove_all(folder_);
  }

  void Open() {
    storage_.reset();
    storage_ = RocksDbStorage::Open(directory_, {.memtable_bytes = 64 << 10, .open_files_max = 16}).value();
  }
  static std::string ValueOf(int number) {
    std::minstd_rand random(number + 1);
    std::string value(4096, ' ');
    for (char& byte : value) byte = static_cast<char>(random());
    return value;
  }
  // About 16 keys fill a memtable. Their order makes the tables overlap, so that RocksDB compacts them.
  void Write(int keys) {
    for (const int end = keys_ + keys; keys_ < end; ++keys_) {
      WriteBatch batch;
      batch.Put(Space::kData, absl::StrCat(keys_ % 10, "/", keys_), ValueOf(keys_));
      const absl::Status status = storage_->Commit(batch, Durability::kInterval);
      ASSERT_TRUE(status.ok()) << status;
      if (keys_ % 50 == 49) storage_->CheckFiles();
    }
    ASSERT_TRUE(storage_->Fsync().ok());
  }
  void ExpectAllKeys() const {
    for (int number = 0; number < keys_; ++number) {
      const auto value = storage_->Get(Space::kData, absl::StrCat(number % 10, "/", number));
      ASSERT_TRUE(value.ok()) << value.status();
      ASSERT_TRUE(*value == ValueOf(number)) << number;
    }
  }
  void ExpectUsableWithoutFiles() {
    Write(300);
    EXPECT_TRUE(storage_->AreFilesDeleted());
    ExpectAllKeys();
    EXPECT_EQ(storage_->CheckSpace(uint64_t{1} << 40, 0), 0u)
        << "the store must ask for an end of the writes";
  }
  void RemoveFiles(const std::string& extension) const {
    std::error_code ignored;
    for (const auto& file : std::filesystem::directory_iterator(directory_)) {
      if (file.path().extension() == extension) std::filesystem::remove(file, ignored);
    }
  }

  const std::string folder_ = ::testing::TempDir() + "/store_files";
  const std::string directory_ = folder_ + "/data";
  std::unique_ptr<RocksDbStorage> storage_;
  int keys_ = 0;
};

TEST_F(StoreFilesTest, TakesItsOwnDeletionsAndThoseOfItsDiagnosticLogForNoLoss) {
  std::filesystem::remove(directory_ + "/LOG");
  Write(300);
  EXPECT_FALSE(storage_->AreFilesDeleted());
}

TEST_F(StoreFilesTest, WorksWithoutItsTables) {
  RemoveFiles(".sst");
  ExpectUsableWithoutFiles();
}

TEST_F(StoreFilesTest, WorksWithoutItsWriteAheadLog) {
  RemoveFiles(".log");
  ExpectUsableWithoutFiles();
}

TEST_F(StoreFilesTest, WorksWithoutItsDirectory) {
  std::error_code error;
  do {
    std::filesystem::remove_all(directory_, error);  // A compaction may just create a file.
  } while (error);
  ExpectUsableWithoutFiles();
}

TEST_F(StoreFilesTest, KeepsAMovedStoreWholeAndLeavesItsSuccessorAlone) {
  std::filesystem::rename(directory_, folder_ + "/moved");
  std::filesystem::create_directory(directory_);
  ExpectUsableWithoutFiles();
  storage_.reset();
  for (const auto& file : std::filesystem::directory_iterator(directory_))
    EXPECT_EQ(file.path().filename(), "LOG");
  std::filesystem::remove_all(directory_);
  std::filesystem::rename(folder_ + "/moved", directory_);
  Open();
  ExpectAllKeys();
}

TEST(EmptiedLogTest, IsNoticedAlsoAfterTheNextWriteHasRestoredItsSize) {
  const std::string directory = ::testing::TempDir() + "/emptied_log";
  const std::string path = directory + "/000004.log";
  std::filesystem::create_directories(directory);
  for (const bool writes_again : {false, true}) {
    std::ofstream log(path);
    StoreFiles files(directory, /*descriptors_max=*/0);
    for (const char* record : {"first", "second"}) {
      log << record << std::flush;
      files.Check();
    }
    EXPECT_TRUE(files.is_intact());
    std::filesystem::resize_file(path, 0);
    if (writes_again) log << "third" << std::flush;
    files.Check();
    EXPECT_FALSE(files.is_intact());
  }
}

}  // namespace
}  // namespace lamppost::kv
