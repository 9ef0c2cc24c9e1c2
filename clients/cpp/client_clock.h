// A client's Lamport clock. A client writes no data itself, so its clock needs neither reservations nor a
// disk. It carries counters from one node to the next, so that a write at B after an answer from A gets the
// higher timestamp. Thread-safe and lock-free.
#ifndef LAMPPOST_CLIENTS_CPP_CLIENT_CLOCK_H_
#define LAMPPOST_CLIENTS_CPP_CLIENT_CLOCK_H_

#include <algorithm>
#include <atomic>
#include <cstdint>

#include "services/clock/clock.h"

namespace lamppost::client {

class ClientClock {
 public:
  // Returns the counter of an outgoing message.
  uint64_t Tick() { return counter_.fetch_add(1, std::memory_order_acq_rel) + 1; }

  // Handles an answer: the counter becomes max(local, remote) + 1. Ignores counters that no node can have.
  void Observe(uint64_t remote) {
    uint64_t now = counter_.load(std::memory_order_relaxed);
    uint64_t next;
    do {
      next = (remote > LamportClock::kCounterMax ? now : std::max(now, remote)) + 1;
    } while (!counter_.compare_exchange_weak(now, next, std::memory_order_acq_rel));
  }

  uint64_t now() const { return counter_.load(std::memory_order_acquire); }

 private:
  std::atomic<uint64_t> counter_{0};
};

}  // namespace lamppost::client

#endif  // LAMPPOST_CLIENTS_CPP_CLIENT_CLOCK_H_
