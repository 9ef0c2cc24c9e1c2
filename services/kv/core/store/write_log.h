// The log of recent writes: the timestamp and the key of each stored version, but not its value. It tells a
// catch-up or a watch which keys have changed.
//
// A commit adds one *segment* for each origin whose versions it stores, or several if it is large. Segments
// are immutable, so they also list versions that have since been replaced. Beyond a size limit, the oldest
// segments are removed.
//
// The invariant: the log lists every stored version that DataState::log_start does not cover.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_WRITE_LOG_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_WRITE_LOG_H_

#include <cstdint>
#include <deque>
#include <map>
#include <string>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/store/key_sequence.h"
#include "services/kv/core/store/record.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

// A key of Space::kLog. Ordered by its fields.
struct SegmentKey {
  OriginNumber origin = 0;
  uint64_t last_counter = 0;  // The highest counter in the segment.
  uint64_t sequence = 0;      // Rises with each segment of the log.
};
std::string EncodeSegmentKey(const SegmentKey& key);
// Both functions fail with DATA_LOSS (DATA_CORRUPT) if the bytes are invalid.
absl::StatusOr<SegmentKey> DecodeSegmentKey(absl::string_view bytes);
absl::Status ReadSegment(absl::string_view bytes,
                         absl::FunctionRef<void(uint64_t counter, absl::string_view key)> visit);

class WriteLog {
 public:
  // `state` must outlive the log, which raises its log_start.
  WriteLog(uint64_t bytes_max, DataState* state) : bytes_max_(bytes_max), state_(state) {}

  // Finds the stored segments. DATA_LOSS if one is corrupt.
  absl::Status Load(const StoreReader& store);

  // Call Add or Omit for each version that the next batch stores. Omit is faster, but raises log_start, so a
  // reader that needs this version has to scan the store instead of the log.
  void Add(OriginNumber origin, uint64_t counter, absl::string_view key);
  void Omit(OriginNumber origin, uint64_t counter);
  // Puts the new segments into the batch, and removes old ones. The batch must also store the state.
  void WriteTo(WriteBatch* batch);

 private:
  struct Segment {
    SegmentKey key;
    uint64_t bytes;
  };
  struct NewSegment {
    std::string entries;
    KeySequence keys;
    uint64_t previous_counter = 0;  // Of the latest entry.
    uint64_t last_counter = 0;
  };
  struct Staged {
    std::vector<NewSegment> segments;
    uint64_t omitted_counter = 0;
  };

  void RaiseStart(OriginNumber origin, uint64_t counter);

  const uint64_t bytes_max_;
  DataState* const state_;
  std::map<OriginNumber, Staged> staged_;
  std::deque<Segment> segments_;  // The stored segments, oldest first.
  uint64_t bytes_ = 0;            // The sum over segments_.
  uint64_t next_sequence_ = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_WRITE_LOG_H_
