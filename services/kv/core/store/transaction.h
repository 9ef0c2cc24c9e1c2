// Reads and writes of several keys that take effect together, as one event.
//
// A transaction reads its own writes. At the end, it combines all writes of each key into ordinary
// Operations, so it needs no merge rules of its own. amendments.h explains bases.
//
// | the writes of a key                          | become                                           |
// | include a Put or Delete                      | a base with the final value and expiry           |
// | are increments                               | one increment                                    |
// | are changes of the expiry, or renewals       | the last of them                                 |
// | are changes of elements                      | a new header, and the net effect on each element |
// | read a whole list, and then delete it        | a new header, and a removal of each element      |
// | change the content and also the expiry       | the content change, which carries the new expiry |
// | empty a collection, and then change its type | a base                                           |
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
#include "services/kv/core/store/collection.h"
#include "services/kv/core/store/key_counts.h"
#include "services/kv/core/store/key_set.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/table.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/operation.h"
#include "services/kv/core/value/version.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

class Transaction {
 public:
  // Work is measured in *steps*. Visiting one element in a walk is one step, and takes about 0.3 us. Steps
  // only determine how often the transaction reports its progress.
  static constexpr size_t kStepsForALookup = 10;
  static constexpr size_t kBytesInAStep = 256;  // For work that copies or compares bytes.

  // A key's value that has not expired. A collection has no bytes, except in a Put of a map or set.
  struct Item {
    Value value;
    uint64_t expires_unix_ms = 0;  // 0: never.
  };

  // Describes the node on which the transaction writes.
  struct Writer {
    // Returns the generator of names for new list elements. All transactions of one event share it.
    std::function<ListNames*()> list_names;
    // The node's position among the members, sorted by id. Commands use it to generate ids that differ from
    // those of all other members.
    size_t rank = 0;
    size_t member_count = 1;
    bool has_all_writes = false;  // No other node has a write that this one lacks.
  };

  // `table` holds the staged changes on top of the store. Pass null for a transaction that only reads
  // committed data. The store must then be a snapshot, because reading a collection takes several reads; a
  // transaction that reads a single string needs none. All arguments must outlive the transaction.
  Transaction(const StoreReader* store, Table* table, uint64_t now_unix_ms, const Writer* writer = nullptr);
  Transaction(const Transaction&) = delete;
  Transaction& operator=(const Transaction&) = delete;

  size_t writer_rank() const { return writer_ == nullptr ? 0 : writer_->rank; }
  size_t member_count() const { return writer_ == nullptr ? 1 : writer_->member_count; }
  uint64_t now_unix_ms() const { return now_unix_ms_; }
  const absl::Status& status() const { return status_; }
  // Keeps the error unless there already is one.
  void Fail(const absl::Status& error) { status_.Update(error); }

  // Beyond memory_bytes_max, the transaction fails with CommandTooLarge. The default is the limit of the
  // table, or none without a table.
  uint64_t memory_bytes_max() const { return memory_bytes_max_; }
  void set_memory_bytes_max(uint64_t bytes) { memory_bytes_max_ = bytes; }
  // The estimated memory of the transaction's reads and writes, plus what the caller has reported with
  // AddMemory and SetScratch.
  uint64_t memory_bytes() const;
  // Counts memory that lasts as long as the transaction.
  void AddMemory(uint64_t bytes);
  // *Scratch* is memory that the caller frees before the transaction ends, such as a command's intermediate
  // results.
  uint64_t scratch_bytes() const { return scratch_bytes_; }
  void SetScratch(uint64_t bytes);
  void AddScratch(uint64_t bytes) { SetScratch(scratch_bytes_ + bytes); }

  // Sets a function that runs about every millisecond during long work. If the function returns an error, the
  // transaction fails. The function must not use the transaction's keys.
  void ObserveProgress(std::function<absl::Status()> observer) { progress_observer_ = std::move(observer); }
  // Reports work to the progress observer and to Table::NoteProgress. The transaction reports its own work
  // automatically.
  void NoteProgress(size_t steps);

