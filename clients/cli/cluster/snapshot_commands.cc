// The commands snapshot save, rotate, verify and restore.
#include <filesystem>
#include <fstream>
#include <memory>
#include <string>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/time/clock.h"
#include "clients/cli/cluster/commands.h"
#include "clients/cli/context/context.h"
#include "clients/cli/io/files.h"
#include "clients/cli/io/program.h"
#include "clients/cli/io/text_output.h"
#include "clients/cpp/admin_client.h"
#include "services/common/error.h"
#include "services/common/host.h"
#include "services/common/reasons.h"
#include "services/kv/snapshot/backup_folder.h"
#include "services/kv/snapshot/restore.h"

namespace lamppost::cli {
namespace {

// Writes a snapshot to a file atomically, and verifies it while it arrives.
class FileReceiver : public client::SnapshotReceiver {
 public:
  FileReceiver(Context* context, AtomicFile* file) : context_(context), file_(file) {}

  absl::Status Begin() override {
    check_ = std::make_unique<kv::SnapshotCheck>();
    progress_.reset();
    return file_->Restart();
  }

  absl::Status Take(absl::string_view bytes, uint64_t) override {
    if (absl::Status status = check_->Read(bytes); !status.ok()) return status;
    if (!progress_ && check_->header() != nullptr) {
      const kv::State& state = check_->header()->state;
      progress_ = std::make_unique<Progress>(context_->io(), &context_->time(), ProgressUnit::kKeys,
                                             state.keys + state.tombstones);
    }
    if (progress_) progress_->Update(check_->records(), check_->records());
    return file_->Append(bytes);
  }

  absl::StatusOr<kv::SnapshotFacts> Finish() {
    progress_.reset();
    if (absl::Status status = check_->Finish(); !status.ok()) return status;
    if (absl::Status status = file_->Commit(); !status.ok()) return status;
    return kv::SnapshotFacts{*check_->header(), check_->members(), check_->records(), check_->bytes(),
                             check_->visible_keys()};
  }

