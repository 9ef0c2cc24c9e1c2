// A node's Lamport clock, and the limit on how far clients may move it.
//
// Every event ticks the counter. Receiving a message first raises the counter to at least the sender's (L.
// Lamport, "Time, Clocks, and the Ordering of Events in a Distributed System", CACM 21(7), 1978).
//
// No counter leaves the process before a limit above it is durable, and a restart continues from that limit,
// so no counter is issued twice (CommitPipeline explains one exception). The counters up to the limit are the
// clock's *reservation*. The clock itself does no I/O: its *owner*, the component that writes to the store,
// makes the limit durable. For example, Replicator puts the limit into its write batches.
//
// Counters only grow, so a forged counter does lasting damage: a cluster that has adopted it can never go
// back. A node therefore lets only members that it has contacted itself raise its clock without limit. A
// JumpBudget limits all other senders. Honest clients never exhaust the budget, because they only send
// counters that a node has issued.
//
// Thread-safe and lock-free.
#ifndef LAMPPOST_SERVICES_CLOCK_CLOCK_H_
#define LAMPPOST_SERVICES_CLOCK_CLOCK_H_

#include <algorithm>
#include <atomic>
#include <cstdint>
#include <optional>
#include <string>
#include <utility>

#include "absl/strings/str_cat.h"

namespace lamppost {

// Whether the counter looks like that of a hybrid clock: microseconds since 1970, from September 2020 on. A
// purely logical clock never counts that far.
inline bool IsHybridCounter(uint64_t counter) {
  return counter >= 1'600'000'000'000'000 && counter < uint64_t{1} << 53;
}

class LamportClock {
 public:
  // Size of a large reservation. It lasts 5 s at 200,000 events a second, and 1 s in a hybrid clock.
  static constexpr uint64_t kBlock = uint64_t{1} << 20;
  // The part of a reservation that only the owner may use, so that calls which arrive during a long commit
  // cannot use up all reserved counters.
  static constexpr uint64_t kHeadroom = kBlock / 4;
  // The clock rejects remote counters above this value. The 2^48 counters above it last for years of local
  // events.
  static constexpr uint64_t kCounterMax = UINT64_MAX - (uint64_t{1} << 48);
  // No clock can reach this counter, so a stored limit above it is corrupt.
  static constexpr uint64_t kLimitMax = UINT64_MAX - (uint64_t{1} << 32);

  enum class Observed {
    kOk,
    kBeyondMax,         // The counter is above kCounterMax. Nothing has changed.
    kNeedsReservation,  // Reserve well beyond the remote counter and call again.
  };

  // `start` must be at least as great as the counter of every earlier event of this node. Tick returns
  // nothing before the first Reserve.
  explicit LamportClock(uint64_t start, uint64_t headroom = kHeadroom)
      : headroom_(headroom), now_(start), limit_(start) {}
  LamportClock(const LamportClock&) = delete;
  LamportClock& operator=(const LamportClock&) = delete;

  // Returns the counter of a new event, or nothing if only the owner's headroom is left.
  std::optional<uint64_t> Tick() { return TickBelow(headroom_); }
  // Returns a counter without ticking, for a message that is not an event: the current counter, capped at the
  // durable limit.
  uint64_t Read() const { return std::min(now(), limit()); }
  // Returns a counter for a response that cannot wait for a reservation: ticks if possible, and otherwise
  // returns Read().
  uint64_t Stamp() { return Tick().value_or(Read()); }
  // As Tick, but may use the whole reservation. Only for the clock's owner.
  std::optional<uint64_t> OwnerTick() { return TickBelow(0); }
  // Returns the counter of a new event, at least `least`, even beyond the limit. Only for the owner, which
  // must make a limit above the counter durable before the event leaves the process.
  uint64_t TickUnreserved(uint64_t least);

  // Receives a message as an event: the counter becomes max(current counter, remote) + 1. On kOk, stores the
  // previous counter in `*local`, unless `local` is null.
  Observed Observe(uint64_t remote, uint64_t* local = nullptr);
  // Receives a message that is not an event, such as a heartbeat: the counter becomes max(current counter,
  // remote), even beyond the limit. The owner's next reservation then covers it. Returns false if `remote` is
  // above kCounterMax.
  bool Follow(uint64_t remote);

  // Allows counters up to and including `limit`. Call it once the limit is durable. A limit below the current
  // one has no effect.
  void Reserve(uint64_t limit);
  // Lowers the limit so that at most `kept` reserved counters remain. Returns the lowest limit that the owner
  // may store.
  uint64_t Release(uint64_t kept);

