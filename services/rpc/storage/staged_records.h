// Request records over a kv::Storage. Applies operations in order to the stored and staged records; a commit
// makes all staged changes durable at once.
//
// Layout (docs/internals/on-disk-format.md): meta has `format`, `id`, `state` (clock limit, revision) and an
// expiry bound for each day. data maps the 16 bytes of an id to the record's revision and value.
//
// Not thread-safe.
#ifndef LAMPPOST_SERVICES_RPC_STORAGE_STAGED_RECORDS_H_
#define LAMPPOST_SERVICES_RPC_STORAGE_STAGED_RECORDS_H_

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/rpc/core/expiry_bounds.h"
#include "services/rpc/core/request_id.h"
#include "services/rpc/core/request_store.h"
#include "services/storage/storage.h"

namespace lamppost::rpc {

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

  // RequestStore::id.
  const std::string& id() const { return id_; }
  uint64_t clock_limit() const { return state_.clock_limit; }
  // Stages a new limit, which may be lower.
  void SetClockLimit(uint64_t limit);

 private:
  struct State {
    uint64_t clock_limit = 0;
    uint64_t revision = 0;  // The latest revision of any record.
  };

  static std::string Encode(const State& state);
  static absl::StatusOr<State> Decode(absl::string_view text);

  absl::Status CreateState();
  absl::Status CreateId();
  absl::Status LoadId();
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
  std::string id_;
  State state_;
  bool state_changed_ = false;
  ExpiryBounds expiry_bounds_;                               // Including staged bounds.
  std::vector<uint64_t> raised_ms_;                          // Staged expiry bounds.
  std::map<RequestId, std::optional<StoredRecord>> staged_;  // nullopt: deleted.
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_STORAGE_STAGED_RECORDS_H_
