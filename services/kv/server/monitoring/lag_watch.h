// Measures how far peers and causal stability are behind this node, for its status and its metrics.
#ifndef LAMPPOST_SERVICES_KV_SERVER_MONITORING_LAG_WATCH_H_
#define LAMPPOST_SERVICES_KV_SERVER_MONITORING_LAG_WATCH_H_

#include <cstddef>
#include <cstdint>
#include <deque>
#include <optional>
#include <utility>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/status/statusor.h"
#include "absl/synchronization/mutex.h"
#include "services/kv/core/replication/replicator_view.h"
#include "services/kv/core/value/version_vector.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

// Measures how long a follower has been behind a rising position, such as this node's version vector.
//
// Versions have no wall-clock times. So this class remembers earlier positions with their times, the marks.
// The lag is the time since the latest mark that the follower has reached. The marks are a sixteenth of the
// lag apart, which bounds both the error and their number.
//
// Times are milliseconds of a monotonic clock. Not thread-safe.
template <typename Position>
class LagClock {
 public:
  // Call it periodically. `goal`: the present position. has_reached(position): whether the follower has
  // reached it.
  template <typename HasReached>
  void Update(uint64_t now_ms, Position goal, HasReached has_reached) {
    if (marks_.empty() || has_reached(goal)) {
      caught_up_ms_ = now_ms;
      marks_.clear();
    }
    for (; !marks_.empty() && has_reached(marks_.front().position); marks_.pop_front())
      caught_up_ms_ = marks_.front().ms;
    now_ms_ = now_ms;
    if (marks_.empty() || now_ms - marks_.back().ms > lag_ms() / 16)
      marks_.push_back({std::move(goal), now_ms});
  }

  // As of the latest Update; 0 without a lag.
  uint64_t lag_ms() const { return now_ms_ - caught_up_ms_; }

 private:
  struct Mark {
    Position position;  // The goal at that time.
    uint64_t ms;
  };

  std::deque<Mark> marks_;     // The oldest first. Empty only before the first Update.
  uint64_t caught_up_ms_ = 0;  // The follower has reached the goal of that time.
  uint64_t now_ms_ = 0;
};

// Counts the keys with a write that `to` covers and `from` does not. Returns writes_max if there are more, or
// if the answer would need a long scan. Errors are the store's. REQUIRES: the store has what `to` covers.
absl::StatusOr<size_t> CountMissing(const Store& store, const VersionVector& from, const VersionVector& to,
                                    size_t writes_max);

struct PeerLag {
  std::optional<size_t> writes;  // At most LagWatch::kWritesMax. Unset: the peer has never answered.
  uint64_t ms = 0;               // Since the peer last had all writes of this node.
  uint64_t lead_ms = 0;          // Since this node last had all writes of the peer.
};

// Measures how far the peers are behind this node, in writes and in time, and how long stability has been
// behind the latest write. Thread-safe.
class LagWatch {
 public:
  static constexpr size_t kWritesMax = 10'000;

  // Records all version vectors. Driver thread only. More frequent calls give more precise times.
  void Update(const ReplicatorView& replicator, uint64_t now_ms);

  // Returns the lags of replicator.peers() in order, as of the latest Update. Reads the store, so do not call
  // it on the driver's thread.
  std::vector<PeerLag> PeerLags(const Store& store) const;
  // As PeerLags, without `writes` and without reading the store.
  std::vector<PeerLag> PeerLagTimes() const;
  // Returns how long some member has lacked a write of this node on stable storage.
  uint64_t StableLagMs() const;

 private:
  struct PeerMark {
    LagClock<VersionVector> clock;
    LagClock<VersionVector> lead;
    // Unset: the peer has never answered or is no longer a member.
    std::optional<VersionVector> version_vector;
  };

  mutable absl::Mutex mutex_;
  VersionVector last_writes_ ABSL_GUARDED_BY(mutex_);
  std::vector<PeerMark> peers_ ABSL_GUARDED_BY(mutex_);
  LagClock<uint64_t> stable_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_MONITORING_LAG_WATCH_H_
