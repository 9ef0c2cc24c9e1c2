#include "services/rpc/server/rpc_server.h"

#include <dirent.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <map>
#include <random>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "absl/time/time.h"
#include "services/common/address.h"
#include "services/common/error.h"
#include "services/common/log.h"
#include "services/common/version.h"
#include "services/rpc/server/settings.h"
#include "services/server/metrics.h"

namespace lamppost::rpc {
namespace {

using prometheus::MetricType;

void AddNumber(MetricFamilies* families, const char* name, const char* help, uint64_t value) {
  AddGauge(families, name, help, static_cast<double>(value));
}

// Includes all present functions from the beginning, with zeros. Prometheus would miss the increase of a
// series that starts with 1.
std::map<std::string, EngineCounts::Function> AllCounts(const EngineFacts& engine) {
  std::map<std::string, EngineCounts::Function> counts = engine.counts.functions();
  for (const EngineFacts::Function& function : engine.functions) {
    if (counts.size() >= EngineCounts::kFunctionsMax) break;
    counts[function.name];
  }
  return counts;
}

void AddRuns(const EngineFacts& engine, MetricFamilies* families) {
  FamilyOf started(MetricType::Counter, "lamppost_rpc_runs_started_total", "Runs started by this server.");
  FamilyOf outcomes(MetricType::Counter, "lamppost_rpc_outcomes_total",
                    "Outcomes stored by this server: result, error (of the function) or unknown.");
  FamilyOf seconds(MetricType::Counter, "lamppost_rpc_run_seconds_total",
                   "Total duration of completed runs.");
  for (const auto& [name, counts] : AllCounts(engine)) {
    const std::pair<std::string, std::string> function = {"function", name};
    started.Add(static_cast<double>(counts.started), {function});
    outcomes.Add(static_cast<double>(counts.results), {function, {"outcome", "result"}});
    outcomes.Add(static_cast<double>(counts.errors), {function, {"outcome", "error"}});
    outcomes.Add(static_cast<double>(counts.unknowns), {function, {"outcome", "unknown"}});
    seconds.Add(static_cast<double>(counts.run_ms) / 1000, {function});
  }
  for (FamilyOf* family : {&started, &outcomes, &seconds}) family->MoveTo(families);
  AddCounter(families, "lamppost_rpc_interrupted_runs_total",
             "Runs of idempotent functions that a shutdown interrupted and a retry repeats.",
             static_cast<double>(engine.counts.interrupted));
}

void AddConcurrency(const EngineFacts& engine, MetricFamilies* families) {
  FamilyOf running(MetricType::Gauge, "lamppost_rpc_running", "Current runs.");
  FamilyOf running_max(MetricType::Gauge, "lamppost_rpc_running_max", "Limit of concurrent runs.");
  FamilyOf waiting(MetricType::Gauge, "lamppost_rpc_waiting", "Calls that wait for a free slot.");
  FamilyOf waiting_max(MetricType::Gauge, "lamppost_rpc_waiting_max", "Limit of waiting calls.");
  for (const EngineFacts::Function& function : engine.functions) {
    const MetricLabels labels = {{"function", function.name}};
    running.Add(static_cast<double>(function.running), labels);
    running_max.Add(static_cast<double>(function.running_max), labels);
    waiting.Add(static_cast<double>(function.waiting), labels);
    waiting_max.Add(static_cast<double>(function.waiting_max), labels);
  }
  for (FamilyOf* family : {&running, &running_max, &waiting, &waiting_max}) family->MoveTo(families);
}

void AddRetries(const EngineCounts& counts, MetricFamilies* families) {
  FamilyOf(MetricType::Counter, "lamppost_rpc_retries_total",
           "Calls with a known request id, whose request was in progress (joined) or stored (recorded).")
      .Add(static_cast<double>(counts.joined), {{"met", "joined"}})
      .Add(static_cast<double>(counts.found), {{"met", "recorded"}})
      .MoveTo(families);
  AddCounter(families, "lamppost_rpc_replays_total", "Replies with the outcome of an earlier run.",
             static_cast<double>(counts.replayed));
}

void AddLoad(const EngineLoad& load, MetricFamilies* families) {
  AddNumber(families, "lamppost_rpc_requests", "Request ids in progress.", load.requests);
  AddNumber(families, "lamppost_rpc_requests_max", "Limit of request ids in progress.", load.requests_max);
  AddNumber(families, "lamppost_rpc_params_bytes", "Size of the params of the requests in progress.",
            load.params_bytes);
  AddNumber(families, "lamppost_rpc_params_max_bytes", "Limit of the params of the requests in progress.",
            load.params_bytes_max);
  AddNumber(families, "lamppost_rpc_records", "Estimated number of records in the request store.",
            load.records);
  AddNumber(families, "lamppost_rpc_records_max", "Limit of records in the request store.", load.records_max);
  AddNumber(families, "lamppost_rpc_marks",
            "Expired request ids without a timestamp, which the store must keep.", load.marks);
  AddNumber(families, "lamppost_rpc_marks_max", "Limit of expired request ids without a timestamp.",
            load.marks_max);
}

void AddServer(const RpcServerFacts& server, MetricFamilies* families) {
  AddNumber(families, "lamppost_rpc_store_up", "1 if the request store responds.",
            server.store_is_up ? 1 : 0);
  AddNumber(families, "lamppost_rpc_calls", "Calls of Call and CallStream in progress.", server.calls);
  AddNumber(families, "lamppost_rpc_calls_max", "Limit of concurrent calls of Call and CallStream.",
            server.calls_max);
  AddNumber(families, "lamppost_rpc_queued_calls", "Calls that wait for the driver thread.",
            server.queued_calls);
  AddNumber(families, "lamppost_rpc_queued_calls_max", "Limit of calls that wait for the driver thread.",
            server.queued_calls_max);
  AddNumber(families, "lamppost_rpc_queued_bytes", "Size of the calls that wait for the driver thread.",
            server.queued_bytes);
  AddNumber(families, "lamppost_rpc_queued_max_bytes",
            "Limit of the size of the calls that wait for the driver thread.", server.queued_bytes_max);
}

}  // namespace

MetricFamilies RpcFamilies(const EngineFacts* engine, const RpcServerFacts& server) {
  MetricFamilies families;
  AddGauge(&families, "lamppost_driver_up", "1 if the driver thread responds.", engine != nullptr ? 1 : 0);
  AddServer(server, &families);
  if (engine == nullptr) return families;
  AddRuns(*engine, &families);
  AddConcurrency(*engine, &families);
  AddRetries(engine->counts, &families);
  AddLoad(engine->load, &families);
  return families;
}

namespace {

// Prometheus itself waits ten seconds by default.
constexpr absl::Duration kDriverTimeout = absl::Seconds(1);

EngineFacts FactsOf(const Engine& engine) {
  EngineFacts facts;
  facts.counts = engine.counts();
  facts.load = engine.load();
  for (const auto& [name, function] : engine.registry()->functions()) {
    if (facts.functions.size() >= EngineCounts::kFunctionsMax) break;
    const FunctionSpec& spec = function->spec;
    facts.functions.push_back(
        {name, engine.Running(name), spec.concurrency_max, engine.Waiting(name), spec.queue_max});
  }
  return facts;
}

}  // namespace

RpcMetrics::RpcMetrics(RpcMetricsParts parts)
    : parts_(std::move(parts)),
      coalesced_request_([driver = parts_.driver](CoalescedRequest<Answer>::AnswerFn answer) {
        driver->Post([answer = std::move(answer)](Engine* engine) {
          answer(engine == nullptr ? Answer() : Answer(FactsOf(*engine)));
        });
      }) {}

MetricFamilies RpcMetrics::Collect() const {
  const DriverOptions& options = parts_.driver->options();
  const Driver::Queued queued = parts_.driver->queued();
  RpcServerFacts server;
  server.queued_calls = queued.calls;
  server.queued_calls_max = options.queued_calls_max;
  server.queued_bytes = queued.bytes;
  server.queued_bytes_max = options.queued_bytes_max;
  parts_.services(&server);
  const std::optional<Answer> answer = coalesced_request_.Await(kDriverTimeout);
  return RpcFamilies(answer && *answer ? &**answer : nullptr, server);
}

namespace {

// The time for killed runs to end and for their outcomes to be recorded.
constexpr int64_t kKillMs = 3000;
// The time for the last answers to reach the clients after a fatal error.
constexpr int64_t kFailedMs = 500;
constexpr HealthLimits kHealthLimits = {10'000, 2500};
// etcd accepts requests of at most 1.5 MiB, and a result can double in size when it is written into its
// record.
constexpr size_t kEtcdResultBytesMax = size_t{512} << 10;

uint64_t RandomNumber() {
  std::random_device device;
  return uint64_t{device()} << 32 | device();
}

// Returns a random incarnation for this server process. Only a store in memory relies on it for unique
// timestamps. The high half is a positive 31-bit number, as for nodes.
uint64_t MakeIncarnation() {
  const uint64_t number = RandomNumber() >> 1;
  return number == 0 ? 1 : number;
}

// A missing directory is an error at the start, where it indicates a mistake on the command line. Later, the
// list of functions reports it.
absl::Status CheckFunctionsDirectory(const std::string& directory) {
  if (directory.empty()) return absl::OkStatus();
  if (DIR* const opened = opendir(directory.c_str()); opened != nullptr) {
    closedir(opened);
    return absl::OkStatus();
  }
  return MakeError(
      absl::StatusCode::kNotFound, "FUNCTIONS_DIR_UNUSABLE",
      absl::StrCat("cannot read the functions directory ", directory, ": ", std::strerror(errno)));
}

}  // namespace

absl::StatusOr<std::unique_ptr<RpcServer>> RpcServer::Start(const Settings& settings, Launcher launcher,
                                                            RpcEnvironment environment) {
  // Checks the ports before anything is written, so that a failed start leaves no new data directory.
  for (const Address& address : settings.listen) {
    if (absl::Status status = ProbePort(address); !status.ok()) return status;
  }
  if (settings.metrics) {
    if (absl::Status status = ProbePort(*settings.metrics); !status.ok()) return status;
  }
  if (absl::Status status = CheckFunctionsDirectory(settings.functions_directory); !status.ok())
    return status;
  std::unique_ptr<RpcServer> server(new RpcServer(settings, std::move(environment)));
  absl::Status status = server->OpenTls();
  if (status.ok()) status = server->Open(std::move(launcher));
  if (status.ok()) status = server->Serve();
  if (!status.ok()) return status;
  return server;
}

RpcServer::~RpcServer() {
  Drain();
}

absl::Status RpcServer::OpenTls() {
  if (settings_.tls.empty()) return absl::OkStatus();
  absl::StatusOr<std::unique_ptr<security::ServerTls>> tls =
      security::ServerTls::Open(settings_.tls, {security::Identity::Kind::kServer, ""});
  if (!tls.ok()) return tls.status();
  tls_ = *std::move(tls);
  return absl::OkStatus();
}

DriverOptions RpcServer::MakeDriverOptions() {
  DriverOptions options;
  options.engine.origin = {settings_.node_id, incarnation_};
  options.engine.requests_max = settings_.requests_max;
  options.engine.sweeper.retention_ms = settings_.retention_ms;
  options.engine.sweeper.records_max = settings_.records_max;
  if (settings_.store.kind == StoreChoice::Kind::kEtcd) options.engine.result_bytes_max = kEtcdResultBytesMax;
  options.on_run_started = [this](const RequestId& id) { faults_->RunStarted(id); };
  options.on_store_state = [this](StoreState state) { TakeStoreState(state); };
  options.on_fatal_error = [this](const absl::Status& status) {
    failed_ = true;
    environment_.on_fatal_error(status);
  };
  options.on_alive = environment_.on_alive;
  return options;
}

absl::Status RpcServer::Open(Launcher launcher) {
  incarnation_ = MakeIncarnation();
  faults_ = std::make_unique<Faults>(settings_.faults, RandomNumber(),
                                     [this](uint64_t delay_ms) { crash_timer_.CrashIn(delay_ms); });
  store_ = MakeRequestStore(settings_);

  FunctionHostOptions host_options;
  host_options.functions_directory = settings_.functions_directory;
  host_options.counter_directory = settings_.counter_directory;
  host_options.builtin_threads = settings_.builtin_threads;
  host_options.on_fatal_error = [this](const absl::Status& status) { TakeHostFailure(status); };
  absl::StatusOr<std::unique_ptr<FunctionHost>> host = FunctionHost::Start(
      host_options, std::move(launcher),
      [this](std::shared_ptr<const Registry> registry) { TakeRegistry(std::move(registry)); });
  if (!host.ok()) return host.status();
  host_ = *std::move(host);
  driver_ = std::make_unique<Driver>(MakeDriverOptions(), store_.get(), host_->registry());
  if (absl::Status status = driver_->Start(); !status.ok()) return status;
  absl::MutexLock lock(&mutex_);
  started_driver_ = driver_.get();
  driver_->SetRegistry(host_->registry());
  return host_failure_;
}

// The driver stops recording. The outcomes of present runs are unknown.
void RpcServer::TakeHostFailure(const absl::Status& status) {
  absl::MutexLock lock(&mutex_);
  host_failure_ = status;
  if (started_driver_ != nullptr) started_driver_->Abandon(status);
}

// Runs under the mutex, so that the newest registry is set last.
void RpcServer::TakeRegistry(std::shared_ptr<const Registry> registry) {
  absl::MutexLock lock(&mutex_);
  if (started_driver_ != nullptr) started_driver_->SetRegistry(std::move(registry));
}

absl::Status RpcServer::Serve() {
  call_context_ = std::make_unique<CallContext>(
      settings_.node_id, driver_->clock(), [this](uint64_t counter, std::function<void(absl::Status)> next) {
        driver_->ReserveThen(counter, std::move(next));
      });
  call_context_->set_incarnation(incarnation_);
  if (tls_ != nullptr) call_context_->set_gate(tls_->gate());
  function_service_ = std::make_unique<FunctionServiceImpl>(
      call_context_.get(), driver_.get(), faults_.get(),
      std::max(FunctionServiceImpl::kCallsMax, 2 * settings_.requests_max));
  fault_service_ = std::make_unique<FaultServiceImpl>(call_context_.get(), faults_.get());
  ServerOptions options;
  options.listen = settings_.listen;
  if (tls_ != nullptr) {
    options.tls = tls_.get();
    options.refuse_plain_text = [this](grpc::CallbackServerContext* context) {
      return call_context_->Failure(context, tls_->gate()->RefusePlainText(*context));
    };
  }
  options.allowed_origins = settings_.allowed_origins;
  options.page.about = [this] {
    return absl::StrCat("lamppost-rpc: runs each requested function at most once, Lamport clock ",
                        driver_->clock()->now());
  };
  options.page.examples = {{"lamppost.rpc.v1.FunctionService/Call",
                            R"({"request_id":"first-call","method":"add","params":{"a":1,"b":2}})"}};
  options.initial_state = ServingState::kNotServing;
  options.process_bytes_max = settings_.memory_bytes_max;
  // A client that balances over several servers watches the health of each.
  options.health = kHealthLimits;
  options.services = {{function_service_.get(), v1::FunctionService::service_full_name()},
                      {fault_service_.get(), v1::FaultService::service_full_name()}};
  if (settings_.metrics) {
    request_metrics_ = std::make_shared<RequestMetrics>(ServiceNames(options));
    options.interceptors = {request_metrics_->interceptors()};
  }
  options.on_drain = [this] { driver_->Drain(settings_.drain_ms); };
  server_ = std::make_unique<Server>(std::move(options));
  call_context_->set_unread_answers(server_->unread_answers());
  if (absl::Status status = server_->Start(); !status.ok()) return status;
  if (absl::Status status = ServeMetrics(); !status.ok()) return status;
  absl::MutexLock lock(&mutex_);
  serving_ = true;
  UpdateHealth();
  return absl::OkStatus();
}

absl::Status RpcServer::ServeMetrics() {
  if (!settings_.metrics) return absl::OkStatus();
  RpcMetricsParts parts;
  parts.driver = driver_.get();
  parts.services = [this](RpcServerFacts* facts) {
    facts->calls = function_service_->calls_in_progress();
    facts->calls_max = function_service_->calls_max();
    absl::MutexLock lock(&mutex_);
    facts->store_is_up = store_state_ == StoreState::kAvailable;
  };
  rpc_metrics_ = std::make_shared<RpcMetrics>(std::move(parts));
  auto process = std::make_shared<ProcessMetrics>("lamppost-rpc", kVersion, settings_.memory_bytes_max);
  std::function<absl::Time()> not_after;
  if (tls_ != nullptr) not_after = [this] { return tls_->not_after(); };
  auto certificate = std::make_shared<CertificateMetrics>(std::move(not_after));
  absl::StatusOr<std::unique_ptr<MetricsServer>> server = MetricsServer::Start(
      *settings_.metrics, {std::move(process), std::move(certificate), request_metrics_, rpc_metrics_});
  if (!server.ok()) return server.status();
  metrics_server_ = *std::move(server);
  return absl::OkStatus();
}

void RpcServer::TakeStoreState(StoreState state) {
  absl::MutexLock lock(&mutex_);
  store_state_ = state;
  if (serving_) UpdateHealth();
}

// While nothing can be recorded, clients should use another server.
void RpcServer::UpdateHealth() {
  const ServingState state =
      store_state_ == StoreState::kAvailable ? ServingState::kServing : ServingState::kNotServing;
  server_->health().Set("", state);
  server_->health().Set(v1::FunctionService::service_full_name(), state);
  server_->health().Set(v1::FaultService::service_full_name(), ServingState::kServing);
}

void RpcServer::Drain() {
  if (drained_) return;
  drained_ = true;
  metrics_server_.reset();
  // Calls end with their runs, at the latest when the drain time is over.
  const int64_t end_ms = failed_ ? kFailedMs : static_cast<int64_t>(settings_.drain_ms) + kKillMs;
  const absl::Time end = absl::Now() + absl::Milliseconds(end_ms);
  if (server_) server_->Drain(end_ms);
  if (driver_) driver_->Drain(settings_.drain_ms);  // Needed if the server never started.
  const bool idle = driver_ == nullptr || driver_->AwaitIdle(end - absl::Now());
  if (!idle) Log(LogLevel::kWarn, "some runs have not ended in time; their outcomes will be unknown");
  if (host_) host_->Stop();
  if (driver_) driver_->Stop();
}

}  // namespace lamppost::rpc
