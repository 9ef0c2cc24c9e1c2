#include "services/kv/server/monitoring/backup_metrics.h"

#include <sys/stat.h>

#include <algorithm>
#include <ctime>
#include <filesystem>
#include <system_error>

namespace lamppost::kv {
namespace {

time_t NewestBackupTime(const std::string& directory) {
  time_t newest = 0;
  std::error_code error;
  for (std::filesystem::directory_iterator it(directory, error), end; it != end; it.increment(error)) {
    struct stat file {};
    if (it->path().extension() != ".snapshot" || stat(it->path().c_str(), &file) != 0) continue;
    if (S_ISREG(file.st_mode) && file.st_size > 0) newest = std::max(newest, file.st_mtime);
  }
  return newest;
}

}  // namespace

MetricFamilies BackupMetrics::Collect() const {
  MetricFamilyBuilder family(prometheus::MetricType::Gauge, "lamppost_kv_last_backup_seconds",
                             "When the newest backup was saved, in seconds since 1970; 0: there is none.");
  if (!directory_.empty()) family.Add(static_cast<double>(NewestBackupTime(directory_)));
  MetricFamilies families;
  family.MoveTo(&families);
  return families;
}

}  // namespace lamppost::kv
