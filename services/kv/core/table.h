// The versions of all keys: the committed ones in the store, and the staged changes of the present group (the
// inputs that share a commit).
//
// WriteTo puts the changes into a batch, and Committed discards them once the batch is in the store. A batch
// writes each key at most once. A cache of recent versions avoids most reads of the store. The table also
// maintains the index of live versions, the index of tombstones, the counts and the content hash.
//
// Nothing else may change the store's versions while a table is in use.
//
// Not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_TABLE_H_
#define LAMPPOST_SERVICES_KV_CORE_TABLE_H_

#include <cstddef>
#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/container/flat_hash_map.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "services/clock/clock.h"
#include "services/kv/core/content_hash.h"
#include "services/kv/core/record.h"
#include "services/kv/core/version.h"
#include "services/kv/core/version_cache.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

class Table {
 public:
  // `store` must outlive the table. The table updates the counts and the hash in `state`.
  Table(const StoreReader* store, DataState* state) : store_(store), state_(state) {}

  // For tests: reports each version before Apply or Repair merges it. held: the key's version until then.
  using MergeObserver = std::function<void(const std::string& key, const std::optional<Timestamp>& held,
                                           const Version& version)>;
  void ObserveMerges(MergeObserver observer) { merge_observer_ = std::move(observer); }

  // Returns the key's present version, or null. Valid until the next non-const call. DATA_LOSS if the stored
  // version is damaged.
  absl::StatusOr<const Version*> Find(const std::string& key);

  // Whether the key has a value that has not expired. Does not read the store for a cached key. DATA_LOSS as
  // for Find.
  absl::StatusOr<bool> HasValue(const std::string& key, uint64_t now_unix_ms);

  // Returns the timestamp of the key's present version, if there is one. DATA_LOSS as for HasValue.
  absl::StatusOr<std::optional<Timestamp>> TimestampOf(const std::string& key);

  // Returns the keys in [start, end) that this group has changed, in no particular order. An empty end is no
  // bound.
  std::vector<std::string> ChangedKeys(absl::string_view start, absl::string_view end) const;

  // Returns the key's present version if the version vector does not cover it or its causal context;
  // otherwise null. Validity and DATA_LOSS as for Find.
  absl::StatusOr<const Version*> FindBeyondVersionVector(const std::string& key);

  // Merges a version into the key (see MergeVersions). If the two were concurrent and `rival` is not null,
  // stores the previous version there. No effect after an error.
  absl::StatusOr<MergeResult> Apply(const std::string& key, Version version,
                                    std::optional<Version>* rival = nullptr);

  // Merges a version from a repair. If two versions have the same timestamp but differ, one of them is
  // damaged, and both nodes keep the one with the greater bytes. Returns whether the key has changed. No
  // effect after an error.
  absl::StatusOr<bool> Repair(const std::string& key, Version version);

  // Removes the key's version. No effect after an error. DATA_LOSS as for Find.
  absl::Status Drop(const std::string& key);

  // Puts all staged changes into the batch, in the order in which their keys were first used.
  void WriteTo(WriteBatch* batch) const;
  // Call it when the batch is in the store.
  void Committed();

  // The number of all tombstones. DataState::tombstones excludes those of system keys.
  uint64_t tombstones() const { return state_->tombstones + system_tombstones_; }
  // Call it for each stored tombstone of a system key before using the table.
  void CountStoredSystemTombstone() { ++system_tombstones_; }

  // No version expires earlier, stored or staged; 0: unknown.
  uint64_t first_expiry_unix_ms() const { return first_expiry_unix_ms_; }
  // Call it with the first expiry in the store.
  void SetFirstExpiry(uint64_t unix_ms);

  // Returns the system keys that have changed since the last call.
  std::vector<std::string> TakeChangedSystemKeys() { return std::exchange(changed_system_keys_, {}); }

 private:
  // A key that this group has read or written. Its present version is `now`, if set. Otherwise it is the
  // stored version, of which only the fields below are known. HasVersion is false if the key has neither.
  struct Slot {
    std::string key;
    std::optional<Timestamp> stored;  // Timestamp of the stored version.
    bool stored_is_tombstone = false;
    uint64_t stored_expires = 0;  // Expiry of the stored version; 0: never.
    std::optional<Version> now;   // As read from the store, or as changed by this group.
    std::optional<Hash128> part;  // Hash of the present version; nothing for a tombstone.
    uint64_t expires = 0;         // Expiry of the present version; 0: never.
    bool is_covered = true;       // Of the stored version, if `now` is missing.
    bool changed = false;
    bool dropped = false;

    bool HasVersion() const { return now.has_value() || (stored.has_value() && !dropped); }
  };

  absl::StatusOr<Slot*> Load(const std::string& key);
  absl::Status ReadWhole(Slot* slot) const;
  // Returns the count that includes the slot's present version, or null. REQUIRES: it has a version.
  uint64_t* CountOf(const Slot& slot);
  // Removes the slot's present version from the counts and the hash.
  void Discount(const Slot& slot);
  // Makes `after` the present version, and updates the counts and the hash.
  void Replace(Slot* slot, Version after);
  static bool IsTombstone(const Slot& slot) { return slot.now ? slot.now->IsTombstone() : !slot.part; }

  const StoreReader* store_;
  DataState* state_;
  MergeObserver merge_observer_;
  VersionCache cache_;
  absl::flat_hash_map<std::string, size_t> slot_of_;  // Only for lookups; the order is never used.
  std::vector<Slot> slots_;                           // In the order of first use.
  uint64_t system_tombstones_ = 0;
  uint64_t first_expiry_unix_ms_ = 0;
  std::vector<std::string> changed_system_keys_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_TABLE_H_
