#include "clients/cli/setup/plan.h"

#include <algorithm>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_split.h"
#include "absl/strings/strip.h"
#include "clients/cli/setup/settings.h"
#include "services/security/access.h"

namespace lamppost::cli {
namespace {

constexpr char kDataFolder[] = "/var/lib/lamppost";
constexpr char kPortSetting[] = "LAMPPOST_KV_PORT";
constexpr char kPeersSetting[] = "LAMPPOST_KV_PEERS";
constexpr char kPairSetting[] = "LAMPPOST_KV_PAIR";
constexpr char kRedisPortSetting[] = "LAMPPOST_KV_REDIS_PORT";
constexpr char kWitnessSetting[] = "LAMPPOST_KV_WITNESS";
// Marks the settings whose --peers are all nodes, in the order of their ids.
constexpr char kSettingsMark[] = "# Written by 'lamppost setup'.";

template <typename... Parts>
absl::Status Refusal(const Parts&... parts) {
  return absl::FailedPreconditionError(absl::StrCat(parts...));
}

std::string SettingsPathOf(absl::string_view id) {
  return absl::StrCat(kSettingsFolder, "/kv-", id, ".env");
}

// The settings of the server that this host already has.
struct Installation {
  std::string id;
  std::string text;
  Settings settings;
};

absl::StatusOr<std::optional<Installation>> FindInstallation(SetupHost* host) {
  std::optional<Installation> found;
  for (const std::string& name : host->List(kSettingsFolder)) {
    absl::string_view id = name;
    if (!absl::ConsumePrefix(&id, "kv-") || !absl::ConsumeSuffix(&id, ".env")) continue;
    const std::string text = host->Read(SettingsPathOf(id)).value_or("");
    if (found || !absl::StrContains(text, kSettingsMark)) {
      return Refusal(SettingsPathOf(id),
                     " belongs to a node that was set up by hand; go on by hand, or run "
                     "'systemctl disable --now lamppost-kv@",
                     id, "' and move that file away");
    }
    found = Installation{std::string(id), text, ParseSettings(text)};
  }
  return found;
}

absl::StatusOr<Layout> LayoutOf(Installation node) {
  int redis_port = 0;
  if (!absl::SimpleAtoi(node.settings[kRedisPortSetting], &redis_port)) redis_port = 0;
  bool is_pair = false;
  if (!absl::SimpleAtob(node.settings[kPairSetting], &is_pair)) is_pair = false;
  const absl::StatusOr<Layout> layout =
      Layout::Parse(absl::StrSplit(node.settings[kPeersSetting], ',', absl::SkipEmpty()),
                    node.settings[kWitnessSetting], redis_port, is_pair);
  if (!layout.ok()) return Refusal("cannot use ", SettingsPathOf(node.id), ": ", layout.status().message());
  return layout;
}

std::string ServerSettings(const Layout& layout, const Server& self) {
  std::string text = absl::StrCat(kSettingsMark, " You can add each option of lamppost-kv(8).\n");
  const auto add = [&text](const char* name, const auto& value) {
    absl::StrAppend(&text, name, "=", value, "\n");
  };
  add(kPortSetting, self.address.port);
  add("LAMPPOST_KV_SECRET_FILE", kSecretPath);
  if (self.is_witness()) return text + "# A witness takes no backups.\nLAMPPOST_KV_BACKUP_DIR=\n";
  std::vector<std::string> peers;
  for (const Server& node : layout.nodes) peers.push_back(node.address.Url(Transport::kTls));
  add("LAMPPOST_KV_ACCESS_FILE", kAccessPath);
  add(kPeersSetting, absl::StrJoin(peers, ","));
  add("LAMPPOST_KV_CLOCK", "hybrid");
  // Also with a witness, so that its removal leaves a pair.
  if (layout.is_pair) add(kPairSetting, "true");
  if (layout.redis_port != 0) add(kRedisPortSetting, layout.redis_port);
  if (layout.witness) add(kWitnessSetting, layout.witness->address.Url(Transport::kTls));
  return text;
}

std::string ClientSettings(const SetupPlan& plan) {
  const std::string issued =
      absl::StrCat("/run/lamppost/kv-", plan.self.id, "/", security::kIssuedFolder, "/");
  return absl::StrCat("# The defaults of root's lamppost command, and of the daily backup.\n",
                      "LAMPPOST_NODE=", plan.LocalAddress().Url(Transport::kTls), "\n",
                      "LAMPPOST_TLS_CA=", issued, security::kAuthoritiesFile, "\n",
                      "LAMPPOST_TOKEN_FILE=", issued, security::kAdminTokenFile, "\n");
}

// Makes one plan. Each step relies on the members that the steps before it have set.
class Planner {
 public:
  Planner(const SetupRequest& request, SetupHost* host) : request_(request), host_(host) {}

