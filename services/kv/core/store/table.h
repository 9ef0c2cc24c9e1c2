// The versions of all keys: the committed ones in the store, and the staged changes of the present group (the
// inputs that share a commit).
//
// The table encodes a version once, when it is staged. WriteTo moves these records into a batch, and
// Committed ends the group once the batch is in the store. A batch writes each key at most once. The table
// also maintains the log, the dictionary, the indexes of tombstones and expiries, the counts, the content
// hash and the collections.
//
// An extension of an expiry leaves the value's entry in the index where it is. The entry moves only when its
// time has come, so a session that is renewed with every request changes the index once in its lifetime.
//
// Nothing else may change the store's versions while a table is in use.
//
// Not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_TABLE_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_TABLE_H_

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/container/flat_hash_map.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "absl/types/span.h"
#include "services/clock/clock.h"
#include "services/kv/core/store/collections.h"
#include "services/kv/core/store/expiry_search.h"
#include "services/kv/core/store/key_counts.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/store/write_log.h"
#include "services/kv/core/value/key_changes.h"
#include "services/kv/core/value/version.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

class Table {
 public:
  // Both pointers must outlive the table, which updates the state's counts, hash, dictionary and log_start.
  Table(const StoreReader* store, DataState* state, uint64_t log_bytes_max);
  Table(const Table&) = delete;
  Table& operator=(const Table&) = delete;

  // Call it before any change if the store is not empty. DATA_LOSS if the log is damaged.
  absl::Status Load();

  // For tests: reports each version before Apply or Repair merges it. held: the key's version until then.
  using MergeObserver = std::function<void(const std::string& key, const std::optional<Timestamp>& held,
                                           const Version& version)>;
  void ObserveMerges(MergeObserver observer) { merge_observer_ = std::move(observer); }
  // Sets a function that sees the version of an element before its dead writes can disappear: when the sweep
  // visits it, when this node overwrites it before the sweep, and when a successor with increments replaces
  // it. Only the last case has a successor. The function must not use the table.
  using ElementObserver =
      std::function<void(const std::string& stored_key, const Version& version, const Version* successor)>;
  void ObserveElements(ElementObserver observer) { element_observer_ = std::move(observer); }
  void NoteSwept(const std::string& stored_key, const Version& version) const {
    if (element_observer_) element_observer_(stored_key, version, nullptr);
  }
  // Sets a function that runs every few milliseconds during long work. It must not use the table.
  void ObserveProgress(std::function<void()> observer) { progress_observer_ = std::move(observer); }
  // Counts work for that function, in the steps of a Transaction. The table counts its own work itself.
  void NoteProgress(size_t steps) {
    constexpr size_t kStepsForACall = 4096;
    if ((unreported_steps_ += steps) < kStepsForACall) return;
    unreported_steps_ = 0;
    if (progress_observer_) progress_observer_();
  }
  // The memory that one command may take, with its event; see CommandBytesMax.
  uint64_t command_bytes_max() const { return command_bytes_max_; }
  void set_command_bytes_max(uint64_t bytes) { command_bytes_max_ = bytes; }
  // The table keeps each key that it reads until the group ends. This is the memory that all reads have ever
  // taken.
  uint64_t read_bytes() const { return read_bytes_; }
  bool Keeps(absl::string_view key) const { return slot_of_.contains(key); }

  // Reads the keys together, which makes the following calls for them faster.
  void Prefetch(absl::Span<const absl::string_view> keys);
  // The same for a write or a push. It does not look for elements that their collection knows to be new.
  void PrefetchForWrite(absl::Span<const absl::string_view> keys);
  // The same for a committed record that the caller has just read.
  void Preload(absl::string_view key, absl::string_view record);

  // Returns the key's present version, or null. Valid until the key changes or the group ends. DATA_LOSS if
  // the stored version is damaged.
  absl::StatusOr<const Version*> Find(const std::string& key);

  // Returns the record of the key's present version, or an empty view. Validity and DATA_LOSS as for Find.
  absl::StatusOr<absl::string_view> RecordOf(const std::string& key);

  // As Find, but null unless the version has a value with these bytes. Rarely decodes other values.
  absl::StatusOr<const Version*> FindWithBytes(const std::string& key, absl::string_view bytes);

  // Whether the key has a value that has not expired and is no empty collection. DATA_LOSS as for Find.
  absl::StatusOr<bool> HasValue(const std::string& key, uint64_t now_unix_ms);

  // Returns the timestamp of the key's present version, if there is one. DATA_LOSS as for HasValue.
  absl::StatusOr<std::optional<Timestamp>> TimestampOf(const std::string& key);

  // Returns the timestamp of the key's present version if that is a tombstone. DATA_LOSS as for HasValue.
  absl::StatusOr<std::optional<Timestamp>> TombstoneOf(const std::string& key);

  // Whether neither the store nor this group has a version of this key or a greater one. May be false
  // although they have none.
  bool IsBeyondAllKeys(absl::string_view key);
  // Returns the keys in [start, end) that this group has changed, unordered. An empty end is no bound.
  std::vector<std::string> ChangedKeys(absl::string_view start, absl::string_view end) const;

