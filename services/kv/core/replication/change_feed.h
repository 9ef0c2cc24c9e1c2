// Produces the changes that a watch reports to its client.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_CHANGE_FEED_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_CHANGE_FEED_H_

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/replication/catch_up.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/replication/watch_position.h"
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
// previous round (`reached`) to the node's current WatchedData::writes.
//
// Events are not buffered. A version that is overwritten before the feed reads it is skipped, and a version
// that `writes` does not cover yet waits for a later round. So each version is reported at most once.
// `reached` rises with each chunk, and covers everything that the watcher has received, including what it
// received earlier from feeds on other nodes. A feed on any node that has caught up with `reached` can resume
// from there.
//
// Between rounds, a feed holds no resources of the store. A round can be suspended at any time, so a slow
// reader does not keep a snapshot alive.
//
// Pure; not thread-safe.
class ChangeFeed {
 public:
  // `from`: the result of StartWatch, or the position of an earlier feed on this node.
  ChangeFeed(WatchScope scope, WatchPosition from, ChangeFeedOptions options = {})
      : scope_(std::move(scope)), options_(std::move(options)), position_(std::move(from)) {}

  ChangeFeed(const ChangeFeed&) = delete;
  ChangeFeed& operator=(const ChangeFeed&) = delete;

  // Whether there is anything left to report, given the node's current data.
  bool IsBehind(const WatchedData& data) const { return !data.writes.IsCoveredBy(reached()); }
  bool IsInRound() const { return scan_ != nullptr && scan_->HasSnapshot(); }
  const WatchPosition& position() const { return position_; }
  const VersionVector& reached() const { return position_.reached; }
  // As ConsistentUnixMs. `data`: the node's current data.
  std::optional<uint64_t> ConsistentAt(const WatchedData& data) const;

  // Begins a round, or continues a suspended one towards its original end. `data` describes the snapshot.
  // Errors: as for WatchPosition::CheckGcWatermark. REQUIRES: !IsInRound().
  absl::Status Begin(std::unique_ptr<StoreReader> snapshot, const WatchedData& data);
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
  WatchPosition position_;
  std::optional<WatchedData> newest_read_;  // Of the latest Begin.
  std::unique_ptr<CatchUp> scan_;
};

// If the versions that a watcher has received form a state that the store has really had, returns the
// wall-clock time of that state. `newest_read` describes the newest snapshot that the watcher's feed has
// read, and `current` the node's current data.
//
// Suppose that a batch has set two keys, and a later write has overwritten one of them. The feed then skips
// that half of the batch, so the watcher's copy is inconsistent until the later write is reported. The copy
// is therefore consistent only once the feed has reported everything in its newest snapshot.
//
// Reads hide a value as soon as it expires, but its tombstone follows later, and not atomically with those of
// other keys. So the state consists only of the values that have not expired at the returned time.
std::optional<uint64_t> ConsistentUnixMs(const VersionVector& reached,
                                         const std::optional<WatchedData>& newest_read,
                                         const WatchedData& current);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_CHANGE_FEED_H_
