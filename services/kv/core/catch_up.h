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

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <limits>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/common/check.h"
#include "services/kv/core/content_hash.h"
#include "services/kv/core/messages.h"
#include "services/kv/core/record.h"
#include "services/kv/core/version.h"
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

// Iterates over all versions of a snapshot, or over some buckets of its content hash, ordered by key and in
// chunks. For full Syncs, repairs and scrubs.
//
// Each chunk covers a range of keys completely, and the ranges of consecutive chunks are adjacent. So the
// receiver knows after each chunk up to which key it is complete, and an interrupted full Sync can continue
// from there on a newer snapshot (docs/protocol.md, "Full Sync").
//
// Not thread-safe.
class FullSync {
 public:
  // The number of keys that a chunk visits. A repair may send only a few of them.
  static constexpr size_t kKeysMax = 10000;
  static constexpr uint64_t kAllBuckets = UINT64_MAX;

  struct Chunk {
    KeyRange range;
    std::vector<KeyedVersion> entries;  // Of the requested buckets, tombstones included.
    uint64_t bytes = 0;                 // Keys and values.
    bool last = false;
  };

  // Begins at the key `start`. Bit i of `buckets` selects bucket i.
  FullSync(std::unique_ptr<StoreReader> snapshot, std::string start, uint64_t buckets);

  // Returns the next chunk of about bytes_max. Do not call it after the last chunk.
  absl::StatusOr<Chunk> Next(uint64_t bytes_max);

  // Call it after the last chunk. DATA_LOSS (CONTENT_DAMAGED): the versions do not have the expected content
  // hash, so they were damaged before the storage could notice.
  absl::Status Verify(const ContentHash& expected) const;

 private:
  const std::unique_ptr<StoreReader> snapshot_;
  const uint64_t buckets_;
  std::string position_;
  std::unique_ptr<Cursor> cursor_;  // Destroyed before the snapshot.
  ContentHash found_;
};

// Reads the chunks of a CatchUp or a FullSync, optionally one chunk ahead and on another thread.
//
// All chunks come from the scan's snapshot, so their content does not depend on when they are read. Not
// thread-safe, except for the functions that ReadNext returns.
template <typename Scan>
class ReadAhead {
 public:
  using Chunk = typename Scan::Chunk;

  explicit ReadAhead(std::unique_ptr<Scan> scan) : state_(std::make_shared<State>()) {
    state_->scan = std::move(scan);
  }
  ReadAhead(ReadAhead&&) = default;
  ReadAhead& operator=(ReadAhead&&) = default;

  // Returns the next chunk, and reads it if ReadNext was not called. REQUIRES: !IsReading().
  absl::StatusOr<Chunk> Next(uint64_t bytes_max) {
    LAMPPOST_CHECK(!IsReading(), "a scan belongs to one thread at a time");
    if (!state_->next) return state_->scan->Next(bytes_max);
    return *std::exchange(state_->next, std::nullopt);
  }

  // Returns a function that reads the next chunk, which must exist. Run the function once, on any thread. It
  // does nothing if this object no longer exists. REQUIRES: Next has returned the chunk of the previous call.
  std::function<void()> ReadNext(uint64_t bytes_max) {
    LAMPPOST_CHECK(!IsReading() && !state_->next, "a scan reads one chunk ahead at most");
    state_->is_reading.store(true, std::memory_order_relaxed);
    return [weak = std::weak_ptr<State>(state_), bytes_max] {
      const std::shared_ptr<State> state = weak.lock();
      if (state == nullptr) return;
      state->next = state->scan->Next(bytes_max);
      state->is_reading.store(false, std::memory_order_release);
    };
  }
  // Whether the function that ReadNext returned has not finished yet.
  bool IsReading() const { return state_->is_reading.load(std::memory_order_acquire); }

  // While IsReading, use only members that Scan::Next does not change.
  const Scan& scan() const { return *state_->scan; }

 private:
  struct State {
    std::unique_ptr<Scan> scan;
    std::optional<absl::StatusOr<Chunk>> next;
    std::atomic<bool> is_reading{false};
  };

  std::shared_ptr<State> state_;
};

// The keys of a watch. It never includes the store's own keys, except for entries of the conflict ledger.
struct WatchScope {
  enum class Subject { kKeys, kConflicts };

  std::string prefix;              // Empty: all keys.
  std::optional<std::string> key;  // Only this key; the prefix is then empty.
  Subject subject = Subject::kKeys;
  std::string conflict_key_end;  // For kConflicts: ConflictKeyEnd of a key, or empty for all keys.

  bool Includes(absl::string_view candidate) const;
};

struct ChangeFeedOptions {
  uint64_t bytes_max = 64u << 10;  // Approximate size of a chunk.
  size_t events_max = 500;         // Approximate number of events in a chunk.
  size_t visits_max = 10000;       // Approximate number of index entries visited for a chunk.
};

// Produces the events of one watch. It works in rounds: each round scans the index of live versions from
// where the previous one ended (`reached`) to the node's present version vector.
//
// There is no buffer. A version that is replaced before its turn is skipped, and a version that the version
// vector does not cover yet waits for a later round, so each version is reported at most once. `reached`
// rises with each chunk and covers everything that has been reported, also by a previous node. A feed on any
// node that has caught up with `reached` can continue from it.
//
// Between rounds, a feed holds no resources of the store. A round can be abandoned at any time, and the next
// round continues from `reached`, so a slow reader does not keep a snapshot alive.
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
  bool IsInRound() const { return scan_ != nullptr; }
  const VersionVector& reached() const { return reached_; }

  // OUT_OF_RANGE (WATCH_TOO_OLD) if a deletion that the watcher has not seen has been collected. UNAVAILABLE
  // (REFILLING) if the watch starts from the beginning while the node is behind its own GC watermark.
  // gc_watermark: State::gc_watermark as of the snapshot or later.
  absl::Status CheckGcWatermark(const VersionVector& gc_watermark) const;

  // Begins a round; call it only between rounds. The snapshot must hold at least what `to` covers.
  // gc_watermark: as above.
  absl::Status Begin(std::unique_ptr<StoreReader> snapshot, const VersionVector& to,
                     const VersionVector& gc_watermark);
  // Returns the next versions in ascending order of their counters, possibly none. The round ends with its
  // last chunk or with an error (DATA_LOSS). REQUIRES: IsInRound().
  absl::StatusOr<std::vector<KeyedVersion>> Next();
  void Abandon() { scan_ = nullptr; }

 private:
  const WatchScope scope_;
  const ChangeFeedOptions options_;
  VersionVector reached_;
  VersionVector collected_before_;
  bool is_filling_ = false;
  std::unique_ptr<CatchUp> scan_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_CATCH_UP_H_
