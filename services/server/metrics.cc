#include "services/server/metrics.h"

#include <dirent.h>
#include <google/protobuf/descriptor.h>
#include <grpcpp/support/interceptor.h>
#include <grpcpp/support/status.h>
#include <prometheus/histogram.h>
#include <prometheus/text_serializer.h>
#include <sys/resource.h>
#include <time.h>
#include <unistd.h>

#include <array>
#include <atomic>
#include <chrono>
#include <cstddef>
#include <cstdint>
#include <fstream>
#include <iterator>
#include <sstream>
#include <utility>
#include <vector>

#include "absl/container/flat_hash_map.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "absl/strings/string_view.h"
#include "absl/time/clock.h"
#include "absl/time/time.h"
#include "services/common/error.h"
#include "services/common/log.h"
#include "services/common/process.h"
#include "services/server/connection_guard.h"

namespace lamppost {

using prometheus::ClientMetric;
using prometheus::MetricType;

FamilyOf::FamilyOf(MetricType type, std::string name, std::string help) {
  family_.type = type;
  family_.name = std::move(name);
  family_.help = std::move(help);
}

ClientMetric* FamilyOf::NewSeries(const MetricLabels& labels) {
  if (!seen_.insert(labels).second) return nullptr;
  ClientMetric series;
  for (const auto& [name, value] : labels) series.label.push_back({name, value});
  family_.metric.push_back(std::move(series));
  return &family_.metric.back();
}

FamilyOf& FamilyOf::Add(double value, const MetricLabels& labels) & {
  ClientMetric* const series = NewSeries(labels);
  if (series == nullptr) return *this;
  if (family_.type == MetricType::Counter) {
    series->counter.value = value;
  } else {
    series->gauge.value = value;
  }
  return *this;
}

FamilyOf& FamilyOf::Add(const ClientMetric::Histogram& histogram, const MetricLabels& labels) & {
  ClientMetric* const series = NewSeries(labels);
  if (series != nullptr) series->histogram = histogram;
  return *this;
}

FamilyOf& FamilyOf::AddOneOf(const std::string& present, const std::vector<std::string>& names,
                             const std::string& label, const MetricLabels& labels) {
  for (const std::string& name : names) {
    MetricLabels with_name = labels;
    with_name.push_back({label, name});
    Add(name == present ? 1 : 0, with_name);
  }
  return *this;
}

void AddGauge(MetricFamilies* families, std::string name, std::string help, double value) {
  FamilyOf(MetricType::Gauge, std::move(name), std::move(help)).Add(value).MoveTo(families);
}

void AddCounter(MetricFamilies* families, std::string name, std::string help, double value) {
  FamilyOf(MetricType::Counter, std::move(name), std::move(help)).Add(value).MoveTo(families);
}

std::vector<double> LatencyBounds() {
  return {0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10};
}

namespace {

using grpc::experimental::InterceptionHookPoints;
using grpc::experimental::InterceptorBatchMethods;
using grpc::experimental::ServerRpcInfo;

constexpr std::array<const char*, 17> kCodes = {
    "OK",        "CANCELLED",       "UNKNOWN",           "INVALID_ARGUMENT",   "DEADLINE_EXCEEDED",
    "NOT_FOUND", "ALREADY_EXISTS",  "PERMISSION_DENIED", "RESOURCE_EXHAUSTED", "FAILED_PRECONDITION",
    "ABORTED",   "OUT_OF_RANGE",    "UNIMPLEMENTED",     "INTERNAL",           "UNAVAILABLE",
    "DATA_LOSS", "UNAUTHENTICATED",
};

enum class Kind { kUnary, kStream };

struct Method {
  Method(absl::string_view its_service, absl::string_view its_name, Kind its_kind)
      : service(its_service), name(its_name), kind(its_kind) {}

  MetricLabels labels() const { return {{"service", service}, {"method", name}}; }

  const std::string service;
  const std::string name;
  const Kind kind;
  std::array<std::atomic<uint64_t>, kCodes.size()> ended = {};  // By code.
  std::atomic<int64_t> in_progress{0};
  prometheus::Histogram seconds{LatencyBounds()};
};

// One call. gRPC deletes it at the end of the call.
class Call : public grpc::experimental::Interceptor {
 public:
  explicit Call(Method* method) : method_(method), began_(std::chrono::steady_clock::now()) {
    method_->in_progress.fetch_add(1, std::memory_order_relaxed);
  }
  // If nothing has ended the call, its caller has disconnected.
  ~Call() override { End(grpc::StatusCode::CANCELLED); }

