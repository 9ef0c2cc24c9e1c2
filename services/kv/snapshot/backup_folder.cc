#include "services/kv/snapshot/backup_folder.h"

#include <sys/stat.h>

#include <algorithm>
#include <filesystem>
#include <functional>
#include <set>
#include <system_error>

#include "absl/strings/str_cat.h"
#include "absl/strings/strip.h"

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

}  // namespace

std::optional<BackupState> ReadBackupState(const std::string& folder, absl::Time now) {
  struct stat of_folder {};
  if (stat(folder.c_str(), &of_folder) != 0) return std::nullopt;
  BackupState state;
  for (const std::filesystem::path& path : FilesIn(folder)) {
    state.has_failed |= path.filename() == kBackupFailedFile;
    struct stat file {};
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
  return surplus;
}

}  // namespace lamppost::kv
