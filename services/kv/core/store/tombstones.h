// Garbage collection of tombstones. A tombstone is *stable* once every member has it and no older write can
// still arrive. It is collected when it has been stable for the retention time, which gives interrupted
// watches time to resume.
//
// Watches do not report elements, so the tombstones of elements have a separate collector without a retention
// time. The tombstones of a busy queue are then collected before RocksDB flushes them to SST files.
//
// A scan has to skip the tombstones between its keys. So if tombstones outnumber the keys (*crowding*), the
// oldest tombstones are kept only for a few seconds, which is enough for a connected watch to report them.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_TOMBSTONES_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_TOMBSTONES_H_

#include <cstdint>
#include <deque>
#include <string>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/sweep_pace.h"
#include "services/kv/core/store/table.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

// Records when counters became causally stable.
//
// The history is a short list of marks, each of which says "all counters up to this one were stable at that
// time". A counter between two marks is treated as stable since the later mark. So a tombstone may be kept up
// to 1/32 of the retention time too long, but never too short. The wall clock is used only to continue after
// a restart, so clock jumps have no effect while the node runs.
class StableHistory {
 public:
  explicit StableHistory(uint64_t retention_ms) : retention_ms_(retention_ms) {}

  // Records that counters up to `stable` are causally stable now. Returns whether the history has changed and
  // should be saved.
  bool Note(uint64_t stable, uint64_t now_ms);

  // Returns the highest counter that has been stable for the whole retention time; 0 if there is none.
  uint64_t AgedUpTo(uint64_t now_ms);

  // Saves the marks in a record, and loads them after a restart. Call Load before the first Note. DATA_LOSS
  // (DATA_CORRUPT): the record is corrupt, and nothing was loaded.
  std::string Encode(uint64_t now_ms, uint64_t unix_ms) const;
  absl::Status Load(absl::string_view bytes, uint64_t now_ms, uint64_t unix_ms);

 private:
  struct Mark {
    uint64_t counter;
    uint64_t aged_at_ms;
  };

  const uint64_t retention_ms_;
  std::deque<Mark> marks_;  // Sorted by counter, and also by aged_at_ms.
  uint64_t newest_ = 0;     // The counter of the latest mark, even if that mark has been removed.
  uint64_t next_mark_ms_ = 0;
  uint64_t aged_ = 0;
};

// Finds tombstones to collect, in sweeps over the TombstoneLists (record.h) from the lowest counter to the
// highest. If most listed keys have been written again, a *thinning* pass first removes these keys from the
// lists.
class TombstoneCollector {
 public:
  // Returns the counter up to which all writes are stable.
  using Stable = absl::FunctionRef<uint64_t()>;
  // Collects a tombstone if nothing prevents it. Returns whether it has done so.
  using Collect = absl::FunctionRef<bool(const std::string& key, const Timestamp& tombstone)>;

  struct Options {
    uint64_t retention_ms;
    uint64_t tombstones_max;   // Beyond this number, the oldest stable tombstones are collected early.
    uint64_t interval_ms;      // Between the starts of two sweeps.
    bool of_elements = false;  // True: collects only the tombstones of elements. False: collects all others.
  };
  explicit TombstoneCollector(const Options& options)
      : options_(options), stable_history_(options.retention_ms) {}

  static constexpr uint64_t kCrowdingRetentionMs = 10'000;
  // Crowding begins above this many tombstones. A smaller number delays a scan by only a few milliseconds.
  static constexpr uint64_t kCrowdingTombstonesMin = 5000;

  // Restores the ages of tombstones after a restart. If that fails, the tombstones are kept for the whole
  // retention time again.
  absl::Status Load(const Store& store, uint64_t now_ms, uint64_t unix_ms);
  // Call it when a tombstone with this counter was stored. The counter may be lower than the counters that
  // the sweep has already visited.
  void Stored(uint64_t counter);
  void set_tombstones_max(uint64_t count) { options_.tombstones_max = count; }
  // Whether a sweep is in progress, in which case the next group (table.h) should not wait for inputs.
  bool IsSweeping() const { return !position_.empty() || !thinning_position_.empty(); }
  // Continues the sweep, or starts one if it is due. Saves the ages of the tombstones in `batch`.
  void Sweep(const Store& store, Table* table, const SweepPace& pace, uint64_t now_ms, uint64_t unix_ms,
             Stable stable, Collect collect, WriteBatch* batch);

 private:
  struct Indexed : TombstoneList {
    std::string index_key;
  };

  // Returns the list at the cursor, but without its keys if it belongs to the other collector.
  absl::StatusOr<TombstoneList> ListAt(const Cursor& cursor) const;
  // Reads the next lists of the index, and moves position_ past them. Stops at the first list that will
  // probably not be collected: its counter is above `aged`, and more than `excess` keys have been read.
  std::vector<Indexed> ReadNext(const Store& store, size_t count_max, uint64_t aged, uint64_t excess);
  // Returns the highest counter whose tombstones have been stable for long enough.
  uint64_t AgedUpTo(const Table& table, uint64_t now_ms);
  void Thin(const Store& store, Table* table, size_t count_max);

  Options options_;
  StableHistory stable_history_;
  StableHistory crowding_history_{kCrowdingRetentionMs};  // Not stored across restarts.
  uint64_t from_ = 0;                                     // The counter at which the next sweep starts.
  uint64_t due_ms_ = 0;                                   // When the next sweep may begin.
  std::string position_;                  // Where the current sweep continues; empty: no sweep.
  std::string thinning_position_;         // The same for a thinning pass.
  bool has_thinned_ = false;              // A thinning pass has run since the latest sweep began.
  uint64_t until_ = 0;                    // The counter at which the current sweep ends.
  uint64_t remaining_ = 0;                // The lowest counter of a tombstone that the sweep has kept.
  uint64_t tombstones_ = UINT64_MAX / 2;  // The number of tombstones at the previous call of Sweep.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_TOMBSTONES_H_
