#include "services/kv/core/node/locks.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/common/text.h"
#include "services/kv/core/failover/route.h"
#include "services/kv/core/store/request_ids.h"

namespace lamppost::kv {
namespace {

// A caller whose call cannot stay open has to poll. The further back it is, and the more callers poll for
// other locks, the more rarely it asks.
constexpr uint64_t kPausePerPlaceMs = 10;
constexpr uint64_t kPausePerOtherPollerMs = 1;
constexpr uint64_t kPauseMaxMs = 2000;
constexpr uint64_t kObserverPauseMs = 250;

size_t LockBytes(const std::string& name, const LockValue& value) {
  constexpr size_t kOverheadBytes = 512;
  return kOverheadBytes + 2 * name.size() + value.acquisition.size() + value.description.size();
}

absl::Status NotALock(const std::string& name) {
  return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kNotALock,
                   absl::StrCat("the key '", Printable(name),
                                "' has an expiry or a value that is not a lock; choose another name"));
}

absl::Status LockIdUsed() {
  return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kLockIdUsed,
                   "cannot acquire the lock: this id has been released, or has lost the lock; use a new id");
}

absl::Status CheckCallerWaits(const LockCall& call) {
  const bool has_gone = call.is_cancelled && call.is_cancelled();
  return has_gone ? absl::CancelledError("the caller has disconnected") : absl::OkStatus();
}

}  // namespace

void Locks::SetTenure(std::optional<uint64_t> route_version) {
  if (std::exchange(tenure_, route_version) == route_version) return;
  while (!locks_.empty()) {
    Lock* const lock = &locks_.begin()->second;
    FailAll(lock, NoPrimary("this node is changing its role"));
    Forget(lock);
  }
}

void Locks::EndWaits(const absl::Status& why) {
  wait_refusal_ = why;
  for (auto& [name, lock] : locks_) FailAll(&lock, why);
}

void Locks::NoteChanges(absl::Span<const KeyChange> changes) {
  if (locks_.empty()) return;
  for (const KeyChange& change : changes) {
    const auto it = locks_.find(change.key);
    if (it != locks_.end()) SetTimer({.lock = &it->second, .waiter = nullptr}, 0);
  }
}

uint64_t Locks::NextTimeoutMs() const {
  if (timers_.empty()) return UINT64_MAX;
  const uint64_t due_ms = timers_.begin()->first;
  return due_ms - std::min(due_ms, now_ms_());
}

void Locks::Run(ProposalId id, const std::shared_ptr<const LockCall>& call) {
  if (observer_ != nullptr) observer_->OnLockCall(id, *call);
  Lock* const lock = &locks_.try_emplace(call->name, Lock{.name = call->name}).first->second;
  absl::Status status = Read(lock);
  const bool is_other_key = ErrorReason(status) == reasons::kNotALock;  // The caller does not hold it.
  switch (call->kind) {
    case LockCall::Kind::kAcquire:
      if (status.ok()) status = Acquire(lock, id, call);
      break;
    case LockCall::Kind::kRenew:
      if (status.ok() || is_other_key) status = Renew(lock, id, call->value);
      break;
    case LockCall::Kind::kRelease:
      if (status.ok() || is_other_key) status = Release(lock, id, call->value.acquisition);
      break;
    case LockCall::Kind::kObserve:
      if (status.ok()) status = Observe(lock, id, call);
      break;
  }
  if (!status.ok()) Send({.id = id, .result = status});
  Advance(lock);
}

void Locks::RunTimers() {
  if (timers_.empty()) return;
  const uint64_t now_ms = now_ms_();
  while (!timers_.empty() && timers_.begin()->first <= now_ms) {
    const auto [lock, waiter] = timers_.begin()->second;
    if (waiter != nullptr && Read(lock).ok()) {
      const absl::Status status = waiter->open_id ? CheckCallerWaits(*waiter->call) : absl::OkStatus();
      waiter->open_id&& status.ok() ? EndCall(lock, waiter) : Fail(lock, waiter, status);
    }
    Advance(lock);
  }
}

// The calls.

