#include "services/kv/core/store/transaction.h"

#include <limits>
#include <memory>
#include <set>
#include <utility>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/increments.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {
namespace {

absl::Status TransactionTooLarge(absl::string_view verb, size_t max, absl::string_view unit) {
  return InvalidInput(reasons::kBatchTooLarge,
                      absl::StrCat("the transaction ", verb, " more than the allowed ", max, " ", unit,
                                   " and has no effect; split it"));
}

bool FitsInto64Bits(absl::int128 number) {
  return number >= std::numeric_limits<int64_t>::min() && number <= std::numeric_limits<int64_t>::max();
}

// value: null if there is none.
absl::StatusOr<int64_t> Incremented(const std::string& key, const Value* value, int64_t delta) {
  Increments increments;
  if (value != nullptr) increments.start = IntegerOf(*value);
  if (absl::Status status = CheckIncrement(key, value, increments, delta); !status.ok()) return status;
  return increments.start.value_or(0) + delta;
}

}  // namespace

void Transaction::AddWork(size_t bytes) {
  work_bytes_ += bytes;
  if (work_bytes_ > kWorkBytesMax && status_.ok())
    Fail(TransactionTooLarge("handles", kWorkBytesMax, "bytes"));
}

std::optional<Transaction::Item> Transaction::Read(const std::string& key) {
  if (!status_.ok() || !CheckKey(key).ok()) return std::nullopt;
  if (table_ != nullptr) {
    const absl::StatusOr<const Version*> version = table_->Find(key);
    Fail(version.status());
    if (!version.ok() || *version == nullptr || (*version)->IsTombstone()) return std::nullopt;
    AddWork((*version)->value->bytes.size());
    if ((*version)->IsExpired(now_unix_ms_)) return std::nullopt;
    return Item{*(*version)->value, (*version)->expires_unix_ms};
  }
  const absl::StatusOr<std::optional<std::string>> bytes = store_->Get(Space::kData, key);
  Fail(bytes.status());
  if (!bytes.ok() || !*bytes) return std::nullopt;
  AddWork((*bytes)->size());
  const absl::StatusOr<RecordView> record = ParseRecord(**bytes);
  Fail(record.status());
  if (!record.ok() || !record->IsVisible(now_unix_ms_)) return std::nullopt;
  return Item{{*record->kind, std::string(record->value)}, record->expires_unix_ms};
}

Transaction::Key* Transaction::Load(const std::string& key) {
  const auto [it, is_new] = keys_.try_emplace(key);
  Key& loaded = it->second;
  if (!is_new) return &loaded;
  loaded.item = Read(key);
  loaded.had_expiry = loaded.item && loaded.item->expires_unix_ms != 0;
  return &loaded;
}

const Transaction::Item* Transaction::Find(const std::string& key) {
  Key* const loaded = Load(key);
  UpdateItem(loaded);
  return loaded->item && status_.ok() ? &*loaded->item : nullptr;
}

std::optional<Value::Kind> Transaction::KindOf(const std::string& key) {
  const std::optional<Item>& item = Load(key)->item;
  return item && status_.ok() ? std::make_optional(item->value.kind) : std::nullopt;
}

Transaction::Fields* Transaction::OpenFields(Key* key, Value::Kind kind) {
  if (key->item) kind = key->item->value.kind;
  if (key->fields != nullptr && key->fields->kind == kind) return key->fields.get();
  key->is_base |= key->HasChangedFields();
  Fields* const fields = (key->fields = std::make_unique<Fields>()).get();
  fields->kind = kind;
  if (key->item) fields->bytes = key->item->value.bytes;
  fields->index = FieldsOf(fields->bytes);
  fields->size = fields->index.size();
  AddWork(fields->bytes.size() + sizeof(Field) * fields->size);
  return fields;
}

