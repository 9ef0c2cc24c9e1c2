// Sends a peer the versions that it lacks, in chunks: a range scan of the index of live versions over one
// snapshot.
//
// Entries come in ascending order of their counters, regardless of their origin, and entries with the same
// counter share a chunk. So after each chunk the receiver knows how far it has come (`progress`). An
// interrupted catch-up continues from there on a newer snapshot: a version that is live in the newer snapshot
// and not above the progress was live in the older one, so it has been sent.
//
// The cost grows with the number of changed keys, not with the number of writes. Besides the chunk, a
// catch-up keeps at most about another one in memory. Not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_CATCH_UP_H_
#define LAMPPOST_SERVICES_KV_CORE_CATCH_UP_H_

#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <limits>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/record.h"
#include "services/kv/core/version.h"
#include "services/kv/core/version_vector.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

// Restricts a scan and limits its chunks.
struct CatchUpOptions {
  // Selects keys; empty: all keys. Called before the value is read.
  std::function<bool(absl::string_view key)> wants;
  // Only versions that this origin wrote.
  std::optional<Origin> only;
  // Whether to send versions that `to` does not cover.
  enum class Uncovered { kIncluded, kLeftOut };
  Uncovered uncovered = Uncovered::kIncluded;
  // A chunk ends after this many entries, or after visiting this many, but never between entries with the
  // same counter.
  size_t entries_max = std::numeric_limits<size_t>::max();
  size_t visits_max = std::numeric_limits<size_t>::max();
};

class CatchUp {
 public:
  struct Chunk {
    VersionVector from;  // The receiver must already cover it.
    std::vector<KeyedVersion> entries;
    uint64_t bytes = 0;     // Keys and values.
    uint64_t progress = 0;  // Everything up to this counter has been sent.
    VersionVector visited;  // For each origin in the chunk, the last entry that was visited.
    bool last = false;
  };

  // Sends the versions that `from` does not cover. `to`: the version vector of the snapshot.
  CatchUp(std::unique_ptr<StoreReader> snapshot, VersionVector from, VersionVector to,
          CatchUpOptions options = {});

  // Returns the next chunk of about bytes_max, or more if a single event is larger. Do not call it after the
  // last chunk or an error.
  absl::StatusOr<Chunk> Next(uint64_t bytes_max);

  const VersionVector& to() const { return to_; }

 private:
  // The unsent index entries of one origin.
  struct Lane {
    std::unique_ptr<Cursor> cursor;
    IndexKey head;
  };
  // An index entry that was read ahead of its turn.
  struct Entry {
    IndexKey index;
    bool is_wanted;
    std::optional<absl::StatusOr<std::optional<std::string>>> record;  // Unset: not read yet.
  };

  absl::Status OpenLanes();
  absl::Status OpenLane(const Origin& origin);
  // Reads the lane's next entry, and removes the lane if there is none.
  absl::Status Advance(size_t lane);
  // Returns the lane with the lowest (counter, origin, key).
  size_t Lowest() const;
  bool Wants(const IndexKey& index) const;
  // Fills ahead_ with up to `count` entries, and reads about bytes_max of their versions.
  void LookAhead(size_t count, uint64_t bytes_max);
  absl::Status Take(Entry* entry, Chunk* chunk);

  std::unique_ptr<StoreReader> snapshot_;
  VersionVector from_;
  VersionVector to_;
  CatchUpOptions options_;
  bool opened_ = false;
  std::vector<Lane> lanes_;
  std::deque<Entry> ahead_;    // The entries before those of lanes_.
  absl::Status index_status_;  // The result of reading the index behind ahead_.
  size_t expected_ = 0;        // The probable number of entries in a chunk: as many as in the previous one.
};

// Returns the version vector that the receiver of a catch-up towards `to` has reached after `progress`.
VersionVector Reached(const VersionVector& to, uint64_t progress);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_CATCH_UP_H_
