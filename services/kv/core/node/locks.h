// Runs the lock calls of a pair's primary: grants locks in the order of arrival, and replaces dead holders.
//
// A lock is one key (value/lock_value.h). A grant, a renewal and a release are ordinary undoable writes of
// that key, so their replies wait for the replica, and a rollback reverts them. The token of a grant is the
// counter of its write. Everything else is in memory, and ends with the primary's tenure:
//
// | state    | holds                                               | without it                             |
// | a note   | when this primary first saw the lock's version      | the TTL is counted again               |
// | a queue  | the waiters, including those between two calls      | the callers form a new queue           |
//
// Mutual exclusion. A holder counts its TTL from before it sent a call whose write succeeded. The primary
// counts from after it saw that write, and replaces the holder only if the version has then lasted for the
// whole TTL. So the holder's time ends first, unless the two clocks run at very different rates. For the same
// reason, every reply that tells a caller that it holds the lock comes with a write.
//
// Late calls. Suppose that an acquire is delayed in the network until after the release of its id. It must
// not take the lock, because nobody would release it, and the id's guard would hold again. So a release and a
// takeover store the end of the acquisition as their request id (EndOfAcquisition), which a new primary
// knows, too.
//
// Dead waiters. A call waits for a few seconds at most. Its waiter then keeps its place for kPlaceKeptMs, but
// is not granted the lock until it calls again. So many dead waiters cost the others one TTL, not one each.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_NODE_LOCKS_H_
#define LAMPPOST_SERVICES_KV_CORE_NODE_LOCKS_H_

#include <cstddef>
#include <cstdint>
#include <functional>
#include <list>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/types/span.h"
#include "services/kv/core/replication/replicator.h"
#include "services/kv/core/store/lock_call.h"
#include "services/kv/core/store/proposal.h"
#include "services/kv/core/value/key_changes.h"

namespace lamppost::kv {

class Locks {
 public:
  static constexpr uint64_t kCallWaitMsMax = 5000;  // An acquire also waits at most half of its TTL.
  static constexpr uint64_t kPlaceKeptMs = 2000;
  // For the waiters and observers of all locks. Observers may use half, so that readers cannot lock out
  // writers. Both are below the driver's limits, which the open calls count towards.
  static constexpr size_t kWaitersMax = 10'000;
  static constexpr size_t kWaiterBytesMax = size_t{16} << 20;
  // For the notes of locks that nobody waits for. Beyond it, the least recently used note is dropped.
  static constexpr size_t kIdleNoteBytesMax = size_t{16} << 20;

  // For the simulator: sees each step as it happens.
  class Observer {
   public:
    virtual ~Observer() = default;
    virtual void OnLockCall(ProposalId id, const LockCall& call) = 0;
    virtual void OnLockWrite(const Proposal& proposal, const absl::StatusOr<WriteResult>& result) = 0;
    virtual void OnLockReply(const Reply& reply) = 0;
  };

  // The pointers must outlive this object; `observer` may be null. now_ms: a monotonic clock.
  Locks(Replicator* replicator, std::function<uint64_t()> now_ms, Observer* observer)
      : replicator_(*replicator), now_ms_(std::move(now_ms)), observer_(observer) {}

  // Call it after each possible change of the route: with its version while the node executes calls, and
  // otherwise with nothing. A change fails the open calls with NO_PRIMARY, and drops all notes and queues.
  void SetTenure(std::optional<uint64_t> route_version);
  // Fails the open calls, and all later calls that would wait, with this status.
  void EndWaits(const absl::Status& why);
  // Call it with the changes of each group, because other writes can change a lock, too.
  void NoteChanges(absl::Span<const KeyChange> changes);

  // The next two functions write, so they need a group.
  //
  // Starts a call, which gets exactly one reply, in this or a later group. REQUIRES: there is a tenure.
  void Run(ProposalId id, const std::shared_ptr<const LockCall>& call);
  void RunTimers();

