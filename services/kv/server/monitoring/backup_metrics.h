// Reports the age of the newest backup. It looks at the files, because a node that has sent a snapshot cannot
// know whether its client has stored it.
#ifndef LAMPPOST_SERVICES_KV_SERVER_MONITORING_BACKUP_METRICS_H_
#define LAMPPOST_SERVICES_KV_SERVER_MONITORING_BACKUP_METRICS_H_

#include <prometheus/collectable.h>

#include <string>
#include <utility>

#include "services/server/monitoring/metrics.h"

namespace lamppost::kv {

// Thread-safe.
class BackupMetrics : public prometheus::Collectable {
 public:
  // With an empty name, the metrics have no series. A missing or unreadable directory has no backups.
  explicit BackupMetrics(std::string directory) : directory_(std::move(directory)) {}

  MetricFamilies Collect() const override;

 private:
  const std::string directory_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_MONITORING_BACKUP_METRICS_H_
