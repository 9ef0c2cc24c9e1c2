// Produces the status and the log lines of Failover. Nothing here influences a decision.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_FAILOVER_FAILOVER_REPORT_H_
#define LAMPPOST_SERVICES_KV_CORE_FAILOVER_FAILOVER_REPORT_H_

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/failover/failure_detector.h"
#include "services/kv/core/failover/heartbeat.h"
#include "services/kv/core/failover/options.h"
#include "services/kv/core/failover/route.h"
#include "services/kv/core/failover/witness.h"
#include "services/kv/core/replication/replicator_view.h"

namespace lamppost::kv {

class FailoverReport {
 public:
  enum class Severity { kNote, kWarning };
  // The node after a step.
  struct Situation {
    const ElectionState& state;
    const Witness* witness;  // May be null.
    bool has_primary;        // Its clients have one.
    bool is_ready;           // As in FailoverStatus, but only for now.
    bool has_in_sync_peer;
    bool has_whole_transactions;
    bool refuses;                  // See Route::Kind::kRefuse.
    Loss loss;                     // For which the node waits, whichever node has found it.
    uint64_t waits_for_timer_ms;   // How long the node has been without a primary and a witness; otherwise 0.
    bool yields_to_peer = false;   // As in EpochRecord.
    bool has_begun_blank = false;  // This process has begun to serve with two blank stores, without a force.
    Freshness freshness = Freshness::kAsking;
  };

  // All arguments must outlive this object.
  FailoverReport(const FailoverOptions* options, const ReplicatorView* replicator,
                 const FailureDetector* detector);

  // Adds a line to the log, and makes it the detail of the status.
  void Say(std::string line, Severity severity = Severity::kNote);
  // Only adds a line to the log.
  void Log(std::string line, Severity severity = Severity::kNote);
  void SayEpoch(const Epoch& epoch, absl::string_view why, Severity severity = Severity::kNote);
  void SayOtherPrimary(const std::string& node_id);
  // keys: the result of Undoer.
  void LogUndo(const absl::StatusOr<size_t>& keys);

  void Update(const Situation& situation);
  const FailoverStatus& status() const { return status_; }
  void WriteTo(Output* output);

 private:
  void UpdateWitness(const Situation& situation);
  std::optional<LossStatus> DescribeLoss(const Situation& situation) const;
  std::string WhyRefuses(const Situation& situation) const;
  std::string WhyClientsWait() const;

  const FailoverOptions& options_;
  const ReplicatorView& replicator_;
  const FailureDetector& detector_;
  FailoverStatus status_;
  std::vector<std::string> notes_;
  std::vector<std::string> warnings_;
  uint64_t problem_since_ms_ = 0;  // The running time at which the witness's problem last changed.
  std::string logged_problem_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_FAILOVER_FAILOVER_REPORT_H_
