// The members of a cluster or pair: how they are reached, which process speaks for each one, and what they
// have.
//
// Members come from --peers, which contains addresses, and from membership records, which name nodes and
// replicate like all other data. A peer is a member other than this node.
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
// Returns nothing unless it is a valid membership record.
std::optional<NamedRecord> ReadMemberRecord(const std::string& key, const Version& version);
// Merges two records of a node if the winner was written without knowledge of the loser: adding a node again
// must bar at least the incarnations that its removal barred. Returns nothing if the winner is correct.
std::optional<std::string> CorrectedMemberRecord(absl::string_view winner, absl::string_view loser);
// Whether a data directory that was created in this incarnation (0: empty) is barred from the cluster.
bool IsBarred(const MemberRecord& record, uint64_t birth);

// For people. who: "this node" or "the peer". needed_bytes: as SyncMessage::needed_memory_bytes.
std::string DescribeMemoryProblem(absl::string_view who, uint64_t needed_bytes);

// Whether to remove a member that is responding.
enum class Removal { kIfAway, kForced };

// How far a node may clean up without its peers; docs/internals/protocol.md has the rules for absent members.
enum class Authority {
  kNone,    // It may be cut off from a peer that serves in its place, so it always waits.
  kShared,  // Its peers may serve, too. It gives up the absent ones if it lacks room.
  kSole,    // No peer can acknowledge a write. So it also removes expired values at once.
};

// A member that delays the collection of tombstones.
struct StabilityBlocker {
  std::string node_id;  // Empty until the member has identified itself.
  std::string address;  // Empty: this node.
  std::string detail;   // "has A.1 up to 15 only", for people.
};

class Membership {
 public:
  // All arguments must outlive this object.
  Membership(const ReplicatorOptions& options, const LocalState* own, const DataSet* data, Group* group);

  // Reads the node ids and the memory of the peers, as known before the restart.
  absl::Status Load(const Store& store);

  // Only grows; a peer keeps its index as long as the process runs. Retired peers are not members.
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
  // Whether this node has the lowest id of all responding members, and so does the work for all of them.
  bool IsFirstResponding() const;

  // Returns the smallest --memory-bytes-max of this node and of all members that have ever reported theirs.
  std::optional<uint64_t> SmallestMemoryBytes() const;
  // Updates Peer::memory_problem, and logs a new one. REQUIRES: CheckSender has accepted the message.
  void NoteNeededMemory(const SyncMessage& message);

  // Validates the sender of a message: whether it is a member, and in which incarnation.
  Refusal CheckSender(const SyncMessage& message) const;
  // Takes note of a request or heartbeat that this node cannot read, if the sender is a member. This node
  // then refuses all messages of that process for a while, so that the process learns of it, too.
  void NoteUnreadable(const ProcessId& sender, const Dialect& dialect);
  // Logs each rejected process once, if the rejection persists. Call it for accepted messages, too.
  void LogRejectedProcess(const SyncMessage& message, Refusal refusal);
  // Drops the entry of --peers that names this node, after a member has reached it at that address. It may be
  // unable to reach itself there, since a host name often resolves to an address that it does not listen on.
  void DropOwnEntry(const std::string& address);

  // Updates what is known about a peer. Returns false, and refuses the peer, if another node answers there.
  bool AcceptAnswer(PeerIndex index, const SyncAnswer& answer);
  // Rejects the peer until a later answer is acceptable. REQUIRES: its link is up.
  void Refuse(Peer* peer, std::string why);

