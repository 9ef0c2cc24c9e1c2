#include "services/kv/core/store/undo_log.h"

#include <algorithm>
#include <utility>

#include "absl/algorithm/container.h"
#include "services/common/check.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/limits.h"
#include "services/storage/coding.h"

namespace lamppost::kv {
namespace {

// A record is a sequence of entries: kind (byte), key, counter (varint), version (string). Keys and counters
// are encoded as in the write log (write_log.cc).
struct UndoEntry {
  UndoLog::EntryKind kind;
  absl::string_view key;
  uint64_t counter;  // Only of kWrite and kOutcome.
  // kWrite: the previous record, as the table stores it. kReceived: the output of EncodeVersion.
  absl::string_view version;
};

absl::Status ForEachUndoEntry(absl::string_view record, absl::FunctionRef<void(const UndoEntry&)> visit) {
  KeySequence keys;
  uint64_t counter = 0;
  for (Decoder decoder(record); !decoder.Done();) {
    const UndoEntry entry = {static_cast<UndoLog::EntryKind>(decoder.Byte()), keys.Get(&decoder),
                             counter ^= decoder.Varint(), decoder.StringView()};
    if (!decoder.ok() || entry.kind > UndoLog::kOutcome) return DamagedRecord("undo");
    visit(entry);
  }
  return absl::OkStatus();
}

// A rollback restores a key to its state before its first write above `counter`, unless a kFinalWrite of the
// key follows.
enum class UndoEffect { kNone, kRestoresKey, kKeepsKey };
UndoEffect EffectOnUndo(const UndoEntry& entry, uint64_t counter) {
  if (entry.kind == UndoLog::kFinalWrite) return UndoEffect::kKeepsKey;
  return entry.kind == UndoLog::kWrite && entry.counter > counter ? UndoEffect::kRestoresKey
                                                                  : UndoEffect::kNone;
}

std::string UndoKey(uint64_t number) {
  return std::string(kUndoKeyPrefix) + BigEndian(number);
}

}  // namespace

std::map<std::string, std::string> UndoLog::EarlierRecords(const std::map<std::string, std::string>& records,
                                                           uint64_t counter) {
  std::map<std::string, std::string> earlier;
  const auto visit = [&](const UndoEntry& entry) {
    const UndoEffect effect = EffectOnUndo(entry, counter);
    if (effect == UndoEffect::kRestoresKey) earlier.emplace(entry.key, entry.version);
    if (effect == UndoEffect::kKeepsKey) earlier.erase(std::string(entry.key));
  };
  for (const auto& [key, record] : records) ForEachUndoEntry(record, visit).IgnoreError();
  return earlier;
}

absl::Status UndoLog::Load(const StoreReader& store) {
  const KeyRange range = KeysWithPrefix(kUndoKeyPrefix);
  const std::unique_ptr<Cursor> cursor = store.Scan(Space::kMeta, range.start, range.end);
  for (; cursor->Valid(); cursor->Next()) {
    Decoder number(cursor->key().substr(kUndoKeyPrefix.size()));
    staged_.number = number.BigEndian64();
    const absl::Status status = ForEachUndoEntry(cursor->value(), [this](const UndoEntry& entry) {
      if (entry.kind == kWrite || entry.kind == kOutcome) NoteWrite(entry.key, entry.counter);
    });
    if (!status.ok() || !number.Done()) return DamagedRecord("undo");
    EndStaged();
  }
  return cursor->status().ok() ? LoadUndo(store) : cursor->status();
}

absl::Status UndoLog::LoadUndo(const StoreReader& store) {
  const absl::StatusOr<std::optional<std::string>> bytes = store.Get(Space::kMeta, kUndoingKey);
  if (!bytes.ok() || !*bytes) return bytes.status();
  Decoder decoder(**bytes);
  const uint64_t counter = decoder.Varint();
  const uint64_t taken = decoder.Varint();
  absl::StatusOr<std::deque<PlannedStep>> steps = Plan(store, counter, [](size_t) {});
  if (!steps.ok()) return steps.status();
  if (!decoder.Done() || taken >= steps->size()) return DamagedRecord("undo");
  steps->erase(steps->begin(), steps->begin() + static_cast<ptrdiff_t>(taken));
  undo_ = Undo{counter, *std::move(steps), taken};
  stored_progress_ = **bytes;
  return absl::OkStatus();
}

// Starts a new record at kRecordBytes, because RocksDB reads a whole record even when it only looks for a
// neighbouring key.
void UndoLog::AddEntry(EntryKind kind, absl::string_view key, uint64_t counter, absl::string_view version) {
  constexpr size_t kRecordBytes = size_t{240} << 10;
  if (staged_bytes_.empty() || staged_bytes_.back().size() >= kRecordBytes) {
    if (!staged_bytes_.empty()) staged_bytes_.back().shrink_to_fit();
    staged_bytes_.emplace_back();
    record_keys_ = KeySequence();
    record_counter_ = 0;
  }
  std::string* const record = &staged_bytes_.back();
  record->push_back(static_cast<char>(kind));
  record_keys_.Put(key, record);
  PutVarint(std::exchange(record_counter_, counter) ^ counter, record);
  PutString(version, record);
}

void UndoLog::EndStaged() {
  stored_.push_back(std::exchange(staged_, {staged_.number + staged_.count, staged_.counter}));
}

void UndoLog::NoteWrite(absl::string_view key, uint64_t counter) {
  ++keys_[staged_.keys.emplace_back(HashOfKey(key))];
  staged_.counter = counter;
  staged_.first_counter = std::min(staged_.first_counter, counter);
}

uint64_t UndoLog::FirstCounter() const {
  for (const Records& records : stored_) {
    if (!records.keys.empty()) return records.first_counter;
  }
  return staged_.first_counter;
}

void UndoLog::AddWrite(const std::string& key, uint64_t counter, absl::string_view before) {
  AddEntry(kWrite, key, counter, before);
  NoteWrite(key, counter);
}

void UndoLog::AddFinalWrite(const std::string& key) {
  if (Contains(key) && !IsUndoing()) AddEntry(kFinalWrite, key, 0, "");
}

void UndoLog::AddReceived(const std::string& key, const Version& version) {
  if (Contains(key) && !IsUndoing()) AddEntry(kReceived, key, 0, EncodeVersion(version));
}

// The entry has an empty key, which no write can have.
void UndoLog::AddOutcome(uint64_t counter) {
  AddEntry(kOutcome, "", counter, "");
  NoteWrite("", counter);
}

void UndoLog::Forget(const Records& records) {
  constexpr size_t kLargeCommitKeys = 32'768;
  forgotten_counter_ = records.counter;
  for (const KeyHash key : records.keys) {
    const auto it = keys_.find(key);
    if (--it->second == 0) keys_.erase(it);
  }
  if (records.keys.size() >= kLargeCommitKeys) keys_.rehash(0);  // Frees the memory.
}

void UndoLog::Confirm(uint64_t counter) {
  if (IsUndoing()) return;
  for (; !stored_.empty() && stored_.front().counter <= counter; stored_.pop_front()) {
    Forget(stored_.front());
    for (uint64_t i = 0; i < stored_.front().count; ++i) removed_.push_back(stored_.front().number + i);
  }
  if (staged_.counter > counter) return;
  Forget(staged_);
  staged_.keys.clear();
  staged_.first_counter = UINT64_MAX;
  staged_bytes_.clear();
}

absl::StatusOr<absl::string_view> UndoLog::ReadRecord(const StoreReader& store, uint64_t number) {
  if (number >= staged_.number) return staged_bytes_[number - staged_.number];
  if (!read_record_ || read_record_->first != number) {
    absl::StatusOr<std::optional<std::string>> bytes = store.Get(Space::kMeta, UndoKey(number));
    if (!bytes.ok()) return bytes.status();
    if (!*bytes) return DamagedRecord("undo");
    read_record_.emplace(number, **std::move(bytes));
  }
  return read_record_->second;
}

absl::StatusOr<absl::string_view> UndoLog::Read(const StoreReader& store, const Extent& extent) {
  const absl::StatusOr<absl::string_view> record = ReadRecord(store, extent.record);
  if (!record.ok()) return record;
  if (record->size() < extent.offset + extent.size) return DamagedRecord("undo");
  return record->substr(extent.offset, extent.size);
}

// The steps keep the order of the log, so that the rollback reads each record at most twice: once for headers
// and strings, and once for elements.
absl::StatusOr<std::deque<UndoLog::PlannedStep>> UndoLog::Plan(
    const StoreReader& store, uint64_t counter, absl::FunctionRef<void(size_t bytes)> on_read) {
  std::deque<PlannedStep> steps;
  absl::flat_hash_map<absl::string_view, PlannedStep*> step_of;  // Only for lookups.
  const auto add_record = [&](uint64_t number) -> absl::Status {
    const absl::StatusOr<absl::string_view> record = ReadRecord(store, number);
    if (!record.ok()) return record.status();
    on_read(record->size());
    return ForEachUndoEntry(*record, [&](const UndoEntry& entry) {
      const size_t offset = entry.version.empty() ? 0 : entry.version.data() - record->data();
      const Extent extent = {number, offset, entry.version.size()};
      const UndoEffect effect = EffectOnUndo(entry, counter);
      const auto it = step_of.find(entry.key);
      if (it == step_of.end()) {
        if (effect != UndoEffect::kRestoresKey) return;
        steps.push_back({std::string(entry.key), extent});
        step_of.emplace(steps.back().key, &steps.back());
      } else if (entry.kind == kReceived) {
        it->second->received.push_back(extent);
      } else if (effect == UndoEffect::kKeepsKey) {
        step_of.extract(it).mapped()->key.clear();
      }
    });
  };
  const uint64_t first = stored_.empty() ? staged_.number : stored_.front().number;
  for (uint64_t number = first; number < staged_.number + staged_bytes_.size(); ++number) {
    if (absl::Status status = add_record(number); !status.ok()) return status;
  }
  std::erase_if(steps, [](const PlannedStep& step) { return step.key.empty(); });
  std::stable_partition(steps.begin(), steps.end(),
                        [](const PlannedStep& step) { return !IsElementKey(step.key); });
  return steps;
}

absl::StatusOr<size_t> UndoLog::BeginUndo(const StoreReader& store, uint64_t counter,
                                          absl::FunctionRef<void(size_t bytes)> on_read) {
  LAMPPOST_CHECK(!IsUndoing(), "an undo ends before the next one begins");
  absl::StatusOr<std::deque<PlannedStep>> steps = Plan(store, counter, on_read);
  if (!steps.ok()) return steps.status();
  const auto keys = static_cast<size_t>(
      absl::c_count_if(*steps, [](const PlannedStep& step) { return IsClientKey(step.key); }));
  if (steps->empty()) {
    Confirm(UINT64_MAX);
  } else {
    undo_ = Undo{counter, *std::move(steps)};
  }
  return keys;
}

absl::StatusOr<UndoLog::Step> UndoLog::ReadStep(const StoreReader& store, const Dictionary& dictionary,
                                                PlannedStep planned) {
  Step step = {std::move(planned.key), std::nullopt, {}};
  if (planned.before.size > 0) {
    const absl::StatusOr<absl::string_view> bytes = Read(store, planned.before);
    if (!bytes.ok()) return bytes.status();
    absl::StatusOr<Version> before = RecordDecoder(&dictionary).Decode(*bytes);
    if (!before.ok()) return before.status();
    step.before = *std::move(before);
  }
  for (const Extent& extent : planned.received) {
    const absl::StatusOr<absl::string_view> bytes = Read(store, extent);
    if (!bytes.ok()) return bytes.status();
    absl::StatusOr<Version> received = DecodeVersion(*bytes);
    if (!received.ok()) return received.status();
    step.received.push_back(*std::move(received));
  }
  return step;
}

absl::StatusOr<UndoLog::Step> UndoLog::TakeStep(const StoreReader& store, const Dictionary& dictionary) {
  LAMPPOST_CHECK(IsUndoing(), "only an undo has steps");
  absl::StatusOr<Step> step = ReadStep(store, dictionary, std::move(undo_->steps.front()));
  undo_->steps.pop_front();
  ++undo_->taken;
  if (undo_->steps.empty()) {
    undo_.reset();
    Confirm(UINT64_MAX);
  }
  return step;
}

std::vector<absl::string_view> UndoLog::NextKeys(size_t keys_max) const {
  std::vector<absl::string_view> keys;
  for (size_t i = 0; i < std::min(keys_max, undo_->steps.size()); ++i) keys.push_back(undo_->steps[i].key);
  return keys;
}

void UndoLog::WriteProgressTo(WriteBatch* batch) {
  std::string progress;
  if (IsUndoing()) {
    PutVarint(undo_->counter, &progress);
    PutVarint(undo_->taken, &progress);
  }
  if (std::exchange(stored_progress_, progress) == progress) return;
  if (IsUndoing()) return batch->Put(Space::kMeta, std::string(kUndoingKey), std::move(progress));
  batch->Remove(Space::kMeta, std::string(kUndoingKey));
}

void UndoLog::WriteTo(WriteBatch* batch) {
  read_record_.reset();
  WriteProgressTo(batch);
  for (const uint64_t number : removed_) batch->Remove(Space::kMeta, UndoKey(number));
  removed_.clear();
  if (staged_bytes_.empty()) return;
  staged_.count = staged_bytes_.size();
  for (size_t i = 0; i < staged_bytes_.size(); ++i)
    batch->Put(Space::kMeta, UndoKey(staged_.number + i), std::move(staged_bytes_[i]));
  staged_bytes_.clear();
  EndStaged();
}

}  // namespace lamppost::kv