std::optional<Field> Transaction::FindField(const std::string& key, absl::string_view name) {
  Key* const loaded = Load(key);
  if (!status_.ok() || !loaded->item || !HasFields(loaded->item->value.kind)) return std::nullopt;
  const Fields* const fields = OpenFields(loaded, loaded->item->value.kind);
  if (const auto it = fields->changed.find(name); it != fields->changed.end()) {
    const std::optional<Value>& value = it->second.value;
    return value ? std::make_optional(Field{it->first, value->bytes, value->kind}) : std::nullopt;
  }
  const Field* const field = kv::FindField(fields->index, name);
  return field == nullptr ? std::nullopt : std::make_optional(*field);
}

// REQUIRES: OpenFields was called.
void Transaction::ChangeField(Key* key, const std::string& name, ChangedField change, bool existed) {
  AddWork(kBytesForAKey + name.size() + (change.value ? change.value->bytes.size() : 0));
  if (!status_.ok()) return;
  Fields* const fields = key->fields.get();
  fields->size = fields->size + (change.value ? 1 : 0) - (existed ? 1 : 0);
  fields->changed[name] = std::move(change);
  fields->is_in_item = false;
  if (fields->size == 0) {
    key->item.reset();
    key->changes_expiry = key->had_expiry;
  } else if (!key->item) {
    key->item = Item{{fields->kind, ""}};
  }
}

void Transaction::UpdateItem(Key* key) {
  if (!key->item || key->fields == nullptr || key->fields->is_in_item) return;
  Fields* const fields = key->fields.get();
  std::string& bytes = key->item->value.bytes;
  bytes.clear();
  auto old = fields->index.begin();
  for (const auto& [name, change] : fields->changed) {
    for (; old != fields->index.end() && old->name <= name; ++old) {
      if (old->name != name) AppendField(*old, &bytes);
    }
    if (change.value) AppendField({name, change.value->bytes, change.value->kind}, &bytes);
  }
  for (; old != fields->index.end(); ++old) AppendField(*old, &bytes);
  fields->is_in_item = true;
  AddWork(bytes.size() + fields->changed.size());
}

bool Transaction::PutField(const std::string& key, Value::Kind kind, const std::string& name, Value value) {
  Fail(CheckKey(key));
  const bool existed = FindField(key, name).has_value();
  Key* const written = Load(key);
  OpenFields(written, kind);
  ChangeField(written, name, {std::move(value), std::nullopt}, existed);
  return !existed;
}

bool Transaction::DeleteField(const std::string& key, const std::string& name) {
  if (!FindField(key, name)) return false;
  ChangeField(Load(key), name, {}, /*existed=*/true);
  return true;
}

absl::StatusOr<int64_t> Transaction::IncrementField(const std::string& key, const std::string& name,
                                                    int64_t delta) {
  Fail(CheckKey(key));
  const std::optional<Field> field = FindField(key, name);
  const std::optional<Value> value = field ? std::make_optional(field->ToValue()) : std::nullopt;
  const absl::StatusOr<int64_t> sum = Incremented(key, value ? &*value : nullptr, delta);
  if (!sum.ok()) return sum;
  Key* const written = Load(key);
  const Fields* const fields = OpenFields(written, Value::Kind::kMap);
  ChangedField change{Value{Value::Kind::kText, absl::StrCat(*sum)}, delta};
  if (const auto earlier = fields->changed.find(name); earlier != fields->changed.end())
    change.delta = earlier->second.delta ? std::make_optional(*earlier->second.delta + delta) : std::nullopt;
  ChangeField(written, name, std::move(change), field.has_value());
  return sum;
}

bool Transaction::Exists(const std::string& key) {
  if (!status_.ok() || !CheckKey(key).ok()) return false;
  if (const auto it = keys_.find(key); it != keys_.end()) return it->second.item.has_value();
  if (table_ == nullptr) return Read(key).has_value();
  const absl::StatusOr<bool> has_value = table_->HasValue(key, now_unix_ms_);
  Fail(has_value.status());
  return has_value.value_or(false);
}

