// Collects tombstones, drops dead elements, and finds expired values. Each group does a bounded part of this
// work, in proportion to the writes.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_GARBAGE_COLLECTOR_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_GARBAGE_COLLECTOR_H_

#include <cstddef>
#include <cstdint>
#include <deque>
#include <string>
#include <vector>

#include "absl/functional/function_ref.h"
#include "services/kv/core/replication/data_set.h"
#include "services/kv/core/replication/group.h"
#include "services/kv/core/replication/horizon.h"
#include "services/kv/core/replication/local_node.h"
#include "services/kv/core/replication/replicator_options.h"
#include "services/kv/core/store/sweep_pace.h"
#include "services/kv/core/store/table.h"
#include "services/kv/core/store/tombstones.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

class GarbageCollector {
 public:
  using NodePredicate = absl::FunctionRef<bool(const std::string& node_id)>;

  // All arguments must outlive this object.
  GarbageCollector(const ReplicatorOptions& options, const Store* store, DataSet* data, const LocalNode* node,
                   Group* group);

  // Restores the ages of the tombstones. Call it in the first group with a known time.
  void LoadTombstoneAges();

  // Counts keys that clients or peers have written in this group.
  void NoteWrites(size_t keys) { pace_.NoteWrites(keys, group_->now_ms); }
  // Call it for each received or restored tombstone, because the sweep may have passed its counter.
  void NoteTombstone(uint64_t counter) {
    key_tombstones_.Stored(counter);
    element_tombstones_.Stored(counter);
  }

  // Whether the stable counter leaves out members that are given up. Call it in each group.
  void SetEarly(bool is_early);
  // Removes tombstones for good that have been stable for long enough. `stable`: as for TombstoneCollector.
  void CollectTombstones(TombstoneCollector::Stable stable);
  // No version of this writer expires earlier.
  uint64_t FirstExpiryUnixMs(const std::string& node_id) const {
    return table_->expiries()->FirstExpiryUnixMs(node_id);
  }
  // Returns the keys of some expired values. expires_for: whether this node removes the values of a writer.
  // is_logged: the undo log will copy them. Call NoteRemoval with the counter of their removal, or
  // FindExpiredAgain if they stay.
  enum class Expired { kWithinHorizon, kByOwnClock };
  std::vector<std::string> FindExpired(absl::FunctionRef<Horizon()> get_horizon, NodePredicate expires_for,
                                       Expired expired = Expired::kWithinHorizon, bool is_logged = false);
  void NoteRemoval(uint64_t counter) { removal_counter_ = counter; }
  void FindExpiredAgain() { table_->expiries()->Restart(); }
  // Drops dead elements. Returns the keys of some collections that have been empty within the horizon.
  std::vector<std::string> SweepCollections(absl::FunctionRef<Horizon()> get_horizon,
                                            NodePredicate expires_for);
  // Call it at the start of each group, before these three searches.
  void BeginGroup() { pace_.BeginGroup(group_->now_ms); }
  // How long the next group may wait before it continues one of them, or CountExpiries.
  uint64_t NextTimeoutMs() const;
  // Takes expired values out of the counts of the keys. Call it before DataSet::WriteTo.
  void CountExpiries();
  // Of the horizon of the latest search for expired values.
  uint64_t stable_counter() const { return stable_counter_; }

 private:
  bool CollectTombstone(const std::string& key, const Timestamp& tombstone);
  bool IsRemovalUnconfirmed() const { return data_->FirstUnconfirmed() <= removal_counter_; }
  bool MayFindExpired() const;
  void FindDueEntries(uint64_t until_unix_ms, NodePredicate expires_for);
  bool MayRemove(const ExpiryKey& entry, uint64_t stable, uint64_t value_bytes_max);

  const ReplicatorOptions& options_;
  const Store* const store_;
  DataSet* const data_;
  Table* const table_;
  const LocalNode* const node_;
  Group* const group_;
  TombstoneCollector key_tombstones_;
  TombstoneCollector element_tombstones_;
  SweepPace pace_;
  std::deque<ExpiryKey> due_;     // The rest of the latest step of the search for expired values.
  uint64_t removal_counter_ = 0;  // Of the latest removal of such values.
  uint64_t removed_bytes_ = 0;    // Of that removal, and of the earlier ones that it found unconfirmed.
  uint64_t expiry_due_ms_ = 0;
  uint64_t collections_due_ms_ = 0;
  uint64_t stable_counter_ = 0;
  bool is_early_ = false;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_GARBAGE_COLLECTOR_H_
