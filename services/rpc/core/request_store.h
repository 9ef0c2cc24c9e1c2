// The store of request records: an ordered map from request id to record with compare-and-swap, so that
// several servers can share it. The store also has the expiry bounds of request ids, and knows which servers
// are alive.
//
// Each day has its own expiry bound, a time in the ids of version 7. An id at or below the bound of its day
// is expired for ever, whatever the clocks say. So ids from a wrong clock only affect their own days.
//
// The engine produces operations and consumes answers; its driver passes them to a store. Implementations are
// in services/rpc/storage. One contract suite runs over all of them.
#ifndef LAMPPOST_SERVICES_RPC_CORE_REQUEST_STORE_H_
#define LAMPPOST_SERVICES_RPC_CORE_REQUEST_STORE_H_

#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <variant>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/clock/clock.h"
#include "services/rpc/core/function.h"
#include "services/rpc/core/json.h"
#include "services/rpc/core/request_id.h"

namespace lamppost::rpc {

// An error shows at most this many bytes of an unknown data format.
inline constexpr size_t kShownFormatBytesMax = 40;

inline constexpr uint64_t kExpiryDayMs = uint64_t{24} * 3600 * 1000;

// The day in Unix time that an id with this creation time belongs to.
uint64_t DayOf(uint64_t minted_ms);

// The expiry bounds of a store, as a value.
class ExpiryBounds {
 public:
  // Raises the bound of its day to at least expiry_bound_ms. Returns false if the bound was already as high.
  bool Raise(uint64_t expiry_bound_ms) {
    uint64_t& present_ms = by_day_[DayOf(expiry_bound_ms)];
    if (expiry_bound_ms <= present_ms) return false;
    present_ms = expiry_bound_ms;
    return true;
  }
  bool Covers(uint64_t minted_ms) const {
    const auto expiry_bound = by_day_.find(DayOf(minted_ms));
    return expiry_bound != by_day_.end() && minted_ms <= expiry_bound->second;
  }

 private:
  std::map<uint64_t, uint64_t> by_day_;
};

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

// Returns records ordered by id, starting after `after`. kDone with `records`; fewer than records_max only at
// the end.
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

using StoreOperation =
    std::variant<GetRecord, CreateRecord, ReplaceRecord, ExpireRecords, ScanRecords, FindOwner, ReserveClock>;

inline constexpr size_t kExpireRecordsMax = 100;

struct NumberedOperation {
  uint64_t number = 0;
  StoreOperation operation;
};

struct StoreAnswer {
  enum class Verdict { kDone, kConflict, kExpired };

  uint64_t number = 0;  // Of the operation.
  // UNAVAILABLE (REQUEST_STORE_UNAVAILABLE): a temporary error; the operation may or may not have taken
  // effect. DATA_LOSS (DATA_CORRUPT): the record is damaged, and nothing was changed. Anything else: the
  // store is unusable.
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

  // Queues operations. Thread-safe and non-blocking. The caller limits the number of operations in progress.
  virtual void Submit(std::vector<NumberedOperation> operations) = 0;

  // The name of this server process for FindOwner, unique among all processes of all servers. The name can
  // change if the store has lost contact with this server. Thread-safe.
  virtual std::string owner() const = 0;
  // The counter at which this process's clock starts. No earlier process has issued a greater counter.
  virtual uint64_t clock_start() const = 0;
};

// The record of a request, and its text in the store.
//
// Plain values. Encoding and decoding are pure and thread-safe.

// The outcome of a run.
struct Outcome {
  enum class Kind { kResult, kError, kUnknown };

  Kind kind = Kind::kUnknown;
  std::string result;   // kResult: JSON.
  FunctionError error;  // kError; kUnknown with reason and message.
  Timestamp started;
  Timestamp finished;
  uint64_t elapsed_ms = 0;
};

bool operator==(const Outcome& a, const Outcome& b);

struct Record {
  enum class State {
    kRunning,  // Recorded before the start. No outcome yet.
    kDone,     // With its outcome.
    kExpired,  // The id was used and has expired; nothing else is kept.
  };

  State state = State::kRunning;
  std::string method;
  std::string fingerprint;        // Of method and params.
  std::string owner;              // The server process that runs it (RequestStore::owner).
  uint64_t run = 0;               // The number of the run in that process.
  Repeat repeat = Repeat::kOnce;  // As declared when the run began.
  uint64_t first_seen_ms = 0;     // Unix time by the clock of the accepting server.
  Timestamp started;
  Outcome outcome;  // For kDone.
};

// Returns the SHA-256 of method and params in hexadecimal. `params` is a CanonicalText.
std::string Fingerprint(absl::string_view method, absl::string_view params);

// Encodes as JSON, so that people can read the store.
std::string Encode(const Record& record);
// DATA_LOSS (DATA_CORRUPT) unless the text comes from Encode.
absl::StatusOr<Record> DecodeRecord(absl::string_view text);

// The reference implementation of a request store: a table in memory that applies one operation at a time.
//
// Copies are independent, so a simulator can keep an earlier state to restore after a crash. Deterministic
// and pure; not thread-safe.
class RecordTable {
 public:
  // Never fails. The answer of the second form has the number 0.
  StoreAnswer Apply(const NumberedOperation& operation);
  StoreAnswer Apply(const StoreOperation& operation) { return Apply(NumberedOperation{0, operation}); }

  // Marks server processes as alive or dead, by name.
  void AddOwner(const std::string& owner) { owners_.insert(owner); }
  void RemoveOwner(const std::string& owner) { owners_.erase(owner); }

  const std::map<RequestId, StoredRecord>& records() const { return records_; }
  // True if the id's creation time is covered by an expiry bound.
  bool IsExpired(const RequestId& id) const;
  // The greatest reserved counter.
  uint64_t clock_limit() const { return clock_limit_; }

 private:
  void Do(const GetRecord& get, StoreAnswer* answer);
  void Do(const CreateRecord& create, StoreAnswer* answer);
  void Do(const ReplaceRecord& replace, StoreAnswer* answer);
  void Do(const ExpireRecords& expiration, StoreAnswer* answer);
  void Do(const ScanRecords& scan, StoreAnswer* answer);
  void Do(const FindOwner& find, StoreAnswer* answer);
  void Do(const ReserveClock& reserve, StoreAnswer* answer);

  std::map<RequestId, StoredRecord> records_;
  std::set<std::string> owners_;
  ExpiryBounds expiry_bounds_;
  uint64_t clock_limit_ = 0;
  uint64_t revision_ = 0;  // The latest revision of any record.
};

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_CORE_REQUEST_STORE_H_
