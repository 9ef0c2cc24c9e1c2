#include "services/kv/core/store/table.h"

#include <xxhash.h>

#include <algorithm>
#include <utility>

#include "services/common/check.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/value/content_hash.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {
namespace {

uint16_t ValueHashOf(absl::string_view bytes) {
  return static_cast<uint16_t>(XXH3_64bits(bytes.data(), bytes.size()));
}

}  // namespace

Table::Table(const StoreReader* store, DataState* state, uint64_t log_bytes_max)
    : store_(store),
      state_(state),
      encoder_(&state->dictionary),
      decoder_(&state->dictionary),
      log_(log_bytes_max, state),
      collections_(store, state, this) {}

absl::Status Table::Load() {
  for (const Origin& origin : state_->dictionary.origins) expiries_.Note(origin.node_id, 0);
  absl::StatusOr<KeyCounts> counts = KeyCounts::Read(*store_);
  if (!counts.ok()) return counts.status();
  counts_ = *std::move(counts);
  return log_.Load(*store_);
}

// Only the first call reads the store. A full Sync to an empty node sends its keys in ascending order, and
// so needs no further reads.
bool Table::IsBeyondAllKeys(absl::string_view key) {
  if (!greatest_key_) {
    const std::unique_ptr<Cursor> last = store_->ScanReverse(Space::kData, "", "");
    if (!last->Valid() && !last->status().ok()) return false;
    greatest_key_ = last->Valid() ? std::string(last->key()) : "";
    for (const auto& slot : slots_) {
      if (slot->now) greatest_key_ = std::max(*greatest_key_, slot->key);
    }
  }
  return key > *greatest_key_;
}

Table::Slot* Table::AddSlot(absl::string_view key, const std::optional<VersionSummary>& stored) {
  if (spare_slots_.empty()) spare_slots_.push_back(std::make_unique<Slot>());
  Slot* const slot = slots_.emplace_back(std::move(spare_slots_.back())).get();
  spare_slots_.pop_back();
  slot->key.assign(key.data(), key.size());
  slot->stored = stored;
  slot->now = stored;
  slot_of_.emplace(slot->key, slot);
  return slot;
}

Table::Slot* Table::SlotWithoutRead(absl::string_view key) {
  // A write uses its key several times in a row.
  if (!slots_.empty() && slots_.back()->key == key) return slots_.back().get();
  if (const auto it = slot_of_.find(key); it != slot_of_.end()) return it->second;
  if (greatest_key_ && key > *greatest_key_) return AddSlot(key, std::nullopt);
  const VersionSummary* const cached = cache_.Find(key);
  return cached == nullptr ? nullptr : AddSlot(key, *cached);
}

absl::StatusOr<Table::Slot*> Table::AddRead(absl::string_view key, std::optional<std::string> record) {
  if (!record) return AddSlot(key, std::nullopt);
  const absl::StatusOr<RecordView> view = ParseRecord(*record);
  if (!view.ok()) return view.status();
  const std::vector<Origin>& origins = state_->dictionary.origins;
  if (view->origin >= origins.size()) return DamagedRecord("version");
  Slot* const slot =
      AddSlot(key, VersionSummary{.counter = view->counter,
                                  .expires_unix_ms = view->expires_unix_ms,
                                  .part = HashPartOf(key, *view, origins[view->origin]).value_or(Hash128()),
                                  .origin = view->origin,
                                  .value_hash = ValueHashOf(view->value),
                                  .is_tombstone = !view->kind,
                                  .kind = view->kind.value_or(Value::Kind::kText)});
  // Most writes need only the summary, and a group may overwrite thousands of large values.
  constexpr size_t kKeptBytesMax = 4096;
  if (record->size() <= kKeptBytesMax) slot->record = *std::move(record);
  return slot;
}

absl::StatusOr<Table::Slot*> Table::SlotOf(const std::string& key) {
  if (Slot* const slot = SlotWithoutRead(key)) return slot;
  absl::StatusOr<std::optional<std::string>> record = store_->Get(Space::kData, key);
  if (!record.ok()) return record.status();
  return AddRead(key, *std::move(record));
}

