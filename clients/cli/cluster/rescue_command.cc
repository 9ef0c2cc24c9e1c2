// The command rescue.
#include <algorithm>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>

#include <unistd.h>
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "clients/cli/cluster/commands.h"
#include "clients/cli/cluster/rescued_key.h"
#include "clients/cli/context/context.h"
#include "clients/cli/io/files.h"
#include "clients/cli/io/json_output.h"
#include "clients/cpp/admin_client.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/store/rescue.h"
#include "services/kv/core/store/undo_log.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/snapshot/snapshot_file.h"
#include "services/storage/damaged_store.h"
#include "services/storage/data_directory.h"

namespace lamppost::cli {
namespace {

// A file of lines for `load` or `write`.
struct RescueFile {
  std::string path;
  std::ostream* stream = nullptr;  // If set, it takes the place of the file.
  absl::StatusOr<std::unique_ptr<AtomicFile>> file =
      stream ? std::unique_ptr<AtomicFile>() : AtomicFile::Create(path);
  absl::Status status = file.status();  // The first error.
  uint64_t keys = 0;

  // Adds the lines of one key, if it has any.
  void Add(const std::vector<Json>& lines) {
    for (const Json& line : lines) {
      if (stream) *stream << Line(line) << std::endl;
      if (!stream && status.ok()) status = (*file)->Append(Line(line) + "\n");
    }
    if (!lines.empty()) ++keys;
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
      if (const std::string why = WhyNotYet(answer.response); !why.empty()) return context_->ReportUsage(why);
      for (const auto& entry : answer.response.version_vector())
        node_.version_vector.Raise({entry.origin().node_id(), entry.origin().incarnation()}, entry.counter());
    }
    absl::Status status =
        kv::ReadDamagedStore(arguments_.directory, [this](const auto& entry) { Read(entry); });
    if (status.ok()) status = ReadOwners();
    if (!status.ok()) return context_->ReportUsage(status.message());
    if (!arguments_.all) {
      const auto answer = context_->MakeSnapshotClient()->Fetch({}, this, {context_->RemainingMs()});
      if (!answer.ok()) return context_->Report(FailureOf(answer));
      status = snapshot_->Finish();
    }
    for (const auto& [key, candidate] : candidates_) {
      arguments_.all ? AddUnjudged(key, candidate) : Judge(key, candidate);
    }
    if (status.ok() && doubtful_.keys > 0) status = doubtful_.Commit();
    if (status.ok()) status = dump_.Commit();
    if (!status.ok()) return context_->Report(status);
    if (!arguments_.all && !store_.gc_watermark.IsCoveredBy(node_.version_vector))
      *context_->io().err
          << "lamppost: the node has older data than the store, so deleted keys may be back\n";
    return context_->PrintSummary(dump_.path, Summary() + "\n");
  }

 private:
  // Without the dictionary of the state, a record has a value and a counter, but no origin. It then gets one
  // that no node covers, and that sorts after all others.
  static constexpr absl::string_view kUnknownNode = "~";

  // Returns the reason if the node may lack later writes of the keys. It cannot be in sync with a member that
  // still keeps the damaged store, but that member has no other writes.
  std::string WhyNotYet(const kv::v1::StatusResponse& status) const {
    const std::string& directory = arguments_.directory;
    std::vector<const kv::v1::PeerStatus*> missing;
    for (const kv::v1::PeerStatus& peer : status.peers()) {
      if (peer.health() != kv::v1::HEALTH_IN_SYNC) missing.push_back(&peer);
    }
    if (missing.size() == 1 && missing[0]->health() == kv::v1::HEALTH_UNREACHABLE &&
        MayStillKeep(missing[0]->node_id()))
      return "";
    if (const auto stores = kv::SetAsideStores(directory); !stores.empty())
      return absl::StrCat("DIR holds the node's new store; name ", stores.back());
    if (status.health() == kv::v1::HEALTH_IN_SYNC) return "";
    return "cannot rescue yet: the node is not in sync with every member, which may have later writes; wait "
           "until 'status' says so, or remove a lost member";
  }

