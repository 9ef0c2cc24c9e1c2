// The view of one collection within a Transaction: its stored elements, plus the transaction's own changes.
// element.h lists the names and values of each kind.
//
// Changes are only buffered here, so a failed transaction leaves no trace. The table updates its index once,
// when it receives the resulting versions. A transaction needs its own copy-on-write fork of the index only
// if it walks or counts elements after it has changed an element.
//
// An error fails the whole transaction. After an error, reads find nothing.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_COLLECTION_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_COLLECTION_H_

#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/container/flat_hash_set.h"
#include "absl/functional/function_ref.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/store/collection_index.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/value/operation.h"

namespace lamppost::kv {

class Table;
class Transaction;

class Collection {
 public:
  // An element during a walk. Valid until the visit returns.
  class Element {
   public:
    absl::string_view name() const { return entry_.name; }
    double score() const;  // Of a sorted set.
    // May read the store. REQUIRES: Order::kNatural.
    Value value() const { return collection_.ValueOf(entry_); }

   private:
    friend class Collection;
    Element(const Collection& collection, const IndexEntry& entry) : collection_(collection), entry_(entry) {}

    const Collection& collection_;
    const IndexEntry& entry_;
  };

  Collection(const Collection&) = delete;
  Collection& operator=(const Collection&) = delete;

  Value::Kind kind() const { return kind_; }
  // A stream's size leaves out its group elements, although walks visit them.
  uint64_t size() const { return size_; }
  // Returns the range of Order::kNatural that size() counts. For a stream, it excludes the group elements.
  KeyRange CountedRange() const;
  // Whether the key exists. As in Redis, an empty collection does not exist, unless it is a stream.
  bool Exists() const { return size() > 0 || is_recounting_ || has_stream_; }

  bool Contains(absl::string_view name) const;
  std::optional<Value> Find(absl::string_view name) const;
  // Visits the elements in a range of order keys (collection_index.h) until `visit` returns false. `visit`
  // may read the collection, but not change it. Each visit counts towards Transaction::NoteProgress. The walk
  // skips the first `skips` elements in logarithmic time. REQUIRES: if skips > 0, `order` is
  // RankedOrderOf(kind()).
  using Visit = absl::FunctionRef<bool(const Element&)>;
  void Walk(Order order, const KeyRange& range, Direction direction, Visit visit, uint64_t skips = 0) const;
  void Walk(Visit visit) const { Walk(Order::kNatural, {}, Direction::kForward, visit); }
  // Returns the number of elements in a range of RankedOrderOf(kind()), in logarithmic time. REQUIRES: the
  // kind has such an order.
  uint64_t Count(const KeyRange& range) const { return Count(RankedOrderOf(kind_).value(), range); }
  // As above, for any order that CollectionIndex::Count accepts.
  uint64_t Count(Order order, const KeyRange& range) const;

  // A part of a map or set, as gRPC clients receive it.
  struct Page {
    Value value;
    uint64_t next_position = 0;  // 0: this is the last page.
  };
  // Returns the fields from a position on (PositionOf), until their total size reaches about bytes_max.
  static constexpr size_t kPageBytes = size_t{1} << 20;
  Page ReadPage(uint64_t position = 0, size_t bytes_max = kPageBytes) const;

  // Returns whether the element is new.
  bool Put(const std::string& name, Value value);
  // Returns whether the element existed. Removing the last one removes the key's expiry.
  bool Remove(const std::string& name);
  // As Remove, but without a lookup. REQUIRES: a walk has just found the element.
  void RemoveFound(const std::string& name) { Write(name, /*existed=*/true, std::nullopt, std::nullopt); }
  // Sets the element to `result`, and records the write as an increment by `delta`, so that it adds up with
  // concurrent increments. REQUIRES: `result` is the text of the current value (0 if there is none) plus
  // `delta`.
  void Increment(const std::string& name, const Delta& delta, std::string result);
  // Adds to an integer element, and returns the new value. The errors FAILED_PRECONDITION (VALUE_NOT_INTEGER)
  // and OUT_OF_RANGE (COUNTER_OVERFLOW) change nothing, and do not fail the transaction.
  absl::StatusOr<int64_t> IncrementInteger(const std::string& name, int64_t delta);