absl::Status Locks::Acquire(Lock* lock, ProposalId id, const std::shared_ptr<const LockCall>& call) {
  const LockValue& value = call->value;
  if (replicator_.HasRequest(EndOfAcquisition(value.acquisition))) return LockIdUsed();
  if (lock->note && lock->note->value.acquisition == value.acquisition) return Renew(lock, id, value);
  const auto place = lock->places.find(value.acquisition);
  Waiter* waiter = place == lock->places.end() ? nullptr : place->second;
  if (waiter != nullptr && waiter->open_id) EndCall(lock, waiter);
  if (call->wait_ms == 0) {
    if (waiter != nullptr) Remove(lock, waiter);
    ServeQueue(lock);
    if (IsAvailable(*lock)) return Grant(lock, id, value);
    Answer(*lock, id, {});
    return absl::OkStatus();
  }
  if (waiter == nullptr) {
    if (lock->queue.empty() && IsAvailable(*lock)) return Grant(lock, id, value);
    const absl::StatusOr<Waiter*> added = AddWaiter(lock, call);
    if (!added.ok()) return added.status();
    waiter = *added;
  }
  waiter->call = call;
  waiter_bytes_ -= std::exchange(waiter->bytes, LockBytes(call->name, value));
  waiter_bytes_ += waiter->bytes;
  Open(lock, waiter, id, std::min(call->wait_ms, value.ttl_ms / 2));
  if (call->may_stay_open) return absl::OkStatus();
  ServeQueue(lock);
  if (!lock->places.contains(value.acquisition)) return absl::OkStatus();
  const uint64_t rank = waiter->ticket - lock->queue.front().ticket + 1;
  const size_t pollers = waiters_ - open_calls_;
  const uint64_t others = pollers - std::min(pollers, lock->queue.size());
  EndCall(lock, waiter, std::min(rank * kPausePerPlaceMs + others * kPausePerOtherPollerMs, kPauseMaxMs));
  return absl::OkStatus();
}

// A repeated acquire may name a longer TTL, and its caller then counts with that one. The stored TTL never
// falls, because a call with a shorter one may be a late attempt.
absl::Status Locks::Renew(Lock* lock, ProposalId id, const LockValue& value) {
  if (!lock->note || lock->note->value.acquisition != value.acquisition) {
    Answer(*lock, id, {});
    return absl::OkStatus();
  }
  const LockValue& stored = lock->note->value;
  return Store(lock, id, value.ttl_ms > stored.ttl_ms ? value : stored, /*request_id=*/"");
}

// The write is marked as a retry, so that it stores its request id even if the caller is not the holder. If a
// takeover has stored that id, it belongs to another write.
absl::Status Locks::Release(Lock* lock, ProposalId id, const std::string& acquisition) {
  if (const auto place = lock->places.find(acquisition); place != lock->places.end())
    Fail(lock, place->second, LockIdUsed());
  Proposal deletion;
  deletion.operations.emplace_back(lock->name, action::Delete()).condition = {
      .kind = WriteCondition::Kind::kLockHolder, .bytes = acquisition};
  deletion.request_id = EndOfAcquisition(acquisition);
  deletion.is_retry = true;
  const absl::StatusOr<WriteResult> result = Write(std::move(deletion));
  const std::string reason = ErrorReason(result.status());
  if (!result.ok() && reason != reasons::kConditionFailed && reason != reasons::kRequestIdReused)
    return result.status();
  Read(lock).IgnoreError();  // Advance reads again, and tells the waiters.
  Answer(*lock, id, {.holds = result.ok()}, result.ok() ? result->version : Timestamp());
  return absl::OkStatus();
}

absl::Status Locks::Observe(Lock* lock, ProposalId id, const std::shared_ptr<const LockCall>& call) {
  const bool has_news = call->value.acquisition != (lock->note ? lock->note->value.acquisition : "");
  const bool waits = !has_news && call->wait_ms > 0;
  if (!waits || !call->may_stay_open) {
    Answer(*lock, id, {.pause_ms = waits ? kObserverPauseMs : 0});
    return absl::OkStatus();
  }
  const absl::StatusOr<Waiter*> observer = AddWaiter(lock, call);
  if (observer.ok()) Open(lock, *observer, id, call->wait_ms);
  return observer.status();
}

// The key.

