#include "services/kv/core/replication/horizon.h"

#include <gtest/gtest.h>

namespace lamppost::kv {
namespace {

class HorizonTest : public ::testing::Test {
 protected:
  // B reports its wall clock and its latest write, while this node has B's writes up to `received`.
  Horizon Advance(uint64_t unix_ms, uint64_t written, uint64_t received) {
    std::vector<Peer> peers;
    SyncAnswer answer;
    answer.clock.origin = b_;
    answer.unix_ms = unix_ms;
    answer.version_vector = {{b_, written}};
    Peer& peer = peers.emplace_back("b", "B");
    peer.mutable_link()->BecomeUp(/*now_ms=*/0);
    peer.RecordAnswer(answer, /*now_ms=*/0);
    return tracker_.Advance({/*stable=*/received, /*unix_ms=*/9000}, {{b_, received}}, peers);
  }

  const Origin b_{"B", 1};
  HorizonTracker tracker_;
};

TEST_F(HorizonTest, WaitsForTheWritesThatPrecedeAReport) {
  EXPECT_EQ(Advance(1000, 5, 5).unix_ms, 1000u);
  const Horizon waiting = Advance(2000, 8, 7);
  EXPECT_EQ(waiting.unix_ms, 1000u) << "the missing write may extend an expiry";
  EXPECT_EQ(waiting.stable, 5u);
  EXPECT_EQ(Advance(3000, 20, 8).unix_ms, 2000u) << "it advances although the peer is always ahead";
}

TEST_F(HorizonTest, DoesNotWaitForLostWrites) {
  EXPECT_EQ(Advance(1000, 8, 5).unix_ms, 0u);
  EXPECT_EQ(Advance(2000, 5, 5).unix_ms, 2000u);
}

TEST_F(HorizonTest, FollowsTheSlowestWallClock) {
  EXPECT_EQ(Advance(20000, 5, 5).unix_ms, 9000u);
  EXPECT_EQ(Advance(500, 8, 5).unix_ms, 500u);
}

}  // namespace
}  // namespace lamppost::kv