  absl::StatusOr<SetupPlan> Run() {
    for (const auto step : {&Planner::ReadLayout, &Planner::FindSelf, &Planner::CheckInstallation,
                            &Planner::CheckPorts, &Planner::CheckHostsOfNewCluster, &Planner::GetSecret,
                            &Planner::GetUsers, &Planner::CheckCluster, &Planner::CheckSecretOfWitness}) {
      if (absl::Status status = (this->*step)(); !status.ok()) return status;
    }
    SetupPlan plan{layout_,
                   self_,
                   {*secret_, layout_.Command(), access_},
                   new_password_,
                   !host_->HasAddress(self_.address.host),
                   is_secret_unchecked_};
    AddFiles(&plan);
    AddCommands(&plan);
    return plan;
  }

 private:
  bool is_new_cluster() const { return !installed_ && !request_.joins; }

  absl::Status ReadLayout() {
    absl::StatusOr<std::optional<Installation>> installed = FindInstallation(host_);
    if (!installed.ok()) return installed.status();
    installed_ = *std::move(installed);
    const bool is_as_installed = request_.hosts.empty();
    if (is_as_installed && !installed_)
      return Refusal("this host is not set up yet; name the hosts, as in 'lamppost setup 10.0.0.1 10.0.0.2'");
    if (is_as_installed && installed_->id == kWitnessId)
      return Refusal("this host is a witness, which does not know its nodes; run 'lamppost setup' at a node");
    absl::StatusOr<Layout> layout = is_as_installed ? LayoutOf(*installed_)
                                                    : Layout::Parse(request_.hosts, request_.witness,
                                                                    request_.redis_port, request_.is_pair);
    if (!layout.ok()) return layout.status();
    layout_ = *std::move(layout);
    return absl::OkStatus();
  }

  absl::Status FindSelf() {
    const std::string id = request_.id.empty() && request_.hosts.empty() ? installed_->id : request_.id;
    std::vector<Server> local, named;
    for (const Server& server : layout_.Servers()) {
      if (host_->HasAddress(server.address.host)) local.push_back(server);
      if (server.id == id) named.push_back(server);
    }
    if (!id.empty() && named.empty())
      return Refusal("there is no host ", id, "; the hosts are A, B and so on in their order, and W");
    if (named.empty() && local.empty()) {
      return Refusal(
          "this host has none of these addresses; compare them with 'ip address'. If the others "
          "reach this host through NAT, say which one it is, as in --id A");
    }
    self_ = named.empty() ? local[0] : named[0];
    for (const Server& server : local) {
      if (server.id == self_.id) continue;
      return Refusal("this host is ", self_.id, ", but also has ", server.address.host, ", the address of ",
                     server.id, "; each node and the witness need a host of their own");
    }
    if (self_.is_witness() && is_new_cluster())
      return Refusal("this host is the witness; run the command at a node first, and then here with --join");
    return absl::OkStatus();
  }

