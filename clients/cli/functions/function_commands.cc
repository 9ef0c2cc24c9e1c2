// The functions, calls and fault rpc commands.
#include "clients/cli/functions/function_commands.h"

#include <algorithm>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "clients/cli/context/context.h"
#include "clients/cli/functions/call_command.h"
#include "clients/cli/functions/commands.h"
#include "clients/cli/io/text_output.h"
#include "clients/cpp/struct_json.h"
#include "services/common/duration_proto.h"
#include "services/common/enum_word.h"

namespace lamppost::cli {

int RunFunctions(Context* context) {
  const auto client = context->MakeFunctionClient(context->arguments().functions.servers);
  const auto result = client->ListFunctions({context->RemainingMs()});
  if (!result.ok()) {
    Failure failure{result.status, result.outcome, ""};
    failure.server = result.server;
    return context->Report(failure);
  }
  if (context->arguments().format != OutputFormat::kTable) {
    std::string names;
    for (const rpc::v1::FunctionInfo& function : result.response.functions()) names += function.name() + "\n";
    return context->Print(result.response, names);
  }
  context->Print(FormatFunctions(result.response, context->io().out_colour));
  for (const rpc::v1::FunctionProblem& problem : result.response.problems()) {
    *context->io().err << "invalid manifest: " << Printable(problem.file()) << ": "
                       << Printable(problem.message()) << "\n";
  }
  return kExitDone;
}

namespace {

std::string Limits(const rpc::v1::FunctionInfo& function) {
  return absl::StrCat(FormatDurationMs(SignedMsOf(function.time_limit())), ", ", function.concurrency_max(),
                      "+", function.queue_max(), function.idempotent() ? ", idempotent" : "",
                      function.cancellable() ? ", cancellable" : "");
}

// Returns the "type" of a schema, or "any" if there is none or several.
std::string TypeOf(const rpc::Json& schema) {
  if (!schema.is_object()) return "any";
  const auto type = schema.find("type");
  return type != schema.end() && type->is_string() ? type->get<std::string>() : "any";
}

}  // namespace

std::string ParamsSummary(const google::protobuf::Struct& schema_struct) {
  const rpc::Json schema = client::JsonFromStruct(schema_struct);
  const auto properties = schema.find("properties");
  if (properties == schema.end() || !properties->is_object()) return "";
  std::set<std::string> required;
  if (const auto names = schema.find("required"); names != schema.end() && names->is_array()) {
    for (const rpc::Json& name : *names) {
      if (name.is_string()) required.insert(name.get<std::string>());
    }
  }
  std::string summary;
  for (const auto& [name, property] : properties->items()) {
    absl::StrAppend(&summary, summary.empty() ? "" : " ", name,
                    required.count(name) > 0 ? ":" : "?:", TypeOf(property));
  }
  return summary;
}

std::string FormatFunctions(const rpc::v1::ListFunctionsResponse& response, Colour colour) {
  TextTable table;
  table.Add({Title("NAME"), Title("PARAMS"), Title("LIMITS"), Title("DESCRIPTION")});
  for (const rpc::v1::FunctionInfo& function : response.functions()) {
    table.Add({Printable(function.name()), Printable(ParamsSummary(function.params())), Limits(function),
               Printable(function.description())});
  }
  return table.Render(colour);
}

std::string FaultKindName(rpc::v1::FaultKind kind) {
  return absl::StrReplaceAll(EnumWord(kind), {{"_", "-"}});
}

std::string FormatFaults(const std::vector<ServerAnswer<rpc::v1::ListFaultsResponse>>& answers,
                         Colour colour) {
  TextTable table;
  table.Add({Title("SERVER"), Title("KIND"), Title("METHOD"), Title("DELAY"), Title("TIMES"),
             Title("PROBABILITY")});
  for (const auto& answer : answers) {
    for (const rpc::v1::Fault& fault : answer.result.response.faults()) {
      table.Add({answer.server, FaultKindName(fault.kind()),
                 fault.method().empty() ? "*" : Printable(fault.method()),
                 MsOf(fault.delay()) == 0 ? "-" : FormatDurationMs(SignedMsOf(fault.delay())),
                 fault.times() == 0 ? "always" : absl::StrCat(fault.times()),
                 absl::StrCat(fault.probability() == 0 ? 1.0 : fault.probability())});
    }
  }
  return table.Render(colour);
}

// The commands that ask every server: fault rpc and calls.
namespace {

// Sends a request to every server, because each server has its own faults and calls.
template <typename Response, typename Send>
std::vector<ServerAnswer<Response>> CallEachServer(Context* context, Send send) {
  std::vector<ServerAnswer<Response>> answers;
  for (const Address& server : context->arguments().functions.servers) {
    const client::FunctionCallOptions call{context->RemainingMs()};
    answers.push_back({server.HostPort(), send(context->MakeFunctionClient({server}).get(), call)});
  }
  return answers;
}

template <typename Response>
Json ServersJson(const std::vector<ServerAnswer<Response>>& answers) {
  Json servers = Json::array();
  for (const auto& [server, result] : answers)
    servers.push_back(AnswerJson({{"server", server}}, result.status, result.response));
  return {{"servers", std::move(servers)}};
}

// Prints the answers, as JSON or as `text`, and reports failures. Returns the most severe exit code.
template <typename Response>
int PrintAnswers(Context* context, const std::vector<ServerAnswer<Response>>& answers,
                 const std::string& text) {
  const bool json = context->arguments().format == OutputFormat::kJson;
  context->Print(json ? TerminalJson(ServersJson(answers)) + "\n" : text);
  int exit_code = kExitDone;
  for (const ServerAnswer<Response>& answer : answers) {
    if (answer.result.ok()) continue;
    Failure failure;
    failure.status = answer.result.status;
    failure.outcome = answer.result.outcome;
    failure.details["server"] = answer.server;
    exit_code = std::max(exit_code, context->Report(failure));
  }
  return exit_code;
}

int AddFault(Context* context) {
  const rpc::v1::Fault& fault = context->arguments().functions.fault;
  const auto answers = CallEachServer<rpc::v1::AddFaultResponse>(
      context, [&fault](client::FunctionClient* client, const client::FunctionCallOptions& call) {
        return client->AddFault(fault, call);
      });
  std::string text;
  for (const auto& answer : answers) {
    if (answer.result.ok()) text += "OK " + FaultKindName(fault.kind()) + " at " + answer.server + "\n";
  }
  return PrintAnswers(context, answers, text);
}

int ClearFaults(Context* context) {
  const auto answers = CallEachServer<rpc::v1::ClearFaultsResponse>(
      context, [](client::FunctionClient* client, const client::FunctionCallOptions& call) {
        return client->ClearFaults(call);
      });
  std::string text;
  for (const auto& answer : answers) {
    if (!answer.result.ok()) continue;
    text += "OK " + std::to_string(answer.result.response.cleared()) + " cleared at " + answer.server + "\n";
  }
  return PrintAnswers(context, answers, text);
}

int ListFaults(Context* context) {
  const auto answers = CallEachServer<rpc::v1::ListFaultsResponse>(
      context, [](client::FunctionClient* client, const client::FunctionCallOptions& call) {
        return client->ListFaults(call);
      });
  return PrintAnswers(context, answers, FormatFaults(answers, context->io().out_colour));
}

}  // namespace

int RunFaultRpc(Context* context) {
  switch (context->arguments().functions.fault_action) {
    case FaultAction::kAdd:
      return AddFault(context);
    case FaultAction::kClear:
      return ClearFaults(context);
    case FaultAction::kList:
      return ListFaults(context);
  }
  return kExitUsage;
}

namespace {

// Returns all pages up to --limit as one page.
client::InquiryResult<rpc::v1::ListCallsResponse> ReadCalls(Context* context,
                                                            client::FunctionClient* client) {
  const FunctionArguments& arguments = context->arguments().functions;
  rpc::v1::ListCallsRequest request;
  request.set_method(arguments.method);
  rpc::v1::CallState state;
  if (rpc::v1::CallState_Parse("CALL_STATE_" + absl::AsciiStrToUpper(arguments.state), &state))
    request.set_state(state);
  rpc::v1::ListCallsResponse all;
  for (;;) {
    request.set_page_size(arguments.limit - all.calls_size());
    auto page = client->ListCalls(request, {context->RemainingMs()});
    if (!page.ok()) return page;
    all.mutable_calls()->MergeFrom(page.response.calls());
    request.set_page_token(page.response.next_page_token());
    if (!request.page_token().empty() && all.calls_size() < arguments.limit) continue;
    page.response.mutable_calls()->Swap(all.mutable_calls());
    return page;
  }
}

std::string OutcomeSummary(const rpc::v1::ListedCall& call) {
  const rpc::v1::Outcome& outcome = call.outcome();
  if (outcome.has_result()) return Line(client::JsonFromValue(outcome.result()));
  if (outcome.has_error()) return "failed: " + outcome.error().reason();
  if (outcome.has_unknown()) return "unknown: " + EnumReason(outcome.unknown().reason());
  if (call.state() == rpc::v1::CALL_STATE_DONE) return "a large result; see 'lamppost outcome'";
  if (call.abort_reason().empty() && call.abort_message().empty()) return call.progress().message();
  return absl::StrCat(call.abort_reason(), ": ", call.abort_message());
}

}  // namespace

int RunCalls(Context* context) {
  const auto answers = CallEachServer<rpc::v1::ListCallsResponse>(
      context, [context](client::FunctionClient* client, const auto&) { return ReadCalls(context, client); });
  TextTable table;
  table.Add({Title("SERVER"), Title("RECEIVED"), Title("REQUEST ID"), Title("METHOD"), Title("STATE"),
             Title("ATTEMPTS"), Title("DURATION"), Title("OUTCOME")});
  std::string ids;
  for (const auto& answer : answers) {
    for (const rpc::v1::ListedCall& call : answer.result.response.calls()) {
      table.Add({answer.server, absl::FormatTime("%FT%TZ", TimeOf(call.received_at()), absl::UTCTimeZone()),
                 Printable(call.request_id()), Printable(call.method()), EnumWord(call.state()),
                 absl::StrCat(call.attempts()), FormatDurationMs(SignedMsOf(call.duration())),
                 ShortMessage(OutcomeSummary(call))});
      absl::StrAppend(&ids, call.request_id(), "\n");
    }
  }
  const bool is_table =
      context->arguments().format == OutputFormat::kTable && (!ids.empty() || answers[0].result.ok());
  return PrintAnswers(context, answers, is_table ? table.Render(context->io().out_colour) : ids);
}

}  // namespace lamppost::cli
