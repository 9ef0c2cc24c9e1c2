#include "services/kv/server/calls/session_gate.h"

#include <gtest/gtest.h>

#include <atomic>
#include <memory>
#include <thread>
#include <vector>

#include "absl/synchronization/notification.h"
#include "absl/time/clock.h"
#include "services/common/error.h"
#include "services/kv/core/testing/samples.h"

namespace lamppost::kv {
namespace {

using testing::kA;
using testing::kB;

// A call that may have to wait for its session.
class Call {
 public:
  SessionGate::Next Next() {
    return [this](const absl::Status& status) {
      status_ = status;
      thread_ = std::this_thread::get_id();
      done_.Notify();
    };
  }
  const absl::Status& Await() {
    EXPECT_TRUE(done_.WaitForNotificationWithTimeout(absl::Seconds(20)));
    return status_;
  }
  bool IsDone() const { return done_.HasBeenNotified(); }
  std::thread::id thread() const { return thread_; }

 private:
  absl::Notification done_;
  absl::Status status_;
  std::thread::id thread_;
};

absl::Time FromNow(absl::Duration duration) {
  return absl::Now() + duration;
}

TEST(SessionGate, RunsACoveredCallImmediatelyOnTheCallingThread) {
  PublishedVersionVectors version_vector;
  version_vector.Publish({{kA, 5}});
  SessionGate gate(&version_vector);
  Call covered;
  gate.Wait({{kA, 5}}, FromNow(absl::Seconds(20)), nullptr, covered.Next());
  ASSERT_TRUE(covered.IsDone());
  EXPECT_EQ(covered.thread(), std::this_thread::get_id());
  Call empty;
  gate.Wait({}, FromNow(absl::Seconds(20)), nullptr, empty.Next());
  EXPECT_TRUE(empty.IsDone());
}

TEST(SessionGate, DelaysACallUntilItsWholeSessionIsCovered) {
  PublishedVersionVectors version_vector;
  SessionGate gate(&version_vector);
  Call call;
  gate.Wait({{kA, 5}, {kB, 3}}, FromNow(absl::Seconds(60)), nullptr, call.Next());
  version_vector.Publish({{kA, 5}, {kB, 2}});
  Call other;  // When it ends, the gate has checked all calls again.
  gate.Wait({{kA, 6}}, FromNow(absl::Milliseconds(60)), nullptr, other.Next());
  EXPECT_EQ(ErrorReason(other.Await()), "SESSION_AHEAD");
  EXPECT_FALSE(call.IsDone());
  version_vector.Publish({{kA, 5}, {kB, 3}});
  EXPECT_TRUE(call.Await().ok());
  EXPECT_NE(call.thread(), std::this_thread::get_id());
}

TEST(SessionGate, FailsBeforeTheDeadlineAndNamesTheMissingOrigin) {
  PublishedVersionVectors version_vector;
  version_vector.Publish({{kA, 4}});
  SessionGate gate(&version_vector);
  const absl::Time deadline = FromNow(absl::Seconds(1));
  Call call;
  gate.Wait({{kA, 4}, {kB, 9}}, deadline, nullptr, call.Next());
  const absl::Status& status = call.Await();
  EXPECT_LT(absl::Now(), deadline);
  EXPECT_EQ(status.code(), absl::StatusCode::kUnavailable);
  EXPECT_EQ(ErrorReason(status), "SESSION_AHEAD");
  EXPECT_TRUE(RetryDelayMs(status).has_value());
  EXPECT_NE(status.message().find("B.1 up to 9, this node up to 0"), std::string::npos) << status.message();
}

// The writes of A.1 above 5 were lost with a disk. Neither waiting nor another node would help.
TEST(SessionGate, ReportsASessionThatNoMemberCanServeAsLost) {
  const Origin next_incarnation{"A", 2};
  PublishedVersionVectors version_vector;
  version_vector.Publish({{kA, 5}, {kB, 3}});
  SessionGateOptions options;
  options.lost_after = absl::ZeroDuration();
  SessionGate gate(&version_vector, options);
  Call undecided;
  gate.Wait({{kA, 6}}, FromNow(absl::Milliseconds(100)), nullptr, undecided.Next());
  EXPECT_EQ(ErrorReason(undecided.Await()), "SESSION_AHEAD")
      << "a disconnected member may have the missing write";

  version_vector.SetClusterWriteBound(
      VersionVector{{kA, 5}, {next_incarnation, UINT64_MAX}, {kB, UINT64_MAX}});
  Call lost;
  gate.Wait({{kA, 6}, {kB, 3}}, absl::InfiniteFuture(), nullptr, lost.Next());
  EXPECT_EQ(lost.Await().code(), absl::StatusCode::kFailedPrecondition);
  EXPECT_EQ(ErrorReason(lost.Await()), "SESSION_LOST");
  EXPECT_FALSE(RetryDelayMs(lost.Await()).has_value());
  EXPECT_NE(lost.Await().message().find("up to 6, the members up to 5"), std::string::npos)
      << lost.Await().message();
  Call foreign;
  gate.Wait({{Origin{"Z", 1}, 1}}, absl::InfiniteFuture(), nullptr, foreign.Next());
  EXPECT_EQ(ErrorReason(foreign.Await()), "SESSION_LOST") << "no member has the id Z";
  Call ahead;
  gate.Wait({{kB, 9}}, FromNow(absl::Milliseconds(100)), nullptr, ahead.Next());
  EXPECT_EQ(ErrorReason(ahead.Await()), "SESSION_AHEAD") << "B may still write up to counter 9";
}

TEST(SessionGate, LimitsTheWaitOfACallWithoutADeadline) {
  PublishedVersionVectors version_vector;
  SessionGateOptions options;
  options.wait_max = absl::Milliseconds(50);
  SessionGate gate(&version_vector, options);
  Call call;
  gate.Wait({{kA, 1}}, absl::InfiniteFuture(), nullptr, call.Next());
  EXPECT_EQ(ErrorReason(call.Await()), "SESSION_AHEAD");
}

TEST(SessionGate, StopsWaitingWhenTheCallIsCancelled) {
  PublishedVersionVectors version_vector;
  SessionGate gate(&version_vector);
  std::atomic<bool> cancelled{false};
  Call call;
  gate.Wait(
      {{kA, 1}}, absl::InfiniteFuture(), [&cancelled] { return cancelled.load(); }, call.Next());
  cancelled = true;
  EXPECT_EQ(call.Await().code(), absl::StatusCode::kCancelled);
}

TEST(SessionGate, RejectsCallsOverTheLimitWithARetryDelay) {
  PublishedVersionVectors version_vector;
  SessionGateOptions options;
  options.waiters_max = 3;
  SessionGate gate(&version_vector, options);
  std::vector<std::unique_ptr<Call>> calls;
  for (int i = 0; i < 4; ++i) {
    calls.push_back(std::make_unique<Call>());
    gate.Wait({{kA, 1}}, absl::InfiniteFuture(), nullptr, calls.back()->Next());
  }
  ASSERT_TRUE(calls[3]->IsDone());
  EXPECT_EQ(calls[3]->Await().code(), absl::StatusCode::kResourceExhausted);
  EXPECT_TRUE(RetryDelayMs(calls[3]->Await()).has_value());
  version_vector.Publish({{kA, 1}});
  for (int i = 0; i < 3; ++i) EXPECT_TRUE(calls[i]->Await().ok());
}

TEST(SessionGate, LimitsTheTotalSizeOfWaitingSessions) {
  PublishedVersionVectors version_vector;
  SessionGateOptions options;
  options.entries_max = 3;
  SessionGate gate(&version_vector, options);
  Call first;
  gate.Wait({{kA, 1}, {kB, 1}}, absl::InfiniteFuture(), nullptr, first.Next());
  Call second;
  gate.Wait({{kA, 1}, {kB, 1}}, absl::InfiniteFuture(), nullptr, second.Next());
  EXPECT_EQ(ErrorReason(second.Await()), "OVERLOADED");
  version_vector.Publish({{kA, 1}, {kB, 1}});
  EXPECT_TRUE(first.Await().ok());
  Call third;
  gate.Wait({{kA, 2}, {kB, 1}}, absl::InfiniteFuture(), nullptr, third.Next());
  EXPECT_FALSE(third.IsDone()) << "calls that have continued must not count towards the limit";
  version_vector.Publish({{kA, 2}, {kB, 1}});
  EXPECT_TRUE(third.Await().ok());
}

TEST(SessionGate, DrainFailsWaitingAndLaterCalls) {
  PublishedVersionVectors version_vector;
  SessionGate gate(&version_vector);
  Call waiting;
  gate.Wait({{kA, 1}}, absl::InfiniteFuture(), nullptr, waiting.Next());
  gate.Drain();
  EXPECT_EQ(ErrorReason(waiting.Await()), "SHUTTING_DOWN");
  Call late;
  gate.Wait({{kA, 1}}, absl::InfiniteFuture(), nullptr, late.Next());
  EXPECT_EQ(ErrorReason(late.Await()), "SHUTTING_DOWN");
}

}  // namespace
}  // namespace lamppost::kv
