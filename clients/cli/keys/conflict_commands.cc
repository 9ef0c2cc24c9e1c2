// The conflicts and explain commands.
#include "clients/cli/keys/conflict_commands.h"

#include <algorithm>
#include <string>
#include <tuple>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/strings/strip.h"
#include "clients/cli/context/context.h"
#include "clients/cli/io/json_output.h"
#include "clients/cli/io/text_output.h"
#include "clients/cli/io/version_text.h"
#include "clients/cli/keys/commands.h"
#include "clients/cli/keys/key_commands.h"
#include "services/clock/clock.h"
#include "services/common/clock_proto.h"
#include "services/common/enum_word.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/storage/coding.h"

namespace lamppost::cli {
namespace {

using Ledger = kv::v1::ListConflictsResponse;

// Returns all pages as one. On an error, reports it, sets `exit_code` and returns nullopt.
std::optional<Ledger> ReadLedger(Context* context, client::AdminClient* client,
                                 kv::v1::ListConflictsRequest request, int* exit_code) {
  constexpr uint32_t kPageSizeMax = 1000;
  Ledger ledger;
  request.set_page_size(kPageSizeMax);
  do {
    auto result = client->ListConflicts(request, {context->RemainingMs()});
    if (!result.ok()) {
      *exit_code = context->Report(FailureOf(result));
      return std::nullopt;
    }
    context->RestartDeadline();
    ledger.MergeFrom(result.response);
    request.set_page_token(result.response.next_page_token());
  } while (!request.page_token().empty());
  ledger.clear_next_page_token();
  return ledger;
}

// The elements of one write have the same timestamp. The shorter label comes first, so that #9 precedes #10.
void SortElements(Ledger* ledger) {
  const auto order_of = [](const kv::v1::Conflict* conflict) {
    return std::tuple(FromProto(conflict->loser().version()), absl::string_view(conflict->key()),
                      conflict->field().size(), absl::string_view(conflict->field()));
  };
  auto* const conflicts = ledger->mutable_conflicts();
  std::stable_sort(conflicts->pointer_begin(), conflicts->pointer_end(),
                   [&](const auto* a, const auto* b) { return order_of(a) < order_of(b); });
}

int List(Context* context) {
  const ConflictArguments& arguments = context->arguments().conflicts;
  kv::v1::ListConflictsRequest request;
  request.set_key(arguments.key);
  request.set_prefix(arguments.prefix.value_or(""));
  request.set_open_only(arguments.filter == ConflictFilter::kOpen);
  const auto client = context->MakeAdminClient();
  int exit_code = kExitFailed;
  auto ledger = ReadLedger(context, client.get(), request, &exit_code);
  if (!ledger) return exit_code;
  SortElements(&*ledger);
  const OutputFormat format = context->arguments().format;
  const Io& io = context->io();
  if (AbridgesValues(io, format)) {
    for (kv::v1::Conflict& conflict : *ledger->mutable_conflicts()) Abridge(&conflict);
  }
  const bool is_detailed = format == OutputFormat::kTable && !arguments.key.empty();
  return context->Print(*ledger, is_detailed ? DescribeConflicts(*ledger, io.out_colour)
                                             : FormatConflicts(*ledger, format, io.out_colour));
}

// Finds the losing version that the user has typed, such as 25@B.1, among the key's open conflicts. A request
// needs the complete timestamp, whose incarnation is longer than what users see.
absl::StatusOr<clock::v1::Timestamp> FindLoser(const Ledger& ledger, const std::string& loser) {
  for (const kv::v1::Conflict& conflict : ledger.conflicts()) {
    const clock::v1::Timestamp& version = conflict.loser().version();
    if (VersionText(version) == loser || ReadableVersion(version) == loser) return version;
  }
  return MakeError(absl::StatusCode::kNotFound, reasons::kConflictUnknown,
                   absl::StrCat("the key has no open conflict with loser ", loser));
}

absl::StatusOr<kv::v1::ResolveConflictRequest> RequestOf(Context* context) {
  const ConflictArguments& arguments = context->arguments().conflicts;
  kv::v1::ResolveConflictRequest request;
  request.set_key(arguments.key);
  if (arguments.prefix) request.set_prefix(*arguments.prefix);
  if (context->arguments().field) request.set_field(*context->arguments().field);
  request.set_force(arguments.is_forced);
  if (arguments.keep == "loser") {
    request.set_keep_loser(true);
  } else if (arguments.keep == "winner") {
    request.set_keep_winner(true);
  } else {
    auto value = ReadValueArgument(arguments.keep, context->arguments().value_kind, context->io().in);
    if (!value.ok()) return value.status();
    *request.mutable_value() = *std::move(value);
  }
  return request;
}

// Resolves the conflicts of the key or prefix, with several requests if there are too many for one.
int Resolve(Context* context) {
  const Arguments& all = context->arguments();
  const ConflictArguments& arguments = all.conflicts;
  auto request = RequestOf(context);
  if (!request.ok()) return context->ReportUsage(request.status().message());
  const auto client = context->MakeAdminClient();
  if (!arguments.loser.empty()) {
    kv::v1::ListConflictsRequest open;
    open.set_key(arguments.key);
    open.set_open_only(true);
    int exit_code = kExitFailed;
    const auto ledger = ReadLedger(context, client.get(), open, &exit_code);
    if (!ledger) return exit_code;
    const auto loser = FindLoser(*ledger, arguments.loser);
    if (!loser.ok()) return context->Report(loser.status());
    *request->mutable_loser() = *loser;
  }
  client::CallOptions call;
  call.replicas = all.replicas;
  call.request_id = all.request_id;
  uint32_t resolved = 0;
  bool is_replayed = false;  // A replayed response has no count, so the total is then unknown.
  std::optional<client::Result<kv::v1::ResolveConflictResponse>> last;
  do {
    call.timeout_ms = context->RemainingMs();
    auto result = client->ResolveConflict(*request, call);
    if (last && ErrorReason(result.status) == reasons::kConflictUnknown) {
      *context->io().err << "lamppost: " << result.status.message() << "\n";
      break;
    }
    if (!result.ok()) {
      Failure failure = FailureOf(result);
      failure.details["resolved"] = resolved;
      if (resolved > 0) failure.hint = absl::StrCat(resolved, " conflicts were resolved before this error");
      if (resolved == 0 && ErrorReason(result.status) == reasons::kConditionFailed)
        failure.hint = "read its value, and then use --keep winner to keep it, or --force to replace it";
      return context->Report(std::move(failure));
    }
    context->RestartDeadline();
    resolved += result.response.resolved();
    is_replayed |= result.response.replayed();
    last = std::move(result);
    call.request_id.clear();
  } while (last->response.has_more());
  last->response.set_replayed(is_replayed);
  last->response.set_resolved(is_replayed ? 0 : resolved);
  last->response.clear_has_more();
  return context->Print(last->response, FormatResolved(last->response, all.format));
}

using kv::v1::Conflict;
using kv::v1::DetailedVersion;

bool IsUndo(const Conflict& conflict) {
  return conflict.decided_by() == kv::v1::CONFLICT_RULE_UNDO;
}

// An undo has no winner if the key had no version before.
bool HasWinner(const Conflict& conflict) {
  return !IsUndo(conflict) || FromProto(conflict.winner().version()) != FromProto(conflict.loser().version());
}

// Returns the fields of a stream's entry as {a=1,b=2}. An abridged entry ends early.
std::string StreamEntryText(absl::string_view entry) {
  std::string text;
  for (kv::Decoder decoder(entry); !decoder.rest().empty();) {
    const absl::string_view field = decoder.StringView();
    const absl::string_view value = decoder.StringView();
    absl::StrAppend(&text, text.empty() ? "" : ",", decoder.ok() ? absl::StrCat(field, "=", value) : "…");
    if (!decoder.ok()) break;
  }
  return absl::StrCat("{", text, "}");
}

// Describes one side of a conflict. The value of an element follows its name, as in a=1.
std::string ValueText(const Conflict& conflict, const DetailedVersion& version) {
  if (version.replaces_expired()) return "(expired)";
  if (version.deleted() && conflict.decided_by() == kv::v1::CONFLICT_RULE_EXPIRY) return "(expired)";
  if (version.deleted() && conflict.decided_by() == kv::v1::CONFLICT_RULE_TYPE) return "(other type)";
  if (version.deleted()) return "(deleted)";
  if (conflict.type() == kv::v1::VALUE_TYPE_SET) return Printable(conflict.field());
  const std::string value = conflict.type() == kv::v1::VALUE_TYPE_STREAM
                                ? StreamEntryText(version.value().data())
                                : ShownValue(version.value());
  return Printable(conflict.has_field() ? absl::StrCat(conflict.field(), "=", value) : value);
}

std::string WinnerVersionText(const Conflict& conflict) {
  return HasWinner(conflict) ? ReadableVersion(conflict.winner().version()) : "-";
}

std::string WinnerValueText(const Conflict& conflict) {
  return HasWinner(conflict) ? ValueText(conflict, conflict.winner()) : "(no value)";
}

// Describes up to which counter the writer of `version` knew the writes of the other version's node. This
// shows why the two versions are concurrent.
std::string KnownWritesText(const Conflict& conflict, const DetailedVersion& version,
                            const DetailedVersion& other) {
  if (IsUndo(conflict)) return "";
  const bool is_amended = conflict.has_field() || version.merged() || version.expiry_changes_size() > 0;
  if (is_amended && version.causal_context().empty()) return "";  // The ledger has not kept the context.
  const Origin author = FromProto(other.version()).origin;
  for (const clock::v1::VersionVectorEntry& entry : version.causal_context()) {
    if (FromProto(entry.origin()) == author) {
      return absl::StrCat("knew ", Printable(ToString(author)), " up to ", ReadableCounter(entry.counter()));
    }
  }
  return absl::StrCat("did not know ", Printable(ToString(author)));
}

// Adds rows for the base and the parts of a counter.
void AddIncrements(const DetailedVersion& version, TextTable* table) {
  if (!version.has_counter()) return;
  const kv::v1::Counter& increments = version.counter();
  table->Add(
      {"  base", absl::StrCat(increments.start(),
                              increments.has_base() ? " from " + ReadableVersion(increments.base()) : "")});
  for (const kv::v1::CounterPart& part : increments.parts()) {
    table->Add({"  added", absl::StrCat(Printable(part.sum()), " on ", Printable(part.node_id()),
                                        part.has_last() ? ", last in " + ReadableVersion(part.last())
                                                        : ", in past incarnations")});
  }
  if (increments.sum() != version.value().text())
    table->Add({"  overflow", absl::StrCat("the exact sum is ", Printable(increments.sum()))});
}

std::string RuleText(const Conflict& conflict) {
  if (conflict.type() == kv::v1::VALUE_TYPE_STREAM && !conflict.winner().deleted() && !IsUndo(conflict))
    return "both nodes added an entry with this id; the greater timestamp won";
  switch (conflict.decided_by()) {
    case kv::v1::CONFLICT_RULE_COUNTER:
      return IsHybridCounter(conflict.loser().version().counter()) ? "the later timestamp won"
                                                                   : "the higher counter won";
    case kv::v1::CONFLICT_RULE_NODE_ID:
      return "the counters are equal, so the greater node id won";
    case kv::v1::CONFLICT_RULE_INCARNATION:
      return "the counters are equal, so the node's later incarnation won";
    case kv::v1::CONFLICT_RULE_BASE:
      if (conflict.has_field())
        return "a put or delete replaces all earlier elements, and concurrent increments of them";
      if (!conflict.loser().has_counter())
        return "the last put or delete won; a SET that only renews the same value does not count as one";
      return "a put or delete replaces concurrent increments, even those with a higher version";
    case kv::v1::CONFLICT_RULE_EXPIRY:
      return "the value had expired on the winner's node before the loser arrived";
    case kv::v1::CONFLICT_RULE_TYPE:
      return "both nodes created the key; the type with the latest addition won";
    case kv::v1::CONFLICT_RULE_UNDO:
      return "a former primary rolled back this write, which it had neither replicated nor acknowledged";
    default:
      return "the greater timestamp won";
  }
}

std::string DroppedText(uint64_t dropped) {
  if (dropped == 0) return "";
  return absl::StrCat("(", dropped, dropped == 1 ? " older one has" : " older ones have",
                      " been dropped, because the ledger was full)\n");
}

}  // namespace

int RunConflicts(Context* context) {
  switch (context->arguments().conflicts.action) {
    case ConflictAction::kList:
      return List(context);
    case ConflictAction::kWatch:
      return RunWatch(context);
    case ConflictAction::kResolve:
      return Resolve(context);
  }
  return kExitUsage;
}

std::string FormatConflict(const Conflict& conflict, OutputFormat format, Colour colour) {
  if (format == OutputFormat::kJson)
    return TerminalJson(AnswerJson(Json::object(), absl::OkStatus(), conflict)) + "\n";
  if (format == OutputFormat::kRaw) {
    return absl::StrCat(conflict.key(), "\t", VersionText(conflict.loser().version()), "\t",
                        VersionText(conflict.winner().version()), "\t", EnumWord(conflict.resolution()),
                        conflict.has_field() ? "\t" : "", conflict.field(), "\n");
  }
  const bool is_open = conflict.resolution() == kv::v1::CONFLICT_RESOLUTION_OPEN;
  return absl::StrCat(
      Printable(conflict.key()), "  ", ReadableVersion(conflict.loser().version()), " ",
      ValueText(conflict, conflict.loser()), IsUndo(conflict) ? "  rolled back to  " : "  lost to  ",
      HasWinner(conflict) ? WinnerVersionText(conflict) + " " : "", WinnerValueText(conflict), "  ",
      Styled(EnumWord(conflict.resolution()), is_open ? Style::kBusy : Style::kGood, colour), "\n");
}

std::string FormatConflicts(const kv::v1::ListConflictsResponse& ledger, OutputFormat format, Colour colour) {
  if (format == OutputFormat::kRaw) {
    std::string text;
    for (const Conflict& conflict : ledger.conflicts())
      absl::StrAppend(&text, FormatConflict(conflict, format, colour));
    return text;
  }
  TextTable table;
  table.Add({Title("KEY"), Title("LOSER"), Title("VALUE"), Title("LOST TO"), Title("VALUE"), Title("BY"),
             Title("RESOLVED")});
  for (const Conflict& conflict : ledger.conflicts()) {
    const bool is_open = conflict.resolution() == kv::v1::CONFLICT_RESOLUTION_OPEN;
    table.Add({Printable(conflict.key()), ReadableVersion(conflict.loser().version()),
               ValueText(conflict, conflict.loser()), WinnerVersionText(conflict), WinnerValueText(conflict),
               EnumWord(conflict.decided_by()),
               Cell(EnumWord(conflict.resolution()), is_open ? Style::kBusy : Style::kPlain)});
  }
  return absl::StrCat(table.Render(colour), DroppedText(ledger.dropped()));
}

std::string DescribeConflicts(const kv::v1::ListConflictsResponse& ledger, Colour colour) {
  std::string text;
  for (const Conflict& conflict : ledger.conflicts()) {
    const bool is_open = conflict.resolution() == kv::v1::CONFLICT_RESOLUTION_OPEN;
    TextTable sides;
    sides.Add({IsUndo(conflict) ? "  rolled back" : "  lost", ReadableVersion(conflict.loser().version()),
               ValueText(conflict, conflict.loser()),
               KnownWritesText(conflict, conflict.loser(), conflict.winner())});
    sides.Add({IsUndo(conflict) ? "  restored" : "  won", WinnerVersionText(conflict),
               WinnerValueText(conflict), KnownWritesText(conflict, conflict.winner(), conflict.loser())});
    absl::StrAppend(&text, text.empty() ? "" : "\n", Styled(Printable(conflict.key()), Style::kBold, colour),
                    "  found ", TimeText(conflict.found_at()), ", ",
                    Styled(is_open ? "open" : absl::StrCat("resolved: ", EnumWord(conflict.resolution())),
                           is_open ? Style::kBusy : Style::kGood, colour),
                    "\n", sides.Render(colour), "  ", RuleText(conflict), "\n");
    TextTable lost;
    AddIncrements(conflict.loser(), &lost);
    if (conflict.loser().has_counter())
      absl::StrAppend(&text, "  the losing counter:\n", lost.Render(colour));
  }
  return absl::StrCat(text.empty() ? "no conflicts\n" : text, DroppedText(ledger.dropped()));
}

std::string FormatResolved(const kv::v1::ResolveConflictResponse& response, OutputFormat format) {
  const std::string version = VersionText(response.version());
  if (format == OutputFormat::kRaw) return absl::StrCat(version, "\n");
  if (response.replayed()) return absl::StrCat("OK ", version, " (already resolved)\n");
  return absl::StrCat("OK ", version, ", ", response.resolved(),
                      response.resolved() == 1 ? " conflict" : " conflicts", " resolved\n");
}

// The explain command.
int RunExplain(Context* context) {
  const Arguments& arguments = context->arguments();
  kv::v1::ExplainRequest request;
  request.set_key(arguments.key);
  if (arguments.field) request.set_field(*arguments.field);
  auto result = context->MakeAdminClient()->Explain(std::move(request), {context->RemainingMs()});
  if (!result.ok()) return context->Report(FailureOf(result));
  if (AbridgesValues(context->io(), arguments.format)) {
    if (result.response.has_current()) Abridge(result.response.mutable_current());
    for (kv::v1::Conflict& rival : *result.response.mutable_rivals()) Abridge(&rival);
    for (kv::v1::FieldWrite& write : *result.response.mutable_field_writes()) {
      if (write.has_value()) Abridge(write.mutable_value());
    }
  }
  const int exit_code =
      context->Print(result.response, FormatExplanation(result, arguments.format, context->io().out_colour));
  if (exit_code != kExitDone) return exit_code;
  const kv::v1::ExplainResponse& response = result.response;
  const bool exists = response.has_current() && !response.current().deleted() && !response.expired();
  return exists ? kExitDone : kExitKeyNotFound;
}

namespace {

using kv::v1::ExplainResponse;

std::string Headline(const ExplainResponse& response) {
  const std::string key = Printable(response.key());
  if (!response.has_current()) return absl::StrCat(key, " has no value");
  if (response.current().replaces_expired()) return absl::StrCat(key, " expired and was deleted");
  if (response.current().deleted()) return absl::StrCat(key, " is deleted");
  const std::string value = Printable(ShownValue(response.current().value()));
  return absl::StrCat(key, response.expired() ? " has expired; it was " : " = ", value);
}

std::string ArrivalText(const kv::v1::Arrival& arrival) {
  const std::string from = Printable(arrival.from());
  const std::string at = arrival.has_at() ? absl::StrCat(TimeText(arrival.at()), ", ") : "";
  switch (arrival.way()) {
    case kv::v1::ARRIVAL_WAY_WRITTEN:
      return absl::StrCat(at, "written by this node");
    case kv::v1::ARRIVAL_WAY_LIVE:
      return absl::StrCat(at, "sent by ", from, " when it was written");
    case kv::v1::ARRIVAL_WAY_CATCH_UP:
      return absl::StrCat(at, "in a catch-up from ", from);
    case kv::v1::ARRIVAL_WAY_FULL:
      return absl::StrCat(at, "from ", from, " in a full Sync");
    case kv::v1::ARRIVAL_WAY_REPAIR:
      return absl::StrCat(at, "from ", from, " to repair missing or corrupt data");
    case kv::v1::ARRIVAL_WAY_RESTORED:
      return "from a snapshot file";
    default:
      return "unknown";
  }
}

std::string WonText(const ExplainResponse& response) {
  size_t losers = 0;
  for (const kv::v1::Conflict& rival : response.rivals()) {
    if (FromProto(rival.winner().version()) != FromProto(response.current().version())) continue;
    if (IsUndo(rival)) return "because a later write was rolled back";
    ++losers;
  }
  if (losers == 0) return "without conflict";
  return absl::StrCat("over ", losers, losers == 1 ? " concurrent write" : " concurrent writes");
}

std::string CausalContextText(const kv::v1::DetailedVersion& version) {
  std::string text;
  for (const clock::v1::VersionVectorEntry& entry : version.causal_context()) {
    absl::StrAppend(&text, text.empty() ? "" : " ", Printable(ToString(FromProto(entry.origin()))), ":",
                    ReadableCounter(entry.counter()));
  }
  return text.empty() ? "nothing" : text;
}

std::string StableText(const ExplainResponse& response) {
  if (response.stable()) {
    return absl::StrCat(
        "all ", response.members(), " members have it on disk",
        response.current().deleted() ? ": will be garbage-collected after --tombstone-retention" : "");
  }
  std::string text;
  for (const kv::v1::StabilityBlocker& blocker : response.blocked_by()) {
    const std::string& name = blocker.node_id().empty() ? blocker.address() : blocker.node_id();
    absl::StrAppend(&text, text.empty() ? "not yet: " : "; ", Printable(name), " ",
                    Printable(blocker.detail()));
  }
  return text;
}

// Adds rows for the expiry in force, and for the changes from which it results.
void AddExpiry(const kv::v1::DetailedVersion& version, TextTable* table) {
  const int changes = version.expiry_changes_size();
  if (!version.has_expires_at() && (changes == 0 || version.deleted())) return;
  table->Add({"  expires", absl::StrCat(version.has_expires_at() ? TimeText(version.expires_at()) : "never",
                                        changes > 1 ? ", the longest of these concurrent changes:" : "")});
  for (const kv::v1::ExpiryChange& change : version.expiry_changes()) {
    table->Add({"  expiry",
                absl::StrCat(change.has_expires_at() ? "set to " + TimeText(change.expires_at()) : "removed",
                             " by ", ReadableVersion(change.version()))});
  }
}

bool IsSet(const kv::v1::Value& value) {
  return value.has_set() || value.collection().type() == kv::v1::VALUE_TYPE_SET;
}

// Adds a row for each write of a field or member. The version names the node that has written it.
void AddFieldWrites(const ExplainResponse& response, TextTable* table) {
  for (const kv::v1::FieldWrite& write : response.field_writes()) {
    std::string text(write.field());
    if (write.has_value()) absl::StrAppend(&text, " = ", ShownValue(write.value()));
    if (write.has_increments()) absl::StrAppend(&text, " += ", write.increments());
    if (write.removed()) absl::StrAppend(&text, " removed");
    table->Add({IsSet(response.current().value()) ? "  member" : "  field",
                absl::StrCat(Printable(text), "  by ", ReadableVersion(write.version()),
                             write.hidden() ? ", superseded by a deletion or an expiry" : "")});
  }
  if (response.has_more_field_writes()) table->Add({"  field", "… and more: select one with --field"});
}

void AddCurrent(const ExplainResponse& response, TextTable* table) {
  const kv::v1::DetailedVersion& current = response.current();
  std::string version = VersionText(current.version());
  const uint64_t counter = current.version().counter();
  if (IsHybridCounter(counter)) absl::StrAppend(&version, " (", ReadableCounter(counter), ")");
  if (current.merged()) {
    // The header of a collection does not tell a merge from the other writes that add no element.
    absl::StrAppend(&version, current.value().has_collection()
                                  ? ", a merge, a removal of elements, or a change to a consumer group"
                                  : ", written by that node to merge concurrent versions");
  }
  table->Add({"  version", version});
  if (current.has_base() && !current.has_counter()) {
    table->Add({"  base", absl::StrCat(ReadableVersion(current.base()), ", the last put or delete")});
  }
  AddIncrements(current, table);
  AddFieldWrites(response, table);
  table->Add({"  arrived", ArrivalText(response.arrival())});
  AddExpiry(current, table);
  // If the key has been amended, the winner in the ledger is an earlier version.
  const bool is_amended = current.has_base() || current.has_counter() || current.merged() ||
                          !response.field_writes().empty() || current.value().has_collection();
  if (!is_amended) table->Add({"  won", WonText(response)});
  table->Add({"  context", CausalContextText(current)});
  table->Add({"  stable", StableText(response)});
}

}  // namespace

std::string FormatExplanation(const client::Result<ExplainResponse>& result, OutputFormat format,
                              Colour colour) {
  const ExplainResponse& response = result.response;
  if (format == OutputFormat::kRaw) {
    if (!response.has_current()) return "";
    return absl::StrCat(VersionText(response.current().version()), "\n");
  }
  constexpr size_t kAnyWidth = 1000;
  TextTable table;
  if (response.has_current()) AddCurrent(response, &table);
  for (const kv::v1::Conflict& rival : response.rivals()) {
    const std::string line = FormatConflict(rival, OutputFormat::kTable, colour);
    table.Add({"  rival", std::string(absl::StripSuffix(line, "\n"))});
  }
  if (response.has_more_rivals()) table.Add({"  rival", "… and more: lamppost conflicts"});
  const bool is_explained = response.has_current() || std::ranges::any_of(response.rivals(), IsUndo);
  return absl::StrCat(Styled(Headline(response), Style::kBold, colour), "\n",
                      is_explained ? "" : "  never written, or deleted and its tombstone garbage-collected\n",
                      table.Render(colour, kAnyWidth));
}

}  // namespace lamppost::cli
