// Decides whether clients should come to this node.
//
// After its start, a node waits until it has what its peers had when it reached them. The wait depends only
// on their writes and not on their states, so nodes that start together do not block each other.
//
// From then on, a node with complete data turns clients away only while it reaches a peer with a higher
// ServiceLevel. So the best nodes always serve, even if all disks are full.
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
  // A peer that has not answered for this long no longer counts.
  static constexpr uint64_t kSilenceMs = 5000;
  // Nor do the writes of a peer that answers, but has not sent them for this long. Longer than the 30 s for
  // which a DNS cache may hide the node's new address from its peers.
  static constexpr uint64_t kStallMs = 45'000;

  // The replicator must outlive the judge.
  StateJudge(const ReplicatorView* replicator, uint64_t now_ms);

  // The store counts as damaged from the next Update on.
  void ReportDamage() { is_damaged_ = true; }
  // Call it after each group, with the answers of that output. Returns the node's state.
  NodeState Update(uint64_t now_ms, const std::vector<OutgoingAnswer>& answers);
  // As of the latest Update. The driver adds it to each answer.
  ServiceLevel service_level() const { return service_level_; }

 private:
  // The writes of one peer that this node may have missed.
  struct Goal {
    uint64_t since_ms = 0;
    uint64_t progress_ms = 0;
    bool is_missing = false;                   // This node is known to lack some of them.
    std::optional<VersionVector> writes = {};  // From the first answer since then that accepts this node.
    uint64_t previous_round_ms = UINT64_MAX;
  };

  void NoteAnswers(const std::vector<OutgoingAnswer>& answers);
  // Returns true once the goal is reached.
  bool Pursue(const Peer& peer, Goal* goal) const;
  bool IsAwaited(const Peer& peer, const Goal& goal) const;
  bool HasBetterPeer() const;
  std::optional<NodeState> WhyUnready() const;
  std::optional<NodeState> WhyImpaired(bool is_behind) const;

  const ReplicatorView& replicator_;
  uint64_t now_ms_;
  std::map<PeerIndex, Goal> goals_;
  uint64_t furthest_frame_ = 0;  // As in Receiver, at the latest Update.
  VersionVector received_;       // DataState::received at the latest Update with a goal.
  uint64_t received_ms_ = 0;     // When it last changed.
  bool is_starting_ = true;      // Until the first wait ends.
  bool is_damaged_ = false;
  ServiceLevel service_level_ = ServiceLevel::kUnready;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_STATE_JUDGE_H_
