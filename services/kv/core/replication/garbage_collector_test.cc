#include "services/kv/core/replication/garbage_collector.h"

#include <optional>

#include "gtest/gtest.h"
#include "services/kv/core/testing/parts_fixture.h"

namespace lamppost::kv {
namespace {

using GarbageCollectorTest = testing::PartsTest;

TEST_F(GarbageCollectorTest, CollectsStableTombstonesAndRemembersTheirCounters) {
  Write("x", "1");
  const Timestamp deletion = Write("x", std::nullopt).version.timestamp;
  Commit();
  collector_.CollectTombstones([&] { return deletion.counter - 1; });
  EXPECT_TRUE(data_.gc_watermark().empty());
  group_.now_ms += options_.heartbeat_ms;
  collector_.CollectTombstones([&] { return deletion.counter; });
  EXPECT_TRUE(data_.gc_watermark().Covers(deletion));
  EXPECT_EQ(data_.state().tombstones, 0u);
}

TEST_F(GarbageCollectorTest, RemovedNodeCollectsNoTombstones) {
  const Timestamp deletion = Write("x", std::nullopt).version.timestamp;
  Commit();
  node_.BecomeRemoved();
  collector_.CollectTombstones([&] { return deletion.counter; });
  EXPECT_EQ(data_.state().tombstones, 1u);
  EXPECT_TRUE(data_.gc_watermark().empty());
}

}  // namespace
}  // namespace lamppost::kv