  std::vector<Reply> TakeReplies() { return std::exchange(replies_, {}); }
  uint64_t NextTimeoutMs() const;
  size_t waiters() const { return waiters_; }  // Including the observers.
  size_t open_calls() const { return open_calls_; }

 private:
  struct Lock;
  struct Waiter;
  // Without a waiter, the timer makes the node look at the lock again.
  struct Timer {
    Lock* lock;
    Waiter* waiter;
  };
  using Timers = std::multimap<uint64_t, Timer>;

  // A place in the queue, or an observer.
  struct Waiter {
    std::shared_ptr<const LockCall> call;  // The latest one.
    uint64_t ticket = 0;
    std::optional<ProposalId> open_id = {};      // Unset: the waiter is between two calls.
    std::optional<Timers::iterator> timer = {};  // Ends the open call, or else the place.
    std::list<Waiter>::iterator position = {};
    size_t bytes = 0;
  };
  struct Note {
    LockValue value;
    Timestamp version;
    uint64_t seen_ms = 0;
    bool is_renewal_seen = false;

    // The clock is read in whole milliseconds, so one more has to pass.
    uint64_t takeover_ms() const { return seen_ms + value.ttl_ms + 1; }
  };
  struct Lock {
    std::string name;
    std::optional<Note> note = {};  // Unset: the lock is free.
    bool is_followed = false;       // The key has been read, so each further change is noticed at once.
    std::list<Waiter> queue = {};
    std::map<std::string, Waiter*> places = {};  // The queue by acquisition.
    std::list<Waiter> observers = {};            // All of them know the same holder.
    uint64_t next_ticket = 0;
    std::optional<Timers::iterator> timer = {};
    std::optional<std::list<Lock*>::iterator> idle_position = {};
    size_t idle_bytes = 0;
  };

  // The calls. After an error, the call has no reply yet.
  absl::Status Acquire(Lock* lock, ProposalId id, const std::shared_ptr<const LockCall>& call);
  absl::Status Renew(Lock* lock, ProposalId id, const LockValue& value);
  absl::Status Release(Lock* lock, ProposalId id, const std::string& acquisition);
  absl::Status Observe(Lock* lock, ProposalId id, const std::shared_ptr<const LockCall>& call);

  // The key.
  absl::Status Read(Lock* lock);
  bool IsAvailable(const Lock& lock) const;
  absl::Status Grant(Lock* lock, ProposalId id, const LockValue& value);
  absl::Status Store(Lock* lock, ProposalId id, const LockValue& value, std::string request_id);
  absl::StatusOr<WriteResult> Write(Proposal proposal);

  // The waiters.
  absl::StatusOr<Waiter*> AddWaiter(Lock* lock, const std::shared_ptr<const LockCall>& call);
  void Open(Lock* lock, Waiter* waiter, ProposalId id, uint64_t wait_ms);
  ProposalId Close(Waiter* waiter);
  void EndCall(Lock* lock, Waiter* waiter, uint64_t pause_ms = 0);
  void Remove(Lock* lock, Waiter* waiter);
  void Fail(Lock* lock, Waiter* waiter, const absl::Status& why);
  void FailAll(Lock* lock, const absl::Status& why);
  void ServeQueue(Lock* lock);
  void Advance(Lock* lock);

  void Answer(const Lock& lock, ProposalId id, LockResult result, const Timestamp& version = {});
  void Send(Reply reply);
  void SetTimer(Timer timer, std::optional<uint64_t> due_ms);
  void LeaveIdleList(Lock* lock);
  void Forget(Lock* lock);

  Replicator& replicator_;
  const std::function<uint64_t()> now_ms_;
  Observer* const observer_;
  std::optional<uint64_t> tenure_;
  absl::Status wait_refusal_;
  std::map<std::string, Lock> locks_;
  Timers timers_;
  std::list<Lock*> idle_;  // The locks with only a note, least recently used first.
  size_t idle_bytes_ = 0;
  size_t waiters_ = 0;
  size_t waiter_bytes_ = 0;
  size_t open_calls_ = 0;
  std::vector<Reply> replies_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_NODE_LOCKS_H_