// A key that is skipped here is read, or reported as damaged, when it is used.
void Table::Prefetch(absl::Span<const absl::string_view> keys) {
  constexpr size_t kBytesMax = size_t{4} << 20;
  if (keys.size() < 2) return;
  for (const absl::string_view key : keys) cache_.Prefetch(key);
  std::vector<absl::string_view> unknown;
  for (const absl::string_view key : keys) {
    if (SlotWithoutRead(key) == nullptr) unknown.push_back(key);
  }
  if (unknown.empty()) return;
  store_->GetMany(Space::kData, unknown, kBytesMax, [&](size_t index, std::optional<std::string> record) {
    if (!slot_of_.contains(unknown[index])) AddRead(unknown[index], std::move(record)).IgnoreError();
  });
}

void Table::Preload(absl::string_view key, absl::string_view record) {
  if (!slot_of_.contains(key)) AddRead(key, std::string(record)).IgnoreError();
}

absl::Status Table::ReadRecord(Slot* slot) {
  if (!slot->record.empty()) return absl::OkStatus();
  LAMPPOST_CHECK(!slot->changed, "no key is read between WriteTo and Committed");
  absl::StatusOr<std::optional<std::string>> record = store_->Get(Space::kData, slot->key);
  if (!record.ok()) return record.status();
  if (!*record)
    return MakeError(absl::StatusCode::kDataLoss, reasons::kDataCorrupt, "a stored version is missing");
  slot->record = **std::move(record);
  return absl::OkStatus();
}

absl::StatusOr<absl::string_view> Table::RecordOf(const std::string& key) {
  const absl::StatusOr<Slot*> slot = SlotOf(key);
  if (!slot.ok()) return slot.status();
  if (!(*slot)->now) return absl::string_view();
  if (absl::Status status = ReadRecord(*slot); !status.ok()) return status;
  return (*slot)->record;
}

absl::StatusOr<const Version*> Table::Decoded(Slot* slot) {
  if (!slot->now || slot->decoded) return slot->decoded.get();
  if (absl::Status status = ReadRecord(slot); !status.ok()) return status;
  absl::StatusOr<Version> version = decoder_.Decode(slot->record);
  if (!version.ok()) return version.status();
  slot->decoded = std::make_unique<Version>(*std::move(version));
  return slot->decoded.get();
}

absl::StatusOr<const Version*> Table::Find(const std::string& key) {
  const absl::StatusOr<Slot*> slot = SlotOf(key);
  if (!slot.ok()) return slot.status();
  return Decoded(*slot);
}

absl::StatusOr<const Version*> Table::FindWithBytes(const std::string& key, absl::string_view bytes) {
  const absl::StatusOr<Slot*> slot = SlotOf(key);
  if (!slot.ok()) return slot.status();
  const std::optional<VersionSummary>& now = (*slot)->now;
  if (!now || now->is_tombstone || now->value_hash != ValueHashOf(bytes)) return nullptr;
  const absl::StatusOr<const Version*> version = Decoded(*slot);
  if (!version.ok()) return version;
  return (*version)->value && (*version)->value->bytes == bytes ? *version : nullptr;
}

absl::StatusOr<bool> Table::HasValue(const std::string& key, uint64_t now_unix_ms) {
  const absl::StatusOr<Slot*> slot = SlotOf(key);
  if (!slot.ok()) return slot.status();
  const std::optional<VersionSummary>& now = (*slot)->now;
  return now && !now->is_tombstone && (now->expires_unix_ms == 0 || now->expires_unix_ms > now_unix_ms) &&
         (!IsCollection(now->kind) || collections_.Exists(key, now->kind));
}

std::optional<Timestamp> Table::TimestampIn(const Slot& slot) const {
  if (!slot.now) return std::nullopt;
  return Timestamp{slot.now->counter, OriginOf(*slot.now)};
}

absl::StatusOr<std::optional<Timestamp>> Table::TimestampOf(const std::string& key) {
  const absl::StatusOr<Slot*> slot = SlotOf(key);
  if (!slot.ok()) return slot.status();
  return TimestampIn(**slot);
}

std::vector<std::string> Table::ChangedKeys(absl::string_view start, absl::string_view end) const {
  std::vector<std::string> keys;
  for (const auto& slot : slots_) {
    if (slot->changed && slot->key >= start && (end.empty() || slot->key < end)) keys.push_back(slot->key);
  }
  return keys;
}

