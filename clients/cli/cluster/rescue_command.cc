// The command rescue.
#include <unistd.h>

#include <algorithm>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "clients/cli/bulk/bulk_commands.h"
#include "clients/cli/cluster/commands.h"
#include "clients/cli/cluster/readable_store.h"
#include "clients/cli/cluster/rescue_plan.h"
#include "clients/cli/context/context.h"
#include "clients/cli/io/elements_json.h"
#include "clients/cli/io/files.h"
#include "clients/cli/io/json_output.h"
#include "clients/cpp/admin_client.h"
#include "services/common/clock_proto.h"
#include "services/common/text.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/group_element.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/snapshot/snapshot_file.h"
#include "services/storage/damaged_store.h"
#include "services/storage/data_directory.h"

namespace lamppost::cli {
namespace {

// The summary.

struct RescueSummary {
  uint64_t keys = 0;
  std::string destination;
  bool may_lose_writes = true;
  Shortcomings shortcomings;
};

void AppendRescueList(absl::string_view what, const std::set<std::string>& keys, std::string* text) {
  constexpr size_t kNamedMax = 20;
  if (keys.empty()) return;
  absl::StrAppend(text, what, ": ", keys.size(), keys.size() == 1 ? " key\n" : " keys\n");
  size_t named = 0;
  for (auto it = keys.begin(); it != keys.end() && named < kNamedMax; ++it, ++named)
    absl::StrAppend(text, "  ", Printable(*it), "\n");
  if (named < keys.size())
    absl::StrAppend(text, "  and ", keys.size() - named, " more, which -o json names\n");
}

std::string FormatRescue(const Arguments& arguments, const ReadableStore& store,
                         const RescueSummary& summary) {
  const auto& [unconfirmed, affected, concurrent, undecodable] = summary.shortcomings;
  const std::optional<uint64_t> keys = store.UnreadableKeys();
  const std::optional<uint64_t> removals = store.UnreadableRemovals();
  if (arguments.format == OutputFormat::kRaw) return absl::StrCat(summary.keys, "\n");
  if (arguments.format == OutputFormat::kJson) {
    return Line({{"keys", summary.keys},
                 {"readable_keys", store.keys()},
                 {"unreadable_keys", keys ? Json(*keys) : Json()},
                 {"unreadable_removals", removals ? Json(*removals) : Json()},
                 {"affected", affected},
                 {"concurrent", concurrent},
                 {"unconfirmed", unconfirmed},
                 {"undecodable", undecodable}}) +
           "\n";
  }
  std::string text = absl::StrCat("read ", store.keys(), " keys, and rescued ", summary.keys, " to ",
                                  summary.destination, "\n");
  if (summary.may_lose_writes && (keys != 0u || removals != 0u)) {
    absl::StrAppend(&text, "unreadable, and lost unless a node has them: ",
                    keys ? absl::StrCat(*keys, " keys and ", *removals, " removals")
                         : "an unknown number of keys and removals",
                    "\n");
  }
  AppendRescueList("to check, because the damage may hide later writes or removals", affected, &text);
  AppendRescueList("to check with 'lamppost explain', because the node has written them, too", concurrent,
                   &text);
  AppendRescueList(arguments.rescue.all ? "to check, because their latest writes may be unacknowledged"
                                        : "left out, because an undo would take their latest writes back",
                   unconfirmed, &text);
  AppendRescueList("left out, because only 'rescue --all' can read their latest writes", undecodable, &text);
  return text;
}

// rescue --all.

kv::v1::Value RescuedValue(const kv::Value& value) {
  return value.kind == kv::Value::Kind::kData ? client::DataValue(value.bytes)
                                              : client::TextValue(value.bytes);
}

google::protobuf::Timestamp RescuedExpiry(const kv::Version& version) {
  google::protobuf::Timestamp time;
  client::SetExpiresAt(absl::FromUnixMillis(static_cast<int64_t>(version.expires_unix_ms)), &time);
  return time;
}

kv::v1::LoadOperation RescuedCollection(const std::string& key, const kv::Version& header,
                                        const Versions& versions) {
  using Kind = kv::Value::Kind;
  const Kind kind = header.value->kind;
  const kv::Amendments amendments = kv::AmendmentsOf(header);
  kv::v1::LoadOperation load;
  load.set_key(key);
  load.set_replace(true);
  if (header.expires_unix_ms != 0) *load.mutable_expires_at() = RescuedExpiry(header);
  kv::v1::Elements* const elements = load.mutable_elements();
  elements->set_type(TypeNamed(kv::NameOf(kind)));
  for (auto [it, end] = ElementsOf(key, versions); it != end; ++it) {
    const kv::ElementKey element = *kv::ParseElementKey(it->first);
    const std::optional<kv::Value> value = kv::ShownValue(it->second, amendments.cutoff);
    if (element.kind != kind || !value) continue;
    if (kv::IsGroupElement(kind, element.name)) {
      if (const std::optional<kv::GroupElement> parsed = kv::ParseGroupElement(element.name, value->bytes))
        AddGroupElement(*parsed, elements);
      continue;
    }
    kv::v1::Element* const added = elements->add_elements();
    if (kind != Kind::kList) added->set_name(std::string(element.name));
    if (kind == Kind::kStream) added->set_name(kv::StreamIdText(kv::StreamIdOf(element.name)));
    if (kind != Kind::kSet) *added->mutable_value() = RescuedValue(*value);
  }
  if (kind != Kind::kStream) return load;
  elements->mutable_stream()->set_last_id(kv::StreamIdText(amendments.stream.last_id));
  elements->mutable_stream()->set_max_deleted_id(kv::StreamIdText(amendments.stream.max_deleted_id));
  elements->mutable_stream()->set_entries_added(amendments.stream.entries_added);
  return load;
}

// Writes all readable values as lines for `load`. Only collections stay in memory.
class RescueExport {
 public:
  RescueExport(Context* context, AtomicFile* file) : context_(context), file_(file) {}