  const StreamState& stream() const { return stream_; }
  // Sets the counters of a stream, and creates the stream if necessary. As in Redis, WATCH treats only the
  // creation as a modification.
  void SetStream(const StreamState& stream);

 private:
  friend class Transaction;
  struct Change {
    std::optional<Value> value;  // Unset: removed.
    std::optional<Delta> delta;  // Set if the element has only been incremented.
    bool existed = false;        // The element existed before the transaction.
    uint64_t counted_bytes = 0;  // See Transaction::CountVersion.
  };

  // Stored opens the stored collection whose header has these amendments. Empty creates an empty collection.
  static std::unique_ptr<Collection> Stored(Transaction* transaction, const std::string& key,
                                            Value::Kind kind, absl::string_view amendments);
  static std::unique_ptr<Collection> Empty(Transaction* transaction, const std::string& key,
                                           Value::Kind kind);
  Collection(Transaction* transaction, const std::string& key, Value::Kind kind)
      : transaction_(transaction), key_(key), kind_(kind) {}
  void ReadCommittedIndex();

  // Returns an index that has the transaction's changes.
  const CollectionIndex& ChangedIndex() const;
  void AddToIndex(const std::string& name, const Change& change) const;
  // Looks up an element. The result points into `name` and `buffer`.
  std::optional<IndexEntry> FindEntry(absl::string_view name, std::string* buffer) const;
  Value ValueOf(const IndexEntry& entry) const;
  void Touch();
  void CreateStream();
  // Whether putting this value leaves an element as it is. REQUIRES: the element exists.
  bool IsRewrite(const std::string& name, const Value& value) const;
  // Buffers a put, or a removal if `value` is unset. Returns `existed`, or false after an error.
  bool Write(const std::string& name, bool existed, std::optional<Value> value,
             const std::optional<Delta>& delta);
  bool IsChanged() const { return !changes_.empty() || is_stream_changed_; }
  // Tries to delete a list by removing each element (a "take"; see Transaction::Delete). That requires that
  // the transaction has read the whole list, and that the tombstones fit into memory. Returns whether it
  // succeeded.
  bool Take();
  // Appends the operation on the header, then those that add elements, then those that remove elements.
  void TakeOperations(bool is_base, const std::optional<ExpiryChange>& expiry,
                      std::vector<Operation>* operations);

  Transaction* const transaction_;
  const std::string key_;
  const Value::Kind kind_;
  mutable const CollectionIndex* index_ = nullptr;  // Points to the table's index, or to own_index_.
  mutable std::optional<CollectionIndex> own_index_;
  mutable bool indexes_changes_ = false;  // own_index_ has all changes.
  uint64_t size_ = 0;
  uint64_t stored_size_ = 0;  // The size before the transaction.
  // For Take: the hashed names of the list elements whose values the transaction has read.
  mutable absl::flat_hash_set<uint64_t> read_elements_;
  mutable uint64_t read_bytes_ = 0;  // The size of the names and values in read_elements_.
  // The estimated memory of the index pages that no change has been charged for yet.
  uint64_t uncounted_page_bytes_ = 0;
  std::map<std::string, Change, std::less<>> changes_;
  StreamState stream_;
  bool has_stream_ = false;
  bool creates_stream_ = false;
  bool is_stream_changed_ = false;
  bool is_taken_ = false;
  bool is_touched_ = false;     // As in Transaction::Touch.
  bool is_recounting_ = false;  // A recount (collection_state.h) is in progress, so only Exists is reliable.
  // The last element was removed. The transaction clears this flag once it has removed the key's expiry.
  bool was_emptied_ = false;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_COLLECTION_H_
