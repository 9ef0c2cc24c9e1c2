#include "services/kv/core/store/transaction.h"

#include <algorithm>
#include <limits>
#include <memory>
#include <utility>

#include "absl/strings/str_cat.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/common/text.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/increments.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {
namespace {

// The memory overhead of each key that the transaction has read, and of each collection.
constexpr size_t kBytesForAKey = 200;
constexpr size_t kBytesForACollection = 2000;

bool FitsInto64Bits(absl::int128 number) {
  return number >= std::numeric_limits<int64_t>::min() && number <= std::numeric_limits<int64_t>::max();
}

// Returns `value` plus `delta`. `value` is null if the key has none.
absl::StatusOr<int64_t> Incremented(const std::string& key, const Value* value, int64_t delta) {
  Increments increments;
  if (value != nullptr) increments.start = IntegerOf(*value);
  if (absl::Status status = CheckIncrement(key, value, increments, delta); !status.ok()) return status;
  return increments.start.value_or(0) + delta;
}

}  // namespace

Transaction::Transaction(const StoreReader* store, Table* table, uint64_t now_unix_ms, const Writer* writer)
    : store_(store), table_(table), now_unix_ms_(now_unix_ms), writer_(writer) {
  if (table == nullptr) return;
  memory_bytes_max_ = table->command_bytes_max();
  first_read_bytes_ = table->read_bytes();
}

uint64_t Transaction::memory_bytes() const {
  return kept_bytes_ + scratch_bytes_ + (table_ == nullptr ? 0 : table_->read_bytes() - first_read_bytes_);
}

void Transaction::AddMemory(uint64_t bytes) {
  kept_bytes_ += bytes;
  NoteProgress(bytes / kBytesInAStep);
}

void Transaction::SetScratch(uint64_t bytes) {
  const uint64_t growth = bytes - std::min(bytes, scratch_bytes_);
  scratch_bytes_ = bytes;
  NoteProgress(growth / kBytesInAStep);
}

void Transaction::NoteProgress(size_t steps) {
  constexpr size_t kStepsForACall = 2048;
  if (table_ != nullptr) table_->NoteProgress(steps);
  if (!status_.ok()) return;
  if (memory_bytes() > memory_bytes_max_) return Fail(CommandTooLarge(memory_bytes_max_));
  if ((unreported_steps_ += steps) < kStepsForACall) return;
  unreported_steps_ = 0;
  if (progress_observer_) Fail(progress_observer_());
}

// Charges the memory of a written version. A key or element that is written several times still gets only one
// version, so only its largest size is charged. `*counted_bytes` tracks the charge so far.
void Transaction::CountVersion(uint64_t key_bytes, uint64_t value_bytes, uint64_t* counted_bytes) {
  const uint64_t bytes = std::max(VersionMemoryBytes(key_bytes, value_bytes), *counted_bytes);
  AddMemory(bytes - std::exchange(*counted_bytes, bytes));
}

void Transaction::Key::DropExpiryIfEmptied() {
  if (collection == nullptr || !std::exchange(collection->was_emptied_, false)) return;
  item->expires_unix_ms = 0;
  changes_expiry = had_expiry;
}

Transaction::Key Transaction::KeyOf(const std::string& key, Value value, uint64_t expires_unix_ms,
                                    absl::string_view amendments) {
  Key read;
  if (IsCollection(value.kind)) read.collection = Collection::Stored(this, key, value.kind, amendments);
  read.item = Item{std::move(value), expires_unix_ms};
  if (!read.HasValue()) return {};
  read.had_value = true;
  read.had_expiry = expires_unix_ms != 0;
  return read;
}

Transaction::Key Transaction::Read(const std::string& key) {
  NoteProgress(kStepsForALookup);
  if (!status_.ok() || !CheckKey(key).ok()) return {};
  if (table_ != nullptr) {
    const absl::StatusOr<const Version*> found = table_->Find(key);
    Fail(found.status());
    const Version* const version = found.value_or(nullptr);
    if (version == nullptr || version->IsTombstone()) return {};
    if (version->IsExpired(now_unix_ms_)) return {};
    return KeyOf(key, *version->value, version->expires_unix_ms, version->amendments);
  }
  const absl::StatusOr<std::optional<std::string>> bytes = store_->Get(Space::kData, key);
  Fail(bytes.status());
  if (!bytes.ok() || !*bytes) return {};
  NoteProgress((*bytes)->size() / kBytesInAStep);
  const absl::StatusOr<RecordView> record = ParseRecord(**bytes);
  Fail(record.status());
  if (!record.ok() || !record->IsVisible(now_unix_ms_)) return {};
  return KeyOf(key, {*record->kind, std::string(record->value)}, record->expires_unix_ms, record->amendments);
}

