// One limit for the memory that the clients of all protocols occupy in a server's buffers.
//
// Each connection has an account. When the accounts together exceed the limit, the budget evicts some: it
// asks their owners to free the memory. That takes time, so evicted bytes count until they are freed. They
// may exceed the limit by a quarter. Beyond that, the budget has no room, and owners must not fill further
// buffers.
//
// The order of eviction protects honest clients, whose buffers are small or short-lived:
//   1. unauthenticated clients with more than a kilobyte,
//   2. readers, while they together have more than half of the limit,
//   3. accounts with at least half of the average size, and of those first the subscribers that are behind,
//   4. within each group, the largest product of the bytes and their age.
//
// Thread-safe.
#ifndef LAMPPOST_SERVICES_SERVER_LIMITS_BUFFER_BUDGET_H_
#define LAMPPOST_SERVICES_SERVER_LIMITS_BUFFER_BUDGET_H_

#include <atomic>
#include <cstdint>
#include <functional>
#include <string>
#include <utility>

#include "absl/base/thread_annotations.h"
#include "absl/container/flat_hash_set.h"
#include "absl/synchronization/mutex.h"
#include "services/common/host.h"

namespace lamppost {

class BufferBudget {
 public:
  // The bytes of one connection. One thread at a time may use it.
  class Account {
   public:
    // on_evict runs within a call to any account, on that caller's thread, and must not use the budget. The
    // budget must outlive the account.
    Account(BufferBudget* budget, std::function<void()> on_evict);
    ~Account();
    Account(const Account&) = delete;
    Account& operator=(const Account&) = delete;

    uint64_t bytes() const { return bytes_; }
    // May evict any account, also this one.
    void Set(uint64_t bytes);
    void set_is_unauthenticated(bool is_unauthenticated) {
      is_unauthenticated_.store(is_unauthenticated, std::memory_order_relaxed);
    }
    // A reader is a client that has authenticated, and may not write.
    void SetIsReader(bool is_reader);
    // For a subscriber whose messages pile up. They do so too fast for their age to show it.
    void set_is_behind(bool is_behind) { is_behind_.store(is_behind, std::memory_order_relaxed); }
    bool IsEvicted() const { return is_evicted_; }
    // Asks to keep the remaining bytes, which may evict the account again. REQUIRES: IsEvicted.
    void Readmit();

   private:
    friend class BufferBudget;

    double AgeMs(double now_ms) const;

    BufferBudget* const budget_;
    const std::function<void()> on_evict_;
    std::atomic<bool> is_unauthenticated_{false};
    std::atomic<bool> is_behind_{false};
    // Written under the budget's mutex.
    uint64_t bytes_ = 0;
    bool is_reader_ = false;
    double added_ms_ = 0;  // The average time at which the bytes were added.
    std::atomic<bool> is_evicted_{false};
  };

  explicit BufferBudget(uint64_t bytes_max, std::function<uint64_t()> now_ms = MonotonicMs)
      : bytes_max_(bytes_max), now_ms_(std::move(now_ms)) {}

  uint64_t bytes_max() const { return bytes_max_; }
  // Of all accounts, the evicted ones included.
  uint64_t bytes() const { return bytes_.load(std::memory_order_relaxed); }
  uint64_t reader_bytes() const { return reader_bytes_.load(std::memory_order_relaxed); }
  // If false, room returns as soon as the owners of evicted accounts have freed their memory.
  bool HasRoom() const { return bytes() <= bytes_max_ + bytes_max_ / 4; }
  // Names the limit, for errors and the log.
  std::string DescribeLimit() const;

 private:
  void EvictExcess(double now_ms) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);

  const uint64_t bytes_max_;
  const std::function<uint64_t()> now_ms_;
  absl::Mutex mutex_;
  std::atomic<uint64_t> bytes_{0};                                  // Written under the mutex.
  std::atomic<uint64_t> reader_bytes_{0};                           // Likewise.
  absl::flat_hash_set<Account*> admitted_ ABSL_GUARDED_BY(mutex_);  // The accounts that are not evicted.
  uint64_t admitted_bytes_ ABSL_GUARDED_BY(mutex_) = 0;             // At most bytes_max_.
};

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_LIMITS_BUFFER_BUDGET_H_
