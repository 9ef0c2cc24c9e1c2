#include "services/rpc/server/store_watch.h"

#include <cstdint>

#include "gtest/gtest.h"

namespace lamppost::rpc {
namespace {

constexpr uint64_t kStart = 1000;
constexpr uint64_t kOutageMs = StoreWatch::kFailureTimeoutMs;

TEST(StoreWatchTest, ReportsUnavailableOnlyAfterErrorsPersist) {
  StoreWatch watch(kStart);
  watch.Submitted(1, kStart);
  watch.Answered(1, AnswerKind::kUnavailable, kStart + 10);
  EXPECT_EQ(watch.StateAt(kStart + 10), StoreState::kAvailable);
  watch.Submitted(2, kStart + 1000);
  watch.Answered(2, AnswerKind::kUnavailable, kStart + 1010);
  EXPECT_EQ(watch.StateAt(kStart + kOutageMs - 1), StoreState::kAvailable);
  EXPECT_EQ(watch.StateAt(kStart + kOutageMs), StoreState::kUnavailable);
  watch.Answered(3, AnswerKind::kGood, kStart + 5000);
  EXPECT_EQ(watch.StateAt(kStart + 5000), StoreState::kAvailable);
}

TEST(StoreWatchTest, ReportsUnavailableIfAnswersAreMissing) {
  StoreWatch watch(kStart);
  EXPECT_EQ(watch.StateAt(kStart + 100 * kOutageMs), StoreState::kAvailable);  // There was no request.
  watch.Submitted(2, kStart);
  EXPECT_EQ(watch.StateAt(kStart + kOutageMs - 1), StoreState::kAvailable);
  EXPECT_EQ(watch.StateAt(kStart + kOutageMs), StoreState::kUnavailable);
  // A single slow request does not count if others are answered.
  watch.Answered(2, AnswerKind::kGood, kStart + kOutageMs);
  EXPECT_EQ(watch.StateAt(kStart + kOutageMs + 1), StoreState::kAvailable);
  EXPECT_EQ(watch.StateAt(kStart + 2 * kOutageMs), StoreState::kUnavailable);
  watch.Answered(1, AnswerKind::kGood, kStart + 2 * kOutageMs);
  EXPECT_EQ(watch.StateAt(kStart + 100 * kOutageMs), StoreState::kAvailable);
}

TEST(StoreWatchTest, StaysUnavailableIfALateAnswerIsAnError) {
  StoreWatch watch(kStart);
  watch.Submitted(1, kStart);
  watch.Answered(1, AnswerKind::kUnavailable, kStart + kOutageMs);
  EXPECT_EQ(watch.StateAt(kStart + kOutageMs), StoreState::kUnavailable);
}

TEST(StoreWatchTest, SendsTheNextProbeOnlyAfterAnAnswer) {
  StoreWatch watch(kStart);
  EXPECT_FALSE(watch.TakeProbe(7, kStart));
  const uint64_t due = kStart + StoreWatch::kProbeIntervalMs;
  EXPECT_EQ(watch.NextMs(kStart), due);
  EXPECT_TRUE(watch.TakeProbe(7, due));
  EXPECT_FALSE(watch.TakeProbe(8, due + 10 * kOutageMs));
  EXPECT_EQ(watch.StateAt(due + kOutageMs), StoreState::kUnavailable);
  watch.Answered(7, AnswerKind::kGood, due + kOutageMs);
  EXPECT_EQ(watch.StateAt(due + kOutageMs), StoreState::kAvailable);
  EXPECT_FALSE(watch.TakeProbe(8, due + kOutageMs));
  EXPECT_TRUE(watch.TakeProbe(8, due + kOutageMs + StoreWatch::kProbeIntervalMs));
}

}  // namespace
}  // namespace lamppost::rpc