  // Returns the first time after now_unix_ms at which a committed value expires that this group has read or
  // replaced, or UINT64_MAX.
  uint64_t NextExpiryInGroup(uint64_t now_unix_ms) const;

  // Returns the key's present version if the version vector does not cover it or its causal context;
  // otherwise null. Validity and DATA_LOSS as for Find.
  absl::StatusOr<const Version*> FindBeyondVersionVector(const std::string& key);

  // Reads all that Apply needs for this version, so that Apply cannot fail in this group.
  absl::Status PrepareApply(const std::string& key, const Version& version);
  // Merges a version into the key (see MergeVersions), and stores it with `arrival`. If the two were
  // concurrent and `rival` is not null, stores the previous version there. No effect after an error.
  absl::StatusOr<MergeResult> Apply(const std::string& key, const Version& version, const Arrival& arrival,
                                    std::optional<Version>* rival = nullptr);

  // Replaces a version that has not left the node. REQUIRES: this group has staged it with that timestamp.
  void Revise(const std::string& key, const Version& version, const Arrival& arrival);

  // Merges a version from a repair. If two versions have the same timestamp but differ, one of them is
  // damaged, and both nodes keep the one with the greater bytes. Returns whether the key has changed. No
  // effect after an error.
  absl::StatusOr<bool> Repair(const std::string& key, const Version& version, const Arrival& arrival);

  // Removes the key's version. No effect after an error. DATA_LOSS as for Find.
  absl::Status Drop(const std::string& key);

  // If the key's expiry has been extended, moves its entry in the index to that expiry, and returns true.
  bool MoveExpiryEntry(const std::string& key);

  // See RecordEncoder::ExtendFloor.
  void ExtendFloor(const VersionVector& finished) { encoder_.ExtendFloor(finished); }

  // Moves all staged changes into the batch. If there are any, the batch must also store the state; the
  // result says whether the indexes have changed it. Until Committed, do not read or change any key. Do not
  // commit the batch unless the status of the collections is OK.
  bool WriteTo(WriteBatch* batch);
  // If the group has used many or large keys, frees their memory before the commit needs its own. Only
  // Committed may follow.
  void ReleaseLargeGroup();
  // Call it when the batch is in the store.
  void Committed();

  // Returns the counts of the keys with all staged changes. visits_max: as for KeyCounts::MoveTo.
  KeyCounts CountKeys(uint64_t now_unix_ms, size_t visits_max);
  const KeyCounts& committed_counts() const { return counts_; }
  // Lets the stored counts follow the time, in steps of step_ms. Call it in each group, before WriteTo.
  void CountExpiries(uint64_t now_unix_ms, size_t reads_max, uint64_t step_ms = 100);
  // Whether the latest of these two calls has left some expired values in the counts, for lack of visits.
  bool IsCountingExpiries() const { return is_counting_expiries_; }
  // As KeyCounts::live_bytes, with the staged changes. The elements that a recount finds may be missing until
  // WriteTo.
  uint64_t live_bytes() const { return static_cast<int64_t>(live_bytes_) < 0 ? 0 : live_bytes_; }
  // Returns the part of it that belongs to a client's key, or 0 unless this group has read the key.
  uint64_t LiveBytesAt(absl::string_view key);

  // The number of all tombstones. DataState::tombstones excludes those of system keys.
  uint64_t tombstones() const { return state_->tombstones + system_tombstones_; }
  // The numbers of the clients' keys with a value, and with a tombstone.
  uint64_t keys() const { return state_->keys; }
  uint64_t key_tombstones() const { return state_->key_tombstones; }
  // The number of keys in the lists of tombstones that no longer have a tombstone there.
  uint64_t outdated_tombstones() const {
    return state_->listed_tombstones - std::min(state_->listed_tombstones, tombstones());
  }
  // Leaves only the keys `kept` in a list that has `size` keys. REQUIRES: the others are outdated, also in
  // the store once this group is committed.
  void ShortenTombstoneList(std::string index_key, size_t size, absl::Span<const std::string> kept = {});
  // Call it for each stored tombstone of a system key before using the table.
  void CountStoredSystemTombstone() { ++system_tombstones_; }

  const VersionVector& version_vector() const { return state_->version_vector; }
  const StoreReader* store() const { return store_; }
  Collections* collections() { return &collections_; }
  const Collections& collections() const { return collections_; }

  // Knows the expiries of all committed versions.
  ExpirySearch* expiries() { return &expiries_; }
  const ExpirySearch& expiries() const { return expiries_; }

  // Returns the system keys that have changed since the last call.
  std::vector<std::string> TakeChangedSystemKeys() { return std::exchange(changed_system_keys_, {}); }
  bool HasChangedSystemKeys() const { return !changed_system_keys_.empty(); }

  // The changes of this group so far. The caller may correct them, and take them before Committed.
  KeyChanges* key_changes() { return &key_changes_; }

