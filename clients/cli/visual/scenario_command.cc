// The scenario command.
#include "clients/cli/visual/scenario_command.h"

#include <algorithm>
#include <filesystem>
#include <memory>
#include <optional>
#include <string>
#include <system_error>
#include <thread>
#include <utility>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/time/clock.h"
#include "clients/cli/context/context.h"
#include "clients/cli/io/text_output.h"
#include "clients/cli/visual/commands.h"
#include "clients/cli/visual/trace_command.h"
#include "clients/cpp/retry.h"
#include "services/clock/clock.h"
#include "services/common/clock_proto.h"
#include "services/common/duration_proto.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/common/signal_waiter.h"

namespace lamppost::cli {
namespace {

constexpr int64_t kTraceStartTimeoutMs = 5000;
constexpr int64_t kTraceEndMs = 300;  // How long to trace messages that are still in flight at the end.

struct Scenario {
  const char* name;
  const char* title;
  absl::Status (*run)(ScenarioRunner* runner);
  bool needs_pair = false;
};

constexpr Scenario kScenarios[] = {
    {"A", "A. Delayed replication", RunDelayScenario},
    {"B", "B. Concurrent writes", RunConcurrentWritesScenario},
    {"C", "C. An outage", RunOutageScenario},
    {"failover", "A failover and a retry", RunFailoverScenario, /*needs_pair=*/true},
};

std::vector<TraceOutput> OutputsOf(const std::string& directory, const std::string& name) {
  std::vector<TraceOutput> outputs;
  const std::string stem = absl::StrCat(directory, "/scenario-", name);
  for (const auto& [form, end] : {std::pair(TraceForm::kSvg, ".svg"),
                                  {TraceForm::kHtml, ".html"},
                                  {TraceForm::kShiviz, ".shiviz"},
                                  {TraceForm::kJsonl, ".jsonl"}}) {
    outputs.push_back({form, absl::StrCat(stem, end)});
  }
  return outputs;
}

// Runs a scenario and cleans up after it. Also traces and draws the scenario if the user wants drawings.
class ScenarioExecutor {
 public:
  ScenarioExecutor(Context* context, const Directory& directory, ScenarioRunner* runner)
      : context_(context), directory_(directory), runner_(runner) {}

  // `writer`: the outputs of the drawing; null: no drawing.
  absl::Status Run(const Scenario& scenario, TraceWriter* writer) {
    if (writer == nullptr) {
      const absl::Status status = scenario.run(runner_);
      return CleanUpAfter(status);
    }
    TraceRecorder recorder(directory_.entries());
    std::vector<Address> addresses;
    for (const DirectoryEntry& entry : directory_.entries()) addresses.push_back(entry.address);
    client::TraceFeed feed(addresses, context_->credentials(), &recorder);
    feed.Start();
    recorder.AwaitAll(kTraceStartTimeoutMs);
    if (const auto untraced = recorder.UntracedNodes(); !untraced.empty()) return untraced.begin()->second;
    const absl::Status status = scenario.run(runner_);
    context_->time().SleepMs(kTraceEndMs);
    feed.Stop();
    const absl::Status cleaned = CleanUpAfter(status);
    std::vector<diagram::Event> events = recorder.Events();
    for (diagram::Event& note : runner_->TakeNotes()) diagram::InsertNote(std::move(note), &events);
    return cleaned.ok() ? Draw(events, scenario, writer) : cleaned;
  }

 private:
  // Removes the scenario's faults and keys. Returns the error of the scenario if it has failed, otherwise the
  // result of the clean-up.
  absl::Status CleanUpAfter(const absl::Status& status) {
    const absl::Status cleaned = runner_->CleanUp();
    if (status.ok()) return cleaned;
    if (cleaned.ok() && absl::IsCancelled(status)) {
      return MakeError(absl::StatusCode::kCancelled, reasons::kInterrupted,
                       "the scenario was interrupted; its faults were cleared and its keys were deleted");
    }
    if (cleaned.ok()) return status;
    *context_->io().err
        << "lamppost: cannot clean up: " << Printable(cleaned.message())
        << "; remaining faults expire within a minute; delete remaining keys that begin with scenario/\n";
    return status;
  }

