// Reads the versions that a peer or a watch is missing from a snapshot, in chunks. ChangeSearch finds their
// keys.
//
// Entries come in ascending order of their counters, regardless of their origin, and entries with the same
// counter are in the same chunk. So no chunk splits an atomic batch, and after each chunk one counter
// (`progress`) says how far the receiver has got. An interrupted catch-up can resume from that counter on a
// newer snapshot: a version that is current in the newer snapshot and not above `progress` was also current
// in the older one, so it has already been sent.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_CATCH_UP_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_CATCH_UP_H_

#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <limits>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/container/flat_hash_map.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "services/kv/core/store/change_search.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/value/version.h"
#include "services/kv/core/value/version_vector.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

// Restricts a catch-up and limits its chunks.
struct CatchUpOptions : ChangeFilter {
  // A chunk ends after this many entries, or after visiting about this many keys, but never between entries
  // with the same counter.
  size_t entries_max = std::numeric_limits<size_t>::max();
  size_t visits_max = 10000;
  // The memory limit for keys that have been found but not read yet.
  size_t search_bytes_max = size_t{32} << 20;
  // An optional callback that may change each entry before its size is added to the chunk. `chunk_bytes` is
  // the size of the chunk so far.
  using Complete = std::function<absl::Status(const StoreReader&, uint64_t chunk_bytes, KeyedVersion*)>;
  Complete complete;
};

class CatchUp {
 public:
  // A chunk may be empty even if it is not the last one, because the search for keys can take several calls
  // of Next.
  struct Chunk {
    // The version vector that the receiver has reached if it got all earlier chunks with entries.
    VersionVector from;
    std::vector<KeyedVersion> entries;
    uint64_t bytes = 0;     // The sum of ApproximateBytes over the entries.
    uint64_t progress = 0;  // Everything up to this counter has been sent.
    VersionVector visited;  // For each origin in the chunk, the last write that was visited.
    bool last = false;
  };

  // Reads the versions that `from` does not cover. `to` is the version vector of the snapshot.
  CatchUp(std::unique_ptr<StoreReader> snapshot, VersionVector from, VersionVector to,
          CatchUpOptions options = {});

  // Returns the next chunk of about bytes_max, or more if a single event is larger. Fails with DATA_LOSS if
  // the store is corrupt. Do not call it after the last chunk, after an error, or without a snapshot.
  absl::StatusOr<Chunk> Next(uint64_t bytes_max, OnProgress on_progress = IgnoreProgress);

  // Releases the snapshot, and continues with `snapshot`, which may be null. Allowed only if the options have
  // Uncovered::kLeftOut.
  void ReplaceSnapshot(std::unique_ptr<StoreReader> snapshot);
  bool HasSnapshot() const { return snapshot_ != nullptr; }

  size_t search_bytes() const { return search_.bytes(); }
  void set_search_bytes_max(size_t bytes) { search_bytes_max_ = bytes; }
  const VersionVector& to() const { return search_.to(); }

 private:
  // Reads the records of the next changes in one batch, which is faster.
  void Prefetch(uint64_t bytes_max);
  bool IsKnownReplaced(const ChangeSearch::Change& change) const;
  // Adds the version that `change` names to the chunk. If a later version has replaced it, adds the size of
  // that later version to `*skipped_bytes` instead.
  absl::Status Take(const ChangeSearch::Change& change, Chunk* chunk, uint64_t* skipped_bytes);

  const size_t entries_max_;
  const size_t visits_max_;
  size_t search_bytes_max_;
  const CatchUpOptions::Complete complete_;
  std::unique_ptr<StoreReader> snapshot_;
  std::optional<VersionReader> versions_;  // Of snapshot_.
  VersionVector from_;
  ChangeSearch search_;
  // The prefetched result of Get for each of the next changes of search_. Outer optional unset: not read yet.
  std::deque<std::optional<std::optional<std::string>>> prefetched_;
  // The current counters of some keys that have been overwritten, so that such a key is not read again for
  // each of its earlier writes.
  absl::flat_hash_map<std::string, uint64_t> replaced_;
};

// Returns the version vector that the receiver of a catch-up towards `to` has reached after `progress`.
VersionVector Reached(const VersionVector& to, uint64_t progress);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_CATCH_UP_H_
