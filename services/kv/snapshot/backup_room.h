// Decides how much of a disk a backup may take. A node uses these rules for its status, and `lamppost
// snapshot` while it writes.
//
// Thread-safe.
#ifndef LAMPPOST_SERVICES_KV_SNAPSHOT_BACKUP_ROOM_H_
#define LAMPPOST_SERVICES_KV_SNAPSHOT_BACKUP_ROOM_H_

#include <cstdint>
#include <optional>
#include <string>

namespace lamppost::kv {

// A file system at one moment.
struct DiskSample {
  uint64_t device = 0;
  uint64_t capacity_bytes = 0;
  uint64_t free_bytes = 0;  // Without the blocks that are reserved for root.
};

// Return nothing after an error, and unless the descriptor or the path belongs to a regular file or a folder.
std::optional<DiskSample> SampleDisk(int fd);
std::optional<DiskSample> SampleDisk(const std::string& path);

// Whether `other` shares its free space with the disk of `before` and `after`, between which it was taken.
// It may come from another container or host. Subvolumes and overlays share their space although their
// devices differ, and hosts from one image have equal devices. So the free space decides, too.
bool SharesSpace(const DiskSample& before, const DiskSample& other, const DiskSample& after);

// Returns the free space that a backup must leave to a node: its reserve, the room to compact a store of this
// size, and a margin for the next writes.
uint64_t RoomOfNode(uint64_t store_bytes, uint64_t reserve_bytes);

// Returns how much free space the folder lacks for a backup that is a quarter larger than snapshot_bytes. If
// it shares its space with the data directory, room_bytes must stay free.
uint64_t MissingBackupBytes(const std::string& folder, uint64_t snapshot_bytes,
                            const std::string& data_directory, uint64_t room_bytes);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SNAPSHOT_BACKUP_ROOM_H_
