// The request store of a single server, over a kv::Storage. Servers use RocksDbRequestStore by default.
#ifndef LAMPPOST_SERVICES_RPC_STORAGE_LOCAL_STORE_H_
#define LAMPPOST_SERVICES_RPC_STORAGE_LOCAL_STORE_H_

#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <thread>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "absl/synchronization/mutex.h"
#include "services/rpc/core/request_id.h"
#include "services/rpc/core/request_store.h"
#include "services/storage/rocksdb_storage.h"
#include "services/storage/storage.h"

namespace lamppost::rpc {

// Request records over a kv::Storage. Applies operations in order to the stored and staged records; a commit
// makes all staged changes durable at once.
//
// Layout (docs/on-disk-format.md): meta has `format`, `state` (clock limit, revision) and an expiry bound for
// each day. data maps the 16 bytes of an id to the record's revision and value.
//
// Not thread-safe.
class StagedRecords {
 public:
  // The storage must outlive this object. `owner` is the only live server.
  StagedRecords(kv::Storage* storage, std::string owner) : storage_(storage), owner_(std::move(owner)) {}

  // Call it first. Reads the state, or creates it in an empty storage. FAILED_PRECONDITION (FORMAT_UNKNOWN):
  // the data belongs to another program, such as a node, or to another version. DATA_LOSS (DATA_CORRUPT): the
  // data is unreadable. Also returns the storage's errors.
  absl::Status Load();

  // Applies an operation. The answer is valid after the next successful Commit. If the storage is unreadable,
  // the answer has an error, and nothing was changed.
  StoreAnswer Apply(const NumberedOperation& operation);
  // Makes all staged changes durable, if there are any. After an error, neither the storage nor this object
  // can be used.
  absl::Status Commit();

  uint64_t clock_limit() const { return state_.clock_limit; }

 private:
  struct State {
    uint64_t clock_limit = 0;
    uint64_t revision = 0;  // The latest revision of any record.
  };

  static std::string Encode(const State& state);
  static absl::StatusOr<State> Decode(absl::string_view text);

  absl::Status CreateState();
  absl::Status LoadExpiryBounds();
  bool IsExpired(const RequestId& id) const;
  absl::StatusOr<std::optional<StoredRecord>> Get(const RequestId& id) const;
  uint64_t Put(const RequestId& id, const std::string& value);

  absl::Status Do(const GetRecord& get, StoreAnswer* answer);
  absl::Status Do(const CreateRecord& create, StoreAnswer* answer);
  absl::Status Do(const ReplaceRecord& replace, StoreAnswer* answer);
  absl::Status Do(const ExpireRecords& expiration, StoreAnswer* answer);
  absl::Status Do(const ScanRecords& scan, StoreAnswer* answer);
  absl::Status Do(const FindOwner& find, StoreAnswer* answer);
  absl::Status Do(const ReserveClock& reserve, StoreAnswer* answer);

  kv::Storage* const storage_;
  const std::string owner_;
  State state_;
  bool state_changed_ = false;
  ExpiryBounds expiry_bounds_;                               // Including staged bounds.
  std::vector<uint64_t> raised_ms_;                          // Staged expiry bounds.
  std::map<RequestId, std::optional<StoredRecord>> staged_;  // nullopt: deleted.
};

// A thread that processes operations in order, all pending operations as one group.
class GroupWorker {
 public:
  // Processes a group and returns an answer for each operation. Called on the worker's thread.
  using GroupFn = std::function<std::vector<StoreAnswer>(const std::vector<NumberedOperation>&)>;

  static constexpr size_t kGroupOperationsMax = 4096;
  // Size of the values in a group, which has at least one operation.
  static constexpr size_t kGroupBytesMax = size_t{4} << 20;

  GroupWorker() = default;
  ~GroupWorker() { Stop(); }
  GroupWorker(const GroupWorker&) = delete;
  GroupWorker& operator=(const GroupWorker&) = delete;

  // Call it once.
  void Start(GroupFn group, RequestStore::AnswerFn on_answers);
  // Processes all submitted operations and stops the thread. Do not call it on that thread.
  void Stop() ABSL_LOCKS_EXCLUDED(mutex_);
  // Thread-safe and non-blocking. Only between Start and Stop.
  void Submit(std::vector<NumberedOperation> operations) ABSL_LOCKS_EXCLUDED(mutex_);

 private:
  void Run();
  // Waits for operations. Returns an empty group after Stop.
  std::vector<NumberedOperation> NextGroup() ABSL_LOCKS_EXCLUDED(mutex_);

  GroupFn group_;
  RequestStore::AnswerFn on_answers_;
  absl::Mutex mutex_;
  std::deque<NumberedOperation> queue_ ABSL_GUARDED_BY(mutex_);
  bool stopping_ ABSL_GUARDED_BY(mutex_) = false;
  std::thread thread_;
};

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
  void Submit(std::vector<NumberedOperation> operations) override;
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
  std::string owner_;
  uint64_t clock_start_ = 0;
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

// Returns a unique name for a server process: 32 random hexadecimal digits. Thread-safe.
std::string MakeOwnerName();

// A request store in memory, for tests. Several servers can share a MemoryRecords through a
// MemoryRequestStore each.

// Thread-safe.
class MemoryRecords {
 public:
  MemoryRecords() = default;
  MemoryRecords(const MemoryRecords&) = delete;
  MemoryRecords& operator=(const MemoryRecords&) = delete;

  std::vector<StoreAnswer> Apply(const std::vector<NumberedOperation>& operations)
      ABSL_LOCKS_EXCLUDED(mutex_);
  // Returns a new name, whose owner is alive.
  std::string AddOwner() ABSL_LOCKS_EXCLUDED(mutex_);
  void RemoveOwner(const std::string& owner) ABSL_LOCKS_EXCLUDED(mutex_);
  // Returns a copy of the present table.
  RecordTable Snapshot() const ABSL_LOCKS_EXCLUDED(mutex_);

 private:
  mutable absl::Mutex mutex_;
  RecordTable table_ ABSL_GUARDED_BY(mutex_);
  uint64_t last_owner_ ABSL_GUARDED_BY(mutex_) = 0;
};

class MemoryRequestStore : public RequestStore {
 public:
  explicit MemoryRequestStore(std::shared_ptr<MemoryRecords> records) : records_(std::move(records)) {}
  // Without a Stop, the server appears to have crashed.
  ~MemoryRequestStore() override;

  absl::Status Start(AnswerFn on_answers) override;
  void Stop() override;
  void Submit(std::vector<NumberedOperation> operations) override;
  std::string owner() const override { return owner_; }
  uint64_t clock_start() const override { return clock_start_; }

 private:
  const std::shared_ptr<MemoryRecords> records_;
  std::string owner_;
  uint64_t clock_start_ = 0;
  GroupWorker worker_;
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_STORAGE_LOCAL_STORE_H_
