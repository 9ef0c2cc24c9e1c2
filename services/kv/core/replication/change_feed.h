// The changes that a watch reports.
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

// The keys of a watch. It never includes the store's own keys, except for entries of the conflict ledger.
struct WatchScope {
  enum class Subject { kKeys, kConflicts };

  std::string prefix;              // Empty: all keys.
  std::optional<std::string> key;  // Only this key; the prefix is then empty.
  Subject subject = Subject::kKeys;
  std::string conflict_key_end;  // For kConflicts: ConflictKeyEnd of a key, or empty for all keys.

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

// Produces the events of one watch. It works in rounds: each round is a CatchUp from where the previous one
// ended (`reached`) to the node's present version vector.
//
// There is no buffer. A version that is replaced before its turn is skipped, and a version that the version
// vector does not cover yet waits for a later round, so each version is reported at most once. `reached`
// rises with each chunk and covers everything that has been reported, also by a previous node. A feed on any
// node that has caught up with `reached` can continue from it.
//
// Between rounds, a feed holds no resources of the store. A round can be suspended at any time, so a slow
// reader does not keep a snapshot alive.
//
// Pure; not thread-safe.
class ChangeFeed {
 public:
  // from: the version vector that the watcher has already reached. If it is empty, the watch starts from the
  // beginning, and tombstones collected up to `gc_watermark` do not concern it, as far as the node's version
  // vector covers them. Beyond that, a node that is receiving a full Sync may still hold deleted keys.
  ChangeFeed(WatchScope scope, VersionVector from, const VersionVector& version_vector,
             const VersionVector& gc_watermark, ChangeFeedOptions options = {});

  ChangeFeed(const ChangeFeed&) = delete;
  ChangeFeed& operator=(const ChangeFeed&) = delete;

  // Whether there is anything to report if this is the node's version vector.
  bool IsBehind(const VersionVector& version_vector) const { return !version_vector.IsCoveredBy(reached_); }
  bool IsInRound() const { return scan_ != nullptr && scan_->HasSnapshot(); }
  const VersionVector& reached() const { return reached_; }
  // Whether the reported versions add up to a state that the store has had. version_vector: as for IsBehind.
  //
  // Suppose that a batch has set two keys, and a later write has replaced one of them. The feed then skips a
  // half of the batch, and the copy is wrong until the later write arrives. So the copy is right only once
  // the feed has reported everything in the newest snapshot that it has read. That requires a store without
  // versions beyond its version vector, such as that of a pair's primary.
  bool IsConsistent(const VersionVector& version_vector) const {
    return !IsBehind(version_vector) || (newest_read_ && !IsBehind(*newest_read_));
  }

  // OUT_OF_RANGE (WATCH_TOO_OLD) if a deletion that the watcher has not seen has been collected. UNAVAILABLE
  // (FILLING) if the watch starts from the beginning while the node is behind its own GC watermark.
  // gc_watermark: State::key_gc_watermark as of the snapshot or later.
  absl::Status CheckGcWatermark(const VersionVector& gc_watermark) const;

  // Begins a round, or continues a suspended one towards its original `to`. `to`: the version vector of the
  // snapshot. gc_watermark: as above. REQUIRES: !IsInRound().
  absl::Status Begin(std::unique_ptr<StoreReader> snapshot, const VersionVector& to,
                     const VersionVector& gc_watermark);
  // Returns the next versions in ascending order of their counters, possibly none. The round ends with its
  // last chunk or with an error (DATA_LOSS). REQUIRES: IsInRound().
  absl::StatusOr<std::vector<KeyedVersion>> Next();
  // Releases the snapshot, but keeps the keys that the round has found.
  void Suspend();
  // Also forgets those keys. The next round begins at `reached`.
  void Abandon() { scan_ = nullptr; }

  // The memory of the found keys, and its limit for the next calls.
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
