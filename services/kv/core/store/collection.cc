#include "services/kv/core/store/collection.h"

#include <xxhash.h>

#include <algorithm>
#include <deque>
#include <utility>

#include "absl/algorithm/container.h"
#include "absl/strings/str_cat.h"
#include "services/common/text.h"
#include "services/kv/core/store/collection_state.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/store/transaction.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/group_element.h"
#include "services/kv/core/value/increments.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {
namespace {

constexpr size_t kStepsForASeek = 2 * Transaction::kStepsForALookup;
// Estimates of the memory for rewritten index pages, including their copies in the commit. Each scattered
// change rewrites a few pages, but all changes together rewrite at most the whole index.
constexpr uint64_t kPageBytesForAChange = 4096;
constexpr uint64_t kPageBytesForAnElement = 384;

uint64_t HashOfElement(absl::string_view name) {
  return XXH3_64bits(name.data(), name.size());
}

}  // namespace

double Collection::Element::score() const {
  return entry_.bytes ? ScoreOf(*entry_.bytes) : entry_.score;
}

std::unique_ptr<Collection> Collection::Empty(Transaction* transaction, const std::string& key,
                                              Value::Kind kind) {
  std::unique_ptr<Collection> collection(new Collection(transaction, key, kind));
  collection->index_ =
      &collection->own_index_.emplace(PageTree::Options(), key, kind, CollectionIndex::State());
  return collection;
}

// Loads the index for a read-only transaction. Such a transaction has no table in which to save the progress
// of a recount, so it has to redo the rest of an unfinished recount itself.
void Collection::ReadCommittedIndex() {
  const StoreReader* const store = transaction_->store_;
  CollectionIndex::State index;
  CollectionState state;
  const absl::StatusOr<std::optional<std::string>> bytes =
      store->Get(Space::kIndex, CollectionIndex::PrefixOf(key_, kind_));
  transaction_->Fail(bytes.status());
  if (bytes.ok() && *bytes)
    transaction_->Fail(DecodeCollectionState(**bytes, /*only_for_reads=*/true, &index, &state));
  index_ = &own_index_.emplace(PageTree::Options{store}, key_, kind_, std::move(index));
  if (!state.is_recounting) return;
  VersionReader versions(store);
  absl::StatusOr<std::optional<Version>> version;
  const auto find = [&](absl::string_view name) -> absl::StatusOr<const Version*> {
    version = versions.Get(EncodeElementKey({key_, kind_, name}));
    if (!version.ok()) return version.status();
    return *version ? &**version : nullptr;
  };
  size_t budget = kRecountBudgetMax;
  transaction_->Fail(ContinueRecount(
      kind_, find, [](absl::string_view, const Version&) {}, &*own_index_, &state, &budget));
  is_recounting_ = state.is_recounting;
}

std::unique_ptr<Collection> Collection::Stored(Transaction* transaction, const std::string& key,
                                               Value::Kind kind, absl::string_view amendments) {
  std::unique_ptr<Collection> collection(new Collection(transaction, key, kind));
  if (Table* const table = transaction->table_) {
    const Collections::Loaded* const loaded = table->collections()->FindCounted(key, kind);
    transaction->Fail(table->collections()->status());
    collection->index_ = &loaded->index;
    collection->is_recounting_ = loaded->state.is_recounting;
  } else {
    collection->ReadCommittedIndex();
  }
  const CollectionIndex& index = *collection->index_;
  collection->size_ = collection->stored_size_ = index.size() - index.group_elements();
  collection->uncounted_page_bytes_ = kPageBytesForAnElement * index.size();
  collection->has_stream_ = kind == Value::Kind::kStream;
  if (collection->has_stream_)
    collection->stream_ = DecodeAmendments(amendments, UINT64_MAX).value_or(Amendments()).stream;
  return collection;
}

// Copies the value only for an element that the index also orders by its value: a member of a sorted set, or
// a group element. ValueOf finds all other values among the changes.
void Collection::AddToIndex(const std::string& name, const Change& change) const {
  transaction_->NoteProgress(kStepsForASeek + name.size() / Transaction::kBytesInAStep);
  if (!transaction_->status().ok()) return;
  IndexEntry entry{name};
  if (change.value && (kind_ == Value::Kind::kSortedSet || IsGroupElement(kind_, name))) {
    entry.kind = change.value->kind;
    entry.bytes = change.value->bytes;
  }
  transaction_->Fail((change.value ? own_index_->Put(entry) : own_index_->Remove(name)).status());
}

const CollectionIndex& Collection::ChangedIndex() const {
  if (indexes_changes_ || changes_.empty()) return *index_;
  if (!own_index_) index_ = &own_index_.emplace(index_->Fork());
  indexes_changes_ = true;
  for (const auto& [name, change] : changes_) AddToIndex(name, change);
  return *index_;
}

