// The times of the fail-over protocol, which derive from the node's timeout.
//
// The two nodes may have different timeouts. Each waits for the longer one (FailureDetector::timeout_ms). So
// the peer never gives up on a node before that node's own timeout has passed, and the times below are safe
// whatever the peer uses.
#ifndef LAMPPOST_SERVICES_KV_CORE_FAILOVER_OPTIONS_H_
#define LAMPPOST_SERVICES_KV_CORE_FAILOVER_OPTIONS_H_

#include <algorithm>
#include <cstdint>

namespace lamppost::kv {

struct FailoverOptions {
  static constexpr uint64_t kTimeoutMinMs = 1000;
  // After a longer outage, the kernel closes the tunnels anyway; see SetKeepalive.
  static constexpr uint64_t kTimeoutMaxMs = 30'000;
  // Heartbeats stay frequent with a long timeout, because the peer may have a short one, and a short lease.
  static constexpr uint64_t kHeartbeatMaxMs = 100;

  // A node is lost after this time without a heartbeat. Only time in which the observer was running counts.
  uint64_t timeout_ms = 2000;
  // How long a node without primary and witness waits for a peer with newer writes. UINT64_MAX: for ever.
  uint64_t wait_ms = 30'000;
  // A store that has neither served nor been in sync waits for ever, whatever wait_ms is.
  bool awaits_first_sync = false;
  uint64_t drain_ms = 500;  // The time for the outstanding replies of a primary that hands over.

  constexpr uint64_t heartbeat_ms() const { return std::min(timeout_ms / 20, kHeartbeatMaxMs); }
  // How long a primary may reply after it has sent a heartbeat that its replica has echoed.
  constexpr uint64_t lease_ms() const { return timeout_ms / 2; }
  // The running time between two groups. The rest of a longer interval is a pause.
  constexpr uint64_t step_max_ms() const { return timeout_ms / 8; }
  // After such a pause, the peers may have given up on this node. Their timeout begins with the latest
  // heartbeat that the node has echoed, up to two periods before the pause.
  constexpr uint64_t long_pause_ms() const { return timeout_ms - 2 * heartbeat_ms(); }
  // How long a shutdown waits for its hand-over, which may first have to drop a silent replica.
  constexpr uint64_t stop_ms() const { return timeout_ms + 3000; }

  // How much longer than the timeout a replica waits before it claims. So the primary wins a cut in which
  // both reach the witness.
  constexpr uint64_t head_start_ms() const { return std::min(timeout_ms / 4, 5 * kHeartbeatMaxMs); }
  // How long a call to the witness may take, before the witness counts as lost.
  constexpr uint64_t witness_call_ms() const { return timeout_ms * 3 / 2; }
  // A write waits longer for its answer. Once it has taken effect, the peer cannot claim instead.
  constexpr uint64_t witness_write_ms() const { return timeout_ms * 5; }
  // How long clients wait at a node that may not serve, before they get errors.
  constexpr uint64_t refusal_delay_ms() const { return timeout_ms * 3 / 2; }
};

template <uint64_t kTimeoutMs>
constexpr bool CheckFailoverTimes() {
  constexpr FailoverOptions kTimes = {.timeout_ms = kTimeoutMs};
  static_assert(kTimes.lease_ms() + kTimes.step_max_ms() < kTimeoutMs,
                "the lease ends before an election, although a replica's timeout can begin one step early");
  static_assert(4 * FailoverOptions::kHeartbeatMaxMs < kTimes.lease_ms(),
                "any peer renews the lease in time, even if one heartbeat is lost");
  static_assert(2 * kTimes.heartbeat_ms() < kTimes.step_max_ms(), "an idle node counts as running");
  static_assert(kTimes.lease_ms() < kTimes.long_pause_ms(), "a primary has no lease after a long pause");
  static_assert(kTimeoutMs + kTimes.drain_ms < kTimes.stop_ms(), "a shutdown has time to hand over");
  static_assert(2 * kTimes.heartbeat_ms() < kTimes.head_start_ms(), "the primary notices a cut first");
  static_assert(kTimes.lease_ms() < kTimes.witness_call_ms(),
                "a link that can carry a lease can carry a claim");
  static_assert(kTimeoutMs + kTimes.head_start_ms() < kTimes.refusal_delay_ms(),
                "a node that starts alone tries a claim before it refuses its clients");
  return true;
}
// All times are linear between these three timeouts.
static_assert(CheckFailoverTimes<FailoverOptions::kTimeoutMinMs>() &&
              CheckFailoverTimes<20 * FailoverOptions::kHeartbeatMaxMs>() &&
              CheckFailoverTimes<FailoverOptions::kTimeoutMaxMs>());

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_FAILOVER_OPTIONS_H_
