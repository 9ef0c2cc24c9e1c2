// The scenario for a pair with a witness.
#include <string>

#include "absl/strings/str_cat.h"
#include "clients/cli/visual/scenario_command.h"
#include "clients/cpp/request_id.h"
#include "services/common/clock_proto.h"
#include "services/common/error.h"
#include "services/common/reasons.h"

namespace lamppost::cli {
namespace {

// Suffices for the longest --failover-timeout.
constexpr int64_t kFailoverStepTimeoutMs = 50'000;
constexpr char kCounterKey[] = "scenario/visits";

// Waits until the node names this primary. An empty id stands for none.
absl::Status AwaitPrimaryAt(ScenarioRunner* runner, ScenarioNode& node, const std::string& primary,
                            const std::string& what) {
  const auto names_it = [&]() -> absl::StatusOr<bool> {
    const absl::StatusOr<kv::v1::PairStatus> pair = runner->ReadPair(node);
    if (!pair.ok()) return pair.status();
    return pair->primary() == primary;
  };
  const absl::Status status = runner->Await(what, names_it, kFailoverStepTimeoutMs);
  if (status.ok()) runner->PrintResult(what);
  return status;
}

// Waits until either node may fail. Returns the id of the primary.
absl::StatusOr<std::string> AwaitProtectedPair(ScenarioRunner* runner) {
  std::string primary;
  const auto is_protected = [&]() -> absl::StatusOr<bool> {
    for (ScenarioNode& node : runner->nodes()) {
      const absl::StatusOr<kv::v1::PairStatus> pair = runner->ReadPair(node);
      if (!pair.ok()) return pair.status();
      if (!pair->witness().problem().empty()) return absl::UnavailableError(pair->witness().problem());
      if (&node == &runner->a()) primary = pair->primary();
      if (primary.empty() || pair->primary() != primary || pair->in_sync_size() != 2) return false;
    }
    return true;
  };
  const std::string what = "both nodes are in sync, and automatic failover is ready";
  if (absl::Status status = runner->Await(what, is_protected, kFailoverStepTimeoutMs); !status.ok())
    return status;
  runner->PrintResult(absl::StrCat(what, "; the primary is ", primary));
  return primary;
}

// One increment of a client, with its three attempts.
class FailoverPlay {
 public:
  FailoverPlay(ScenarioRunner* runner, ScenarioNode* primary, ScenarioNode* replica)
      : runner_(*runner), primary_(*primary), replica_(*replica) {}

  absl::Status Run() {
    for (const auto step : {&FailoverPlay::CutOffPrimary, &FailoverPlay::LoseAnswer,
                            &FailoverPlay::FindWriteAtBothNodes, &FailoverPlay::AwaitTakeOver,
                            &FailoverPlay::RetryAtFormerPrimary, &FailoverPlay::RetryAtNewPrimary}) {
      if (absl::Status status = (this->*step)(); !status.ok()) return status;
    }
    return absl::OkStatus();
  }

 private:
  // The primary's own messages still reach the replica. So the write arrives there, and its confirmation is
  // lost.
  absl::Status CutOffPrimary() {
    const absl::Status status = Cut(primary_, "witness", "the witness");
    return status.ok() ? Cut(replica_, primary_.node_id, primary_.node_id + ", in this direction only")
                       : status;
  }

  absl::Status LoseAnswer() {
    const auto attempt = Attempt(replica_, "increment", ", which forwards the call to " + primary_.node_id);
    if (attempt.ok()) return ScenarioRunner::UnexpectedResult("the increment succeeded during the partition");
    if (ErrorReason(attempt.status) == reasons::kNoPrimary) return TooSlow();
    if (ErrorReason(attempt.status) != reasons::kPrimaryLost) return attempt.status;
    runner_.PrintResult("PRIMARY_LOST: the client cannot know whether its increment was applied");
    return absl::OkStatus();
  }

