// The live elements of one collection in the order of reads, and their number.
//
// The index is local to a node, and derived from the versions of the elements. Reads need nothing else, so
// they pass neither tombstones nor deleted elements. It is one PageTree, whose keys begin with a
// *generation*. A new generation empties the index at once; the entries of older ones are *stale* until a
// sweep has looked at their elements. docs/internals/on-disk-format.md specifies the bytes.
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

// The orders of an index, each with its *order keys*.
enum class Order : char {
  // Lists and streams go by their names. The others go by PositionOf, so that a scan needs no state, and a
  // random element one seek.
  kNatural = 'n',
  // The *second orders* are derived from the values of the elements.
  kByScore = 's',     // Only sorted sets: by score, and then by member.
  kByConsumer = 'c',  // Only the pending entries of streams. The names of its entries are their order keys.
};

inline bool IsOrderedByName(Value::Kind kind) {
  return kind == Value::Kind::kList || kind == Value::Kind::kStream;
}

// Returns the order in which the elements have ranks. Maps and sets have none, so their changes rewrite fewer
// pages.
std::optional<Order> RankedOrderOf(Value::Kind kind);

// A hash of the name, below kPositionsEnd. JavaScript clients hold it exactly in a number.
inline constexpr uint64_t kPositionsEnd = uint64_t{1} << 52;
uint64_t PositionOf(absl::string_view name);
// The natural order key of a map, set or sorted set that precedes all names at this position.
std::string PositionKey(uint64_t position);
// The order key of a member by score. REQUIRES: the score is no NaN.
std::string ScoreKey(double score, absl::string_view member = "");
// The order key that follows all members with this score.
std::string ScoreEndKey(double score);

// Points into an entry of the index.
struct IndexEntry {
  absl::string_view name;
  uint64_t counter = 0;  // Of the element's version.
  Value::Kind kind = Value::Kind::kText;
  std::optional<absl::string_view> bytes = {};  // Unset: only the element's version has them.
  double score = 0;                             // The only other field in Order::kByScore.
};

class CollectionIndex {
 public:
  struct State {
    uint64_t generation = 2;  // Even.
    uint64_t size = 0;
    uint64_t group_elements = 0;  // A part of `size`.
    PageTree::State tree;
  };

  // Longer values are not copied into the index.
  static constexpr size_t kCopiedBytesMax = 128;

  // Returns the common prefix of all keys of a collection in Space::kIndex.
  static std::string PrefixOf(absl::string_view key, Value::Kind kind);

  // With a page size of 0, the index chooses it. Errors of all functions are those of PageTree.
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
  // It must not change the index. REQUIRES: with skips, the order is ranked.
  absl::Status Walk(Order order, const KeyRange& range, Direction direction, uint64_t skips,
                    absl::FunctionRef<bool(const IndexEntry&)> visit) const;
  // Returns the number of entries in a range. REQUIRES: the order is ranked, or it is Order::kByConsumer and
  // the range has both of its bounds.
  absl::StatusOr<uint64_t> Count(Order order, const KeyRange& range) const;

  // These two return whether the index had the element.
  absl::StatusOr<bool> Put(const IndexEntry& entry);
  absl::StatusOr<bool> Remove(absl::string_view name);

  // From now on, the changes of the second order wait for Settle, which applies them leaf by leaf. Until
  // then, only Find, Put, Remove, AddStale, ReadStale and walks in the natural order may be used.
  void DeferSecondOrder() { defers_second_order_ = true; }
  absl::Status Settle(absl::FunctionRef<void()> on_change);

  // Makes all entries stale, and returns a tree key before them.
  std::string StartGeneration();
  // Adds a stale entry for an element that the index lacks. Returns the tree key of the entry.
  absl::StatusOr<std::string> AddStale(absl::string_view name, uint64_t counter);

  struct StaleEntry {
    std::string tree_key;
    std::optional<std::string> name;  // Unset: the entry belongs to the second order.
    uint64_t counter = 0;
  };
  // Returns up to count_max stale entries from a tree key on; fewer if their names are long, none only at the
  // end.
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
