#include "services/rpc/server/run.h"

#include <sys/stat.h>

#include <atomic>
#include <cstdio>
#include <memory>
#include <string>
#include <utility>
#include <variant>
#include <vector>

#include "services/common/log.h"
#include "services/common/service_notices.h"
#include "services/common/signal_waiter.h"
#include "services/common/version.h"
#include "services/rpc/functions/launcher.h"
#include "services/rpc/server/rpc_server.h"
#include "services/rpc/server/settings.h"
#include "services/rpc/server/store_watch.h"
#include "services/server/monitoring/library_messages.h"
#include "services/server/monitoring/log_relay.h"
#include "services/server/server_flags.h"

namespace lamppost::rpc {
namespace {

// The time for killing runs and closing the store, in addition to the drain time.
constexpr uint64_t kCloseMs = 30'000;

int CannotStart(const absl::Status& status) {
  LogFatalError("cannot start", status);
  return 1;
}

int Serve(const Settings& settings, Launcher launcher, SignalWaiter* signals) {
  ServiceNotices notices;
  std::atomic<bool> failed{false};
  std::atomic<ServiceNotices::Readiness> readiness{ServiceNotices::Readiness::kNotYet};
  RpcEnvironment environment;
  environment.on_fatal_error = [&failed, signals](const absl::Status&) {
    failed = true;
    signals->Wake();
  };
  environment.on_alive = [&notices, &readiness](StoreState store, uint64_t now_ms) {
    notices.Alive(readiness, now_ms, Describe(store));
  };
  absl::StatusOr<std::unique_ptr<RpcServer>> server =
      RpcServer::Start(settings, std::move(launcher), std::move(environment));
  if (!server.ok()) return CannotStart(server.status());
  readiness = ServiceNotices::Readiness::kReady;
  std::vector<LogField> fields = {{"address", settings.listen[0].host},
                                  {"port", (*server)->port()},
                                  {"data_dir", settings.data_directory},
                                  {"request_store", NameOf(settings.store.kind)},
                                  {"version", kVersion}};
  if (settings.metrics) fields.emplace_back("metrics_port", (*server)->metrics_port());
  if (settings.faults == Faults::Mode::kEnabled) fields.emplace_back("faults", "enabled");
  if (!settings.listen_hint.empty()) fields.emplace_back("hint", settings.listen_hint);
  Log(LogLevel::kInfo, "serving", fields);
  if (signals->Wait() == SignalWaiter::Woken::kBySignal) Log(LogLevel::kInfo, "draining");
  notices.Stopping(settings.drain_ms + kCloseMs);
  (*server)->Drain();
  Log(LogLevel::kInfo, "stopped");
  return failed ? 1 : 0;
}

}  // namespace

int RunServer(int argc, char** argv) {
  auto parsed = ParseCommandLine(argc, argv);
  if (const auto* exit_now = std::get_if<ExitNow>(&parsed)) {
    std::fputs(exit_now->text.c_str(), exit_now->code == 0 ? stdout : stderr);
    return exit_now->code;
  }
  const auto& settings = std::get<Settings>(parsed);
  umask(077);  // All files of the server are private. The programs of functions get a umask of their own.
  SignalWaiter signals;  // Before any thread starts.
  SetLogOptions(settings.log);
  SetLogNode(settings.node_id);
  // Also before any thread starts.
  absl::StatusOr<Launcher> launcher = Launcher::Fork();
  if (!launcher.ok()) return CannotStart(launcher.status());
  StartLogRelay(settings.log.format);
  SendLibraryMessagesToLog();
  for (const std::string& warning : settings.warnings) Log(LogLevel::kWarn, warning);
  return Serve(settings, *std::move(launcher), &signals);
}

}  // namespace lamppost::rpc
