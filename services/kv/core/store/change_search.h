// Finds the keys whose versions lie between two version vectors, in ascending order of their counters.
//
// The search reads the log (write_log.h) if that reaches back far enough. Otherwise it scans the records in
// the order of their keys. Neither source is ordered by counter, so the search sorts. Entries that do not fit
// into memory go to the store's scratch space in sorted runs, which are merged afterwards (D. Knuth, "The Art
// of Computer Programming", volume 3, section 5.4). So the source is read once.
//
// Without room there, the search works in *passes*: each pass reads the source and keeps the lowest remaining
// counters that fit.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_CHANGE_SEARCH_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_CHANGE_SEARCH_H_

#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/strings/string_view.h"
#include "services/clock/clock.h"
#include "services/kv/core/store/progress.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/value/version_vector.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

// Restricts a search.
struct ChangeFilter {
  // Selects keys; empty: all keys.
  std::function<bool(absl::string_view key)> wants;
  // Contains all keys that `wants` selects. A narrow range shortens the scan of the records.
  KeyRange keys;
  // Whether to find versions that `to` does not cover.
  enum class Uncovered { kIncluded, kLeftOut };
  Uncovered uncovered = Uncovered::kIncluded;
  // Whether to use the scratch space, and to return small records. REQUIRES: all steps use the same snapshot.
  bool sorts_on_disk = false;
};

class ChangeSearch {
 public:
  // A key that has had this version. A later one may have replaced it. Valid until the next Step.
  struct Change {
    uint64_t counter;
    const Origin& origin;
    absl::string_view key;
    absl::string_view record;  // May be empty.
  };

  // Finds the versions that `from` does not cover.
  ChangeSearch(VersionVector from, VersionVector to, ChangeFilter filter);

  // Continues the present pass or its merge, or begins the next one. Visits about visits_max keys. The pass
  // keeps about bytes_max of memory, but always all changes of its lowest counter. With Uncovered::kLeftOut,
  // each step may use a newer snapshot than the previous one. DATA_LOSS if the store is damaged. REQUIRES:
  // !HasChange() && !IsDone().
  absl::Status Step(const StoreReader& snapshot, size_t visits_max, size_t bytes_max,
                    OnProgress on_progress = IgnoreProgress);

  // Whether a complete pass has changes left. Changes with the same counter belong to the same pass.
  bool HasChange() const { return changes() > 0; }
  size_t changes() const { return ready_ - taken_; }
  // Returns one of them, ordered by counter, origin and key. REQUIRES: index < changes().
  Change Peek(size_t index = 0) const;
  void Pop() { ++taken_; }
  // Whether all changes have been taken.
  bool IsDone() const {
    return !is_in_pass_ && !HasChange() && blocks_.empty() && through_counter_ == UINT64_MAX;
  }

  // The memory for the changes of the present pass.
  size_t bytes() const { return found_.size() * sizeof(Found) + keys_.size(); }
  const VersionVector& to() const { return to_; }

 private:
  // The wanted counters of an origin.
  struct Span {
    uint64_t after = 0;
    uint64_t through = 0;
  };
  struct Found {
    uint64_t counter;
    uint64_t key_offset : 54;    // In keys_.
    uint64_t record_bytes : 10;  // It follows the key.
    uint32_t key_bytes;
    OriginNumber origin;
  };
  // A part of a run in the scratch space.
  struct Block {
    uint64_t first_counter;
    size_t number;
  };

  void BeginPass(const DataState& state);
  bool LogReachesBack(const DataState& state) const;
  absl::Status ReadLog(const StoreReader& snapshot, size_t visits_max);
  absl::Status ReadRecords(const StoreReader& snapshot, size_t visits_max);
  void Consider(OriginNumber origin, uint64_t counter, absl::string_view key, absl::string_view record = {});
  void Add(OriginNumber origin, uint64_t counter, absl::string_view key, absl::string_view record);
  bool SpillRun();
  void DropHigherHalf();
  void Compact();
  void Sort();
  void EndPass();
  absl::Status MergeBlocks();
  absl::string_view RecordOf(const Found& found) const {
    return absl::string_view(keys_).substr(found.key_offset + found.key_bytes, found.record_bytes);
  }
  absl::string_view KeyOf(const Found& found) const {
    return absl::string_view(keys_).substr(found.key_offset, found.key_bytes);
  }

  const VersionVector from_;
  const VersionVector to_;
  const ChangeFilter filter_;

  // The present pass collects the counters above after_counter_, up to through_counter_.
  uint64_t after_counter_ = 0;
  uint64_t through_counter_ = 0;
  bool is_in_pass_ = false;
  bool reads_log_ = false;
  std::vector<Origin> origins_;  // By number.
  std::vector<Span> spans_;      // By number.
  OriginNumber log_origin_ = 0;  // Whose segments are next.
  std::string position_;         // The next key of the source.
  size_t bytes_max_ = 0;
  const StoreReader* snapshot_ = nullptr;  // These two are valid during a step.
  std::optional<OnProgress> on_progress_;

  std::vector<Found> found_;  // Sorted once the pass is complete.
  std::string keys_;
  size_t ready_ = 0;  // No change is missing before these.
  size_t taken_ = 0;

  bool spills_ = filter_.sorts_on_disk;  // False once the scratch space was full.
  std::unique_ptr<Scratch> scratch_;
  std::vector<Block> blocks_;  // Not merged yet. After the pass, the one with the lowest counter is last.
  size_t runs_ = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_CHANGE_SEARCH_H_
