// Delays reads until this node has caught up with the caller's session.
//
// A read whose session is already covered runs immediately. Any other read waits without occupying a thread.
// If the node has not caught up shortly before the deadline, the read fails with SESSION_AHEAD, so that the
// client learns the reason instead of timing out. The number of waiting reads is bounded.
//
// Thread-safe. Delayed reads continue on the gate's own thread, never on the driver's.
#ifndef LAMPPOST_SERVICES_KV_SERVER_CALLS_SESSION_GATE_H_
#define LAMPPOST_SERVICES_KV_SERVER_CALLS_SESSION_GATE_H_

#include <algorithm>
#include <cstddef>
#include <functional>
#include <thread>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/status/status.h"
#include "absl/synchronization/mutex.h"
#include "absl/time/time.h"
#include "services/kv/core/value/version_vector.h"
#include "services/kv/driver/published_version_vectors.h"

namespace lamppost::kv {

// The longest time that a streaming call waits for its session. The client should then try another node
// instead of waiting in silence.
constexpr absl::Duration kStreamSessionWaitMax = absl::Milliseconds(1500);

struct SessionGateOptions {
  size_t entries_max = 200000;  // Version-vector entries of all waiting reads. Beyond it: OVERLOADED.
  size_t waiters_max = 4096;    // Beyond it: OVERLOADED.
  absl::Duration wait_max = absl::Seconds(30);  // For calls without a deadline, or with a later one.
  // How often deadlines and cancellations are checked.
  absl::Duration poll_interval = absl::Milliseconds(20);
  // How long a read waits at least before it fails with SESSION_LOST. The client may know a new member a
  // moment earlier than this node.
  absl::Duration lost_after = absl::Seconds(1);
};

class SessionGate {
 public:
  // Continues a read. Called with OK, UNAVAILABLE (SESSION_AHEAD with a retry delay, or SHUTTING_DOWN),
  // FAILED_PRECONDITION (SESSION_LOST: no member can ever catch up), RESOURCE_EXHAUSTED (OVERLOADED) or
  // CANCELLED. May read the store, but must not block in any other way.
  using Next = std::function<void(absl::Status)>;
  using IsCancelled = std::function<bool()>;

  // The version vectors must outlive the gate.
  explicit SessionGate(const PublishedVersionVectors* version_vector, SessionGateOptions options = {});
  ~SessionGate();

  // Calls `next` exactly once: on this thread if the session is covered or the read is rejected, otherwise on
  // the gate's thread. deadline: of the call; may be infinite. is_cancelled: checked periodically while the
  // read waits; may be null.
  void Wait(VersionVector session, absl::Time deadline, IsCancelled is_cancelled, Next next);

  // Fails all waiting and all future reads with SHUTTING_DOWN. Idempotent.
  void Drain();
  // Blocks until every pending `next` has returned. Call it after Drain.
  void AwaitEnd();

 private:
  struct Waiter {
    VersionVector session;
    absl::Time since;
    absl::Time until;
    IsCancelled is_cancelled;
    Next next;
  };
  struct Ended {
    Next next;
    absl::Status status;
  };

  void Run();
  // Removes and returns the reads that need not wait any longer.
  std::vector<Ended> TakeEnded(const PublishedVersionVectors::View& view) ABSL_LOCKS_EXCLUDED(mutex_);

  const PublishedVersionVectors* const version_vector_;
  const SessionGateOptions options_;
  absl::Mutex mutex_;
  std::vector<Waiter> waiters_ ABSL_GUARDED_BY(mutex_);
  size_t waiting_entries_ ABSL_GUARDED_BY(mutex_) = 0;
  bool draining_ ABSL_GUARDED_BY(mutex_) = false;
  bool ended_ ABSL_GUARDED_BY(mutex_) = false;
  std::thread thread_;
};

// Returns how long a call may wait, so that the client still receives the reason if the wait is in vain.
// `left`: the time until the call's deadline; may be infinite. Reserves a fifth of it, within bounds, for the
// answer, because waiting calls are only checked every few tens of milliseconds.
inline absl::Duration WaitLimit(absl::Duration left, absl::Duration wait_max) {
  const absl::Duration early = std::clamp(left / 5, absl::Milliseconds(80), absl::Milliseconds(300));
  return std::clamp(left - early, absl::ZeroDuration(), wait_max);
}

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_CALLS_SESSION_GATE_H_