  int Run() {
    const Arguments& arguments = context_->arguments();
    const absl::Status read = kv::ReadDamagedStore(
        arguments.rescue.directory, [this](const kv::ReadableEntry& entry) { Add(entry); },
        store_.mutable_gaps());
    if (!read.ok()) return context_->ReportUsage(read.message());
    summary_.shortcomings.affected = store_.AffectedKeys();
    for (const std::string& key : collections_) WriteCollection(key);
    if (status_.ok()) status_ = file_->Commit();
    if (!status_.ok()) return context_->Report(status_);
    for (const auto& [key, record] : store_.RecordsBeforeUnconfirmed(0)) {
      if (!kv::IsSystemKey(key)) summary_.shortcomings.unconfirmed.emplace(kv::OwnerOf(key));
    }
    summary_.destination = arguments.file + " for 'load'";
    return context_->PrintSummary(arguments.file, FormatRescue(arguments, store_, summary_));
  }

 private:
  void Add(const kv::ReadableEntry& entry) {
    std::optional<kv::Version> version = store_.Add(entry);
    if (!version || kv::IsSystemKey(entry.key)) return;
    if (version->IsHeader() || kv::IsElementKey(entry.key)) {
      collections_.emplace(kv::OwnerOf(entry.key));
    } else if (version->IsVisible(now_unix_ms_)) {
      Json line = {{"key", std::string(entry.key)}};
      AddValue(RescuedValue(*version->value), &line);
      if (version->expires_unix_ms != 0) line["expires_at"] = TimeText(RescuedExpiry(*version));
      Write(line);
      ++summary_.keys;
      version->value->bytes = std::string();  // The rest may end elements.
    }
    versions_.emplace(entry.key, *std::move(version));
  }

  void WriteCollection(const std::string& key) {
    const auto it = versions_.find(key);
    const kv::Version* header = it == versions_.end() ? nullptr : &it->second;
    const std::optional<kv::Version> guessed =
        store_.MayHide(key) ? GuessHeader(key, header, versions_) : std::nullopt;
    if (guessed) {
      header = &*guessed;
      summary_.shortcomings.affected.insert(key);
    }
    if (header == nullptr || !header->IsHeader() || !header->IsVisible(now_unix_ms_)) return;
    kv::v1::LoadOperation load = RescuedCollection(key, *header, versions_);
    if (load.elements().elements().empty() && !load.elements().has_stream()) return;
    for (const kv::v1::LoadOperation& part : SplitLoad(std::move(load))) Write(LoadJson(part));
    ++summary_.keys;
  }

  void Write(const Json& line) {
    if (status_.ok()) status_ = file_->Append(Line(line) + "\n");
  }

  Context* const context_;
  AtomicFile* const file_;
  const uint64_t now_unix_ms_ = absl::ToUnixMillis(absl::Now());
  ReadableStore store_;
  Versions versions_;
  std::set<std::string> collections_;
  absl::Status status_;  // The first error of the file.
  RescueSummary summary_;
};

// rescue at a node.

// Compares a damaged store with a snapshot of a node, and sends the node the versions that it lacks.
class RescueAtNode : private client::SnapshotReceiver, private kv::SnapshotSink {
 public:
  explicit RescueAtNode(Context* context) : context_(context) {}

