#include "services/kv/core/store/collection_index.h"

#include <xxhash.h>

#include <algorithm>
#include <utility>

#include "absl/algorithm/container.h"
#include "absl/base/casts.h"
#include "absl/strings/str_cat.h"
#include "services/common/check.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/group_element.h"
#include "services/storage/coding.h"

namespace lamppost::kv {
namespace {

// A change at a random position rewrites a whole page, so most kinds use small pages. Lists and streams
// change at their ends, where many changes share a page, so they use larger pages.
constexpr size_t kIndexPageBytes = 768;
constexpr size_t kQueuePageBytes = 2048;

constexpr uint64_t kSignBit = uint64_t{1} << 63;
// In an entry's value, the byte after the counter is the Value::Kind of the copied value, or kNotCopied.
constexpr uint8_t kNotCopied = 2;

// Maps a score to an unsigned integer with the same sort order.
uint64_t SortableBits(double score) {
  const auto bits = absl::bit_cast<uint64_t>(score == 0 ? 0.0 : score);
  return (bits & kSignBit) != 0 ? ~bits : bits | kSignBit;
}

double ScoreOfBits(uint64_t sortable) {
  return absl::bit_cast<double>((sortable & kSignBit) != 0 ? sortable & ~kSignBit : ~sortable);
}

std::string ValueOf(const IndexEntry& entry) {
  std::string value;
  PutVarint(entry.counter, &value);
  value.push_back(static_cast<char>(entry.bytes ? static_cast<uint8_t>(entry.kind) : kNotCopied));
  if (entry.bytes) absl::StrAppend(&value, *entry.bytes);
  return value;
}

// Returns false if the value is corrupt.
bool ParseIndexValue(absl::string_view value, IndexEntry* entry) {
  Decoder decoder(value);
  entry->counter = decoder.Varint();
  const uint8_t kind = decoder.Byte();
  if (kind == static_cast<uint8_t>(Value::Kind::kData)) entry->kind = Value::Kind::kData;
  if (kind != kNotCopied) entry->bytes = decoder.rest();
  return decoder.ok();
}

// Encodes the generation as a length byte and its significant bytes, so that it is short and sorts
// numerically.
std::string TreeKeyOf(uint64_t generation, Order order, absl::string_view order_key = "") {
  std::string tree_key(1, static_cast<char>(order));
  for (; generation != 0; generation >>= 8) tree_key.insert(tree_key.begin(), static_cast<char>(generation));
  tree_key.insert(tree_key.begin(), static_cast<char>(tree_key.size() - 1));
  tree_key.append(order_key.data(), order_key.size());
  return tree_key;
}

std::string NaturalTreeKey(uint64_t generation, Value::Kind kind, absl::string_view name) {
  std::string tree_key = TreeKeyOf(generation, Order::kNatural);
  if (!IsOrderedByName(kind)) PutBigEndian64(PositionOf(name), &tree_key);
  tree_key.append(name.data(), name.size());
  return tree_key;
}

// Returns the element's tree key in its second order, or an empty key if it has none. `value` is the value of
// its entry in the natural order.
std::string SecondTreeKey(uint64_t generation, Value::Kind kind, absl::string_view name,
                          absl::string_view value) {
  IndexEntry entry;
  ParseIndexValue(value, &entry);
  const absl::string_view bytes = entry.bytes.value_or("");
  if (kind == Value::Kind::kSortedSet)
    return TreeKeyOf(generation, Order::kByScore, ScoreKey(ScoreOf(bytes))).append(name.data(), name.size());
  const std::optional<GroupElement> element = ParseGroupElement(name, bytes);
  if (!element || element->kind != GroupElement::Kind::kPending) return "";
  return TreeKeyOf(generation, Order::kByConsumer,
                   ConsumerOrderKey(element->group, element->consumer, element->id));
}

// Precedes all tree keys of the generation.
std::string FirstTreeKey(uint64_t generation) {
  return TreeKeyOf(generation, std::min({Order::kNatural, Order::kByScore, Order::kByConsumer}));
}

// Visits the entries in a range of tree keys.
absl::Status WalkTreeKeys(
    const PageTree& tree, Value::Kind kind, const KeyRange& tree_keys, Direction direction, uint64_t skips,
    absl::FunctionRef<bool(absl::string_view tree_key, Order, const IndexEntry&)> visit) {
  bool is_valid = true;
  absl::Status status =
      tree.Walk(tree_keys, direction, skips, [&](absl::string_view tree_key, absl::string_view value) {
        Decoder key(tree_key);
        key.Take(key.Byte());
        const auto order = static_cast<Order>(key.Byte());
        const uint64_t number = IsOrderedByName(kind) ? 0 : key.BigEndian64();
        IndexEntry entry{key.rest()};
        if (order == Order::kByScore) entry.score = ScoreOfBits(number);
        is_valid = key.ok() && tree_key >= tree_keys.start &&
                   (order != Order::kNatural || ParseIndexValue(value, &entry));
        return is_valid && visit(tree_key, order, entry);
      });
  return is_valid ? status : DamagedRecord("index");
}

PageTree::Options WithPageSize(PageTree::Options options, Value::Kind kind) {
  if (options.page_bytes == 0) options.page_bytes = IsOrderedByName(kind) ? kQueuePageBytes : kIndexPageBytes;
  return options;
}

}  // namespace

std::optional<Order> RankedOrderOf(Value::Kind kind) {
  if (kind == Value::Kind::kSortedSet) return Order::kByScore;
  return IsOrderedByName(kind) ? std::make_optional(Order::kNatural) : std::nullopt;
}

uint64_t PositionOf(absl::string_view name) {
  return XXH3_64bits(name.data(), name.size()) >> 12;
}

std::string PositionKey(uint64_t position) {
  return BigEndian(position);
}

std::string ScoreKey(double score, absl::string_view member) {
  return absl::StrCat(BigEndian(SortableBits(score)), member);
}

std::string ScoreEndKey(double score) {
  return BigEndian(SortableBits(score) + 1);
}

std::string CollectionIndex::PrefixOf(absl::string_view key, Value::Kind kind) {
  return EncodeElementKey({key, kind, ""}).substr(kElementKeyPrefix.size());
}

CollectionIndex::CollectionIndex(const PageTree::Options& options, absl::string_view key, Value::Kind kind,
                                 State state)
    : kind_(kind),
      generation_(state.generation),
      size_(state.size),
      group_elements_(state.group_elements),
      tree_(WithPageSize(options, kind), PrefixOf(key, kind), std::move(state.tree)) {}

absl::StatusOr<std::optional<IndexEntry>> CollectionIndex::Find(absl::string_view name,
                                                                std::string* buffer) const {
  if (size_ == 0) return std::nullopt;
  absl::StatusOr<std::optional<std::string>> value = tree_.Find(NaturalTreeKey(generation_, kind_, name));
  if (!value.ok()) return value.status();
  if (!*value) return std::nullopt;
  *buffer = **std::move(value);
  IndexEntry entry{name};
  if (!ParseIndexValue(*buffer, &entry)) return DamagedRecord("index");
  return entry;
}

absl::Status CollectionIndex::Walk(Order order, const KeyRange& range, Direction direction, uint64_t skips,
                                   absl::FunctionRef<bool(const IndexEntry&)> visit) const {
  LAMPPOST_CHECK(skips == 0 || order == RankedOrderOf(kind_), "a walk skips only in the ranked order");
  if (skips >= size_) return absl::OkStatus();
  KeyRange tree_keys{TreeKeyOf(generation_, order, range.start), TreeKeyOf(generation_, order, range.end)};
  if (range.end.empty()) ++tree_keys.end.back();
  return WalkTreeKeys(tree_, kind_, tree_keys, direction, skips,
                      [&](absl::string_view, Order, const IndexEntry& entry) { return visit(entry); });
}

// The entries of the current generation's ranked order are the last ones in the tree, so counting from a key
// to the end of the tree never includes stale entries.
absl::StatusOr<uint64_t> CollectionIndex::Count(Order order, const KeyRange& range) const {
  LAMPPOST_CHECK(order == RankedOrderOf(kind_) || order == Order::kByConsumer, "the order has counts");
  const absl::StatusOr<uint64_t> from_start =
      range.start.empty() ? size_ : tree_.CountFrom(TreeKeyOf(generation_, order, range.start));
  if (!from_start.ok() || range.end.empty()) return from_start;
  const absl::StatusOr<uint64_t> from_end = tree_.CountFrom(TreeKeyOf(generation_, order, range.end));
  if (!from_end.ok()) return from_end;
  return *from_start - std::min(*from_start, *from_end);
}

absl::StatusOr<bool> CollectionIndex::Put(const IndexEntry& entry) {
  using Weight = PageTree::Weight;
  const std::string value = ValueOf(entry);
  const absl::StatusOr<std::optional<std::string>> old =
      tree_.Put(NaturalTreeKey(generation_, kind_, entry.name), value,
                IsOrderedByName(kind_) ? Weight::kCounted : Weight::kUncounted);
  if (!old.ok()) return old.status();
  const bool existed = old->has_value();
  const bool is_of_group = IsGroupElement(kind_, entry.name);
  if (!existed) ++size_;
  if (!existed && is_of_group) ++group_elements_;
  if (kind_ != Value::Kind::kSortedSet && !is_of_group) return existed;
  std::string tree_key = SecondTreeKey(generation_, kind_, entry.name, value);
  std::string old_tree_key = existed ? SecondTreeKey(generation_, kind_, entry.name, **old) : "";
  if (tree_key == old_tree_key) return existed;
  absl::Status status = ChangeSecondOrder({std::move(old_tree_key), /*is_removal=*/true});
  if (status.ok()) status = ChangeSecondOrder({std::move(tree_key), /*is_removal=*/false});
  if (!status.ok()) return status;
  return existed;
}

absl::StatusOr<bool> CollectionIndex::Remove(absl::string_view name) {
  if (size_ == 0) return false;
  const absl::StatusOr<std::optional<std::string>> old =
      tree_.Remove(NaturalTreeKey(generation_, kind_, name));
  if (!old.ok()) return old.status();
  if (!*old) return false;
  const bool is_of_group = IsGroupElement(kind_, name);
  --size_;
  if (is_of_group) --group_elements_;
  if (kind_ != Value::Kind::kSortedSet && !is_of_group) return true;
  const absl::Status status =
      ChangeSecondOrder({SecondTreeKey(generation_, kind_, name, **old), /*is_removal=*/true});
  if (!status.ok()) return status;
  return true;
}

absl::Status CollectionIndex::ChangeSecondOrder(SecondChange change) {
  if (!change.tree_key.empty()) deferred_.push_back(std::move(change));
  return defers_second_order_ ? absl::OkStatus() : Settle([] {});
}

absl::Status CollectionIndex::Settle(absl::FunctionRef<void()> on_change) {
  absl::c_stable_sort(deferred_, [](const auto& a, const auto& b) { return a.tree_key < b.tree_key; });
  absl::Status status;
  for (const auto& [tree_key, is_removal] : std::exchange(deferred_, {})) {
    if (!status.ok()) break;
    on_change();
    status =
        (is_removal ? tree_.Remove(tree_key) : tree_.Put(tree_key, "", PageTree::Weight::kCounted)).status();
  }
  return status;
}

std::string CollectionIndex::StartGeneration() {
  size_ = group_elements_ = 0;
  return FirstTreeKey(std::exchange(generation_, generation_ + 2));
}

// Stores the entry in the odd generation below the current one, where no read finds it.
absl::StatusOr<std::string> CollectionIndex::AddStale(absl::string_view name, uint64_t counter) {
  std::string tree_key = NaturalTreeKey(generation_ - 1, kind_, name);
  const absl::Status status =
      tree_.Put(tree_key, ValueOf({name, counter}), PageTree::Weight::kUncounted).status();
  if (!status.ok()) return status;
  return tree_key;
}

absl::StatusOr<std::vector<CollectionIndex::StaleEntry>> CollectionIndex::ReadStale(absl::string_view from,
                                                                                    size_t count_max) const {
  constexpr size_t kBytesMax = size_t{1} << 20;
  std::vector<StaleEntry> stale;
  size_t bytes = 0;
  const auto visit = [&](absl::string_view tree_key, Order order, const IndexEntry& entry) {
    stale.push_back({std::string(tree_key), std::nullopt, entry.counter});
    if (order == Order::kNatural) stale.back().name.emplace(entry.name);
    bytes += tree_key.size();
    return stale.size() < count_max && bytes < kBytesMax;
  };
  const KeyRange tree_keys{std::string(from), FirstTreeKey(generation_)};
  const absl::Status status = WalkTreeKeys(tree_, kind_, tree_keys, Direction::kForward, /*skips=*/0, visit);
  if (!status.ok()) return status;
  return stale;
}

}  // namespace lamppost::kv
