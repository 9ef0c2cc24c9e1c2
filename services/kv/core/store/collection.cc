#include "services/kv/core/store/collection.h"

#include <deque>
#include <utility>

#include "absl/strings/str_cat.h"
#include "services/common/text.h"
#include "services/kv/core/store/collection_state.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/store/transaction.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/increments.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {
namespace {

constexpr size_t kStepsForASeek = 2 * Transaction::kStepsForALookup;
// The memory that a caller may need for a visited element, besides its bytes.
constexpr size_t kBytesForAVisit = 8;
// The memory of a change, besides its bytes.
constexpr size_t kBytesForAChange = 256;

}  // namespace

double Collection::Element::score() const {
  return entry_.bytes ? ScoreOf(*entry_.bytes) : entry_.score;
}

Collection::Collection(Transaction* transaction, const std::string& key, Value::Kind kind,
                       const StoreReader* base, CollectionIndex::State state)
    : transaction_(transaction),
      key_(key),
      kind_(kind),
      overlay_(base),
      index_(&overlay_, key, kind, std::move(state)) {}

std::unique_ptr<Collection> Collection::Empty(Transaction* transaction, const std::string& key,
                                              Value::Kind kind) {
  return std::unique_ptr<Collection>(new Collection(transaction, key, kind, nullptr, {}));
}

// The table keeps the progress of a recount. A transaction on the committed data has to repeat it.
std::unique_ptr<Collection> Collection::Stored(Transaction* transaction, const std::string& key,
                                               Value::Kind kind, absl::string_view amendments) {
  const StoreReader* base = transaction->store_;
  CollectionIndex::State index;
  CollectionState state;
  if (Table* const table = transaction->table_) {
    const Collections::Loaded* const loaded = table->collections()->FindCounted(key, kind);
    transaction->Fail(table->collections()->status());
    base = table->collections()->index_reader();
    index = loaded->index.state();
    state.is_recounting = loaded->state.is_recounting;
  } else {
    const absl::StatusOr<std::optional<std::string>> bytes =
        base->Get(Space::kIndex, CollectionIndex::PrefixOf(key, kind));
    transaction->Fail(bytes.status());
    if (bytes.ok() && *bytes)
      transaction->Fail(DecodeCollectionState(**bytes, /*only_for_reads=*/true, &index, &state));
  }
  std::unique_ptr<Collection> collection(new Collection(transaction, key, kind, base, std::move(index)));
  if (state.is_recounting && transaction->table_ == nullptr) {
    VersionReader versions(base);
    absl::StatusOr<std::optional<Version>> version;
    const auto find = [&](absl::string_view name) -> absl::StatusOr<const Version*> {
      version = versions.Get(EncodeElementKey({key, kind, name}));
      if (!version.ok()) return version.status();
      return *version ? &**version : nullptr;
    };
    size_t budget = kRecountBudgetMax;
    transaction->Fail(ContinueRecount(
        kind, find, [](absl::string_view, const Version&) {}, &collection->index_, &state, &budget));
  }
  collection->table_ = transaction->table_;
  collection->is_recounting_ = state.is_recounting;
  collection->has_stream_ = kind == Value::Kind::kStream;
  if (collection->has_stream_)
    collection->stream_ = DecodeAmendments(amendments, UINT64_MAX).value_or(Amendments()).stream;
  return collection;
}

Value Collection::ValueOf(const IndexEntry& entry) const {
  Value value{entry.kind, std::string(entry.bytes.value_or(""))};
  if (!entry.bytes) value = transaction_->ReadElement(EncodeElementKey({key_, kind_, entry.name}));
  transaction_->AddWork(value.bytes.size());
  return value;
}

std::optional<IndexEntry> Collection::FindEntry(absl::string_view name, std::string* buffer) const {
  transaction_->AddWork(name.size());
  transaction_->AddSteps(Transaction::kStepsForALookup);
  if (!transaction_->status().ok()) return std::nullopt;
  const absl::StatusOr<std::optional<IndexEntry>> entry = index_.Find(name, buffer);
  transaction_->Fail(entry.status());
  return entry.value_or(std::nullopt);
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

void Collection::Walk(Order order, const KeyRange& range, Direction direction, Visit visit) const {
  transaction_->AddSteps(kStepsForASeek);
  if (!transaction_->status().ok()) return;
  transaction_->Fail(index_.Walk(order, range, direction, [&](const IndexEntry& entry) {
    transaction_->AddWork(kBytesForAVisit + entry.name.size());
    transaction_->AddSteps(1);
    return transaction_->status().ok() && visit(Element(*this, entry));
  }));
  transaction_->AddSteps(overlay_.TakeSkips());
}

// A page does not end between two names with the same position.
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
  std::vector<Field> fields;
  for (const auto& [name, value] : elements) fields.push_back({name, value.bytes, value.kind});
  page.value = MapOf(kind_, std::move(fields));
  return page;
}

// The write reads the element's version anyway, so a new element needs no lookup in the index.
bool Collection::IsKnownAbsent(const std::string& name) const {
  if (table_ == nullptr || changes_.contains(name)) return false;
  const absl::StatusOr<std::optional<Timestamp>> held =
      table_->TimestampOf(EncodeElementKey({key_, kind_, name}));
  return held.ok() && !*held;
}

bool Collection::Write(const std::string& name, std::optional<Value> value,
                       const std::optional<Delta>& delta) {
  if (value) transaction_->Fail(CheckKey(key_));
  if (!transaction_->status().ok()) return false;
  const absl::StatusOr<bool> existed =
      value ? index_.Put({name, 0, value->kind, value->bytes}, IsKnownAbsent(name)) : index_.Remove(name);
  transaction_->Fail(existed.status());
  transaction_->AddSteps(Transaction::kStepsForALookup + overlay_.TakeSkips());
  if (!existed.ok() || (!value && !*existed)) return false;
  transaction_->AddWork(kBytesForAChange + name.size() + (value ? value->bytes.size() : 0));
  has_stream_ |= kind_ == Value::Kind::kStream;
  was_emptied_ |= !Exists();
  const auto [it, is_first] = changes_.try_emplace(name, Change{std::nullopt, Delta(), *existed});
  if (is_first) transaction_->CountElement();
  Change& change = it->second;
  change.value = std::move(value);
  if (!delta) change.delta.reset();
  if (change.delta) change.delta->Add(*delta);
  // No other node can have this name.
  if (!change.value && !change.existed && kind_ == Value::Kind::kList) changes_.erase(it);
  return *existed;
}

bool Collection::Put(const std::string& name, Value value) {
  return !Write(name, std::move(value), std::nullopt);
}

bool Collection::Remove(const std::string& name) {
  return Write(name, std::nullopt, std::nullopt);
}

void Collection::Increment(const std::string& name, const Delta& delta, std::string result) {
  Write(name, Value{Value::Kind::kText, std::move(result)}, delta);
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
  has_stream_ = true;
  is_stream_changed_ = true;
}

// Additions come first, so that a node never sees the collection empty in between.
void Collection::TakeOperations(bool is_base, const std::optional<ExpiryChange>& expiry,
                                std::vector<Operation>* operations) {
  const size_t header = operations->size();
  operations->emplace_back(key_, action::Delete());
  std::vector<Operation> removals;
  for (auto& [name, change] : changes_) {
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
  const bool adds = operations->size() > header + 1;
  (*operations)[header].action = action::ChangeCollection{kind_, is_base, adds, size(), stream_, expiry};
  std::move(removals.begin(), removals.end(), std::back_inserter(*operations));
}

}  // namespace lamppost::kv
