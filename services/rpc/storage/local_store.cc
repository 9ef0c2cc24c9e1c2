#include "services/rpc/storage/local_store.h"

#include <algorithm>
#include <memory>
#include <string>
#include <utility>
#include <variant>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/host.h"
#include "services/common/reasons.h"
#include "services/rpc/core/request_store.h"
#include "services/rpc/storage/staged_records.h"
#include "services/storage/data_directory.h"
#include "services/storage/rocksdb_storage.h"
#include "services/storage/storage.h"

namespace lamppost::rpc {
namespace {

// Converts UNAVAILABLE, which would mean a temporary error. Local storage has none.
absl::Status PermanentError(const absl::Status& status) {
  if (status.code() != absl::StatusCode::kUnavailable) return status;
  return MakeError(absl::StatusCode::kInternal, ErrorReason(status), status.message());
}

// Converts the error of a commit, which affects the whole store. DATA_LOSS would mean a single record.
absl::Status CommitError(const absl::Status& status) {
  if (status.ok()) return status;
  return MakeError(absl::StatusCode::kInternal, ErrorReason(status), status.message());
}

}  // namespace

LocalRequestStore::~LocalRequestStore() {
  Stop();
}

absl::Status LocalRequestStore::Start(AnswerFn on_answers) {
  absl::StatusOr<std::unique_ptr<kv::Storage>> storage = open_();
  if (!storage.ok()) return storage.status();
  storage_ = *std::move(storage);
  owner_ = RandomName();
  records_ = std::make_unique<StagedRecords>(storage_.get(), owner_);
  if (absl::Status status = records_->Load(); !status.ok()) {
    records_.reset();
    storage_.reset();
    return status;
  }
  id_ = records_->id();
  clock_start_ = records_->clock_limit();
  const auto run = [this](const std::vector<NumberedOperation>& group) { return RunGroup(group); };
  worker_.Start(run, std::move(on_answers));
  return absl::OkStatus();
}

void LocalRequestStore::Stop() {
  worker_.Stop();
  const std::optional<uint64_t> last_counter = std::exchange(last_counter_, std::nullopt);
  if (last_counter && records_ != nullptr && failure_.ok()) {
    records_->SetClockLimit(*last_counter);
    records_->Commit().IgnoreError();  // The next process then only skips counters.
  }
  records_.reset();
  storage_.reset();
}

void LocalRequestStore::Submit(std::vector<NumberedOperation> operations) {
  worker_.Submit(std::move(operations));
}

std::vector<StoreAnswer> LocalRequestStore::RunGroup(const std::vector<NumberedOperation>& group) {
  std::vector<StoreAnswer> answers;
  answers.reserve(group.size());
  if (failure_.ok()) {
    const absl::Status room = CheckRoom(group);
    for (const NumberedOperation& operation : group) answers.push_back(Apply(operation, room));
    failure_ = CommitError(records_->Commit());
    if (failure_.ok()) return answers;
  }
  // The prepared answers may refer to changes that were never stored.
  answers.clear();
  for (const NumberedOperation& operation : group) {
    answers.emplace_back();
    answers.back().number = operation.number;
    answers.back().status = failure_;
  }
  return answers;
}

absl::Status LocalRequestStore::CheckRoom(const std::vector<NumberedOperation>& group) const {
  const bool creates =
      check_room_ && std::any_of(group.begin(), group.end(), [](const NumberedOperation& operation) {
        return std::holds_alternative<CreateRecord>(operation.operation);
      });
  return creates ? check_room_() : absl::OkStatus();
}

StoreAnswer LocalRequestStore::Apply(const NumberedOperation& operation, const absl::Status& room) {
  StoreAnswer answer;
  if (!room.ok() && std::holds_alternative<CreateRecord>(operation.operation)) {
    answer.number = operation.number;
    answer.status = room;
    return answer;
  }
  answer = records_->Apply(operation);
  answer.status = PermanentError(answer.status);
  return answer;
}

namespace {

constexpr int64_t kRetryDelayMs = 1000;

absl::StatusOr<std::unique_ptr<kv::Storage>> OpenRocksDb(const std::string& directory,
                                                         const kv::RocksDbOptions& options) {
  absl::StatusOr<std::unique_ptr<kv::RocksDbStorage>> storage = kv::RocksDbStorage::Open(directory, options);
  if (absl::IsDataLoss(storage.status())) {
    return WithMessage(storage.status(),
                       absl::StrCat(storage.status().message(),
                                    "; to start without any records, move the directory away. A call whose "
                                    "record is lost runs again if it is retried"));
  }
  if (!storage.ok()) return storage.status();
  return std::unique_ptr<kv::Storage>(*std::move(storage));
}

// If the free space is unknown, assumes that it suffices. A full disk then fails the commit.
absl::Status CheckDisk(const std::string& directory, uint64_t reserve_bytes) {
  const absl::StatusOr<uint64_t> free_bytes = kv::FreeBytes(directory);
  if (!free_bytes.ok() || *free_bytes >= reserve_bytes) return absl::OkStatus();
  return MakeRetryableError(
      absl::StatusCode::kUnavailable, reasons::kRequestStoreUnavailable,
      absl::StrCat("the disk of ", directory, " is nearly full: ", *free_bytes, " bytes are free, but ",
                   reserve_bytes, " are reserved for outcomes"),
      kRetryDelayMs);
}

}  // namespace

RocksDbRequestStore::RocksDbRequestStore(const std::string& directory, const kv::RocksDbOptions& options,
                                         uint64_t disk_reserve_bytes)
    : LocalRequestStore(
          [directory, options] { return OpenRocksDb(directory, options); },
          [directory, disk_reserve_bytes] { return CheckDisk(directory, disk_reserve_bytes); }) {}

}  // namespace lamppost::rpc
