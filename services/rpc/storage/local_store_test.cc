// Tests of single-server stores with failed commits, damage and directories of other programs.
#include "services/rpc/storage/local_store.h"

#include <sys/wait.h>
#include <unistd.h>

#include <atomic>
#include <cstdint>
#include <filesystem>
#include <fstream>
#include <iterator>
#include <memory>
#include <optional>
#include <random>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/synchronization/notification.h"
#include "gtest/gtest.h"
#include "services/common/error.h"
#include "services/kv/core/replication/replicator.h"
#include "services/rpc/core/request_store.h"
#include "services/rpc/core/testing/request_ids.h"
#include "services/rpc/storage/testing/store_client.h"
#include "services/rpc/storage/testing/test_directory.h"
#include "services/storage/rocksdb_storage.h"
#include "services/storage/storage.h"
#include "services/storage/testing/memory_storage.h"

namespace lamppost::rpc {
namespace {

namespace fs = std::filesystem;

using testing::Id;

// Gives the store a storage that the test can make fail.
class LocalRequestStoreTest : public ::testing::Test {
 protected:
  LocalRequestStoreTest()
      : client_(std::make_unique<LocalRequestStore>([this]() -> absl::StatusOr<std::unique_ptr<kv::Storage>> {
          auto storage = std::make_unique<kv::MemoryStorage>();
          storage_ = storage.get();
          return std::unique_ptr<kv::Storage>(std::move(storage));
        })) {}

  void SetUp() override { ASSERT_TRUE(client_.Start().ok()); }

  kv::MemoryStorage* storage_ = nullptr;
  StoreClient client_;
};

TEST_F(LocalRequestStoreTest, FailsPermanentlyAfterAFailedCommit) {
  const uint64_t revision = client_.Do(CreateRecord{Id(1), "before"}).revision;
  ASSERT_NE(revision, 0u);
  storage_->FailNextCommits(
      MakeError(absl::StatusCode::kUnavailable, "STORAGE_FAILED", "input/output error"));
  const StoreAnswer failed = client_.Do(CreateRecord{Id(2), "lost"});
  // UNAVAILABLE would mean that the error is temporary.
  EXPECT_EQ(failed.status.code(), absl::StatusCode::kInternal);
  EXPECT_EQ(ErrorReason(failed.status), "STORAGE_FAILED");
  EXPECT_EQ(failed.revision, 0u);
  storage_->ClearFailure();
  EXPECT_FALSE(client_.Do(GetRecord{Id(1)}).status.ok());
  EXPECT_FALSE(client_.Do(CreateRecord{Id(3), "refused"}).status.ok());
}

TEST(LocalRequestStoreFullDiskTest, RejectsNewRecordsButStoresOutcomes) {
  std::atomic<uint64_t> free_bytes{LocalRequestStore::kDiskReserveBytes};
  StoreClient client(std::make_unique<LocalRequestStore>(
      []() -> absl::StatusOr<std::unique_ptr<kv::Storage>> {
        return std::unique_ptr<kv::Storage>(std::make_unique<kv::MemoryStorage>());
      },
      [&free_bytes] { return free_bytes.load(); }));
  ASSERT_TRUE(client.Start().ok());
  const uint64_t revision = client.Do(CreateRecord{Id(1), "running"}).revision;
  free_bytes = 0;
  EXPECT_EQ(ErrorReason(client.Do(ReplaceRecord{Id(1), revision, "outcome"}).status), "REQUEST_STORE_FULL");
  EXPECT_TRUE(client.Do(GetRecord{Id(1)}).record.has_value());
  EXPECT_EQ(client.Do(CreateRecord{Id(1), "again"}).verdict, StoreAnswer::Verdict::kConflict);
  free_bytes = LocalRequestStore::kDiskReserveBytes - 1;
  EXPECT_EQ(ErrorReason(client.Do(CreateRecord{Id(2), "refused"}).status), "REQUEST_STORE_FULL");
  EXPECT_EQ(ErrorReason(client.Do(CheckRoom{}).status), "REQUEST_STORE_FULL");
  EXPECT_NE(client.Do(ReplaceRecord{Id(1), revision, "outcome"}).revision, 0u);
  EXPECT_TRUE(client.Do(ReserveClock{1}).status.ok());
  ++free_bytes;
  EXPECT_TRUE(client.Do(CheckRoom{}).status.ok());
  EXPECT_FALSE(client.Do(GetRecord{Id(2)}).record.has_value());
  EXPECT_NE(client.Do(CreateRecord{Id(2), "taken"}).revision, 0u);
}

class RocksDbRequestStoreTest : public ::testing::Test {
 protected:
  absl::Status TryStart() {
    client_ = std::make_unique<StoreClient>(
        std::make_unique<RocksDbRequestStore>(directory_.path(), kv::RocksDbOptions()));
    return client_->Start();
  }
  void Start() {
    const absl::Status status = TryStart();
    ASSERT_TRUE(status.ok()) << status;
  }
  std::unique_ptr<kv::RocksDbStorage> OpenStorage() {
    auto storage = kv::RocksDbStorage::Open(directory_.path(), {});
    EXPECT_TRUE(storage.ok()) << storage.status();
    return *std::move(storage);
  }
  static absl::Status OpenNode(kv::RocksDbStorage* storage) {
    kv::ReplicatorOptions options;
    options.node_id = "A";
    auto replicator = kv::Replicator::Open(options, storage);
    if (!replicator.ok()) return replicator.status();
    return storage->Commit((*replicator)->TakeOutput().batch, kv::Durability::kSync);
  }

