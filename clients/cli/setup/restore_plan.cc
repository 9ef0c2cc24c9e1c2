#include "clients/cli/setup/restore_plan.h"

#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/time/time.h"
#include "clients/cli/setup/installation.h"

namespace lamppost::cli {
namespace {

constexpr char kCostOfRestore[] =
    "All later writes are discarded. Counters go back, so the application can give out an id again,\n"
    "and finished jobs can run again.\n";

std::string CountOfKeys(uint64_t keys) {
  return absl::StrCat(keys, keys == 1 ? " key" : " keys");
}

class RestorePlanner {
 public:
  RestorePlanner(const RestoreRequest& request, SetupHost* host, Installation node, Layout layout,
                 const security::Secret& secret)
      : request_(request),
        host_(host),
        node_(std::move(node)),
        layout_(std::move(layout)),
        plan_{{}, secret} {
    for (const Server& server : layout_.nodes)
      (server.id == node_.id ? self() : plan_.peer.emplace()) = server;
  }

  absl::StatusOr<RestorePlan> Run() {
    own_ = host_->AskServer(self().LocalAddress(), plan_.secret);
    if (plan_.peer) peer_ = host_->AskServer(plan_.peer->address, plan_.secret);
    const bool is_second = peer_.ok() && peer_->WaitsWithBackup() && !SharesClusterWithPeer();
    if (absl::Status status = request_.joins || is_second ? Join() : Restore(); !status.ok()) return status;
    const std::string settings = WithSetting(node_.text, kAwaitSetting, "true");
    if (settings != node_.text)
      plan_.changes.files.push_back({SettingsPathOf(node_.id), settings, SetupFile::Reader::kEveryone});
    plan_.changes.commands = {{"systemctl", "enable", "--quiet", "--now", "--no-block", self().Unit()}};
    return plan_;
  }

 private:
  Server& self() { return plan_.changes.self; }

  bool SharesClusterWithPeer() const {
    return own_.ok() && peer_.ok() && own_->cluster_id == peer_->cluster_id;
  }

  absl::Status Restore() {
    const std::string path = request_.backup.empty() ? host_->NewestBackup() : request_.backup;
    if (path.empty())
      return Refusal(kBackupFolder,
                     " has no backup with keys; name a file, or run this command at the other node");
    const absl::StatusOr<BackupFacts> backup = ReadBackupFor(layout_, path, host_);
    if (!backup.ok()) return backup.status();
    return Exchange(path, DescribeRestore(path, *backup));
  }

  // A peer with another cluster id no longer waits if an operator has forced it.
  absl::Status Join() {
    if (!plan_.peer) return Refusal("this node has no peer; leave out --join");
    const std::string& peer = plan_.peer->id;
    if (!peer_.ok())
      return Refusal(peer, " does not answer (", peer_.status().message(), "); start it first");
    if (SharesClusterWithPeer()) return absl::OkStatus();
    const bool is_forced = peer_->is_primary && own_.ok() && !own_->WaitsWithBackup();
    if (!peer_->WaitsWithBackup() && !is_forced) {
      return Refusal(peer, " does not wait with a restored backup; ",
                     own_.ok() && own_->WaitsWithBackup() ? "this node does, so run this command at "
                                                          : "first run 'lamppost restore' at ",
                     peer);
    }
    if (!request_.backup.empty()) {
      const absl::StatusOr<BackupFacts> backup = ReadBackupFor(layout_, request_.backup, host_);
      if (!backup.ok()) return backup.status();
      if (backup->keys != peer_->keys)
        return Refusal(peer,
                       " has restored another backup; copy that one with 'lamppost restore --join', or "
                       "restore this file at ",
                       peer);
    }
    return Exchange("", absl::StrCat(peer, " has restored a backup with ", CountOfKeys(peer_->keys), ", and ",
                                     node_.id, " will copy it.\n", kCostOfRestore));
  }

  absl::Status Exchange(const std::string& backup, const std::string& description) {
    plan_.changes.data = ExchangeFor(node_.id, node_.settings, backup);
    return host_->Confirm(absl::StrCat(description, "The present data of ", node_.id, " is kept beside ",
                                       plan_.changes.data->directory, ".\n"));
  }

  const RestoreRequest& request_;
  SetupHost* const host_;
  const Installation node_;
  const Layout layout_;
  RestorePlan plan_;
  absl::StatusOr<ServerFacts> own_;
  absl::StatusOr<ServerFacts> peer_;
};

}  // namespace

absl::StatusOr<RestorePlan> PlanRestore(const RestoreRequest& request, SetupHost* host) {
  constexpr char kByHand[] = "see 'Return all nodes to a backup by hand' in docs/operations.md";
  const absl::StatusOr<std::optional<Installation>> found = FindInstallation(host);
  if (!found.ok()) return Refusal("'lamppost setup' has not installed the node of this host; ", kByHand);
  if (!*found) return Refusal("this host is not set up yet; add --restore FILE to its 'lamppost setup'");
  const Installation& node = **found;
  if (node.id == kWitnessId) return Refusal("this host is a witness, which needs no restore");
  const absl::StatusOr<Layout> layout = LayoutOf(node);
  if (!layout.ok()) return layout.status();
  if (!layout->is_pair) return Refusal("this node belongs to a cluster, not to a pair; ", kByHand);
  const auto secrets = security::ParseSecrets(host->Read(kSecretPath).value_or(""));
  if (!secrets.ok()) return Refusal("cannot use ", kSecretPath, ": ", secrets.status().message());
  return RestorePlanner(request, host, node, *layout, secrets->front()).Run();
}

absl::StatusOr<BackupFacts> ReadBackupFor(const Layout& layout, const std::string& path, SetupHost* host) {
  const absl::StatusOr<BackupFacts> backup = host->ReadBackup(path);
  if (!backup.ok()) return Refusal("cannot restore ", path, ": ", backup.status().message());
  if (backup->is_pair == layout.is_pair) return backup;
  return Refusal(path, " is the backup of a ", backup->is_pair ? "pair" : "cluster",
                 ", and its data keeps that shape; set up hosts with the same shape");
}

std::string DescribeRestore(const std::string& path, const BackupFacts& backup) {
  return absl::StrCat("The backup ", path, " is from ",
                      absl::FormatTime("%Y-%m-%d %H:%M:%S UTC", backup.created, absl::UTCTimeZone()),
                      ", and has ", CountOfKeys(backup.keys), ".\n", kCostOfRestore);
}

}  // namespace lamppost::cli
