// Garbage collection: removes tombstones, and the dead elements of deleted or replaced collections. Each
// group does a bounded amount of this work, in proportion to the rate of writes.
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

  // Loads the stored ages of the tombstones. Call it in the first group that has a valid time.
  void LoadTombstoneAges();

  // Counts keys that clients or peers have written in this group. The count sets the pace of the sweeps.
  void NoteWrites(size_t keys) { pace_.NoteWrites(keys, group_->now_ms); }
  // Call it for each tombstone that is received or restored, because the sweep may already have passed the
  // tombstone's counter, and would then miss the tombstone.
  void NoteTombstone(uint64_t counter) {
    key_tombstones_.Stored(counter);
    element_tombstones_.Stored(counter);
  }

  // Call it in each group. `is_early`: the node has stopped waiting for an absent member, so the stable
  // counter ignores that member.
  void SetEarly(bool is_early);
  // Permanently removes the tombstones that all members have had for long enough. `stable`: see
  // TombstoneCollector.
  void CollectTombstones(TombstoneCollector::Stable stable);
  // Drops dead elements. Returns the keys of some empty collections whose headers are before the horizon
  // (horizon.h), so that the caller may remove these collections.
  std::vector<std::string> SweepCollections(absl::FunctionRef<Horizon()> get_horizon,
                                            NodePredicate expires_for);
  // Call it at the start of each group, before CollectTombstones, SweepCollections and Expirer, which all use
  // pace().
  void BeginGroup() { pace_.BeginGroup(group_->now_ms); }
  const SweepPace& pace() const { return pace_; }
  // How long the next group may wait before it continues a sweep, or CountExpiries.
  uint64_t NextTimeoutMs() const;
  // Subtracts expired values from the key counts. Call it before DataSet::WriteTo.
  void CountExpiries();
  // Horizon::stable as of Expirer's latest search for expired values.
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