  absl::Status CheckInstallation() {
    if (!installed_) return CheckData();
    if (installed_->id != self_.id) {
      return Refusal("this host is already set up as ", installed_->id, ", but the command makes it ",
                     self_.id, "; check the addresses and their order");
    }
    if (self_.is_witness()) {
      const std::string& port = installed_->settings[kPortSetting];
      if (port == absl::StrCat(self_.address.port)) return absl::OkStatus();
      return Refusal("this host already has a witness on port ", port, "; name that port in --witness");
    }
    absl::StatusOr<Layout> before = LayoutOf(*installed_);
    if (!before.ok()) return before.status();
    const std::string command_before = before->Command();
    if (before->is_pair != layout_.is_pair) {
      return Refusal(
          "this host is already set up as a ", before->is_pair ? "pair" : "cluster", ", with '",
          command_before,
          "', and its data keeps that shape; set up new hosts, and move the data with 'lamppost dump' and "
          "'lamppost load'");
    }
    if (layout_.witness) before->witness = layout_.witness;
    if (before->Command() != layout_.Command()) {
      return Refusal("this host is already set up with '", command_before,
                     "', and setup can only add or move "
                     "the witness; for other changes, see docs/operations.md");
    }
    changes_witness_ = command_before != layout_.Command();
    return absl::OkStatus();
  }

  // A host that joins may bring the disk of its predecessor. The node checks that it belongs to the cluster.
  absl::Status CheckData() {
    for (const std::string& name : host_->List(kDataFolder)) {
      absl::string_view id = name;
      const std::string path = absl::StrCat(kDataFolder, "/", name);
      if (!absl::ConsumePrefix(&id, "kv-") || host_->List(path).empty()) continue;
      if (request_.joins && id == self_.id && !self_.is_witness()) continue;
      return Refusal(
          path, " has the data of an earlier installation; move it to another folder",
          id == self_.id && !self_.is_witness() ? ", or add --join if its cluster still runs" : "");
    }
    return absl::OkStatus();
  }

  absl::Status CheckPorts() {
    if (installed_) {
      const auto secrets = security::ParseSecrets(host_->Read(kSecretPath).value_or(""));
      const Address local{AddressScheme::kHttps, "127.0.0.1", self_.address.port};
      if (secrets.ok() && host_->AskServer(local, secrets->front()).ok()) return absl::OkStatus();
    }
    const auto check = [this](int port, absl::string_view advice) {
      const absl::Status status = host_->CheckPortIsFree(port);
      if (status.ok()) return status;
      return Refusal(status.message(), "; 'ss -ltnp sport = ", port, "' shows by which program. ", advice);
    };
    const absl::Status status =
        check(self_.address.port, "Stop it, or name another port at all hosts, as in HOST:8100");
    if (!status.ok() || self_.is_witness() || layout_.redis_port == 0) return status;
    return check(layout_.redis_port, "If that is your Redis, move it first: see docs/two-hosts.md");
  }

  absl::StatusOr<bool> IsListening(const Server& server) {
    const absl::StatusOr<bool> is_listening = host_->IsListening(server.address);
    if (is_listening.ok()) return is_listening;
    return Refusal("cannot reach ", server.address.HostPort(), ": ", is_listening.status().message(),
                   "; check the address, that the host is on, and that its firewall opens this port");
  }

  // Suppose that the first host is replaced, and gets its original command. A new secret would split the
  // cluster. The witness may already run, because clusters can share it.
  absl::Status CheckHostsOfNewCluster() {
    if (!is_new_cluster()) return absl::OkStatus();
    for (const Server& server : layout_.Servers()) {
      if (server.id == self_.id) continue;
      const absl::StatusOr<bool> is_listening = IsListening(server);
      if (!is_listening.ok()) return is_listening.status();
      if (!*is_listening || server.is_witness()) continue;
      return Refusal("a server already runs at ", server.address.HostPort(),
                     ". If it is a node of this cluster, "
                     "'lamppost setup' there prints the command for this host. Otherwise, free that port");
    }
    return absl::OkStatus();
  }