  absl::Status FindWriteAtBothNodes() {
    for (ScenarioNode* node : {&replica_, &primary_}) {
      const absl::StatusOr<kv::v1::DetailedVersion> copy = runner_.ReadCopy(*node, kCounterKey);
      if (!copy.ok()) return copy.status();
      if (!copy->has_value()) return TooSlow();
      version_ = ToString(FromProto(copy->version()));
      runner_.PrintResult(absl::StrCat(node->node_id, " has stored the increment as ", version_));
    }
    return absl::OkStatus();
  }

  absl::Status AwaitTakeOver() {
    absl::Status status =
        AwaitPrimaryAt(&runner_, replica_, replica_.node_id,
                       absl::StrCat(replica_.node_id, " is the new primary, with the witness's consent"));
    if (status.ok()) status = runner_.RenewFaults();  // The next step can take as long again.
    if (!status.ok()) return status;
    return AwaitPrimaryAt(&runner_, primary_, "", primary_.node_id + " is no longer the primary");
  }

  absl::Status RetryAtFormerPrimary() {
    const auto attempt = Attempt(primary_, "retry", "");
    if (attempt.ok()) return ScenarioRunner::UnexpectedResult("the former primary accepted the retry");
    if (ErrorReason(attempt.status) != reasons::kNoPrimary) return attempt.status;
    runner_.PrintResult(
        absl::StrCat("NO_PRIMARY: ", primary_.node_id, " refuses the retry, because its data may be stale"));
    return absl::OkStatus();
  }

  absl::Status RetryAtNewPrimary() {
    const auto attempt = Attempt(replica_, "retry", "");
    if (!attempt.ok()) return attempt.status;
    const kv::v1::IncrementResponse& response = attempt.response;
    const std::string version = ToString(FromProto(response.version()));
    if (!response.replayed() || response.value() != 1 || version != version_) {
      return ScenarioRunner::UnexpectedResult(absl::StrCat("expected the retry to repeat the result 1 of ",
                                                           version_, ", but it returned ", response.value(),
                                                           " of ", version));
    }
    runner_.PrintResult(absl::StrCat(
        replica_.node_id, " recognizes the request id, and returns the first result: ", kCounterKey, " = 1"));
    return absl::OkStatus();
  }

  absl::Status Cut(ScenarioNode& from, const std::string& to, const std::string& words) {
    kv::v1::LinkFault fault;
    fault.set_to(to);
    fault.set_cut(true);
    return runner_.SetFault(from, fault, absl::StrCat("cut the link from ", from.node_id, " to ", words));
  }

  client::Result<kv::v1::IncrementResponse> Attempt(ScenarioNode& node, const std::string& verb,
                                                    const std::string& remark) {
    runner_.PrintAction(absl::StrCat(verb, " ", kCounterKey, " on ", node.node_id, remark));
    return runner_.AttemptIncrement(node, kCounterKey, request_id_, kFailoverStepTimeoutMs);
  }

  static absl::Status TooSlow() {
    return MakeError(
        absl::StatusCode::kFailedPrecondition, reasons::kNoPrimary,
        "the failover began before the increment had reached both nodes; run the scenario again, "
        "or give the nodes a longer --failover-timeout");
  }

  ScenarioRunner& runner_;
  ScenarioNode& primary_;  // At the beginning.
  ScenarioNode& replica_;
  const std::string request_id_ = client::MintRequestId();
  std::string version_;  // Of the increment.
};

}  // namespace

absl::Status RunFailoverScenario(ScenarioRunner* runner) {
  runner->PrintTitle(
      "Failover. An increment is on both disks, but a network partition isolates the primary before it "
      "responds");
  runner->PrintExpectation(
      "the replica becomes the primary, and returns the first result for a retry with the same request id, "
      "so the increment is applied once");
  const absl::StatusOr<std::string> primary = AwaitProtectedPair(runner);
  if (!primary.ok()) return primary.status();
  const size_t first = *primary == runner->a().node_id ? 0 : 1;
  absl::Status status = FailoverPlay(runner, &runner->nodes()[first], &runner->nodes()[1 - first]).Run();
  if (!status.ok()) return status;
  runner->PrintAction("heal the partition");
  status = runner->ClearFaults();
  if (status.ok()) status = AwaitProtectedPair(runner).status();
  return status.ok() ? runner->AwaitConverged() : status;
}

}  // namespace lamppost::cli
