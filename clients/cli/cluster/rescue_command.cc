// The command rescue.
#include <map>
#include <memory>
#include <optional>
#include <string>

#include <unistd.h>
#include "absl/strings/str_cat.h"
#include "clients/cli/cluster/commands.h"
#include "clients/cli/context/context.h"
#include "clients/cli/io/files.h"
#include "clients/cli/io/json_output.h"
#include "clients/cpp/admin_client.h"
#include "google/protobuf/util/time_util.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/store/rescue.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/core/value/map_value.h"
#include "services/kv/snapshot/snapshot_file.h"
#include "services/storage/damaged_store.h"
#include "services/storage/data_directory.h"

namespace lamppost::cli {
namespace {

kv::v1::Value RescuedValue(kv::Value::Kind kind, absl::string_view bytes) {
  kv::v1::Value value;
  if (kind == kv::Value::Kind::kText) value.set_text(std::string(bytes));
  if (kind == kv::Value::Kind::kData) value.set_data(std::string(bytes));
  if (!kv::HasFields(kind)) return value;
  for (const kv::Field& field : kv::FieldsOf(bytes)) {
    const std::string name(field.name);
    if (kind == kv::Value::Kind::kSet) value.mutable_set()->add_members(name);
    if (kind == kv::Value::Kind::kMap)
      (*value.mutable_map()->mutable_fields())[name] = RescuedValue(field.kind, field.bytes);
  }
  return value;
}

// A file of lines for `load` or `write`.
struct RescueFile {
  std::string path;
  std::ostream* stream = nullptr;  // If set, it takes the place of the file.
  absl::StatusOr<std::unique_ptr<AtomicFile>> file =
      stream ? std::unique_ptr<AtomicFile>() : AtomicFile::Create(path);
  absl::Status status = file.status();  // The first error.
  uint64_t lines = 0;

  void Add(const Json& line) {
    if (stream) *stream << Line(line) << std::endl;
    if (!stream && status.ok()) status = (*file)->Append(Line(line) + "\n");
    ++lines;
  }
  absl::Status Commit() { return !stream && status.ok() ? (*file)->Commit() : status; }
};

// Reads a damaged store, and compares the versions that a node does not cover with a snapshot of that node.
class Rescue : private client::SnapshotReceiver, private kv::SnapshotSink {
 public:
  explicit Rescue(Context* context) : context_(context) {}

  int Run() {
    if (!dump_.status.ok()) return context_->ReportUsage(dump_.status.message());
    if (!arguments_.all) {
      const auto answer = context_->MakeClient()->Status({.timeout_ms = kDefaultTimeoutMs});
      if (!answer.ok()) return context_->Report(FailureOf(answer));
      if (answer.response.health() != kv::v1::HEALTH_IN_SYNC) {
        return context_->ReportUsage(
            "cannot rescue yet: the node is not in sync with every member, which may have later writes; wait "
            "until 'status' says so, or remove a lost member");
      }
      for (const auto& entry : answer.response.version_vector())
        node_.version_vector.Raise({entry.origin().node_id(), entry.origin().incarnation()}, entry.counter());
    }
    absl::Status status =
        kv::ReadDamagedStore(arguments_.directory, [this](const auto& entry) { Read(entry); });
    if (!status.ok()) return context_->ReportUsage(status.message());
    if (!arguments_.all) {
      const auto answer = context_->MakeSnapshotClient()->Fetch({}, this, {context_->RemainingMs()});
      if (!answer.ok()) return context_->Report(FailureOf(answer));
      status = snapshot_->Finish();
      for (const auto& [key, candidate] : candidates_) Judge(candidate);
    }
    if (status.ok() && doubtful_.lines > 0) status = doubtful_.Commit();
    if (status.ok()) status = dump_.Commit();
    if (!status.ok()) return context_->Report(status);
    if (!arguments_.all && !store_.gc_watermark.IsCoveredBy(node_.version_vector))
      *context_->io().err
          << "lamppost: the node has older data than the store, so deleted keys may be back\n";
    return context_->PrintSummary(dump_.path, Summary() + "\n");
  }

 private:
  struct Candidate {
    kv::Version version;
    Json line;
    bool may_be_outdated;
    std::optional<kv::Version> held = {};  // At the node.
  };

  // Returns a line of `dump`, or a deletion.
  Json LineOf(absl::string_view key, const kv::RecordView& record) const {
    Json line = {{"key", std::string(key)}};
    if (!record.IsVisible(now_ms_)) return {{"event", "delete"}, {"key", std::string(key)}};
    AddValue(RescuedValue(*record.kind, record.value), &line);
    if (const auto ms = static_cast<int64_t>(record.expires_unix_ms))
      line["expires_at"] = TimeText(google::protobuf::util::TimeUtil::MillisecondsToTimestamp(ms));
    return line;
  }

