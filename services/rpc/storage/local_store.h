// The request store of a single server, over a kv::Storage. Servers use RocksDbRequestStore by default.
#ifndef LAMPPOST_SERVICES_RPC_STORAGE_LOCAL_STORE_H_
#define LAMPPOST_SERVICES_RPC_STORAGE_LOCAL_STORE_H_

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "services/rpc/core/request_store.h"
#include "services/rpc/storage/group_worker.h"
#include "services/rpc/storage/staged_records.h"
#include "services/storage/rocksdb_storage.h"
#include "services/storage/storage.h"

namespace lamppost::rpc {

// A single thread takes all pending operations, commits their changes with one fsync, and answers them. After
// a failed commit, these and all later operations fail with its error, which is never UNAVAILABLE. Only the
// next start can read what is on disk, so the process must end.
class LocalRequestStore : public RequestStore {
 public:
  using OpenFn = std::function<absl::StatusOr<std::unique_ptr<kv::Storage>>()>;
  // Returns an error if there is no room for new records. Called on the store's thread.
  using CheckRoomFn = std::function<absl::Status()>;

  // `open`: called once by Start. `check_room`: called before each group that creates records, or null. Its
  // error rejects new records, but not other operations, so that outcomes can still be stored.
  explicit LocalRequestStore(OpenFn open, CheckRoomFn check_room = nullptr)
      : open_(std::move(open)), check_room_(std::move(check_room)) {}
  ~LocalRequestStore() override;

  // Errors are those of `open` and StagedRecords::Load.
  absl::Status Start(AnswerFn on_answers) override;
  // Also closes the storage.
  void Stop() override;
  void ReleaseClockAtStop(uint64_t counter) override { last_counter_ = counter; }
  void Submit(std::vector<NumberedOperation> operations) override;
  std::string id() const override { return id_; }
  // New with each Start. All earlier owners are dead, because only one process can open the storage.
  std::string owner() const override { return owner_; }
  uint64_t clock_start() const override { return clock_start_; }

 private:
  std::vector<StoreAnswer> RunGroup(const std::vector<NumberedOperation>& group);
  absl::Status CheckRoom(const std::vector<NumberedOperation>& group) const;
  // Applies an operation to the stored and staged records. `room`: the result for new records.
  StoreAnswer Apply(const NumberedOperation& operation, const absl::Status& room);

  const OpenFn open_;
  const CheckRoomFn check_room_;
  std::string id_;
  std::string owner_;
  uint64_t clock_start_ = 0;
  std::optional<uint64_t> last_counter_;
  std::unique_ptr<kv::Storage> storage_;
  // Worker thread only.
  std::unique_ptr<StagedRecords> records_;
  absl::Status failure_;
  GroupWorker worker_;
};

// A request store in its own RocksDB.
class RocksDbRequestStore : public LocalRequestStore {
 public:
  // Start opens the directory, and creates it (mode 0700) if it is missing. Errors are those of
  // kv::RocksDbStorage::Open and StagedRecords::Load.
  //
  // With less than disk_reserve_bytes of free space, no records are created: UNAVAILABLE
  // (REQUEST_STORE_UNAVAILABLE). The reserve is for the outcomes of present runs.
  RocksDbRequestStore(const std::string& directory, const kv::RocksDbOptions& options,
                      uint64_t disk_reserve_bytes = kDiskReserveBytes);

  static constexpr uint64_t kDiskReserveBytes = uint64_t{64} << 20;
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_STORAGE_LOCAL_STORE_H_
