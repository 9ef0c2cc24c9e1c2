// Produces the changes that a watch reports to its client.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_CHANGE_FEED_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_CHANGE_FEED_H_

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/replication/catch_up.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/value/version.h"
#include "services/kv/core/value/version_vector.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

// The keys that a watch covers. Internal keys are never included, except for entries of the conflict ledger.
struct WatchScope {
  enum class Subject { kKeys, kConflicts };

  std::string prefix;              // Empty: all keys.
  std::optional<std::string> key;  // Only this key; the prefix is then empty.
  Subject subject = Subject::kKeys;
  // For kConflicts: ConflictKeyEnd of the one client key whose conflicts are watched. Empty: all conflicts.
  std::string conflict_key_end;

  bool Includes(absl::string_view candidate) const;
  // Returns a range that contains all included keys.
  KeyRange Keys() const;
};

struct ChangeFeedOptions {
  uint64_t bytes_max = 64u << 10;       // Approximate size of a chunk.
  size_t events_max = 500;              // Approximate number of events in a chunk.
  size_t search_bytes_max = 16u << 20;  // As in CatchUpOptions.
  size_t visits_max = 10000;            // Approximate number of keys visited for a chunk.
  CatchUpOptions::Complete complete = {};
};

// Produces the events of one watch. The feed works in rounds: each round is a CatchUp from the end of the
// previous round (`reached`) to the node's current version vector.
//
// Events are not buffered. A version that is overwritten before the feed reads it is skipped, and a version
// that the node's version vector does not cover yet waits for a later round. So each version is reported at
// most once. `reached` rises with each chunk, and covers everything that the watcher has received, including
// what it received earlier from feeds on other nodes. A feed on any node that has caught up with `reached`
// can resume from there.
//
// Between rounds, a feed holds no resources of the store. A round can be suspended at any time, so a slow
// reader does not keep a snapshot alive.
//
// Pure; not thread-safe.
class ChangeFeed {
 public:
  // `from` is the version vector that the watcher has already reached. If it is empty, the watch starts from
  // the beginning, so tombstones that were collected up to `gc_watermark` do not matter to the watch. But if
  // the node's `version_vector` does not cover `gc_watermark`, the node is receiving a full Sync and may
  // still hold deleted keys, so CheckGcWatermark fails.
  ChangeFeed(WatchScope scope, VersionVector from, const VersionVector& version_vector,
             const VersionVector& gc_watermark, ChangeFeedOptions options = {});

  ChangeFeed(const ChangeFeed&) = delete;
  ChangeFeed& operator=(const ChangeFeed&) = delete;

  // Whether there is anything left to report, given the node's current version vector.
  bool IsBehind(const VersionVector& version_vector) const { return !version_vector.IsCoveredBy(reached_); }
  bool IsInRound() const { return scan_ != nullptr && scan_->HasSnapshot(); }
  const VersionVector& reached() const { return reached_; }
  // Whether the versions reported so far form a state that the store has really had. `version_vector`: the
  // node's current one.
  //
  // Suppose that a batch has set two keys, and a later write has overwritten one of them. The feed then skips
  // that half of the batch, so the watcher's copy is inconsistent until the later write is reported. The copy
  // is therefore consistent only once the feed has reported everything in the newest snapshot that it has
  // read. The result is valid only if the store has no versions beyond its version vector, as on the primary
  // of a pair.
  bool IsConsistent(const VersionVector& version_vector) const {
    return !IsBehind(version_vector) || (newest_read_ && !IsBehind(*newest_read_));
  }

  // Fails with OUT_OF_RANGE (WATCH_TOO_OLD) if the tombstone of a deletion that the watcher has not seen has
  // been collected. Fails with UNAVAILABLE (FILLING) if the watch starts from the beginning while the node is
  // receiving a full Sync. `gc_watermark`: State::key_gc_watermark at the time of the snapshot or later.
  absl::Status CheckGcWatermark(const VersionVector& gc_watermark) const;

  // Begins a round, or continues a suspended one towards its original `to`. `to`: the version vector of the
  // snapshot. gc_watermark: as above. REQUIRES: !IsInRound().
  absl::Status Begin(std::unique_ptr<StoreReader> snapshot, const VersionVector& to,
                     const VersionVector& gc_watermark);
  // Returns the next versions in ascending order of their counters, possibly none. The round ends with its
  // last chunk or with an error (DATA_LOSS). REQUIRES: IsInRound().
  absl::StatusOr<std::vector<KeyedVersion>> Next();
  // Suspends the round: releases the snapshot, but keeps the keys that the round has found.
  void Suspend();
  // Cancels the round, including the keys that it has found. The next round begins at `reached`.
  void Abandon() { scan_ = nullptr; }

  // The memory that the found keys use, and the limit on that memory for later calls of Next.
  size_t search_bytes() const { return scan_ ? scan_->search_bytes() : 0; }
  void set_search_bytes_max(size_t bytes) { options_.search_bytes_max = bytes; }

 private:
  const WatchScope scope_;
  ChangeFeedOptions options_;
  VersionVector reached_;
  std::optional<VersionVector> newest_read_;  // The `to` of the latest Begin.
  VersionVector collected_before_;
  bool is_filling_ = false;
  std::unique_ptr<CatchUp> scan_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_CHANGE_FEED_H_
