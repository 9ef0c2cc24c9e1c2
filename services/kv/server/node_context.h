// The clock, the driver and the session waits that all gRPC services of a node share.
#ifndef LAMPPOST_SERVICES_KV_SERVER_NODE_CONTEXT_H_
#define LAMPPOST_SERVICES_KV_SERVER_NODE_CONTEXT_H_

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/status/status.h"
#include "absl/synchronization/mutex.h"
#include "absl/time/clock.h"
#include "absl/time/time.h"
#include "lamppost/kv/v1/types.pb.h"
#include "services/clock/clock.h"
#include "services/common/error.h"
#include "services/kv/core/version.h"
#include "services/kv/server/codec.h"
#include "services/kv/server/driver.h"
#include "services/server/call_context.h"
#include "services/storage/storage.h"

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

// Delays reads until this node has caught up with the caller's session.
//
// A read whose session is already covered runs immediately. Any other read waits without occupying a thread.
// If the node has not caught up shortly before the deadline, the read fails with SESSION_AHEAD, so that the
// client learns the reason instead of timing out. The number of waiting reads is bounded.
//
// Thread-safe. Delayed reads continue on the gate's own thread, never on the driver's.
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
  SessionGate(const SessionGate&) = delete;
  SessionGate& operator=(const SessionGate&) = delete;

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

// The state of a node that its gRPC services share. Thread-safe.
class NodeContext : public CallContext {
 public:
  // All must outlive this object.
  NodeContext(std::string node_id, LamportClock* clock, Driver* driver)
      : CallContext(std::move(node_id), clock,
                    [driver](uint64_t counter, std::function<void(absl::Status)> next) {
                      driver->ReserveThen(counter, std::move(next));
                    }),
        driver_(driver),
        sessions_(driver->published()) {}

  Driver* driver() const { return driver_; }
  // Errors as for CheckReady.
  absl::Status CheckReadable() const { return CheckReady(driver_->readiness()); }
  // Optional. Set it before the driver starts.
  void set_ingress(Ingress* ingress) { ingress_ = ingress; }
  // Whether the replica receives the message. Driver thread only.
  template <typename Message>
  bool Admits(const Message& message) {
    return ingress_ == nullptr || ingress_->Admits(message);
  }
  // Delays calls until the node has caught up with their session. Drain it before the driver stops.
  SessionGate* sessions() { return &sessions_; }

 private:
  Driver* const driver_;
  SessionGate sessions_;
  Ingress* ingress_ = nullptr;
};

// A call that waits for the driver. Shared, because tasks are copied. If a stopping driver drops the task,
// the destructor fails the call. Move the call out to end it.
template <typename Call>
struct PendingCall {
  explicit PendingCall(std::unique_ptr<Call> pending) : call(std::move(pending)) {}
  PendingCall(const PendingCall&) = delete;
  PendingCall& operator=(const PendingCall&) = delete;
  ~PendingCall() {
    if (call == nullptr) return;
    Call::Fail(std::move(call), ShuttingDown());
  }

  std::unique_ptr<Call> call;
};

// Runs the task on the driver's thread, or fails the call if the driver rejects it.
template <typename Call>
void PostCall(Driver* driver, const std::shared_ptr<PendingCall<Call>>& pending, Driver::Task task) {
  const absl::Status refusal = driver->PostCall(std::move(task));
  if (!refusal.ok()) Call::Fail(std::move(pending->call), refusal);
}

// Computes the session of a read's answer: the committed version vector, raised to the versions that were
// read (core/version.h explains why).
//
//   ReadSession session(published);  // Before the store is accessed.
//   ...                              // Read a single key, or any number of keys from a snapshot.
//   session.AddRead(version.timestamp, *snapshot);  // For each version in the answer.
//   ...
//   session.Fill(response->mutable_session());
//
// Not thread-safe.
class ReadSession {
 public:
  explicit ReadSession(const PublishedVersionVectors* version_vector)
      : committed_(version_vector->Now().written) {}

  // Adds a version that was read from `store`. An answer with several keys needs a snapshot: without one, it
  // could lack writes that its session covers, and a watch that starts from the session would never report
  // them. Returns the store's errors.
  absl::Status AddRead(const Timestamp& version, const StoreReader& store);

  void Fill(v1::Session* session) const { ToProto(raised_ ? *raised_ : *committed_, session); }

 private:
  const std::shared_ptr<const VersionVector> committed_;
  VersionVector stored_;                 // The version vector in the store. Set together with raised_.
  std::optional<VersionVector> raised_;  // Unset: the committed vector covers everything that was read.
};

// Returns how long a call may wait, so that the client still receives the reason if the wait is in vain.
// `left`: the time until the call's deadline; may be infinite. Reserves a fifth of it, within bounds, for the
// answer, because waiting calls are only checked every few tens of milliseconds.
inline absl::Duration WaitLimit(absl::Duration left, absl::Duration wait_max) {
  const absl::Duration early = std::clamp(left / 5, absl::Milliseconds(80), absl::Milliseconds(300));
  return std::clamp(left - early, absl::ZeroDuration(), wait_max);
}

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_NODE_CONTEXT_H_
