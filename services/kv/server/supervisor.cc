#include "services/kv/server/supervisor.h"

#include <algorithm>
#include <cstdint>
#include <cstdio>
#include <memory>
#include <optional>
#include <string>
#include <thread>
#include <utility>
#include <variant>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/str_join.h"
#include "absl/synchronization/mutex.h"
#include "services/common/error.h"
#include "services/common/log.h"
#include "services/common/reasons.h"
#include "services/common/service_notices.h"
#include "services/common/signal_waiter.h"
#include "services/common/version.h"
#include "services/kv/server/node.h"
#include "services/kv/server/peer_file.h"
#include "services/kv/server/settings.h"
#include "services/server/grpc_server.h"
#include "services/server/library_messages.h"
#include "services/server/server_flags.h"
#include "services/storage/lost_tables.h"
#include "services/storage/table_check.h"

namespace lamppost::kv {
namespace {

// The minimum time between two checks, so that unconfirmed reports do not cause check after check.
constexpr uint64_t kCheckIntervalMs = 10'000;
// The minimum time between two logs of damage that a node without peers cannot repair.
constexpr uint64_t kDamageLogIntervalMs = 60'000;
// The maximum time for the last commit and for closing the store, after the time for calls.
constexpr uint64_t kCloseMs = 60'000;

// Reports the state of the node to systemd. A removed node counts as ready.
void ReportState(NodeState state, uint64_t now_ms, ServiceNotices* notices) {
  using Readiness = ServiceNotices::Readiness;
  switch (state) {
    case NodeState::kDecidingIncarnation:
      return notices->Alive(Readiness::kNotYet, now_ms, "asking the other members about its incarnation");
    case NodeState::kRefilling:
      return notices->Alive(Readiness::kNotYet, now_ms,
                            "copying all data from a peer; accepting only writes");
    case NodeState::kServing:
      return notices->Alive(Readiness::kReady, now_ms, "serving");
    case NodeState::kNotAMember:
      return notices->Alive(Readiness::kReady, now_ms,
                            "no member of its peers' cluster; waiting for 'member add'");
    case NodeState::kRemoved:
      return notices->Alive(Readiness::kReady, now_ms, "removed from the cluster");
  }
}

// Not thread-safe. Use it on the thread that created the SignalWaiter.
class Supervisor {
 public:
  // Both must outlive the supervisor.
  Supervisor(Settings settings, SignalWaiter* signals, ServiceNotices* notices)
      : settings_(std::move(settings)), signals_(signals), notices_(notices) {}

  // Serves until a signal arrives or the node can no longer store anything. Returns the exit code.
  int Run();

 private:
  enum class End { kBySignal, kByFailure, kByDamage };

  // The failure and the damage that the node's threads have reported.
  struct Reports {
    absl::Mutex mutex;
    absl::Status failure ABSL_GUARDED_BY(mutex);
    absl::Status damage ABSL_GUARDED_BY(mutex);
  };

  absl::StatusOr<std::unique_ptr<Node>> Start();
  End Serve(Node* node);
  // Processes the reports. Returns the reason if the node has to stop.
  std::optional<End> HandleReports(Node* node);
  void BeginCheck(Node* node, const absl::Status& damage, uint64_t delay_ms);
  // Evaluates the check if it has finished. Returns the reason if the node has to stop.
  std::optional<End> EndCheck();
  // Aborts the check, if there is one.
  void StopCheck();
  // Moves damaged tables to the directory's folder `lost`. Returns false after an error.
  bool SetAside(const std::string& directory, const std::vector<std::string>& tables);
  // Repairs a directory that the node could not open. Returns whether another start may succeed.
  bool RepairClosedDirectory();

  Settings settings_;
  SignalWaiter* const signals_;
  ServiceNotices* const notices_;
  std::shared_ptr<Reports> reports_;  // From the present node.
  std::optional<Identity> owner_;     // Set once a node has opened the directory.
  bool closed_repair_tried_ = false;

