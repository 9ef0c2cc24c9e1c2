// Handles everything that arrives from peers: checks, merges and answers their Syncs, and acts on what their
// answers reveal about this node. It is one of the flows of parts.h. The host reports the events of its links
// here, within a group.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_EXCHANGE_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_EXCHANGE_H_

#include <string>
#include <utility>

#include "services/kv/core/replication/reconciler.h"

namespace lamppost::kv {

class Exchange {
 public:
  Exchange(Parts* parts, Reconciler* reconciler) : parts_(*parts), reconciler_(*reconciler) {}

  // Like LamportClock::Follow with the counter of a SyncMessage or a SyncAnswer, but also records a trace
  // event.
  template <typename Message>
  void Follow(const Message& message) {
    node_.Follow(message);
  }

  // Events of the link to a peer. The host must discard an answer that arrives after LinkDown, because the
  // answer may be meant for a previous process. REQUIRES: the index names a peer.
  void LinkUp(PeerIndex peer) { sender_.LinkUp(peer); }
  void LinkDown(PeerIndex peer, std::string why) { sender_.LinkDown(peer, std::move(why)); }
  void ReceiveAnswer(PeerIndex index, const SyncAnswer& answer);
  // Reports that the peer has confirmed this frame (piece) of a large message. The frames of each message are
  // numbered from 1. The host need not report every frame.
  void ReceiveReceipt(PeerIndex peer, uint64_t frame) {
    members_.mutable_peer(peer)->RecordReceipt(frame, group_.now_ms);
  }

  // Events of a link from a peer. A complete message changes keys, so the host passes it to RawNode::Receive
  // instead.
  //
  // NoteFrame reports that a frame of a member's large message has arrived. Frames are numbered as for
  // ReceiveReceipt.
  void NoteFrame(uint64_t frame) { receiver_.NoteFrame(frame); }
  void InboundDown(LinkId link) { receiver_.LinkDown(link, group_.now_ms); }

 private:
  friend class Replicator;  // Only Replicator may call Receive and CompleteAnswers.
  void Receive(LinkId link, const SyncMessage& message);
  void CompleteAnswers();

  Refusal CheckMergeable(LinkId link, const SyncMessage& message);
  Refusal Merge(LinkId link, const SyncMessage& message);
  void AdoptRequests(LinkId link, const SyncMessage& message);
  bool MustSendFullSyncFirst(const SyncMessage& message) const;
  bool MayPrune(const SyncMessage& message) const;
  Refusal FinishPruning(LinkId link, const SyncMessage& message);
  void EndFillingIfComplete();
  void ConsiderRefusal(const Peer& peer, const SyncAnswer& answer);
  void OnReportedRemoved(uint64_t newest);

  Parts& parts_;
  const ReplicatorOptions& options_ = parts_.options;
  Group& group_ = parts_.group;
  LocalNode& node_ = parts_.node;
  DataSet& data_ = parts_.data;
  Writer& writer_ = parts_.writer;
  Merger& merger_ = parts_.merger;
  Membership& members_ = parts_.members;
  Sender& sender_ = parts_.sender;
  Receiver& receiver_ = parts_.receiver;
  Reconciler& reconciler_;
  uint64_t pruning_due_ms_ = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_EXCHANGE_H_
