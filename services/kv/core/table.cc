#include "services/kv/core/table.h"

#include <algorithm>
#include <utility>

#include "services/common/check.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/limits.h"
#include "services/kv/core/version_cache.h"

namespace lamppost::kv {

// Returns the key's slot. For a cached key, the slot has only the cached fields of the version.
absl::StatusOr<Table::Slot*> Table::Load(const std::string& key) {
  // A write loads its key several times in a row.
  if (!slots_.empty() && slots_.back().key == key) return &slots_.back();
  const auto it = slot_of_.find(key);
  if (it != slot_of_.end()) return &slots_[it->second];
  Slot slot;
  slot.key = key;
  if (const CachedVersion* cached = cache_.Find(key)) {
    slot.stored = cached->timestamp;
    slot.stored_is_tombstone = !cached->part;
    slot.part = cached->part;
    slot.stored_expires = cached->expires_unix_ms;
    slot.expires = cached->expires_unix_ms;
    slot.is_covered = cached->is_covered;
  } else if (absl::Status status = ReadWhole(&slot); !status.ok()) {
    return status;
  }
  slot_of_.emplace(key, slots_.size());
  slots_.push_back(std::move(slot));
  return &slots_.back();
}

absl::Status Table::ReadWhole(Slot* slot) const {
  absl::StatusOr<std::optional<std::string>> bytes = store_->Get(Space::kData, slot->key);
  if (!bytes.ok()) return bytes.status();
  if (!*bytes) {
    if (slot->stored) {
      return MakeError(absl::StatusCode::kDataLoss, reasons::kDataCorrupt, "a stored version is missing");
    }
    return absl::OkStatus();
  }
  absl::StatusOr<Version> version = DecodeVersion(**bytes);
  if (!version.ok()) return version.status();
  slot->stored = version->timestamp;
  slot->stored_is_tombstone = version->IsTombstone();
  slot->stored_expires = version->expires_unix_ms;
  slot->expires = version->expires_unix_ms;
  slot->part = ContentHash::PartOf(slot->key, *version);
  slot->now = *std::move(version);
  return absl::OkStatus();
}

absl::StatusOr<const Version*> Table::Find(const std::string& key) {
  absl::StatusOr<Slot*> slot = Load(key);
  if (!slot.ok()) return slot.status();
  if (!(*slot)->now && (*slot)->HasVersion()) {
    if (absl::Status status = ReadWhole(*slot); !status.ok()) return status;
  }
  return (*slot)->now ? &*(*slot)->now : nullptr;
}

absl::StatusOr<bool> Table::HasValue(const std::string& key, uint64_t now_unix_ms) {
  absl::StatusOr<Slot*> slot = Load(key);
  if (!slot.ok()) return slot.status();
  return (*slot)->part.has_value() && ((*slot)->expires == 0 || (*slot)->expires > now_unix_ms);
}

absl::StatusOr<std::optional<Timestamp>> Table::TimestampOf(const std::string& key) {
  const absl::StatusOr<Slot*> slot = Load(key);
  if (!slot.ok()) return slot.status();
  if (!(*slot)->HasVersion()) return std::optional<Timestamp>();
  return std::optional<Timestamp>((*slot)->now ? (*slot)->now->timestamp : *(*slot)->stored);
}

std::vector<std::string> Table::ChangedKeys(absl::string_view start, absl::string_view end) const {
  std::vector<std::string> keys;
  for (const Slot& slot : slots_) {
    if (slot.changed && slot.key >= start && (end.empty() || slot.key < end)) keys.push_back(slot.key);
  }
  return keys;
}

absl::StatusOr<const Version*> Table::FindBeyondVersionVector(const std::string& key) {
  const absl::StatusOr<Slot*> slot = Load(key);
  if (!slot.ok()) return slot.status();
  if (!(*slot)->HasVersion()) return nullptr;
  if (!(*slot)->now && (*slot)->is_covered) return nullptr;
  const absl::StatusOr<const Version*> version = Find(key);
  if (!version.ok() || *version == nullptr) return version;
  return IsWithin(state_->version_vector, **version) ? nullptr : *version;
}

absl::StatusOr<MergeResult> Table::Apply(const std::string& key, Version version,
                                         std::optional<Version>* rival) {
  absl::StatusOr<Slot*> loaded = Load(key);
  if (!loaded.ok()) return loaded.status();
  Slot& slot = **loaded;
  Version header;  // MergeVersions needs only the timestamp of a stored version that is not newer.
  const Version* current = slot.now ? &*slot.now : nullptr;
  if (current == nullptr && slot.HasVersion()) {
    if (version.timestamp < *slot.stored) {
      if (absl::Status status = ReadWhole(&slot); !status.ok()) return status;
      current = slot.now ? &*slot.now : nullptr;
    } else {
      header.timestamp = *slot.stored;
      current = &header;
    }
  }
  const MergeResult merge = MergeVersions(version, current);
  if (AreConcurrent(merge) && rival != nullptr) {
    if (!slot.now) {
      if (absl::Status status = ReadWhole(&slot); !status.ok()) return status;
    }
    *rival = slot.now;
  }
  if (merge_observer_) merge_observer_(key, *TimestampOf(key), version);
  if (merge == MergeResult::kReplaces || merge == MergeResult::kReplacesConcurrent) {
    Replace(&slot, std::move(version));
  }
  return merge;
}

absl::StatusOr<bool> Table::Repair(const std::string& key, Version version) {
  const absl::StatusOr<const Version*> present = Find(key);
  if (!present.ok()) return present.status();
  if (merge_observer_) merge_observer_(key, *TimestampOf(key), version);
  const MergeResult merge = MergeVersions(version, *present);
  bool wins = merge == MergeResult::kReplaces || merge == MergeResult::kReplacesConcurrent;
  if (merge == MergeResult::kSame) wins = EncodeVersion(version) > EncodeVersion(**present);
  if (wins) Replace(*Load(key), std::move(version));
  return wins;
}

absl::Status Table::Drop(const std::string& key) {
  absl::StatusOr<Slot*> loaded = Load(key);
  if (!loaded.ok()) return loaded.status();
  Slot& slot = **loaded;
  if (!slot.HasVersion()) return absl::OkStatus();
  Discount(slot);
  slot.now.reset();
  slot.part.reset();
  slot.expires = 0;
  slot.dropped = true;
  if (IsSystemKey(key)) changed_system_keys_.push_back(key);
  slot.changed = true;
  return absl::OkStatus();
}

uint64_t* Table::CountOf(const Slot& slot) {
  LAMPPOST_CHECK(slot.HasVersion(), "only versions are counted");
  if (IsSystemKey(slot.key)) return IsTombstone(slot) ? &system_tombstones_ : nullptr;
  return IsTombstone(slot) ? &state_->tombstones : &state_->keys;
}

void Table::Discount(const Slot& slot) {
  if (!slot.HasVersion()) return;
  if (slot.part) state_->hash.Remove(slot.key, *slot.part);
  // The counts come from the disk, so damage can make them too low. That is no reason for an assertion.
  uint64_t* const count = CountOf(slot);
  if (count != nullptr && *count > 0) --*count;
}

void Table::Replace(Slot* slot, Version after) {
  Discount(*slot);
  slot->part = ContentHash::PartOf(slot->key, after);
  if (slot->part) state_->hash.Add(slot->key, *slot->part);
  state_->max_write = std::max(state_->max_write, after.timestamp.counter);
  slot->now = std::move(after);
  if (uint64_t* const count = CountOf(*slot)) ++*count;
  slot->expires = slot->now->expires_unix_ms;
  if (slot->expires != 0) first_expiry_unix_ms_ = std::min(first_expiry_unix_ms_, slot->expires);
  if (IsSystemKey(slot->key)) changed_system_keys_.push_back(slot->key);
  slot->dropped = false;
  slot->changed = true;
}

void Table::SetFirstExpiry(uint64_t unix_ms) {
  first_expiry_unix_ms_ = unix_ms;
  for (const Slot& slot : slots_) {
    if (slot.expires != 0) first_expiry_unix_ms_ = std::min(first_expiry_unix_ms_, slot.expires);
  }
}

// Removes old entries first, because two versions of a key can have the same entry: they can expire at the
// same moment, or be tombstones with the same counter.
void Table::WriteTo(WriteBatch* batch) const {
  for (const Slot& slot : slots_) {
    if (!slot.changed || (!slot.stored && !slot.now)) continue;
    const std::string& key = slot.key;
    // True if a repair has replaced a damaged copy of the same version.
    const bool same = slot.stored && slot.now && *slot.stored == slot.now->timestamp;
    if (slot.stored) {
      const Timestamp& stored = *slot.stored;
      if (!same) batch->Remove(Space::kIndex, EncodeIndexKey(stored, key));
      if (slot.stored_is_tombstone)
        batch->Remove(Space::kTombstones, EncodeTombstoneKey(stored.counter, key));
      if (slot.stored_expires != 0)
        batch->Remove(Space::kExpiries, EncodeExpiryKey(stored.origin.node_id, slot.stored_expires, key));
    }
    if (!slot.now) {
      batch->Remove(Space::kData, key);
      continue;
    }
    const Version& now = *slot.now;
    if (!same) batch->Put(Space::kIndex, EncodeIndexKey(now.timestamp, key), "");
    if (now.IsTombstone()) batch->Put(Space::kTombstones, EncodeTombstoneKey(now.timestamp.counter, key), "");
    if (now.expires_unix_ms != 0) {
      batch->Put(Space::kExpiries, EncodeExpiryKey(now.timestamp.origin.node_id, now.expires_unix_ms, key),
                 "");
    }
    batch->Put(Space::kData, key, EncodeStored(now));
  }
}

void Table::Committed() {
  for (Slot& slot : slots_) {
    if (slot.dropped) cache_.Erase(slot.key);
    if (!slot.now) continue;
    const bool is_covered = IsWithin(state_->version_vector, *slot.now);
    cache_.Put(std::move(slot.key), {std::move(slot.now->timestamp), slot.part, is_covered, slot.expires});
  }
  slot_of_.clear();
  slots_.clear();
}

}  // namespace lamppost::kv