Timestamp Transaction::VersionOf(const std::string& key) {
  if (!status_.ok() || !CheckKey(key).ok()) return {};
  if (table_ != nullptr) {
    const absl::StatusOr<bool> has_value = table_->HasValue(key, now_unix_ms_);
    Fail(has_value.status());
    return has_value.value_or(false) ? **table_->TimestampOf(key) : Timestamp();  // HasValue has read it.
  }
  const absl::StatusOr<std::optional<Version>> version = VersionReader(store_).Get(key);
  Fail(version.status());
  if (!version.ok() || !*version || (*version)->IsTombstone()) return {};
  AddWork((*version)->value->bytes.size());
  return (*version)->IsExpired(now_unix_ms_) ? Timestamp() : (*version)->timestamp;
}

// Merges the keys of the store with those that this transaction or the table has changed.
std::optional<std::string> Transaction::Scan(const KeyRange& range, size_t visits_max, Visit visit) {
  std::set<std::string> changed;
  if (table_ != nullptr) {
    for (std::string& key : table_->ChangedKeys(range.start, range.end)) changed.insert(std::move(key));
  }
  for (auto it = keys_.lower_bound(range.start); it != keys_.end(); ++it) {
    if (!range.end.empty() && it->first >= range.end) break;
    if (it->second.IsWritten()) changed.insert(it->first);
  }
  constexpr size_t kBytesForASeek = 4096;
  AddWork(kBytesForASeek + kBytesForAKey * changed.size());
  const std::unique_ptr<Cursor> stored = store_->Scan(Space::kData, range.start, range.end);
  auto next = changed.begin();
  for (size_t visits = 0; status_.ok() && (stored->Valid() || next != changed.end()); ++visits) {
    const bool is_changed = next != changed.end() && (!stored->Valid() || *next <= stored->key());
    const absl::string_view key = is_changed ? absl::string_view(*next) : stored->key();
    if (visits == visits_max) return std::string(key);
    if (table_ != nullptr && ++visits_ > kVisitsMax) Fail(TransactionTooLarge("scans", kVisitsMax, "keys"));
    std::optional<Value::Kind> kind;  // Unset: the key has no value.
    uint64_t expires_unix_ms = 0;
    if (is_changed) {
      kind = KindOf(*next);
      if (kind) expires_unix_ms = Load(*next)->item->expires_unix_ms;
    } else if (!IsSystemKey(key)) {
      const absl::StatusOr<RecordView> record = ParseRecord(stored->value());
      Fail(record.status());
      if (record.ok() && (scans_expired_ || record->IsVisible(now_unix_ms_))) kind = record->kind;
      if (kind) expires_unix_ms = record->expires_unix_ms;
    }
    if (kind && !visit(key, *kind, expires_unix_ms)) return std::string(key);
    if (stored->Valid() && stored->key() == key) {
      scanned_bytes_ += stored->value().size();
      stored->Next();
    }
    if (is_changed) ++next;
  }
  Fail(stored->status());
  return std::nullopt;
}

void Transaction::Put(const std::string& key, Item item) {
  Fail(CheckKey(key));
  if (item.expires_unix_ms != 0 && item.expires_unix_ms <= now_unix_ms_) return Delete(key);
  AddWork(item.value.bytes.size());
  if (!status_.ok()) return;
  Key& written = keys_[key];
  written.item = std::move(item);
  written.fields.reset();
  written.is_base = true;
}

bool Transaction::IsRenewal(const std::string& key, const Item& item) {
  const auto known = keys_.find(key);
  if (table_ == nullptr || (known != keys_.end() && known->second.IsWritten()) || !CheckKey(key).ok())
    return false;
  const absl::StatusOr<const Version*> found = table_->FindWithBytes(key, item.value.bytes);
  Fail(found.status());
  const Version* const present = found.value_or(nullptr);
  if (present == nullptr || present->IsExpired(now_unix_ms_) || HasFields(present->value->kind)) return false;
  const auto end_of = [](uint64_t expires_unix_ms) {
    return expires_unix_ms == 0 ? UINT64_MAX : expires_unix_ms;
  };
  return end_of(item.expires_unix_ms) >= end_of(present->expires_unix_ms) &&
         !AmendmentsOf(*present).increments.Any();
}

