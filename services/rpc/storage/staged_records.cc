#include "services/rpc/storage/staged_records.h"

#include <algorithm>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <variant>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/escaping.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/strings/string_view.h"
#include "services/clock/clock.h"
#include "services/common/error.h"
#include "services/common/host.h"
#include "services/common/reasons.h"
#include "services/rpc/core/expiry_bounds.h"
#include "services/rpc/core/request_id.h"
#include "services/rpc/core/request_store.h"
#include "services/storage/coding.h"
#include "services/storage/storage.h"

namespace lamppost::rpc {
namespace {

using kv::Space;

constexpr char kFormatKey[] = "format";
constexpr char kIdKey[] = "id";
constexpr char kStateKey[] = "state";
constexpr char kExpiryBoundPrefix[] = "expiry/";     // The day follows, so that keys are ordered by day.
constexpr char kExpiryBoundPrefixEnd[] = "expiry0";  // The first key after all expiry bounds.
// The format of a node's store is a plain number.
constexpr char kFormat[] = "request-store-2";
// Has no id, and is otherwise a part of the present format.
constexpr char kPreviousFormat[] = "request-store-1";
// No server reaches a greater revision, so such a state is damaged.
constexpr uint64_t kRevisionMax = UINT64_MAX / 2;

std::string ExpiryBoundKey(uint64_t expiry_bound_ms) {
  return absl::StrFormat("%s%08d", kExpiryBoundPrefix, DayOf(expiry_bound_ms));
}

std::string Key(const RequestId& id) {
  return std::string(id.bytes().begin(), id.bytes().end());
}

absl::Status Damaged(absl::string_view problem) {
  return MakeError(absl::StatusCode::kDataLoss, reasons::kDataCorrupt,
                   absl::StrCat("the request store is damaged: ", problem));
}

absl::Status UnknownFormat(absl::string_view format) {
  const bool is_number = format.find_first_not_of("0123456789") == absl::string_view::npos;
  const std::string shown = absl::CEscape(format.substr(0, kShownFormatBytesMax));
  return MakeError(
      absl::StatusCode::kFailedPrecondition, reasons::kFormatUnknown,
      is_number ? absl::StrCat("the directory has the data of a lamppost-kv node (format ", shown,
                               "), not a request store; choose another directory")
                : absl::StrCat("the data has format \"", shown, "\"; this version only reads ", kFormat));
}

absl::StatusOr<StoredRecord> DecodeStored(absl::string_view key, absl::string_view value) {
  RequestId::Bytes bytes;
  if (key.size() != bytes.size()) return Damaged("a key is not a request id");
  std::copy(key.begin(), key.end(), bytes.begin());
  StoredRecord stored;
  stored.id = RequestId(bytes);
  kv::Decoder decoder(value);
  stored.revision = decoder.Varint();
  if (!decoder.ok() || stored.revision == 0) {
    return Damaged(absl::StrCat("the record of ", ToString(stored.id), " has no revision"));
  }
  stored.value = std::string(decoder.rest());
  return stored;
}

}  // namespace

std::string StagedRecords::Encode(const State& state) {
  std::string text;
  kv::PutVarint(state.clock_limit, &text);
  kv::PutVarint(state.revision, &text);
  return text;
}

absl::StatusOr<StagedRecords::State> StagedRecords::Decode(absl::string_view text) {
  kv::Decoder decoder(text);
  State state;
  state.clock_limit = decoder.Varint();
  state.revision = decoder.Varint();
  if (!decoder.Done() || state.clock_limit > LamportClock::kLimitMax || state.revision > kRevisionMax) {
    return Damaged("its state cannot be read");
  }
  return state;
}

absl::Status StagedRecords::Load() {
  const absl::StatusOr<std::optional<std::string>> format = storage_->Get(Space::kMeta, kFormatKey);
  if (!format.ok()) return format.status();
  if (!*format) return CreateState();
  if (**format != kFormat && **format != kPreviousFormat) return UnknownFormat(**format);
  const absl::StatusOr<std::optional<std::string>> text = storage_->Get(Space::kMeta, kStateKey);
  if (!text.ok()) return text.status();
  if (!*text) return Damaged("its state is missing");
  absl::StatusOr<State> state = Decode(**text);
  if (!state.ok()) return state.status();
  state_ = *state;
  if (absl::Status status = LoadExpiryBounds(); !status.ok()) return status;
  return **format == kFormat ? LoadId() : CreateId();
}

absl::Status StagedRecords::LoadId() {
  const absl::StatusOr<std::optional<std::string>> id = storage_->Get(Space::kMeta, kIdKey);
  if (!id.ok()) return id.status();
  id_ = id->value_or("");
  return IsStoreId(id_) ? absl::OkStatus() : Damaged("its id cannot be read");
}

absl::Status StagedRecords::LoadExpiryBounds() {
  const std::unique_ptr<kv::Cursor> cursor =
      storage_->Scan(Space::kMeta, kExpiryBoundPrefix, kExpiryBoundPrefixEnd);
  for (; cursor->Valid(); cursor->Next()) {
    kv::Decoder decoder(cursor->value());
    const uint64_t expiry_bound_ms = decoder.Varint();
    if (!decoder.Done() || cursor->key() != ExpiryBoundKey(expiry_bound_ms)) {
      return Damaged("the expiry bound of a day cannot be read");
    }
    expiry_bounds_.Raise(expiry_bound_ms);
  }
  return cursor->status();
}

absl::Status StagedRecords::CreateState() {
  for (const Space space : {Space::kMeta, Space::kData}) {
    const std::unique_ptr<kv::Cursor> cursor = storage_->Scan(space, "", "");
    if (!cursor->status().ok()) return cursor->status();
    if (cursor->Valid()) return Damaged("its format is missing");
  }
  return CreateId();
}

absl::Status StagedRecords::CreateId() {
  id_ = RandomName();
  kv::WriteBatch batch;
  batch.Put(Space::kMeta, kFormatKey, kFormat);
  batch.Put(Space::kMeta, kIdKey, id_);
  batch.Put(Space::kMeta, kStateKey, Encode(state_));
  return storage_->Commit(batch, kv::Durability::kSync);
}

StoreAnswer StagedRecords::Apply(const NumberedOperation& operation) {
  StoreAnswer answer;
  answer.number = operation.number;
  answer.status = std::visit([&](const auto& each) { return Do(each, &answer); }, operation.operation);
  return answer;
}

absl::Status StagedRecords::Commit() {
  kv::WriteBatch batch;
  for (auto& [id, stored] : staged_) {
    if (!stored) {
      batch.Remove(Space::kData, Key(id));
      continue;
    }
    std::string value;
    kv::PutVarint(stored->revision, &value);
    value += stored->value;
    batch.Put(Space::kData, Key(id), std::move(value));
  }
  for (const uint64_t expiry_bound_ms : std::exchange(raised_ms_, {})) {  // Ascending for each day.
    std::string value;
    kv::PutVarint(expiry_bound_ms, &value);
    batch.Put(Space::kMeta, ExpiryBoundKey(expiry_bound_ms), std::move(value));
  }
  if (state_changed_) batch.Put(Space::kMeta, kStateKey, Encode(state_));
  staged_.clear();
  state_changed_ = false;
  if (batch.empty()) return absl::OkStatus();
  return storage_->Commit(batch, kv::Durability::kSync);
}

absl::StatusOr<std::optional<StoredRecord>> StagedRecords::Get(const RequestId& id) const {
  const auto staged = staged_.find(id);
  if (staged != staged_.end()) return staged->second;
  const absl::StatusOr<std::optional<std::string>> value = storage_->Get(Space::kData, Key(id));
  if (!value.ok()) return value.status();
  if (!*value) return std::optional<StoredRecord>();
  absl::StatusOr<StoredRecord> stored = DecodeStored(Key(id), **value);
  if (!stored.ok()) return stored.status();
  return std::optional<StoredRecord>(*std::move(stored));
}

uint64_t StagedRecords::Put(const RequestId& id, const std::string& value) {
  ++state_.revision;
  staged_[id] = StoredRecord{id, value, state_.revision};
  state_changed_ = true;
  return state_.revision;
}

bool StagedRecords::IsExpired(const RequestId& id) const {
  const std::optional<uint64_t> minted_ms = id.minted_ms();
  return minted_ms && expiry_bounds_.Covers(*minted_ms);
}

absl::Status StagedRecords::Do(const GetRecord& get, StoreAnswer* answer) {
  absl::StatusOr<std::optional<StoredRecord>> found = Get(get.id);
  if (!found.ok()) return found.status();
  if (!*found && IsExpired(get.id)) answer->verdict = StoreAnswer::Verdict::kExpired;
  answer->record = *std::move(found);
  return absl::OkStatus();
}

absl::Status StagedRecords::Do(const CreateRecord& create, StoreAnswer* answer) {
  absl::StatusOr<std::optional<StoredRecord>> found = Get(create.id);
  if (!found.ok()) return found.status();
  if (*found) {
    answer->verdict = StoreAnswer::Verdict::kConflict;
    answer->record = *std::move(found);
  } else if (IsExpired(create.id)) {
    answer->verdict = StoreAnswer::Verdict::kExpired;
  } else {
    answer->revision = Put(create.id, create.value);
  }
  return absl::OkStatus();
}

absl::Status StagedRecords::Do(const ReplaceRecord& replace, StoreAnswer* answer) {
  absl::StatusOr<std::optional<StoredRecord>> found = Get(replace.id);
  if (!found.ok()) return found.status();
  if (*found && (*found)->revision == replace.revision) {
    answer->revision = Put(replace.id, replace.value);
  } else {
    answer->verdict = StoreAnswer::Verdict::kConflict;
    answer->record = *std::move(found);
  }
  return absl::OkStatus();
}

absl::Status StagedRecords::Do(const ExpireRecords& expiration, StoreAnswer*) {
  std::vector<RequestId> removed;  // Checks all of them first, so that an error has no effect.
  for (const auto& [id, revision] : expiration.records) {
    const absl::StatusOr<std::optional<StoredRecord>> found = Get(id);
    if (!found.ok()) return found.status();
    if (*found && (*found)->revision == revision) removed.push_back(id);
  }
  for (const RequestId& id : removed) staged_[id] = std::nullopt;
  if (expiry_bounds_.Raise(expiration.expiry_bound_ms)) raised_ms_.push_back(expiration.expiry_bound_ms);
  return absl::OkStatus();
}

// Merges two sorted lists: stored records and staged changes.
absl::Status StagedRecords::Do(const ScanRecords& scan, StoreAnswer* answer) {
  // The next key after an id is the id with a NUL byte.
  const std::string start = scan.after ? Key(*scan.after) + '\0' : "";
  const std::unique_ptr<kv::Cursor> cursor = storage_->Scan(Space::kData, start, "");
  auto staged = scan.after ? staged_.upper_bound(*scan.after) : staged_.begin();
  while (answer->records.size() < scan.records_max) {
    const bool cursor_valid = cursor->Valid();
    if (!cursor_valid && staged == staged_.end()) break;
    const bool take_staged =
        staged != staged_.end() && (!cursor_valid || Key(staged->first) <= cursor->key());
    if (take_staged) {
      if (cursor_valid && Key(staged->first) == cursor->key()) cursor->Next();
      if (staged->second) answer->records.push_back(*staged->second);
      ++staged;
      continue;
    }
    absl::StatusOr<StoredRecord> stored = DecodeStored(cursor->key(), cursor->value());
    if (!stored.ok()) return stored.status();
    answer->records.push_back(*std::move(stored));
    cursor->Next();
  }
  return cursor->status();
}

absl::Status StagedRecords::Do(const FindOwner& find, StoreAnswer* answer) {
  answer->owner_is_alive = find.owner == owner_;
  return absl::OkStatus();
}

absl::Status StagedRecords::Do(const ReserveClock& reserve, StoreAnswer*) {
  if (reserve.limit > state_.clock_limit) SetClockLimit(reserve.limit);
  return absl::OkStatus();
}

void StagedRecords::SetClockLimit(uint64_t limit) {
  state_.clock_limit = limit;
  state_changed_ = true;
}

}  // namespace lamppost::rpc