// Reads through the table's cache, because a pop writes the element that it has just read. Once the
// transaction uses more than kKeptBytesMax, elements that are not cached yet are read directly from the
// store, so that a long walk does not fill the cache.
Value Transaction::ReadElement(const std::string& stored_key) {
  constexpr uint64_t kKeptBytesMax = uint64_t{1} << 20;
  NoteProgress(kStepsForALookup);
  absl::StatusOr<std::optional<std::string>> stored;
  absl::StatusOr<absl::string_view> bytes = absl::string_view();
  if (table_ != nullptr && (memory_bytes() < kKeptBytesMax || table_->Keeps(stored_key))) {
    bytes = table_->RecordOf(stored_key);
  } else if (stored = store_->Get(Space::kData, stored_key); !stored.ok()) {
    bytes = stored.status();
  } else if (*stored) {
    bytes = **stored;
  }
  const absl::StatusOr<RecordView> record = bytes.ok() ? ParseRecord(*bytes) : bytes.status();
  Fail(record.status());
  return record.ok() ? Value{record->kind.value_or(Value::Kind::kText), std::string(record->value)} : Value();
}

Transaction::Key* Transaction::Load(const std::string& key) {
  if (!status_.ok() && !keys_.contains(key)) return &(absent_ = {});
  const auto [it, is_new] = keys_.try_emplace(key);
  if (is_new) {
    RecordKey(key);
    const Key& read = it->second = Read(key);
    AddMemory(kBytesForAKey + key.size() + (read.item ? read.item->value.bytes.size() : 0) +
              (read.collection != nullptr ? kBytesForACollection : 0));
    ++(it->second.had_value ? hits_ : misses_);
  }
  it->second.DropExpiryIfEmptied();
  return &it->second;
}

const Transaction::Item* Transaction::Find(const std::string& key) {
  const Key* const loaded = Load(key);
  return loaded->HasValue() && status_.ok() ? &*loaded->item : nullptr;
}

std::optional<Value::Kind> Transaction::KindOf(const std::string& key) {
  const Item* const item = Find(key);
  return item == nullptr ? std::nullopt : std::make_optional(item->value.kind);
}

// After an error, every key seems to have no value, so a command may open a key with a second kind while it
// still uses the first collection. To keep the pointer to the first collection valid, Open then returns an
// empty collection under a dummy name that no client key can have.
Collection* Transaction::Open(const std::string& key, Value::Kind kind) {
  Key* const opened = status_.ok() ? Load(key) : &keys_[std::string{'\0', static_cast<char>(kind)}];
  if (opened->collection == nullptr || opened->collection->kind() != kind) {
    LAMPPOST_CHECK(!opened->HasValue() || !status_.ok(), "a key is opened with its own kind");
    opened->is_base |= opened->had_value;
    opened->item = Item{{kind, ""}};
    opened->collection = Collection::Empty(this, key, kind);
  }
  if (opened->collection->is_recounting_) {
    Fail(MakeRetryableError(
        absl::StatusCode::kUnavailable, reasons::kFilling,
        absl::StrCat("the node is counting the elements of ", Printable(key), " again after a merge; retry"),
        250));
  }
  return opened->collection.get();
}

// Without a writer, the operations are never applied, so a dummy timestamp is enough.
ListNames* Transaction::list_names() {
  if (writer_ != nullptr) return writer_->list_names();
  if (!list_names_) list_names_.emplace(Timestamp{UINT64_MAX, {}});
  return &*list_names_;
}

