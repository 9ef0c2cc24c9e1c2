// Tracks the members of a cluster or pair: their addresses, which process is each member, and which writes
// each member has.
//
// Members come from two sources: --peers, which lists addresses (*seeds*), and membership records, which name
// nodes and replicate like all other data. A *peer* is a member other than this node. A peer is *identified*
// once its node id is known.
//
// Garbage collection normally waits for all members. A node that runs short of disk space *gives up* an
// absent member, which means that it stops waiting for that member; see ReviewAbsences. The member keeps its
// membership, but may need a full Sync when it returns.
//
// A node of a pair has at most one identified peer, whatever --peers and the records say.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_MEMBERSHIP_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_MEMBERSHIP_H_

#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/types/span.h"
#include "services/kv/core/replication/data_set.h"
#include "services/kv/core/replication/group.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/replication/peer.h"
#include "services/kv/core/replication/replicator_options.h"
#include "services/kv/core/store/proposal.h"
#include "services/kv/core/store/record.h"

namespace lamppost::kv {

// A membership record and the node that it describes.
struct NamedRecord {
  std::string node_id;
  MemberRecord record;
};
// Decodes a membership record. Returns nullopt if the key and version are not a valid one.
std::optional<NamedRecord> ReadMemberRecord(const std::string& key, const Version& version);
// Merges two concurrent membership records of one node. A removal bars the node's old data directories from
// the cluster, and the winning record must bar at least those that the losing record barred. Returns the
// corrected record, or nullopt if the winner is already correct.
std::optional<std::string> CorrectedMemberRecord(absl::string_view winner, absl::string_view loser);
// Whether the record bars a data directory from the cluster, because the directory is older than the node's
// removal. `birth`: the incarnation in which the directory was created, or 0 if it is empty.
bool IsBarred(const MemberRecord& record, uint64_t birth);

// Returns a message for operators about a node with too little memory. `who`: "this node" or "the peer".
// `needed_bytes`: see SyncMessage::needed_memory_bytes.
std::string DescribeMemoryProblem(absl::string_view who, uint64_t needed_bytes);

// Whether a member may be removed only if it does not respond (kIfAway), or in any case (kForced).
enum class Removal { kIfAway, kForced };

// How far a node may remove expired values and tombstones without its peers. docs/internals/protocol.md has
// the rules for absent members.
enum class Authority {
  // The node may be partitioned from a peer that serves in its place, so it always waits for its peers.
  kNone,
  kShared,  // The node's peers may be serving, too. It stops waiting for absent peers if it lacks disk space.
  // No peer can acknowledge a write. As kShared, but the node also removes expired values immediately.
  kSole,
};

// A member that delays the collection of tombstones.
struct StabilityBlocker {
  std::string node_id;  // Empty until the member has identified itself.
  std::string address;  // Empty: this node.
  std::string detail;   // "has A.1 up to 15 only", for operators.
};

class Membership {
 public:
  // All arguments must outlive this object.
  Membership(const ReplicatorOptions& options, const LocalState* own, const DataSet* data, Group* group);

  // Loads the peers' node ids and memory limits, as they were known before the restart.
  absl::Status Load(const Store& store);

  // The list only grows, so a peer keeps its index as long as the process runs. Retired peers stay in the
  // list, but are not members.
  const std::vector<Peer>& peers() const { return peers_; }
  // For Sender, which drives the link of each peer. REQUIRES: index < peers().size().
  Peer* mutable_peer(PeerIndex index);
  absl::Span<Peer> mutable_peers() { return absl::MakeSpan(peers_); }
  size_t count() const;  // Including this node.
  size_t rank() const;   // The number of members with a lower node id.
  // Whether this node or a peer, even a retired one, has the node id.
  bool IsKnown(const std::string& node_id) const;
  // Whether the store shows any trace of another node.
  bool HasEverHadPeer() const;
  // Whether the peer is connected, and has recently answered or confirmed a frame.
  bool IsAnswering(const Peer& peer) const;
  // Whether this node has the lowest id of all responding members. That member does the tasks that only one
  // node should do, such as trimming the ledger.
  bool IsFirstResponding() const;

  // Returns the smallest --memory-bytes-max of this node and of all members that have ever reported their
  // limit.
  std::optional<uint64_t> SmallestMemoryBytes() const;
  // Notes whether the sender holds back a write because this node has too little memory: updates
  // Peer::memory_problem, and logs a new problem. REQUIRES: CheckSender has accepted the message.
  void NoteNeededMemory(const SyncMessage& message);