  absl::Status GetSecret() {
    security::Secrets present;
    if (const std::optional<std::string> text = host_->Read(kSecretPath)) {
      absl::StatusOr<security::Secrets> parsed = security::ParseSecrets(*text);
      if (!parsed.ok()) return Refusal("cannot use ", kSecretPath, ": ", parsed.status().message());
      present = *std::move(parsed);
    }
    if (request_.joins) {
      if (absl::Status status = AskForSecret(present); !status.ok()) return status;
    } else if (!present.empty()) {
      secret_ = present.front();
    } else if (installed_) {
      return Refusal(kSecretPath,
                     " is missing; 'lamppost setup' at another node prints the command for this host");
    } else {
      absl::StatusOr<security::Secret> made = security::Secret::Make();
      if (!made.ok()) return made.status();
      secret_ = *std::move(made);
    }
    if (secret_->is_for_witness() == self_.is_witness()) return absl::OkStatus();
    return Refusal(self_.is_witness()
                       ? "the witness must not get the secret of the nodes; its own begins with lpw_"
                       : "a node cannot use the secret of the witness; its own begins with lps_");
  }

  absl::Status AskForSecret(const security::Secrets& present) {
    const absl::StatusOr<std::string> text = host_->AskUserForSecret();
    if (!text.ok()) return text.status();
    absl::StatusOr<JoinSecret> given = JoinSecret::Parse(*text);
    if (!given.ok()) return given.status();
    if (given->command != layout_.Command()) {
      return Refusal("this secret was printed for '", given->command,
                     " --join', which differs from this command; ",
                     "use the command and the secret that 'lamppost setup' prints at a node");
    }
    if (!present.empty() && std::ranges::count(present, given->secret) == 0) {
      return Refusal(kSecretPath, " already has another secret. If no cluster uses that one any more, run ",
                     "'systemctl stop lamppost-kv@", self_.id, "; mv ", kSecretPath,
                     " /root/old.secret', and then this command again",
                     self_.is_witness() ? ". To share a witness, see docs/operations.md" : "");
    }
    secret_ = given->secret;
    access_ = given->access;
    return absl::OkStatus();
  }

  absl::Status GetUsers() {
    if (self_.is_witness()) return absl::OkStatus();
    const std::optional<std::string> present = host_->Read(kAccessPath);
    if (!present && request_.joins) return absl::OkStatus();
    if (!present && installed_)
      return Refusal(kAccessPath,
                     " is missing; 'lamppost setup' at another node prints the command for this host");
    if (present && !installed_ && request_.joins && *present != access_)
      return Refusal(kAccessPath, " has other users than the cluster; move it away");
    std::string password;
    if (request_.keeps_password || !present) {
      const auto got = request_.keeps_password ? host_->AskUserForPassword() : security::MakeToken();
      if (!got.ok()) return got.status();
      if (got->empty()) return Refusal("the password is empty; leave out --keep-password to get a new one");
      password = *got;
    }
    if (!request_.keeps_password) new_password_ = password;
    access_ = present.value_or(
        absl::StrCat(request_.user, " read,write ", security::TokenHash::Of(password).Text(), "\n"));
    const absl::StatusOr<security::AccessList> users = security::AccessList::Parse(access_);
    if (!users.ok())
      return Refusal("cannot use ", present ? kAccessPath : "--user", ": ", users.status().message());
    if (password.empty() || users->FindByToken(password) != nullptr) return absl::OkStatus();
    return Refusal(kAccessPath, " already has another password; to replace it, see docs/security.md");
  }

  // One node that answers proves the secret. A replaced host must not depend on more, because others may be
  // down, too.
  absl::Status CheckCluster() {
    const bool is_joining =
        request_.joins && !self_.is_witness() && (!installed_ || !host_->Read(kSecretPath));
    if (!is_joining && !changes_witness_) return absl::OkStatus();
    if (changes_witness_) {
      if (const auto is_listening = IsListening(*layout_.witness); !is_listening.ok())
        return is_listening.status();
    }
    std::vector<std::string> failures;
    for (const Server& node : layout_.nodes) {
      if (node.id == self_.id) continue;
      const absl::StatusOr<ServerFacts> facts = host_->AskServer(node.address, *secret_);
      if (!facts.ok()) {
        failures.emplace_back(facts.status().message());
        continue;
      }
      if (facts->id == node.id && facts->is_pair == layout_.is_pair &&
          facts->serves_redis == (layout_.redis_port != 0) &&
          (changes_witness_ || facts->has_witness == layout_.witness.has_value())) {
        return absl::OkStatus();
      }
      return Refusal("the node at ", node.address.HostPort(),
                     " has another order of the hosts, shape, witness or Redis "
                     "port; use the command that 'lamppost setup' prints there");
    }
    return Refusal("no other node answers with this secret (", absl::StrJoin(failures, "; "),
                   "); check the addresses, the firewall, and that the secret is from this cluster");
  }

