// Reads and writes of several keys that take effect together, as one event.
//
// A transaction reads its own writes. It combines all writes of a key into one ordinary Operation, so it
// needs no merge rules of its own:
//
// | the writes of a key                    | become                                            |
// | include a Put or Delete                | a Put of the final value and expiry, or a Delete  |
// | are increments                         | one increment                                     |
// | are changes of the expiry              | the last of them                                  |
// | are both                               | one increment that also changes the expiry        |
//
// The first error is kept in status(). After it, reads find nothing, and no write takes effect.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_TRANSACTION_H_
#define LAMPPOST_SERVICES_KV_CORE_TRANSACTION_H_

#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/numeric/int128.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/clock/clock.h"
#include "services/kv/core/messages.h"
#include "services/kv/core/proposal.h"
#include "services/kv/core/table.h"
#include "services/kv/core/version.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

class Transaction {
 public:
  // The limit of work_bytes, which bounds both the memory and the time of a transaction. Beyond it:
  // INVALID_ARGUMENT (BATCH_TOO_LARGE).
  static constexpr size_t kWorkBytesMax = size_t{64} << 20;
  // The keys that a transaction of the replica may visit in scans, while all other writes wait.
  static constexpr size_t kVisitsMax = 100'000;
  // Each written key counts with this many further bytes towards Limits::batch_bytes_max.
  static constexpr size_t kBytesForAKey = 64;

  // A key's value that has not expired.
  struct Item {
    Value value;
    uint64_t expires_unix_ms = 0;  // 0: never.
  };

  // table: the staged changes on top of the store; null for a transaction that only reads committed data.
  // Both must outlive the transaction.
  Transaction(const StoreReader* store, Table* table, uint64_t now_unix_ms)
      : store_(store), table_(table), now_unix_ms_(now_unix_ms) {}

  uint64_t now_unix_ms() const { return now_unix_ms_; }
  const absl::Status& status() const { return status_; }
  // Keeps the error unless there already is one.
  void Fail(const absl::Status& error) { status_.Update(error); }
  // The size of all values that were read or put, and of the work that the caller has added.
  size_t work_bytes() const { return work_bytes_; }
  void AddWork(size_t bytes);

  // A key that fails CheckKey is absent, and writing a value to it is an error.

  // Returns null if the key has no value. Valid until the key is written.
  const Item* Find(const std::string& key);
  // As Find, without keeping the value.
  bool Exists(const std::string& key);
  // Returns the timestamp of the key's value before this transaction; its counter is 0 if there is no value.
  Timestamp VersionOf(const std::string& key);
  using Visit = absl::FunctionRef<bool(absl::string_view key, uint64_t expires_unix_ms)>;
  // Calls `visit` for the keys with a value in ascending order, until it returns false or until visits_max
  // keys, including those without a value, have been visited. Returns the key at which to continue, which is
  // the rejected one, or nothing at the end of the range. `visit` must not read or write keys.
  std::optional<std::string> Scan(const KeyRange& range, size_t visits_max, Visit visit);

  // An expiry that has passed deletes the key. REQUIRES: it is at most kUnixMsMax.
  void Put(const std::string& key, Item item);
  // Also writes a tombstone if the key has no value here, because another node may have one.
  void Delete(const std::string& key);
  // Returns the new value, or without any effect FAILED_PRECONDITION (VALUE_NOT_INTEGER) or OUT_OF_RANGE
  // (COUNTER_OVERFLOW). These two do not fail the transaction.
  absl::StatusOr<int64_t> Increment(const std::string& key, int64_t delta);
  // No effect if the key has no value. Otherwise as for Put.
  void SetExpiry(const std::string& key, uint64_t expires_unix_ms);

  // Ends the transaction. Returns status(), or errors as for CheckProposal, except that only their size
  // limits the number of operations. The result may be empty.
  absl::StatusOr<std::vector<Operation>> TakeOperations(size_t value_bytes_max);

 private:
  // A key that the transaction has read or written.
  struct Key {
    std::optional<Item> item;
    bool had_expiry = false;  // Before the transaction.
    bool is_base = false;     // Put or deleted, which makes the next two irrelevant.
    std::optional<absl::int128> delta;
    bool changes_expiry = false;

    bool IsWritten() const { return is_base || delta || changes_expiry; }
  };

  Key* Load(const std::string& key);
  std::optional<Item> Read(const std::string& key);
  static Operation OperationOf(std::string name, Key key);

  const StoreReader* const store_;
  Table* const table_;
  const uint64_t now_unix_ms_;
  std::map<std::string, Key> keys_;
  size_t work_bytes_ = 0;
  size_t visits_ = 0;
  absl::Status status_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_TRANSACTION_H_