 private:
  Context* const context_;
  AtomicFile* const file_;
  std::unique_ptr<kv::SnapshotCheck> check_;
  std::unique_ptr<Progress> progress_;
};

std::string CreatedText(const kv::SnapshotHeader& header) {
  return absl::FormatTime("%Y-%m-%dT%H:%M:%E3SZ",
                          absl::FromUnixMillis(static_cast<int64_t>(header.created_unix_ms)),
                          absl::UTCTimeZone());
}

Json FactsJson(const kv::SnapshotFacts& facts, const std::string& file) {
  const kv::SnapshotHeader& header = facts.header;
  Json version_vector = Json::array();
  for (const auto& [origin, counter] : header.state.version_vector) {
    version_vector.push_back({{"node_id", origin.node_id},
                              {"incarnation", absl::StrCat(origin.incarnation)},
                              {"counter", counter}});
  }
  return {{"file", file},
          {"bytes", facts.bytes},
          {"cluster", header.cluster},
          {"node_id", header.node_id},
          {"created", CreatedText(header)},
          {"keys", header.state.keys},
          {"tombstones", header.state.tombstones},
          {"content_hash", ToHex(header.state.hash.Total())},
          {"version_vector", std::move(version_vector)}};
}

std::string FactsTable(const kv::SnapshotFacts& facts, const std::string& file, Colour colour) {
  const kv::SnapshotHeader& header = facts.header;
  TextTable table;
  const auto add = [&table](const char* title, std::string text) {
    table.Add({Title(title), Printable(text)});
  };
  add("file", absl::StrCat(file, ", ", facts.bytes, " bytes"));
  add("cluster", header.cluster);
  add("node", header.node_id);
  add("created", CreatedText(header));
  add("keys", absl::StrCat(header.state.keys));
  add("tombstones", absl::StrCat(header.state.tombstones));
  add("hash", ToHex(header.state.hash.Total()));
  add("version vector", ToString(header.state.version_vector));
  return table.Render(colour);
}

// Prints the result of a command in the selected output format, and returns the exit code. The raw format
// contains only the number of keys.
int PrintFacts(Context* context, const kv::SnapshotFacts& facts, const Json& json, const std::string& text) {
  const OutputFormat format = context->arguments().format;
  const std::string result = format == OutputFormat::kJson  ? absl::StrCat(Line(json), "\n")
                             : format == OutputFormat::kRaw ? absl::StrCat(facts.header.state.keys, "\n")
                                                            : text;
  const SnapshotArguments& arguments = context->arguments().snapshot;
  return arguments.action == SnapshotAction::kSave ? context->PrintSummary(arguments.file, result)
                                                   : context->Print(result);
}

// Returns "1 key" or "17 keys".
std::string KeysText(const kv::SnapshotFacts& facts) {
  return absl::StrCat(facts.header.state.keys, facts.header.state.keys == 1 ? " key" : " keys");
}

struct SavedSnapshot {
  kv::SnapshotFacts facts;
  std::string node;  // host:port.
};

// Reports a failure, and then returns its exit code.
int Save(Context* context, const std::string& file, SavedSnapshot* saved) {
  const auto output = AtomicFile::Create(file);
  if (!output.ok()) return context->ReportUsage(output.status().message());
  FileReceiver receiver(context, output->get());
  kv::v1::SnapshotRequest request;
  *request.mutable_session() = context->session();
  const auto result = context->MakeSnapshotClient()->Fetch(request, &receiver, {context->RemainingMs()});
  if (!result.ok()) return context->Report(FailureOf(result));
  const absl::StatusOr<kv::SnapshotFacts> facts = receiver.Finish();
  if (!facts.ok()) return context->Report(facts.status());
  *saved = {*facts, result.node};
  return kExitDone;
}

int PrintSaved(Context* context, const SavedSnapshot& saved, const std::string& file) {
  const kv::SnapshotFacts& facts = saved.facts;
  Json json = FactsJson(facts, file);
  json["node"] = saved.node;
  return PrintFacts(context, facts, json,
                    absl::StrCat("saved ", KeysText(facts), " of node ", Printable(facts.header.node_id),
                                 " to ", file, ", ", facts.bytes, " bytes\n"));
}

int RunSave(Context* context) {
  const std::string& file = context->arguments().snapshot.file;
  if (IsStandardOutput(file) && context->io().out_kind == OutputKind::kTerminal)
    return context->ReportUsage(
        "a snapshot is binary, but stdout is a terminal; redirect it, or name a file");
  SavedSnapshot saved;
  const int exit_code = Save(context, file, &saved);
  return exit_code == kExitDone ? PrintSaved(context, saved, file) : exit_code;
}

// Deletes old backups before it runs the command, so that a command that keeps failing does not fill the
// disk.
int Rotate(Context* context, const std::filesystem::path& folder) {
  const SnapshotArguments& arguments = context->arguments().snapshot;
  size_t keep = 0;
  if (!absl::SimpleAtoi(arguments.keep, &keep) || keep == 0)
    return context->ReportUsage("--keep or LAMPPOST_BACKUP_KEEP must be 1 or more");
  const std::string unnamed = folder / "incoming";  // The name depends on the number of keys.
  SavedSnapshot saved;
  if (const int exit_code = Save(context, unnamed, &saved); exit_code != kExitDone) return exit_code;
  const std::string& node_id = saved.facts.header.node_id;
  const std::string file = folder / kv::BackupName(absl::Now(), node_id, saved.facts.visible_keys);
  if (const absl::Status status = RenameDurably(unnamed, file); !status.ok()) return context->Report(status);
  PrintSaved(context, saved, file);
  std::error_code ignored;
  for (const std::string& old : kv::SurplusBackups(folder, node_id, file, keep))
    std::filesystem::remove(old, ignored);
  if (arguments.command.empty()) return kExitDone;
  const bool names_file = absl::StrContains(arguments.command, "$1") ||
                          absl::StrContains(arguments.command, "${1") ||
                          absl::StrContains(arguments.command, "$@");
  if (RunToItsEnd({"/bin/sh", "-c", arguments.command + (names_file ? "" : " \"$1\""), "sh", file}).ok())
    return kExitDone;
  // The command can contain a password.
  return context->Report(absl::FailedPreconditionError(
      "the backup is saved, but the command that gets it has failed; check LAMPPOST_BACKUP_COMMAND"));
}

int RunRotate(Context* context) {
  const std::filesystem::path folder =
      std::filesystem::absolute(context->arguments().snapshot.file).lexically_normal();
  const int exit_code = Rotate(context, folder);
  std::error_code ignored;
  if (exit_code == kExitDone) std::filesystem::remove(folder / kv::kBackupFailedFile, ignored);
  if (exit_code != kExitDone) std::ofstream(folder / kv::kBackupFailedFile).close();
  return exit_code;
}

// Shows the progress of reading a file.
class FileProgress {
 public:
  explicit FileProgress(Context* context) : context_(context) {}
  void operator()(uint64_t done, uint64_t total) {
    if (total == 0) return;  // A pipe.
    if (!progress_) {
      progress_ = std::make_shared<Progress>(context_->io(), &context_->time(), ProgressUnit::kBytes, total);
    }
    progress_->Update(done, 0);
    if (done == total) progress_->Clear();
  }

