// Runs scenarios on three members of a cluster or on a pair, injects faults into their links, and describes
// each step.
#ifndef LAMPPOST_CLIENTS_CLI_VISUAL_SCENARIO_COMMAND_H_
#define LAMPPOST_CLIENTS_CLI_VISUAL_SCENARIO_COMMAND_H_

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "clients/cli/context/context.h"
#include "clients/cpp/admin_client.h"
#include "clients/cpp/client.h"
#include "clients/diagram/event.h"

namespace lamppost::cli {

// A member that takes part in a scenario.
struct ScenarioNode {
  std::string node_id;
  Address address;
  std::unique_ptr<client::Client> client;  // Uses only this node.
  std::unique_ptr<client::AdminClient> admin;
};

// The steps from which scenarios are built. If a step returns an error, the scenario must end. Not
// thread-safe, except for Stop.
class ScenarioRunner {
 public:
  // The time limit of Await. Its conditions normally hold much earlier.
  static constexpr int64_t kStepTimeoutMs = 15'000;

  // Selects the first three members by id. Checks that they accept faults, and have neither active faults nor
  // keys of scenarios. The context must outlive this object. FAILED_PRECONDITION: FAULTS_DISABLED,
  // TOO_FEW_MEMBERS, FAULTS_PRESENT, KEYS_PRESENT.
  static absl::StatusOr<std::unique_ptr<ScenarioRunner>> Open(Context* context, const Directory& directory);
  // Selects both nodes of a pair with a witness, and checks the same. SHAPE_MISMATCH for any other set-up.
  static absl::StatusOr<std::unique_ptr<ScenarioRunner>> OpenPair(Context* context,
                                                                  const Directory& directory);

  ScenarioNode& a() { return nodes_[0]; }
  ScenarioNode& b() { return nodes_[1]; }
  ScenarioNode& c() { return nodes_[2]; }  // Not at a pair.
  std::vector<ScenarioNode>& nodes() { return nodes_; }
  client::TimeSource& time() { return context_->time(); }

  // Ends the scenario soon with CANCELLED. Thread-safe.
  void Stop() { stopped_ = true; }

  // ---- Output
  void PrintTitle(const std::string& text);
  void PrintExpectation(const std::string& text);  // What the scenario expects to happen.
  void PrintAction(const std::string& text);
  void PrintResult(const std::string& text);  // A result that was expected.

  // Returns the notes for the drawing since the last call: faults and stale reads.
  std::vector<diagram::Event> TakeNotes() { return std::exchange(notes_, {}); }

  // ---- Steps
  // Sets a fault and prints `what`.
  absl::Status SetFault(ScenarioNode& from, kv::v1::LinkFault fault, const std::string& what);
  // Lets the faults of SetFault last for another minute.
  absl::Status RenewFaults();
  // Removes all faults of SetFault. Tries all of them and returns the first error.
  absl::Status ClearFaults();
  // The response contains the version.
  absl::StatusOr<kv::v1::PutResponse> Put(ScenarioNode& node, const std::string& key,
                                          const std::string& value, uint32_t replicas = 1);
  absl::Status Delete(ScenarioNode& node, const std::string& key);
  // Makes a single attempt to add 1, as a client that has seen nothing yet.
  client::Result<kv::v1::IncrementResponse> AttemptIncrement(ScenarioNode& node, const std::string& key,
                                                             const std::string& request_id,
                                                             int64_t timeout_ms);
  // Returns the node's own version of the key, even if the node may not serve.
  absl::StatusOr<kv::v1::DetailedVersion> ReadCopy(ScenarioNode& node, const std::string& key);
  absl::StatusOr<kv::v1::PairStatus> ReadPair(ScenarioNode& node);
  // Returns the current value of the key, or an empty string if there is none.
  absl::StatusOr<std::string> Read(ScenarioNode& node, const std::string& key);
  // Marks the latest Read as stale in the drawing.
  void NoteStaleRead() { notes_.push_back(latest_read_); }
  // As Read, but with this session: the read waits until the node has caught up with it.
  absl::StatusOr<std::string> ReadAfter(ScenarioNode& node, const std::string& key,
                                        const kv::v1::Session& session);

  // Evaluates `condition` until it returns true. FAILED_PRECONDITION (NOT_AS_PROMISED) after the timeout,
  // with the last error of `condition`.
  absl::Status Await(const std::string& what, const std::function<absl::StatusOr<bool>()>& condition,
                     int64_t timeout_ms = kStepTimeoutMs);
  // Waits until all nodes have converged.
  absl::Status AwaitConverged();
  // Removes the faults, resolves the conflicts of the scenario's keys, and deletes the keys.
  absl::Status CleanUp();

  // Returns FAILED_PRECONDITION (NOT_AS_PROMISED).
  static absl::Status UnexpectedResult(const std::string& what);

 private:
  ScenarioRunner(Context* context, std::vector<ScenarioNode> nodes)
      : context_(context), nodes_(std::move(nodes)) {}
  static std::unique_ptr<ScenarioRunner> OfFirst(size_t count, Context* context, const Directory& directory);
  absl::Status CheckUnused();
  absl::Status CheckFaults();
  absl::Status CheckKeys();
  void NoteFault(const ScenarioNode& node, uint64_t counter, const std::string& to,
                 const std::string& change);
  void PrintLine(const std::string& text);

  Context* const context_;
  std::vector<ScenarioNode> nodes_;
  std::vector<std::pair<size_t, kv::v1::LinkFault>> faults_;  // With the index of the sending node.
  std::vector<std::string> keys_;                             // Keys to delete at the end.
  client::ClientSession writes_session_;                      // Covers all writes.
  std::vector<diagram::Event> notes_;
  diagram::Event latest_read_;
  std::atomic<bool> stopped_{false};
};

// The scenarios. Each prints the expected behaviour, provokes it and checks the result. FAILED_PRECONDITION
// (NOT_AS_PROMISED) if the cluster behaves differently. The caller must remove faults and keys with CleanUp.
absl::Status RunDelayScenario(ScenarioRunner* runner);             // Scenario A.
absl::Status RunConcurrentWritesScenario(ScenarioRunner* runner);  // Scenario B.
absl::Status RunOutageScenario(ScenarioRunner* runner);            // Scenario C.
absl::Status RunFailoverScenario(ScenarioRunner* runner);          // REQUIRES: a runner from OpenPair.

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_VISUAL_SCENARIO_COMMAND_H_