uint64_t Table::NextExpiryInGroup(uint64_t now_unix_ms) const {
  uint64_t next = UINT64_MAX;
  for (const auto& slot : slots_) {
    if (slot->stored && slot->stored->expires_unix_ms > now_unix_ms)
      next = std::min(next, slot->stored->expires_unix_ms);
  }
  return next;
}

absl::StatusOr<const Version*> Table::FindBeyondVersionVector(const std::string& key) {
  const absl::StatusOr<Slot*> slot = SlotOf(key);
  if (!slot.ok()) return slot.status();
  if (!(*slot)->now || (*slot)->now->is_covered) return nullptr;
  const absl::StatusOr<const Version*> version = Decoded(*slot);
  if (!version.ok()) return version;
  return IsWithin(state_->version_vector, **version) ? nullptr : *version;
}

void Table::Report(const Slot& slot, Version version, const Arrival& arrival) const {
  version.arrival = arrival;
  merge_observer_(slot.key, TimestampIn(slot), version);
}

// Usually the incoming version knew the present one, whose timestamp then suffices.
absl::StatusOr<const Version*> Table::CurrentFor(const Version& incoming, Slot* slot) {
  const std::optional<Timestamp> held = TimestampIn(*slot);
  if (!held || (*held < incoming.timestamp && incoming.Knew(*held))) return nullptr;
  return Decoded(slot);
}

absl::Status Table::PrepareApply(const std::string& key, const Version& version) {
  const absl::StatusOr<Slot*> slot = SlotOf(key);
  return slot.ok() ? CurrentFor(version, *slot).status() : slot.status();
}

absl::StatusOr<MergeResult> Table::Apply(const std::string& key, const Version& version,
                                         const Arrival& arrival, std::optional<Version>* rival) {
  const absl::StatusOr<Slot*> found = SlotOf(key);
  if (!found.ok()) return found.status();
  Slot* const slot = *found;
  const absl::StatusOr<const Version*> read = CurrentFor(version, slot);
  if (!read.ok()) return read.status();
  const Version* current = *read;
  const MergeResult merge = MergeVersions(version, current);
  if (AreConcurrent(merge) && rival != nullptr) *rival = *current;
  if (merge_observer_) Report(*slot, version, arrival);
  if (merge == MergeResult::kReplaces || merge == MergeResult::kReplacesConcurrent)
    Replace(slot, version, arrival);
  return merge;
}

absl::StatusOr<bool> Table::Repair(const std::string& key, const Version& version, const Arrival& arrival) {
  const absl::StatusOr<const Version*> present = Find(key);
  if (!present.ok()) return present.status();
  if (merge_observer_) Report(**SlotOf(key), version, arrival);
  const MergeResult merge = MergeVersions(version, *present);
  bool wins = merge == MergeResult::kReplaces || merge == MergeResult::kReplacesConcurrent;
  if (merge == MergeResult::kSame) wins = EncodeVersion(version) > EncodeVersion(**present);
  if (wins) Replace(*SlotOf(key), version, arrival);
  return wins;
}

absl::Status Table::Drop(const std::string& key) {
  const absl::StatusOr<Slot*> slot = SlotOf(key);
  if (!slot.ok() || !(*slot)->now) return slot.status();
  AddKeyEvents(*slot, nullptr, /*now_unix_ms=*/0);
  const std::optional<VersionSummary> before = (*slot)->now;
  Clear(*slot);
  UpdateCollections(**slot, before, nullptr);
  return absl::OkStatus();
}

// An unreadable version counts as none.
void Table::AddKeyEvents(Slot* slot, const Version* after, uint64_t now_unix_ms) {
  if (!reports_key_events_ || !IsClientKey(slot->key)) return;
  const Version* before = Decoded(slot).value_or(nullptr);
  if (before != nullptr && before->IsHeader() &&
      collections_.Find(slot->key, before->value->kind)->IsEmptied())
    before = nullptr;
  AppendKeyEvents(slot->key, before, after, now_unix_ms, &key_events_);
}

uint64_t* Table::CountOf(const Slot& slot) {
  LAMPPOST_CHECK(slot.now.has_value(), "only versions are counted");
  if (IsSystemKey(slot.key)) return slot.now->is_tombstone ? &system_tombstones_ : nullptr;
  if (slot.now->is_tombstone) return &state_->tombstones;
  return IsElementKey(slot.key) ? nullptr : &state_->keys;
}

