#include "services/rpc/storage/staged_records.h"

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "gtest/gtest.h"
#include "services/common/error.h"
#include "services/rpc/core/request_id.h"
#include "services/rpc/core/request_store.h"
#include "services/rpc/core/testing/request_ids.h"
#include "services/storage/coding.h"
#include "services/storage/storage.h"
#include "services/storage/testing/memory_storage.h"

namespace lamppost::rpc {
namespace {

using testing::Id;

std::vector<std::string> Values(StagedRecords* records, std::optional<RequestId> after, size_t records_max) {
  const StoreAnswer answer = records->Apply({0, ScanRecords{after, records_max}});
  EXPECT_TRUE(answer.status.ok()) << answer.status;
  std::vector<std::string> values;
  for (const StoredRecord& stored : answer.records) values.push_back(stored.value);
  return values;
}

using Strings = std::vector<std::string>;

TEST(StagedRecordsTest, ScanMergesStagedAndStoredRecords) {
  kv::MemoryStorage storage;
  StagedRecords records(&storage, "me");
  ASSERT_TRUE(records.Load().ok());
  for (const uint8_t id : {2, 4, 6}) records.Apply({0, CreateRecord{Id(id), "stored"}});
  ASSERT_TRUE(records.Commit().ok());

  records.Apply({0, CreateRecord{Id(1), "first"}});
  records.Apply({0, ExpireRecords{0, {{Id(2), 1}}}});
  records.Apply({0, CreateRecord{Id(3), "between"}});
  records.Apply({0, ReplaceRecord{Id(4), 2, "changed"}});
  records.Apply({0, CreateRecord{Id(7), "last"}});
  for (int i = 0; i < 2; ++i) {
    EXPECT_EQ(Values(&records, std::nullopt, 100),
              (Strings{"first", "between", "changed", "stored", "last"}));
    EXPECT_EQ(Values(&records, Id(1), 2), (Strings{"between", "changed"}));
    EXPECT_EQ(Values(&records, Id(4), 100), (Strings{"stored", "last"}));
    EXPECT_EQ(Values(&records, Id(7), 100), Strings());
    ASSERT_TRUE(records.Commit().ok());  // The results are the same once everything is stored.
  }
}

TEST(StagedRecordsTest, DoesNotPersistUncommittedChanges) {
  kv::MemoryStorage storage;
  StagedRecords records(&storage, "me");
  ASSERT_TRUE(records.Load().ok());
  records.Apply({0, CreateRecord{Id(1), "lost"}});
  records.Apply({0, ReserveClock{5}});
  StagedRecords next(&storage, "me too");
  ASSERT_TRUE(next.Load().ok());
  EXPECT_EQ(next.clock_limit(), 0u);
  EXPECT_EQ(Values(&next, std::nullopt, 100), Strings());
}

TEST(StagedRecordsTest, WritesNothingIfNoRecordChanges) {
  kv::MemoryStorage storage;
  StagedRecords records(&storage, "me");
  ASSERT_TRUE(records.Load().ok());
  storage.FailNextCommits(absl::InternalError("a commit"));
  records.Apply({0, GetRecord{Id(1)}});
  records.Apply({0, ReplaceRecord{Id(1), 1, "none to replace"}});
  records.Apply({0, ExpireRecords{0, {{Id(1), 1}}}});
  records.Apply({0, ScanRecords{}});
  records.Apply({0, FindOwner{"me"}});
  EXPECT_TRUE(records.Commit().ok());
}

TEST(StagedRecordsTest, ReportsDamagedRecords) {
  kv::MemoryStorage storage;
  StagedRecords records(&storage, "me");
  ASSERT_TRUE(records.Load().ok());
  kv::WriteBatch batch;
  batch.Put(kv::Space::kData, std::string(16, 'k'), "");
  ASSERT_TRUE(storage.Commit(batch, kv::Durability::kSync).ok());
  RequestId::Bytes bytes;
  bytes.fill('k');
  for (const StoreOperation& operation : std::vector<StoreOperation>{
           GetRecord{RequestId(bytes)}, CreateRecord{RequestId(bytes), "value"}, ScanRecords{}}) {
    EXPECT_EQ(ErrorReason(records.Apply({0, operation}).status), "DATA_CORRUPT");
  }
}

// With such a state, the next revision would be 0, or no more counters could be reserved.
TEST(StagedRecordsTest, ReportsExhaustedCountersAsDataCorruption) {
  kv::MemoryStorage storage;
  ASSERT_TRUE(StagedRecords(&storage, "me").Load().ok());
  for (const auto& [clock_limit, revision] :
       {std::pair(UINT64_MAX, uint64_t{1}), std::pair(uint64_t{1}, UINT64_MAX)}) {
    std::string state;
    for (const uint64_t number : {clock_limit, revision}) kv::PutVarint(number, &state);
    kv::WriteBatch batch;
    batch.Put(kv::Space::kMeta, "state", state);
    ASSERT_TRUE(storage.Commit(batch, kv::Durability::kSync).ok());
    EXPECT_EQ(ErrorReason(StagedRecords(&storage, "me").Load()), "DATA_CORRUPT");
  }
}

}  // namespace
}  // namespace lamppost::rpc