absl::StatusOr<MapEffect> Transaction::ChangeFields(const std::string& key, const MapChange& change) {
  const std::optional<Value::Kind> kind = KindOf(key);
  if (kind && kind != change.kind) return WrongType(key, *kind, absl::StrCat("a ", NameOf(change.kind)));
  Collection* const map = Open(key, change.kind);
  const uint64_t size_before = map->size();
  MapEffect effect;
  for (const FieldChange& field : change.fields) {
    if (field.value) map->Put(field.name, *field.value);
    if (!field.delta) continue;
    const absl::StatusOr<int64_t> sum = map->IncrementInteger(field.name, *field.delta);
    if (!sum.ok()) return sum.status();
    if (&field == &change.fields.front()) effect.sum = *sum;
  }
  effect.added = map->size() - size_before;
  for (const FieldChange& field : change.fields) {
    if (field.IsDeletion() && map->Remove(field.name)) ++effect.removed;
  }
  return effect;
}

// The elements of a list get new names, because insertions may have made the old ones long.
void Transaction::Copy(const std::string& from, const std::string& to) {
  const Item* const item = Find(from);
  if (item == nullptr) return;
  Put(to, *item);
  if (!IsCollection(item->value.kind) || !status_.ok()) return;
  const Collection* const source = Open(from, item->value.kind);
  Collection* const target = Open(to, item->value.kind);
  if (source->kind() == Value::Kind::kStream) target->SetStream(source->stream());
  source->Walk([&](const Collection::Element& element) {
    const bool is_list = source->kind() == Value::Kind::kList;
    target->Put(is_list ? list_names()->Last() : std::string(element.name()), element.value());
    return true;
  });
}

bool Transaction::Exists(const std::string& key) {
  if (!status_.ok() || !CheckKey(key).ok()) return false;
  if (const auto it = keys_.find(key); it != keys_.end()) return it->second.HasValue();
  RecordKey(key);
  if (table_ != nullptr) NoteProgress(kStepsForALookup);
  const absl::StatusOr<bool> has_value =
      table_ == nullptr ? Read(key).HasValue() : table_->HasValue(key, now_unix_ms_);
  Fail(has_value.status());
  ++(has_value.value_or(false) ? hits_ : misses_);
  return has_value.value_or(false);
}

bool Transaction::IsAbsentEverywhere(const std::string& key) {
  if (writer_ == nullptr || !writer_->has_all_writes || !status_.ok() || !CheckKey(key).ok()) return false;
  if (const auto it = keys_.find(key); it != keys_.end() && it->second.IsWritten()) return false;
  RecordKey(key);
  const absl::StatusOr<std::optional<Timestamp>> held = table_->TimestampOf(key);
  return held.ok() && *held == *table_->TombstoneOf(key);
}

KeyCounts Transaction::CountKeys(size_t visits_max) {
  RecordAllKeys();
  NoteProgress(kStepsForALookup + keys_.size());
  if (counts_ == nullptr) {
    absl::StatusOr<KeyCounts> read =
        table_ == nullptr ? KeyCounts::Read(*store_) : table_->CountKeys(now_unix_ms_, visits_max);
    Fail(read.status());
    counts_ = std::make_unique<KeyCounts>(std::move(read).value_or(KeyCounts()));
    if (table_ == nullptr) counts_->MoveTo(*store_, now_unix_ms_, visits_max).IgnoreError();
  }
  KeyCounts counts = *counts_;
  const std::string writer;
  for (auto& [name, key] : keys_) {
    if (!key.IsWritten()) continue;
    key.DropExpiryIfEmptied();
    if (const Key before = Read(name); before.HasValue())
      counts.Add({name, writer, before.item->expires_unix_ms}, -1);
    if (key.HasValue()) counts.Add({name, writer, key.item->expires_unix_ms}, 1);
  }
  return counts;
}

bool Transaction::HasExpiredSince(const std::string& key, uint64_t unix_ms) {
  RecordKey(key);
  NoteProgress(kStepsForALookup);
  if (!status_.ok() || !CheckKey(key).ok()) return false;
  const absl::StatusOr<bool> had_value = table_->HasValue(key, unix_ms);
  Fail(had_value.status());
  return had_value.value_or(false) && !*table_->HasValue(key, now_unix_ms_);  // Cannot fail now.
}

void Transaction::Touch(const std::string& key) {
  if (status_.ok()) keys_.at(key).is_touched = true;
}

