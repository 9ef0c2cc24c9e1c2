// Decides the NodeState of this node, which says whether clients should send their requests to it.
//
// After its start, a node waits until it has the writes that its peers had when it first reached those peers.
// The wait depends only on the peers' writes and not on their states, so nodes that start together do not
// block each other.
//
// After that wait, a node with complete data rejects clients only while a peer with a higher ServiceLevel is
// reachable. So the nodes in the best state always serve, even if all disks are full.
//
// Pure; not thread-safe. Times are those of Replicator::Begin.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_STATE_JUDGE_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_STATE_JUDGE_H_

#include <cstdint>
#include <map>
#include <optional>
#include <vector>

#include "services/kv/core/replication/messages.h"
#include "services/kv/core/replication/node_state.h"
#include "services/kv/core/replication/replicator_view.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {

class StateJudge {
 public:
  // The node stops waiting for a peer that has not answered for this long.
  static constexpr uint64_t kSilenceMs = 5000;
  // The node also stops waiting for a peer that answers, but has not sent its writes for this long. This time
  // exceeds the 30 s for which a DNS cache may hide this node's new address from its peers.
  static constexpr uint64_t kStallMs = 45'000;

  // The replicator must outlive the judge.
  StateJudge(const ReplicatorView* replicator, uint64_t now_ms);

  // Reports that the store is corrupt. It takes effect with the next Update.
  void ReportDamage() { is_damaged_ = true; }
  // Call it after each group, with the answers of that output. Returns the node's state.
  NodeState Update(uint64_t now_ms, const std::vector<OutgoingAnswer>& answers);
  // The level as of the latest Update. RawNode adds it to each answer to a peer.
  ServiceLevel service_level() const { return service_level_; }

 private:
  // The state of waiting for one peer's writes, which this node may have missed.
  struct Goal {
    uint64_t since_ms = 0;
    uint64_t progress_ms = 0;
    bool is_missing = false;  // This node is known to be missing some of the writes.
    // The writes to wait for: the peer's version vector in its first answer after since_ms that accepts this
    // node.
    std::optional<VersionVector> writes = {};
    uint64_t previous_round_ms = UINT64_MAX;
  };

  void NoteAnswers(const std::vector<OutgoingAnswer>& answers);
  // Updates the goal from the peer's latest answer. Returns true once this node no longer has to wait for the
  // peer.
  bool Pursue(const Peer& peer, Goal* goal) const;
  bool IsAwaited(const Peer& peer, const Goal& goal) const;
  bool HasBetterPeer() const;
  std::optional<NodeState> WhyUnready() const;
  std::optional<NodeState> WhyImpaired(bool is_behind) const;

  const ReplicatorView& replicator_;
  uint64_t now_ms_;
  std::map<PeerIndex, Goal> goals_;
  uint64_t furthest_frame_ = 0;  // Receiver::furthest_frame at the latest Update.
  VersionVector received_;       // DataState::received at the latest Update with a goal.
  uint64_t received_ms_ = 0;     // When received_ last changed.
  bool is_starting_ = true;      // True until the wait after the node's start has ended.
  bool is_damaged_ = false;
  ServiceLevel service_level_ = ServiceLevel::kUnready;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_STATE_JUDGE_H_
