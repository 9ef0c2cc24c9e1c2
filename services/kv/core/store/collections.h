// Keeps the indexes of all collections in step with the table's versions, and sweeps their dead elements.
//
// An element is *shown* if it is in the index and the key has its header. DataState::hash has only the shown
// elements, so it does not depend on how far a node has swept. DataState::hidden_hash has the others.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_COLLECTIONS_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_COLLECTIONS_H_

#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "services/kv/core/store/collection_index.h"
#include "services/kv/core/store/collection_state.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/key_changes.h"

namespace lamppost::kv {

class Table;

// Returns the key in Space::kIndex that lists which collections of a client's key need the sweep.
std::string SweepKey(absl::string_view key);

class Collections {
 public:
  // A collection that this group has read or changed.
  struct Loaded {
    std::string key;
    Value::Kind kind;
    CollectionIndex index;
    CollectionState state;
    bool was_stored = false;  // These four describe the store.
    bool was_emptied = false;
    bool needed_sweep = false;
    uint64_t stored_shown_bytes = 0;
    bool is_changed = false;
    Timestamp reported = {};  // The version of the latest key event since the header was written.
    Timestamp taken = {};     // The version of the latest take, whose removals have no key events.

    bool IsEmptied() const;  // Its header has no purpose any more.
    bool NeedsSweep() const;
  };

  // All arguments must outlive this object.
  Collections(const StoreReader* store, DataState* state, Table* table);
  // As in ReplicatorOptions.
  void set_page_bytes(size_t bytes) { pages_.page_bytes = bytes; }

  // The first error of the index. It may then contradict the versions, so the group must not be committed.
  const absl::Status& status() const { return status_; }

  const std::map<std::string, Loaded, std::less<>>& loaded() const { return loaded_; }
  // Never null; valid until WriteTo. The index may not be settled.
  const Loaded* Find(absl::string_view key, Value::Kind kind) { return Load(key, kind); }
  // The same, after as much of a recount as a command may wait for, and with a settled index.
  const Loaded* FindCounted(absl::string_view key, Value::Kind kind);
  // Whether a key with a header of this kind exists, apart from its expiry.
  bool Exists(absl::string_view key, Value::Kind kind);

  // False only if the store has no version of the element.
  bool MayBeStored(const ElementKey& element);

  // The table calls these two after each change. `after` may be null. Parts are those of the content hash,
  // which the table has removed from the hidden hash and added to it.
  void OnElement(const ElementKey& element, bool was_tombstone, size_t value_bytes_before,
                 const std::optional<Hash128>& part_before, const Version* after,
                 const std::optional<Hash128>& part_after);
  void OnHeader(const std::string& key, std::optional<Value::Kind> kind_before, const Version* after);

  // Whether dead elements of the key remain. Its tombstone must then stay, or they could become live again.
  bool IsSweeping(absl::string_view key) const;
  struct SweepLimits {
    size_t visits_max;
    uint64_t stable_counter;       // Horizon::stable.
    uint64_t unconfirmed_counter;  // No write below it can be undone.
  };
  // Continues the sweep over all collections that need it, or begins one if it may find something to do.
  // Returns the keys whose headers have no elements.
  std::vector<std::string> Sweep(const SweepLimits& limits);
  bool IsSweeping() const { return !sweep_position_.empty(); }
  // Lets the next sweep run although nothing has changed here.
  void RepeatSweep() { swept_stable_counter_.reset(); }

  // Moves all changes into the batch, and returns whether there are any.
  bool WriteTo(WriteBatch* batch);

 private:
  Loaded* Load(absl::string_view key, Value::Kind kind);
  void Settle(Loaded* collection);
  // Moves a part between the two hashes.
  void Show(const Loaded& collection, const Hash128& part);
  void Hide(const Loaded& collection, const Hash128& part);
  void Count(Loaded* collection, absl::string_view name, const Version& version, const Hash128& part);
  void StartGeneration(Loaded* collection);
  void SetHeader(Loaded* collection, bool has_header, Cutoff cutoff);
  void SetCutoff(Loaded* collection, Cutoff cutoff);
  void Recount(Loaded* collection, size_t* budget);
  void AnnounceGrowth(const Loaded& collection);
  void Report(Loaded* collection, KeyEvent::Kind kind, absl::string_view name, const Timestamp& version);
  // Returns false if the budget has ended before the work.
  bool Visit(Loaded* collection, const SweepLimits& limits, size_t* budget);
  // Whether all writes that the version knew have arrived, or never will.
  bool IsComplete(const Version& version, uint64_t stable_counter) const;
  void AddStale(Loaded* collection, absl::string_view name, const Version& version);
  void EndOrphans(Loaded* collection);
  void DropStale(Loaded* collection, uint64_t stable_counter, size_t* budget);
  // Returns the Horizon::stable that the element has to wait for, or 0 if its stale entry can go.
  uint64_t DropIfDead(const Loaded& collection, const std::string& stored_key, uint64_t stable_counter);
  // lists: the new values of the SweepKeys.
  void Schedule(const Loaded& collection, std::map<std::string, std::string>* lists);

  DataState* const state_;
  Table* const table_;
  size_t spare_page_bytes_;
  PageTree::Options pages_;
  std::map<std::string, Loaded, std::less<>> loaded_;  // By prefix.
  Loaded* last_loaded_ = nullptr;                      // A write uses its collection several times in a row.
  absl::Status status_;
  std::string sweep_position_;                    // Where the present sweep continues; empty: no sweep.
  std::optional<uint64_t> swept_stable_counter_;  // At the start of the last sweep, if nothing is new since.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_COLLECTIONS_H_
