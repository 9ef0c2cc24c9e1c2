// Decides when a node sends a heartbeat, and builds that heartbeat. failover.h defines the terms.
//
// A heartbeat is due at regular intervals, and whenever the node's ElectionState has changed. Its echo proves
// to the peer that the state in the same heartbeat still holds. An in-sync replica grants a lease with that
// echo. So this class also keeps track of the node's pauses, after which the state may be outdated, and of
// the latest lease that the node has granted.
//
// Pure; not thread-safe. Times are those of the monotonic clock, unless a comment says otherwise.
#ifndef LAMPPOST_SERVICES_KV_CORE_FAILOVER_HEARTBEAT_SENDER_H_
#define LAMPPOST_SERVICES_KV_CORE_FAILOVER_HEARTBEAT_SENDER_H_

#include <cstdint>
#include <optional>

#include "services/kv/core/failover/failure_detector.h"
#include "services/kv/core/failover/heartbeat.h"
#include "services/kv/core/failover/options.h"
#include "services/kv/core/replication/replicator_view.h"

namespace lamppost::kv {

class HeartbeatSender {
 public:
  // `state` is the node's current state. All arguments must outlive this object.
  HeartbeatSender(const FailoverOptions* options, const ReplicatorView* replicator,
                  const FailureDetector* detector, const ElectionState* state)
      : options_(*options), replicator_(*replicator), detector_(*detector), state_(*state) {}

  // Reports the start of a Failover::Step.
  void NoteStep(uint64_t now_ms) { stepped_ms_ = alive_ms_ = now_ms; }
  // Makes a heartbeat due for the next Take.
  void Request() { is_requested_ = true; }
  // Reports that the node's previous process may have granted a lease just before this process started.
  void InheritLease() { lease_given_ms_ = 0; }

  // Returns the heartbeat that is due after a Step, if any. REQUIRES: the state is on stable storage.
  std::optional<OutgoingHeartbeat> Take(const VersionVector& accepted_parts);
  // Returns the heartbeat that is due during a long group, if any. It repeats the state of the latest Take.
  std::optional<OutgoingHeartbeat> Repeat(uint64_t now_ms);
  // How long after the latest Step or Repeat the next heartbeat is due.
  uint64_t NextTimeoutMs() const;

  bool is_requested() const { return is_requested_; }
  // For how long the node has shown no sign of life, and whether its peer may have declared it dead by now.
  uint64_t PauseMs(uint64_t now_ms) const { return now_ms - alive_ms_; }
  bool HasPaused(uint64_t now_ms) const { return now_ms >= alive_ms_ + options_.long_pause_ms(); }
  // Whether the state of the latest Take is known to hold: it is unchanged, and the node has not paused.
  bool IsCurrent(uint64_t now_ms) const { return state_ == sent_state_ && !HasPaused(now_ms); }
  // The running time (failure_detector.h) at which the node received the latest heartbeat for which it has
  // granted a lease. Unset: it has granted none.
  const std::optional<uint64_t>& lease_given_ms() const { return lease_given_ms_; }

 private:
  void AddEcho(Heartbeat* heartbeat);

  const FailoverOptions& options_;
  const ReplicatorView& replicator_;
  const FailureDetector& detector_;
  const ElectionState& state_;

  uint64_t stepped_ms_ = 0;
  uint64_t repeated_ms_ = 0;
  // The time of the latest Step, or of a later Repeat that did not follow a long pause.
  uint64_t alive_ms_ = 0;
  // The latest heartbeat sent. sent_state_ and sent_ms_ are also updated if there was no peer to send it to.
  std::optional<OutgoingHeartbeat> sent_;
  ElectionState sent_state_;
  uint64_t sent_ms_ = 0;
  uint64_t sequence_ = 0;
  bool is_requested_ = true;
  std::optional<uint64_t> lease_given_ms_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_FAILOVER_HEARTBEAT_SENDER_H_
