// Decides when a tombstone can be collected: when it has been causally stable for the retention time. By
// then, every member has the tombstone, and interrupted watches have had time to resume. No watch reports
// elements, so their tombstones have a collector of their own, without a retention time. Those of a queue
// then go before the store has written them to its tables.
//
// A scan has to skip the tombstones between its keys. So tombstones that outnumber the keys are *crowding*,
// and the oldest of them are kept only for a few seconds, in which a connected watch reports them.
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
// The history is a short list of marks: "counters up to this one were stable at that time". A counter between
// two marks counts as stable since the later one. So a tombstone may be kept up to 1/32 of the retention time
// too long, but never too short. The wall clock is used only to continue after a restart, so its jumps change
// nothing while the node runs.
class StableHistory {
 public:
  explicit StableHistory(uint64_t retention_ms) : retention_ms_(retention_ms) {}

  // Records that counters up to `stable` are causally stable now. Returns whether the history has changed and
  // should be saved.
  bool Note(uint64_t stable, uint64_t now_ms);

  // Returns the highest counter that has been stable for the whole retention time; 0 if there is none.
  uint64_t AgedUpTo(uint64_t now_ms);

  // Saves the marks in a record, and loads them after a restart. Call Load before the first Note. DATA_LOSS
  // (DATA_CORRUPT): the record is damaged, and nothing was loaded.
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

// Finds tombstones to collect, in sweeps from the lowest counter to the highest. If most keys in the lists of
// tombstones have been written again, a *thinning* pass precedes the sweep and removes them from the lists.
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
    bool of_elements = false;  // Whether it takes the tombstones of elements, or all others.
  };
  explicit TombstoneCollector(const Options& options)
      : options_(options), stable_history_(options.retention_ms) {}

  static constexpr uint64_t kCrowdingRetentionMs = 10'000;
  static constexpr uint64_t kCrowdingTombstonesMin = 5000;  // A scan skips fewer in a few milliseconds.

  // Restores the ages of tombstones after a restart. After an error, they are kept for the whole retention
  // time again.
  absl::Status Load(const Store& store, uint64_t now_ms, uint64_t unix_ms);
  // Call it when a tombstone with this counter was stored. The counter can be lower than those that the sweep
  // has visited.
  void Stored(uint64_t counter);
  void set_tombstones_max(uint64_t count) { options_.tombstones_max = count; }
  // Whether a sweep is in progress, so that the next group should not wait for inputs.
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
  // Reads the next lists of the index, and moves position_ behind them. Stops at the first one that will
  // probably stay: it is above `aged`, and `excess` others precede it.
  std::vector<Indexed> ReadNext(const Store& store, size_t count_max, uint64_t aged, uint64_t excess);
  // Returns the highest counter whose tombstones have been stable for long enough.
  uint64_t AgedUpTo(const Table& table, uint64_t now_ms);
  void Thin(const Store& store, Table* table, size_t count_max);

  Options options_;
  StableHistory stable_history_;
  StableHistory crowding_history_{kCrowdingRetentionMs};  // Begins again after a restart.
  uint64_t from_ = 0;                                     // Where the next sweep starts.
  uint64_t due_ms_ = 0;                                   // When the next sweep may begin.
  std::string position_;                  // Where the present sweep continues; empty: no sweep.
  std::string thinning_position_;         // The same for a thinning pass.
  bool has_thinned_ = false;              // Since the latest sweep began.
  uint64_t until_ = 0;                    // The end of the present sweep.
  uint64_t remaining_ = 0;                // The lowest tombstone that the sweep has kept.
  uint64_t tombstones_ = UINT64_MAX / 2;  // At the previous call of Sweep.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_TOMBSTONES_H_
