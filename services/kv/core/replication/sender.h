// Sends each peer what it lacks: the sending half of replication.
//
// A peer that has everything gets new writes as soon as they are committed (live push). If it is slow, a
// backlog keeps them for a while. Any other peer first gets a catch-up from the store: the versions that its
// version vector does not cover or, if it may still hold deleted keys, all versions (full Sync). A catch-up
// also relays writes of other nodes that cannot send them themselves. If two nodes have the same version
// vector but different contents, they exchange the differing buckets (repair).
//
// A push has whole events, but a chunk of a catch-up may not. So a primary keeps its pushes until its
// followers have confirmed them, and an in-sync replica continues with them after an interruption.
//
// At a pair, a retry may go to either node. A catch-up skips replaced versions, and so their request ids.
// Each round therefore begins with the ids of all writes that the peer lacks.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_SENDER_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_SENDER_H_

#include <cstdint>
#include <deque>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "absl/types/span.h"
#include "services/kv/core/replication/data_set.h"
#include "services/kv/core/replication/group.h"
#include "services/kv/core/replication/local_node.h"
#include "services/kv/core/replication/membership.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/replication/peer.h"
#include "services/kv/core/replication/replicator_options.h"

namespace lamppost::kv {

class Sender {
 public:
  // All arguments must outlive this object.
  Sender(const ReplicatorOptions& options, DataSet* data, LocalNode* node, Membership* members, Group* group)
      : options_(options), data_(data), node_(node), members_(members), group_(group) {}

  void LinkUp(PeerIndex index);
  void LinkDown(PeerIndex index, std::string why);

  // Continues all transfers, and greets idle peers. Call it at the start of a group, when the store contains
  // exactly what the version vector covers. is_receiving: whether this node is receiving a catch-up. It may
  // contain what a comparison with a peer would miss.
  void Continue(bool is_receiving);
  // Reacts to an answer that has passed Membership::AcceptAnswer.
  void HandleAnswer(PeerIndex index, const SyncAnswer& answer, bool is_receiving);
  // Call one of these after this node was removed or has started a new incarnation.
  void RestartCatchUps();
  void StartIncarnation();
  // Call it after a change of the fence. Asks each peer for its fence before it sends further writes.
  void Renegotiate();

  // Collects new writes of this node. PushWrites sends them to the peers once they are due. is_awaited: a
  // reply waits for other members. REQUIRES: the incarnation is decided.
  // Returns whether they complete a push.
  bool Add(std::vector<KeyedVersion> writes);
  // Lets the push of the next Add carry the result of that write.
  void AddRequest(RequestRecord request) { own_requests_.push_back(std::move(request)); }
  // As Add, for an event that has only this record. Every push carries it, also in a cluster.
  void AddOutcome(RequestRecord request);
  // Replaces a write of about the same size. REQUIRES: it has the same key and timestamp, and its push is not
  // complete.
  void Revise(KeyedVersion write);
  // The approximate size of all writes that were ever added.
  uint64_t added_bytes() const { return added_bytes_; }
  // Whether a follower is so far behind that the writes of all clients should wait. Otherwise it would need a
  // catch-up, and could not stay in sync.
  bool IsCongested() const;
  void PushWrites(bool is_awaited);

  // Returns how long the next group may wait for inputs; see Replicator::NextTimeoutMs.
  uint64_t NextTimeoutMs() const;

 private:
  // New writes of this node, for a message to each peer.
  struct Push {
    Entries entries;
    uint64_t bytes;
    uint64_t to;  // Together with the earlier pushes, it contains all writes up to this counter.
    Requests requests = nullptr;
  };

  absl::Span<Peer> peers() const { return members_->mutable_peers(); }
  void Send(Peer* peer, SyncMessage message, uint64_t bytes);
  void SendPush(Peer* peer, const Push& push);
  void SendChunk(Peer* peer, SyncMessage message, uint64_t bytes);
  bool RefuseIfTooSmall(Peer* peer, absl::Span<const KeyedVersion> entries = {});
  void Heartbeat(Peer* peer);
  void AwaitFence(Peer* peer);
  bool HasRoom(const Peer& peer) const;
  bool HasCollected() const { return !own_writes_.empty() || !own_requests_.empty(); }
  void CountCollected(uint64_t bytes);
  bool IsPushDue(bool is_awaited) const;
  void CompletePush();
  void TrimBacklog();
  bool IsBacklogOverfull() const;
  uint64_t ConfirmedByFollower() const;
  bool MaySendChunk(const Peer& peer) const;

  void Resume(Peer* peer);
  VersionVector StartFor(const Peer& peer) const;
  void BeginCatchUp(Peer* peer, VersionVector start);
  template <typename Scan>
  void ReadInBackground(ReadAhead<Scan>* scan, uint64_t bytes_max);
  void QueueRequests(Peer* peer);
  bool SendRequests(Peer* peer);
  void ContinueCatchUp(Peer* peer);
  std::unique_ptr<CatchUp> ScanFrom(VersionVector from, bool sends_partial) const;
  void FinishRound(OutgoingLink* link, const VersionVector& to) const;
  void GiveUpReading(Peer* peer, const absl::Status& why);
  void ConsiderRelay(Peer* peer, bool is_receiving);

  bool AreEarlyTombstonesDue(const Peer& peer) const;
  void SendEarlyTombstones(Peer* peer);

  bool IsLargeFirstCopy(const Peer& peer) const;
  bool NeedsFull(const Peer& peer) const;
  void ContinueFull(Peer* peer);

  bool IsComparable(const Peer& peer, bool is_receiving) const;
  void ConsiderRepair(Peer* peer, bool is_receiving);
  void CompareBuckets(Peer* peer, const SyncAnswer& answer);
  void ContinueRepair(Peer* peer);

  const ReplicatorOptions& options_;
  DataSet* const data_;
  LocalNode* const node_;
  Membership* const members_;
  Group* const group_;
  std::vector<KeyedVersion> own_writes_;     // Collected for the next push, in this group and earlier ones.
  uint64_t own_bytes_ = 0;                   // The approximate size of own_writes_ and of the outcomes.
  std::vector<RequestRecord> own_requests_;  // For the same push.
  uint64_t added_bytes_ = 0;
  uint64_t last_added_ = 0;     // The counter of the latest write of this process and incarnation.
  std::deque<Push> backlog_;    // Pushes that some peer may still need, the oldest first.
  uint64_t backlog_bytes_ = 0;  // The sum over backlog_.
  uint64_t backlog_start_ = 0;  // The backlog and own_writes_ contain all writes above this counter.
  uint64_t last_push_ms_ = 0;
  size_t last_push_writes_ = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_SENDER_H_
