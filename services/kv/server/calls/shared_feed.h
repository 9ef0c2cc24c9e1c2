// One scan of new writes for all watches that are up to date, so that a write costs only the watches that it
// concerns.
#ifndef LAMPPOST_SERVICES_KV_SERVER_CALLS_SHARED_FEED_H_
#define LAMPPOST_SERVICES_KV_SERVER_CALLS_SHARED_FEED_H_

#include <cstddef>
#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/container/flat_hash_map.h"
#include "absl/functional/function_ref.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/replication/catch_up.h"
#include "services/kv/core/replication/change_feed.h"
#include "services/kv/core/value/version.h"
#include "services/kv/core/value/version_vector.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

// Lets a chunk of a watch show a collection, as CompleteHeader does. One small event can change thousands of
// large maps, so a chunk gets no further fields once it is as large as the largest ordinary request.
absl::Status CompleteWatched(const StoreReader& snapshot, uint64_t chunk_bytes, bool wants_values,
                             KeyedVersion* entry);

// Works in rounds like a ChangeFeed, and gives each watcher the events that its own ChangeFeed would
// produce. There is no buffer: a watcher that cannot take its events leaves, and continues with a
// ChangeFeed.
//
// Pure; not thread-safe.
class SharedFeed {
 public:
  using WatcherId = uint64_t;

  // The events of one watcher in one chunk.
  struct Events {
    std::vector<const KeyedVersion*> versions;  // Never empty. Valid until the next call of Next.
    VersionVector before;                       // What the watcher had reached without them.
  };

  explicit SharedFeed(const ChangeFeedOptions& options) : options_(options) {}
  SharedFeed(const SharedFeed&) = delete;
  SharedFeed& operator=(const SharedFeed&) = delete;

  bool IsInRound() const { return scan_ != nullptr; }
  // Whether there is anything to scan, given the node's current data.
  bool IsBehind(const WatchedData& data) const { return !data.writes.IsCoveredBy(reached_); }
  // As ChangeFeed::ConsistentAt, for all watchers. They join only at the beginning of a round, so all of them
  // have read the same snapshot.
  std::optional<uint64_t> ConsistentAt(const WatchedData& data) const {
    return ConsistentUnixMs(reached_, newest_read_, data);
  }
  // Whether a watch that has reached this vector can follow the next round.
  bool Admits(const VersionVector& reached) const;

  // REQUIRES: Admits(reached), and no round is in progress.
  void Join(WatcherId id, WatchScope scope, VersionVector reached, bool wants_values = true);
  // REQUIRES for both: the watcher has joined.
  void Leave(WatcherId id);
  VersionVector ReachedBy(WatcherId id) const;
  // Continues from this vector without a scan. Ends the round. REQUIRES: no watchers.
  void Reset(VersionVector reached);

  // As ChangeFeed::Begin. Without watchers, the round ends at once. Returns false if the feed has missed
  // collected tombstones. After that, and after an error of Next, all watchers must leave before a Reset.
  bool Begin(std::unique_ptr<StoreReader> snapshot, const WatchedData& data);
  // Scans the next chunk. Returns the events of the watchers that it concerns. Errors: DATA_LOSS.
  absl::StatusOr<absl::flat_hash_map<WatcherId, Events>> Next();

 private:
  struct Watcher {
    WatchScope scope;
    VersionVector joined_at;  // The watcher has reached this vector and reached_.
    bool wants_values = true;
  };
  using Index = absl::flat_hash_map<std::string, std::vector<WatcherId>>;

  // Calls `visit` for the watchers whose scopes include the key.
  void ForEachWatcher(absl::string_view key, absl::FunctionRef<void(WatcherId)> visit) const;

  const ChangeFeedOptions options_;
  absl::flat_hash_map<WatcherId, Watcher> watchers_;
  Index by_key_;
  Index by_prefix_;
  std::map<size_t, size_t> prefix_lengths_;  // The number of watchers in by_prefix_ for each length.
  VersionVector reached_;
  std::optional<WatchedData> newest_read_;  // Of the latest Begin.
  std::unique_ptr<CatchUp> scan_;
  std::vector<KeyedVersion> entries_;  // Of the latest chunk. All watchers share them.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_CALLS_SHARED_FEED_H_