// Brings the note up to date. Each new version restarts the count, also if the holder is the same.
absl::Status Locks::Read(Lock* lock) {
  std::optional<Note> known = std::exchange(lock->note, std::nullopt);
  const absl::StatusOr<const Version*> version = replicator_.FindVisible(lock->name);
  if (!version.ok()) return version.status();
  const bool was_followed = std::exchange(lock->is_followed, true);
  if (*version == nullptr) return absl::OkStatus();
  if (known && known->version == (*version)->timestamp) {
    lock->note = std::move(known);
    return absl::OkStatus();
  }
  std::optional<LockValue> value = DecodeLock(**version);
  if (!value) return NotALock(lock->name);
  lock->note = {.value = *std::move(value),
                .version = (*version)->timestamp,
                .seen_ms = now_ms_(),
                .is_renewal_seen = was_followed};
  return absl::OkStatus();
}

// REQUIRES: the latest Read has succeeded, and nothing has been written since.
bool Locks::IsAvailable(const Lock& lock) const {
  return !lock.note || now_ms_() >= lock.note->takeover_ms();
}

// The end of the replaced acquisition is already known if someone has written its value back by hand.
absl::Status Locks::Grant(Lock* lock, ProposalId id, const LockValue& value) {
  std::string request_id = lock->note ? EndOfAcquisition(lock->note->value.acquisition) : "";
  if (replicator_.HasRequest(request_id)) request_id.clear();
  return Store(lock, id, value, std::move(request_id));
}

// Writes the lock, and tells the caller that it holds it.
absl::Status Locks::Store(Lock* lock, ProposalId id, const LockValue& value, std::string request_id) {
  Proposal put;
  put.operations.emplace_back(lock->name, action::Put{.value = EncodeLock(value)});
  put.is_lock_renewal = lock->note && lock->note->value.acquisition == value.acquisition;
  put.request_id = std::move(request_id);
  const absl::StatusOr<WriteResult> result = Write(std::move(put));
  if (!result.ok()) return result.status();
  Read(lock).IgnoreError();  // Cannot fail: the version is staged, and is a lock.
  Answer(*lock, id, {.holds = true}, result->version);
  return absl::OkStatus();
}

// Each write is an event of its own, so that it has a new version and a higher token.
absl::StatusOr<WriteResult> Locks::Write(Proposal proposal) {
  proposal.is_undoable = proposal.shows_version = true;
  if (observer_ == nullptr) return replicator_.WriteNow(std::move(proposal));
  absl::StatusOr<WriteResult> result = replicator_.WriteNow(Proposal(proposal));
  observer_->OnLockWrite(proposal, result);
  return result;
}

// The waiters.

absl::StatusOr<Locks::Waiter*> Locks::AddWaiter(Lock* lock, const std::shared_ptr<const LockCall>& call) {
  constexpr int64_t kRetryDelayMs = 500;
  if (!wait_refusal_.ok()) return wait_refusal_;
  const bool observes = call->kind == LockCall::Kind::kObserve;
  const size_t share = observes ? 2 : 1;
  const size_t bytes = LockBytes(call->name, call->value);
  if (waiters_ >= kWaitersMax / share || waiter_bytes_ + bytes > kWaiterBytesMax / share) {
    return MakeRetryableError(absl::StatusCode::kResourceExhausted, reasons::kOverloaded,
                              "too many callers are waiting for locks", kRetryDelayMs);
  }
  ++waiters_;
  waiter_bytes_ += bytes;
  std::list<Waiter>& list = observes ? lock->observers : lock->queue;
  const auto position = list.insert(list.end(), {.call = call, .bytes = bytes});
  position->position = position;
  if (observes) return &*position;
  position->ticket = lock->next_ticket++;
  return lock->places[call->value.acquisition] = &*position;
}

void Locks::Open(Lock* lock, Waiter* waiter, ProposalId id, uint64_t wait_ms) {
  ++open_calls_;
  waiter->open_id = id;
  SetTimer({.lock = lock, .waiter = waiter}, now_ms_() + std::min(wait_ms, kCallWaitMsMax));
}

ProposalId Locks::Close(Waiter* waiter) {
  --open_calls_;
  return *std::exchange(waiter->open_id, std::nullopt);
}

// Answers the open call without the lock. A waiter keeps its place for a while; an observer has none.
void Locks::EndCall(Lock* lock, Waiter* waiter, uint64_t pause_ms) {
  Answer(*lock, Close(waiter), {.pause_ms = pause_ms});
  if (waiter->call->kind == LockCall::Kind::kObserve) return Remove(lock, waiter);
  SetTimer({.lock = lock, .waiter = waiter}, now_ms_() + pause_ms + kPlaceKeptMs);
}

