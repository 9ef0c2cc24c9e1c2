#include "services/clock/clock.h"

#include <algorithm>

namespace lamppost {

std::optional<uint64_t> LamportClock::TickBelow(uint64_t headroom) {
  uint64_t now = now_.load(std::memory_order_relaxed);
  do {
    const uint64_t limit = limit_.load(std::memory_order_acquire);
    if (now >= limit || limit - now <= headroom) return std::nullopt;
  } while (!now_.compare_exchange_weak(now, now + 1));
  if (now + 1 > limit_.load()) return std::nullopt;  // A concurrent Release may have lowered the limit.
  return now + 1;
}

uint64_t LamportClock::TickUnreserved(uint64_t least) {
  uint64_t now = now_.load(std::memory_order_relaxed);
  while (!now_.compare_exchange_weak(now, std::max(now + 1, least))) {
  }
  return std::max(now + 1, least);
}

bool LamportClock::Follow(uint64_t remote) {
  if (remote > kCounterMax) return false;
  uint64_t now = now_.load(std::memory_order_relaxed);
  while (now < remote && !now_.compare_exchange_weak(now, remote)) {
  }
  return true;
}

LamportClock::Observed LamportClock::Observe(uint64_t remote, uint64_t* local) {
  if (remote > kCounterMax) return Observed::kBeyondMax;
  uint64_t now = now_.load(std::memory_order_relaxed);
  uint64_t next;
  do {
    next = std::max(now, remote) + 1;
    // Leave some reserved counters for the events that follow, such as the response to this message.
    if (next + headroom_ + headroom_ / 2 > limit_.load(std::memory_order_acquire))
      return Observed::kNeedsReservation;
  } while (!now_.compare_exchange_weak(now, next));
  if (local != nullptr) *local = now;
  return next > limit_.load() ? Observed::kNeedsReservation : Observed::kOk;  // See Release.
}

void LamportClock::Reserve(uint64_t limit) {
  uint64_t old = limit_.load(std::memory_order_relaxed);
  while (old < limit && !limit_.compare_exchange_weak(old, limit, std::memory_order_acq_rel)) {
  }
}

// Another thread may be advancing the counter under the old limit right now. That thread reads the limit
// again afterwards, and all four accesses are sequentially consistent. So either that thread sees the new
// limit and discards its counter, or the second read of now_ here includes its counter.
uint64_t LamportClock::Release(uint64_t kept) {
  const uint64_t limit = std::min(limit_.load(), now_.load() + kept);
  limit_.store(limit);
  return std::max(limit, now_.load());
}

bool JumpBudget::Allows(uint64_t remote, uint64_t local, uint64_t now_ms, uint64_t unix_us) {
  if (IsHybridCounter(remote)) local = std::max(local, unix_us);
  if (remote <= local) return true;
  const uint64_t jump = remote - local;
  if (jump <= kFree) return true;
  const uint64_t refilled = now_ms * kRefillPerMs;
  uint64_t full_at = full_at_.load(std::memory_order_relaxed);
  uint64_t next;
  do {
    const uint64_t missing = full_at > refilled ? full_at - refilled : 0;
    // More than kBurst can be missing if another thread has charged the budget at a later time.
    const uint64_t left = kBurst - std::min(missing, kBurst);
    if (jump > left / 2) return false;
    next = refilled + missing + jump;
  } while (!full_at_.compare_exchange_weak(full_at, next, std::memory_order_acq_rel));
  return true;
}

}  // namespace lamppost
