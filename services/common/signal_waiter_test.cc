#include "services/common/signal_waiter.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>
#include <signal.h>
#include <stdlib.h>
#include <unistd.h>

#include <thread>

namespace lamppost {
namespace {

// Each test body runs in a process of its own, because it changes the signal handling.
class SignalWaiterTest : public ::testing::Test {
 protected:
  SignalWaiterTest() { testing::FLAGS_gtest_death_test_style = "threadsafe"; }
};

[[noreturn]] void EndAtFirstSignal(int signal_number) {
  SignalWaiter signals;
  std::thread other([] { pause(); });  // A thread that starts later must not receive the signal.
  other.detach();
  kill(getpid(), signal_number);
  _exit(signals.Wait() == SignalWaiter::Woken::kBySignal ? 7 : 8);
}

[[noreturn]] void EndAtSecondSignal() {
  SignalWaiter signals;
  kill(getpid(), SIGTERM);
  if (signals.Wait() != SignalWaiter::Woken::kBySignal) _exit(8);
  kill(getpid(), SIGINT);
  pause();
  _exit(9);
}

[[noreturn]] void SurviveTheSecondSignal() {
  SignalWaiter signals(SignalWaiter::Second::kWaits);
  kill(getpid(), SIGTERM);
  if (signals.Wait() != SignalWaiter::Woken::kBySignal) _exit(8);
  kill(getpid(), SIGINT);
  std::thread other([] { kill(getpid(), SIGTERM); });
  other.join();
  _exit(7);
}

[[noreturn]] void EndByWake() {
  SignalWaiter signals;
  std::thread waker([&] { signals.Wake(); });
  const auto woken = signals.Wait();
  waker.join();
  _exit(woken == SignalWaiter::Woken::kByProgram ? 7 : 8);
}

[[noreturn]] void EndBySignalDespiteAnEarlierWake() {
  SignalWaiter signals;
  signals.Wake();
  kill(getpid(), SIGTERM);
  _exit(signals.Wait() == SignalWaiter::Woken::kBySignal ? 7 : 8);
}

[[noreturn]] void EndAfterWakesAndASignal() {
  SignalWaiter signals;
  for (int i = 0; i < 2; ++i) {
    signals.Wake();
    if (signals.WaitOrWake() != SignalWaiter::Woken::kByProgram) _exit(8);
  }
  kill(getpid(), SIGTERM);  // Would end the process if the waiter no longer handled it.
  _exit(signals.WaitOrWake() == SignalWaiter::Woken::kBySignal ? 7 : 9);
}

TEST_F(SignalWaiterTest, QueuesTheSecondSignalIfConfigured) {
  EXPECT_EXIT(SurviveTheSecondSignal(), ::testing::ExitedWithCode(7), "");
}

TEST_F(SignalWaiterTest, CanWaitAgainAfterAWake) {
  EXPECT_EXIT(EndAfterWakesAndASignal(), ::testing::ExitedWithCode(7), "");
}

TEST_F(SignalWaiterTest, ReportsTheFirstSignal) {
  EXPECT_EXIT(EndAtFirstSignal(SIGTERM), ::testing::ExitedWithCode(7), "");
  EXPECT_EXIT(EndAtFirstSignal(SIGINT), ::testing::ExitedWithCode(7), "");
}

TEST_F(SignalWaiterTest, SecondSignalEndsTheProcess) {
  EXPECT_EXIT(EndAtSecondSignal(), ::testing::KilledBySignal(SIGINT), "");
}

TEST_F(SignalWaiterTest, ReportsAWakeUnlessThereIsASignal) {
  EXPECT_EXIT(EndByWake(), ::testing::ExitedWithCode(7), "");
  EXPECT_EXIT(EndBySignalDespiteAnEarlierWake(), ::testing::ExitedWithCode(7), "");
}

}  // namespace
}  // namespace lamppost