  void Intercept(InterceptorBatchMethods* methods) override {
    if (methods->QueryInterceptionHookPoint(InterceptionHookPoints::PRE_SEND_STATUS)) {
      End(methods->GetSendStatus().error_code());
    }
    methods->Proceed();
  }

 private:
  void End(grpc::StatusCode code) {
    if (std::exchange(ended_, true)) return;
    const auto number = static_cast<size_t>(code);
    const size_t index = number < kCodes.size() ? number : static_cast<size_t>(grpc::StatusCode::UNKNOWN);
    method_->ended[index].fetch_add(1, std::memory_order_relaxed);
    method_->in_progress.fetch_sub(1, std::memory_order_relaxed);
    if (method_->kind == Kind::kStream) return;
    const std::chrono::duration<double> took = std::chrono::steady_clock::now() - began_;
    method_->seconds.Observe(took.count());
  }

  Method* const method_;
  const std::chrono::steady_clock::time_point began_;
  bool ended_ = false;
};

}  // namespace

class RequestMetrics::Methods : public grpc::experimental::ServerInterceptorFactoryInterface {
 public:
  explicit Methods(const std::vector<std::string>& services) {
    for (const std::string& name : services) {
      const auto* service = google::protobuf::DescriptorPool::generated_pool()->FindServiceByName(name);
      if (service != nullptr) AddService(*service);
    }
  }

  grpc::experimental::Interceptor* CreateServerInterceptor(ServerRpcInfo* info) override {
    const absl::string_view path = info->method() == nullptr ? "" : info->method();
    const auto it = methods_.find(path);
    return new Call(it == methods_.end() ? &other_ : it->second.get());
  }

  template <typename Visit>
  void ForEach(Visit visit) const {
    for (const auto& [path, method] : methods_) visit(*method);
    visit(other_);
  }

 private:
  void AddService(const google::protobuf::ServiceDescriptor& service) {
    for (int i = 0; i < service.method_count(); ++i) {
      const google::protobuf::MethodDescriptor& method = *service.method(i);
      const bool streams = method.client_streaming() || method.server_streaming();
      methods_.emplace(absl::StrCat("/", service.full_name(), "/", method.name()),
                       std::make_unique<Method>(service.full_name(), method.name(),
                                                streams ? Kind::kStream : Kind::kUnary));
    }
  }

