// Runs a periodic task on a thread of its own, while its owner is in work that cannot report progress.
//
// The task runs only for the time that the owner has allowed, so an owner that is stuck still falls silent.
//
// Only the owner's thread may call the functions.
#ifndef LAMPPOST_SERVICES_KV_DRIVER_STAND_IN_H_
#define LAMPPOST_SERVICES_KV_DRIVER_STAND_IN_H_

#include <atomic>
#include <cstdint>
#include <functional>
#include <thread>

#include "absl/synchronization/notification.h"

namespace lamppost::kv {

class StandIn {
 public:
  StandIn(uint64_t period_ms, std::function<void()> task);
  // Waits for a run of the task that is in progress.
  ~StandIn();

  // Lets the task run for at least this time from now on.
  void Allow(uint64_t duration_ms);

 private:
  std::atomic<uint64_t> end_ms_{0};  // By MonotonicMs.
  absl::Notification is_dismissed_;
  std::thread thread_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_DRIVER_STAND_IN_H_
