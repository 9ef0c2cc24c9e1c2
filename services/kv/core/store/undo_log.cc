#include "services/kv/core/store/undo_log.h"

#include <utility>

#include "absl/functional/function_ref.h"
#include "services/kv/core/store/record_codec.h"
#include "services/storage/coding.h"

namespace lamppost::kv {
namespace {

// A record is a sequence of entries: kind (byte), key, counter (varint), version (string). Keys and counters
// are stored as in the log of writes.
struct UndoEntry {
  UndoLog::EntryKind kind;
  absl::string_view key;
  uint64_t counter;           // Only of kWrite.
  absl::string_view version;  // kWrite: as in the table. kReceived: from EncodeVersion.
};

absl::Status ForEachUndoEntry(absl::string_view record, absl::FunctionRef<void(const UndoEntry&)> visit) {
  KeySequence keys;
  uint64_t counter = 0;
  for (Decoder decoder(record); !decoder.Done();) {
    const UndoEntry entry = {static_cast<UndoLog::EntryKind>(decoder.Byte()), keys.Get(&decoder),
                             counter ^= decoder.Varint(), decoder.StringView()};
    if (!decoder.ok() || entry.kind > UndoLog::kReceived) return DamagedRecord("undo");
    visit(entry);
  }
  return absl::OkStatus();
}

std::string UndoKey(uint64_t number) {
  std::string key(kUndoKeyPrefix);
  PutBigEndian64(number, &key);
  return key;
}

}  // namespace

std::set<std::string> UndoLog::KeysOf(const std::map<std::string, std::string>& records) {
  std::set<std::string> keys;
  const auto visit = [&keys](const UndoEntry& entry) {
    if (entry.kind == kWrite) keys.emplace(entry.key);
    if (entry.kind == kFinalWrite) keys.erase(std::string(entry.key));
  };
  for (const auto& [key, record] : records) ForEachUndoEntry(record, visit).IgnoreError();
  return keys;
}

absl::Status UndoLog::Load(const StoreReader& store) {
  const KeyRange range = KeysWithPrefix(kUndoKeyPrefix);
  const std::unique_ptr<Cursor> cursor = store.Scan(Space::kMeta, range.start, range.end);
  for (; cursor->Valid(); cursor->Next()) {
    Decoder number(cursor->key().substr(kUndoKeyPrefix.size()));
    staged_.number = number.BigEndian64();
    const absl::Status status = ForEachUndoEntry(cursor->value(), [this](const UndoEntry& entry) {
      if (entry.kind == kWrite) NoteWrite(entry.key, entry.counter);
    });
    if (!status.ok() || !number.Done()) return DamagedRecord("undo");
    EndStaged();
  }
  return cursor->status();
}

// The store reads a record as a whole, also when it looks for a neighbour.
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
  if (Contains(key)) AddEntry(kFinalWrite, key, 0, "");
}

void UndoLog::AddReceived(const std::string& key, const Version& version) {
  if (Contains(key)) AddEntry(kReceived, key, 0, EncodeVersion(version));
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

absl::StatusOr<std::map<std::string, UndoLog::Step>> UndoLog::Plan(const StoreReader& store,
                                                                   const Dictionary& dictionary,
                                                                   uint64_t counter) const {
  std::map<std::string, Step> steps;
  RecordDecoder decoder(&dictionary);
  absl::Status status;
  const auto checked = [&status](absl::StatusOr<Version> version) {
    status.Update(version.status());
    return std::move(version).value_or(Version());
  };
  const auto visit = [&](const UndoEntry& entry) {
    const std::string key(entry.key);
    if (entry.kind == kFinalWrite) {
      steps.erase(key);
    } else if (steps.contains(key)) {
      if (entry.kind == kReceived) steps[key].received.push_back(checked(DecodeVersion(entry.version)));
    } else if (entry.kind == kWrite && entry.counter > counter) {
      Step& step = steps[key];
      if (!entry.version.empty()) step.before = checked(decoder.Decode(entry.version));
    }
  };
  for (const Records& records : stored_) {
    for (uint64_t number = records.number; number < records.number + records.count; ++number) {
      const absl::StatusOr<std::optional<std::string>> bytes = store.Get(Space::kMeta, UndoKey(number));
      if (!bytes.ok()) return bytes.status();
      status.Update(*bytes ? ForEachUndoEntry(**bytes, visit) : DamagedRecord("undo"));
    }
  }
  for (const std::string& bytes : staged_bytes_) status.Update(ForEachUndoEntry(bytes, visit));
  if (!status.ok()) return status;
  return steps;
}

void UndoLog::WriteTo(WriteBatch* batch) {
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
