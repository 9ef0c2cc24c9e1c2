#include "services/kv/driver/stand_in.h"

#include <algorithm>
#include <utility>

#include "absl/time/time.h"
#include "services/common/host.h"

namespace lamppost::kv {

StandIn::StandIn(uint64_t period_ms, std::function<void()> task)
    : thread_([this, period_ms, task = std::move(task)] {
        while (!is_dismissed_.WaitForNotificationWithTimeout(absl::Milliseconds(period_ms))) {
          if (MonotonicMs() < end_ms_) task();
        }
      }) {}

StandIn::~StandIn() {
  is_dismissed_.Notify();
  thread_.join();
}

void StandIn::Allow(uint64_t duration_ms) {
  end_ms_ = std::max(end_ms_.load(), MonotonicMs() + duration_ms);
}

}  // namespace lamppost::kv