  TestDirectory directory_;
  std::unique_ptr<StoreClient> client_;
};

// Ends the process at once. The exit code reports the result to the parent.
enum class ChildResult { kSuccess, kFailure };

[[noreturn]] void ExitChild(ChildResult result) {
  _exit(result == ChildResult::kSuccess ? 0 : 1);
}

TEST_F(RocksDbRequestStoreTest, KeepsAcknowledgedRecordsAfterAProcessCrash) {
  const pid_t child = fork();
  if (child == 0) {
    RocksDbRequestStore store(directory_.path(), {});
    absl::Notification answered;
    const auto on_answers = [&answered](std::vector<StoreAnswer> answers) {
      for (const StoreAnswer& answer : answers) {
        if (!answer.status.ok()) ExitChild(ChildResult::kFailure);
        if (answer.number == 100) answered.Notify();
      }
    };
    if (!store.Start(on_answers).ok()) ExitChild(ChildResult::kFailure);
    for (uint8_t i = 1; i <= 100; ++i) store.Submit({{i, CreateRecord{Id(i), "value"}}});
    answered.WaitForNotification();
    ExitChild(ChildResult::kSuccess);
  }
  int result = -1;
  ASSERT_EQ(waitpid(child, &result, 0), child);
  ASSERT_TRUE(WIFEXITED(result) && WEXITSTATUS(result) == 0) << result;
  Start();
  EXPECT_EQ(client_->Do(ScanRecords{std::nullopt, 1000}).records.size(), 100u);
  // No revision is issued twice.
  EXPECT_GT(client_->Do(CreateRecord{Id(200), "next"}).revision, 100u);
}

TEST_F(RocksDbRequestStoreTest, DetectsMissingLogFiles) {
  Start();
  client_->Do(CreateRecord{Id(1), "acknowledged"});
  client_.reset();
  Start();  // Moves the record into a table.
  client_.reset();
  int removed = 0;
  for (const auto& entry : fs::directory_iterator(directory_.path())) {
    if (entry.path().extension() == ".log") removed += fs::remove(entry.path()) ? 1 : 0;
  }
  ASSERT_GT(removed, 0);
  const absl::Status status = TryStart();
  EXPECT_EQ(status.code(), absl::StatusCode::kDataLoss);
  EXPECT_EQ(ErrorReason(status), "DATA_CORRUPT");
}

TEST_F(RocksDbRequestStoreTest, RejectsADirectoryThatIsInUse) {
  Start();
  RocksDbRequestStore second(directory_.path(), {});
  EXPECT_EQ(ErrorReason(second.Start([](std::vector<StoreAnswer>) {})), "DATA_DIR_IN_USE");
}

// The bytes that this process has read from files so far, on all threads.
uint64_t BytesRead() {
  std::ifstream counts("/proc/self/io");
  std::string name;
  uint64_t bytes = 0;
  counts >> name >> bytes;
  return bytes;
}

TEST_F(RocksDbRequestStoreTest, StartsSweepsAndExpiresWithoutReadingOutcomes) {
  if (BytesRead() == 0) GTEST_SKIP() << "the kernel does not count the bytes that a process reads";
  constexpr size_t kOutcomeBytes = 800'000;
  std::string value = "head\n";
  for (std::minstd_rand random; value.size() < kOutcomeBytes;) value += static_cast<char>(random());
  Start();
  for (uint8_t id = 1; id <= 4; ++id) ASSERT_NE(client_->Do(CreateRecord{Id(id), value}).revision, 0u);
  client_.reset();

  const uint64_t bytes_before = BytesRead();
  Start();
  const std::vector<StoredRecord> page = client_->Do(ScanRecords{}).records;
  ASSERT_EQ(page.size(), 4u);
  EXPECT_NE(client_->Do(ReplaceRecord{page[0].id, page[0].revision, "mark"}).revision, 0u);
  EXPECT_TRUE(client_->Do(ExpireRecords{0, {{page[1].id, page[1].revision}}}).status.ok());
  EXPECT_LT(BytesRead() - bytes_before, kOutcomeBytes / 4);
  EXPECT_EQ(std::distance(fs::directory_iterator(directory_.path() + "/large"), {}), 2);
}

TEST_F(RocksDbRequestStoreTest, ReportsADamagedOrMissingFileOnlyForItsRecord) {
  Start();
  const std::string value(StagedRecords::kInlineBytesMax + 1, 'v');
  for (uint8_t id = 1; id <= 3; ++id) client_->Do(CreateRecord{Id(id), value});
  std::ofstream(directory_.path() + "/large/1.json") << std::string(value.size(), 'w');
  fs::remove(directory_.path() + "/large/2.json");
  EXPECT_EQ(ErrorReason(client_->Do(CreateRecord{Id(1), "again"}).status), "DATA_CORRUPT");
  EXPECT_EQ(ErrorReason(client_->Do(CreateRecord{Id(2), "again"}).status), "DATA_CORRUPT");
  EXPECT_EQ(client_->Do(GetRecord{Id(3)}).record.value().value, value);
}

TEST_F(RocksDbRequestStoreTest, SurvivesAFileThatFillsTheDisk) {
  Start();
  const uint64_t revision = client_->Do(CreateRecord{Id(1), "running"}).revision;
  const ReplaceRecord outcome{Id(1), revision, std::string(StagedRecords::kInlineBytesMax + 1, 'v')};
  fs::create_symlink("/dev/full", directory_.path() + "/large/1.json");
  EXPECT_EQ(ErrorReason(client_->Do(outcome).status), "REQUEST_STORE_FULL");
  EXPECT_NE(client_->Do(outcome).revision, 0u);
  EXPECT_EQ(client_->Do(GetRecord{Id(1)}).record.value().value, outcome.value);
}

TEST_F(RocksDbRequestStoreTest, LeavesNoFilesOfACrashBehind) {
  const std::string large = directory_.path() + "/large";
  const std::string value(StagedRecords::kInlineBytesMax + 1, 'v');
  Start();
  const uint64_t revision = client_->Do(CreateRecord{Id(1), value}).revision;
  client_->Do(ExpireRecords{0, {{Id(1), revision}}});
  client_.reset();
  std::ofstream(large + "/1.json") << "discarded, but not removed";
  std::ofstream(large + "/2.json") << value << "written, but not committed";
  Start();
  client_->Do(CreateRecord{Id(2), value});
  EXPECT_EQ(client_->Do(GetRecord{Id(2)}).record.value().value, value);
  EXPECT_EQ(std::distance(fs::directory_iterator(large), {}), 1);
}

TEST_F(RocksDbRequestStoreTest, RejectsTheDirectoryOfAKvNode) {
  ASSERT_TRUE(OpenNode(OpenStorage().get()).ok());
  const absl::Status status = TryStart();
  EXPECT_EQ(ErrorReason(status), "FORMAT_UNKNOWN");
  EXPECT_NE(status.message().find("lamppost-kv"), std::string::npos) << status;
  // The directory is unchanged.
  EXPECT_TRUE(OpenNode(OpenStorage().get()).ok());
}

TEST_F(RocksDbRequestStoreTest, KvNodeRejectsARequestStoreDirectory) {
  Start();
  client_.reset();
  const absl::Status status = OpenNode(OpenStorage().get());
  EXPECT_EQ(ErrorReason(status), "FORMAT_UNKNOWN");
  EXPECT_NE(status.message().find("request-store-2"), std::string::npos) << status;
}

TEST_F(RocksDbRequestStoreTest, RejectsAnUnknownFormatVersion) {
  kv::WriteBatch batch;
  batch.Put(kv::Space::kMeta, "format", "request-store-3");
  ASSERT_TRUE(OpenStorage()->Commit(batch, kv::Durability::kSync).ok());
  EXPECT_EQ(ErrorReason(TryStart()), "FORMAT_UNKNOWN");
}

TEST_F(RocksDbRequestStoreTest, ReportsAMissingFormatAsDataCorruption) {
  kv::WriteBatch batch;
  batch.Put(kv::Space::kData, std::string(16, 'k'), "record");
  ASSERT_TRUE(OpenStorage()->Commit(batch, kv::Durability::kSync).ok());
  EXPECT_EQ(ErrorReason(TryStart()), "DATA_CORRUPT");
}

}  // namespace
}  // namespace lamppost::rpc
