// Finds the keys whose versions lie between two version vectors, in ascending order of their counters.
//
// The search reads the log (write_log.h) if that reaches back far enough. Otherwise it scans the records in
// the order of their keys. Neither source is ordered by counter, so the search works in *passes*: each pass
// reads the source and keeps the lowest remaining counters that fit into a memory limit.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_CHANGE_SEARCH_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_CHANGE_SEARCH_H_

#include <cstddef>
#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/strings/string_view.h"
#include "services/clock/clock.h"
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
};

class ChangeSearch {
 public:
  // A key that has had this version. A later one may have replaced it. Valid until the next Step.
  struct Change {
    uint64_t counter;
    const Origin& origin;
    absl::string_view key;
  };

  // Finds the versions that `from` does not cover.
  ChangeSearch(VersionVector from, VersionVector to, ChangeFilter filter);

  // Continues the present pass, or begins the next one. Visits about visits_max keys. The pass keeps about
  // bytes_max of memory, but always all changes of its lowest counter. With Uncovered::kLeftOut, each step
  // may use a newer snapshot than the previous one. DATA_LOSS if the store is damaged. REQUIRES:
  // !HasChange() && !IsDone().
  absl::Status Step(const StoreReader& snapshot, size_t visits_max, size_t bytes_max);

  // Whether a complete pass has changes left. Changes with the same counter belong to the same pass.
  bool HasChange() const { return changes() > 0; }
  size_t changes() const { return is_in_pass_ ? 0 : found_.size() - taken_; }
  // Returns one of them, ordered by counter, origin and key. REQUIRES: index < changes().
  Change Peek(size_t index = 0) const;
  void Pop() { ++taken_; }
  // Whether all changes have been taken.
  bool IsDone() const { return !is_in_pass_ && !HasChange() && through_counter_ == UINT64_MAX; }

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
    uint64_t key_offset;  // In keys_.
    uint32_t key_bytes;
    OriginNumber origin;
  };

  void BeginPass(const DataState& state);
  bool LogReachesBack(const DataState& state) const;
  absl::Status ReadLog(const StoreReader& snapshot, size_t visits_max);
  absl::Status ReadRecords(const StoreReader& snapshot, size_t visits_max);
  void Consider(OriginNumber origin, uint64_t counter, absl::string_view key);
  void DropHigherHalf();
  void EndPass();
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

  std::vector<Found> found_;  // Sorted once the pass is complete.
  std::string keys_;
  size_t taken_ = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_CHANGE_SEARCH_H_
