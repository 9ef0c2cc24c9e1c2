#include "services/kv/server/monitoring/backup_metrics.h"

#include "absl/time/clock.h"
#include "services/kv/snapshot/backup_folder.h"

namespace lamppost::kv {

MetricFamilies BackupMetrics::Collect() const {
  MetricFamilyBuilder saved(prometheus::MetricType::Gauge, "lamppost_kv_last_backup_timestamp_seconds",
                            "Time of the newest backup, in Unix time; 0 if there is no backup.");
  MetricFamilyBuilder failed(prometheus::MetricType::Gauge, "lamppost_kv_last_backup_failed",
                             "1 if the latest attempt to save a backup or to run its command has failed.");
  if (!directory_.empty()) {
    const BackupState state = ReadBackupState(directory_, absl::Now()).value_or(BackupState());
    saved.Add(static_cast<double>(absl::ToUnixSeconds(state.saved.value_or(absl::UnixEpoch()))));
    failed.Add(state.has_failed ? 1 : 0);
  }
  MetricFamilies families;
  saved.MoveTo(&families);
  failed.MoveTo(&families);
  return families;
}

}  // namespace lamppost::kv
