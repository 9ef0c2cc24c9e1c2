#include "services/kv/core/replication/garbage_collector.h"

#include <functional>

#include "absl/strings/str_cat.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {
namespace {

// The values that a group without writes reads for the counts of the keys.
constexpr size_t kCountedReadsMax = 2500;

}  // namespace

GarbageCollector::GarbageCollector(const ReplicatorOptions& options, const Store* store, DataSet* data,
                                   const LocalNode* node, Group* group)
    : options_(options),
      store_(store),
      data_(data),
      table_(data->table()),
      node_(node),
      group_(group),
      key_tombstones_({.retention_ms = options.tombstone_retention_ms,
                       .tombstones_max = options.tombstones_max,
                       .interval_ms = options.heartbeat_ms}),
      element_tombstones_({.retention_ms = 0,
                           .tombstones_max = options.tombstones_max,
                           .interval_ms = options.heartbeat_ms,
                           .of_elements = true}) {}

void GarbageCollector::LoadTombstoneAges() {
  const absl::Status status = key_tombstones_.Load(*store_, group_->now_ms, group_->unix_ms);
  if (!status.ok())
    group_->Note(absl::StrCat("the retention time of tombstones starts again: ", status.message()));
}

// A sweep keeps the stable counter with which it has begun.
void GarbageCollector::SetEarly(bool is_early) {
  is_early_ = is_early || (is_early_ && (key_tombstones_.IsSweeping() || element_tombstones_.IsSweeping()));
}

// A removed node does not hear of new members, so it cannot know what is stable.
void GarbageCollector::CollectTombstones(TombstoneCollector::Stable stable) {
  if (!node_->IsDecided() || node_->state().removed || !node_->CanStore()) return;
  const auto sweep = [&](TombstoneCollector* collector) {
    collector->Sweep(*store_, table_, pace_, group_->now_ms, group_->unix_ms, stable,
                     std::bind_front(&GarbageCollector::CollectTombstone, this), &group_->output.batch);
  };
  sweep(&element_tombstones_);
  // The limit counts the tombstones of elements, too. No watch misses them, so they go first.
  const uint64_t limit = element_tombstones_.IsSweeping() ? UINT64_MAX : options_.tombstones_max;
  // Deleting small values frees no space while their tombstones stay.
  key_tombstones_.set_tombstones_max(node_->CanStoreAll() ? limit : 0);
  sweep(&key_tombstones_);
}

// Returns true if the tombstone is gone now. Keeps tombstones of unfinished Syncs, and those that are not
// yet durable on this node: the stable counter is the lowest one among incarnations with durable writes, so
// it can be above a tombstone of an incarnation that has none yet.
//
// Suppose that a client has put a key at a member that is now given up, and has deleted it here with its
// session. The tombstone stays until that Put has arrived.
bool GarbageCollector::CollectTombstone(const std::string& key, const Timestamp& tombstone) {
  if (!data_->version_vector().Covers(tombstone) || !data_->durable().Covers(tombstone)) return false;
  if (IsClientKey(key) && table_->collections()->IsSweeping(key)) return false;
  if (const Version* const version = is_early_ ? table_->Find(key).value_or(nullptr) : nullptr) {
    if (!IsWithin(data_->version_vector(), *version)) return false;
  }
  if (!table_->Drop(key).ok()) return false;
  data_->NoteCollected(key, tombstone);
  return true;
}

// A recount neither waits for the next sweep nor slows down under load, because commands wait for it.
std::vector<std::string> GarbageCollector::SweepCollections(absl::FunctionRef<Horizon()> get_horizon,
                                                            NodePredicate expires_for) {
  Collections* const collections = table_->collections();
  const bool is_due = group_->now_ms >= collections_due_ms_ || data_->state().recounts > 0;
  if (!collections->IsSweeping() && (data_->state().sweeps == 0 || !is_due)) return {};
  collections_due_ms_ = group_->now_ms + options_.expiry_ms;
  const uint64_t stable = get_horizon().stable;
  const size_t visits_max = data_->state().recounts > 0
                                ? options_.element_visits_max
                                : pace_.VisitsMax(options_.element_visits_max, /*entries_per_key=*/2);
  std::vector<std::string> keys = collections->Sweep({visits_max, stable, data_->undo_log()->FirstCounter()});
  std::erase_if(keys, [&](const std::string& key) {
    const absl::StatusOr<const Version*> header = table_->Find(key);
    if (!header.ok() || *header == nullptr || (*header)->timestamp.counter > stable) return true;
    collections->RepeatSweep();  // Until the tombstone is here.
    return data_->undo_log()->Contains(key) || !expires_for((*header)->timestamp.origin.node_id);
  });
  return keys;
}

uint64_t GarbageCollector::NextTimeoutMs() const {
  const bool is_sweeping = key_tombstones_.IsSweeping() || element_tombstones_.IsSweeping() ||
                           table_->collections()->IsSweeping() || table_->IsCountingExpiries();
  return is_sweeping ? pace_.PauseMs() : UINT64_MAX;
}

void GarbageCollector::CountExpiries() {
  if (node_->CanStore()) table_->CountExpiries(group_->unix_ms, pace_.VisitsMax(kCountedReadsMax));
}

}  // namespace lamppost::kv
