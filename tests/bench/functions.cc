#include "tests/bench/functions.h"

#include <atomic>
#include <chrono>
#include <filesystem>
#include <fstream>
#include <memory>
#include <set>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "lamppost/rpc/v1/function_service.grpc.pb.h"
#include "tests/bench/keys.h"
#include "tests/bench/kv_lanes.h"
#include "tests/bench/pairs.h"
#include "tests/bench/unary_lane.h"
#include "tests/integration/testing/ports.h"
#include "tests/integration/testing/process.h"

namespace lamppost::bench {
namespace {

using FunctionStub = rpc::v1::FunctionService::Stub;
using CallLane = UnaryLane<FunctionStub, rpc::v1::CallRequest, rpc::v1::CallResponse>;

constexpr std::chrono::seconds kFunctionServerStartLimit(30);
constexpr absl::Duration kFunctionServerStopLimit = absl::Seconds(30);
constexpr char kWorkerScript[] = R"(import json, sys
for line in sys.stdin:
    call = json.loads(line)
    print(json.dumps({"request_id": call["request_id"], "result": call["params"]}), flush=True)
)";

void WriteFunctions(const std::string& directory) {
  std::filesystem::create_directories(directory);
  std::ofstream(directory + "/worker.py") << kWorkerScript;
  std::ofstream(directory + "/worker.json") << R"({"command": ["python3", "./worker.py"], "mode": "worker"})";
  std::ofstream(directory + "/process.json") << R"({"command": ["cat"]})";
}

// Each call has a new request id. The server's processor time is not measured, because it would lack that of
// the programs.
Contender CallsOf(const std::string& method, const Channels& channels, int lanes, size_t text_bytes) {
  // A failed run and a replay both have the status OK, so a lane would count them as runs.
  const auto is_invalid = std::make_shared<std::atomic<bool>>(false);
  const std::string name = absl::StrCat("function ", method, ", ", lanes, " in flight");
  Lanes made;
  for (int i = 0; i < lanes; ++i) {
    auto next = [=, calls = uint64_t{0}](const rpc::v1::CallResponse& last,
                                         rpc::v1::CallRequest* request) mutable {
      if (last.replayed() || (last.has_outcome() && !last.outcome().has_result())) *is_invalid = true;
      request->mutable_clock()->set_counter(last.clock().counter() + 1);
      // The ids have no order, like the UUIDs of the client libraries.
      request->set_request_id(absl::StrCat(KeyAt(calls++ * lanes + i), "-", method, "-", lanes));
      request->set_method(method);
      (*request->mutable_params()->mutable_fields())["text"].set_string_value(std::string(text_bytes, 'x'));
    };
    made.emplace_back(
        new CallLane(rpc::v1::FunctionService::NewStub(channels[static_cast<size_t>(i) % channels.size()]),
                     &FunctionStub::async::Call, std::move(next)));
  }
  Contender calls = LoadOf(name, std::move(made), nullptr);
  calls.settle = [is_invalid, name] {
    return *is_invalid ? absl::InternalError(name + ": a run has failed, or was replayed") : absl::OkStatus();
  };
  return calls;
}

}  // namespace

absl::Status MeasureFunctions(const std::string& directory, Report* report) {
  const Options& options = report->options;
  WriteFunctions(directory + "/functions");
  const absl::StatusOr<int> port = testing::ReservePort();
  if (!port.ok()) return port.status();
  const auto server = testing::Process::Start(
      {.command = {options.rpc_program, "--port", absl::StrCat(*port), "--data-dir", directory + "/data",
                   "--functions-dir", directory + "/functions", "--log-level", "warn"},
       .output_path = directory + "/server.log"});
  if (!server.ok()) return server.status();
  const Channels channels = Connect(absl::StrCat("127.0.0.1:", *port), options.channels);
  for (const auto& channel : channels) {
    if (channel->WaitForConnected(std::chrono::system_clock::now() + kFunctionServerStartLimit)) continue;
    const absl::Status status = (*server)->CheckRunning();
    return status.ok() ? absl::DeadlineExceededError("the function server does not answer") : status;
  }
  for (const int lanes : std::set{1, options.concurrency}) {
    std::vector<Contender> contenders;
    for (const char* method : {"echo", "worker", "process"})
      contenders.push_back(CallsOf(method, channels, lanes, options.value_bytes));
    const absl::StatusOr<std::vector<Ratio>> ratios =
        MeasureInTurns(contenders, {{0, 1}, {0, 2}}, {options.pairs, options.round_ms, options.warm_up_ms});
    if (!ratios.ok()) return ratios.status();
    report->ratios.insert(report->ratios.end(), ratios->begin(), ratios->end());
  }
  return (*server)->Stop(kFunctionServerStopLimit).status();
}

}  // namespace lamppost::bench
