// Collects tombstones, and drops dead elements. Each group does a bounded part of this work, in proportion to
// the writes.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_GARBAGE_COLLECTOR_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_GARBAGE_COLLECTOR_H_

#include <cstddef>
#include <cstdint>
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
  // Drops dead elements. Returns the keys of some collections that have been empty within the horizon.
  std::vector<std::string> SweepCollections(absl::FunctionRef<Horizon()> get_horizon,
                                            NodePredicate expires_for);
  // Call it at the start of each group, before these two sweeps and Expirer, which share the pace.
  void BeginGroup() { pace_.BeginGroup(group_->now_ms); }
  const SweepPace& pace() const { return pace_; }
  // How long the next group may wait before it continues a sweep, or CountExpiries.
  uint64_t NextTimeoutMs() const;
  // Takes expired values out of the counts of the keys. Call it before DataSet::WriteTo.
  void CountExpiries();
  // Of the horizon of the latest search for expired values.
  uint64_t stable_counter() const { return stable_counter_; }
  void set_stable_counter(uint64_t counter) { stable_counter_ = counter; }

 private:
  bool CollectTombstone(const std::string& key, const Timestamp& tombstone);

  const ReplicatorOptions& options_;
  const Store* const store_;
  DataSet* const data_;
  Table* const table_;
  const LocalNode* const node_;
  Group* const group_;
  TombstoneCollector key_tombstones_;
  TombstoneCollector element_tombstones_;
  SweepPace pace_;
  uint64_t collections_due_ms_ = 0;
  uint64_t stable_counter_ = 0;
  bool is_early_ = false;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_GARBAGE_COLLECTOR_H_
