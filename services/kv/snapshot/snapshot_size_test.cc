// The size of a key in a snapshot does not depend on the age of the cluster.
#include <string>

#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"
#include "services/kv/core/testing/aging_cluster.h"
#include "services/kv/snapshot/snapshot_file.h"

namespace lamppost::kv {
namespace {

class SnapshotSizeTest : public ::testing::TestWithParam<ClockKind> {
 protected:
  static constexpr testing::NodeIndex kNodes = testing::AgingCluster::kNodes;
  static constexpr size_t kKeys = 300;

  size_t FileBytes(testing::NodeIndex node) {
    const MemoryStorage& disk = aging_.cluster().disk(node);
    SnapshotWriter writer({"test", "A", 0, ReadState(disk).value()}, disk.Snapshot());
    size_t bytes = 0;
    while (const size_t piece = writer.Next(1 << 20).value().size()) bytes += piece;
    return bytes;
  }
  // Writes keys of 7 bytes with values of 1 byte at all nodes. Returns the average growth of a snapshot.
  double BytesPerNewKey(const char* prefix) {
    const size_t before = FileBytes(0);
    const uint64_t keys_before = aging_.cluster().replicator(0).state().keys;
    for (size_t i = 0; i < kKeys; ++i) {
      aging_.cluster().Advance(10);
      aging_.Put(i % kNodes, absl::StrCat(prefix, 1000 + i));
    }
    aging_.Settle();
    EXPECT_EQ(aging_.cluster().replicator(0).state().keys, keys_before + kKeys);
    return static_cast<double>(FileBytes(0) - before) / kKeys;
  }

  testing::AgingCluster aging_{GetParam()};
};

TEST_P(SnapshotSizeTest, SmallKeyTakesAtMost50BytesAlsoAfterTwelveLostDisks) {
  const double at_first = BytesPerNewKey("new");
  EXPECT_LE(at_first, 50);
  for (size_t lost = 1; lost <= 12; ++lost) aging_.LoseDisk(lost % kNodes);
  ASSERT_EQ(aging_.cluster().replicator(0).version_vector().size(), kNodes + 12);
  const double aged = BytesPerNewKey("old");
  EXPECT_LE(aged, 50);
  EXPECT_LE(aged, at_first + 3) << "only the counter may have become longer";
  RecordProperty("bytes", absl::StrCat(at_first, " ", aged));
  // A node that has copied the keys numbers the origins and the floor in its own order.
  aging_.LoseDisk(1);
  EXPECT_LE(FileBytes(1), 50 * aging_.cluster().replicator(1).state().keys);
}

INSTANTIATE_TEST_SUITE_P(Clocks, SnapshotSizeTest,
                         ::testing::Values(ClockKind::kLogical, ClockKind::kHybrid));

}  // namespace
}  // namespace lamppost::kv