  // Checks that the sender of a message is a member of this cluster, and not an outdated incarnation or a
  // copy of one.
  Refusal CheckSender(const SyncMessage& message) const;
  // Records that a member has sent a message or heartbeat that this release cannot read. This node then
  // refuses all messages of that process for a while, so that the sender also learns of the incompatibility.
  void NoteUnreadable(const ProcessId& sender, const Dialect& dialect);
  // Logs each rejected process once, if the rejection persists. Call it for accepted messages, too, because
  // an accepted message ends the rejection.
  void LogRejectedProcess(const SyncMessage& message, Refusal refusal);
  // Drops the entry of --peers that names this node itself, after a member has reached this node at that
  // address. The node cannot always find that out by connecting to itself, because its host name often
  // resolves locally to an address on which it does not listen.
  void DropOwnEntry(const std::string& address);

  // Updates what is known about a peer from its answer. Returns false if the answer must be ignored, for
  // example because a different node answers at that address; the peer is then refused.
  bool AcceptAnswer(PeerIndex index, const SyncAnswer& answer);
  // Rejects the peer until a later answer is acceptable. REQUIRES: its link is up.
  void Refuse(Peer* peer, std::string why);

  // What the peers' answers reveal about the incarnation that this node's store last used.
  struct IncarnationEvidence {
    bool is_complete = true;     // Every peer has given its final answer.
    bool is_superseded = false;  // This node may be missing writes of that incarnation.
    bool is_duplicate = false;   // Another process has the same node id.
  };
  IncarnationEvidence EvidenceAbout(const Origin& stored) const;
  // Whether the peer's report shows that this node needs an initial sync. That is the case if the peer has
  // writes that this node made on a disk that has since been lost, or if the peer has data in its first
  // answer while this node has none.
  bool ShowsMissingData(const Peer& peer, bool is_first_answer) const;
  // Whether the initial sync is complete: this node has received data of every node that appears in the
  // version vector of a peer.
  bool HasDataOfAllNodes() const;
  // Whether a member can still complete a Sync of which this node has merged only a part.
  bool CanCompletePartiallySynced() const;
  // Whether this node is outside the cluster: some peer denies that this node is a member, and none of the
  // peers that know the denying peer accepts this node. Acceptance by any other peer does not count, because
  // two new nodes that list each other accept each other without being members.
  bool IsOutsider() const;
  // Whether the node has peers, and every peer accepts it and has answered with this cluster id.
  bool AllShare(const ClusterId& id) const;
  // Whether this store has been put on a host of another cluster. That is assumed if a node with a different
  // cluster id or mode has answered at an address of --peers, possibly before a restart, and this store has
  // never met a member at any of those addresses. A store that has met a member treats a foreign node like an
  // absent member, so the store keeps serving if another cluster reuses a member's address.
  bool IsInForeignCluster() const;
  // Whether this store must keep its provisional cluster id, although the answer has a final one. Suppose
  // that a node has run on its own, and that its disk now replaces the disk of a member with the same node
  // id. The writes on that disk do not belong to this cluster, and must not reach the other members.
  bool IsOutsiderTo(const SyncAnswer& answer) const;
  // Returns the wall clock in microseconds since 1970, limited to one minute ahead of the latest wall clock
  // of any peer. So one wrong wall clock cannot push the hybrid counters of a cluster years ahead.
  uint64_t PlausibleUnixUs() const;
  // Returns the newest incarnation of the node that any member has reported; 0: none.
  uint64_t NewestIncarnation(const std::string& node_id) const;

  // Membership records, by node id.
  struct RecordedMember {
    MemberRecord record;
    Timestamp timestamp;  // The timestamp of the record's version.
  };
  const std::map<std::string, RecordedMember>& records() const { return records_; }
  const MemberRecord* RecordOf(const std::string& node_id) const;  // Null if there is none.
  bool IsRemoved(const std::string& node_id) const;
  // Adds or retires the peer that a new or changed record describes.
  void Apply(const NamedRecord& named, const Timestamp& timestamp);
  // In a pair, retires all identified peers except one. Call it after a series of Apply calls.
  void KeepOnePeerOfPair();

