// Finds the keys whose versions lie between two version vectors, in ascending order of their counters.
//
// The search reads the write log (write_log.h) if the log reaches back far enough. Otherwise it scans all
// records in key order. Neither source is ordered by counter, so the search sorts. If the entries do not fit
// into memory, it uses an external merge sort: sorted runs go to the store's scratch space (temporary files),
// and are merged afterwards (D. Knuth, "The Art of Computer Programming", volume 3, section 5.4). So the
// source is read once.
//
// If the scratch space is full or not used, the search needs several *passes*. Each pass reads the whole
// source, and keeps as many of the lowest remaining counters as fit into memory.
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
  // Whether to sort in the scratch space, and to return small records along with their keys. REQUIRES: all
  // steps use the same snapshot.
  bool sorts_on_disk = false;
};

class ChangeSearch {
 public:
  // Says that `key` got a version with this timestamp. A later version may have replaced it. Valid until the
  // next Step.
  struct Change {
    uint64_t counter;
    const Origin& origin;
    absl::string_view key;
    absl::string_view record;  // The encoded version, or empty if the search has not kept it.
  };

  // Finds the versions that `from` does not cover.
  ChangeSearch(VersionVector from, VersionVector to, ChangeFilter filter);

  // Does a bounded amount of work: continues the current pass or its merge, or begins the next pass. Visits
  // about visits_max keys. A pass uses about bytes_max of memory, but always keeps all changes of its lowest
  // counter. With Uncovered::kLeftOut, each step may use a newer snapshot than the previous one. Fails with
  // DATA_LOSS if the store is corrupt. REQUIRES: !HasChange() && !IsDone().
  absl::Status Step(const StoreReader& snapshot, size_t visits_max, size_t bytes_max,
                    OnProgress on_progress = IgnoreProgress);

  // Whether changes are ready for Peek. All changes with the same counter become ready in the same pass.
  bool HasChange() const { return changes() > 0; }
  size_t changes() const { return ready_ - taken_; }
  // Returns one of the ready changes, which are ordered by counter, origin and key. REQUIRES: index <
  // changes().
  Change Peek(size_t index = 0) const;
  void Pop() { ++taken_; }
  // Whether all changes have been taken.
  bool IsDone() const {
    return !is_in_pass_ && !HasChange() && blocks_.empty() && through_counter_ == UINT64_MAX;
  }

  // The memory for the changes of the current pass.
  size_t bytes() const { return found_.size() * sizeof(Found) + keys_.size(); }
  const VersionVector& to() const { return to_; }

 private:
  // The range of counters to find for one origin: above `after`, up to and including `through`.
  struct Span {
    uint64_t after = 0;
    uint64_t through = 0;
  };
  struct Found {
    uint64_t counter;
    uint64_t key_offset : 54;    // In keys_.
    uint64_t record_bytes : 10;  // The record follows the key in keys_.
    uint32_t key_bytes;
    OriginNumber origin;
  };
  // A block of a sorted run in the scratch space.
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

  // The current pass collects the counters above after_counter_, up to through_counter_.
  uint64_t after_counter_ = 0;
  uint64_t through_counter_ = 0;
  bool is_in_pass_ = false;
  bool reads_log_ = false;
  std::vector<Origin> origins_;  // Indexed by OriginNumber.
  std::vector<Span> spans_;      // Indexed by OriginNumber.
  OriginNumber log_origin_ = 0;  // The origin whose log segments are read next.
  std::string position_;         // The next key of the source.
  size_t bytes_max_ = 0;
  const StoreReader* snapshot_ = nullptr;  // This field and the next are valid only during Step.
  std::optional<OnProgress> on_progress_;

  std::vector<Found> found_;  // Sorted once the pass is complete.
  std::string keys_;
  size_t ready_ = 0;  // How many entries of found_ are in their final order.
  size_t taken_ = 0;

  bool spills_ = filter_.sorts_on_disk;  // False once the scratch space was full.
  std::unique_ptr<Scratch> scratch_;
  // The blocks that are not merged yet. After the pass, they are sorted by descending counter.
  std::vector<Block> blocks_;
  size_t runs_ = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_CHANGE_SEARCH_H_