// REQUIRES: the waiter has no open call.
void Locks::Remove(Lock* lock, Waiter* waiter) {
  SetTimer({.lock = lock, .waiter = waiter}, std::nullopt);
  --waiters_;
  waiter_bytes_ -= waiter->bytes;
  const bool observes = waiter->call->kind == LockCall::Kind::kObserve;
  if (!observes) lock->places.erase(waiter->call->value.acquisition);
  (observes ? lock->observers : lock->queue).erase(waiter->position);
}

void Locks::Fail(Lock* lock, Waiter* waiter, const absl::Status& why) {
  if (waiter->open_id) Send({.id = Close(waiter), .result = why});
  Remove(lock, waiter);
}

void Locks::FailAll(Lock* lock, const absl::Status& why) {
  while (!lock->queue.empty()) Fail(lock, &lock->queue.front(), why);
  while (!lock->observers.empty()) Fail(lock, &lock->observers.front(), why);
}

// Gives an available lock to the first waiter. If that one is between two calls, the lock waits for it.
void Locks::ServeQueue(Lock* lock) {
  while (!lock->queue.empty() && lock->queue.front().open_id && IsAvailable(*lock)) {
    Waiter* const first = &lock->queue.front();
    const LockCall& call = *first->call;
    const ProposalId id = Close(first);
    absl::Status status = CheckCallerWaits(call);
    if (status.ok()) status = Grant(lock, id, call.value);
    if (!status.ok()) Send({.id = id, .result = status});
    Remove(lock, first);
  }
}

// Does all that the state of the lock allows, and plans the next look at it. May destroy the lock.
void Locks::Advance(Lock* lock) {
  if (const absl::Status status = Read(lock); !status.ok()) FailAll(lock, status);
  ServeQueue(lock);
  const std::string holder = lock->note ? lock->note->value.acquisition : "";
  while (!lock->observers.empty() && lock->observers.front().call->value.acquisition != holder)
    EndCall(lock, &lock->observers.front());
  // If the first waiter is between two calls, its next call or its timer leads here.
  const bool awaits_takeover = lock->note && !lock->queue.empty() && lock->queue.front().open_id;
  SetTimer({.lock = lock, .waiter = nullptr},
           awaits_takeover ? std::optional(lock->note->takeover_ms()) : std::nullopt);

  LeaveIdleList(lock);
  if (!lock->queue.empty() || !lock->observers.empty()) return;
  if (!lock->note) return Forget(lock);
  lock->idle_position = idle_.insert(idle_.end(), lock);
  lock->idle_bytes = LockBytes(lock->name, lock->note->value);
  idle_bytes_ += lock->idle_bytes;
  while (idle_bytes_ > kIdleNoteBytesMax) Forget(idle_.front());
}

void Locks::Answer(const Lock& lock, ProposalId id, LockResult result, const Timestamp& version) {
  if (const std::optional<Note>& note = lock.note) {
    const uint64_t left_ms = note->takeover_ms() - std::min(note->takeover_ms(), now_ms_());
    result.holder = {.value = note->value,
                     .expires_in_ms = std::min(left_ms, note->value.ttl_ms),
                     .is_renewal_seen = note->is_renewal_seen};
  }
  WriteResult written;
  written.version = version;
  written.lock = std::make_shared<const LockResult>(std::move(result));
  Send({.id = id, .result = std::move(written)});
}

void Locks::Send(Reply reply) {
  reply.is_undoable = true;
  if (observer_ != nullptr) observer_->OnLockReply(reply);
  replies_.push_back(std::move(reply));
}

void Locks::SetTimer(Timer timer, std::optional<uint64_t> due_ms) {
  std::optional<Timers::iterator>& slot = timer.waiter != nullptr ? timer.waiter->timer : timer.lock->timer;
  if (slot) timers_.erase(*slot);
  slot = due_ms ? std::optional(timers_.emplace(*due_ms, timer)) : std::nullopt;
}

void Locks::LeaveIdleList(Lock* lock) {
  if (!lock->idle_position) return;
  idle_.erase(*std::exchange(lock->idle_position, std::nullopt));
  idle_bytes_ -= lock->idle_bytes;
}

// REQUIRES: nobody waits for the lock.
void Locks::Forget(Lock* lock) {
  SetTimer({.lock = lock, .waiter = nullptr}, std::nullopt);
  LeaveIdleList(lock);
  locks_.erase(locks_.find(lock->name));
}

}  // namespace lamppost::kv
