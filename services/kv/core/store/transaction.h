// Reads and writes of several keys that take effect together, as one event.
//
// A transaction reads its own writes. It combines all writes of a key into ordinary Operations, so it needs
// no merge rules of its own:
//
// | the writes of a key                          | become                                              |
// | include a Put or Delete                      | a base with the final value and expiry              |
// | are increments                               | one increment                                       |
// | are changes of the expiry, or renewals       | the last of them                                    |
// | are changes of elements                      | a new header, and the net effect on each element    |
// | read a whole list, and then delete it        | the same, with a removal of each element            |
// | are several of these                         | the same, with a change of the expiry               |
// | empty a collection, and then change its type | a base                                              |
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
  // A *step* passes one element in a walk, and takes about 0.3 us. Steps only decide how often the
  // transaction reports its progress.
  static constexpr size_t kStepsForALookup = 10;
  static constexpr size_t kBytesInAStep = 256;  // For work that copies or compares bytes.

  // A key's value that has not expired. A collection has no bytes, except in a Put of a map or set.
  struct Item {
    Value value;
    uint64_t expires_unix_ms = 0;  // 0: never.
  };

  // The node that writes.
  struct Writer {
    // Returns the names for new elements of lists, which the transactions of one event share.
    std::function<ListNames*()> list_names;
    // Its position among the members in the order of their ids. Ids that it generates can differ in this way
    // from those of all others.
    size_t rank = 0;
    size_t member_count = 1;
    bool has_all_writes = false;  // No other node has a write that this one lacks.
  };

  // table: the staged changes on top of the store; null for a transaction that only reads committed data. The
  // store must then be a snapshot, unless the transaction reads a single string: a collection takes several
  // reads. All arguments must outlive the transaction.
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
  // The estimated memory of its reads, of its event, and of its caller.
  uint64_t memory_bytes() const;
  // Counts memory that lasts as long as the transaction.
  void AddMemory(uint64_t bytes);
  // *Scratch* is memory that the caller frees earlier, such as the intermediate results of a command.
  uint64_t scratch_bytes() const { return scratch_bytes_; }
  void SetScratch(uint64_t bytes);
  void AddScratch(uint64_t bytes) { SetScratch(scratch_bytes_ + bytes); }

  // Sets a function that runs about every millisecond during long work. Its error fails the transaction. It
  // must not use the transaction's keys.
  void ObserveProgress(std::function<absl::Status()> observer) { progress_observer_ = std::move(observer); }
  // Counts work for that function and for Table::NoteProgress. The transaction counts its own work itself.
  void NoteProgress(size_t steps);

  // From now on, adds each key that is read or written to the set, also if it has no value. The set must
  // outlive the transaction's last use. Null ends the recording.
  void RecordKeysIn(KeySet* keys) { used_keys_ = keys; }

  // A key that fails CheckKey is absent, and writing a value to it is an error.

  // Returns null if the key has no value. Valid until the key is written.
  const Item* Find(const std::string& key);
  std::optional<Value::Kind> KindOf(const std::string& key);
  // Returns the key's collection, which is empty if the key has no value. Adding an element creates the key.
  // Never null; valid until the key is put, deleted or incremented, or opened with another kind. Fails the
  // transaction with UNAVAILABLE (FILLING) during a long recount. REQUIRES: the key has no value of another
  // kind.
  Collection* Open(const std::string& key, Value::Kind kind);
  // Names the new elements of lists.
  ListNames* list_names();
  // As Find, without keeping the value.
  bool Exists(const std::string& key);
  // Whether no node can have a value for the key, so that its deletion needs no tombstone. An expired value
  // and an empty collection count as values.
  bool IsAbsentEverywhere(const std::string& key);
  // Whether the key's value before this transaction has expired after this time. REQUIRES: there is a table.
  bool HasExpiredSince(const std::string& key, uint64_t unix_ms);
  using Visit = absl::FunctionRef<bool(absl::string_view key, Value::Kind kind, uint64_t expires_unix_ms)>;
  // Calls `visit` for the keys with a value in ascending order, until it returns false or until visits_max
  // keys, including those without a value, have been visited. Returns the key at which to continue, which is
  // the rejected one, or nothing at the end of the range. `visit` must not read or write keys.
  std::optional<std::string> Scan(const KeyRange& range, size_t visits_max, Visit visit);
  // The size of the stored records that scans have passed.
  size_t scanned_bytes() const { return scanned_bytes_; }
  // For a caller that deletes the keys of further scans. These then also visit stored values that have
  // expired, but still take up space, and spare the deletions a second read. REQUIRES: the transaction has a
  // table.
  void ScanToDelete() { scans_to_delete_ = true; }

  // Returns the number of keys in each database, with the transaction's own writes. Right after very many
  // values have expired at once, some of them still count: the first call looks at visits_max of them at
  // most.
  KeyCounts CountKeys(size_t visits_max = 100'000);
  // How many of the keys that the transaction has looked up had a value, and how many had none.
  size_t hits() const { return hits_; }
  size_t misses() const { return misses_; }

  // An expiry that has passed deletes the key. REQUIRES: it is at most kUnixMsMax.
  void Put(const std::string& key, Item item);
  // As Put, unless the write is a *renewal*: the key has an unexpired string with the same bytes and without
  // increments, both have an expiry, the new one is no earlier, and the transaction has not written the key.
  // A renewal only changes the expiry, so a concurrent Put or Delete wins against it. REQUIRES: the value is
  // a string.
  void PutOrRenew(const std::string& key, Item item);
  // Also writes a tombstone if the key has no value here, because another node may have one.
  //
  // If the transaction has read all elements of a list, the deletion is a *take*: it removes these elements
  // one by one, and spares those that other nodes have pushed meanwhile. Taking a missing list writes
  // nothing. A list whose tombstones would not fit into the memory is deleted as usual.
  void Delete(const std::string& key);
  // Returns the new value, or without any effect FAILED_PRECONDITION (VALUE_NOT_INTEGER, WRONG_TYPE) or
  // OUT_OF_RANGE (COUNTER_OVERFLOW). These do not fail the transaction.
  absl::StatusOr<int64_t> Increment(const std::string& key, int64_t delta);
  // Returns the errors of Increment, but may then have changed other fields.
  absl::StatusOr<MapEffect> ChangeFields(const std::string& key, const MapChange& change);
  // Puts the value and the expiry of `from`, with all of its elements. REQUIRES: it has a value, and is not
  // `to`.
  void Copy(const std::string& from, const std::string& to);
  // No effect if the key has no value. Otherwise as for Put.
  void SetExpiry(const std::string& key, uint64_t expires_unix_ms);

  // Lets the key count as modified (KeyChange::is_modified), although the transaction may leave it as it is.
  // Each write that changes a key does so, even if a later one takes the change back. REQUIRES: the
  // transaction has read or written the key.
  void Touch(const std::string& key);

  // Ends the transaction. Returns status(), or errors as for CheckContentOf. The result may be empty.
  absl::StatusOr<std::vector<Operation>> TakeOperations(size_t value_bytes_max);

 private:
  friend class Collection;

  // A key that the transaction has read or written.
  struct Key {
    std::optional<Item> item;                // May be an empty collection.
    std::unique_ptr<Collection> collection;  // Set if the item is one.
    bool had_value = false;                  // These two before the transaction.
    bool had_expiry = false;
    bool is_base = false;  // Put or deleted, which makes the next three irrelevant.
    std::optional<absl::int128> delta;
    bool changes_expiry = false;
    bool is_renewed = false;  // Implies changes_expiry.
    bool is_touched = false;
    uint64_t counted_bytes = 0;  // See CountVersion.

    bool HasValue() const { return item && (collection == nullptr || collection->Exists()); }
    bool HasChangedElements() const { return collection != nullptr && collection->IsChanged(); }
    bool IsWritten() const { return is_base || delta || changes_expiry || HasChangedElements(); }
    bool NeedsOperations() const { return is_base || (IsWritten() && (had_value || HasValue())); }
    // Call it before each use.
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
  std::optional<ListNames> list_names_;  // Only without a writer.
  std::map<std::string, Key> keys_;
  Key absent_;  // Stands for all further keys after an error.
  bool has_scanned_ = false;
  bool scans_to_delete_ = false;
  uint64_t memory_bytes_max_ = UINT64_MAX;
  uint64_t first_read_bytes_ = 0;  // Table::read_bytes at the beginning.
  uint64_t kept_bytes_ = 0;
  uint64_t scratch_bytes_ = 0;
  std::function<absl::Status()> progress_observer_;
  size_t unreported_steps_ = 0;
  size_t scanned_bytes_ = 0;
  std::unique_ptr<KeyCounts> counts_;  // Before the transaction. Null until they are needed.
  size_t hits_ = 0;
  size_t misses_ = 0;
  absl::Status status_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_TRANSACTION_H_
