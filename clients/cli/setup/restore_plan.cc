#include "clients/cli/setup/restore_plan.h"

#include <set>
#include <utility>

#include "absl/algorithm/container.h"
#include "absl/strings/str_cat.h"
#include "absl/time/time.h"
#include "clients/cli/setup/installation.h"

namespace lamppost::cli {
namespace {

constexpr char kCostOfRestore[] =
    "All later writes are discarded. Counters are rolled back, so the application can issue an id again,\n"
    "and finished jobs can run again.\n";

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
    if (absl::Status status = request_.joins ? Join() : Restore(); !status.ok()) return status;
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

  // A file name without a folder may also name a daily backup.
  std::string BackupPath() {
    if (request_.backup.empty()) return host_->NewestBackup(node_.id);
    const bool is_daily = absl::c_linear_search(host_->List(kBackupFolder), request_.backup) &&
                          !absl::c_linear_search(host_->List("."), request_.backup);
    return is_daily ? absl::StrCat(kBackupFolder, "/", request_.backup) : request_.backup;
  }

  // The running nodes know the id of their data. The backup may be from another pair that is still in use.
  std::set<std::string> Predecessors(const BackupFacts& backup) const {
    std::set<std::string> ids;
    for (const absl::StatusOr<ServerFacts>* node : {&own_, &peer_}) {
      if (node->ok() && !(*node)->is_new) ids.insert((*node)->cluster_id);
    }
    ids.erase("");
    return ids.empty() ? std::set{backup.cluster_id} : ids;
  }

  absl::Status Restore() {
    if (peer_.ok() && peer_->WaitsWithBackup() && !SharesClusterWithPeer()) {
      return Refusal(peer_->id, " has already restored a backup; copy it with 'lamppost restore --join', or ",
                     "restore another backup on ", peer_->id);
    }
    const std::string path = BackupPath();
    if (path.empty())
      return Refusal(kBackupFolder,
                     " has no backup with keys; name a file, or run this command on the other node");
    const absl::StatusOr<BackupFacts> backup = ReadBackupFor(layout_, path, host_);
    if (!backup.ok()) return backup.status();
    plan_.changes.data = ExchangeFor(node_.id, node_.settings, path);
    plan_.changes.data->predecessors = Predecessors(*backup);
    return Confirm(DescribeRestore(path, *backup));
  }

  absl::Status Join() {
    if (!plan_.peer) return Refusal("this node has no peer; leave out --join");
    const std::string& peer = plan_.peer->id;
    if (!peer_.ok())
      return Refusal(peer, " does not respond (", peer_.status().message(), "); start it first");
    if (SharesClusterWithPeer()) return absl::OkStatus();
    if (!peer_->WaitsWithBackup()) {
      return Refusal(peer, " is not waiting with a restored backup; ",
                     own_.ok() && own_->WaitsWithBackup()
                         ? "this node has restored the backup, so run this command on " + peer
                         : "to begin a restore, leave out --join. To start this node, run 'lamppost setup'");
    }
    plan_.changes.data = ExchangeFor(node_.id, node_.settings, "");
    return Confirm(
        absl::StrCat(peer, " has restored a backup, and ", node_.id, " will copy it.\n", kCostOfRestore));
  }

  absl::Status Confirm(const std::string& description) {
    if (own_.ok() && own_->has_deleted_files) {
      return host_->Confirm(absl::StrCat(
          description, "The current data of ", node_.id, " will be lost, because its files ",
          "were deleted. If you have no snapshot of it, first run 'lamppost snapshot save FILE'.\n"));
    }
    return host_->Confirm(absl::StrCat(description, "The current data of ", node_.id, " is kept as ",
                                       plan_.changes.data->directory, ".before-TIME.\n"));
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
  constexpr char kByHand[] = "see docs/reference/cluster.md#return-all-nodes-to-a-backup-by-hand";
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
                 ", and the mode of its data cannot change; set up the hosts in the same mode");
}

std::string DescribeRestore(const std::string& path, const BackupFacts& backup) {
  return absl::StrCat("The backup ", path, " is from ",
                      absl::FormatTime("%Y-%m-%d %H:%M:%S UTC", backup.created, absl::UTCTimeZone()),
                      ", and has ", backup.keys, backup.keys == 1 ? " key" : " keys", ".\n", kCostOfRestore);
}

}  // namespace lamppost::cli
