#include "services/server/grpc/call_context.h"

#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "services/common/error.h"

namespace lamppost {
namespace {

// Captures a reservation, so that the test can complete it.
struct Reservation {
  uint64_t counter = 0;
  std::function<void(absl::Status)> next;

  CallContext::ReserveFn Fn() {
    return [this](uint64_t wanted, std::function<void(absl::Status)> then) {
      counter = wanted;
      next = std::move(then);
    };
  }
};

TEST(CallContextTest, AdmitsACounterWithinTheReservationAtOnce) {
  LamportClock clock(0);
  clock.Reserve(LamportClock::kBlock);
  Reservation reservation;
  CallContext call_context("A", &clock, reservation.Fn());
  bool admitted = false;
  EXPECT_FALSE(call_context.AdmitNow({nullptr, 41})) << "the counter is ahead of the clock";
  call_context.Admit(
      {nullptr, 41}, [&](uint64_t counter) { admitted = counter == 42; },
      [](const absl::Status& status) { FAIL() << status; });
  EXPECT_TRUE(admitted);
  EXPECT_EQ(call_context.AdmitNow({nullptr, 7}), 43u);
  EXPECT_EQ(call_context.Tick(), 44u);
  clock::v1::Timestamp stamp;
  call_context.set_incarnation(7);
  call_context.ShowClock(&stamp);
  EXPECT_EQ(stamp.counter(), 44u);
  EXPECT_EQ(stamp.node_id(), "A");
  EXPECT_EQ(stamp.incarnation(), 7u);
}

TEST(CallContextTest, ExtendsTheReservationBeforeAdmittingAHigherCounter) {
  LamportClock clock(0);
  clock.Reserve(LamportClock::kBlock);
  Reservation reservation;
  CallContext call_context("A", &clock, reservation.Fn());
  const uint64_t counter = 2 * LamportClock::kBlock;
  bool admitted = false;
  absl::Status refusal;
  call_context.Admit(
      {nullptr, counter}, [&](uint64_t) { admitted = true; },
      [&](const absl::Status& status) { refusal = status; });
  EXPECT_FALSE(admitted);
  ASSERT_EQ(reservation.counter, counter);
  clock.Reserve(counter + LamportClock::kBlock);
  reservation.next(absl::OkStatus());
  EXPECT_TRUE(admitted);
  EXPECT_TRUE(refusal.ok());
  EXPECT_GT(clock.now(), counter);
}

TEST(CallContextTest, RejectsAMessageIfTheReservationFails) {
  LamportClock clock(0);
  Reservation reservation;
  CallContext call_context("A", &clock, reservation.Fn());
  absl::Status refusal;
  call_context.Admit(
      {nullptr, 5}, [](uint64_t) { FAIL(); }, [&](const absl::Status& status) { refusal = status; });
  reservation.next(absl::UnavailableError("no store"));
  EXPECT_EQ(refusal.message(), "no store");
}

TEST(CallContextTest, RejectsACounterTooFarAheadWithoutMovingTheClock) {
  LamportClock clock(0);
  clock.Reserve(LamportClock::kBlock);
  Reservation reservation;
  CallContext call_context("A", &clock, reservation.Fn());
  absl::Status refusal;
  call_context.Admit(
      {nullptr, ~uint64_t{0}}, [](uint64_t) { FAIL(); },
      [&](const absl::Status& status) { refusal = status; });
  EXPECT_EQ(ErrorReason(refusal), "CLOCK_TOO_FAR_AHEAD");
  EXPECT_EQ(clock.now(), 0u);
}

// Otherwise a client that always sends a counter just within the limit could push the clock without end.
TEST(CallContextTest, LimitsTheClockJumpsOfClientsAndOfLinks) {
  LamportClock clock(0);
  clock.Reserve(LamportClock::kCounterMax);
  Reservation reservation;
  CallContext call_context("A", &clock, reservation.Fn());
  size_t refused = 0;
  for (int i = 0; i < 200; ++i) {
    call_context.Admit(
        {nullptr, clock.now() + (JumpBudget::kBurst >> (i % 40))}, [](uint64_t) {},
        [&](const absl::Status&) { ++refused; });
  }
  EXPECT_GT(refused, 0u);
  EXPECT_LT(clock.now(), 2 * JumpBudget::kBurst);
  const uint64_t far = uint64_t{1} << 62;
  JumpBudget budget;
  EXPECT_TRUE(absl::IsOutOfRange(call_context.CheckJump(far, &budget)));
}

}  // namespace
}  // namespace lamppost