void Transaction::PutOrRenew(const std::string& key, Item item) {
  if (!IsRenewal(key, item)) return Put(key, std::move(item));
  AddWork(item.value.bytes.size());
  Key& written = keys_[key];
  written.item = std::move(item);
  written.changes_expiry = true;
  written.is_renewed = true;
}

void Transaction::Delete(const std::string& key) {
  if (!CheckKey(key).ok()) return;
  Key& written = keys_[key];
  written.item.reset();
  written.fields.reset();
  written.is_base = true;
}

absl::StatusOr<int64_t> Transaction::Increment(const std::string& key, int64_t delta) {
  Fail(CheckKey(key));
  Key* const written = Load(key);
  const absl::StatusOr<int64_t> sum =
      Incremented(key, written->item ? &written->item->value : nullptr, delta);
  if (!sum.ok()) return sum;
  written->is_base |= written->HasChangedFields();
  written->fields.reset();
  if (!written->item) written->item = Item();
  written->item->value = {Value::Kind::kText, absl::StrCat(*sum)};
  written->delta = written->delta.value_or(0) + delta;
  return sum;
}

void Transaction::SetExpiry(const std::string& key, uint64_t expires_unix_ms) {
  Key* const written = Load(key);
  if (!written->item) return;
  if (expires_unix_ms != 0 && expires_unix_ms <= now_unix_ms_) return Delete(key);
  written->item->expires_unix_ms = expires_unix_ms;
  written->changes_expiry = expires_unix_ms != 0 || written->had_expiry || written->is_renewed;
}

// Increments that lead from one end of the 64-bit range to the other do not fit into one delta, and become a
// Put.
Action Transaction::ActionOf(Key key) {
  std::optional<ExpiryChange> expiry;
  if (key.item && key.changes_expiry)
    expiry = {.to = Expiry::At(key.item->expires_unix_ms), .is_renewal = key.is_renewed};
  if (key.HasChangedFields() && !key.is_base) {
    MapChange map{key.fields->kind, {}};
    for (auto& [field, change] : key.fields->changed) {
      if (change.delta && FitsInto64Bits(*change.delta)) {
        map.fields.push_back({field, std::nullopt, static_cast<int64_t>(*change.delta)});
      } else {
        map.fields.push_back({field, std::move(change.value)});
      }
    }
    return action::ChangeFields{std::move(map), expiry};
  }
  if (!key.item) return action::Delete();
  if (key.is_base || !FitsInto64Bits(key.delta.value_or(0)))
    return action::Put{std::move(key.item->value), Expiry::At(key.item->expires_unix_ms)};
  if (key.delta) return action::Increment{static_cast<int64_t>(*key.delta), expiry};
  return action::Expire{*expiry};
}

absl::StatusOr<std::vector<Operation>> Transaction::TakeOperations(size_t value_bytes_max) {
  if (!status_.ok()) return status_;
  std::vector<Operation> operations;
  size_t bytes = 0;
  while (!keys_.empty()) {
    auto entry = keys_.extract(keys_.begin());
    if (!entry.mapped().IsWritten()) continue;
    UpdateItem(&entry.mapped());
    // An amendment replicates with the whole value, too.
    bytes += kBytesForAKey + entry.key().size();
    if (entry.mapped().item) bytes += entry.mapped().item->value.bytes.size();
    const Operation& operation =
        operations.emplace_back(std::move(entry.key()), ActionOf(std::move(entry.mapped())));
    if (absl::Status status = CheckContentOf(operation, value_bytes_max); !status.ok()) return status;
  }
  constexpr size_t kBytesMax = Limits().batch_bytes_max;
  if (operations.size() > 1 && bytes > kBytesMax) return TransactionTooLarge("writes", kBytesMax, "bytes");
  return operations;
}

}  // namespace lamppost::kv
