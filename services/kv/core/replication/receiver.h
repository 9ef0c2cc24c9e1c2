// The state of the links that peers have opened to this node: the receiving half of replication.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_RECEIVER_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_RECEIVER_H_

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "services/kv/core/replication/messages.h"
#include "services/kv/core/store/progress.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {

// A full Sync in progress. Keys below `reached` are as they were at the sender when its version vector was at
// least `to`.
struct IncomingFull {
  std::string node_id;
  uint64_t boot_id = 0;
  LinkId link = 0;
  bool is_linked = true;
  uint64_t sequence = 0;  // The sequence number of the latest chunk.
  VersionVector to;
  std::string reached;
  uint64_t held_until_ms = 0;  // Other senders have to wait until then.
  bool is_pruning = false;     // The values of some chunk were skipped.
};

// Checks that no counter exceeds the message's own and that all entries respect the store's limits. `known`:
// this node's version vector.
Refusal CheckContent(const SyncMessage& message, const VersionVector& known,
                     OnProgress on_progress = IgnoreProgress);
// Whether a node that covers a floor record of the message afterwards also covers that record's list; see
// session_floors.h. REQUIRES: the message has passed CheckContent.
bool CompletesFloors(const SyncMessage& message, const VersionVector& known);
// Whether the message brings a version of this origin that the version vector does not cover afterwards. The
// other versions of its event may be missing, because later writes have replaced them at the sender.
bool MaySplitEvent(const SyncMessage& message, const VersionVector& known, const Origin& origin);

class Receiver {
 public:
  // Decides whether to accept messages of a member's process on a link. Rejects an older link if the node has
  // since used a newer link that is up (kDuplicateNodeId) or belongs to the same process (kGap). Messages on
  // the older link are outdated: they may come from a previous process with another disk, and the sender
  // wrote them before it had the answers on the newer link. So of two processes with the same node id, only
  // the one with the newer link is accepted until that link is down.
  Refusal CheckLink(LinkId link, const std::string& node_id, uint64_t boot_id);
  // Call it after rejecting a process as a duplicate. Another process with the same node id may then use an
  // older link.
  void OnProcessRejected(const std::string& node_id, uint64_t boot_id);

  // Whether the message is a duplicate of a merged message.
  bool IsCopy(LinkId link, const SyncMessage& message) const;

  // Whether this node has everything that the message builds on, according to its version vector or to
  // earlier parts of a catch-up by the same process. Each message of a catch-up must follow the previous one.
  // Once `from` has reached `to`, nothing else would reveal a missing message, whose entries above `to` may
  // have replaced others below it.
  bool Reaches(LinkId link, const VersionVector& version_vector, const SyncMessage& message) const;

  // Records that the message was merged; it becomes durable with the group. During a full Sync, any message
  // but its next chunk makes it impossible to continue.
  void Merged(LinkId link, const SyncMessage& message, uint64_t now_ms);

  // Keeps the newest request ids of a message that has only those. REQUIRES: it has passed Reaches.
  void KeepRequests(LinkId link, const SyncMessage& message, size_t requests_max);
  // Returns the kept ids that belong to this last message of a catch-up. REQUIRES: it has passed Reaches.
  std::deque<RequestRecord> TakeRequests(LinkId link, const SyncMessage& message);

  // As Merged, for a chunk of a full Sync whose values were skipped.
  void Pruned(LinkId link, const SyncMessage& message, uint64_t now_ms);
  // Whether the message continues such a full Sync, which must not raise the version vector. REQUIRES: it has
  // passed Reaches.
  bool IsPruning(const SyncMessage& message) const {
    return message.full && !message.full->start.empty() && full_ && full_->is_pruning;
  }

  // Whether the sender has to wait because another member is sending this node a full Sync or a long
  // catch-up.
  //
  // During a full Sync, all others wait while its link is up and chunks arrive, and a moment longer. A long
  // catch-up contains most of what another catch-up would, so members that have sent less do not begin or
  // continue theirs while its messages arrive. They can still push new writes.
  bool IsBusyFor(const SyncMessage& message, uint64_t now_ms) const;

  void LinkDown(LinkId link, uint64_t now_ms);
  // The highest frame of a large message since the node last merged entries. A change shows progress.
  uint64_t furthest_frame() const { return furthest_frame_; }
  void NoteFrame(uint64_t frame) { furthest_frame_ = std::max(furthest_frame_, frame); }
  void ResetFurthestFrame() { furthest_frame_ = 0; }

  // Returns how far the sender's unfinished catch-up has come, for the answers to the sender.
  VersionVector ProgressOf(const std::string& node_id, uint64_t boot_id) const;
  // Returns the targets of all catch-ups in progress, except for this sender's.
  VersionVector IncomingExcept(const std::string& node_id) const;
  // Whether any catch-up is in progress.
  bool IsReceiving() const;
  bool IsReceivingFull() const { return full_ && full_->is_linked; }

  // Prepares an answer. One answer acknowledges all messages of a link in this group; rejections are sent
  // separately. partially_synced: writes of the sender that no version vector covers here. A sender that has
  // lost its disk must not continue an incarnation if other nodes still have unknown writes of it.
  void Answer(LinkId link, const SyncMessage& message, Refusal refusal,
              const VersionVector& partially_synced);
  // Returns the answers of this group. `buckets` is set where the sender wants them, but not filled in.
  std::vector<OutgoingAnswer> TakeAnswers();

 private:
  struct SenderState {
    uint64_t boot_id = 0;
    LinkId link = 0;
    bool under_way = false;      // A catch-up has begun on the link, and its last message has not arrived.
    uint64_t sequence = 0;       // The sequence number of the latest merged catch-up message on the link.
    VersionVector to = {};       // The target of the newest snapshot in the catch-up.
    VersionVector reached = {};  // All live versions of that snapshot up to here have been merged.
    uint64_t parts = 0;          // The number of merged messages of an incomplete catch-up.
    uint64_t merged_ms = 0;      // When the latest of them was merged.
  };
  struct KeptRequests {
    uint64_t sequence = 0;  // Of the latest message that has brought some.
    std::deque<RequestRecord> requests;
  };
  bool ReachesFull(LinkId link, const SyncMessage& message) const;
  void MergedFull(LinkId link, const SyncMessage& message, uint64_t now_ms);

  // The newest link that a node has used.
  struct Newest {
    LinkId link = 0;
    uint64_t boot_id = 0;
    bool is_up = true;
  };

  std::optional<IncomingFull> full_;
  std::map<std::string, SenderState> senders_;  // By node id.
  std::map<std::string, Newest> newest_;        // By node id.
  std::map<LinkId, KeptRequests> kept_requests_;
  uint64_t furthest_frame_ = 0;

  // Of the present group.
  std::vector<OutgoingAnswer> rejections_;
  std::map<LinkId, OutgoingAnswer> answers_;
  std::set<LinkId> wants_buckets_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_RECEIVER_H_