  // From now on, adds each key that is read or written to the set, also if it has no value. The set must
  // outlive the transaction's last use. Null ends the recording.
  void RecordKeysIn(KeySet* keys) { used_keys_ = keys; }

  // For all functions below, a key that fails CheckKey is absent, and writing a value to it is an error.

  // Returns null if the key has no value. The result is valid until the key is written.
  const Item* Find(const std::string& key);
  std::optional<Value::Kind> KindOf(const std::string& key);
  // Returns the key's collection, which is empty if the key has no value. Adding an element creates the key.
  // Never null; valid until the key is put, deleted or incremented, or opened with another kind. Fails the
  // transaction with UNAVAILABLE (FILLING) while a long recount (collection_state.h) is in progress.
  // REQUIRES: the key has no value of another kind.
  Collection* Open(const std::string& key, Value::Kind kind);
  // Names the new elements of lists.
  ListNames* list_names();
  // Whether Find would return a value. Does not keep the value in the transaction.
  bool Exists(const std::string& key);
  // Whether it is certain that no node has a value for the key, so that deleting the key needs no tombstone.
  // An expired value and an empty collection count as values.
  bool IsAbsentEverywhere(const std::string& key);
  // Whether the key had a value at `unix_ms` that has expired since. Ignores this transaction's own writes.
  // REQUIRES: there is a table.
  bool HasExpiredSince(const std::string& key, uint64_t unix_ms);
  using Visit = absl::FunctionRef<bool(absl::string_view key, Value::Kind kind, uint64_t expires_unix_ms)>;
  // Calls `visit` for the keys with a value in ascending order, until it returns false or until visits_max
  // keys, including those without a value, have been examined. Returns the key at which to continue, or
  // nothing at the end of the range. If `visit` returned false for a key, Scan returns that key. `visit` must
  // not read or write keys.
  std::optional<std::string> Scan(const KeyRange& range, size_t visits_max, Visit visit);
  // The size of the stored records that scans have passed.
  size_t scanned_bytes() const { return scanned_bytes_; }
  // Announces that the caller will delete the keys that later scans return. These scans then also visit
  // expired values, which still take up space, and cache the records so that the deletions need no second
  // read. REQUIRES: the transaction has a table.
  void ScanToDelete() { scans_to_delete_ = true; }