 private:
  Context* const context_;
  std::shared_ptr<Progress> progress_;  // Shared, because std::function is copied.
};

int ReportFileFailure(Context* context, const absl::Status& status) {
  if (ErrorReason(status) == reasons::kFileUnreadable && absl::IsInvalidArgument(status)) {
    return context->ReportUsage(status.message());
  }
  return context->Report(status);
}

int RunVerify(Context* context) {
  const std::string& file = context->arguments().snapshot.file;
  const absl::StatusOr<kv::SnapshotFacts> facts = kv::VerifySnapshotFile(file, FileProgress(context));
  if (!facts.ok()) return ReportFileFailure(context, facts.status());
  return PrintFacts(context, *facts, FactsJson(*facts, file),
                    FactsTable(*facts, file, context->io().out_colour));
}

// Explains which cluster the restored node will join.
std::string JoinAdvice(const kv::SnapshotFacts& facts, const kv::RestorePlan& plan) {
  const std::string& node_id = plan.node_id;
  const std::string members = Printable(absl::StrJoin(facts.members, ", "));
  if (plan.new_cluster_id != 0) {
    return absl::StrCat("it starts a new cluster: start its peers with empty data directories\n",
                        "to return it to the snapshot's cluster (", members,
                        "), restore with --same-cluster\n");
  }
  if (facts.members.count(node_id) == 0) {
    return absl::StrCat("it is not yet a member of that cluster (", members,
                        "): add it with 'lamppost member add' before you start it\n");
  }
  return absl::StrCat("it takes the place of node ", node_id, " among the members of that cluster (", members,
                      "): stop that node, and start this one at its address\n");
}

int RunRestoreDirectory(Context* context) {
  const SnapshotArguments& arguments = context->arguments().snapshot;
  kv::RestorePlan plan;
  plan.file = arguments.file;
  plan.data_directory = arguments.data_directory;
  plan.node_id = arguments.node_id;
  plan.cluster = arguments.cluster;
  if (!arguments.is_same_cluster) plan.new_cluster_id = std::max<uint64_t>(RandomNumber(), 1);
  plan.on_progress = FileProgress(context);
  const absl::StatusOr<kv::SnapshotFacts> facts = kv::RestoreDirectory(plan);
  if (!facts.ok()) {
    const std::string reason = ErrorReason(facts.status());
    if (reason == reasons::kNodeIdInvalid)
      return context->ReportUsage(absl::StrCat("--id: ", facts.status().message()));
    if (reason == reasons::kClusterInvalid) {
      return context->ReportUsage(absl::StrCat("--cluster: ", facts.status().message()));
    }
    return ReportFileFailure(context, facts.status());
  }
  const std::string cluster = plan.cluster.empty() ? facts->header.cluster : plan.cluster;
  Json json = FactsJson(*facts, plan.file);
  json["restored"] = {{"data_dir", plan.data_directory},
                      {"node_id", plan.node_id},
                      {"cluster", cluster},
                      {"same_cluster", arguments.is_same_cluster},
                      {"members", facts->members}};
  return PrintFacts(
      context, *facts, json,
      absl::StrCat("restored ", KeysText(*facts), " into ", plan.data_directory, ", for node ", plan.node_id,
                   " of cluster ", Printable(cluster), "\n", JoinAdvice(*facts, plan)));
}

}  // namespace

int RunSnapshot(Context* context) {
  switch (context->arguments().snapshot.action) {
    case SnapshotAction::kSave:
      return RunSave(context);
    case SnapshotAction::kRotate:
      return RunRotate(context);
    case SnapshotAction::kVerify:
      return RunVerify(context);
    case SnapshotAction::kRestore:
      return RunRestoreDirectory(context);
  }
  return kExitUsage;
}

}  // namespace lamppost::cli