 private:
  // The fields of a version that an overwrite needs.
  struct VersionSummary {
    uint64_t counter = 0;
    uint64_t expires_unix_ms = 0;  // These two as in RecordView.
    uint64_t extension_ms = 0;
    Hash128 part = {};  // The version's part of the content hash, unless it is a tombstone.
    OriginNumber origin = 0;
    bool is_tombstone = false;
    Value::Kind kind = Value::Kind::kText;  // Unless it is a tombstone.
    size_t value_bytes = 0;
  };
  // A key that this group has read or written.
  struct Slot {
    std::string key;
    std::optional<VersionSummary> stored;  // In the store.
    std::optional<VersionSummary> now;     // The present version.
    // These three belong to the present version.
    std::string record;                // May be empty unless `changed`.
    std::unique_ptr<Version> decoded;  // Null until it is needed.
    bool is_covered = false;           // The version vector is known to cover it and its causal context.
    bool changed = false;
    bool is_replaced = false;  // Otherwise a change has only moved the entry of the expiry.
    bool is_copied = false;    // By a full Sync or a restore, so that the log does not gain.
  };

  absl::StatusOr<Slot*> SlotOf(const std::string& key);
  // Gives the key a slot if that needs no read. Returns null otherwise.
  Slot* SlotWithoutRead(absl::string_view key);
  // record: as the store has returned it.
  absl::StatusOr<Slot*> AddRead(absl::string_view key, std::optional<std::string> record);
  Slot* AddSlot(absl::string_view key, const std::optional<VersionSummary>& stored);
  // REQUIRES: the slot has a version.
  absl::Status ReadRecord(Slot* slot);
  // Returns the slot's present version, or null.
  absl::StatusOr<const Version*> Decoded(Slot* slot);
  // Returns the argument `current` of MergeVersions.
  absl::StatusOr<const Version*> CurrentFor(const Version& incoming, Slot* slot);
  // Call it before `after`, which may be null, replaces the present version.
  void Announce(Slot* slot, const Version* after, uint64_t now_unix_ms);
  std::optional<Timestamp> TimestampIn(const Slot& slot) const;
  void Report(const Slot& slot, Version version, const Arrival& arrival) const;
  const Origin& OriginOf(const VersionSummary& summary) const {
    return state_->dictionary.origins[summary.origin];
  }
  // As RecordView::extension_ms, for a new version of the slot.
  uint64_t ExtensionOf(const Slot& slot, const Version& version) const;
  KeyCounts::Entry EntryOf(const Slot& slot, const VersionSummary& version) const {
    return {slot.key, OriginOf(version).node_id, version.expires_unix_ms, version.extension_ms,
            LiveBytesOf(slot.key.size(), version.value_bytes)};
  }
  // Returns the live bytes of the slot's key. For an element, that is the key of its collection.
  uint64_t LiveBytesOfOwner(const Slot& slot);
  // Returns the count that includes the slot's present version, or null. REQUIRES: it has a version.
  uint64_t* CountOf(const Slot& slot);
  // Removes the slot's present version, also from the counts and the hash.
  void Clear(Slot* slot);
  // Makes `version` the present version, and updates the counts and the hash.
  void ReportReplacedElement(Slot* slot, const Version& successor, const Arrival& arrival);
  void Replace(Slot* slot, const Version& version, const Arrival& arrival);
  ContentHash& HashOf(const Slot& slot) const;
  // Tells the collections that the slot's version has replaced `before`. after: that version, or null.
  void UpdateCollections(const Slot& slot, const std::optional<VersionSummary>& before, const Version* after);
  void AddStagedChanges(KeyCounts* counts);
  void WriteSlot(Slot* slot, WriteBatch* batch);
  void WriteTombstoneLists(bool of_elements, WriteBatch* batch);

  const StoreReader* const store_;
  DataState* const state_;
  RecordEncoder encoder_;
  RecordDecoder decoder_;
  WriteLog log_;
  ExpirySearch expiries_;
  Collections collections_;
  KeyCounts counts_;              // Of the committed versions.
  uint64_t counted_unix_ms_ = 0;  // The time to which they have last moved, or are moving.
  bool is_counting_expiries_ = false;
  uint64_t live_bytes_ = 0;  // May wrap around below 0.
  MergeObserver merge_observer_;
  ElementObserver element_observer_;
  std::function<void()> progress_observer_;
  size_t unreported_steps_ = 0;
  uint64_t command_bytes_max_ = UINT64_MAX;
  uint64_t read_bytes_ = 0;
  std::vector<std::unique_ptr<Slot>> slots_;               // Of this group.
  std::vector<std::unique_ptr<Slot>> spare_slots_;         // Of earlier groups, for their memory.
  absl::flat_hash_map<absl::string_view, Slot*> slot_of_;  // Only for lookups; the order is never used.
  std::optional<std::string> greatest_key_;  // No key with a version is greater; unset: unknown.
  size_t stored_dictionary_size_ = 0;
  uint64_t system_tombstones_ = 0;
  std::vector<std::pair<std::string, std::string>> shortened_lists_;  // Their keys and new values.
  std::vector<std::string> changed_system_keys_;
  KeyChanges key_changes_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_TABLE_H_
