// A sorted index of the live elements of one collection, with their count.
//
// The index is local to a node, and derived from the versions of the elements. Reads go through the index, so
// they never have to skip tombstones or dead elements (cutoff.h).
//
// The index is one PageTree, whose keys (*tree keys*) begin with a *generation* number. Starting a new
// generation empties the index in constant time. The entries of older generations are *stale*: reads ignore
// them, and they stay until the background sweep (collections.h) has examined their elements.
// docs/internals/on-disk-format.md specifies the bytes.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_COLLECTION_INDEX_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_COLLECTION_INDEX_H_

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/store/page_tree.h"
#include "services/kv/core/value/version.h"

namespace lamppost::kv {

// The sort orders of an index. An *order key* is the sort key of an element in one of these orders.
enum class Order : char {
  // Lists and streams are sorted by element name. The other kinds are sorted by PositionOf, a hash of the
  // name, so that a scan cursor is a plain number, and a random element takes one seek.
  kNatural = 'n',
  // The following *second orders* are secondary indexes, derived from the values of the elements.
  kByScore = 's',  // Only sorted sets: by score, and then by member.
  // Only the pending entries of streams, by consumer. In this order, IndexEntry::name is the order key.
  kByConsumer = 'c',
};

inline bool IsOrderedByName(Value::Kind kind) {
  return kind == Value::Kind::kList || kind == Value::Kind::kStream;
}

// Returns the order in which the index can find an element by rank. Maps and sets have no such order, which
// lets their changes rewrite fewer pages.
std::optional<Order> RankedOrderOf(Value::Kind kind);

// The *position* of an element is a hash of its name, below kPositionsEnd. It has 52 bits, so that JavaScript
// clients can hold it exactly in a number.
inline constexpr uint64_t kPositionsEnd = uint64_t{1} << 52;
uint64_t PositionOf(absl::string_view name);
// The natural order key of a map, set or sorted set that precedes all names at this position.
std::string PositionKey(uint64_t position);
// The order key of a member in Order::kByScore. REQUIRES: the score is not NaN.
std::string ScoreKey(double score, absl::string_view member = "");
// The order key that follows all members with this score.
std::string ScoreEndKey(double score);

// An entry of the index. Its views point into memory of the index or the caller.
struct IndexEntry {
  absl::string_view name;
  uint64_t counter = 0;  // The Lamport counter of the element's version.
  Value::Kind kind = Value::Kind::kText;
  std::optional<absl::string_view> bytes = {};  // The value. If unset, read it from the element's version.
  double score = 0;  // Set only in Order::kByScore, whose entries have just a name and a score.
};

class CollectionIndex {
 public:
  struct State {
    uint64_t generation = 2;  // Always even. AddStale uses the odd generations.
    uint64_t size = 0;
    uint64_t group_elements = 0;  // How many of the `size` elements are group elements.
    PageTree::State tree;
  };

  // Longer values are not copied into the index.
  static constexpr size_t kCopiedBytesMax = 128;

  // Returns the common prefix of all keys of a collection in Space::kIndex.
  static std::string PrefixOf(absl::string_view key, Value::Kind kind);

  // If options.page_bytes is 0, the index chooses the page size. All functions return the errors of PageTree.
  CollectionIndex(const PageTree::Options& options, absl::string_view key, Value::Kind kind, State state);
  // As PageTree::Fork and PageTree::WriteTo.
  CollectionIndex Fork() const { return {*this, tree_.Fork()}; }
  void WriteTo(WriteBatch* batch) { tree_.WriteTo(batch); }

  State state() const { return {generation_, size_, group_elements_, tree_.state()}; }
  uint64_t size() const { return size_; }
  uint64_t group_elements() const { return group_elements_; }

  // Returns nothing if the index lacks the element. The result points into `name` and `buffer`.
  absl::StatusOr<std::optional<IndexEntry>> Find(absl::string_view name, std::string* buffer) const;
  // Visits the entries in a range of order keys, except for the first `skips`, until `visit` returns false.
  // `visit` must not change the index. REQUIRES: if skips > 0, `order` is RankedOrderOf the kind.
  absl::Status Walk(Order order, const KeyRange& range, Direction direction, uint64_t skips,
                    absl::FunctionRef<bool(const IndexEntry&)> visit) const;
  // Returns the number of entries in a range. REQUIRES: the order is ranked, or it is Order::kByConsumer and
  // the range has both of its bounds.
  absl::StatusOr<uint64_t> Count(Order order, const KeyRange& range) const;

  // These two return whether the index had the element.
  absl::StatusOr<bool> Put(const IndexEntry& entry);
  absl::StatusOr<bool> Remove(absl::string_view name);

  // After DeferSecondOrder, changes of the second order are buffered until Settle applies them in sorted
  // order, which is faster. While changes are buffered, use only Find, Put, Remove, AddStale, ReadStale and
  // walks in the natural order.
  void DeferSecondOrder() { defers_second_order_ = true; }
  absl::Status Settle(absl::FunctionRef<void()> on_change);

  // Empties the index by making all entries stale. Returns a tree key that precedes these entries.
  std::string StartGeneration();
  // Adds a stale entry for an element, so that the sweep will examine it. Returns the tree key of the entry.
  absl::StatusOr<std::string> AddStale(absl::string_view name, uint64_t counter);

  struct StaleEntry {
    std::string tree_key;
    std::optional<std::string> name;  // Unset: the entry belongs to the second order.
    uint64_t counter = 0;
  };
  // Returns up to count_max stale entries, starting at the tree key `from`. Returns fewer if their names are
  // long, and none only at the end.
  absl::StatusOr<std::vector<StaleEntry>> ReadStale(absl::string_view from, size_t count_max) const;
  absl::Status RemoveStale(absl::string_view tree_key) { return tree_.Remove(tree_key).status(); }

 private:
  CollectionIndex(const CollectionIndex& base, PageTree fork)
      : kind_(base.kind_),
        generation_(base.generation_),
        size_(base.size_),
        group_elements_(base.group_elements_),
        tree_(std::move(fork)) {}

  struct SecondChange {
    std::string tree_key;  // Empty: the element is not in the second order.
    bool is_removal;
  };

  absl::Status ChangeSecondOrder(SecondChange change);

  Value::Kind kind_;
  uint64_t generation_;
  uint64_t size_;
  uint64_t group_elements_;
  PageTree tree_;
  bool defers_second_order_ = false;
  std::vector<SecondChange> deferred_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_COLLECTION_INDEX_H_