  // Returns the proposal that adds a member. The caller should propose it in the same group or soon after.
  // Fails with ALREADY_EXISTS (MEMBER_EXISTS) if the node is already a member or another member has the
  // address, and with the errors of CheckRoomFor.
  absl::StatusOr<Proposal> PlanAddition(const std::string& node_id, const std::string& address) const;
  // FAILED_PRECONDITION (SHAPE_MISMATCH) if a node at this address would be the third of a pair.
  absl::Status CheckRoomFor(const std::string& address) const;
  // Returns the proposal that removes a member. It has no operations if the node is already removed. Fails
  // with NOT_FOUND (MEMBER_UNKNOWN), INVALID_ARGUMENT (MEMBER_IS_SELF) or FAILED_PRECONDITION
  // (MEMBER_IS_LIVE).
  absl::StatusOr<Proposal> PlanRemoval(const std::string& node_id, Removal removal) const;
  // Adds a membership record to the proposal for each identified peer that has none yet.
  void AddMissingRecords(Proposal* proposal) const;
  // If the record is a removal, and this node knows a newer incarnation of the removed node than the record
  // bars, returns a record that bars that incarnation, too. The member that wrote the removal may not have
  // known that incarnation, but the data of that incarnation must not return either.
  std::optional<MemberRecord> ExtendRemoval(NamedRecord named) const;

  // Returns how many members have the write on stable storage. This node counts if the write will be durable
  // here by the time the current group's output is sent.
  size_t CountHolders(const Timestamp& version) const;
  // Whether another member may have all writes up to this node's GC watermark that this node is missing, and
  // so could complete an interrupted full Sync.
  bool OthersMayKnowMore() const;
  // Returns the *stable counter*: all writes up to it are on stable storage on every member. 0 until every
  // member has answered.
  uint64_t Stable() const;
  // Like Stable, but ignores the absent members for which this node has stopped waiting.
  uint64_t StableAmongAwaited() const;
  // Decides for each absent peer whether garbage collection still waits for it. `lacks_room`: the node is
  // short of disk space, or has too many tombstones. Returns whether the node has started to wait for some
  // peer again. Call it in each group, before garbage collection.
  bool ReviewAbsences(Authority authority, bool lacks_room);
  bool HasGivenUpAny() const;
  // Whether a counter value may fold one incarnation's part, which ends with the write `last`, into its total
  // (increments.h). Folding requires that the incarnation can write no more, that all members have the write,
  // and that no member has writes of other past incarnations that this node is missing.
  bool MayFold(const Timestamp& last) const;
  // Returns the members that keep StableAmongAwaited() below the latest known write, with the reason.
  std::vector<StabilityBlocker> StabilityBlockers() const;

 private:
  // The durable state of one member: this node or a peer.
  struct Progress {
    std::string node_id;
    std::string address;  // Empty: this node.
    bool answered = true;
    const VersionVector* durable;
    bool is_given_up = false;
  };

  void Save();
  absl::Status LoadMemory(const Store& store);
  absl::Status LoadSeeds(const Store& store);
  void RememberMemory(const Peer& peer);
  const Peer* FindMember(const std::string& node_id) const;
  bool IsRefused(const std::string& node_id, uint64_t birth) const;
  bool CheckIdentity(Peer* peer, const SyncAnswer& answer);
  bool RefusesProcess(const Peer& peer, uint64_t boot_id) const;
  void NoteIncompatible(Peer* peer, uint64_t boot_id, const Dialect& dialect);
  void NoteForeignSeed(const Peer& peer);
  const Peer* SettledPeerOfPair() const;
  void MeasureClockOffset(Peer* peer, uint64_t round_trip_ms);
  bool ResolveDuplicate(Peer* peer, const SyncAnswer& answer);
  void EnsurePeer(const std::string& node_id, const std::string& address);
  void Retire(Peer* peer, std::string why);
  bool HasUnknownNode(const VersionVector& known) const;
  std::vector<Progress> ProgressOfAll() const;
  std::vector<Progress> ProgressOfAwaited() const;
  uint64_t StableAmong(const std::vector<Progress>& members) const;
  template <typename Visit>
  void VisitUnfinished(const std::vector<Progress>& members, Visit visit) const;

  const ReplicatorOptions& options_;
  const LocalState& own_;
  const DataSet* const data_;
  Group* const group_;
  std::vector<Peer> peers_;
  // The node restarted during its initial sync, and so has forgotten what its peers had reported.
  bool was_filling_ = false;
  uint64_t reviewed_ms_ = 0;  // The latest ReviewAbsences.
  bool has_moved_ = false;    // The store has writes from a time when --peers was different.
  // An address of --peers at which only another cluster has answered. Usually empty.
  std::string foreign_seed_;
  // Each peer's --memory-bytes-max, by node id. Also stored on disk.
  std::map<std::string, uint64_t> memory_bytes_;
  std::map<std::string, RecordedMember> records_;  // By node id.
  // Since when each process is rejected. Unset once that has been logged.
  std::map<ProcessId, std::optional<uint64_t>> rejected_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_MEMBERSHIP_H_