  int Run() {
    const Arguments& arguments = context_->arguments();
    const std::string& directory = arguments.rescue.directory;
    if (arguments.nodes.size() != 1)
      return context_->ReportUsage(
          "rescue needs a single node; name the one that lacks the writes in --node");
    const auto answer = context_->MakeClient()->Status({.timeout_ms = kDefaultTimeoutMs});
    if (!answer.ok()) return context_->Report(FailureOf(answer));
    serves_with_witness_ = answer.response.pair().has_witness() && !answer.response.pair().primary().empty();
    kv::v1::SnapshotRequest request;
    request.set_condition(kv::v1::SNAPSHOT_CONDITION_CONFIRMED);
    const auto fetched = context_->MakeSnapshotClient()->Fetch(request, this, {context_->RemainingMs()});
    if (!fetched.ok()) return context_->Report(FailureOf(fetched));
    if (absl::Status status = snapshot_->Finish(); !status.ok()) return context_->Report(status);
    const absl::Status read = kv::ReadDamagedStore(
        directory, [this](const kv::ReadableEntry& entry) { plan_->AddStored(entry); },
        store_.mutable_gaps());
    if (!read.ok()) return context_->ReportUsage(read.message());
    if (const std::string why = WhyNotThisStore(); !why.empty()) return context_->ReportUsage(why);
    RescuePlan::Result plan = plan_->Finish();
    if (const std::optional<Failure> failure = Send(plan)) return context_->Report(*failure);
    return context_->Print(FormatRescue(
        arguments, store_,
        {plan.keys, "node " + node_.node_id, plan.may_lose_writes, std::move(plan.shortcomings)}));
  }

 private:
  absl::Status Begin() override {
    snapshot_.emplace(static_cast<kv::SnapshotSink*>(this));
    return absl::OkStatus();
  }
  absl::Status Take(absl::string_view bytes, uint64_t) override { return snapshot_->Read(bytes); }
  absl::Status Begin(const kv::SnapshotHeader& header) override {
    node_ = header;
    plan_.emplace(
        RescuePlan::Node{
            {header.node_id, header.state.incarnation}, header.state.version_vector, serves_with_witness_},
        &store_);
    return absl::OkStatus();
  }
  absl::Status Add(const std::string& key, const kv::Version& version) override {
    plan_->AddHeld(key, version);
    return absl::OkStatus();
  }

  std::string WhyNotThisStore() const {
    const std::string& cluster = store_.identity().cluster;
    if (!store_.Owner().IsSet()) return "cannot tell whose store this is; use 'rescue --all' and 'load'";
    if ((!cluster.empty() && cluster != node_.cluster) ||
        store_.state().cluster_id.IsForeignTo(node_.state.cluster_id))
      return "the store belongs to another cluster; name one of its nodes in --node, or use 'rescue --all'";
    const std::vector<std::string> earlier = kv::SetAsideStores(context_->arguments().rescue.directory);
    if (store_.Owner() != Origin{node_.node_id, node_.state.incarnation}) return "";
    return earlier.empty() ? "DIR holds the node's own store; name another node in --node"
                           : absl::StrCat("DIR holds the node's new store; name ", earlier.back());
  }

  // No request splits an event, unless that is large.
  std::optional<Failure> Send(const RescuePlan::Result& plan) {
    constexpr size_t kRequestBytes = size_t{256} << 10;
    const std::unique_ptr<client::AdminClient> client = context_->MakeAdminClient();
    kv::v1::RescueRequest request;
    ToProto(store_.Owner(), request.mutable_store());
    for (const auto& [origin, counter] : plan.version_vector) {
      clock::v1::VersionVectorEntry* const entry = request.add_version_vector();
      ToProto(origin, entry->mutable_origin());
      entry->set_counter(counter);
    }
    for (auto next = plan.versions.begin(); !request.last(); request.clear_versions()) {
      for (size_t bytes = 0; next != plan.versions.end(); ++next) {
        std::string version = kv::EncodeVersion(next->version);
        const bool is_first = bytes == 0;
        const bool continues_event =
            !is_first && next->version.timestamp == std::prev(next)->version.timestamp;
        bytes += next->key.size() + version.size();
        if (!is_first && bytes > (continues_event ? 8 : 1) * kRequestBytes) break;
        kv::v1::RescuedVersion* const added = request.add_versions();
        added->set_key(next->key);
        added->set_version(std::move(version));
      }
      request.set_last(next == plan.versions.end());
      const auto answer = client->Rescue(request, {context_->RemainingMs()});
      if (!answer.ok()) return FailureOf(answer);
    }
    return std::nullopt;
  }

  Context* const context_;
  bool serves_with_witness_ = false;
  std::optional<kv::SnapshotReader> snapshot_;
  kv::SnapshotHeader node_;
  ReadableStore store_;
  std::optional<RescuePlan> plan_;
};

}  // namespace

int RunRescue(Context* context) {
  if (!context->arguments().rescue.all) return RescueAtNode(context).Run();
  const std::string& path = context->arguments().file;
  if (!IsStandardOutput(path) && access(path.c_str(), F_OK) == 0)
    return context->ReportUsage("rescue does not overwrite FILE; name a new file");
  const absl::StatusOr<std::unique_ptr<AtomicFile>> file = AtomicFile::Create(path);
  if (!file.ok()) return context->ReportUsage(file.status().message());
  return RescueExport(context, file->get()).Run();
}

}  // namespace lamppost::cli
