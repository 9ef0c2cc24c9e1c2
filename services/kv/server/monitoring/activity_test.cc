#include "services/kv/server/monitoring/activity.h"
#include "services/common/duration_proto.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <chrono>
#include <vector>

namespace lamppost::kv {
namespace {

class ActivityTest : public ::testing::Test {
 protected:
  using Lines = std::vector<std::string>;

  ActivityTest() {
    status_.set_state(v1::NODE_STATE_SERVING);
    status_.mutable_disk()->set_free_bytes(uint64_t{10} << 30);
    peer_->set_node_id("B");
    peer_->set_state(v1::PEER_STATE_LIVE);
    *peer_->mutable_last_answer_age() = DurationOfMs(0);
    Pass(1000);
  }

  // Returns what is logged during this time.
  Lines Pass(uint64_t ms, uint64_t step_ms = 250) {
    for (uint64_t passed_ms = 0; passed_ms < ms; passed_ms += step_ms) {
      *status_.mutable_uptime() = DurationOfMs(MsOf(status_.uptime()) + step_ms);
      if (peer_->has_last_answer_age())
        *peer_->mutable_last_answer_age() =
            DurationOfMs(answers_ ? 0 : MsOf(peer_->last_answer_age()) + step_ms);
      JudgeHealth(&status_);
      log_.Observe(status_, MsOf(status_.uptime()));
    }
    return std::exchange(lines_, {});
  }
  v1::Health HealthNow() {
    JudgeHealth(&status_);
    return status_.health();
  }

  v1::StatusResponse status_;
  v1::PeerStatus* const peer_ = status_.add_peers();
  bool answers_ = true;
  RequestMeter meter_;
  Lines lines_;
  ActivityLog log_{&meter_, [this](LogLevel, const std::string& text) { lines_.push_back(text); }};
};

TEST_F(ActivityTest, WritesOnTheirWayAreInSync) {
  peer_->set_lag_keys(500);
  *peer_->mutable_lag() = DurationOfMs(999);
  EXPECT_EQ(HealthNow(), v1::HEALTH_IN_SYNC);
  *peer_->mutable_lead() = DurationOfMs(1000);
  EXPECT_EQ(HealthNow(), v1::HEALTH_BEHIND);
  peer_->set_divergent_buckets(1);
  EXPECT_EQ(HealthNow(), v1::HEALTH_DIVERGED);
  *peer_->mutable_last_answer_age() = DurationOfMs(2001);
  EXPECT_EQ(HealthNow(), v1::HEALTH_UNREACHABLE);
}

TEST_F(ActivityTest, ABusyPrimaryIsNotUnreachable) {
  status_.set_node_id("A");
  status_.mutable_pair()->set_primary("B");
  for (const char* id : {"A", "B"}) status_.mutable_pair()->add_in_sync(id);
  *peer_->mutable_last_answer_age() = DurationOfMs(20'000);
  EXPECT_EQ(HealthNow(), v1::HEALTH_IN_SYNC);
  status_.mutable_pair()->clear_primary();
  EXPECT_EQ(HealthNow(), v1::HEALTH_UNREACHABLE);
}

TEST_F(ActivityTest, LogsALostPeerItsReturnAndItsCatchUpOnceEach) {
  answers_ = false;
  peer_->set_state(v1::PEER_STATE_DOWN);
  peer_->set_detail("connection refused");
  EXPECT_EQ(Pass(3000), Lines{"peer B is unreachable: connection refused"});
  EXPECT_EQ(Pass(76'750), Lines());
  answers_ = true;
  peer_->set_state(v1::PEER_STATE_CATCHING_UP);
  peer_->set_catch_up_bytes_sent(100);
  EXPECT_EQ(Pass(5000), (Lines{"peer B is back after 1m20s", "the catch-up of peer B has started"}));
  peer_->set_state(v1::PEER_STATE_LIVE);
  peer_->set_catch_up_bytes_sent(300);
  EXPECT_EQ(Pass(60'000), Lines{"the catch-up of peer B has finished: 300 B in 5s"});
  peer_->set_catch_up_bytes_sent(400);
  EXPECT_EQ(Pass(10'000), Lines()) << "a relayed write";
}

TEST_F(ActivityTest, DoesNotBlameThePeersForItsOwnStall) {
  answers_ = false;
  EXPECT_THAT(Pass(80'000, 80'000),
              ::testing::ElementsAre(::testing::StartsWith("the node was stalled for 1m20s")));
  answers_ = true;
  EXPECT_EQ(Pass(10'000), Lines());
  answers_ = false;
  EXPECT_EQ(Pass(3000), Lines{"peer B is unreachable: it is connected, but does not respond"});
}

TEST_F(ActivityTest, LogsConflictsAsOneCountPerMinute) {
  for (int second = 1; second <= 60; ++second) {
    status_.set_conflicts(2 * second);
    EXPECT_EQ(Pass(1000), Lines());
  }
  EXPECT_THAT(Pass(600'000),
              ::testing::ElementsAre(::testing::StartsWith("120 conflicts in the last minute")));
}

TEST_F(ActivityTest, KeepsTheLastFifteenMinutes) {
  Pass(3'600'000 - 1000);
  for (int us = 1; us <= 1000; ++us) meter_.Record(std::chrono::microseconds(us));
  status_.set_conflicts(3);
  Pass(ActivityLog::kSampleMs);
  v1::Activity activity;
  log_.Fill(&activity);
  ASSERT_EQ(activity.samples_size(), 180);
  const v1::ActivitySample& last = activity.samples(179);
  EXPECT_EQ(last.requests(), 1000u);
  EXPECT_EQ(last.median_latency().nanos(), 511'000);
  EXPECT_EQ(last.p99_latency().nanos(), 1'023'000);
  EXPECT_EQ(last.conflicts(), 3u);
  EXPECT_EQ(activity.samples(178).requests(), 0u);
}

}  // namespace
}  // namespace lamppost::kv