ContentHash& Table::HashOf(const Slot& slot) const {
  return IsElementKey(slot.key) ? state_->hidden_hash : state_->hash;
}

void Table::UpdateCollections(const Slot& slot, const std::optional<VersionSummary>& before,
                              const Version* after) {
  const auto part_of = [](const std::optional<VersionSummary>& version) {
    return version && !version->is_tombstone ? std::make_optional(version->part) : std::nullopt;
  };
  if (!IsElementKey(slot.key)) {
    collections_.OnHeader(slot.key, before ? std::make_optional(before->kind) : std::nullopt, after);
  } else if (const std::optional<ElementKey> element = ParseElementKey(slot.key)) {
    collections_.OnElement(*element, part_of(before), after, part_of(slot.now));
  }
}

void Table::Clear(Slot* slot) {
  if (slot->now) {
    if (!slot->now->is_tombstone) HashOf(*slot).Remove(slot->key, slot->now->part);
    // The counts come from the disk, so damage can make them too low. That is no reason for an assertion.
    uint64_t* const count = CountOf(*slot);
    if (count != nullptr && *count > 0) --*count;
  }
  slot->now.reset();
  std::string().swap(slot->record);
  slot->decoded.reset();
  slot->changed = true;
  if (IsSystemKey(slot->key)) changed_system_keys_.push_back(slot->key);
}

void Table::Replace(Slot* slot, const Version& version, const Arrival& arrival) {
  LAMPPOST_CHECK(&version != slot->decoded.get(), "a version does not replace itself");
  AddKeyEvents(slot, &version, arrival.unix_ms);
  const std::optional<VersionSummary> before = slot->now;
  if (version.replaces_expired && before && before->expires_unix_ms != 0 && IsClientKey(slot->key))
    counts_.AddExpired();
  Clear(slot);
  slot->record = encoder_.Encode(version, arrival);
  slot->context = version.causal_context;
  slot->is_copied = arrival.way == Arrival::Way::kFull || arrival.way == Arrival::Way::kRestored;
  const std::optional<Hash128> part = ContentHash::PartOf(slot->key, version);
  slot->now = {.counter = version.timestamp.counter,
               .expires_unix_ms = version.expires_unix_ms,
               .part = part.value_or(Hash128()),
               .origin = encoder_.NumberOf(version.timestamp.origin),
               .value_hash = version.value ? ValueHashOf(version.value->bytes) : uint16_t{0},
               .is_tombstone = version.IsTombstone(),
               .kind = version.value ? version.value->kind : Value::Kind::kText};
  if (part) HashOf(*slot).Add(slot->key, *part);
  if (uint64_t* const count = CountOf(*slot)) ++*count;
  state_->max_write = std::max(state_->max_write, version.timestamp.counter);
  if (greatest_key_ && slot->key > *greatest_key_) *greatest_key_ = slot->key;
  UpdateCollections(*slot, before, &version);
}

// An element can empty or fill a collection without a change of its header. An unreadable header stays in the
// counts.
void Table::AddStagedChanges(KeyCounts* counts) {
  const auto entry_of = [this](const Slot& slot, const VersionSummary& version) {
    return KeyCounts::Entry{slot.key, OriginOf(version).node_id, version.expires_unix_ms};
  };
  for (const auto& slot : slots_) {
    if (!slot->changed || !IsClientKey(slot->key)) continue;
    const bool had_value = slot->stored && !slot->stored->is_tombstone;
    const bool has_value = slot->now && !slot->now->is_tombstone;
    if (had_value && has_value && slot->stored->expires_unix_ms == 0 && slot->now->expires_unix_ms == 0)
      continue;
    if (had_value) counts->Add(entry_of(*slot, *slot->stored), -1);
    if (has_value) counts->Add(entry_of(*slot, *slot->now), 1);
  }
  for (const auto& [prefix, collection] : collections_.loaded()) {
    if (!collection.was_emptied && !collection.IsEmptied()) continue;
    const Slot* const slot = SlotOf(collection.key).value_or(nullptr);
    if (slot == nullptr || (!slot->changed && collection.was_emptied == collection.IsEmptied())) continue;
    if (collection.was_emptied && slot->stored) counts->AddEmptied(entry_of(*slot, *slot->stored), -1);
    if (collection.IsEmptied() && slot->now) counts->AddEmptied(entry_of(*slot, *slot->now), 1);
  }
}