  void Read(const kv::ReadableEntry& entry) {
    if (entry.space == kv::Space::kMeta) {
      if (entry.key == kv::kIdentityKey)
        cluster_ = kv::DecodeIdentity(entry.value).value_or(kv::Identity()).cluster;
      if (entry.key != kv::kStateKey) return;
      const absl::StatusOr<kv::State> state = kv::DecodeState(entry.value);
      if (state.ok()) store_ = *state;
      has_latest_state_ = state.ok() && !entry.may_be_outdated;
      return;
    }
    const absl::StatusOr<kv::RecordView> record = kv::ParseRecord(entry.value);
    if (!record.ok() || kv::IsSystemKey(entry.key)) return;
    if (record->kind) ++readable_keys_;
    if (!record->kind && !entry.may_be_outdated) ++current_tombstones_;
    // Without the dictionary of the state, a record has a value but no timestamp.
    const absl::StatusOr<kv::Version> version = decoder_.Decode(entry.value);
    if (arguments_.all || !version.ok()) {
      if (record->IsVisible(now_ms_)) (arguments_.all ? dump_ : doubtful_).Add(LineOf(entry.key, *record));
    } else if (!node_.version_vector.Covers(version->timestamp)) {
      candidates_.emplace(entry.key, Candidate{*version, LineOf(entry.key, *record), entry.may_be_outdated});
    }
  }

  absl::Status Begin() override {
    snapshot_.emplace(static_cast<kv::SnapshotSink*>(this));
    for (auto& [key, candidate] : candidates_) candidate.held.reset();
    return absl::OkStatus();
  }
  absl::Status Take(absl::string_view bytes, uint64_t) override { return snapshot_->Read(bytes); }
  absl::Status Begin(const kv::SnapshotHeader& header) override {
    node_ = header.state;
    if (cluster_.empty() || cluster_ == header.cluster) return absl::OkStatus();
    return MakeError(
        absl::StatusCode::kFailedPrecondition, reasons::kClusterMismatch,
        absl::StrCat("the store belongs to cluster ", cluster_, "; name one of its nodes in --node"));
  }
  absl::Status Add(const std::string& key, const kv::Version& version) override {
    if (const auto it = candidates_.find(key); it != candidates_.end()) it->second.held = version;
    return absl::OkStatus();
  }

  void Judge(const Candidate& candidate) {
    auto [version, line, may_be_outdated, held] = candidate;
    const kv::RescueVerdict verdict =
        JudgeRescued(version, store_.version_vector, node_, held ? &*held : nullptr);
    const bool is_held = held && held->IsVisible(now_ms_);
    const bool is_deletion = !version.IsVisible(now_ms_);
    const bool is_same =
        is_held ? held->value == version.value && held->expires_unix_ms == version.expires_unix_ms
                : is_deletion;
    if (verdict == kv::RescueVerdict::kKnown || is_same) return;
    // The condition protects writes between this command and the load.
    if (is_held) line["if_version"] = ToString(held->timestamp);
    if (!is_held) line["if_absent"] = true;
    // The damage hides no deletion if all tombstones that the state counts are readable.
    const bool may_be_deleted =
        may_be_outdated && !(has_latest_state_ && current_tombstones_ == store_.tombstones);
    (verdict == kv::RescueVerdict::kLacked && !is_deletion && !may_be_deleted ? dump_ : doubtful_).Add(line);
  }

  std::string Summary() const {
    if (context_->arguments().format == OutputFormat::kRaw) return absl::StrCat(dump_.lines);
    if (context_->arguments().format == OutputFormat::kJson) {
      return Line({{"keys", dump_.lines},
                   {"doubtful_keys", doubtful_.lines},
                   {"readable_keys", readable_keys_},
                   {"stored_keys", has_latest_state_ ? Json(store_.keys) : Json()}});
    }
    std::string text = absl::StrCat("read ", readable_keys_, " keys, and rescued ", dump_.lines, " to ",
                                    dump_.path, " for 'load'");
    if (!has_latest_state_ || readable_keys_ < store_.keys) {
      absl::StrAppend(&text, "\nunreadable, and lost unless a peer has them: ",
                      has_latest_state_ ? absl::StrCat(store_.keys - readable_keys_) : "an unknown number of",
                      " keys");
    }
    if (doubtful_.lines > 0) {
      absl::StrAppend(&text, "\nreview ", doubtful_.lines, " more in ", doubtful_.path,
                      ": deletions, and values that may undo a later write or deletion");
    }
    return text;
  }

  Context* const context_;
  const RescueArguments& arguments_ = context_->arguments().rescue;
  const uint64_t now_ms_ = absl::ToUnixMillis(absl::Now());
  RescueFile dump_{context_->arguments().file};
  RescueFile doubtful_ = IsStandardOutput(dump_.path) ? RescueFile{"standard error", context_->io().err}
                                                      : RescueFile{dump_.path + ".doubtful"};
  // Of the damaged store.
  std::string cluster_;  // Empty: unreadable.
  kv::State store_;
  bool has_latest_state_ = false;
  kv::RecordDecoder decoder_{&store_.dictionary};
  uint64_t readable_keys_ = 0;
  uint64_t current_tombstones_ = 0;
  std::map<std::string, Candidate> candidates_;
  // Of the node.
  kv::State node_;
  std::optional<kv::SnapshotReader> snapshot_;
};

}  // namespace

int RunRescue(Context* context) {
  const std::string& file = context->arguments().file;
  if (!IsStandardOutput(file) &&
      (access(file.c_str(), F_OK) == 0 || access((file + ".doubtful").c_str(), F_OK) == 0))
    return context->ReportUsage("rescue overwrites neither FILE nor FILE.doubtful; name a new file");
  const RescueArguments& rescue = context->arguments().rescue;
  if (const auto stores = kv::SetAsideStores(rescue.directory); !rescue.all && !stores.empty())
    return context->ReportUsage(absl::StrCat("DIR holds the node's new store; name ", stores.back()));
  return Rescue(context).Run();
}

}  // namespace lamppost::cli
