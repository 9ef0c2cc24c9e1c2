// Reads and writes of several keys that take effect together, as one event.
//
// A transaction reads its own writes. It combines all writes of a key into one ordinary Operation, so it
// needs no merge rules of its own:
//
// | the writes of a key                    | become                                            |
// | include a Put or Delete                | a Put of the final value and expiry, or a Delete  |
// | are increments                         | one increment                                     |
// | are changes of the expiry, or renewals | the last of them                                  |
// | are changes of fields                  | one change, with the net effect on each field     |
// | are several of these                   | one operation that also changes the expiry        |
// | empty a map, and then change its type  | a Put                                             |
//
// The first error is kept in status(). After it, reads find nothing, and no write takes effect.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_TRANSACTION_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_TRANSACTION_H_

#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/numeric/int128.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/clock/clock.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/table.h"
#include "services/kv/core/value/operation.h"
#include "services/kv/core/value/version.h"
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
  // As Find, but only the kind. Unlike Find, it is fast after each of many changes of fields.
  std::optional<Value::Kind> KindOf(const std::string& key);
  // Returns a field of the key's map or set, if it has one. Valid until the key is written or found.
  std::optional<Field> FindField(const std::string& key, absl::string_view name);
  // As Find, without keeping the value.
  bool Exists(const std::string& key);
  // Returns the timestamp of the key's value before this transaction; its counter is 0 if there is no value.
  Timestamp VersionOf(const std::string& key);
  using Visit = absl::FunctionRef<bool(absl::string_view key, Value::Kind kind, uint64_t expires_unix_ms)>;
  // Calls `visit` for the keys with a value in ascending order, until it returns false or until visits_max
  // keys, including those without a value, have been visited. Returns the key at which to continue, which is
  // the rejected one, or nothing at the end of the range. `visit` must not read or write keys.
  std::optional<std::string> Scan(const KeyRange& range, size_t visits_max, Visit visit);
  // The size of the stored records that scans have passed.
  size_t scanned_bytes() const { return scanned_bytes_; }
  // Lets further scans also visit stored values that have expired, but still take up space.
  void ScanExpiredValues() { scans_expired_ = true; }

  // An expiry that has passed deletes the key. REQUIRES: it is at most kUnixMsMax.
  void Put(const std::string& key, Item item);
  // As Put, unless the write is a renewal: the key has an unexpired string with the same bytes and without
  // increments, the new expiry is no earlier, and the transaction has not written the key. A renewal only
  // changes the expiry, so a concurrent Put or Delete wins against it. REQUIRES: the value is a string.
  void PutOrRenew(const std::string& key, Item item);
  bool IsRenewal(const std::string& key, const Item& item);
  // Also writes a tombstone if the key has no value here, because another node may have one.
  void Delete(const std::string& key);
  // Returns the new value, or without any effect FAILED_PRECONDITION (VALUE_NOT_INTEGER, WRONG_TYPE) or
  // OUT_OF_RANGE (COUNTER_OVERFLOW). These do not fail the transaction.
  absl::StatusOr<int64_t> Increment(const std::string& key, int64_t delta);
  // These three REQUIRE that the key has no value, or one of the kind: a map for IncrementField.
  // Returns whether the field is new. The value of a set's member is the empty text.
  bool PutField(const std::string& key, Value::Kind kind, const std::string& name, Value value);
  // Returns whether the field existed. Deleting the last field removes the key and its expiry.
  bool DeleteField(const std::string& key, const std::string& name);
  // Returns as Increment does.
  absl::StatusOr<int64_t> IncrementField(const std::string& key, const std::string& name, int64_t delta);
  // No effect if the key has no value. Otherwise as for Put.
  void SetExpiry(const std::string& key, uint64_t expires_unix_ms);

  // Ends the transaction. Returns status(), or errors as for CheckProposal, except that only their size
  // limits the number of operations. The result may be empty.
  absl::StatusOr<std::vector<Operation>> TakeOperations(size_t value_bytes_max);

 private:
  struct ChangedField {
    std::optional<Value> value;         // Unset: deleted.
    std::optional<absl::int128> delta;  // Set if the field has only been incremented.
  };
  // The fields of a key, once they are accessed one by one.
  struct Fields {
    Value::Kind kind = Value::Kind::kMap;
    std::string bytes;         // The map before the changes.
    std::vector<Field> index;  // Points into `bytes`.
    std::map<std::string, ChangedField, std::less<>> changed;
    size_t size = 0;         // The number of fields after the changes.
    bool is_in_item = true;  // Whether Key::item has all changes.
  };
  // A key that the transaction has read or written.
  struct Key {
    std::optional<Item> item;
    std::unique_ptr<Fields> fields;
    bool had_expiry = false;  // Before the transaction.
    bool is_base = false;     // Put or deleted, which makes the next three irrelevant.
    std::optional<absl::int128> delta;
    bool changes_expiry = false;
    bool is_renewed = false;  // Implies changes_expiry.

    bool HasChangedFields() const { return fields != nullptr && !fields->changed.empty(); }
    bool IsWritten() const { return is_base || delta || changes_expiry || HasChangedFields(); }
  };

  // Returns the fields of a key that has a map, a set or no value. kind: of a key without a value.
  Fields* OpenFields(Key* key, Value::Kind kind);
  void ChangeField(Key* key, const std::string& name, ChangedField change, bool existed);
  void UpdateItem(Key* key);
  Key* Load(const std::string& key);
  std::optional<Item> Read(const std::string& key);
  static Action ActionOf(Key key);  // REQUIRES: key.IsWritten().

  const StoreReader* const store_;
  Table* const table_;
  const uint64_t now_unix_ms_;
  std::map<std::string, Key> keys_;
  bool scans_expired_ = false;
  size_t work_bytes_ = 0;
  size_t visits_ = 0;
  size_t scanned_bytes_ = 0;
  absl::Status status_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_TRANSACTION_H_