// Iterates over the stored keys and keys_ together, in key order. The first scan loads the keys that the
// table has changed into keys_.
std::optional<std::string> Transaction::Scan(const KeyRange& range, size_t visits_max, Visit visit) {
  RecordAllKeys();
  const absl::string_view end = range.end.empty() || IsElementKey(range.end) ? kElementKeyPrefix : range.end;
  if (range.start >= end) return std::nullopt;
  if (table_ != nullptr && !std::exchange(has_scanned_, true)) {
    for (const std::string& key : table_->ChangedKeys("", kElementKeyPrefix)) Load(key);
  }
  NoteProgress(kStepsForALookup);
  const std::unique_ptr<Cursor> stored = store_->Scan(Space::kData, range.start, end);
  auto next = keys_.lower_bound(range.start);
  const auto last = keys_.lower_bound(std::string(end));
  for (size_t visits = 0; status_.ok() && (stored->Valid() || next != last); ++visits) {
    const bool is_known = next != last && (!stored->Valid() || next->first <= stored->key());
    const absl::string_view key = is_known ? absl::string_view(next->first) : stored->key();
    // The returned key is a cursor that a client may use on another node. So never stop at a nonexistent key
    // that is in keys_ only because this transaction has looked it up.
    const bool is_position = !is_known || next->second.had_value || next->second.IsWritten();
    if (visits >= visits_max && is_position) return std::string(key);
    NoteProgress(kStepsForALookup);
    std::optional<Value::Kind> kind;  // Unset: the key has no value.
    uint64_t expires_unix_ms = 0;
    if (is_known) {
      kind = KindOf(next->first);
      if (kind) expires_unix_ms = next->second.item->expires_unix_ms;
    } else if (!IsSystemKey(key)) {
      const absl::StatusOr<RecordView> record = ParseRecord(stored->value());
      Fail(record.status());
      if (record.ok() && (scans_to_delete_ || record->IsVisible(now_unix_ms_))) kind = record->kind;
      if (kind) expires_unix_ms = record->expires_unix_ms;
      const bool may_be_empty = kind && IsCollection(*kind) && !scans_to_delete_;
      if (may_be_empty && !Collection::Stored(this, std::string(key), *kind, record->amendments)->Exists())
        kind.reset();
    }
    if (kind && !visit(key, *kind, expires_unix_ms)) return std::string(key);
    if (stored->Valid() && stored->key() == key) {
      scanned_bytes_ += stored->value().size();
      if (kind && scans_to_delete_) table_->Preload(key, stored->value());
      stored->Next();
    }
    if (is_known) ++next;
  }
  Fail(stored->status());
  return std::nullopt;
}

Transaction::Key* Transaction::Replace(const std::string& key, std::optional<Item> item) {
  RecordKey(key);
  Key& written = keys_[key];
  CountVersion(key.size(), item ? item->value.bytes.size() : 0, &written.counted_bytes);
  written.item = std::move(item);
  written.collection.reset();
  written.is_base = true;
  return &written;
}

void Transaction::Put(const std::string& key, Item item) {
  Fail(CheckKey(key));
  if (item.expires_unix_ms != 0 && item.expires_unix_ms <= now_unix_ms_) {
    Delete(key);
    return Touch(key);
  }
  if (!status_.ok()) return;
  Key* const written = Replace(key, std::move(item));
  written->is_touched = true;
  Value& value = written->item->value;
  if (!IsCollection(value.kind)) return;
  written->collection = Collection::Empty(this, key, value.kind);
  const std::string fields = std::exchange(value.bytes, {});
  for (const Field& field : FieldsOf(fields))
    written->collection->Put(std::string(field.name), field.ToValue());
}

bool Transaction::IsRenewal(const std::string& key, const Item& item) {
  RecordKey(key);
  const auto known = keys_.find(key);
  if (table_ == nullptr || (known != keys_.end() && known->second.IsWritten())) return false;
  if (item.expires_unix_ms == 0 || !status_.ok() || !CheckKey(key).ok()) return false;
  const absl::StatusOr<const Version*> found = table_->FindWithBytes(key, item.value.bytes);
  Fail(found.status());
  const Version* const present = found.value_or(nullptr);
  if (present == nullptr || present->IsExpired(now_unix_ms_) || present->IsHeader()) return false;
  return present->expires_unix_ms != 0 && present->expires_unix_ms <= item.expires_unix_ms &&
         !AmendmentsOf(*present).increments.Any();
}

