// The command line of `lamppost`. An input is a list of arguments, each ended by a NUL.
#include <string>
#include <vector>

#include "absl/strings/str_split.h"
#include "clients/cli/arguments/arguments.h"
#include "clients/cli/context/context.h"
#include "clients/cli/io/text_output.h"
#include "services/common/duration_proto.h"
#include "tests/fuzz/fuzz.h"

namespace lamppost::cli {
namespace {

constexpr size_t kWordsMax = 32;

bool IsDurationMs(int64_t duration_ms) {
  return duration_ms >= 1 && duration_ms <= kDurationMsMax;
}

// Checks the values that function commands rely on.
void CheckFunctions(Verb verb, const FunctionArguments& functions) {
  FUZZ_CHECK(!functions.servers.empty(), "accepted a command without a server");
  FUZZ_CHECK(ParseAddresses(functions.server_list).ok(), "the stored server list cannot be parsed");
  FUZZ_CHECK(!functions.retries || (*functions.retries >= 0 && *functions.retries <= kRetriesMax),
             "the number of retries is out of range");
  FUZZ_CHECK(functions.timeout.empty() || ParseDurationMs(functions.timeout).ok(),
             "accepted an invalid timeout");
  if (verb != Verb::kFaultRpc || functions.fault_action != FaultAction::kAdd) return;
  const rpc::v1::Fault& fault = functions.fault;
  FUZZ_CHECK(fault.kind() != rpc::v1::FAULT_KIND_UNSPECIFIED, "accepted a fault without a kind");
  FUZZ_CHECK(MsOf(fault.delay()) <= kFaultDelayMsMax, "the delay of a fault is out of range");
  FUZZ_CHECK(fault.kind() != rpc::v1::FAULT_KIND_DELAY || MsOf(fault.delay()) > 0,
             "accepted a delay fault without a delay");
  FUZZ_CHECK(fault.probability() > 0 && fault.probability() <= 1,
             "the probability of a fault is out of range");
}

// Checks the values that all commands rely on.
void CheckArguments(const Arguments& arguments) {
  FUZZ_CHECK(!arguments.nodes.empty(), "accepted a command without a node");
  FUZZ_CHECK(arguments.in_flight >= 1 && arguments.in_flight <= kInFlightMax,
             "the number of batches in flight is out of range");
  FUZZ_CHECK(IsDurationMs(arguments.attempt_timeout_ms), "the attempt timeout is out of range");
  FUZZ_CHECK(!arguments.timeout_ms || IsDurationMs(*arguments.timeout_ms), "the timeout is out of range");
  FUZZ_CHECK(!arguments.limit || *arguments.limit > 0, "accepted a scan limit of 0");
  CheckFunctions(arguments.verb, arguments.functions);
}

}  // namespace
}  // namespace lamppost::cli

FUZZ_TARGET(arguments) {
  using namespace lamppost;
  std::vector<std::string> words = {"lamppost"};
  for (const absl::string_view word : absl::StrSplit(fuzz::BytesOf(data, size), '\0')) {
    if (words.size() == cli::kWordsMax) break;
    words.emplace_back(word);
  }
  std::vector<const char*> argv;
  for (const std::string& word : words) argv.push_back(word.c_str());
  const cli::ParsedArguments parsed = cli::ParseArguments(static_cast<int>(argv.size()), argv.data());
  if (parsed.arguments) {
    cli::CheckArguments(*parsed.arguments);
  } else {
    FUZZ_CHECK(parsed.exit_code == 0 || parsed.exit_code == cli::kExitUsage, "unexpected exit code");
    FUZZ_CHECK(!parsed.output.empty() || !parsed.error.empty(),
               "a command line that cannot run has neither output nor error");
    FUZZ_CHECK((parsed.exit_code == 0) == parsed.error.empty(),
               "the exit code does not match the error text");
  }
}
