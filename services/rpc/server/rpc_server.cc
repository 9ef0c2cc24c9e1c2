#include "services/rpc/server/rpc_server.h"

#include <dirent.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <functional>
#include <memory>
#include <string>
#include <utility>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/synchronization/mutex.h"
#include "absl/time/clock.h"
#include "absl/time/time.h"
#include "services/common/address.h"
#include "services/common/error.h"
#include "services/common/log.h"
#include "services/common/reasons.h"
#include "services/common/version.h"
#include "services/rpc/core/registry.h"
#include "services/rpc/core/request_id.h"
#include "services/rpc/functions/function_host.h"
#include "services/rpc/functions/launch_messages.h"
#include "services/rpc/functions/launcher.h"
#include "services/rpc/functions/manifest.h"
#include "services/rpc/server/driver.h"
#include "services/rpc/server/faults.h"
#include "services/rpc/server/function_service.h"
#include "services/rpc/server/rpc_metrics.h"
#include "services/rpc/server/settings.h"
#include "services/rpc/server/short_call.h"
#include "services/rpc/server/store_watch.h"
#include "services/security/tls.h"
#include "services/server/grpc/call_context.h"
#include "services/server/monitoring/process_metrics.h"
#include "services/storage/data_directory.h"

namespace lamppost::rpc {
namespace {

// The time for killed runs to end and for their outcomes to be recorded.
constexpr int64_t kKillMs = kGraceMs + 3000;
// The time for the last answers to reach the clients, normally and after a fatal error.
constexpr int64_t kLastAnswersMs = 5000;
constexpr int64_t kFailedMs = 500;
// etcd accepts requests of at most 1.5 MiB, and a result can double in size when it is written into its
// record.
constexpr size_t kEtcdResultBytesMax = size_t{512} << 10;

// Returns a random incarnation for this server process. Only a store in memory relies on it for unique
// timestamps. The high half is a positive 31-bit number, as for nodes.
uint64_t MakeIncarnation() {
  const uint64_t number = RandomNumber() >> 1;
  return number == 0 ? 1 : number;
}

// CallFlow logs the calls of functions itself, with their request ids.
void LogOtherCall(const CallEvent& event) {
  if (event.type == nullptr || absl::StartsWith(event.type->name(), "Call") ||
      absl::StartsWith(event.type->name(), "StartCall"))
    return;
  Log(LogLevel::kDebug, event.kind == CallEvent::Kind::kRequest ? "request" : "response",
      {{"clock", event.counter}, {"type", std::string(event.type->name())}});
}

// A missing directory is an error at the start, where it indicates a mistake on the command line. Later, the
// list of functions reports it.
absl::Status CheckFunctionsDirectory(const std::string& directory) {
  if (DIR* const opened = opendir(directory.c_str()); opened != nullptr) {
    closedir(opened);
    return absl::OkStatus();
  }
  return MakeError(
      absl::StatusCode::kNotFound, reasons::kFunctionsDirUnusable,
      absl::StrCat("cannot read the functions directory ", directory, ": ", std::strerror(errno)));
}

std::string WorkDirectory(const Settings& settings) {
  return absl::StrCat(settings.data_directory, "/work");
}

HistoryOptions HistoryOptionsOf(const Settings& settings) {
  HistoryOptions options;
  options.archive.directory = absl::StrCat(settings.data_directory, "/history");
  options.archive.bytes_max = settings.history_bytes_max;
  options.buffer_bytes_max = std::min<uint64_t>(options.buffer_bytes_max, settings.memory_bytes_max / 16);
  return options;
}

absl::Status PreparePrograms(const Settings& settings) {
  if (settings.functions_directory.empty()) return absl::OkStatus();
  if (absl::Status status = CheckFunctionsDirectory(settings.functions_directory); !status.ok())
    return status;
  const std::string work = WorkDirectory(settings);
  absl::Status status = PrepareWorkDirectory(work, {settings.functions_directory, settings.data_directory});
  if (status.ok()) status = PrepareWorkDirectory(HomeBeside(work), {settings.functions_directory});
  return status;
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
  if (absl::Status status = PreparePrograms(settings); !status.ok()) return status;
  std::unique_ptr<RpcServer> server(new RpcServer(settings, std::move(environment)));
  absl::Status status = server->OpenTls();
  if (status.ok()) status = server->Open(std::move(launcher));
  if (status.ok()) status = server->Serve();
  if (!status.ok()) return status;
  server->driver_->Resume();  // Only now, because a failed start would interrupt the runs.
  return server;
}

RpcServer::~RpcServer() {
  Drain();
}

absl::Status RpcServer::OpenTls() {
  if (settings_.tls.empty()) return absl::OkStatus();
  // A team's own certificate may have any name, so that all servers of a fleet can share it.
  const std::string name = settings_.tls.secret.empty() ? "" : settings_.node_id;
  absl::StatusOr<std::unique_ptr<security::ServerTls>> tls =
      security::ServerTls::Open(settings_.tls, {security::Identity::Kind::kServer, name});
  if (!tls.ok()) return tls.status();
  tls_ = *std::move(tls);
  return absl::OkStatus();
}

DriverOptions RpcServer::MakeDriverOptions() {
  DriverOptions options;
  options.engine.origin = {settings_.node_id, incarnation_};
  options.history = history_.get();
  options.engine.data_directory_id = directory_lock_->id();
  options.engine.kill_grace_ms = kGraceMs;
  options.engine.params_bytes_max = std::min(options.engine.params_bytes_max, settings_.memory_bytes_max / 8);
  options.engine.requests_max = settings_.requests_max;
  options.engine.sweeper.retention_ms = settings_.retention_ms;
  options.engine.sweeper.records_max = settings_.records_max;
  if (settings_.store.kind == StoreChoice::Kind::kRocksDb) options.engine.store_kind = StoreKind::kLocal;
  if (settings_.store.kind == StoreChoice::Kind::kEtcd) {
    options.engine.store_kind = StoreKind::kShared;
    options.engine.result_bytes_max = kEtcdResultBytesMax;
  }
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
  absl::StatusOr<std::unique_ptr<DirectoryLock>> directory_lock =
      DirectoryLock::Take(settings_.data_directory);
  if (!directory_lock.ok()) return directory_lock.status();
  directory_lock_ = *std::move(directory_lock);
  kv::MakePrivate(settings_.data_directory + "/counters");
  history_ = std::make_unique<History>(HistoryOptionsOf(settings_));
  store_ = MakeRequestStore(settings_);

  FunctionHostOptions host_options;
  host_options.functions_directory = settings_.functions_directory;
  host_options.work_directory = WorkDirectory(settings_);
  host_options.counter_directory = settings_.counter_directory;
  host_options.on_fatal_error = [this](const absl::Status& status) { TakeHostFailure(status); };
  absl::StatusOr<std::unique_ptr<FunctionHost>> host = FunctionHost::Start(
      host_options, std::move(launcher),
      [this](std::shared_ptr<const Registry> registry) { TakeRegistry(std::move(registry)); });
  if (!host.ok()) return host.status();
  host_ = *std::move(host);
  // The engine will treat the runs of this directory's previous server as ended.
  if (settings_.store.kind != StoreChoice::Kind::kMemory && !settings_.functions_directory.empty()) {
    const absl::Status status = host_->AwaitEarlierPrograms(settings_.data_directory + "/programs.lock");
    if (!status.ok()) return status;
  }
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
  if (LogEnabled(LogLevel::kDebug)) call_context_->set_on_event(LogOtherCall);
  if (tls_ != nullptr) call_context_->set_gate(tls_->gate());
  function_service_ = std::make_unique<FunctionServiceImpl>(
      call_context_.get(), driver_.get(), history_.get(), faults_.get(),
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
  options.page.short_form = ShortFormOfCall([this] { return host_->registry(); }, driver_->clock());
  options.initial_state = ServingState::kNotServing;
  options.process_bytes_max = settings_.memory_bytes_max;
  options.services = {{function_service_.get(), v1::FunctionService::service_full_name()},
                      {fault_service_.get(), v1::FaultService::service_full_name()}};
  if (settings_.metrics) {
    request_metrics_ = std::make_shared<RequestMetrics>(ServiceNames(options));
    options.interceptors = {request_metrics_->interceptors()};
  }
  server_ = std::make_unique<Server>(std::move(options));
  call_context_->set_unread_answers(server_->unread_answers());
  call_context_->set_guard(server_->guard());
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
    facts->history_bytes = history_->disk_bytes();
    facts->history_bytes_max = history_->bytes_max();
    facts->history_is_up = history_->is_writable();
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

int RpcServer::metrics_port() const {
  return metrics_server_ == nullptr ? 0 : metrics_server_->port();
}

void RpcServer::TakeStoreState(StoreState state) {
  absl::MutexLock lock(&mutex_);
  store_state_ = state;
  if (serving_) UpdateHealth();
}

// While nothing can be recorded, clients should use another server. Our clients watch FunctionService, and
// a full store can still give them stored outcomes, and the reason for refusing new calls.
void RpcServer::UpdateHealth() {
  const auto serving_if = [](bool serves) {
    return serves ? ServingState::kServing : ServingState::kNotServing;
  };
  server_->health().Set("", serving_if(store_state_ == StoreState::kAvailable));
  server_->health().Set(v1::FunctionService::service_full_name(),
                        serving_if(store_state_ != StoreState::kUnavailable));
  server_->health().Set(v1::FaultService::service_full_name(), ServingState::kServing);
}

void RpcServer::Drain() {
  if (drained_) return;
  drained_ = true;
  // Calls end with their runs, at the latest when the drain time is over.
  const int64_t end_ms = failed_ ? kFailedMs : static_cast<int64_t>(settings_.drain_ms) + kKillMs;
  const absl::Time end = absl::Now() + absl::Milliseconds(end_ms);
  if (server_) server_->health().Shutdown();
  if (driver_) {
    driver_->Drain(settings_.drain_ms);
    driver_->AwaitRuns(end - absl::Now());
  }
  if (function_service_) function_service_->DrainLogReaders();
  metrics_server_.reset();
  if (server_) server_->Drain(failed_ ? kFailedMs : kLastAnswersMs);
  const bool idle = driver_ == nullptr || driver_->AwaitIdle(end - absl::Now());
  if (!idle) Log(LogLevel::kWarn, "some runs did not finish in time; their outcomes will be unknown");
  if (host_) host_->Stop();
  if (driver_) driver_->Stop();
  if (history_) history_->Stop();
}

}  // namespace lamppost::rpc