  // The last counter that was issued.
  uint64_t now() const { return now_.load(std::memory_order_acquire); }
  uint64_t limit() const { return limit_.load(std::memory_order_acquire); }
  // True if less than half of kBlock is left of the reservation.
  bool RunsLow() const { return now() + kBlock / 2 > limit(); }

 private:
  std::optional<uint64_t> TickBelow(uint64_t headroom);

  const uint64_t headroom_;
  std::atomic<uint64_t> now_;
  std::atomic<uint64_t> limit_;
};

// Limits how far senders outside the cluster can move a clock in total.
//
// A token bucket of counters (the generic cell rate algorithm, ITU-T I.371) that starts full. One message can
// take at most half of what is left, so a hostile client cannot empty the bucket at once. The refill rate
// exceeds the event rate of any cluster.
//
// Jumps of up to kFree are not charged, so an attack never locks out ordinary clients: after a restart, two
// nodes can be several kBlock apart. A client would have to send such small jumps for years to use up the
// counters. A hybrid counter is not charged up to the wall clock, because any member may have issued it.
class JumpBudget {
 public:
  static constexpr uint64_t kBurst = uint64_t{1} << 40;
  static constexpr uint64_t kRefillPerMs = uint64_t{1} << 18;
  static constexpr uint64_t kFree = 2 * LamportClock::kBlock;

  // Returns whether a message with counter `remote` may move a clock that is at `local`, and charges the
  // difference to the budget. now_ms: milliseconds of a monotonic clock with any zero. unix_us: the wall
  // clock in microseconds since 1970.
  bool Allows(uint64_t remote, uint64_t local, uint64_t now_ms, uint64_t unix_us);

 private:
  // The bucket is full again when now_ms * kRefillPerMs reaches this value.
  std::atomic<uint64_t> full_at_{0};
};

// The issuer of timestamps: a node in one of its incarnations. A node that has lost its disk continues in a
// new incarnation, so it can never issue a timestamp a second time.
//
// The high 32 bits of `incarnation` count the node's incarnations (the incarnation number), the low 32 bits
// are random. 0 means unknown or not yet decided.
struct Origin {
  // The highest incarnation number that a node can reach.
  static constexpr uint32_t kIncarnationNumberMax = uint32_t{1} << 31;

  std::string node_id;
  uint64_t incarnation = 0;

  uint32_t incarnation_number() const { return static_cast<uint32_t>(incarnation >> 32); }
  bool IsSet() const { return !node_id.empty() && incarnation != 0; }

  friend bool operator==(const Origin& a, const Origin& b) {
    return a.incarnation == b.incarnation && a.node_id == b.node_id;
  }
  friend bool operator!=(const Origin& a, const Origin& b) { return !(a == b); }
  friend bool operator<(const Origin& a, const Origin& b) {
    const int by_name = a.node_id.compare(b.node_id);
    return by_name != 0 ? by_name < 0 : a.incarnation < b.incarnation;
  }
  template <typename H>
  friend H AbslHashValue(H hash, const Origin& origin) {
    return H::combine(std::move(hash), origin.node_id, origin.incarnation);
  }
};

// The Lamport timestamp of an event. If event a happened before event b, then a has the smaller timestamp.
//
// Timestamps are compared by counter, then node id (bytewise), then incarnation. This is a strict total
// order, and no two events of a cluster share a timestamp.
struct Timestamp {
  uint64_t counter = 0;
  Origin origin;

  friend bool operator==(const Timestamp& a, const Timestamp& b) {
    return a.counter == b.counter && a.origin == b.origin;
  }
  friend bool operator!=(const Timestamp& a, const Timestamp& b) { return !(a == b); }
  friend bool operator<(const Timestamp& a, const Timestamp& b) {
    return a.counter != b.counter ? a.counter < b.counter : a.origin < b.origin;
  }
  friend bool operator>(const Timestamp& a, const Timestamp& b) { return b < a; }
  friend bool operator<=(const Timestamp& a, const Timestamp& b) { return !(b < a); }
  friend bool operator>=(const Timestamp& a, const Timestamp& b) { return !(a < b); }
};

// "A.2": the second incarnation of node A. For people; omits the random half of the incarnation.
inline std::string ToString(const Origin& origin) {
  return absl::StrCat(origin.node_id.empty() ? "?" : origin.node_id, ".", origin.incarnation_number());
}

// "17@A.2": counter 17, issued by the second incarnation of node A.
inline std::string ToString(const Timestamp& timestamp) {
  return absl::StrCat(timestamp.counter, "@", ToString(timestamp.origin));
}

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_CLOCK_CLOCK_H_
