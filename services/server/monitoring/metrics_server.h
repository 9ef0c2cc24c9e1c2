// Serves metrics to Prometheus over plain HTTP at /metrics. It has neither authentication nor TLS, so it
// should listen only on loopback.
#ifndef LAMPPOST_SERVICES_SERVER_MONITORING_METRICS_SERVER_H_
#define LAMPPOST_SERVICES_SERVER_MONITORING_METRICS_SERVER_H_

#include <prometheus/collectable.h>

#include <memory>
#include <vector>

#include "absl/status/statusor.h"
#include "services/common/address.h"
#include "services/server/http/http_server.h"

namespace lamppost {

class MetricsServer {
 public:
  using Collectables = std::vector<std::shared_ptr<prometheus::Collectable>>;

  // Starts to serve the metrics of these objects. Every request calls Collect of each object on the server's
  // thread, so Collect must return quickly. Logs the port as the field metrics_port. Errors as for BindPort.
  static absl::StatusOr<std::unique_ptr<MetricsServer>> Start(const Address& address,
                                                              Collectables collectables);

  // The port that the server listens on. If the address has port 0, the system has chosen it.
  int port() const { return port_; }

 private:
  explicit MetricsServer(Collectables collectables);
  HttpAnswer AnswerTo(const HttpRequest& request) const;

  const Collectables collectables_;
  int port_ = 0;
  HttpServer server_;  // Last, so that it is destroyed first.
};

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_MONITORING_METRICS_SERVER_H_
