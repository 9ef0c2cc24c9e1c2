// A folder of regular backups. `lamppost snapshot rotate` fills it, and a node reports on it.
//
// | file                   | content                                                               |
// |------------------------|-----------------------------------------------------------------------|
// | TIME-ID.snapshot       | a backup of the node ID, from a time such as 2027-01-31T235959Z (UTC) |
// | TIME-ID.empty.snapshot | a backup without keys of the application                              |
// | incoming, incoming.*   | a backup that is being written, or whose process was killed           |
// | FAILED                 | exists from a failed attempt until the next successful one            |
//
// The id lets two nodes copy their backups into one place at the same time. A name without it counts, too.
//
// The functions are thread-safe, and treat an unreadable folder like a missing one.
#ifndef LAMPPOST_SERVICES_KV_SNAPSHOT_BACKUP_FOLDER_H_
#define LAMPPOST_SERVICES_KV_SNAPSHOT_BACKUP_FOLDER_H_

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "absl/time/time.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {

inline constexpr char kBackupFailedFile[] = "FAILED";
inline constexpr char kIncomingBackupFile[] = "incoming";
// A day, with two hours for the change to winter time and for the backup itself.
inline constexpr absl::Duration kBackupOverdueAfter = absl::Hours(26);

struct BackupState {
  std::optional<absl::Time> saved;  // Of the newest *.snapshot, also if an operator has named it.
  bool is_overdue = false;          // Without a backup, the age of the folder counts.
  bool has_failed = false;
};

// Returns nothing if there is no such folder.
std::optional<BackupState> ReadBackupState(const std::string& folder, absl::Time now);

std::string BackupName(absl::Time time, const std::string& node_id, uint64_t keys);
// Returns the paths of the backups with keys, the newest first.
std::vector<std::string> BackupsWithKeys(const std::string& folder, const std::string& node_id);
// Returns the paths of the files that belong to no finished backup.
std::vector<std::string> UnfinishedBackups(const std::string& folder);
// Returns the paths of the backups to delete. Keeps `newest`, the latest `keep` backups with keys, and the
// last backup with keys of each of the latest `keep` days (UTC) that have one. So neither empty nor extra
// backups displace the daily ones. Also keeps the UnrestoredBackup of the store that `newest` is from, which
// may be the only copy of its data. Ignores files with other names.
std::vector<std::string> SurplusBackups(const std::string& folder, const std::string& node_id,
                                        const std::string& newest, size_t keep);

struct DatedBackup {
  std::string path;
  absl::Time created;
};

// Returns the *.snapshot in the folder that has keys, and the latest time in its header. Skips the files
// whose header is unreadable.
std::optional<DatedBackup> FindNewestBackup(const std::string& folder);

// What the header of a backup says about the history of its data.
struct BackupHistory {
  std::string path;
  uint64_t created_unix_ms = 0;
  uint64_t cluster_id = 0;
  VersionVector version_vector;
};

// The same for the store of a running node.
struct StoreHistory {
  uint64_t cluster_id = 0;
  VersionVector version_vector;
  bool has_hybrid_clock = false;  // If so, the counters are microseconds since 1970.
};

// Reads the headers of the backups with keys, the newest first. Skips unreadable files.
std::vector<BackupHistory> ReadBackupHistories(const std::string& folder, const std::string& node_id);
// Suppose that a pair has lost its stores, and has started empty beside its backups. Returns the path of the
// newest backup of the earlier pair. Returns an empty string if there is none, or if the store comes from a
// restore. `backups`: the newest first. Pure.
std::string UnrestoredBackup(const std::vector<BackupHistory>& backups, const StoreHistory& store);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SNAPSHOT_BACKUP_FOLDER_H_
