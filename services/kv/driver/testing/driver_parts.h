// For tests: the parts that a Driver needs to run without a network.
#ifndef LAMPPOST_SERVICES_KV_DRIVER_TESTING_DRIVER_PARTS_H_
#define LAMPPOST_SERVICES_KV_DRIVER_TESTING_DRIVER_PARTS_H_

#include <functional>

#include "absl/status/statusor.h"
#include "absl/synchronization/notification.h"
#include "absl/time/clock.h"
#include "absl/time/time.h"
#include "gtest/gtest.h"
#include "services/kv/core/replication/replicator_view.h"
#include "services/kv/driver/driver.h"
#include "services/kv/driver/outbox.h"

namespace lamppost::kv::testing {

// Drops all messages.
class NoPeers : public Outbox {
 public:
  void Send(PeerIndex, SyncMessage) override {}
  void SendAnswer(const OutgoingAnswer&) override {}
  void Poll(uint64_t) override {}
};

class Waiter : public WriteWaiter {
 public:
  void Done(const absl::StatusOr<WriteResult>& result) override {
    result_ = result;
    done_.Notify();
  }
  const absl::StatusOr<WriteResult>& Await() {
    EXPECT_TRUE(done_.WaitForNotificationWithTimeout(absl::Seconds(20)));
    return result_;
  }
  bool IsDone() const { return done_.HasBeenNotified(); }

 private:
  absl::Notification done_;
  absl::StatusOr<WriteResult> result_ = absl::UnknownError("not done");
};

// Waits for the condition. Returns false if it does not hold within 20 seconds.
inline bool Await(const std::function<bool()>& condition) {
  for (const absl::Time deadline = absl::Now() + absl::Seconds(20); !condition();
       absl::SleepFor(absl::Milliseconds(1))) {
    if (absl::Now() > deadline) return false;
  }
  return true;
}

}  // namespace lamppost::kv::testing

#endif  // LAMPPOST_SERVICES_KV_DRIVER_TESTING_DRIVER_PARTS_H_