  // A running witness never calls the nodes, so a firewall may keep it from them.
  absl::Status CheckSecretOfWitness() {
    if (!request_.joins || !self_.is_witness()) return absl::OkStatus();
    std::vector<std::string> failures;
    for (const Server& node : layout_.nodes) {
      if (!host_->IsListening(node.address).value_or(false)) continue;
      const absl::Status status = host_->AskServer(node.address, *secret_).status();
      if (absl::IsUnauthenticated(status)) return absl::OkStatus();
      failures.emplace_back(status.message());
    }
    is_secret_unchecked_ = failures.empty();
    if (is_secret_unchecked_) return absl::OkStatus();
    return Refusal("the secret is outdated or from another cluster, because no node matches it (",
                   absl::StrJoin(failures, "; "), "); 'lamppost setup' at a node prints the current one");
  }

  // The settings come last, because they mark the host as set up. After an interruption, the next run finds
  // the earlier files, and keeps them.
  void AddFiles(SetupPlan* plan) {
    using Reader = SetupFile::Reader;
    const auto add = [&](const std::string& path, std::string text, Reader reader) {
      if (!host_->Read(path)) plan->files.push_back({path, std::move(text), reader});
    };
    add(kSecretPath, secret_->Text() + "\n", Reader::kService);
    if (!self_.is_witness()) add(kAccessPath, access_, Reader::kService);
    if (!installed_ || !host_->Read(kClientSettingsPath))
      plan->files.push_back({kClientSettingsPath, ClientSettings(*plan), Reader::kRoot});
    add(SettingsPathOf(self_.id), ServerSettings(layout_, self_), Reader::kEveryone);
    if (!changes_witness_) return;
    const std::string url = layout_.witness->address.Url(Transport::kTls);
    plan->files.push_back(
        {SettingsPathOf(self_.id), WithSetting(installed_->text, kWitnessSetting, url), Reader::kEveryone});
  }

  // A unit is started only when its node may serve, so a start must not wait: the other hosts come later. A
  // restart waits, so that the user does not stop the other node too early.
  void AddCommands(SetupPlan* plan) const {
    if (changes_witness_) plan->commands.push_back({"systemctl", "restart", plan->Unit()});
    plan->commands.push_back({"systemctl", "enable", "--quiet", "--now", "--no-block", plan->Unit()});
    if (self_.is_witness()) return;
    plan->commands.push_back({"systemctl", "enable", "--quiet", "--now", "lamppost-backup.timer"});
    if (installed_) return;
    // A node refuses a backup until it has met its peers, and LamppostBackupMissing fires after an hour.
    plan->commands.push_back({"systemd-run", "--quiet", "--timer-property=PartOf=lamppost-backup.timer",
                              "--on-active=30m", "systemctl", "start", "--no-block", "lamppost-backup"});
  }

  const SetupRequest& request_;
  SetupHost* const host_;
  std::optional<Installation> installed_;
  Layout layout_;
  Server self_;
  bool changes_witness_ = false;
  bool is_secret_unchecked_ = false;
  std::optional<security::Secret> secret_;
  std::string access_;
  std::string new_password_;
};

}  // namespace

std::string SetupPlan::CommandFor(const Server& server) const {
  return absl::StrCat(layout.Command(), " --join", names_ids ? " --id " + server.id : "");
}

std::string SetupPlan::SecretFor(const Server& server) const {
  return server.is_witness() ? JoinSecret{secrets.secret.ForWitness(), secrets.command}.Text()
                             : secrets.Text();
}

absl::StatusOr<SetupPlan> PlanSetup(const SetupRequest& request, SetupHost* host) {
  return Planner(request, host).Run();
}

}  // namespace lamppost::cli