Value Collection::ValueOf(const IndexEntry& entry) const {
  Value value{entry.kind, std::string(entry.bytes.value_or(""))};
  if (!entry.bytes) {
    const auto changed = changes_.find(entry.name);
    value = changed != changes_.end()
                ? changed->second.value.value_or(Value())
                : transaction_->ReadElement(EncodeElementKey({key_, kind_, entry.name}));
  }
  const bool may_be_taken = kind_ == Value::Kind::kList && transaction_->table_ != nullptr;
  if (may_be_taken && read_elements_.insert(HashOfElement(entry.name)).second)
    read_bytes_ += entry.name.size() + value.bytes.size();
  transaction_->NoteProgress(value.bytes.size() / Transaction::kBytesInAStep);
  return value;
}

std::optional<IndexEntry> Collection::FindEntry(absl::string_view name, std::string* buffer) const {
  transaction_->NoteProgress(Transaction::kStepsForALookup + name.size() / Transaction::kBytesInAStep);
  if (!transaction_->status().ok()) return std::nullopt;
  if (const auto changed = changes_.find(name); changed != changes_.end())
    return changed->second.value ? std::make_optional(IndexEntry{name}) : std::nullopt;
  const absl::StatusOr<std::optional<IndexEntry>> entry = index_->Find(name, buffer);
  transaction_->Fail(entry.status());
  return entry.value_or(std::nullopt);
}

KeyRange Collection::CountedRange() const {
  return {kind_ == Value::Kind::kStream ? StreamEntryName(1) : "", ""};
}

bool Collection::Contains(absl::string_view name) const {
  std::string buffer;
  return FindEntry(name, &buffer).has_value();
}

std::optional<Value> Collection::Find(absl::string_view name) const {
  std::string buffer;
  const std::optional<IndexEntry> entry = FindEntry(name, &buffer);
  return entry ? std::make_optional(ValueOf(*entry)) : std::nullopt;
}

void Collection::Walk(Order order, const KeyRange& range, Direction direction, Visit visit,
                      uint64_t skips) const {
  const CollectionIndex& index = ChangedIndex();
  transaction_->NoteProgress(kStepsForASeek);
  if (!transaction_->status().ok()) return;
  transaction_->Fail(index.Walk(order, range, direction, skips, [&](const IndexEntry& entry) {
    transaction_->NoteProgress(1 + entry.name.size() / Transaction::kBytesInAStep);
    return transaction_->status().ok() && visit(Element(*this, entry));
  }));
}

uint64_t Collection::Count(Order order, const KeyRange& range) const {
  const CollectionIndex& index = ChangedIndex();
  transaction_->NoteProgress(kStepsForASeek);
  if (!transaction_->status().ok()) return 0;
  const absl::StatusOr<uint64_t> count = index.Count(order, range);
  transaction_->Fail(count.status());
  return count.value_or(0);
}

// A page never ends between two names with the same position, because the next page starts at a position.
Collection::Page Collection::ReadPage(uint64_t position, size_t bytes_max) const {
  constexpr size_t kBytesForAField = 16;
  std::deque<std::pair<std::string, Value>> elements;
  Page page;
  size_t bytes = 0;
  Walk(Order::kNatural, {PositionKey(position), ""}, Direction::kForward, [&](const Element& element) {
    if (bytes >= bytes_max && !elements.empty() &&
        PositionOf(element.name()) != PositionOf(elements.back().first)) {
      page.next_position = PositionOf(element.name());
      return false;
    }
    const auto& [name, value] = elements.emplace_back(element.name(), element.value());
    bytes += kBytesForAField + name.size() + value.bytes.size();
    return true;
  });
  transaction_->AddScratch(bytes);
  std::vector<Field> fields;
  for (const auto& [name, value] : elements) fields.push_back({name, value.bytes, value.kind});
  page.value = MapOf(kind_, std::move(fields));
  return page;
}

void Collection::Touch() {
  is_touched_ = true;
  transaction_->Touch(key_);
}

void Collection::CreateStream() {
  if (std::exchange(has_stream_, true)) return;
  creates_stream_ = true;
  Touch();
}

// Always false for a map: as in Redis, setting a field to its current value counts as a change.
bool Collection::IsRewrite(const std::string& name, const Value& value) const {
  return kind_ == Value::Kind::kSet || (kind_ == Value::Kind::kSortedSet && Find(name) == value);
}

