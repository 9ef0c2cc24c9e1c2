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

// Stays free for the commit itself.
constexpr uint64_t kCommitRoomBytes = uint64_t{1} << 20;

// Returns the free space that an operation needs. Outcomes, deletions and the clock may use the reserve.
uint64_t RoomFor(const StoreOperation& operation) {
  if (std::holds_alternative<CreateRecord>(operation) || std::holds_alternative<CheckRoom>(operation)) {
    return LocalRequestStore::kDiskReserveBytes;
  }
  return IsRead(operation) ? 0 : kCommitRoomBytes + ValueBytes(operation);
}

// Converts the storage's UNAVAILABLE, which would mean a temporary error. Only RecordFiles has such errors.
absl::Status PermanentError(const absl::Status& status) {
  if (!absl::IsUnavailable(status) || ErrorReason(status) == reasons::kRequestStoreUnavailable) return status;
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

absl::Status LocalRequestStore::Open() {
  absl::StatusOr<std::unique_ptr<kv::Storage>> storage = open_();
  if (!storage.ok()) return storage.status();
  storage_ = *std::move(storage);
  if (!files_directory_.empty()) {
    absl::StatusOr<std::unique_ptr<RecordFiles>> files = RecordFiles::Open(files_directory_);
    if (!files.ok()) return files.status();
    files_ = *std::move(files);
  }
  records_ = std::make_unique<StagedRecords>(storage_.get(), owner_, files_.get());
  return records_->Load();
}

void LocalRequestStore::Close() {
  records_.reset();
  files_.reset();
  storage_.reset();
}

absl::Status LocalRequestStore::Start(AnswerFn on_answers) {
  owner_ = RandomName();
  if (absl::Status status = Open(); !status.ok()) {
    Close();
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
  Close();
}

void LocalRequestStore::Submit(std::vector<NumberedOperation> operations) {
  worker_.Submit(std::move(operations));
}

std::vector<StoreAnswer> LocalRequestStore::RunGroup(const std::vector<NumberedOperation>& group) {
  std::vector<StoreAnswer> answers;
  answers.reserve(group.size());
  if (failure_.ok()) {
    uint64_t free_bytes = free_bytes_ ? free_bytes_() : UINT64_MAX;
    for (const NumberedOperation& operation : group) answers.push_back(Apply(operation, &free_bytes));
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

StoreAnswer LocalRequestStore::Apply(const NumberedOperation& operation, uint64_t* free_bytes) {
  StoreAnswer answer;
  if (const uint64_t needed_bytes = RoomFor(operation.operation); *free_bytes < needed_bytes) {
    // A repeated call needs no room, and must get its stored outcome.
    if (const auto* create = std::get_if<CreateRecord>(&operation.operation)) {
      answer = records_->Apply({operation.number, GetRecord{create->id}});
      answer.status = PermanentError(answer.status);
      if (answer.record) answer.verdict = StoreAnswer::Verdict::kConflict;
      if (!answer.status.ok() || answer.verdict != StoreAnswer::Verdict::kDone) return answer;
    }
    answer.number = operation.number;
    answer.status =
        StoreIsFull(absl::StrCat("the disk of the request store is full: ", *free_bytes,
                                 " bytes are free, but it needs ", needed_bytes, "; free some disk space"));
    return answer;
  }
  *free_bytes -= std::min<uint64_t>(*free_bytes, ValueBytes(operation.operation));
  answer = records_->Apply(operation);
  answer.status = PermanentError(answer.status);
  return answer;
}

namespace {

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

}  // namespace

// If the free space is unknown, assumes that it suffices. A full disk then fails the commit.
RocksDbRequestStore::RocksDbRequestStore(const std::string& directory, const kv::RocksDbOptions& options)
    : LocalRequestStore([directory, options] { return OpenRocksDb(directory, options); },
                        [directory] { return kv::FreeBytes(directory).value_or(UINT64_MAX); },
                        absl::StrCat(directory, "/large")) {}

}  // namespace lamppost::rpc
