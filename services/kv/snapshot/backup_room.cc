#include "services/kv/snapshot/backup_room.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include <algorithm>

#include "services/storage/compactor.h"

namespace lamppost::kv {

std::optional<DiskSample> SampleDisk(int fd) {
  struct stat file {};
  struct statvfs disk {};
  if (fstat(fd, &file) != 0 || !(S_ISREG(file.st_mode) || S_ISDIR(file.st_mode))) return std::nullopt;
  // Some network file systems report no size at all.
  if (fstatvfs(fd, &disk) != 0 || disk.f_blocks == 0) return std::nullopt;
  return DiskSample{file.st_dev, uint64_t{disk.f_blocks} * disk.f_frsize,
                    uint64_t{disk.f_bavail} * disk.f_frsize};
}

std::optional<DiskSample> SampleDisk(const std::string& path) {
  const int fd = open(path.c_str(), O_PATH | O_CLOEXEC);
  if (fd < 0) return std::nullopt;
  const std::optional<DiskSample> sample = SampleDisk(fd);
  close(fd);
  return sample;
}

bool SharesSpace(const DiskSample& before, const DiskSample& other, const DiskSample& after) {
  const bool looks_same = other.device == before.device && other.capacity_bytes == before.capacity_bytes;
  const uint64_t slack_bytes = looks_same ? Compactor::kRoomBytesMax : 0;
  return other.free_bytes + slack_bytes >= std::min(before.free_bytes, after.free_bytes) &&
         other.free_bytes <= std::max(before.free_bytes, after.free_bytes) + slack_bytes;
}

uint64_t RoomOfNode(uint64_t store_bytes, uint64_t reserve_bytes) {
  const uint64_t margin_bytes = std::clamp(reserve_bytes, uint64_t{8} << 20, uint64_t{64} << 20);
  return reserve_bytes + std::min(store_bytes, Compactor::kRoomBytesMax) + margin_bytes;
}

uint64_t MissingBackupBytes(const std::string& folder, uint64_t snapshot_bytes,
                            const std::string& data_directory, uint64_t room_bytes) {
  const std::optional<DiskSample> before = SampleDisk(folder);
  const std::optional<DiskSample> of_data = SampleDisk(data_directory);
  const std::optional<DiskSample> after = SampleDisk(folder);
  if (!before || !after) return 0;
  const bool is_shared = of_data && SharesSpace(*before, *of_data, *after);
  const uint64_t needed_bytes = snapshot_bytes + snapshot_bytes / 4 + (is_shared ? room_bytes : 0);
  return needed_bytes - std::min(needed_bytes, after->free_bytes);
}

}  // namespace lamppost::kv
