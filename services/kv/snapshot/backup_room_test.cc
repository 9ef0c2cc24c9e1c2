#include "services/kv/snapshot/backup_room.h"

#include "gtest/gtest.h"

namespace lamppost::kv {
namespace {

TEST(BackupRoomTest, RecognisesADiskByItsDeviceAndItsFreeSpace) {
  constexpr uint64_t kGiB = uint64_t{1} << 30;
  const DiskSample before = {.device = 1, .capacity_bytes = 100 * kGiB, .free_bytes = 50 * kGiB};
  const DiskSample after = {.device = 1, .capacity_bytes = 100 * kGiB, .free_bytes = 50 * kGiB - 8192};
  EXPECT_TRUE(SharesSpace(before, {1, 100 * kGiB, 50 * kGiB - 1'000'000}, after)) << "a busy disk";
  EXPECT_TRUE(SharesSpace(before, {2, 60 * kGiB, 50 * kGiB - 4096}, after)) << "a subvolume";
  EXPECT_FALSE(SharesSpace(before, {2, 100 * kGiB, 50 * kGiB + 4096}, after)) << "a disk of the same size";
  EXPECT_FALSE(SharesSpace(before, {1, 100 * kGiB, 40 * kGiB}, after)) << "another host from the same image";
}

}  // namespace
}  // namespace lamppost::kv
