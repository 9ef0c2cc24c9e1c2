// Metrics that both servers report about their process.
#ifndef LAMPPOST_SERVICES_SERVER_MONITORING_PROCESS_METRICS_H_
#define LAMPPOST_SERVICES_SERVER_MONITORING_PROCESS_METRICS_H_

#include <prometheus/collectable.h>

#include <cstdint>
#include <functional>
#include <string>
#include <utility>

#include "absl/time/time.h"
#include "services/server/monitoring/metrics.h"

namespace lamppost {

// Metrics of the process: memory, CPU time, files and threads. Uses the names of Prometheus's own client
// libraries. Unreadable values are 0. Thread-safe.
class ProcessMetrics : public prometheus::Collectable {
 public:
  // memory_bytes_max: as in ServerSettings. `program` and `version` become labels of lamppost_build_info.
  ProcessMetrics(std::string program, std::string version, uint64_t memory_bytes_max);

  MetricFamilies Collect() const override;

 private:
  const std::string program_;
  const std::string version_;
  const uint64_t memory_bytes_max_;
  const double ticks_per_second_;
  const double start_unix_seconds_;
};

// The expiry of the server's certificate. As thread-safe as not_after.
class CertificateMetrics : public prometheus::Collectable {
 public:
  // not_after: empty without TLS.
  explicit CertificateMetrics(std::function<absl::Time()> not_after) : not_after_(std::move(not_after)) {}

  MetricFamilies Collect() const override {
    MetricFamilies families;
    AddGauge(&families, "lamppost_tls_certificate_expiry_timestamp_seconds",
             "Expiry of the server's certificate, in Unix time; 0 without TLS.",
             not_after_ ? static_cast<double>(absl::ToUnixSeconds(not_after_())) : 0);
    return families;
  }

 private:
  const std::function<absl::Time()> not_after_;
};

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_MONITORING_PROCESS_METRICS_H_
