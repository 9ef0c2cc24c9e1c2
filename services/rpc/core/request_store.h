// The store of request records: an ordered map from request id to record with compare-and-swap, so that
// several servers can share it. The store also has the expiry bounds of request ids, and knows which servers
// are alive.
//
// The engine produces operations and consumes answers; its driver passes them to a store. Implementations are
// in services/rpc/storage. One contract suite runs over all of them.
#ifndef LAMPPOST_SERVICES_RPC_CORE_REQUEST_STORE_H_
#define LAMPPOST_SERVICES_RPC_CORE_REQUEST_STORE_H_

#include <cstddef>
#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <utility>
#include <variant>
#include <vector>

#include "absl/status/status.h"
#include "absl/strings/string_view.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/rpc/core/request_id.h"

namespace lamppost::rpc {

// An error shows at most this many bytes of an unknown data format.
inline constexpr size_t kShownFormatBytesMax = 40;

// Whether stored bytes can be a RequestStore::id.
inline bool IsStoreId(const std::string& text) {
  return !text.empty() && text.find_first_not_of("0123456789abcdef") == std::string::npos;
}

// Returns the first line of a record's value, including its line feed. A store keeps this head apart from the
// rest, so that the work of a scan does not depend on the size of the values.
inline absl::string_view HeadOf(absl::string_view value) {
  const size_t end = value.find('\n');
  return end == absl::string_view::npos ? value : value.substr(0, end + 1);
}

// A record with its revision, a number above 0 that rises with every change of any record in the store.
struct StoredRecord {
  RequestId id;
  std::string value;
  uint64_t revision = 0;
};

// kDone with the record, if there is one; kExpired if there is none and the id is expired.
struct GetRecord {
  RequestId id;
};

// Creates a record. kDone with the new revision; kConflict with the existing record; kExpired if there is no
// record and the id is expired.
struct CreateRecord {
  RequestId id;
  std::string value;
};

// Replaces a record that still has this revision. kDone with the new revision; otherwise kConflict with the
// present record, if there is one.
struct ReplaceRecord {
  RequestId id;
  uint64_t revision = 0;
  std::string value;
};

// Raises the expiry bound of its day (unless expiry_bound_ms is 0) and deletes the records that still have
// their revisions. Atomic, so no deleted record can be created again. kDone.
struct ExpireRecords {
  uint64_t expiry_bound_ms = 0;
  std::vector<std::pair<RequestId, uint64_t>> records;  // At most kExpireRecordsMax.
};

// Returns records ordered by id, starting after `after`. kDone with `records`, whose values are only the
// heads; fewer than records_max only at the end.
struct ScanRecords {
  std::optional<RequestId> after;
  size_t records_max = 100;
};

// Reports whether a server process is alive. kDone with owner_is_alive.
struct FindOwner {
  std::string owner;
};

// Reserves the clock's counters up to `limit`: server processes that start later begin above them. kDone.
struct ReserveClock {
  uint64_t limit = 0;
};

// Changes nothing. kDone if the store has room for new records, otherwise StoreIsFull.
struct CheckRoom {};

using StoreOperation = std::variant<GetRecord, CreateRecord, ReplaceRecord, ExpireRecords, ScanRecords,
                                    FindOwner, ReserveClock, CheckRoom>;

// Whether the operation works without any room in the store.
inline bool IsRead(const StoreOperation& operation) {
  return std::holds_alternative<GetRecord>(operation) || std::holds_alternative<ScanRecords>(operation) ||
         std::holds_alternative<FindOwner>(operation);
}

inline constexpr size_t kExpireRecordsMax = 100;

struct NumberedOperation {
  uint64_t number = 0;
  StoreOperation operation;
};

// The error of a store without room. The message names the cause and the cure.
inline absl::Status StoreIsFull(absl::string_view message) {
  constexpr int64_t kRetryDelayMs = 1000;
  return MakeRetryableError(absl::StatusCode::kResourceExhausted, reasons::kRequestStoreFull, message,
                            kRetryDelayMs);
}

struct StoreAnswer {
  enum class Verdict { kDone, kConflict, kExpired };

  uint64_t number = 0;  // Of the operation.
  // UNAVAILABLE (REQUEST_STORE_UNAVAILABLE): a temporary error; the operation may or may not have taken
  // effect. RESOURCE_EXHAUSTED (StoreIsFull): the same, but reads may still work. DATA_LOSS (DATA_CORRUPT):
  // the record is damaged, and nothing was changed. Anything else: the store is unusable.
  absl::Status status;
  Verdict verdict = Verdict::kDone;
  uint64_t revision = 0;
  std::optional<StoredRecord> record;
  std::vector<StoredRecord> records;
  bool owner_is_alive = false;
};

// Operations are atomic, and durable once answered. Each is answered exactly once, in any order. Operations
// on the same id take effect in the order of Submit.
class RequestStore {
 public:
  // Called on a thread of the store. Must neither block nor call the store.
  using AnswerFn = std::function<void(std::vector<StoreAnswer>)>;

  virtual ~RequestStore() = default;

  // Call it first and once, before any Submit. An error explains why the store is unusable.
  virtual absl::Status Start(AnswerFn on_answers) = 0;
  // Answers all submitted operations, possibly with errors, and stops. No Submit may follow.
  virtual void Stop() = 0;

  // Makes Stop give the reserved counters above `counter` back, so that the next process continues without a
  // gap. A store may keep them, and must if another server may depend on the reservation. REQUIRES: this
  // process has not issued a greater counter, and never will.
  virtual void ReleaseClockAtStop(uint64_t counter) {}

  // Queues operations. Thread-safe and non-blocking. The caller limits the number of operations in progress.
  virtual void Submit(std::vector<NumberedOperation> operations) = 0;

  // Identifies the records: servers with the same id know each other's calls. It is random, and does not
  // change after Start. If the records are gone, the store is unusable, and the next Start draws a new id.
  virtual std::string id() const = 0;
  // The name of this server process for FindOwner, unique among all processes of all servers. The name can
  // change if the store has lost contact with this server. Thread-safe.
  virtual std::string owner() const = 0;
  // The counter at which this process's clock starts. No earlier process has issued a greater counter.
  virtual uint64_t clock_start() const = 0;
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_CORE_REQUEST_STORE_H_
