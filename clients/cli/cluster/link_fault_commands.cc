// The fault commands for links between nodes: delay, drop, duplicate, reorder, cut, pause, list and clear.
#include "clients/cli/cluster/link_fault_commands.h"

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/time/time.h"
#include "clients/cli/cluster/commands.h"
#include "clients/cli/context/context.h"
#include "clients/cli/io/json_output.h"
#include "clients/cli/io/text_output.h"
#include "services/common/duration_proto.h"
#include "services/common/error.h"
#include "services/common/reasons.h"

namespace lamppost::cli {
namespace {

using kv::v1::LinkFault;

// See LinkFault.to.
constexpr char kWitnessEnd[] = "witness";

// One direction of a link. Its fault is set at the sending node.
struct Way {
  DirectoryEntry from;
  std::string to;  // Empty: to all other nodes.
};

// A change of one fault, with the previous state for undoing it.
struct Change {
  Way way;
  std::optional<LinkFault> before;
  LinkFault after;
};

template <typename Response>
Failure FailureAt(const DirectoryEntry& node, const client::Result<Response>& result) {
  Failure failure = FailureOf(result);
  failure.details["node_id"] = node.node_id;
  failure.hint = ErrorReason(result.status) == reasons::kFaultsDisabled
                     ? absl::StrCat("start node ", node.node_id, " with --enable-faults")
                     : absl::StrCat("node ", node.node_id, " at ", node.address.HostPort());
  return failure;
}

// Adds the directions from all other nodes to this one.
void AddWaysTo(const std::string& node_id, const Directory& directory, std::vector<Way>* ways) {
  for (const DirectoryEntry& entry : directory.entries()) {
    if (entry.node_id != node_id) ways->push_back({entry, node_id});
  }
}

bool NamesWitness(const std::string& end, const Directory& directory) {
  return end == kWitnessEnd && !directory.Find(end).ok();
}

// The witness only answers, so its link has just one direction.
absl::StatusOr<std::vector<Way>> WayToWitness(const LinkFaultArguments& arguments,
                                              const Directory& directory) {
  const bool is_reversed = arguments.from == kWitnessEnd;
  if (is_reversed && (arguments.to.empty() || arguments.ways == LinkWays::kOneWay)) {
    return InvalidInput(
        reasons::kFaultInvalid,
        "a fault cannot start at the witness, which only responds to the nodes; name a node first, as in "
        "'lamppost fault cut NODE witness'");
  }
  absl::StatusOr<DirectoryEntry> node = directory.Find(is_reversed ? arguments.to : arguments.from);
  if (!node.ok()) return node.status();
  return std::vector<Way>{{*std::move(node), kWitnessEnd}};
}

// Returns the directions that the command affects: those of one link, or those of all links of a node.
absl::StatusOr<std::vector<Way>> WaysOf(const LinkFaultArguments& arguments, const Directory& directory) {
  if (NamesWitness(arguments.from, directory) || NamesWitness(arguments.to, directory))
    return WayToWitness(arguments, directory);
  absl::StatusOr<DirectoryEntry> from = directory.Find(arguments.from);
  if (!from.ok()) return from.status();
  const bool both = arguments.ways == LinkWays::kBoth;
  if (arguments.to.empty()) {
    std::vector<Way> ways = {{*std::move(from), ""}};
    if (both && arguments.action == LinkFaultAction::kClear) AddWaysTo(arguments.from, directory, &ways);
    return ways;
  }
  absl::StatusOr<DirectoryEntry> to = directory.Find(arguments.to);
  if (!to.ok()) return to.status();
  std::vector<Way> ways = {{*std::move(from), arguments.to}};
  if (both) ways.push_back({*std::move(to), arguments.from});
  return ways;
}

std::vector<Way> AllOf(const Directory& directory) {
  std::vector<Way> ways;
  for (const DirectoryEntry& entry : directory.entries()) ways.push_back({entry, ""});
  return ways;
}

// Sends a request to each sending node.
template <typename Response, typename Send>
std::vector<NodeAnswer<Response>> CallEachNode(Context* context, const std::vector<Way>& ways, Send send) {
  std::vector<NodeAnswer<Response>> answers;
  for (const Way& way : ways) answers.push_back({way.from.node_id, way.from.address.HostPort(), {}});
  const client::CallOptions call{context->RemainingMs()};
  AskConcurrently(ways.size(), [&](size_t i) {
    answers[i].result = send(context->MakeAdminClientOf(ways[i].from.address).get(), ways[i], call);
  });
  return answers;
}

// Reports failed answers and returns the exit code. An unknown outcome of a clear counts as a failure,
// because repeating it is harmless.
template <typename Response>
int ReportFailures(Context* context, const std::vector<Way>& ways,
                   const std::vector<NodeAnswer<Response>>& answers) {
  int exit_code = kExitDone;
  for (size_t i = 0; i < answers.size(); ++i) {
    if (answers[i].result.ok()) continue;
    Failure failure = FailureAt(ways[i].from, answers[i].result);
    failure.outcome = client::Outcome::kFailed;
    exit_code = std::max(exit_code, context->Report(std::move(failure)));
  }
  return exit_code;
}

using FaultList = NodeAnswer<kv::v1::ListLinkFaultsResponse>;

std::vector<FaultList> FetchFaults(Context* context, const std::vector<Way>& ways) {
  return CallEachNode<kv::v1::ListLinkFaultsResponse>(
      context, ways, [](client::AdminClient* client, const Way&, const client::CallOptions& call) {
        return client->ListLinkFaults(call);
      });
}

int List(Context* context, const Directory& directory) {
  const std::vector<Way> ways = AllOf(directory);
  const std::vector<FaultList> answers = FetchFaults(context, ways);
  context->Print(FormatLinkFaults(answers, context->arguments().format, context->io().out_colour));
  return ReportFailures(context, ways, answers);
}

int Clear(Context* context, const std::vector<Way>& ways) {
  const auto answers = CallEachNode<kv::v1::ClearLinkFaultsResponse>(
      context, ways, [](client::AdminClient* client, const Way& way, const client::CallOptions& call) {
        return client->ClearLinkFaults(way.to, call);
      });
  context->Print(FormatClearedFaults(answers, context->arguments().format));
  return ReportFailures(context, ways, answers);
}

// Returns the existing fault of messages to this node, or nullopt if there is none. An empty `to` stands for
// a pause.
std::optional<LinkFault> FindFault(const kv::v1::ListLinkFaultsResponse& list, const std::string& to) {
  for (const LinkFault& fault : list.faults()) {
    if (fault.pause() ? to.empty() : fault.to() == to) return fault;
  }
  return std::nullopt;
}

// Plans the change at each node. Reads the existing faults of all nodes first, so that most errors occur
// before anything has changed. On an error, reports it, sets `exit_code` and returns nullopt.
std::optional<std::vector<Change>> Plan(Context* context, std::vector<Way> ways, int* exit_code) {
  std::vector<Change> changes;
  for (Way& way : ways) {
    const auto listed =
        context->MakeAdminClientOf(way.from.address)->ListLinkFaults({context->RemainingMs()});
    if (!listed.ok()) {
      *exit_code = context->Report(FailureAt(way.from, listed));
      return std::nullopt;
    }
    std::optional<LinkFault> before = FindFault(listed.response, way.to);
    LinkFault after = before.value_or(LinkFault());
    after.set_to(way.to);
    after = WithEffect(std::move(after), context->arguments().link_fault);
    after.clear_dropped();
    after.clear_delayed();
    after.clear_duplicated();
    changes.push_back({std::move(way), std::move(before), std::move(after)});
  }
  return changes;
}

// Restores the previous fault of a link. Not for pauses: a pause is a single change, so there is nothing to
// undo if it fails.
absl::Status Undo(Context* context, const Change& change) {
  const auto client = context->MakeAdminClientOf(change.way.from.address);
  if (change.before) return client->SetLinkFault(*change.before, {context->RemainingMs()}).status;
  return client->ClearLinkFaults(change.way.to, {context->RemainingMs()}).status;
}

// kIncomplete: some changes could not be undone.
enum class RollbackResult { kComplete, kIncomplete };

// Undoes the changes, and reports those that could not be undone.
RollbackResult RollBack(Context* context, const std::vector<Change>& changes) {
  RollbackResult result = RollbackResult::kComplete;
  context->RestartDeadline();  // A timeout must not prevent the clean-up.
  for (const Change& change : changes) {
    Failure failure;
    failure.status = Undo(context, change);
    if (failure.status.ok()) continue;
    result = RollbackResult::kIncomplete;
    failure.outcome = client::Outcome::kUnknown;
    failure.details["node_id"] = change.way.from.node_id;
    failure.hint = absl::StrCat("the fault from ", change.way.from.node_id, " to ", change.way.to,
                                " may be active; check with 'lamppost fault list'");
    context->Report(std::move(failure));
  }
  return result;
}

// Sets the fault in all directions or in none.
int Set(Context* context, std::vector<Way> ways) {
  int exit_code = kExitFailed;
  const std::optional<std::vector<Change>> changes = Plan(context, std::move(ways), &exit_code);
  if (!changes) return exit_code;
  std::vector<Change> done;
  std::vector<PlacedFault> placed;
  for (const Change& change : *changes) {
    const DirectoryEntry& node = change.way.from;
    const auto result =
        context->MakeAdminClientOf(node.address)->SetLinkFault(change.after, {context->RemainingMs()});
    if (result.ok()) {
      done.push_back(change);
      placed.push_back({node.node_id, node.address.HostPort(), change.after});
      continue;
    }
    Failure failure = FailureAt(node, result);
    if (done.empty()) return context->Report(std::move(failure));
    if (failure.outcome != client::Outcome::kFailed) done.push_back(change);
    const bool is_undone = RollBack(context, done) == RollbackResult::kComplete;
    failure.outcome = is_undone ? client::Outcome::kFailed : client::Outcome::kUnknown;
    return context->Report(std::move(failure));
  }
  return context->Print(FormatPlacedFaults(placed, context->arguments().format));
}

// Whether the fault holds writes back for so long that a relay can overtake them.
bool IsSlowerThanRelay(const LinkFault& fault) {
  constexpr uint64_t kRelayMsMin = 1000;
  return fault.cut() || fault.pause() || MsOf(fault.delay()) + MsOf(fault.jitter()) > kRelayMsMin;
}

// Whether both nodes run, and no fault holds back the writes from one to the other.
bool IsWayOpen(const FaultList& from, const FaultList& to) {
  if (!from.result.ok() || !to.result.ok()) return false;
  if (FindFault(from.result.response, "") || FindFault(to.result.response, "")) return false;  // A pause.
  return !IsSlowerThanRelay(FindFault(from.result.response, to.node_id).value_or(LinkFault()));
}

// Returns the nodes that receive the writes of `from` over open ways, and have an open way to `to`.
std::vector<std::string> RelaysBetween(const FaultList& from, const FaultList& to,
                                       const std::vector<FaultList>& nodes) {
  std::vector<std::string> relays;
  std::vector<const FaultList*> reached = {&from};
  for (size_t i = 0; i < reached.size(); ++i) {
    for (const FaultList& node : nodes) {
      const bool is_new = std::find(reached.begin(), reached.end(), &node) == reached.end();
      if (!is_new || &node == &to || !IsWayOpen(*reached[i], node)) continue;
      reached.push_back(&node);
      if (IsWayOpen(node, to)) relays.push_back(Printable(node.node_id));
    }
  }
  return relays;
}

// Formats a duration without rounding, unlike FormatDurationMs.
std::string ExactDuration(uint64_t duration_ms) {
  return absl::FormatDuration(absl::Milliseconds(static_cast<int64_t>(duration_ms)));
}

std::string Share(double share) {
  return absl::StrCat(share * 100, "%");
}

std::string DelayText(const LinkFault& fault) {
  if (MsOf(fault.jitter()) == 0) return ExactDuration(MsOf(fault.delay()));
  return absl::StrCat(ExactDuration(MsOf(fault.delay())), " to ",
                      ExactDuration(MsOf(fault.delay()) + MsOf(fault.jitter())));
}

std::string LeftText(const LinkFault& fault) {
  return MsOf(fault.duration()) == 0 ? "until cleared" : FormatDurationMs(SignedMsOf(fault.duration()));
}

// Returns "A to C", or "A" for a pause.
std::string WayText(const std::string& from, const LinkFault& fault) {
  return fault.pause() ? Printable(from) : absl::StrCat(Printable(from), " to ", Printable(fault.to()));
}

std::string RawLine(const std::string& from, const LinkFault& fault) {
  return absl::StrCat(Printable(from), "\t", Printable(fault.to()), "\t", LinkFaultText(fault), "\n");
}

Json NodeJson(const std::string& node_id, const std::string& address) {
  return {{"node_id", node_id}, {"address", address}};
}

template <typename Response>
std::string NodesLine(const std::vector<NodeAnswer<Response>>& answers) {
  Json nodes = Json::array();
  for (const auto& [node_id, address, result] : answers)
    nodes.push_back(AnswerJson(NodeJson(node_id, address), result.status, result.response));
  return TerminalJson({{"nodes", std::move(nodes)}}) + "\n";
}

// Reports that there are no faults. Mentions only nodes that have answered.
std::string NoFaults(const std::vector<NodeAnswer<kv::v1::ListLinkFaultsResponse>>& answers) {
  std::vector<std::string> answered;
  for (const auto& answer : answers) {
    if (answer.result.ok()) answered.push_back(Printable(answer.node_id));
  }
  if (answered.size() == answers.size()) return "no faults\n";
  return absl::StrCat("no faults on ", absl::StrJoin(answered, ", "), "\n");
}

std::string Table(const std::vector<NodeAnswer<kv::v1::ListLinkFaultsResponse>>& answers, Colour colour) {
  TextTable table;
  table.Add({Title("FROM"), Title("TO"), Title("FAULT"), Title("LEFT"), Title("DROPPED"), Title("DELAYED"),
             Title("DUPLICATED")});
  bool is_empty = true;
  for (const auto& answer : answers) {
    for (const LinkFault& fault : answer.result.response.faults()) {
      is_empty = false;
      table.Add({Printable(answer.node_id), fault.pause() ? "all" : Printable(fault.to()),
                 Cell(LinkFaultText(fault), Style::kBusy), LeftText(fault), absl::StrCat(fault.dropped()),
                 absl::StrCat(fault.delayed()), absl::StrCat(fault.duplicated())});
    }
  }
  return is_empty ? NoFaults(answers) : table.Render(colour);
}

}  // namespace

std::string RelayNote(const LinkFaultArguments& requested, const std::vector<FaultList>& answers) {
  const auto find = [&answers](const std::string& node_id) {
    return std::find_if(answers.begin(), answers.end(),
                        [&node_id](const FaultList& each) { return each.node_id == node_id; });
  };
  const auto from = find(requested.from);
  const auto to = find(requested.to);
  if (from == answers.end() || to == answers.end()) return "";
  const std::vector<std::string> relays = RelaysBetween(*from, *to, answers);
  if (relays.empty()) return "";
  const std::string names = absl::StrJoin(relays, " and ");
  return absl::StrCat("Note: ", Printable(to->node_id), " still receives the writes of ",
                      Printable(from->node_id), " after a second or two, relayed by ", names, ".\nTo ",
                      requested.effect == LinkEffect::kCut ? "cut" : "delay", " all paths to ",
                      Printable(to->node_id), ", repeat the command with ",
                      relays.size() > 1 ? "each of " : "", names, " instead of ", Printable(from->node_id),
                      ".\n");
}

int RunFaultLink(Context* context) {
  const LinkFaultArguments& arguments = context->arguments().link_fault;
  const absl::StatusOr<Directory> directory = Directory::Fetch(context);
  if (!directory.ok()) return context->Report(directory.status());
  if (arguments.action == LinkFaultAction::kList) return List(context, *directory);
  if (arguments.from.empty()) return Clear(context, AllOf(*directory));
  absl::StatusOr<std::vector<Way>> ways = WaysOf(arguments, *directory);
  if (!ways.ok()) return context->Report(ways.status());
  if (arguments.action == LinkFaultAction::kClear) return Clear(context, *ways);
  const int exit_code = Set(context, *std::move(ways));
  const bool is_for_people = context->arguments().format == OutputFormat::kTable;
  if (exit_code == kExitDone && is_for_people && !arguments.to.empty() && IsSlowerThanRelay(arguments.fault))
    *context->io().err << RelayNote(arguments, FetchFaults(context, AllOf(*directory))) << std::flush;
  return exit_code;
}

std::string LinkFaultText(const LinkFault& fault) {
  if (fault.pause()) return "pause";
  std::vector<std::string> effects;
  if (MsOf(fault.delay()) + MsOf(fault.jitter()) > 0)
    effects.push_back(absl::StrCat("delay ", DelayText(fault)));
  if (fault.drop() > 0) effects.push_back(absl::StrCat("drop ", Share(fault.drop())));
  if (fault.duplicate() > 0) effects.push_back(absl::StrCat("duplicate ", Share(fault.duplicate())));
  if (fault.reorder() > 0) effects.push_back(absl::StrCat("reorder ", Share(fault.reorder())));
  if (fault.cut()) effects.push_back("cut");
  return absl::StrJoin(effects, ", ");
}

std::string FormatPlacedFaults(const std::vector<PlacedFault>& faults, OutputFormat format) {
  Json nodes = Json::array();
  std::string text;
  for (const PlacedFault& placed : faults) {
    const LinkFault& fault = placed.fault;
    nodes.push_back(AnswerJson(NodeJson(placed.node_id, placed.address), absl::OkStatus(), fault));
    if (format == OutputFormat::kRaw) {
      text += RawLine(placed.node_id, fault);
    } else {
      absl::StrAppend(
          &text, "OK ", WayText(placed.node_id, fault), ": ", LinkFaultText(fault),
          MsOf(fault.duration()) == 0 ? ", until cleared" : absl::StrCat(", for ", LeftText(fault)), "\n");
    }
  }
  if (format == OutputFormat::kJson) return TerminalJson({{"nodes", std::move(nodes)}}) + "\n";
  return text;
}

std::string FormatLinkFaults(const std::vector<NodeAnswer<kv::v1::ListLinkFaultsResponse>>& answers,
                             OutputFormat format, Colour colour) {
  if (format == OutputFormat::kJson) return NodesLine(answers);
  if (format == OutputFormat::kRaw) {
    std::string text;
    for (const auto& answer : answers) {
      for (const LinkFault& fault : answer.result.response.faults()) text += RawLine(answer.node_id, fault);
    }
    return text;
  }
  const bool has_answer =
      std::any_of(answers.begin(), answers.end(), [](const auto& answer) { return answer.result.ok(); });
  return has_answer ? Table(answers, colour) : "";
}

std::string FormatClearedFaults(const std::vector<NodeAnswer<kv::v1::ClearLinkFaultsResponse>>& answers,
                                OutputFormat format) {
  if (format == OutputFormat::kJson) return NodesLine(answers);
  std::string text;
  for (const auto& answer : answers) {
    if (!answer.result.ok()) continue;
    const uint32_t cleared = answer.result.response.cleared();
    if (format == OutputFormat::kRaw) {
      absl::StrAppend(&text, Printable(answer.node_id), "\t", cleared, "\n");
    } else {
      absl::StrAppend(&text, "OK ", cleared, " cleared on ", Printable(answer.node_id), "\n");
    }
  }
  return text;
}

}  // namespace lamppost::cli
