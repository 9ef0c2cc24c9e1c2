#include "services/kv/driver/crew.h"

#include <gtest/gtest.h>

#include <atomic>
#include <cstddef>
#include <thread>
#include <utility>
#include <vector>

#include "absl/synchronization/mutex.h"
#include "absl/synchronization/notification.h"
#include "services/common/host.h"
#include "services/kv/driver/testing/driver_parts.h"

namespace lamppost::kv {
namespace {

// Each turn notes its thread, and returns the next of the given plans.
class CrewTest : public ::testing::Test {
 protected:
  using Threads = std::vector<std::thread::id>;
  using Stay = Crew::Guest::Stay;

  ~CrewTest() override {
    if (!may_end_.HasBeenNotified()) may_end_.Notify();
  }

  void Start(std::vector<Crew::Plan> plans) {
    plans_ = std::move(plans);
    crew_.Start({.admits_guest = true});
  }
  void NoteThread() {
    absl::MutexLock lock(&mutex_);
    threads_.push_back(std::this_thread::get_id());
  }
  // Returns the threads of the turns and jobs so far, once there are at least this many.
  Threads AwaitSteps(size_t count) {
    const auto have_run = [&]() ABSL_SHARED_LOCKS_REQUIRED(mutex_) { return threads_.size() >= count; };
    absl::MutexLock lock(&mutex_);
    EXPECT_TRUE(mutex_.AwaitWithTimeout(absl::Condition(&have_run), absl::Seconds(20)));
    return threads_;
  }
  Crew::Job QuickJob() {
    return [this] { NoteThread(); };
  }
  Crew::Job HangingJob() {
    return [this] {
      NoteThread();
      may_end_.WaitForNotification();
    };
  }
  void WakeAsGuest(Stay stay) {
    const Crew::Guest guest(&crew_, stay);
    crew_.Wake();
  }

  const std::thread::id me_ = std::this_thread::get_id();
  absl::Mutex mutex_;
  Threads threads_ ABSL_GUARDED_BY(mutex_);
  absl::Notification may_end_;
  std::vector<Crew::Plan> plans_;
  size_t turns_ = 0;
  Crew crew_{/*jobs_max=*/2, [this](Crew::Runner) {
               NoteThread();
               return turns_ < plans_.size() ? plans_[turns_++] : Crew::Plan();
             }};
};

TEST_F(CrewTest, AJobIsFollowedByATurnOnItsThread) {
  Start({{.job = QuickJob()}});
  crew_.Wake();
  const Threads threads = AwaitSteps(3);
  EXPECT_EQ(threads, Threads(3, threads.at(0)));
  EXPECT_NE(threads.at(0), me_);
}

TEST_F(CrewTest, TurnsContinueWhileAllJobsHang) {
  Start({{.job = HangingJob()}, {.job = HangingJob()}});
  for (const size_t steps : {2, 4, 5, 6}) {
    crew_.Wake();
    AwaitSteps(steps);
  }
}

TEST_F(CrewTest, ATurnBecomesDueWhileTheThreadOfThePreviousOneHangsInItsJob) {
  const uint64_t due_ms = MonotonicMs() + 30;
  Start({{.due_ms = due_ms, .job = HangingJob()}});
  crew_.Wake();
  AwaitSteps(3);
  EXPECT_GE(MonotonicMs(), due_ms);
}

TEST_F(CrewTest, AGuestTakesItsTurnAndLeavesTheJobToAMember) {
  Start({{.job = HangingJob()}});
  WakeAsGuest(Stay::kForTurn);
  const Threads threads = AwaitSteps(2);
  EXPECT_EQ(threads.at(0), me_);
  EXPECT_NE(threads.at(1), me_);
}

TEST_F(CrewTest, TheTurnThatAGuestPlansBecomesDue) {
  Start({{.due_ms = MonotonicMs() + 30}});
  WakeAsGuest(Stay::kForTurn);
  EXPECT_NE(AwaitSteps(2).at(1), me_);
}

TEST_F(CrewTest, AdmitsNoGuestUnlessThePlanDoes) {
  Start({{.admits_guest = false}});
  WakeAsGuest(Stay::kForTurn);
  WakeAsGuest(Stay::kForTurn);
  EXPECT_NE(AwaitSteps(2).at(1), me_);
}

// A guest leaves its job to a member that is awake anyway, so the first guest may have to come several times.
TEST(Crew, AdmitsNoSecondGuestWhileOneHangsInAJob) {
  std::atomic<std::thread::id> guest;
  absl::Notification hangs, has_next_turn, may_end;
  std::atomic<bool> has_second_guest = false;
  const auto hang_as_guest = [&] {
    if (std::this_thread::get_id() != guest) return;
    hangs.Notify();
    may_end.WaitForNotification();
  };
  Crew crew(/*jobs_max=*/2, [&](Crew::Runner runner) {
    Crew::Plan plan{.admits_guest = true};
    if (!hangs.HasBeenNotified()) {
      if (runner == Crew::Runner::kGuest) plan.job = hang_as_guest;
    } else if (!may_end.HasBeenNotified()) {
      has_second_guest = has_second_guest || runner == Crew::Runner::kGuest;
      if (!has_next_turn.HasBeenNotified()) has_next_turn.Notify();
    }
    return plan;
  });
  crew.Start({.admits_guest = true});
  const auto visit = [&] {
    const Crew::Guest visitor(&crew, Crew::Guest::Stay::kForJob);
    crew.Wake();
  };
  std::thread first([&] {
    guest = std::this_thread::get_id();
    while (!hangs.WaitForNotificationWithTimeout(absl::Milliseconds(1))) visit();
  });
  hangs.WaitForNotification();
  visit();
  has_next_turn.WaitForNotification();
  EXPECT_FALSE(has_second_guest);
  may_end.Notify();
  first.join();
}

// No turn is ever due by its time, so a lost wake-up would leave a producer waiting.
TEST(Crew, RunsOneTurnAtATimeAndLosesNoWakeUpOrJob) {
  constexpr int kInputsEach = 500;
  std::atomic<int> offered = 0;
  absl::Mutex mutex;
  int taken = 0;
  std::atomic<bool> is_in_turn = false;
  std::atomic<int> open_jobs = 0;
  Crew crew(/*jobs_max=*/2, [&](Crew::Runner) {
    EXPECT_FALSE(is_in_turn.exchange(true));
    Crew::Plan plan = {.admits_guest = true};
    absl::MutexLock lock(&mutex);
    if (const int inputs = offered; std::exchange(taken, inputs) != inputs && inputs % 2 == 0) {
      ++open_jobs;
      plan.job = [&] { --open_jobs; };
    }
    is_in_turn = false;
    return plan;
  });
  crew.Start({});
  const auto produce = [&](Crew* host, Crew::Guest::Stay stay) {
    for (int i = 0; i < kInputsEach; ++i) {
      int input = 0;
      {
        const Crew::Guest guest(host, stay);
        input = ++offered;
        crew.Wake();
      }
      const auto is_taken = [&] { return taken >= input; };
      absl::MutexLock lock(&mutex);
      ASSERT_TRUE(mutex.AwaitWithTimeout(absl::Condition(&is_taken), absl::Seconds(20)));
    }
  };
  {
    const std::jthread plain(produce, nullptr, Crew::Guest::Stay::kForTurn);
    const std::jthread brief(produce, &crew, Crew::Guest::Stay::kForTurn);
    const std::jthread patient(produce, &crew, Crew::Guest::Stay::kForJob);
  }
  EXPECT_TRUE(testing::Await([&] { return open_jobs == 0; }));
}

}  // namespace
}  // namespace lamppost::kv
