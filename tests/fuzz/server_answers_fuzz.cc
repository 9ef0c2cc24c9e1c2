// The client's output for responses of a server. A hostile server must not control the terminal or break the
// JSON.
#include <nlohmann/json.hpp>
#include <sstream>
#include <string>

#include "absl/strings/str_split.h"
#include "clients/cli/cluster/cluster_commands.h"
#include "clients/cli/functions/call_command.h"
#include "clients/cli/functions/function_commands.h"
#include "clients/cli/io/json_output.h"
#include "clients/cli/io/text_output.h"
#include "clients/cli/keys/key_commands.h"
#include "tests/fuzz/fuzz.h"

namespace lamppost::cli {
namespace {

// Checks that a table contains only printable characters and newlines.
void CheckTable(absl::string_view text) {
  for (const absl::string_view line : absl::StrSplit(text, '\n')) {
    FUZZ_CHECK(Printable(line) == line, "printed a control character from the server");
  }
}

void CheckJson(const std::string& text) {
  FUZZ_CHECK(nlohmann::json::accept(text), "printed invalid JSON");
}

// Checks JSON for a terminal, which must also escape C1 control characters.
void CheckShownJson(const Json& json) {
  const std::string text = TerminalJson(json, -1);
  CheckJson(text);
  FUZZ_CHECK(Printable(text) == text, "printed JSON with a control character");
}

void CheckMessageJson(const google::protobuf::Message& response) {
  CheckShownJson(AnswerJson(Json::object(), absl::OkStatus(), response));
}

void CheckStatus(absl::string_view bytes) {
  NodeStatus node;
  node.address = "127.0.0.1:8000";
  if (!node.result.response.ParseFromString(std::string(bytes))) return;
  CheckTable(FormatStatus(node.result.response, node.address, Colour::kOff));
  CheckTable(FormatStatuses({node, node}, Colour::kOff));
  CheckTable(FormatVerdict(JudgeCluster({node}), Colour::kOff));
  CheckMessageJson(node.result.response);
}

void CheckScan(absl::string_view bytes) {
  kv::v1::ScanResponse page;
  if (!page.ParseFromString(std::string(bytes))) return;
  for (const OutputFormat format : {OutputFormat::kTable, OutputFormat::kJson, OutputFormat::kRaw}) {
    std::ostringstream out;
    Io io{nullptr, &out, nullptr};
    ScanPrinter printer(io, format, ScanContent::kKeysAndValues);
    for (const kv::v1::KeyValue& entry : page.entries()) printer.Add(entry);
    printer.Finish();
    if (format == OutputFormat::kTable) CheckTable(out.str());
    if (format == OutputFormat::kJson) CheckJson(out.str());
  }
}

template <typename Response>
bool Parse(absl::string_view bytes, client::Result<Response>* result) {
  result->node = "127.0.0.1:8000";
  return result->response.ParseFromString(std::string(bytes));
}

void CheckKeyVerbs(absl::string_view bytes) {
  client::Result<kv::v1::PutResponse> put;
  if (Parse(bytes, &put)) {
    CheckTable(FormatPut("k", put, OutputFormat::kTable));
    CheckTable(FormatPut("k", put, OutputFormat::kRaw));
    CheckJson(FormatPut("k", put, OutputFormat::kJson));
  }
  client::Result<kv::v1::DeleteResponse> del;
  if (Parse(bytes, &del)) {
    CheckTable(FormatDelete("k", del, OutputFormat::kTable));
    CheckJson(FormatDelete("k", del, OutputFormat::kJson));
  }
  client::Result<kv::v1::GetResponse> get;
  if (Parse(bytes, &get)) {
    FormatGet("k", get, OutputFormat::kTable);  // Not checked, because it prints the value unchanged.
    CheckJson(FormatGet("k", get, OutputFormat::kJson));
  }
}

void CheckProgress(const rpc::v1::Progress& progress) {
  const std::string line = RenderCallProgress(progress, 1500);
  FUZZ_CHECK(Printable(line) == line && DisplayWidth(line) <= 80,
             "the progress line is too wide or contains a control character");
}

void CheckOutcome(const rpc::v1::Outcome& outcome) {
  CheckShownJson(OutcomeJson(outcome));
  CheckTable(FormatFunctionError(outcome.error(), Colour::kOff));
  CheckTable(FormatValue(outcome.result(), OutputFormat::kTable));
  CheckJson(FormatValue(outcome.result(), OutputFormat::kTable));
  FormatValue(outcome.result(), OutputFormat::kRaw);  // Not checked, because it prints text unchanged.
}

void CheckCall(absl::string_view bytes) {
  rpc::v1::CallResponse response;
  if (!response.ParseFromString(std::string(bytes))) return;
  client::FunctionCallResult result;
  result.request_id = response.request_id();
  result.server = "127.0.0.1:5000";
  result.answer = response.outcome();
  result.server_clock = response.clock();
  CheckOutcome(result.answer);
  CheckShownJson(CallJson(result));
}

void CheckKnownCall(absl::string_view bytes) {
  rpc::v1::GetCallResponse response;
  if (!response.ParseFromString(std::string(bytes))) return;
  CheckOutcome(response.outcome());
  CheckProgress(response.progress());
  CheckShownJson(StoredCallJson(response, "127.0.0.1:5000"));
  CheckTable(FormatUnfinished(response));
}

void CheckFunctions(absl::string_view bytes) {
  rpc::v1::ListFunctionsResponse response;
  if (!response.ParseFromString(std::string(bytes))) return;
  CheckTable(FormatFunctions(response, Colour::kOff));
  CheckMessageJson(response);
}

void CheckFaults(absl::string_view bytes) {
  ServerAnswer<rpc::v1::ListFaultsResponse> answer;
  answer.server = "127.0.0.1:5000";
  if (!answer.result.response.ParseFromString(std::string(bytes))) return;
  CheckTable(FormatFaults({answer, answer}, Colour::kOff));
  CheckMessageJson(answer.result.response);
}

}  // namespace
}  // namespace lamppost::cli

FUZZ_TARGET(server_answers) {
  using namespace lamppost;
  fuzz::Input input(fuzz::BytesOf(data, size));
  switch (input.Byte() % 7) {
    case 0:
      cli::CheckStatus(input.rest());
      break;
    case 1:
      cli::CheckScan(input.rest());
      break;
    case 2:
      cli::CheckKeyVerbs(input.rest());
      break;
    case 3:
      cli::CheckCall(input.rest());
      break;
    case 4:
      cli::CheckKnownCall(input.rest());
      break;
    case 5:
      cli::CheckFunctions(input.rest());
      break;
    default:
      cli::CheckFaults(input.rest());
  }
}
