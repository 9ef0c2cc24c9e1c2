#include "services/kv/snapshot/backup_folder.h"

#include <sys/stat.h>

#include <algorithm>
#include <filesystem>
#include <fstream>
#include <functional>
#include <set>
#include <system_error>

#include "absl/strings/str_cat.h"
#include "absl/strings/strip.h"
#include "services/kv/snapshot/restore.h"
#include "services/kv/snapshot/snapshot_file.h"

namespace lamppost::kv {
namespace {

constexpr char kTimeFormat[] = "%Y-%m-%dT%H%M%SZ";
constexpr char kWithKeys[] = ".snapshot";
constexpr char kWithoutKeys[] = ".empty.snapshot";

std::vector<std::filesystem::path> FilesIn(const std::string& folder) {
  std::vector<std::filesystem::path> paths;
  std::error_code error;
  for (std::filesystem::directory_iterator it(folder, error), end; it != end; it.increment(error))
    paths.push_back(it->path());
  return paths;
}

// Returns the newest first.
std::vector<std::string> BackupsNamed(const char* ending, const std::string& folder,
                                      const std::string& node_id) {
  std::vector<std::string> paths;
  for (const std::filesystem::path& path : FilesIn(folder)) {
    absl::Time time;
    const std::string name = path.filename();
    absl::string_view stem = name;
    if (!absl::ConsumeSuffix(&stem, ending)) continue;
    if (absl::ParseTime(kTimeFormat, absl::StripSuffix(stem, "-" + node_id), &time, nullptr))
      paths.push_back(path);
  }
  std::ranges::sort(paths, std::greater());
  return paths;
}

// Returns the date with which the name of a backup begins.
std::string DayOfBackup(const std::filesystem::path& path) {
  const std::string name = path.filename();
  return name.substr(0, name.find('T'));
}

// Reads no further than the header.
std::optional<SnapshotHeader> ReadHeaderOfBackup(const std::string& path) {
  struct HeaderSink : SnapshotSink {
    absl::Status Begin(const SnapshotHeader& found) override {
      header = found;
      return absl::CancelledError();
    }
    absl::Status Add(const std::string&, const Version&) override { return absl::CancelledError(); }

    std::optional<SnapshotHeader> header;
  } sink;
  SnapshotReader reader(&sink);
  std::ifstream file(path, std::ios::binary);
  char bytes[4096];
  do {
    file.read(bytes, sizeof(bytes));
  } while (reader.Read({bytes, static_cast<size_t>(file.gcount())}).ok() && file);
  return sink.header;
}

}  // namespace

std::optional<BackupState> ReadBackupState(const std::string& folder, absl::Time now) {
  struct stat of_folder{};
  if (stat(folder.c_str(), &of_folder) != 0) return std::nullopt;
  BackupState state;
  for (const std::filesystem::path& path : FilesIn(folder)) {
    state.has_failed |= path.filename() == kBackupFailedFile;
    struct stat file{};
    if (path.extension() != ".snapshot" || stat(path.c_str(), &file) != 0) continue;
    if (S_ISREG(file.st_mode) && file.st_size > 0)
      state.saved = std::max(state.saved, std::optional(absl::FromTimeT(file.st_mtime)));
  }
  state.is_overdue = now - state.saved.value_or(absl::FromTimeT(of_folder.st_mtime)) > kBackupOverdueAfter;
  return state;
}

std::string BackupName(absl::Time time, const std::string& node_id, uint64_t keys) {
  return absl::StrCat(absl::FormatTime(kTimeFormat, time, absl::UTCTimeZone()), "-", node_id,
                      keys > 0 ? kWithKeys : kWithoutKeys);
}

std::vector<std::string> BackupsWithKeys(const std::string& folder, const std::string& node_id) {
  return BackupsNamed(kWithKeys, folder, node_id);
}

std::optional<DatedBackup> FindNewestBackup(const std::string& folder) {
  std::optional<DatedBackup> newest;
  for (const std::filesystem::path& path : FilesIn(folder)) {
    // The count in the header includes expired keys and stored scripts, so the name must also be checked.
    if (path.extension() != kWithKeys || path.string().ends_with(kWithoutKeys)) continue;
    if (std::error_code ignored; !std::filesystem::is_regular_file(path, ignored)) continue;
    const std::optional<SnapshotHeader> header = ReadHeaderOfBackup(path);
    if (!header || header->state.keys == 0) continue;
    const absl::Time created = absl::FromUnixMillis(static_cast<int64_t>(header->created_unix_ms));
    if (!newest || created > newest->created) newest = {path, created};
  }
  return newest;
}

std::vector<std::string> UnfinishedBackups(const std::string& folder) {
  std::vector<std::string> paths;
  for (const std::filesystem::path& path : FilesIn(folder)) {
    const std::string name = path.filename();
    if (name.substr(0, name.find('.')) == kIncomingBackupFile && path.extension() != kWithKeys)
      paths.push_back(path);
  }
  return paths;
}

std::vector<std::string> SurplusBackups(const std::string& folder, const std::string& node_id,
                                        const std::string& newest, size_t keep) {
  std::vector<std::string> surplus = BackupsNamed(kWithoutKeys, folder, node_id);
  const std::vector<std::string> with_keys = BackupsWithKeys(folder, node_id);
  std::set<std::string> days;
  for (size_t i = 0; i < with_keys.size(); ++i) {
    const bool is_last_of_day = days.insert(DayOfBackup(with_keys[i])).second;
    const bool is_kept = i < keep || (is_last_of_day && days.size() <= keep);
    if (!is_kept) surplus.push_back(with_keys[i]);
  }
  std::erase(surplus, newest);
  if (const std::optional<SnapshotHeader> header = ReadHeaderOfBackup(newest)) {
    const StoreHistory store = {header->state.cluster_id.value, header->state.version_vector};
    std::erase(surplus, UnrestoredBackup(ReadBackupHistories(folder, node_id), store));
  }
  return surplus;
}

std::vector<BackupHistory> ReadBackupHistories(const std::string& folder, const std::string& node_id) {
  std::vector<BackupHistory> backups;
  for (const std::string& path : BackupsWithKeys(folder, node_id)) {
    if (const std::optional<SnapshotHeader> header = ReadHeaderOfBackup(path)) {
      backups.push_back(
          {path, header->created_unix_ms, header->state.cluster_id.value, header->state.version_vector});
    }
  }
  return backups;
}

// An empty start and a restore both choose a new cluster id, and release 1.0.0 did not mark the id of a
// restore. But a restore keeps the version vector, and a version vector never loses an origin. So the store
// also comes from a restore if one of its origins
//   1. also occurs in a backup of another cluster id, because origins are random; or
//   2. has ended before such a backup was saved. Suppose that a pair starts empty and takes a backup, and
//      that the operator then restores an earlier backup. Rotation deletes the restored backup first.
std::string UnrestoredBackup(const std::vector<BackupHistory>& backups, const StoreHistory& store) {
  if (IsRestoredClusterId(store.cluster_id)) return "";
  std::string newest;
  for (const BackupHistory& backup : backups) {
    if (backup.cluster_id == store.cluster_id) continue;
    for (const auto& [origin, counter] : store.version_vector) {
      const bool is_older = store.has_hybrid_clock && counter > 0 && counter / 1000 < backup.created_unix_ms;
      if (backup.version_vector.At(origin) > 0 || is_older) return "";
    }
    if (newest.empty()) newest = backup.path;
  }
  return newest;
}

}  // namespace lamppost::kv