  // A check of all tables, in progress or finished.
  struct Check {
    Check() : pace(0) {}
    Pace pace;
    std::thread thread;
    bool contents_damaged = false;
    absl::Mutex mutex;
    std::optional<absl::StatusOr<TablesReport>> report ABSL_GUARDED_BY(mutex);
  };
  std::unique_ptr<Check> check_;
  uint64_t next_check_ms_ = 0;
  uint64_t next_damage_log_ms_ = 0;
  std::vector<std::string> damaged_;  // Confirmed tables.
};

int Supervisor::Run() {
  while (true) {
    absl::StatusOr<std::unique_ptr<Node>> node = Start();
    if (!node.ok()) {
      Log(LogLevel::kError, "cannot start",
          {{"reason", ErrorReason(node.status())}, {"error", std::string(node.status().message())}});
      if (absl::IsDataLoss(node.status()) && RepairClosedDirectory()) continue;
      return 1;
    }
    std::vector<LogField> fields = {{"node", settings_.node_id},
                                    {"address", settings_.listen[0].host},
                                    {"port", (*node)->port()},
                                    {"data_dir", settings_.data_directory},
                                    {"version", kVersion}};
    if (settings_.redis) {
      fields.emplace_back("redis_address", settings_.redis->host);
      fields.emplace_back("redis_port", (*node)->redis_port());
    }
    Log(LogLevel::kInfo, "serving", fields);
    const End end = Serve(node->get());
    if (end == End::kBySignal) Log(LogLevel::kInfo, "draining");
    if (end == End::kByDamage) {
      notices_->SuspendWatchdog("moving damaged data aside");
    } else {
      notices_->Stopping(settings_.drain_ms + kCloseMs);
    }
    StopCheck();
    const std::string directory = (*node)->data_directory();
    (*node)->Drain();
    node->reset();
    if (end != End::kByDamage) {
      Log(LogLevel::kInfo, "stopped");
      return end == End::kByFailure ? 1 : 0;
    }
    if (!SetAside(directory, damaged_)) return 1;
  }
}

absl::StatusOr<std::unique_ptr<Node>> Supervisor::Start() {
  reports_ = std::make_shared<Reports>();
  NodeEnvironment environment;
  environment.on_fatal_error = [reports = reports_, signals = signals_](const absl::Status& status) {
    {
      absl::MutexLock lock(&reports->mutex);
      reports->failure = status;
    }
    signals->Wake();
  };
  environment.on_damage = [reports = reports_, signals = signals_](const absl::Status& status) {
    {
      absl::MutexLock lock(&reports->mutex);
      if (!reports->damage.ok()) return;  // Keeps the first report.
      reports->damage = status;
    }
    signals->Wake();
  };
  environment.on_alive = [notices = notices_](NodeState state, uint64_t now_ms) {
    ReportState(state, now_ms, notices);
  };
  environment.owner = owner_;
  absl::StatusOr<std::unique_ptr<Node>> node = Node::Start(settings_, std::move(environment));
  if (!node.ok()) return node;
  owner_ = Identity{settings_.node_id, settings_.cluster};
  // The node keeps its ports after a repair, even if the system has chosen them.
  for (size_t i = 0; i < settings_.listen.size(); ++i) settings_.listen[i].port = (*node)->ports()[i];
  if (settings_.metrics) settings_.metrics->port = (*node)->metrics_port();
  if (settings_.redis) settings_.redis->port = (*node)->redis_port();
  return node;
}

Supervisor::End Supervisor::Serve(Node* node) {
  while (true) {
    if (signals_->WaitOrWake() == SignalWaiter::Woken::kBySignal) return End::kBySignal;
    if (const std::optional<End> end = HandleReports(node)) return *end;
  }
}

std::optional<Supervisor::End> Supervisor::HandleReports(Node* node) {
  if (const std::optional<End> end = EndCheck()) return end;
  absl::Status failure;
  absl::Status damage;
  {
    absl::MutexLock lock(&reports_->mutex);
    failure = reports_->failure;
    // Keeps new reports until a check in progress has ended, because it may already have passed the damaged
    // table.
    if (check_ == nullptr) damage = std::exchange(reports_->damage, absl::OkStatus());
  }
  if (!failure.ok() && (!absl::IsDataLoss(failure) || !node->HasPeers())) return End::kByFailure;
  if (check_ != nullptr) return std::nullopt;
  if (damage.ok()) damage = failure;
  if (damage.ok()) return std::nullopt;
  const uint64_t now_ms = MonotonicMs();
  if (!node->HasPeers()) {
    if (now_ms < next_damage_log_ms_) return std::nullopt;
    next_damage_log_ms_ = now_ms + kDamageLogIntervalMs;
    Log(LogLevel::kError,
        "the data is damaged, and there is no other node to copy it from; damaged records are not "
        "served",
        {{"error", std::string(damage.message())}});
    return std::nullopt;
  }
  const uint64_t begin_ms = failure.ok() ? std::max(now_ms, next_check_ms_) : now_ms;
  next_check_ms_ = begin_ms + kCheckIntervalMs;
  BeginCheck(node, damage, begin_ms - now_ms);
  return std::nullopt;
}

void Supervisor::BeginCheck(Node* node, const absl::Status& damage, uint64_t delay_ms) {
  Log(LogLevel::kError, "the data is damaged: checking all tables",
      {{"reason", ErrorReason(damage)}, {"error", std::string(damage.message())}});
  check_ = std::make_unique<Check>();
  check_->contents_damaged = ErrorReason(damage) == reasons::kContentDamaged;
  check_->thread = std::thread([check = check_.get(), node, signals = signals_, delay_ms] {
    absl::StatusOr<TablesReport> report = absl::CancelledError("stopped");
    if (check->pace.Sleep(absl::Milliseconds(delay_ms))) report = node->CheckTables(&check->pace);
    {
      absl::MutexLock lock(&check->mutex);
      check->report = std::move(report);
    }
    signals->Wake();
  });
}

std::optional<Supervisor::End> Supervisor::EndCheck() {
  if (check_ == nullptr) return std::nullopt;
  absl::StatusOr<TablesReport> report = absl::CancelledError();
  {
    absl::MutexLock lock(&check_->mutex);
    if (!check_->report) return std::nullopt;
    report = *std::move(check_->report);
  }
  const bool contents_damaged = check_->contents_damaged;
  StopCheck();
  damaged_.clear();
  if (report.ok()) {
    for (const TablesReport::Damaged& damaged : report->damaged) damaged_.push_back(damaged.path);
  }
  if (!damaged_.empty() || contents_damaged) return End::kByDamage;
  absl::MutexLock lock(&reports_->mutex);
  if (!reports_->failure.ok()) return End::kByFailure;
  Log(LogLevel::kWarn, "all tables are intact; the reported damage may have been a read error");
  return std::nullopt;
}

void Supervisor::StopCheck() {
  if (check_ == nullptr) return;
  check_->pace.Stop();
  check_->thread.join();
  check_.reset();
}

bool Supervisor::SetAside(const std::string& directory, const std::vector<std::string>& tables) {
  if (const absl::Status status = SetTablesAside(directory, tables); !status.ok()) {
    Log(LogLevel::kError, "cannot move the damaged tables aside",
        {{"tables", absl::StrJoin(tables, " ")},
         {"reason", ErrorReason(status)},
         {"error", std::string(status.message())}});
    return false;
  }
  for (const std::string& table : tables) {
    Log(LogLevel::kError, "moved a damaged table aside", {{"table", table}, {"kept_in", kLostFolder}});
  }
  return true;
}

// Tries it only once: if the directory still cannot be opened, an operator has to decide. Removes only
// tables, never a log, which may hold writes that no other node has.
bool Supervisor::RepairClosedDirectory() {
  const bool has_peers = !settings_.peers.empty() || !ReadPeerFile(settings_.data_directory).empty();
  if (closed_repair_tried_ || !has_peers) return false;
  closed_repair_tried_ = true;
  Pace pace(0);
  std::vector<std::string> damaged;
  for (const std::string& table : TablesIn(settings_.data_directory)) {
    if (absl::IsDataLoss(CheckTableFile(table, &pace))) damaged.push_back(table);
  }
  return !damaged.empty() && SetAside(settings_.data_directory, damaged);
}

}  // namespace

int RunServer(int argc, char** argv) {
  auto parsed = ParseCommandLine(argc, argv);
  if (const auto* exit_now = std::get_if<ExitNow>(&parsed)) {
    std::fputs(exit_now->text.c_str(), exit_now->code == 0 ? stdout : stderr);
    return exit_now->code;
  }
  const auto& settings = std::get<Settings>(parsed);
  SignalWaiter signals;  // Before any thread starts.
  SetLogOptions(settings.log);
  SendLibraryMessagesToLog();
  for (const std::string& warning : settings.warnings) Log(LogLevel::kWarn, warning);
  ServiceNotices notices;
  return Supervisor(settings, &signals, &notices).Run();
}

}  // namespace lamppost::kv
