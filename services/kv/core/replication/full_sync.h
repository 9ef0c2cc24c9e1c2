// Iterates over all versions of a snapshot, or over those in some buckets of its content hash, in key order
// and in chunks. Used for full Syncs, repairs and scrubs.
//
// Each chunk covers a range of keys completely, and the ranges of consecutive chunks are adjacent. So the
// receiver knows after each chunk up to which key it has all data, and an interrupted full Sync can continue
// from there on a newer snapshot (docs/internals/protocol.md, "Full Sync").
//
// Not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_FULL_SYNC_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_FULL_SYNC_H_

#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/value/content_hash.h"
#include "services/kv/core/value/version.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

class FullSync {
 public:
  // The maximum number of keys that one chunk visits. In a repair, possibly only a few of these keys are in
  // the selected buckets.
  static constexpr size_t kKeysMax = 10000;
  static constexpr uint64_t kAllBuckets = UINT64_MAX;

  struct Chunk {
    KeyRange range;
    std::vector<KeyedVersion> entries;  // Of the requested buckets, tombstones included.
    uint64_t bytes = 0;                 // The sum of ApproximateBytes over the entries.
    bool last = false;
  };

  // Begins at the key `start`. Bit i of `buckets` selects bucket i.
  FullSync(std::unique_ptr<StoreReader> snapshot, std::string start, uint64_t buckets);

  // Returns the next chunk of about bytes_max. Do not call it after the last chunk.
  absl::StatusOr<Chunk> Next(uint64_t bytes_max);

  // Compares the versions read with the expected content hash; call it after the last chunk. Fails with
  // DATA_LOSS (CONTENT_DAMAGED) if they differ, which reveals corruption that the storage's checksums have
  // missed.
  absl::Status Verify(const ContentHash& expected) const;

 private:
  const std::unique_ptr<StoreReader> snapshot_;
  VersionReader versions_;
  const uint64_t buckets_;
  std::string position_;
  std::unique_ptr<Cursor> cursor_;  // Destroyed before the snapshot.
  ContentHash found_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_FULL_SYNC_H_
