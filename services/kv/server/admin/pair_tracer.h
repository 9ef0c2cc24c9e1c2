// Adds the notes of a pair to a trace: its primary, claims, waits for the replica, undos and replays.
//
// It compares successive states of the fail-over, as ActivityLog does for the console. So the trace cannot
// disagree with the status, and the node decides the same with and without a trace. trace.proto explains each
// note.
//
// Driver thread only.
#ifndef LAMPPOST_SERVICES_KV_SERVER_ADMIN_PAIR_TRACER_H_
#define LAMPPOST_SERVICES_KV_SERVER_ADMIN_PAIR_TRACER_H_

#include <cstdint>
#include <deque>
#include <set>
#include <string>
#include <vector>

#include "absl/container/flat_hash_map.h"
#include "absl/status/status.h"
#include "lamppost/kv/v1/trace.pb.h"
#include "services/kv/core/node/raw_node.h"
#include "services/kv/core/store/proposal.h"

namespace lamppost::kv {

// Adds a key to an event as TraceEvent.keys describes it, unless it is there already, or is no client's key.
void AddTraceKey(const std::string& key, v1::TraceEvent* event);
// Returns the text for TraceEvent.error.
std::string TraceErrorOf(const absl::Status& error);

class PairTracer {
 public:
  // Reports the changes from now on. The node must belong to a pair, and outlive this object.
  explicit PairTracer(const RawNode* node);

  // Returns a PAIR note that names the present primary.
  v1::TraceEvent NotePrimary() const { return Note(v1::TRACE_EVENT_KIND_PAIR); }

  // As the functions of DriverOptions. OnDecided returns the notes of the group.
  void OnCall(ProposalId id, const Proposal& proposal);
  void OnUndo(const std::string& stored_key);
  std::vector<v1::TraceEvent> OnDecided(const Output& output);

 private:
  using Notes = std::vector<v1::TraceEvent>;

  v1::TraceEvent Note(v1::TraceEventKind kind) const;
  void AddUndo(Notes* notes);
  void AddReplays(const std::vector<Reply>& replies, Notes* notes);
  void AddConfirmations(Notes* notes);
  void AddWait(const std::vector<TracePoint>& points, Notes* notes);
  void AddChangeOfPair(Notes* notes);

  const LamportClock& clock_;
  const ReplicatorView& replicator_;
  const Failover& failover_;
  // As of the latest group.
  std::string primary_;
  std::string detail_;
  ClaimResult claim_;
  uint64_t written_counter_;

  std::deque<v1::TraceEvent> waits_;  // Without a confirmation, the oldest first. At most Tracer::kPointsMax.
  absl::flat_hash_map<ProposalId, v1::TraceEvent> calls_;  // Without a reply: their keys and request ids.
  // The undo in the present group.
  std::set<std::string> undone_keys_;
  uint64_t undo_counter_ = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_ADMIN_PAIR_TRACER_H_
