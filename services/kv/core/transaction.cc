#include "services/kv/core/transaction.h"

#include <limits>
#include <memory>
#include <set>
#include <utility>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/counter.h"
#include "services/kv/core/limits.h"
#include "services/kv/core/record_codec.h"

namespace lamppost::kv {
namespace {

absl::Status TransactionTooLarge(absl::string_view verb, size_t max, absl::string_view unit) {
  return MakeError(absl::StatusCode::kInvalidArgument, reasons::kBatchTooLarge,
                   absl::StrCat("the transaction ", verb, " more than the allowed ", max, " ", unit,
                                " and has no effect; split it"));
}

bool FitsInto64Bits(absl::int128 number) {
  return number >= std::numeric_limits<int64_t>::min() && number <= std::numeric_limits<int64_t>::max();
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
  const std::optional<Item>& item = Load(key)->item;
  return item && status_.ok() ? &*item : nullptr;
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
    std::optional<uint64_t> expires_unix_ms;  // Unset: the key has no value.
    if (is_changed) {
      if (const Item* const item = Find(*next)) expires_unix_ms = item->expires_unix_ms;
    } else if (!IsSystemKey(key)) {
      const absl::StatusOr<RecordView> record = ParseRecord(stored->value());
      Fail(record.status());
      if (record.ok() && record->IsVisible(now_unix_ms_)) expires_unix_ms = record->expires_unix_ms;
    }
    if (expires_unix_ms && !visit(key, *expires_unix_ms)) return std::string(key);
    if (stored->Valid() && stored->key() == key) stored->Next();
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
  written.is_base = true;
}

void Transaction::Delete(const std::string& key) {
  if (!CheckKey(key).ok()) return;
  Key& written = keys_[key];
  written.item.reset();
  written.is_base = true;
}

absl::StatusOr<int64_t> Transaction::Increment(const std::string& key, int64_t delta) {
  Fail(CheckKey(key));
  Key* const written = Load(key);
  CounterState counter;
  const Value* const value = written->item ? &written->item->value : nullptr;
  if (value != nullptr) counter.start = IntegerOf(*value);
  if (absl::Status status = CheckIncrement(key, value, counter, delta); !status.ok()) return status;
  const int64_t sum = counter.start.value_or(0) + delta;
  if (!written->item) written->item.emplace();
  written->item->value = {Value::Kind::kText, absl::StrCat(sum)};
  written->delta = written->delta.value_or(0) + delta;
  return sum;
}

void Transaction::SetExpiry(const std::string& key, uint64_t expires_unix_ms) {
  Key* const written = Load(key);
  if (!written->item) return;
  if (expires_unix_ms != 0 && expires_unix_ms <= now_unix_ms_) return Delete(key);
  written->item->expires_unix_ms = expires_unix_ms;
  written->changes_expiry = expires_unix_ms != 0 || written->had_expiry;
}

// Increments that lead from one end of the 64-bit range to the other do not fit into one delta, and become a
// Put.
Operation Transaction::OperationOf(std::string name, Key key) {
  Operation operation{std::move(name)};
  if (!key.item) return operation;
  if (key.is_base || !FitsInto64Bits(key.delta.value_or(0))) {
    operation.value = std::move(key.item->value);
    operation.expires_unix_ms = key.item->expires_unix_ms;
    return operation;
  }
  if (key.delta) operation.delta = static_cast<int64_t>(*key.delta);
  if (!key.changes_expiry) return operation;
  operation.expires_unix_ms = key.item->expires_unix_ms;
  operation.is_expire = !key.delta || operation.expires_unix_ms == 0;
  return operation;
}

absl::StatusOr<std::vector<Operation>> Transaction::TakeOperations(size_t value_bytes_max) {
  if (!status_.ok()) return status_;
  std::vector<Operation> operations;
  size_t bytes = 0;
  while (!keys_.empty()) {
    auto entry = keys_.extract(keys_.begin());
    if (!entry.mapped().IsWritten()) continue;
    // An amendment replicates with the whole value, too.
    bytes += kBytesForAKey + entry.key().size();
    if (entry.mapped().item) bytes += entry.mapped().item->value.bytes.size();
    const Operation& operation =
        operations.emplace_back(OperationOf(std::move(entry.key()), std::move(entry.mapped())));
    if (!operation.value) continue;
    if (absl::Status status = CheckValue(*operation.value, value_bytes_max); !status.ok()) return status;
  }
  constexpr size_t kBytesMax = Limits().batch_bytes_max;
  if (operations.size() > 1 && bytes > kBytesMax) return TransactionTooLarge("writes", kBytesMax, "bytes");
  return operations;
}

}  // namespace lamppost::kv