  absl::Status Draw(const std::vector<diagram::Event>& events, const Scenario& scenario,
                    TraceWriter* writer) {
    diagram::DrawOptions options;
    options.title = scenario.title;
    options.keys = {diagram::KeyFilter::Match::kPrefix, "scenario/"};
    const absl::StatusOr<TraceSummary> summary = writer->Write(events, options, context_->io().out);
    if (!summary.ok()) return summary.status();
    if (!summary->violations.empty()) {
      return ScenarioRunner::UnexpectedResult(
          absl::StrCat("the trace violates Lamport's clock condition: ", summary->violations.front()));
    }
    runner_->PrintResult(absl::StrCat(
        "drew ", summary->arrows,
        " messages, each from a smaller to a larger counter: ", absl::StrJoin(summary->paths, ", ")));
    return absl::OkStatus();
  }

  Context* const context_;
  const Directory& directory_;
  ScenarioRunner* const runner_;
};

// The selected scenarios with the outputs of their drawings.
struct ScenarioSelection {
  std::vector<std::pair<Scenario, std::optional<TraceWriter>>> scenarios;
};

absl::StatusOr<ScenarioSelection> SelectScenarios(const ScenarioArguments& arguments) {
  ScenarioSelection selection;
  for (const Scenario& scenario : kScenarios) {
    if (arguments.name == "all" ? scenario.needs_pair : arguments.name != scenario.name) continue;
    std::optional<TraceWriter> writer;
    if (!arguments.draw_directory.empty()) {
      std::error_code error;
      std::filesystem::create_directories(arguments.draw_directory, error);
      auto opened = TraceWriter::Open(OutputsOf(arguments.draw_directory, scenario.name));
      if (!opened.ok()) return opened.status();
      writer = *std::move(opened);
    }
    selection.scenarios.emplace_back(scenario, std::move(writer));
  }
  return selection;
}

absl::Status RunAll(Context* context, const Directory& directory, ScenarioRunner* runner,
                    ScenarioSelection* selection) {
  ScenarioExecutor executor(context, directory, runner);
  for (auto& [scenario, writer] : selection->scenarios) {
    const absl::Status status = executor.Run(scenario, writer ? &*writer : nullptr);
    if (!status.ok()) return status;
  }
  return absl::OkStatus();
}

int ReportFailed(Context* context, const absl::Status& status) {
  Failure failure;
  failure.status = status;
  if (ErrorReason(status) == reasons::kFaultsDisabled) failure.hint = "start the nodes with --enable-faults";
  return context->Report(failure);
}

constexpr size_t kScenarioNodes = 3;
constexpr int64_t kScenarioCallTimeoutMs = 3000;
constexpr int64_t kPollMs = 20;
// Faults end by themselves after this time, even if this process is killed.
constexpr uint64_t kFaultDurationMs = 60'000;

client::CallOptions ShortCall() {
  client::CallOptions call;
  call.timeout_ms = kScenarioCallTimeoutMs;
  return call;
}

absl::Status FailedPrecondition(const char* reason, const std::string& what) {
  return MakeError(absl::StatusCode::kFailedPrecondition, reason, what);
}

absl::Status Cancelled() {
  return MakeError(absl::StatusCode::kCancelled, reasons::kInterrupted, "the scenario was interrupted");
}

}  // namespace

int RunScenario(Context* context) {
  SignalWaiter signals(SignalWaiter::Second::kWaits);  // Before gRPC starts threads.
  absl::StatusOr<ScenarioSelection> selection = SelectScenarios(context->arguments().scenario);
  if (!selection.ok()) return context->ReportUsage(selection.status().message());
  const absl::StatusOr<Directory> directory = Directory::Fetch(context);
  if (!directory.ok()) return ReportFailed(context, directory.status());
  const auto runner = selection->scenarios.front().first.needs_pair
                          ? ScenarioRunner::OpenPair(context, *directory)
                          : ScenarioRunner::Open(context, *directory);
  if (!runner.ok()) return ReportFailed(context, runner.status());
  absl::Status status;
  std::thread scenario_thread([&] {
    status = RunAll(context, *directory, runner->get(), &*selection);
    signals.Wake();
  });
  // After a signal, the scenario ends soon and undoes its changes.
  if (signals.Wait() == SignalWaiter::Woken::kBySignal) (*runner)->Stop();
  scenario_thread.join();
  return status.ok() ? kExitDone : ReportFailed(context, status);
}

absl::Status ScenarioRunner::UnexpectedResult(const std::string& what) {
  return FailedPrecondition(reasons::kNotAsPromised, what);
}

absl::StatusOr<std::unique_ptr<ScenarioRunner>> ScenarioRunner::Open(Context* context,
                                                                     const Directory& directory) {
  if (directory.entries().size() < kScenarioNodes) {
    return FailedPrecondition(reasons::kTooFewMembers,
                              absl::StrCat("this scenario needs three members, but the cluster has only ",
                                           directory.entries().size(),
                                           "; for a pair with a witness, run 'lamppost scenario failover'"));
  }
  std::unique_ptr<ScenarioRunner> runner = OfFirst(kScenarioNodes, context, directory);
  if (absl::Status status = runner->CheckUnused(); !status.ok()) return status;
  return runner;
}

absl::StatusOr<std::unique_ptr<ScenarioRunner>> ScenarioRunner::OpenPair(Context* context,
                                                                         const Directory& directory) {
  const auto refuse = [](const std::string& why) {
    return FailedPrecondition(reasons::kShapeMismatch,
                              absl::StrCat("this scenario needs a pair with a witness, but ", why,
                                           "; docs/labs/failover.md shows how to start one"));
  };
  const size_t count = directory.entries().size();
  if (count != 2) return refuse(count == 1 ? "there is only one member" : "the nodes are a cluster");
  std::unique_ptr<ScenarioRunner> runner = OfFirst(count, context, directory);
  for (ScenarioNode& node : runner->nodes_) {
    const auto status = node.client->Status(ShortCall());
    if (!status.ok()) return status.status;
    if (!status.response.has_pair()) return refuse("the nodes are a cluster");
    if (!status.response.pair().has_witness()) return refuse(node.node_id + " runs without --witness");
  }
  if (absl::Status status = runner->CheckUnused(); !status.ok()) return status;
  return runner;
}

std::unique_ptr<ScenarioRunner> ScenarioRunner::OfFirst(size_t count, Context* context,
                                                        const Directory& directory) {
  std::vector<ScenarioNode> nodes;
  for (size_t i = 0; i < count; ++i) {
    const DirectoryEntry& entry = directory.entries()[i];
    nodes.push_back({entry.node_id, entry.address, context->MakeClientOf(entry.address, 2),
                     context->MakeAdminClientOf(entry.address)});
  }
  return std::unique_ptr<ScenarioRunner>(new ScenarioRunner(context, std::move(nodes)));
}

absl::Status ScenarioRunner::CheckUnused() {
  const absl::Status status = CheckFaults();
  return status.ok() ? CheckKeys() : status;
}

absl::Status ScenarioRunner::CheckFaults() {
  for (const ScenarioNode& node : nodes_) {
    const auto list = node.admin->ListLinkFaults(ShortCall());
    if (!list.ok()) return list.status;
    if (list.response.faults_size() == 0) continue;
    return FailedPrecondition(
        reasons::kFaultsPresent,
        absl::StrCat("node ", node.node_id,
                     " already has active faults; clear them with 'lamppost fault clear'"));
  }
  return absl::OkStatus();
}

// Existing keys may belong to a user, or to a scenario that was killed.
absl::Status ScenarioRunner::CheckKeys() {
  kv::v1::ScanRequest request;
  request.set_prefix("scenario/");
  request.set_page_size(1);
  request.set_keys_only(true);
  const auto scan = a().client->Scan(request, ShortCall());
  if (!scan.ok()) return scan.status;
  if (scan.response.entries_size() == 0) return absl::OkStatus();
  return FailedPrecondition(
      reasons::kKeysPresent,
      absl::StrCat("the key ", scan.response.entries(0).key(),
                   " already exists; delete all keys that begin with scenario/ first, because scenarios "
                   "overwrite and delete them"));
}

void ScenarioRunner::PrintLine(const std::string& text) {
  *context_->io().out << text << "\n" << std::flush;
}

void ScenarioRunner::PrintTitle(const std::string& text) {
  PrintLine(Styled(text, Style::kBold, context_->io().out_colour));
}

void ScenarioRunner::PrintExpectation(const std::string& text) {
  PrintLine(absl::StrCat("  expected: ", text));
}

void ScenarioRunner::PrintAction(const std::string& text) {
  PrintLine(absl::StrCat("  ", Styled("→", Style::kBusy, context_->io().out_colour), " ", text));
}

void ScenarioRunner::PrintResult(const std::string& text) {
  PrintLine(absl::StrCat("  ", Styled("✓", Style::kGood, context_->io().out_colour), " ", text));
}

absl::Status ScenarioRunner::SetFault(ScenarioNode& from, kv::v1::LinkFault fault, const std::string& what) {
  if (stopped_) return Cancelled();
  PrintAction(what);
  *fault.mutable_duration() = DurationOfMs(kFaultDurationMs);
  const auto sender = static_cast<size_t>(&from - nodes_.data());
  faults_.emplace_back(sender, fault);
  const auto set = from.admin->SetLinkFault(fault, ShortCall());
  NoteFault(from, set.response.clock().counter(), fault.to(),
            fault.pause() ? "paused"
            : fault.cut() ? "cut"
                          : "delayed");
  return set.status;
}

// Combines equal changes of several links of a node in one note.
void ScenarioRunner::NoteFault(const ScenarioNode& node, uint64_t counter, const std::string& to,
                               const std::string& change) {
  const std::string start = absl::StrCat("link ", change, " to ");
  if (!to.empty() && !notes_.empty() && notes_.back().node == node.node_id &&
      absl::StartsWith(notes_.back().detail, start)) {
    return absl::StrAppend(&notes_.back().detail, " and ", to);
  }
  notes_.push_back(diagram::MakeNote(node.node_id, counter, to.empty() ? change : start + to));
  notes_.back().unix_us = absl::ToUnixMicros(absl::Now());
}

absl::Status ScenarioRunner::RenewFaults() {
  for (const auto& [sender, fault] : faults_) {
    if (const auto set = nodes_[sender].admin->SetLinkFault(fault, ShortCall()); !set.ok()) return set.status;
  }
  return absl::OkStatus();
}

absl::Status ScenarioRunner::ClearFaults() {
  absl::Status first;
  std::vector<std::pair<size_t, kv::v1::LinkFault>> remaining;
  for (const auto& [sender, fault] : std::exchange(faults_, {})) {
    const std::string& to = fault.to();
    const auto cleared = nodes_[sender].admin->ClearLinkFaults(to, ShortCall());
    if (cleared.ok()) {
      NoteFault(nodes_[sender], cleared.response.clock().counter(), to, to.empty() ? "resumed" : "healed");
      continue;
    }
    remaining.emplace_back(sender, fault);
    if (first.ok()) first = cleared.status;
  }
  faults_ = std::move(remaining);
  return first;
}

absl::StatusOr<kv::v1::PutResponse> ScenarioRunner::Put(ScenarioNode& node, const std::string& key,
                                                        const std::string& value, uint32_t replicas) {
  if (stopped_) return Cancelled();
  if (std::find(keys_.begin(), keys_.end(), key) == keys_.end()) keys_.push_back(key);
  client::CallOptions call = ShortCall();
  call.replicas = replicas;
  const auto put = node.client->Put(key, client::TextValue(value), call);
  if (!put.ok()) return put.status;
  writes_session_.Merge(put.response.session());
  return put.response;
}

absl::Status ScenarioRunner::Delete(ScenarioNode& node, const std::string& key) {
  if (stopped_) return Cancelled();
  const auto deleted = node.client->Delete(key, ShortCall());
  if (deleted.ok()) writes_session_.Merge(deleted.response.session());
  return deleted.status;
}

client::Result<kv::v1::IncrementResponse> ScenarioRunner::AttemptIncrement(ScenarioNode& node,
                                                                           const std::string& key,
                                                                           const std::string& request_id,
                                                                           int64_t timeout_ms) {
  client::Result<kv::v1::IncrementResponse> cancelled;
  cancelled.status = Cancelled();
  if (stopped_) return cancelled;
  if (std::find(keys_.begin(), keys_.end(), key) == keys_.end()) keys_.push_back(key);
  client::ClientOptions options = node.client->options();
  options.timeout_ms = options.retry.attempt_timeout_ms = timeout_ms;
  options.retry.attempts_max = 1;
  client::CallOptions call;
  call.request_id = request_id;
  return client::Client(std::move(options), node.client->environment()).Increment(key, 1, call);
}

absl::StatusOr<kv::v1::DetailedVersion> ScenarioRunner::ReadCopy(ScenarioNode& node, const std::string& key) {
  if (stopped_) return Cancelled();
  kv::v1::ExplainRequest request;
  request.set_key(key);
  const auto explained = node.admin->Explain(request, ShortCall());
  if (!explained.ok()) return explained.status;
  return explained.response.current();
}

absl::StatusOr<kv::v1::PairStatus> ScenarioRunner::ReadPair(ScenarioNode& node) {
  const auto status = node.client->Status(ShortCall());
  if (!status.ok()) return status.status;
  return status.response.pair();
}

absl::StatusOr<std::string> ScenarioRunner::Read(ScenarioNode& node, const std::string& key) {
  if (stopped_) return Cancelled();
  // The reader knows of the writes at the other nodes, so a drawing must show its stale read after them.
  for (const ScenarioNode& other : nodes_) {
    if (other.client->clock() > node.client->clock())
      node.client->mutable_clock()->Observe(other.client->clock());
  }
  const auto got = node.client->Get(key, ShortCall());
  if (!got.ok()) return got.status;
  const std::string& text = got.response.value().text();
  latest_read_ = diagram::MakeNote(node.node_id, got.response.clock().counter(),
                                   absl::StrCat("stale read: ", key, " = ", text));
  latest_read_.unix_us = absl::ToUnixMicros(absl::Now());
  return text;
}

absl::StatusOr<std::string> ScenarioRunner::ReadAfter(ScenarioNode& node, const std::string& key,
                                                      const kv::v1::Session& session) {
  const auto reader = context_->MakeClientOf(node.address, session);
  std::string text;
  const auto is_read = [&]() -> absl::StatusOr<bool> {
    const auto got = reader->Get(key, ShortCall());
    if (!got.ok()) return got.status;
    text = got.response.value().text();
    return true;
  };
  const absl::Status status =
      Await(absl::StrCat("a successful read of ", key, " on ", node.node_id), is_read);
  if (!status.ok()) return status;
  return text;
}

absl::Status ScenarioRunner::Await(const std::string& what,
                                   const std::function<absl::StatusOr<bool>()>& condition,
                                   int64_t timeout_ms) {
  const int64_t until_ms = time().NowMs() + timeout_ms;
  absl::Status last_error;
  while (!stopped_) {
    const absl::StatusOr<bool> result = condition();
    if (result.ok() && *result) return absl::OkStatus();
    last_error = result.status();
    if (time().NowMs() >= until_ms) {
      return UnexpectedResult(
          absl::StrCat("timed out after ", timeout_ms / 1000, " s while waiting for: ", what,
                       last_error.ok() ? "" : absl::StrCat("; last error: ", last_error.message())));
    }
    time().SleepMs(kPollMs);
  }
  return Cancelled();
}

absl::Status ScenarioRunner::AwaitConverged() {
  std::string hash;
  const auto converged = [&]() -> absl::StatusOr<bool> {
    std::vector<std::string> hashes;
    for (const ScenarioNode& node : nodes_) {
      const auto status = node.client->Status(ShortCall());
      if (!status.ok()) return status.status;
      if (!status.response.converged()) return false;
      hashes.push_back(status.response.content_hash());
    }
    hash = hashes[0];
    return std::all_of(hashes.begin(), hashes.end(), [&](const std::string& each) { return each == hash; });
  };
  const absl::Status status = Await("all nodes have converged", converged);
  if (status.ok()) PrintResult(absl::StrCat("all nodes have converged: content hash ", hash));
  return status;
}

absl::Status ScenarioRunner::CleanUp() {
  absl::Status first = ClearFaults();
  // Uses a session that covers all writes, so that the deletions do not conflict with them.
  const auto deleter = context_->MakeClientOf(a().address, writes_session_.Get());
  for (const std::string& key : std::exchange(keys_, {})) {
    kv::v1::ResolveConflictRequest resolve;
    resolve.set_key(key);
    resolve.set_keep_winner(true);
    kv::v1::ExplainRequest explain;
    explain.set_key(key);
    if (a().admin->Explain(explain, ShortCall()).response.rivals_size() > 0)
      a().admin->ResolveConflict(resolve, ShortCall());  // Fails if the conflicts are resolved already.
    // A pair needs a moment to find its primary after the faults.
    const auto deleted = deleter->Delete(key, {kStepTimeoutMs});
    if (first.ok()) first = deleted.status;
  }
  return first;
}

namespace {

// Shorter than the time after which a third node relays missing writes (ReplicatorOptions::relay_ms).
constexpr int64_t kDelayMs = 700;
constexpr int kItems = 6;

kv::v1::LinkFault CutTo(const ScenarioNode& to) {
  kv::v1::LinkFault fault;
  fault.set_to(to.node_id);
  fault.set_cut(true);
  return fault;
}

absl::Status CheckEqual(const std::string& what, const std::string& got, const std::string& wanted) {
  if (got == wanted) return absl::OkStatus();
  return ScenarioRunner::UnexpectedResult(absl::StrCat("expected ", what, " to be ",
                                                       wanted.empty() ? "absent" : wanted, ", but it is ",
                                                       got.empty() ? "absent" : got));
}

// Checks that the node has this value now. An empty value means that the key does not exist.
absl::Status CheckCurrentValue(ScenarioRunner* runner, ScenarioNode& node, const std::string& key,
                               const std::string& wanted) {
  const absl::StatusOr<std::string> got = runner->Read(node, key);
  if (!got.ok()) return got.status();
  const std::string what = absl::StrCat(key, " on ", node.node_id);
  if (absl::Status status = CheckEqual(what, *got, wanted); !status.ok()) return status;
  runner->PrintResult(absl::StrCat(what, " = ", wanted.empty() ? "(absent)" : wanted));
  return absl::OkStatus();
}

// Waits until the node has this value.
absl::Status AwaitValue(ScenarioRunner* runner, ScenarioNode& node, const std::string& key,
                        const std::string& wanted) {
  const auto has = [&]() -> absl::StatusOr<bool> {
    const absl::StatusOr<std::string> got = runner->Read(node, key);
    if (!got.ok()) return got.status();
    return *got == wanted;
  };
  const std::string what =
      absl::StrCat(key, " on ", node.node_id, " = ", wanted.empty() ? "(absent)" : wanted);
  const absl::Status status = runner->Await(what, has);
  if (status.ok()) runner->PrintResult(what);
  return status;
}

// Writes a value and prints its version. With `replicas` 3, all three nodes have the value afterwards.
absl::StatusOr<kv::v1::PutResponse> Put(ScenarioRunner* runner, ScenarioNode& node, const std::string& key,
                                        const std::string& value, uint32_t replicas = 1) {
  absl::StatusOr<kv::v1::PutResponse> put = runner->Put(node, key, value, replicas);
  if (!put.ok()) return put;
  runner->PrintAction(absl::StrCat("put ", key, " = ", value, " on ", node.node_id, ": ",
                                   ToString(FromProto(put->version()))));
  return put;
}

// Disconnects all nodes from each other.
absl::Status CutAll(ScenarioRunner* runner) {
  for (ScenarioNode& from : runner->nodes()) {
    for (ScenarioNode& to : runner->nodes()) {
      if (&from == &to) continue;
      const std::string what = absl::StrCat("cut the link from ", from.node_id, " to ", to.node_id);
      if (absl::Status status = runner->SetFault(from, CutTo(to), what); !status.ok()) return status;
    }
  }
  return absl::OkStatus();
}

// Returns whether the node's ledger contains this conflict with the loser's value.
absl::StatusOr<bool> HasConflict(ScenarioNode& node, const std::string& key, const kv::v1::PutResponse& loser,
                                 const std::string& value, const kv::v1::PutResponse& winner) {
  kv::v1::ListConflictsRequest request;
  request.set_key(key);
  request.set_open_only(true);
  while (true) {
    const auto list = node.admin->ListConflicts(request, ShortCall());
    if (!list.ok()) return list.status;
    for (const kv::v1::Conflict& conflict : list.response.conflicts()) {
      const bool matches = FromProto(conflict.loser().version()) == FromProto(loser.version()) &&
                           FromProto(conflict.winner().version()) == FromProto(winner.version());
      if (matches && conflict.loser().value().text() == value) return true;
    }
    if (list.response.next_page_token().empty()) return false;
    request.set_page_token(list.response.next_page_token());
  }
}

struct ConcurrentWrite {
  kv::v1::PutResponse put;
  std::string value;
};

// Waits until every node has the winner's value, and the loser in its ledger.
absl::Status AwaitConflictOutcome(ScenarioRunner* runner, const std::string& key,
                                  const ConcurrentWrite& winner, const ConcurrentWrite& loser) {
  for (ScenarioNode& node : runner->nodes()) {
    if (absl::Status status = AwaitValue(runner, node, key, winner.value); !status.ok()) return status;
  }
  for (ScenarioNode& node : runner->nodes()) {
    const std::string what = absl::StrCat("the ledger of ", node.node_id, " contains ", loser.value,
                                          ", which lost to ", winner.value);
    const auto has = [&] { return HasConflict(node, key, loser.put, loser.value, winner.put); };
    if (absl::Status status = runner->Await(what, has); !status.ok()) return status;
    runner->PrintResult(what);
  }
  return absl::OkStatus();
}

std::string ItemKey(int number) {
  return absl::StrCat("scenario/item-", number);
}

std::string ItemValue(int number) {
  return absl::StrCat("value ", number);
}

// Writes at the two connected nodes in turn, and deletes a key.
absl::Status WriteDuringOutage(ScenarioRunner* runner, const std::string& deleted) {
  for (int i = 1; i <= kItems; ++i) {
    ScenarioNode& node = i % 2 == 0 ? runner->a() : runner->b();
    const auto put = runner->Put(node, ItemKey(i), ItemValue(i));
    if (!put.ok()) return put.status();
  }
  runner->PrintAction(
      absl::StrCat("put ", kItems, " keys on ", runner->a().node_id, " and ", runner->b().node_id));
  if (absl::Status status = runner->Delete(runner->b(), deleted); !status.ok()) return status;
  runner->PrintAction(absl::StrCat("del ", deleted, " on ", runner->b().node_id));
  return absl::OkStatus();
}

// Waits until the node has all keys of WriteDuringOutage.
absl::Status AwaitCaughtUp(ScenarioRunner* runner, ScenarioNode& node) {
  const int64_t start_ms = runner->time().NowMs();
  for (int i = 1; i <= kItems; ++i) {
    const auto has = [&]() -> absl::StatusOr<bool> {
      const absl::StatusOr<std::string> got = runner->Read(node, ItemKey(i));
      if (!got.ok()) return got.status();
      return *got == ItemValue(i);
    };
    absl::Status status = runner->Await(absl::StrCat(ItemKey(i), " on ", node.node_id), has);
    if (!status.ok()) return status;
  }
  runner->PrintResult(absl::StrCat(node.node_id, " has all ", kItems, " keys, ",
                                   runner->time().NowMs() - start_ms, " ms after it was reconnected"));
  return absl::OkStatus();
}

}  // namespace

absl::Status RunDelayScenario(ScenarioRunner* runner) {
  const std::string key = "scenario/x";
  ScenarioNode& a = runner->a();
  ScenarioNode& c = runner->c();
  runner->PrintTitle(
      absl::StrCat("A. Replication from ", a.node_id, " to ", c.node_id, " is delayed by ", kDelayMs, " ms"));
  runner->PrintExpectation(absl::StrCat(
      "a read on ", c.node_id, " returns the old value at first, and the new value no earlier than ",
      kDelayMs, " ms after the write; a read with the session of the write waits for the new value; ",
      runner->b().node_id, " has the new value immediately"));
  if (const auto old = Put(runner, a, key, "old", 3); !old.ok()) return old.status();
  kv::v1::LinkFault fault;
  fault.set_to(c.node_id);
  *fault.mutable_delay() = DurationOfMs(kDelayMs);
  absl::Status status = runner->SetFault(
      a, fault, absl::StrCat("delay from ", a.node_id, " to ", c.node_id, ": ", kDelayMs, " ms"));
  if (!status.ok()) return status;
  const int64_t start_ms = runner->time().NowMs();
  const auto put = Put(runner, a, key, "new");
  if (!put.ok()) return put.status();
  status = CheckCurrentValue(runner, c, key, "old");
  if (status.ok()) runner->NoteStaleRead();
  if (status.ok()) status = AwaitValue(runner, runner->b(), key, "new");
  if (!status.ok()) return status;
  const absl::StatusOr<std::string> read = runner->ReadAfter(c, key, put->session());
  const int64_t waited_ms = runner->time().NowMs() - start_ms;
  if (!read.ok()) return read.status();
  status =
      CheckEqual(absl::StrCat(key, " on ", c.node_id, ", read with the session of the write,"), *read, "new");
  if (!status.ok()) return status;
  if (waited_ms < kDelayMs) {
    return ScenarioRunner::UnexpectedResult(absl::StrCat(c.node_id, " had the write after ", waited_ms,
                                                         " ms, although its message is delayed by ", kDelayMs,
                                                         " ms"));
  }
  runner->PrintResult(absl::StrCat("a read on ", c.node_id,
                                   " with the session of the write returned the new value ", waited_ms,
                                   " ms after the write"));
  status = CheckCurrentValue(runner, c, key, "new");
  if (status.ok()) status = runner->ClearFaults();
  return status.ok() ? runner->AwaitConverged() : status;
}

absl::Status RunConcurrentWritesScenario(ScenarioRunner* runner) {
  const std::string key = "scenario/color";
  ScenarioNode& a = runner->a();
  ScenarioNode& b = runner->b();
  runner->PrintTitle(
      absl::StrCat("B. ", a.node_id, " and ", b.node_id, " write the same key while disconnected"));
  runner->PrintExpectation(
      "both nodes accept their write; once they are reconnected, all nodes have the write with the higher "
      "timestamp, and the ledger of every node contains the losing write");
  absl::Status status = CutAll(runner);
  if (!status.ok()) return status;
  const auto red = Put(runner, a, key, "red");
  if (!red.ok()) return red.status();
  const auto blue = Put(runner, b, key, "blue");
  if (!blue.ok()) return blue.status();
  status = CheckCurrentValue(runner, a, key, "red");
  if (status.ok()) status = CheckCurrentValue(runner, b, key, "blue");
  if (!status.ok()) return status;
  const bool blue_wins = FromProto(red->version()) < FromProto(blue->version());
  const ConcurrentWrite first{*red, "red"};
  const ConcurrentWrite second{*blue, "blue"};
  const ConcurrentWrite& winner = blue_wins ? second : first;
  const ConcurrentWrite& loser = blue_wins ? first : second;
  runner->PrintExpectation(absl::StrCat(winner.value, " wins, because its timestamp ",
                                        ToString(FromProto(winner.put.version())), " is higher than ",
                                        ToString(FromProto(loser.put.version()))));
  runner->PrintAction("heal the partition");
  status = runner->ClearFaults();
  if (status.ok()) status = AwaitConflictOutcome(runner, key, winner, loser);
  return status.ok() ? runner->AwaitConverged() : status;
}

absl::Status RunOutageScenario(ScenarioRunner* runner) {
  const std::string deleted_key = "scenario/gone";
  ScenarioNode& c = runner->c();
  runner->PrintTitle(absl::StrCat("C. ", c.node_id, " is disconnected for a while"));
  runner->PrintExpectation(
      absl::StrCat("the other nodes accept writes during the outage; ", c.node_id,
                   " receives them soon after it is reconnected, and deleted keys stay deleted"));
  if (const auto put = Put(runner, runner->a(), deleted_key, "here", 3); !put.ok()) return put.status();
  kv::v1::LinkFault pause;
  pause.set_pause(true);
  absl::Status status = runner->SetFault(c, pause, absl::StrCat("pause: ", c.node_id));
  if (status.ok()) status = WriteDuringOutage(runner, deleted_key);
  if (status.ok()) status = CheckCurrentValue(runner, c, deleted_key, "here");
  if (status.ok()) runner->NoteStaleRead();
  if (status.ok()) status = CheckCurrentValue(runner, c, ItemKey(kItems), "");
  if (!status.ok()) return status;
  runner->PrintAction(absl::StrCat(c.node_id, " is reconnected"));
  status = runner->ClearFaults();
  if (status.ok()) status = AwaitCaughtUp(runner, c);
  if (status.ok()) status = runner->AwaitConverged();
  for (ScenarioNode& node : runner->nodes()) {
    if (status.ok()) status = CheckCurrentValue(runner, node, deleted_key, "");
  }
  return status;
}

}  // namespace lamppost::cli