bool Collection::Write(const std::string& name, bool existed, std::optional<Value> value,
                       const std::optional<Delta>& delta) {
  if (value) transaction_->Fail(CheckKey(key_));
  if (!transaction_->status().ok() || (!value && !existed)) return false;
  const bool is_of_group = IsGroupElement(kind_, name);
  if (!is_touched_ && !is_of_group && !(value && existed && IsRewrite(name, *value))) Touch();
  if (!value && !is_of_group) --size_;
  if (!existed && !is_of_group) ++size_;
  if (kind_ == Value::Kind::kStream) CreateStream();
  was_emptied_ |= !Exists();
  const auto [it, is_first] = changes_.try_emplace(name, Change{std::nullopt, Delta(), existed});
  const uint64_t page_bytes = is_first ? std::min(uncounted_page_bytes_, kPageBytesForAChange) : 0;
  uncounted_page_bytes_ -= page_bytes;
  transaction_->AddMemory(page_bytes);
  Change& change = it->second;
  transaction_->CountVersion(key_.size() + name.size(), value ? value->bytes.size() : 0,
                             &change.counted_bytes);
  change.value = std::move(value);
  if (!delta) change.delta.reset();
  if (change.delta) change.delta->Add(*delta);
  if (indexes_changes_) AddToIndex(name, change);
  // If this transaction has both pushed and popped a list element, no other node can have the element, so it
  // needs no tombstone.
  if (!change.value && !change.existed && kind_ == Value::Kind::kList) changes_.erase(it);
  return existed;
}

bool Collection::Put(const std::string& name, Value value) {
  return !Write(name, Contains(name), std::move(value), std::nullopt);
}

bool Collection::Remove(const std::string& name) {
  return Write(name, Contains(name), std::nullopt, std::nullopt);
}

void Collection::Increment(const std::string& name, const Delta& delta, std::string result) {
  Write(name, Contains(name), Value{Value::Kind::kText, std::move(result)}, delta);
}

absl::StatusOr<int64_t> Collection::IncrementInteger(const std::string& name, int64_t delta) {
  constexpr size_t kShownNameBytesMax = 100;
  const Value value = Find(name).value_or(Value{Value::Kind::kText, "0"});
  Increments increments;
  increments.start = IntegerOf(value);
  const std::string place =
      absl::StrCat("field ", Printable(name.substr(0, kShownNameBytesMax)), " of ", key_);
  if (absl::Status status = CheckIncrement(place, &value, increments, delta); !status.ok()) return status;
  const int64_t sum = *increments.start + delta;
  Increment(name, {delta}, absl::StrCat(sum));
  return sum;
}

void Collection::SetStream(const StreamState& stream) {
  transaction_->Fail(CheckKey(key_));
  stream_ = stream;
  is_stream_changed_ = true;
  CreateStream();
}

// Estimates each tombstone like a new element, because the undo log copies the record that the tombstone
// replaces. The take may use only half of the remaining memory, and leaves the other half to the rest of the
// transaction.
bool Collection::Take() {
  if (kind_ != Value::Kind::kList || read_elements_.size() < std::max(stored_size_, size_)) return false;
  const uint64_t bytes = size_ * (VersionMemoryBytes(key_.size(), 0) + kPageBytesForAnElement) +
                         VersionMemoryBytes(0, read_bytes_);
  const uint64_t bytes_max = transaction_->memory_bytes_max();
  if (size_ > 0 && bytes > (bytes_max - std::min(transaction_->memory_bytes(), bytes_max)) / 2) return false;
  std::vector<std::string> names;
  Walk([&](const Element& element) {
    if (!read_elements_.contains(HashOfElement(element.name()))) return false;
    names.emplace_back(element.name());
    return true;
  });
  if (names.size() < size_) return false;
  for (const std::string& name : names) RemoveFound(name);
  is_taken_ |= !names.empty();
  return true;
}

// Additions come before removals, so that no node sees the collection empty in between. Additions and
// removals are each sorted in the natural order, so that every node updates its index one leaf after the
// other.
void Collection::TakeOperations(bool is_base, const std::optional<ExpiryChange>& expiry,
                                std::vector<Operation>* operations) {
  const size_t header = operations->size();
  operations->emplace_back(key_, action::Delete());
  std::vector<Operation> removals;
  std::vector<std::pair<uint64_t, decltype(changes_)::pointer>> ordered;
  ordered.reserve(changes_.size());
  for (auto& entry : changes_)
    ordered.emplace_back(IsOrderedByName(kind_) ? 0 : PositionOf(entry.first), &entry);
  if (!IsOrderedByName(kind_))
    absl::c_stable_sort(ordered, [](const auto& a, const auto& b) { return a.first < b.first; });
  bool adds = creates_stream_;
  for (const auto& [position, entry] : ordered) {
    auto& [name, change] = *entry;
    adds |= change.value && !IsGroupElement(kind_, name);
    transaction_->NoteProgress(1);
    std::string stored_key = EncodeElementKey({key_, kind_, name});
    if (!change.value) {
      if (!is_base) removals.emplace_back(std::move(stored_key), action::Delete());
    } else if (change.delta && !is_base) {
      operations->emplace_back(
          std::move(stored_key),
          action::IncrementElement{*change.delta, *std::move(change.value), change.existed});
    } else {
      operations->emplace_back(std::move(stored_key), action::Put{*std::move(change.value)});
    }
  }
  (*operations)[header].action =
      action::ChangeCollection{kind_, is_base, adds, size(), stream_, expiry, is_taken_};
  std::move(removals.begin(), removals.end(), std::back_inserter(*operations));
}

}  // namespace lamppost::kv