  // By path. Immutable after construction, so calls need no lock.
  absl::flat_hash_map<std::string, std::unique_ptr<Method>> methods_;
  Method other_{"other", "other", Kind::kStream};
};

RequestMetrics::RequestMetrics(const std::vector<std::string>& services)
    : methods_(std::make_shared<Methods>(services)) {}

RequestMetrics::~RequestMetrics() = default;

std::shared_ptr<grpc::experimental::ServerInterceptorFactoryInterface> RequestMetrics::interceptors() const {
  return methods_;
}

MetricFamilies RequestMetrics::Collect() const {
  FamilyOf total(MetricType::Counter, "lamppost_requests_total", "Completed gRPC calls, by status code.");
  FamilyOf seconds(MetricType::Histogram, "lamppost_request_seconds",
                   "Duration of unary gRPC calls, from their arrival to their status.");
  FamilyOf in_progress(MetricType::Gauge, "lamppost_requests_in_progress", "Unary gRPC calls in progress.");
  FamilyOf streams(MetricType::Gauge, "lamppost_open_streams", "Open gRPC streams.");
  methods_->ForEach([&](const Method& method) {
    for (size_t code = 0; code < kCodes.size(); ++code) {
      const uint64_t ended = method.ended[code].load(std::memory_order_relaxed);
      if (ended == 0 && code != 0) continue;
      MetricLabels labels = method.labels();
      labels.push_back({"code", kCodes[code]});
      total.Add(static_cast<double>(ended), labels);
    }
    const auto open = static_cast<double>(method.in_progress.load(std::memory_order_relaxed));
    if (method.kind == Kind::kStream) {
      streams.Add(open, method.labels());
    } else {
      in_progress.Add(open, method.labels());
      seconds.Add(method.seconds.Collect().histogram, method.labels());
    }
  });
  MetricFamilies families;
  for (FamilyOf* family : {&total, &seconds, &in_progress, &streams}) family->MoveTo(&families);
  return families;
}

namespace {

// Fields of /proc/self/stat: their numbers in proc(5), minus the three for the first one that StatFields
// returns.
constexpr size_t kUserTicks = 11;
constexpr size_t kSystemTicks = 12;
constexpr size_t kThreads = 17;
constexpr size_t kStartTicks = 19;

std::string TextOfFile(const char* path) {
  std::ostringstream text;
  text << std::ifstream(path).rdbuf();
  return text.str();
}

// The fields of /proc/self/stat from the third one on (proc(5)). The second one, the program's name, may
// contain spaces and parentheses.
std::vector<double> StatFields() {
  const std::string text = TextOfFile("/proc/self/stat");
  const size_t name_end = text.rfind(')');
  std::vector<double> fields;
  if (name_end == std::string::npos) return fields;
  for (const absl::string_view word :
       absl::StrSplit(absl::string_view(text).substr(name_end + 1), ' ', absl::SkipWhitespace())) {
    double number = 0;
    fields.push_back(absl::SimpleAtod(word, &number) ? number : 0);
  }
  return fields;
}

// Computed once, because repeated results would vary by a clock tick. Derives the boot time from the uptime,
// since systemd units with ProtectProc cannot read /proc/stat.
double StartUnixSeconds(double ticks_per_second) {
  const std::vector<double> fields = StatFields();
  timespec since_boot = {};
  if (fields.size() <= kStartTicks || clock_gettime(CLOCK_BOOTTIME, &since_boot) != 0) return 0;
  const double age_seconds = static_cast<double>(since_boot.tv_sec) +
                             static_cast<double>(since_boot.tv_nsec) * 1e-9 -
                             fields[kStartTicks] / ticks_per_second;
  return absl::ToDoubleSeconds(absl::Now() - absl::UnixEpoch()) - age_seconds;
}

double OpenFiles() {
  DIR* const directory = opendir("/proc/self/fd");
  if (directory == nullptr) return 0;
  double entries = 0;
  while (readdir(directory) != nullptr) ++entries;
  closedir(directory);
  return entries - 3;  // ".", ".." and the directory itself.
}

void AddStat(double ticks_per_second, MetricFamilies* families) {
  std::vector<double> fields = StatFields();
  fields.resize(kStartTicks + 1);
  AddCounter(families, "process_cpu_seconds_total", "Processor time used by the process.",
             (fields[kUserTicks] + fields[kSystemTicks]) / ticks_per_second);
  AddGauge(families, "process_threads", "Threads of the process.", fields[kThreads]);
}

}  // namespace

ProcessMetrics::ProcessMetrics(std::string program, std::string version, uint64_t memory_bytes_max)
    : program_(std::move(program)),
      version_(std::move(version)),
      memory_bytes_max_(memory_bytes_max),
      ticks_per_second_(static_cast<double>(sysconf(_SC_CLK_TCK))),
      start_unix_seconds_(StartUnixSeconds(ticks_per_second_)) {}

MetricFamilies ProcessMetrics::Collect() const {
  MetricFamilies families;
  FamilyOf(MetricType::Gauge, "lamppost_build_info", "Program and version; always 1.")
      .Add(1, {{"program", program_}, {"version", version_}})
      .MoveTo(&families);
  AddGauge(&families, "process_resident_memory_bytes", "Resident memory of the process.",
           static_cast<double>(ResidentBytes()));
  AddGauge(&families, "lamppost_memory_limit_bytes",
           "Memory limit (--memory-bytes-max), above which the connections that send the most are closed.",
           static_cast<double>(memory_bytes_max_));
  AddGauge(&families, "process_open_fds", "Open files and sockets.", OpenFiles());
  rlimit files = {};
  getrlimit(RLIMIT_NOFILE, &files);
  AddGauge(&families, "process_max_fds", "Limit of open files and sockets.",
           static_cast<double>(files.rlim_cur));
  AddStat(ticks_per_second_, &families);
  AddGauge(&families, "process_start_time_seconds", "Start of the process, in Unix time.",
           start_unix_seconds_);
  return families;
}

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
  const absl::StatusOr<int> fd = BindPort(address);
  if (!fd.ok()) return fd.status();
  std::unique_ptr<MetricsServer> server(new MetricsServer(std::move(collectables)));
  server->port_ = PortOf(*fd);
  if (!server->server_.Listen(*fd)) {
    return MakeError(absl::StatusCode::kUnavailable, "LISTEN_FAILED",
                     absl::StrCat("cannot serve metrics on ", address.HostPort()));
  }
  Log(LogLevel::kInfo, "serving metrics", {{"address", address.host}, {"metrics_port", server->port_}});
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
