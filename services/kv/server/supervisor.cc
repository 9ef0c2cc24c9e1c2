#include "services/kv/server/supervisor.h"

#include <algorithm>
#include <atomic>
#include <cstdint>
#include <cstdio>
#include <filesystem>
#include <future>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <variant>
#include <vector>

#include "absl/cleanup/cleanup.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/log.h"
#include "services/common/service_notices.h"
#include "services/common/signal_waiter.h"
#include "services/common/version.h"
#include "services/kv/core/replication/extract.h"
#include "services/kv/server/damage_calls.h"
#include "services/kv/server/node.h"
#include "services/kv/server/peer_file.h"
#include "services/kv/server/settings.h"
#include "services/server/grpc_server.h"
#include "services/server/library_messages.h"
#include "services/server/log_relay.h"
#include "services/server/server_flags.h"
#include "services/storage/damaged_store.h"
#include "services/storage/data_directory.h"

namespace lamppost::kv {
namespace {

// How often the supervisor looks for damage, and a damaged node asks its peers.
constexpr int kSupervisionMs = 1000;
// How often a damaged node logs why it keeps its store.
constexpr uint64_t kDamageLogIntervalMs = 60'000;
// The node on an extract gives up after this time without a catch-up.
constexpr uint64_t kExtractIdleMs = 15'000;
// An extract interrupts the clients, so the pause after a failed one doubles up to this time.
constexpr uint64_t kExtractPauseMsMax = 600'000;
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
    case NodeState::kUnresponsive:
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

// Passes the readable records of the closed store in `directory` to the builder, and commits its batches.
absl::Status FillExtract(const std::string& directory, ExtractBuilder* builder, Storage* extract,
                         Pace* pace) {
  constexpr size_t kExtractBatchBytes = size_t{1} << 20;
  absl::Status status;
  WriteBatch batch;
  const auto add = [&](const ReadableEntry& entry) {
    entry.space == Space::kMeta ? builder->AddMeta(entry.key, entry.value, entry.may_be_outdated, &batch)
                                : builder->AddData(entry.key, entry.value, &batch);
    if (batch.bytes() >= kExtractBatchBytes)
      status.Update(extract->Commit(std::exchange(batch, {}), Durability::kInterval));
  };
  for (const Space space : {Space::kMeta, Space::kData}) {
    const auto wants = [&](absl::string_view key, absl::string_view value) {
      return space == Space::kMeta || builder->Wants(key, value);
    };
    status.Update(ReadDamagedSpace(directory, space, wants, add, pace));
  }
  return status.ok() ? extract->Commit(batch, Durability::kInterval) : status;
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
  // What a peer that has accepted an offer can do for this node.
  enum class Help {
    kNone,
    kInherit,  // It should get an extract.
    kFill,     // It has the writes, so it should vouch.
  };
  struct Helper {
    Help help = Help::kNone;
    VersionVector version_vector;
  };

  NodeEnvironment MakeEnvironment();
  absl::Status Start();
  // Runs the node and closes it. Returns whether it was closed in order to set its store aside.
  bool Serve();
  // Returns once a peer can help with the damage of the open store, or the node has to close.
  Help AwaitHelp();
  // Returns the final legacy of the node, unless a commit has failed.
  std::optional<Legacy> Close();

  // These run while the store is closed. They return whether a peer has all readable writes, and vouches.
  bool PassOn();
  absl::StatusOr<bool> PassOnExtract(const VersionVector& known);
  absl::StatusOr<bool> ServeExtract();
  std::string ExtractDirectory() const { return settings_.data_directory + "/extract"; }
  void RemoveExtract() const;

  // Waits for at most this time. Returns false once the program has to end.
  bool Wait(int ms);
  // Offers the legacy to the peers, and returns the first one that helps. With kFill, that peer has vouched.
  // If no peer helps, logs why not.
  Helper AskPeers(const Legacy& legacy, absl::FunctionRef<Help(const Heir&)> help_of);
  std::vector<Address> Peers() const { return ReadPeerFile(settings_.data_directory, settings_.peers); }
  int Fail(absl::string_view what, const absl::Status& why);

  Settings settings_;
  SignalWaiter* const signals_;
  ServiceNotices* const notices_;
  bool is_signalled_ = false;
  std::atomic<bool> has_failed_{false};
  std::atomic<bool> has_commit_met_damage_{false};  // Of node_, which has stopped.
  uint64_t next_damage_log_ms_ = 0;
  uint64_t next_extract_ms_ = 0;
  uint64_t extract_pause_ms_ = kSupervisionMs;
  std::optional<Legacy> legacy_;  // Of the closed store. Unset: only its files can tell.
  std::optional<StandingOffer> standing_offer_;
  std::unique_ptr<Node> node_;  // Null while the store is closed.
};

int Supervisor::Run() {
  const std::string& directory = settings_.data_directory;
  absl::Status started = Start();
  while (true) {
    bool is_vouched = false;
    if (started.ok()) {
      is_vouched = Serve() && PassOn();
    } else {
      const int code = Fail("cannot start", started);
      if (!absl::IsDataLoss(started)) return code;
      if (Peers().empty()) {
        Log(LogLevel::kError, "keeps its damaged store and exits; you can save the readable data",
            {{"run", RescueAllCommand(settings_)}});
        return code;
      }
      do {
        is_vouched = PassOn();
      } while (!is_vouched && Wait(kSupervisionMs));
    }
    if (!Wait(0)) break;
    notices_->SuspendWatchdog("opening the store");
    if (is_vouched) {
      Log(LogLevel::kWarn, "a peer vouches for its data, so the node replaces its damaged store");
      RemoveExtract();
      extract_pause_ms_ = kSupervisionMs;
      next_extract_ms_ = 0;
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

NodeEnvironment Supervisor::MakeEnvironment() {
  NodeEnvironment environment;
  environment.on_fatal_error = [this, has_peers = !Peers().empty()](const absl::Status& why) {
    // The supervisor notices it with its next round, which limits how often the store opens again.
    if (has_peers && absl::IsDataLoss(why)) return has_commit_met_damage_.store(true);
    has_failed_ = true;
    signals_->Wake();
  };
  environment.on_alive = [this](NodeState state, uint64_t now_ms) { ReportState(state, now_ms, notices_); };
  return environment;
}

absl::Status Supervisor::Start() {
  absl::StatusOr<std::unique_ptr<Node>> node = Node::Start(settings_, MakeEnvironment());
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
    Log(LogLevel::kWarn,
        "a damaged store was set aside; delete it only after this command has saved the writes that no "
        "member has",
        {{"run", RescueCommand(settings_, store)}});
  }
  return absl::OkStatus();
}

bool Supervisor::Serve() {
  if (AwaitHelp() == Help::kFill) {
    while (Wait(20) && !has_commit_met_damage_ && !node_->HandOver()) {
    }
  }
  legacy_ = Close();
  return Wait(0);
}

Supervisor::Help Supervisor::AwaitHelp() {
  while (true) {
    // Under load, no peer ever has the very latest writes. So the node offers those of the previous round.
    const Delivery earlier = node_->delivery();
    if (!Wait(kSupervisionMs) || has_commit_met_damage_) return Help::kNone;
    if (node_->damage().ok() && earlier.stuck_peers.empty()) {
      standing_offer_.reset();
      continue;
    }
    if (!standing_offer_) standing_offer_.emplace(settings_, Peers(), earlier.legacy.cluster_id);
    if (node_->damage().ok()) {
      node_->SuspectDamage(absl::DataLossError("a peer needs data that the node cannot read"));
      continue;
    }
    if (earlier.incarnation == 0) continue;
    const Helper helper = AskPeers(earlier.legacy, [&](const Heir& heir) {
      if (earlier.legacy.writes.IsCoveredBy(heir.version_vector)) return Help::kFill;
      const bool inherits = earlier.stuck_peers.contains(heir.node_id) && MonotonicMs() >= next_extract_ms_;
      return inherits ? Help::kInherit : Help::kNone;
    });
    if (helper.help != Help::kNone) return helper.help;
  }
}

std::optional<Legacy> Supervisor::Close() {
  const bool continues = Wait(0);
  if (is_signalled_) Log(LogLevel::kInfo, "draining");
  if (!continues) notices_->Stopping(settings_.drain_ms + kCloseMs);
  node_->Drain();
  const Legacy legacy = node_->delivery().legacy;
  notices_->SuspendWatchdog("closing the damaged store");
  node_.reset();
  return has_commit_met_damage_.exchange(false) ? std::nullopt : std::make_optional(legacy);
}

bool Supervisor::PassOn() {
  const Legacy legacy = legacy_.value_or(Legacy());
  if (!standing_offer_) standing_offer_.emplace(settings_, Peers(), legacy.cluster_id);
  const Helper helper = AskPeers(legacy, [this](const Heir& heir) {
    if (legacy_ && legacy_->writes.IsCoveredBy(heir.version_vector)) return Help::kFill;
    return MonotonicMs() >= next_extract_ms_ ? Help::kInherit : Help::kNone;
  });
  if (helper.help != Help::kInherit) return helper.help == Help::kFill;
  RemoveExtract();
  const absl::StatusOr<bool> is_vouched = PassOnExtract(helper.version_vector);
  RemoveExtract();
  if (!is_vouched.ok() && Wait(0))
    Fail("cannot pass on the writes of its damaged store", is_vouched.status());
  next_extract_ms_ = MonotonicMs() + extract_pause_ms_;
  extract_pause_ms_ = std::min(2 * extract_pause_ms_, kExtractPauseMsMax);
  return is_vouched.value_or(false);
}

absl::StatusOr<bool> Supervisor::PassOnExtract(const VersionVector& known) {
  Log(LogLevel::kWarn, "searches its damaged store for readable writes that its peers lack");
  absl::StatusOr<std::unique_ptr<RocksDbStorage>> extract =
      RocksDbStorage::Open(ExtractDirectory(), {.memtable_bytes = settings_.memtable_bytes});
  if (!extract.ok()) return extract.status();
  ExtractBuilder builder({settings_.node_id, settings_.cluster}, known, settings_.witness.has_value());
  Pace pace(0);
  auto filled =
      std::async(std::launch::async, FillExtract, settings_.data_directory, &builder, extract->get(), &pace);
  while (filled.wait_for(std::chrono::milliseconds(100)) != std::future_status::ready) {
    if (!Wait(0)) pace.Stop();
  }
  if (absl::Status status = filled.get(); !status.ok()) return status;
  if (!builder.CanDecode())
    Log(LogLevel::kError,
        "cannot pass on any write, because the store's state is lost; use 'lamppost rescue'");
  legacy_ = builder.legacy();
  const Helper helper = AskPeers(*legacy_, [&](const Heir& heir) {
    if (builder.lacked_versions() > 0) return Help::kInherit;
    return legacy_->writes.IsCoveredBy(heir.version_vector) ? Help::kFill : Help::kNone;
  });
  if (helper.help != Help::kInherit) return helper.help == Help::kFill;
  const absl::Status status = (*extract)->Commit(builder.Finish(helper.version_vector), Durability::kSync);
  if (!status.ok()) return status;
  extract->reset();
  Log(LogLevel::kWarn,
      "passes on the readable writes of its damaged store; 'lamppost rescue' counts the lost ones",
      {{"versions", builder.lacked_versions()}});
  return ServeExtract();
}

// A peer learns the new incarnation with the last message of its catch-up.
absl::StatusOr<bool> Supervisor::ServeExtract() {
  Settings settings = settings_;
  settings.data_directory = ExtractDirectory();
  settings.peers = Peers();
  settings.scrub_interval_ms = 0;  // An extract does not match its content hash.
  NodeEnvironment environment = MakeEnvironment();
  environment.is_store_temporary = true;
  notices_->SuspendWatchdog("opening the extract of the damaged store");
  absl::StatusOr<std::unique_ptr<Node>> node = Node::Start(settings, std::move(environment));
  if (!node.ok()) return node.status();
  node_ = *std::move(node);
  const absl::Cleanup close = [this] { Close(); };
  uint64_t active_ms = MonotonicMs();
  while (Wait(kSupervisionMs) && !has_commit_met_damage_ && MonotonicMs() - active_ms < kExtractIdleMs) {
    const Delivery delivery = node_->delivery();
    if (delivery.has_catch_up && delivery.stuck_peers.empty()) active_ms = MonotonicMs();
    if (delivery.incarnation == 0) continue;
    const Helper helper = AskPeers(delivery.legacy, [&](const Heir& heir) {
      const bool has_all = delivery.legacy.writes.IsCoveredBy(heir.version_vector) &&
                           heir.version_vector.NewestIncarnation(settings_.node_id) >= delivery.incarnation;
      return has_all ? Help::kFill : Help::kNone;
    });
    if (helper.help == Help::kFill) return true;
  }
  return false;
}

void Supervisor::RemoveExtract() const {
  std::error_code error;
  std::filesystem::remove_all(ExtractDirectory(), error);
  if (error)
    Log(LogLevel::kWarn, "cannot remove a temporary folder",
        {{"path", ExtractDirectory()}, {"error", error.message()}});
}

bool Supervisor::Wait(int ms) {
  if (is_signalled_ || has_failed_) return false;
  if (node_ == nullptr) {
    notices_->Alive(ServiceNotices::Readiness::kNotYet, MonotonicMs(),
                    "the store is damaged; waiting for a ready, undamaged peer");
  } else {
    node_->UpdateHealth();
  }
  is_signalled_ = signals_->WaitOrWake(ms) == SignalWaiter::Woken::kBySignal;
  return !is_signalled_ && !has_failed_;
}

Supervisor::Helper Supervisor::AskPeers(const Legacy& legacy, absl::FunctionRef<Help(const Heir&)> help_of) {
  const auto goes_on = [this] { return Wait(0) && !has_commit_met_damage_; };
  const bool is_cut_off = node_ != nullptr && !node_->delivery().reaches_peer;
  std::string answers;
  for (const Address& peer : is_cut_off ? std::vector<Address>() : Peers()) {
    const absl::StatusOr<Heir> heir = CallOffer(settings_, peer, legacy, goes_on);
    const Help help = heir.ok() ? help_of(*heir) : Help::kNone;
    const absl::Status status = help == Help::kFill ? CallVouch(settings_, peer, goes_on) : heir.status();
    if (status.ok() && help != Help::kNone) return {help, heir->version_vector};
    absl::StrAppend(&answers, answers.empty() ? "" : "; ", peer.Target(), ": ",
                    status.ok() ? "it has not received all writes yet" : status.message());
  }
  if (MonotonicMs() < next_damage_log_ms_) return {};
  next_damage_log_ms_ = MonotonicMs() + kDamageLogIntervalMs;
  Log(LogLevel::kError,
      "keeps its damaged store until a ready, undamaged peer has its writes; if there will be none, stop the "
      "node and save the readable data",
      {{"peers", answers.empty() ? "none is reachable" : answers}, {"run", RescueAllCommand(settings_)}});
  return {};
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
  StartLogRelay(settings.log.format);
  SendLibraryMessagesToLog();
  for (const std::string& warning : settings.warnings) Log(LogLevel::kWarn, warning);
  ServiceNotices notices;
  return Supervisor(settings, &signals, &notices).Run();
}

}  // namespace lamppost::kv
