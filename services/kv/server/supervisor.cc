#include "services/kv/server/supervisor.h"

#include <atomic>
#include <cstdint>
#include <cstdio>
#include <filesystem>
#include <future>
#include <memory>
#include <string>
#include <utility>
#include <variant>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/grpc_status.h"
#include "services/common/log.h"
#include "services/common/service_notices.h"
#include "services/common/signal_waiter.h"
#include "services/common/version.h"
#include "services/kv/server/node.h"
#include "services/kv/server/peer_file.h"
#include "services/kv/server/settings.h"
#include "services/server/grpc_server.h"
#include "services/server/library_messages.h"
#include "services/server/server_flags.h"
#include "services/storage/data_directory.h"

namespace lamppost::kv {
namespace {

// How often the supervisor looks for damage, and a damaged node asks its peers.
constexpr int kSupervisionMs = 1000;
// How often a damaged node logs why it keeps its store.
constexpr uint64_t kDamageLogIntervalMs = 60'000;
constexpr absl::Duration kVouchTimeout = absl::Hours(1);
// The maximum time for the last commit and for closing the store, after the time for calls.
constexpr uint64_t kCloseMs = 60'000;

// Reports the state of the node to systemd. A removed node counts as ready.
void ReportState(NodeState state, uint64_t now_ms, ServiceNotices* notices) {
  using Readiness = ServiceNotices::Readiness;
  switch (state) {
    case NodeState::kDecidingIncarnation:
      return notices->Alive(Readiness::kNotYet, now_ms, "asking the other members about its incarnation");
    case NodeState::kFilling:
      return notices->Alive(Readiness::kNotYet, now_ms,
                            "copying all data from a peer; accepting only writes");
    case NodeState::kCatchingUp:
      return notices->Alive(Readiness::kNotYet, now_ms, "catching up with the writes of its peers");
    case NodeState::kJoining:
      return notices->Alive(Readiness::kNotYet, now_ms, "waiting for a primary, or to be in sync with it");
    case NodeState::kServing:
    case NodeState::kDiskFull:
    case NodeState::kDiskFullAndBehind:
    case NodeState::kDamaged:
    case NodeState::kDuplicate:
      return notices->Alive(Readiness::kReady, now_ms, NameOf(state));
    case NodeState::kNotAMember:
      return notices->Alive(Readiness::kReady, now_ms,
                            "no member of its peers' cluster; waiting for 'member add'");
    case NodeState::kRemoved:
      return notices->Alive(Readiness::kReady, now_ms, "removed from the cluster");
  }
}

std::string RescueCommand(const Settings& settings, const std::string& store) {
  Address node = settings.listen[0];
  if (node.host == "0.0.0.0" || node.host == "::") node.host = "127.0.0.1";
  return absl::StrCat("lamppost --node ",
                      node.Url(settings.tls.empty() ? Transport::kPlainText : Transport::kTls), " rescue ",
                      std::filesystem::absolute(store).string(), " rescued.jsonl");
}

std::string RescueAllCommand(const Settings& settings) {
  return absl::StrCat("lamppost rescue --all ", std::filesystem::absolute(settings.data_directory).string(),
                      " rescued.jsonl");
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
  absl::Status Start();
  // Runs the node and closes it. Returns whether it was closed in order to set its store aside.
  bool Serve();
  // Waits for at most this time. Returns false once the program has to end.
  bool Wait(int ms);
  // Returns whether one of the peers vouches that it can fill this node. Otherwise logs why not.
  bool AskPeers(const std::vector<Address>& peers);
  absl::Status Ask(const Address& peer);
  std::vector<Address> Peers() const { return ReadPeerFile(settings_.data_directory, settings_.peers); }
  int Fail(absl::string_view what, const absl::Status& why);

  Settings settings_;
  SignalWaiter* const signals_;
  ServiceNotices* const notices_;
  bool is_signalled_ = false;
  std::atomic<bool> has_failed_{false};
  uint64_t next_damage_log_ms_ = 0;
  std::unique_ptr<Node> node_;  // Null while the store is closed.
};

int Supervisor::Run() {
  const std::string& directory = settings_.data_directory;
  absl::Status started = Start();
  while (true) {
    bool is_vouched = false;
    if (started.ok()) {
      is_vouched = Serve() && AskPeers(Peers());
    } else {
      const int code = Fail("cannot start", started);
      if (!absl::IsDataLoss(started)) return code;
      const std::vector<Address> peers = Peers();
      if (peers.empty()) {
        Log(LogLevel::kError, "keeps its damaged store and exits; you can save the readable data",
            {{"run", RescueAllCommand(settings_)}});
        return code;
      }
      do {
        is_vouched = AskPeers(peers);
      } while (!is_vouched && Wait(kSupervisionMs));
    }
    if (!Wait(0)) break;
    notices_->SuspendWatchdog("opening the store");
    if (is_vouched) {
      Log(LogLevel::kWarn, "a peer vouches for its data, so the node replaces its damaged store");
      const absl::Status status = WithLock(directory, SetStoreAside);
      if (!status.ok()) return Fail("cannot set the damaged store aside", status);
    }
    started = Start();
    // If even an empty store fails, another one would not help.
    if (is_vouched && !started.ok()) return Fail("cannot start", started);
    if (!is_vouched && started.ok()) node_->SuspectDamage(absl::DataLossError("as before it was closed"));
  }
  Log(LogLevel::kInfo, "stopped");
  return has_failed_ ? 1 : 0;
}

int Supervisor::Fail(absl::string_view what, const absl::Status& why) {
  Log(LogLevel::kError, what, {{"reason", ErrorReason(why)}, {"error", std::string(why.message())}});
  return 1;
}

absl::Status Supervisor::Start() {
  NodeEnvironment environment;
  environment.on_fatal_error = [this](const absl::Status&) {
    has_failed_ = true;
    signals_->Wake();
  };
  environment.on_alive = [this](NodeState state, uint64_t now_ms) { ReportState(state, now_ms, notices_); };
  absl::StatusOr<std::unique_ptr<Node>> node = Node::Start(settings_, std::move(environment));
  if (!node.ok()) return node.status();
  node_ = *std::move(node);
  // The node keeps its ports with a new store, even if the system has chosen them.
  for (size_t i = 0; i < settings_.listen.size(); ++i) settings_.listen[i].port = node_->ports()[i];
  if (settings_.metrics) settings_.metrics->port = node_->metrics_port();
  std::vector<LogField> fields = {{"node", settings_.node_id},
                                  {"address", settings_.listen[0].host},
                                  {"port", node_->port()},
                                  {"data_dir", settings_.data_directory},
                                  {"version", kVersion}};
  if (settings_.redis) {
    settings_.redis->port = node_->redis_port();
    fields.emplace_back("redis_address", settings_.redis->host);
    fields.emplace_back("redis_port", node_->redis_port());
  }
  Log(LogLevel::kInfo, "serving", fields);
  for (const std::string& store : SetAsideStores(settings_.data_directory)) {
    Log(LogLevel::kWarn, "a damaged store was set aside; rescue the writes that only it has, then delete it",
        {{"run", RescueCommand(settings_, store)}});
  }
  return absl::OkStatus();
}

bool Supervisor::Serve() {
  while (Wait(kSupervisionMs)) {
    if (node_->damage().ok()) continue;
    if (AskPeers(node_->ReachesPeer() ? Peers() : std::vector<Address>())) break;
  }
  while (Wait(20) && !node_->HandOver()) {
  }
  const bool continues = Wait(0);
  if (is_signalled_) Log(LogLevel::kInfo, "draining");
  if (!continues) notices_->Stopping(settings_.drain_ms + kCloseMs);
  node_->Drain();
  notices_->SuspendWatchdog("closing the damaged store");
  node_.reset();
  return continues;
}

bool Supervisor::Wait(int ms) {
  if (is_signalled_ || has_failed_) return false;
  if (node_ == nullptr) {
    notices_->Alive(ServiceNotices::Readiness::kNotYet, MonotonicMs(),
                    "the store is damaged; waiting for a ready, undamaged peer");
  }
  is_signalled_ = signals_->WaitOrWake(ms) == SignalWaiter::Woken::kBySignal;
  return !is_signalled_ && !has_failed_;
}

bool Supervisor::AskPeers(const std::vector<Address>& peers) {
  std::string answers;
  for (const Address& peer : peers) {
    const absl::Status status = Ask(peer);
    if (status.ok()) return true;
    absl::StrAppend(&answers, answers.empty() ? "" : "; ", peer.Target(), ": ", status.message());
  }
  if (MonotonicMs() < next_damage_log_ms_) return false;
  next_damage_log_ms_ = MonotonicMs() + kDamageLogIntervalMs;
  Log(LogLevel::kError,
      "keeps its damaged store until it reaches a ready, undamaged peer; if there will be none, stop the "
      "node and save the readable data",
      {{"peers", answers.empty() ? "none is reachable" : answers}, {"run", RescueAllCommand(settings_)}});
  return false;
}

absl::Status Supervisor::Ask(const Address& peer) {
  const auto credentials = settings_.tls.empty() ? nullptr : security::MakePeerCredentials(settings_.tls);
  const auto stub = v1::ReplicationService::NewStub(NewProbeChannel(peer, credentials));
  grpc::ClientContext context;
  context.set_deadline(absl::ToChronoTime(absl::Now() + kVouchTimeout));
  v1::VouchRequest request;
  request.mutable_clock()->set_node_id(settings_.node_id);
  request.set_cluster(settings_.cluster);
  v1::VouchResponse response;
  auto call = std::async(std::launch::async, [&] { return stub->Vouch(&context, request, &response); });
  while (call.wait_for(std::chrono::milliseconds(100)) != std::future_status::ready) {
    if (!Wait(0)) context.TryCancel();
  }
  const absl::Status status = FromGrpcStatus(call.get());
  return status.ok() && credentials ? CheckCertified(context, response.clock().node_id()) : status;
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
