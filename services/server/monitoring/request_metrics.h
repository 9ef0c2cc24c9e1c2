// Counts the calls of a gRPC server by method and code, with their latency and the number in flight. An
// interceptor sees every call, whatever API serves it (callback, raw bytes, synchronous).
#ifndef LAMPPOST_SERVICES_SERVER_MONITORING_REQUEST_METRICS_H_
#define LAMPPOST_SERVICES_SERVER_MONITORING_REQUEST_METRICS_H_

#include <grpcpp/support/server_interceptor.h>
#include <prometheus/collectable.h>

#include <memory>
#include <string>
#include <vector>

#include "services/server/monitoring/metrics.h"

namespace lamppost {

// Counts a call when its status is passed to gRPC. Streams are counted without a latency, since their
// duration says nothing about speed. The known methods are fixed at construction, so that callers cannot
// create series; all other methods are counted as "other".
//
// Thread-safe.
class RequestMetrics : public prometheus::Collectable {
 public:
  // `services`: full names. Names without a linked descriptor are ignored.
  explicit RequestMetrics(const std::vector<std::string>& services);
  ~RequestMetrics() override;

  // For ServerOptions::interceptors. May outlive this object.
  std::shared_ptr<grpc::experimental::ServerInterceptorFactoryInterface> interceptors() const;

  MetricFamilies Collect() const override;

 private:
  class Methods;

  const std::shared_ptr<Methods> methods_;
};

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_MONITORING_REQUEST_METRICS_H_