  // Returns the number of keys in each database, including the transaction's own writes. The first call
  // subtracts at most visits_max newly expired values. So right after very many values have expired at once,
  // the result can be too high.
  KeyCounts CountKeys(size_t visits_max = 100'000);
  // How many of the keys that the transaction has looked up had a value, and how many had none.
  size_t hits() const { return hits_; }
  size_t misses() const { return misses_; }

  // Sets the key's value. An expiry in the past deletes the key. REQUIRES: the expiry is at most kUnixMsMax.
  void Put(const std::string& key, Item item);
  // As Put, unless the write is a *renewal*. That requires that the key has an unexpired string with the same
  // bytes and without increments, that the key and `item` both have an expiry, that the new expiry is not
  // earlier, and that the transaction has not written the key. A renewal only changes the expiry, so a
  // concurrent Put or Delete wins against it. REQUIRES: the value is a string.
  void PutOrRenew(const std::string& key, Item item);
  // Deletes the key. Writes a tombstone even if the key has no value here, because another node may have one.
  //
  // If the transaction has read all elements of a list, the deletion is a *take*: it removes these elements
  // one by one, so that elements which other nodes have pushed concurrently survive. Taking a missing list
  // writes nothing. If the tombstones of a take would not fit into memory, the list is deleted as a whole.
  void Delete(const std::string& key);
  // Adds to an integer, and returns the new value. The errors FAILED_PRECONDITION (VALUE_NOT_INTEGER,
  // WRONG_TYPE) and OUT_OF_RANGE (COUNTER_OVERFLOW) change nothing, and do not fail the transaction.
  absl::StatusOr<int64_t> Increment(const std::string& key, int64_t delta);
  // Changes fields of a map or set. Returns the errors of Increment, but other fields may already have been
  // changed by then.
  absl::StatusOr<MapEffect> ChangeFields(const std::string& key, const MapChange& change);
  // Copies the value, the expiry and all elements of `from` to `to`. REQUIRES: `from` has a value, and
  // differs from `to`.
  void Copy(const std::string& from, const std::string& to);
  // Changes the key's expiry, with the same rules as in Put. Has no effect if the key has no value.
  void SetExpiry(const std::string& key, uint64_t expires_unix_ms);

  // Marks the key as modified for WATCH (KeyChange::is_modified), even if the transaction leaves it unchanged
  // in the end. Every write that changes a key calls Touch, even if a later write reverts the change.
  // REQUIRES: the transaction has read or written the key.
  void Touch(const std::string& key);

  // Ends the transaction, and returns its writes as operations, possibly none. Fails with status(), or as
  // CheckContentOf does.
  absl::StatusOr<std::vector<Operation>> TakeOperations(size_t value_bytes_max);

 private:
  friend class Collection;

  // A key that the transaction has read or written.
  struct Key {
    std::optional<Item> item;                // May be an empty collection.
    std::unique_ptr<Collection> collection;  // Set if `item` is a collection.
    bool had_value = false;  // This field and the next describe the key before the transaction.
    bool had_expiry = false;
    bool is_base = false;  // The key was put or deleted. The next three fields are then irrelevant.
    std::optional<absl::int128> delta;
    bool changes_expiry = false;
    bool is_renewed = false;  // Implies changes_expiry.
    bool is_touched = false;
    uint64_t counted_bytes = 0;  // See CountVersion.

    bool HasValue() const { return item && (collection == nullptr || collection->Exists()); }
    bool HasChangedElements() const { return collection != nullptr && collection->IsChanged(); }
    bool IsWritten() const { return is_base || delta || changes_expiry || HasChangedElements(); }
    bool NeedsOperations() const { return is_base || (IsWritten() && (had_value || HasValue())); }
    // Removes the expiry if the collection has lost its last element. Call it before each use of the key.
    void DropExpiryIfEmptied();
  };

  void RecordKey(const std::string& key) {
    if (used_keys_ != nullptr) used_keys_->Add(key);
  }
  void RecordAllKeys() {
    if (used_keys_ != nullptr) used_keys_->AddAll();
  }
  Key* Load(const std::string& key);
  Key Read(const std::string& key);
  Key KeyOf(const std::string& key, Value value, uint64_t expires_unix_ms, absl::string_view amendments);
  bool IsRenewal(const std::string& key, const Item& item);
  Key* Replace(const std::string& key, std::optional<Item> item);
  Value ReadElement(const std::string& stored_key);
  void CountVersion(uint64_t key_bytes, uint64_t value_bytes, uint64_t* counted_bytes);
  static void AppendOperations(std::string name, Key key, std::vector<Operation>* operations);

  const StoreReader* const store_;
  Table* const table_;
  const uint64_t now_unix_ms_;
  const Writer* const writer_;
  KeySet* used_keys_ = nullptr;
  std::optional<ListNames> list_names_;  // Used only if writer_ is null.
  std::map<std::string, Key> keys_;
  Key absent_;  // After an error, Load returns this for all keys that are not loaded yet.
  bool has_scanned_ = false;
  bool scans_to_delete_ = false;
  uint64_t memory_bytes_max_ = UINT64_MAX;
  uint64_t first_read_bytes_ = 0;  // Table::read_bytes at the beginning.
  uint64_t kept_bytes_ = 0;
  uint64_t scratch_bytes_ = 0;
  std::function<absl::Status()> progress_observer_;
  size_t unreported_steps_ = 0;
  size_t scanned_bytes_ = 0;
  std::unique_ptr<KeyCounts> counts_;  // The counts before the transaction, loaded on first use.
  size_t hits_ = 0;
  size_t misses_ = 0;
  absl::Status status_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_TRANSACTION_H_