  // What the peers' answers say about the node's stored incarnation.
  struct Claims {
    bool is_complete = true;     // Every peer has given its final answer.
    bool is_superseded = false;  // This node may lack writes of the incarnation.
    bool is_duplicate = false;   // Another process has the same node id.
  };
  Claims ClaimsAbout(const Origin& stored) const;
  // Whether the peer's report shows that this node has to be filled: the peer has writes of a disk that this
  // node has lost, or it has data in its first answer while this node has none.
  bool ShowsMissingData(const Peer& peer, bool is_first_answer) const;
  // Whether filling is over: this node has been sent the data of every node that a peer has reported.
  bool HasDataOfAllNodes() const;
  // Whether a member can still complete a Sync of which this node has merged only a part.
  bool CanCompletePartiallySynced() const;
  // Whether a peer denies that this node is a member, and no peer that knows that one accepts it. Two new
  // nodes that list each other accept each other, but that makes neither a member.
  bool IsOutsider() const;
  // Whether the node has peers, and each one accepts it and has answered with this cluster id.
  bool AllShare(const ClusterId& id) const;
  // Whether the store has been put among the hosts of another cluster: a node with a foreign id or another
  // shape has answered at an address of --peers, also before a restart, and this store has never met a member
  // at any of them. A store that has met one treats a foreign node like an absent member, so a reused address
  // does not stop it.
  bool IsInForeignCluster() const;
  // Whether this store must keep its provisional id, although the answer has a final one. Suppose that a node
  // has run alone, and that its disk now replaces that of a member with the same node id. Its writes are
  // foreign.
  bool IsOutsiderTo(const SyncAnswer& answer) const;
  // Returns the wall clock in microseconds since 1970, but at most a minute more than any peer's. So
  // one wrong wall clock cannot push the counters of a cluster years ahead.
  uint64_t PlausibleUnixUs() const;
  // Returns the newest incarnation of the node that any member has reported; 0: none.
  uint64_t NewestIncarnation(const std::string& node_id) const;

  // Membership records, by node id.
  struct RecordedMember {
    MemberRecord record;
    Timestamp timestamp;  // Of the record's version.
  };
  const std::map<std::string, RecordedMember>& records() const { return records_; }
  const MemberRecord* RecordOf(const std::string& node_id) const;
  bool IsRemoved(const std::string& node_id) const;  // Or null.
  // Adds or retires the peer that a new or changed record describes.
  void Apply(const NamedRecord& named, const Timestamp& timestamp);
  // In a pair, retires all identified peers but one. Call it after a series of Apply.
  void KeepOnePeerOfPair();

  // Plan a change, to be proposed in the same group or soon after. ALREADY_EXISTS (MEMBER_EXISTS): the node
  // is a member, or another member has the address. Errors of CheckRoomFor.
  absl::StatusOr<Proposal> PlanAddition(const std::string& node_id, const std::string& address) const;
  // FAILED_PRECONDITION (SHAPE_MISMATCH) if a node at this address would be the third of a pair.
  absl::Status CheckRoomFor(const std::string& address) const;
  // Without operations if the node is already removed. NOT_FOUND (MEMBER_UNKNOWN), INVALID_ARGUMENT
  // (MEMBER_IS_SELF), FAILED_PRECONDITION (MEMBER_IS_LIVE).
  absl::StatusOr<Proposal> PlanRemoval(const std::string& node_id, Removal removal) const;
  // Adds the records of all identified peers that have none.
  void AddMissingRecords(Proposal* proposal) const;
  // Extends a removal to the newest incarnation that this node knows. The member that wrote the removal may
  // not have known that incarnation, and its writes must not return either.
  std::optional<MemberRecord> ExtendRemoval(NamedRecord named) const;

  // Returns how many members have the write on stable storage, counting this node as of the next output.
  size_t CountHolders(const Timestamp& version) const;
  // Whether another member may cover this node's GC watermark.
  bool OthersMayKnowMore() const;
  // Returns the counter up to which all writes are on stable storage at every member. 0 until every member
  // has answered.
  uint64_t Stable() const;
  // The same without the members that are given up.
  uint64_t StableAmongAwaited() const;
  // Gives up absent peers, or waits for them again. Returns whether it waits for one again. Call it in each
  // group before the clean-up.
  bool ReviewAbsences(Authority authority, bool lacks_room);
  bool HasGivenUpAny() const;
  // Whether a counter may fold the part that ends with this write: its incarnation is finished, all members
  // have the write, and no member has writes of other past incarnations that this node lacks.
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
  // The node was filling before its restart, and has forgotten what its peers had reported.
  bool was_filling_ = false;
  uint64_t reviewed_ms_ = 0;  // The latest ReviewAbsences.
  bool has_moved_ = false;    // The store has writes from a time with other --peers.
  std::string
      foreign_seed_;  // An address of --peers at which only a foreign node has answered. Usually empty.
  std::map<std::string, uint64_t> memory_bytes_;           // By node id: the latest report, which is stored.
  std::map<std::string, RecordedMember> records_;          // By node id.
  std::map<ProcessId, std::optional<uint64_t>> rejected_;  // Since when; unset once that has been logged.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_MEMBERSHIP_H_
