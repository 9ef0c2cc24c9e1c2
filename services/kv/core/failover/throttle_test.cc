#include "services/kv/core/failover/throttle.h"

#include "gtest/gtest.h"

namespace lamppost::kv {
namespace {

// Simulates a client that writes a batch whenever it has the reply to the previous one. Returns the client's
// throughput in the second minute, in bytes per millisecond.
uint64_t ClientRate(uint64_t batch_bytes, uint64_t link_bytes_per_ms, bool is_link_busy,
                    uint64_t message_ms = 1) {
  Throttle throttle;
  Throttle::Traffic traffic = {.is_link_busy = is_link_busy};
  uint64_t earlier_bytes = 0;
  for (uint64_t now_ms = 0; now_ms < 120'000; ++now_ms) {
    if (now_ms == 60'000) earlier_bytes = traffic.written_bytes;
    if (now_ms % message_ms == 0) traffic.delivered_bytes += link_bytes_per_ms * message_ms;
    if (throttle.Update(now_ms, traffic)) traffic.written_bytes += batch_bytes;
  }
  return (traffic.written_bytes - earlier_bytes) / 60'000;
}

TEST(ThrottleTest, ClientsGetHalfOfABusyLinkWhateverTheirBatches) {
  for (const uint64_t batch_bytes : {300, 5000, 200'000})
    EXPECT_NEAR(ClientRate(batch_bytes, 250, /*is_link_busy=*/true), 125, 5) << batch_bytes;
}

TEST(ThrottleTest, MessagesThatTakeSecondsDoNotChangeTheRate) {
  EXPECT_NEAR(ClientRate(5000, 250, /*is_link_busy=*/true, /*message_ms=*/4300), 125, 5);
}

TEST(ThrottleTest, NeitherAnIdleNorABrokenLinkSlowsClientsDown) {
  EXPECT_EQ(ClientRate(5000, 250, /*is_link_busy=*/false), 5000u);
  EXPECT_EQ(ClientRate(5000, 0, /*is_link_busy=*/true), 5000u);
}

TEST(ThrottleTest, NoReplyWaitsLongerThanAPeriod) {
  EXPECT_EQ(ClientRate(2'000'000, 2, /*is_link_busy=*/true), 2'000'000 / Throttle::kPeriodMs);
}

}  // namespace
}  // namespace lamppost::kv
