#include "services/server/monitoring/metrics_server.h"

#include <prometheus/text_serializer.h>

#include <algorithm>
#include <iterator>
#include <utility>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/log.h"
#include "services/common/reasons.h"

namespace lamppost {
namespace {

constexpr HttpLimits kMetricsLimits = [] {
  HttpLimits limits;
  limits.request_ms = 2000;
  limits.write_ms = 2000;
  return limits;
}();

}  // namespace

MetricsServer::MetricsServer(Collectables collectables)
    : collectables_(std::move(collectables)),
      server_(
          [this](const HttpRequest& request, const HttpExchange& exchange) {
            exchange.Send(AnswerTo(request));
            return nullptr;
          },
          kMetricsLimits) {}

absl::StatusOr<std::unique_ptr<MetricsServer>> MetricsServer::Start(const Address& address,
                                                                    Collectables collectables) {
  const absl::StatusOr<std::vector<int>> fds = BindPort(address);
  if (!fds.ok()) return fds.status();
  std::unique_ptr<MetricsServer> server(new MetricsServer(std::move(collectables)));
  server->port_ = PortOf(fds->front());
  if (!server->server_.Listen(*fds)) {
    return MakeError(absl::StatusCode::kUnavailable, reasons::kListenFailed,
                     absl::StrCat("cannot serve metrics on ", address.HostPort()));
  }
  // An operator needs this line only to learn a port that the system has chosen.
  Log(address.port == 0 ? LogLevel::kInfo : LogLevel::kDebug, "serving metrics",
      {{"address", address.host}, {"metrics_port", server->port_}});
  return server;
}

HttpAnswer MetricsServer::AnswerTo(const HttpRequest& request) const {
  if (request.method != "GET") return {405, "text/plain", "use GET\n", {{"allow", "GET"}}};
  if (request.path != "/metrics") return {404, "text/plain", "the metrics are at /metrics\n", {}};
  std::vector<prometheus::MetricFamily> families;
  for (const auto& collectable : collectables_) {
    std::vector<prometheus::MetricFamily> more = collectable->Collect();
    std::move(more.begin(), more.end(), std::back_inserter(families));
  }
  return {
      200, "text/plain; version=0.0.4; charset=utf-8", prometheus::TextSerializer().Serialize(families), {}};
}

}  // namespace lamppost