void Transaction::PutOrRenew(const std::string& key, Item item) {
  if (!IsRenewal(key, item)) return Put(key, std::move(item));
  Key& written = keys_[key];
  CountVersion(key.size(), item.value.bytes.size(), &written.counted_bytes);
  written.item = std::move(item);
  written.had_value = true;
  written.had_expiry = true;
  written.changes_expiry = true;
  written.is_renewed = true;
  written.is_touched = true;
}

void Transaction::Delete(const std::string& key) {
  if (!status_.ok() || !CheckKey(key).ok()) return;
  const auto read = keys_.find(key);
  const bool may_take = read != keys_.end() && read->second.collection != nullptr && !read->second.is_base;
  if (may_take && read->second.collection->Take()) return;
  const bool has_value = Exists(key);
  Replace(key, std::nullopt)->is_touched |= has_value;
}

absl::StatusOr<int64_t> Transaction::Increment(const std::string& key, int64_t delta) {
  Fail(CheckKey(key));
  Key* const written = Load(key);
  const absl::StatusOr<int64_t> sum =
      Incremented(key, written->HasValue() ? &written->item->value : nullptr, delta);
  if (!sum.ok()) return sum;
  if (!written->HasValue()) {
    written->is_base |= written->had_value;
    written->collection.reset();
    written->item = Item();
  }
  written->item->value = {Value::Kind::kText, absl::StrCat(*sum)};
  written->delta = written->delta.value_or(0) + delta;
  written->is_touched = true;
  return sum;
}

void Transaction::SetExpiry(const std::string& key, uint64_t expires_unix_ms) {
  Key* const written = Load(key);
  if (!written->HasValue()) return;
  if (expires_unix_ms != 0 && expires_unix_ms <= now_unix_ms_) return Delete(key);
  written->is_touched |= expires_unix_ms != 0 || written->item->expires_unix_ms != 0;
  written->item->expires_unix_ms = expires_unix_ms;
  written->changes_expiry = expires_unix_ms != 0 || written->had_expiry;
}

// Two special cases: if the sum of the increments does not fit into 64 bits, the increments become a Put. And
// an emptied collection keeps its expiry in its header, because a change to "never" would win over the expiry
// of concurrently added elements. REQUIRES: key.NeedsOperations().
void Transaction::AppendOperations(std::string name, Key key, std::vector<Operation>* operations) {
  const auto append = [&](Action action) { operations->emplace_back(std::move(name), std::move(action)); };
  if (key.is_base && !key.HasValue()) return append(action::Delete());
  const Expiry final_expiry = Expiry::At(key.item->expires_unix_ms);
  std::optional<ExpiryChange> expiry;
  if (key.is_base ? !final_expiry.IsNever() : key.changes_expiry && key.HasValue())
    expiry = {.to = final_expiry, .is_renewal = key.is_renewed && !key.is_base};
  if (key.HasChangedElements()) return key.collection->TakeOperations(key.is_base, expiry, operations);
  if (key.is_base || !FitsInto64Bits(key.delta.value_or(0)))
    return append(action::Put{std::move(key.item->value), final_expiry});
  if (key.delta) return append(action::Increment{static_cast<int64_t>(*key.delta), expiry});
  append(action::Expire{*expiry});
}

absl::StatusOr<std::vector<Operation>> Transaction::TakeOperations(size_t value_bytes_max) {
  progress_observer_ = nullptr;
  if (!status_.ok()) {
    keys_.clear();
    return status_;
  }
  std::vector<Operation> operations;
  while (!keys_.empty()) {
    auto entry = keys_.extract(keys_.begin());
    Key& key = entry.mapped();
    key.DropExpiryIfEmptied();
    // Without a writer, the caller may still change or drop the operations, so set neither is_rewrite nor
    // is_modified in that case.
    const bool is_rewrite = writer_ != nullptr && !key.is_touched;
    size_t next = operations.size();
    if (key.NeedsOperations()) {
      AppendOperations(std::move(entry.key()), std::move(key), &operations);
    } else if (writer_ != nullptr && key.is_touched) {
      table_->key_changes()->Of(entry.key()).is_modified = true;
    }
    for (; next < operations.size(); ++next) operations[next].is_rewrite = is_rewrite;
  }
  for (const Operation& operation : operations) {
    if (absl::Status status = CheckContentOf(operation, value_bytes_max); !status.ok()) return status;
  }
  return operations;
}

}  // namespace lamppost::kv
