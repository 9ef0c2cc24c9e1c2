// One collection within a Transaction: its elements, with the transaction's own changes. element.h lists the
// names and values of each kind.
//
// A change is only noted here, so a failed transaction leaves no trace. The table changes its index once,
// when it gets the versions. Only a transaction that walks or counts after a change needs a fork of the
// index.
//
// An error fails the transaction. After it, reads find nothing.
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
  // Returns the range of the natural order that the size counts.
  KeyRange CountedRange() const;
  // Only a stream exists while it is empty.
  bool Exists() const { return size() > 0 || is_recounting_ || has_stream_; }

  bool Contains(absl::string_view name) const;
  std::optional<Value> Find(absl::string_view name) const;
  // Visits the elements in a range of order keys (collection_index.h) until `visit` returns false. `visit`
  // may read the collection, but not change it. Each visit is a step of the transaction. The walk passes the
  // first `skips` elements in logarithmic time. REQUIRES: with skips, the order is RankedOrderOf the kind.
  using Visit = absl::FunctionRef<bool(const Element&)>;
  void Walk(Order order, const KeyRange& range, Direction direction, Visit visit, uint64_t skips = 0) const;
  void Walk(Visit visit) const { Walk(Order::kNatural, {}, Direction::kForward, visit); }
  // Returns the number of elements in a range of the ranked order, in logarithmic time. REQUIRES: there is
  // one.
  uint64_t Count(const KeyRange& range) const { return Count(RankedOrderOf(kind_).value(), range); }
  // The same for an order that CollectionIndex::Count accepts.
  uint64_t Count(Order order, const KeyRange& range) const;

  // A part of a map or set, as gRPC clients receive it.
  struct Page {
    Value value;
    uint64_t next_position = 0;  // 0: this is the last page.
  };
  // Returns the fields from a position on (PositionOf), until they have about bytes_max.
  static constexpr size_t kPageBytes = size_t{1} << 20;
  Page ReadPage(uint64_t position = 0, size_t bytes_max = kPageBytes) const;

  // Returns whether the element is new.
  bool Put(const std::string& name, Value value);
  // Returns whether the element existed. Removing the last one removes the key's expiry.
  bool Remove(const std::string& name);
  // The same without a lookup. REQUIRES: a walk has just found the element.
  void RemoveFound(const std::string& name) { Write(name, /*existed=*/true, std::nullopt, std::nullopt); }
  // Sets the element to `result`, but merges with concurrent increments as `delta`. REQUIRES: the result is
  // the text of the present value, or of 0, plus the delta.
  void Increment(const std::string& name, const Delta& delta, std::string result);
  // Adds to an integer. Returns the new value, or without any effect FAILED_PRECONDITION (VALUE_NOT_INTEGER)
  // or OUT_OF_RANGE (COUNTER_OVERFLOW). These do not fail the transaction.
  absl::StatusOr<int64_t> IncrementInteger(const std::string& name, int64_t delta);

  const StreamState& stream() const { return stream_; }
  // Also creates the stream. Only that counts as a modification for WATCH, as in Redis.
  void SetStream(const StreamState& stream);

 private:
  friend class Transaction;
  struct Change {
    std::optional<Value> value;  // Unset: removed.
    std::optional<Delta> delta;  // Set if the element has only been incremented.
    bool existed = false;        // Before the transaction.
    uint64_t counted_bytes = 0;  // See Transaction::CountVersion.
  };

  // Returns the stored collection that has this header, or an empty one.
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
  // The result points into the arguments.
  std::optional<IndexEntry> FindEntry(absl::string_view name, std::string* buffer) const;
  Value ValueOf(const IndexEntry& entry) const;
  void Touch();
  void CreateStream();
  // Whether putting this value leaves an element as it is. REQUIRES: the element exists.
  bool IsRewrite(const std::string& name, const Value& value) const;
  // Returns `existed`, or false after an error.
  bool Write(const std::string& name, bool existed, std::optional<Value> value,
             const std::optional<Delta>& delta);
  bool IsChanged() const { return !changes_.empty() || is_stream_changed_; }
  // Removes all elements if this is a list that the transaction has read completely, and there is memory for
  // the tombstones. Returns whether it has done so.
  bool Take();
  // Appends the operation on the header, then those that add elements, then those that remove elements.
  void TakeOperations(bool is_base, const std::optional<ExpiryChange>& expiry,
                      std::vector<Operation>* operations);

  Transaction* const transaction_;
  const std::string key_;
  const Value::Kind kind_;
  mutable const CollectionIndex* index_ = nullptr;  // The table's, or the next field.
  mutable std::optional<CollectionIndex> own_index_;
  mutable bool indexes_changes_ = false;  // own_index_ has all changes.
  uint64_t size_ = 0;
  uint64_t stored_size_ = 0;  // Before the transaction.
  // For Take: a hash of the name of each element of a list whose value the transaction has read.
  mutable absl::flat_hash_set<uint64_t> read_elements_;
  mutable uint64_t read_bytes_ = 0;    // Of these values and their names.
  uint64_t uncounted_page_bytes_ = 0;  // The estimated memory of the pages that no change has paid for.
  std::map<std::string, Change, std::less<>> changes_;
  StreamState stream_;
  bool has_stream_ = false;
  bool creates_stream_ = false;
  bool is_stream_changed_ = false;
  bool is_taken_ = false;
  bool is_touched_ = false;     // As in Transaction::Touch.
  bool is_recounting_ = false;  // The index is incomplete, so only Exists is known.
  bool was_emptied_ = false;    // The transaction resets it when it has removed the expiry.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_COLLECTION_H_