  // Whether the store may be the present one of this member.
  bool MayStillKeep(const std::string& member) const {
    bool may_keep = !kv::IsSetAsideStore(arguments_.directory);
    const auto is_identity = [](absl::string_view key, absl::string_view) { return key == kv::kIdentityKey; };
    const auto compare = [&](const kv::ReadableEntry& entry) {
      may_keep &= kv::DecodeIdentity(entry.value).value_or(kv::Identity()).node_id == member;
    };
    kv::Pace pace(0);
    return kv::ReadDamagedSpace(arguments_.directory, kv::Space::kMeta, is_identity, compare, &pace).ok() &&
           may_keep;
  }

  std::optional<kv::Version> VersionOf(const kv::ReadableEntry& entry) {
    const absl::StatusOr<kv::RecordView> record = kv::ParseRecord(entry.value);
    if (entry.space != kv::Space::kData || !record.ok() || kv::IsSystemKey(entry.key)) return std::nullopt;
    absl::StatusOr<kv::Version> version = decoder_.Decode(entry.value);
    if (!version.ok()) {
      version = kv::Version();
      version->timestamp = {record->counter, {std::string(kUnknownNode), 0}};
      if (record->kind) version->value = kv::Value{*record->kind, std::string(record->value)};
      version->expires_unix_ms = record->expires_unix_ms;
      version->amendments = std::string(record->amendments);
    }
    if (kv::IsElementKey(entry.key) && !kv::ParseElementKey(entry.key)) return std::nullopt;
    return *std::move(version);
  }

  void Read(const kv::ReadableEntry& entry) {
    if (entry.space == kv::Space::kMeta) {
      if (entry.key == kv::kIdentityKey)
        cluster_ = kv::DecodeIdentity(entry.value).value_or(kv::Identity()).cluster;
      if (absl::StartsWith(entry.key, kv::kUndoKeyPrefix)) undo_records_.emplace(entry.key, entry.value);
      if (entry.key != kv::kStateKey) return;
      const absl::StatusOr<kv::State> state = kv::DecodeState(entry.value);
      if (state.ok()) store_ = *state;
      has_latest_state_ = state.ok() && !entry.may_be_outdated;
      return;
    }
    std::optional<kv::Version> version = VersionOf(entry);
    if (!version) return;
    const bool is_element = kv::IsElementKey(entry.key);
    if (version->value && !is_element) ++readable_keys_;
    if (!version->value && !entry.may_be_outdated) ++current_tombstones_;
    if (node_.version_vector.Covers(version->timestamp)) return;
    const std::string key(kv::OwnerOf(entry.key));
    if (is_element) {
      candidates_[key].elements.emplace(entry.key, RescuedElement{*std::move(version)});
    } else if (arguments_.all && !version->IsHeader()) {
      // Strings need not stay in memory.
      RescuedKey rescued;
      rescued.own = *std::move(version);
      AddUnjudged(key, rescued);
    } else {
      candidates_[key].own = *std::move(version);
      candidates_[key].may_be_outdated = entry.may_be_outdated;
    }
  }

  // Reads the store again if Read has skipped the key of some elements, because its version may end them.
  absl::Status ReadOwners() {
    if (std::ranges::all_of(candidates_, [](const auto& each) { return each.second.own.has_value(); }))
      return absl::OkStatus();
    return kv::ReadDamagedStore(arguments_.directory, [this](const kv::ReadableEntry& entry) {
      const auto it = candidates_.find(entry.key);
      if (it == candidates_.end() || it->second.own) return;
      it->second.own = VersionOf(entry);
      it->second.may_be_outdated = entry.may_be_outdated;
      if (it->second.own && !it->second.own->IsHeader()) candidates_.erase(it);
    });
  }