KeyCounts Table::CountKeys(uint64_t now_unix_ms, size_t visits_max) {
  counts_.MoveTo(*store_, now_unix_ms, visits_max);
  KeyCounts counts = counts_;
  AddStagedChanges(&counts);
  return counts;
}

void Table::CountExpiries(uint64_t now_unix_ms) {
  constexpr size_t kVisitsMax = 20'000;
  const uint64_t second = now_unix_ms / 1000;
  if (second != counted_second_ && counts_.MoveTo(*store_, now_unix_ms, kVisitsMax)) counted_second_ = second;
}

// Removes old index entries first, because two versions of a key can have the same entry: they can expire at
// the same moment, or be tombstones with the same counter.
void Table::WriteSlot(Slot* slot, WriteBatch* batch) {
  const std::string& key = slot->key;
  if (const std::optional<VersionSummary>& stored = slot->stored) {
    if (stored->is_tombstone) batch->Remove(Space::kTombstones, EncodeTombstoneKey(stored->counter, key));
    if (stored->expires_unix_ms != 0)
      batch->Remove(Space::kExpiries,
                    EncodeExpiryKey(OriginOf(*stored).node_id, stored->expires_unix_ms, key));
    if (!slot->now) batch->Remove(Space::kData, key);
  }
  if (!slot->now) return;
  const VersionSummary& now = *slot->now;
  if (slot->is_copied) {
    log_.Omit(now.origin, now.counter);
  } else {
    log_.Add(now.origin, now.counter, key);
  }
  if (now.is_tombstone) batch->Put(Space::kTombstones, EncodeTombstoneKey(now.counter, key), "");
  if (now.expires_unix_ms != 0) {
    const std::string& writer = OriginOf(now).node_id;
    batch->Put(Space::kExpiries, EncodeExpiryKey(writer, now.expires_unix_ms, key), "");
    expiries_.Note(writer, now.expires_unix_ms);
  }
  batch->Put(Space::kData, key, std::exchange(slot->record, {}));
}

bool Table::WriteTo(WriteBatch* batch, std::vector<std::string>* grown_keys) {
  batch->Reserve(slots_.size());
  AddStagedChanges(&counts_);
  counts_.WriteTo(batch);
  bool has_records = false;
  for (const auto& slot : slots_) {
    if (!slot->changed) continue;
    has_records |= slot->now.has_value();
    WriteSlot(slot.get(), batch);
  }
  log_.WriteTo(batch);
  const Dictionary& dictionary = state_->dictionary;
  const size_t dictionary_size = dictionary.origins.size() + dictionary.floor.size();
  if (has_records && dictionary_size != stored_dictionary_size_) {
    batch->Put(Space::kMeta, std::string(kDictionaryKey), EncodeDictionary(dictionary));
    stored_dictionary_size_ = dictionary_size;
  }
  return collections_.WriteTo(batch, grown_keys);
}

void Table::Committed() {
  const size_t count = slots_.size();
  slot_of_.clear();
  slot_of_.reserve(count);
  const Slot* previous = nullptr;  // The versions of one event are usually adjacent.
  for (const auto& slot : slots_) {
    if (!slot->now || slot->is_copied) {
      if (slot->stored) cache_.Erase(slot->key);
      continue;
    }
    VersionSummary& now = *slot->now;
    if (slot->changed) {
      const bool is_same_event = previous != nullptr && previous->now->counter == now.counter &&
                                 previous->now->origin == now.origin && previous->context == slot->context;
      now.is_covered = is_same_event ? previous->now->is_covered
                                     : IsWithin(state_->version_vector, *TimestampIn(*slot), slot->context);
      previous = slot.get();
    } else if (slot->decoded) {
      now.is_covered = IsWithin(state_->version_vector, *slot->decoded);
    }
    cache_.Put(slot->key, now);
  }
  constexpr size_t kSpareSlotsMax = 4096;
  for (std::unique_ptr<Slot>& slot : slots_) {
    if (spare_slots_.size() == kSpareSlotsMax) break;
    std::string key = std::move(slot->key);
    std::string().swap(slot->record);
    *slot = Slot();
    slot->key = std::move(key);
    spare_slots_.push_back(std::move(slot));
  }
  slots_.clear();
}

}  // namespace lamppost::kv