  absl::Status Begin() override {
    snapshot_.emplace(static_cast<kv::SnapshotSink*>(this));
    for (auto& [key, candidate] : candidates_) candidate.ForgetHeld();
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
    if (const auto it = candidates_.find(kv::OwnerOf(key)); it != candidates_.end())
      it->second.Hold(key, version);
    return absl::OkStatus();
  }

  // Whether the key's latest write is in the undo log. Its client has probably had no reply, and the peer may
  // have served without it. REQUIRES: Space::kMeta has been read.
  bool IsUnconfirmed(const std::string& key) {
    if (!unconfirmed_keys_) unconfirmed_keys_ = kv::UndoLog::KeysOf(undo_records_);
    return unconfirmed_keys_->contains(key);
  }

  void AddUnjudged(const std::string& key, const RescuedKey& rescued) {
    (IsUnconfirmed(key) ? doubtful_ : dump_).Add(LinesOf(key, rescued, now_ms_).lines);
  }

  // Each change of an element also writes the header, so the verdict on the header holds for all of them.
  void Judge(const std::string& key, const RescuedKey& candidate) {
    const std::optional<kv::Version>& own = candidate.own;
    const std::optional<kv::Version>& held = candidate.held;
    const bool has_origin = own && own->timestamp.origin.node_id != kUnknownNode;
    const kv::RescueVerdict verdict =
        has_origin ? JudgeRescued(key, *own, store_.version_vector, node_, held ? &*held : nullptr)
                   : kv::RescueVerdict::kDoubtful;
    const bool is_collection = !own || own->IsHeader();
    if (verdict == kv::RescueVerdict::kKnown && (!is_collection || candidate.elements.empty())) return;
    auto [lines, is_safe] = LinesOf(key, candidate, now_ms_);
    if (lines.empty()) return;
    // The condition protects writes between this command and the load.
    if (candidate.IsHeld(now_ms_)) {
      lines.front()["if_version"] = ToString(held->timestamp);
    } else {
      lines.front()["if_absent"] = true;
    }
    // The damage hides no deletion if all tombstones that the state counts are readable. But a later header
    // can end elements without a tombstone.
    const bool may_be_deleted = candidate.may_be_outdated && (is_collection || !has_latest_state_ ||
                                                              current_tombstones_ != store_.tombstones);
    const bool is_certain = verdict == kv::RescueVerdict::kLacked && is_safe && !may_be_deleted;
    (is_certain && !IsUnconfirmed(key) ? dump_ : doubtful_).Add(lines);
  }

  std::string Summary() const {
    if (context_->arguments().format == OutputFormat::kRaw) return absl::StrCat(dump_.keys);
    if (context_->arguments().format == OutputFormat::kJson) {
      return Line({{"keys", dump_.keys},
                   {"doubtful_keys", doubtful_.keys},
                   {"readable_keys", readable_keys_},
                   {"stored_keys", has_latest_state_ ? Json(store_.keys) : Json()}});
    }
    std::string text = absl::StrCat("read ", readable_keys_, " keys, and rescued ", dump_.keys, " to ",
                                    dump_.path, " for 'load'");
    if (!has_latest_state_ || readable_keys_ < store_.keys) {
      absl::StrAppend(&text, "\nunreadable, and lost unless a peer has them: ",
                      has_latest_state_ ? absl::StrCat(store_.keys - readable_keys_) : "an unknown number of",
                      " keys");
    }
    if (doubtful_.keys > 0) {
      absl::StrAppend(&text, "\nreview ", doubtful_.keys, " more in ", doubtful_.path,
                      ": deletions, unconfirmed writes, and values that may undo a later write or deletion");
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
  std::map<std::string, std::string> undo_records_;
  std::optional<std::set<std::string>> unconfirmed_keys_;
  uint64_t readable_keys_ = 0;
  uint64_t current_tombstones_ = 0;
  std::map<std::string, RescuedKey, std::less<>> candidates_;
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
  return Rescue(context).Run();
}

}  // namespace lamppost::cli
