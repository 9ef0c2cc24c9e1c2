// A replicator: the complete logic of a node, as a state machine. Its only I/O is on the store.
//
// RawNode drives it in groups:
//
//   replicator.Begin(now_ms, unix_us);                    // Advances time and catch-ups.
//   replicator.Propose(…); replicator.Receive(…); …          // Any number of inputs.
//   Output output = replicator.TakeOutput();
//   pipeline.Commit(&output);                          // After an error, the process has to restart.
//
// Every output depends on its batch, so CommitPipeline decides when it may leave the node. After a failed
// commit or fsync, the replicator must not be used again: the state of the disk is unknown, and only a new
// replicator, opened on it, can continue. The first group takes no inputs; it makes the first counters
// available.
//
// docs/internals/protocol.md describes the replication protocol.
//
// Not thread-safe, except for the clock. Times are milliseconds of a monotonic clock with any zero.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_REPLICATOR_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_REPLICATOR_H_

#include <algorithm>
#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "services/clock/clock.h"
#include "services/kv/core/replication/data_set.h"
#include "services/kv/core/replication/evictor.h"
#include "services/kv/core/replication/garbage_collector.h"
#include "services/kv/core/replication/group.h"
#include "services/kv/core/replication/held_replies.h"
#include "services/kv/core/replication/horizon.h"
#include "services/kv/core/replication/ledger.h"
#include "services/kv/core/replication/local_node.h"
#include "services/kv/core/replication/membership.h"
#include "services/kv/core/replication/merger.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/replication/peer.h"
#include "services/kv/core/replication/receiver.h"
#include "services/kv/core/replication/replicator_options.h"
#include "services/kv/core/replication/rescue.h"
#include "services/kv/core/replication/sender.h"
#include "services/kv/core/replication/writer.h"
#include "services/kv/core/store/proposal.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/session_floors.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

// Whose expired values and empty collections a node removes.
enum class ExpiryDuty {
  kOwn,   // In a cluster: those that it has written, and those whose writers cannot remove them.
  kAll,   // As the serving primary of a pair. The removals are undoable.
  kNone,  // In any other role at a pair, because a removal could race with a write at the primary.
};

class Replicator {
 public:
  // Reads the node's state from the store. The first batch initialises an empty store. FAILED_PRECONDITION:
  // the store belongs to another node or cluster (NODE_ID_MISMATCH, CLUSTER_MISMATCH), has an unknown
  // format (FORMAT_UNKNOWN), or another shape (SHAPE_MISMATCH). Only a store that never had a peer may become
  // a pair. DATA_LOSS: it is unreadable. The store must outlive the replicator.
  static absl::StatusOr<std::unique_ptr<Replicator>> Open(ReplicatorOptions options, const Store* store);

  // The clock of this node. It must have observed the counter of a client's request before Propose, and have
  // followed the counter of a peer's message before Receive or ReceiveAnswer. If the clock needs a
  // reservation, call ReserveClock.
  LamportClock* clock() { return node_.clock(); }
  // As LamportClock::Follow with the counter of a SyncMessage or a SyncAnswer, but a trace shows it.
  template <typename Message>
  void Follow(const Message& message) {
    node_.Follow(message);
  }

  // Returns how long the driver should wait before the first group. After a crash, a hybrid clock continues
  // up to a second ahead of the wall clock, and its writes would beat later ones until then.
  uint64_t StartDelayMs(uint64_t unix_us) const;
  // Starts a group. The store must hold everything committed so far. unix_us: the wall clock in microseconds
  // since 1970, which may jump.
  void Begin(uint64_t now_ms, uint64_t unix_us);

  // Applies a client's write. The reply is in the next output. If the write
  // asks for several copies (`replicas`), the reply comes when they have it or when its time is up
  // (DEADLINE_EXCEEDED, REPLICAS_PENDING; the write stays valid). UNAVAILABLE (OUTCOME_UNKNOWN): see
  // Proposal::may_have_run_elsewhere. A marked retry at a pair and a pipelined write store their request id
  // even without an effect, or else get the refusal that prevents it. REQUIRES: it has passed CheckProposal.
  void Propose(Proposal proposal);
  // Reads keys of this group's proposals together, which is faster.
  void Prefetch(absl::Span<const absl::string_view> keys) { data_.table()->Prefetch(keys); }
  // Ends all waits for other members. Their writes are answered with the copies known so far.
  void EndReplicaWaits() { held_replies_.EndWaits(); }

  // Events of the link to a peer. Discard an answer that arrives after LinkDown, because it may be meant for
  // a previous process. REQUIRES: peer < peers().size().
  void LinkUp(PeerIndex peer) { sender_.LinkUp(peer); }
  void LinkDown(PeerIndex peer, std::string why) { sender_.LinkDown(peer, std::move(why)); }
  void ReceiveAnswer(PeerIndex peer, const SyncAnswer& answer);
  // The peer has confirmed this frame of a large message. The frames of each message count from 1, and not
  // all of them need to be reported.
  void ReceiveReceipt(PeerIndex peer, uint64_t frame) {
    members_.mutable_peer(peer)->RecordReceipt(frame, group_.now_ms);
  }

  // Events of a link from a peer.
  void Receive(LinkId link, const SyncMessage& message);
  // A frame of a member's large message has arrived. Otherwise as ReceiveReceipt.
  void NoteFrame(uint64_t frame) { furthest_frame_ = std::max(furthest_frame_, frame); }
  void InboundDown(LinkId link) { receiver_.LinkDown(link, group_.now_ms); }

  // Merges versions from the store of a member that cannot send them, as a catch-up does. Returns false if it
  // only holds them until the last part, or until they fill the memory of a command. With the last part, the
  // node adopts the store's version vector, so the writes that were left out count as never made. That is
  // safe only if no member has them. FAILED_PRECONDITION: MEMBER_NOT_IN_SYNC if one may, MEMBER_UNKNOWN,
  // RESCUE_TOO_LATE (see DataState::client_writes). ABORTED (RESCUE_INTERRUPTED), INVALID_ARGUMENT
  // (MESSAGE_INVALID), DATA_LOSS, and the errors of a write. REQUIRES: the clock has observed the counters of
  // the version vector.
  absl::StatusOr<bool> Rescue(RescuePart part);

  // Makes counters well beyond `counter` available with this group, which becomes urgent.
  void ReserveClock(uint64_t counter) { node_.Reserve(counter); }
  // For an orderly shutdown: gives the unused part of the reservation back, so that the next start continues
  // without a gap. After this group is committed, no counter may be issued and no input accepted.
  void ReleaseClock();
  // Reports that everything in the store up to this version vector is on stable storage. Call it after each
  // fsync of the storage, with the version vector of the last commit before the fsync.
  void Fsynced(const VersionVector& version_vector) { data_.Fsynced(version_vector); }
  // While a status is set, proposals and messages are rejected with it, unless they are exempt.
  void RefuseWrites(std::optional<absl::Status> why, Exempt exempt = Exempt::kNothing) {
    node_.RefuseWrites(std::move(why), exempt);
  }

  // Sets the room on the disk. The replicator rejects large writes and messages that may need more.
  // spare_bytes: the part that the store does not need for itself. It limits the pace of undoable removals.
  void SetFreeDiskBytes(uint64_t bytes, uint64_t spare_bytes) { node_.SetFreeDiskBytes(bytes, spare_bytes); }
  // While the disk is short, the node gives up absent members, if it has the authority.
  void SetDiskShort(bool is_short) { is_disk_short_ = is_short; }

  // Call it after Begin. Evicts some keys if there is too much data, and if the node serves Redis clients.
  // The evictions are undoable.
  void LimitData(bool serves);

  // For Failover. The node exchanges writes only with peers that have the same fence, so it gets none of a
  // former primary. The fence 0, with which a replicator opens, matches all others. Set the stored fence
  // before the first group.
  void SetFence(uint64_t fence);
  // A replicator opens with Authority::kShared. A change takes effect with the next group.
  void SetAuthority(Authority authority) { authority_ = authority; }
  // A replicator opens with ExpiryDuty::kOwn. A change takes effect with the next group.
  void SetExpiryDuty(ExpiryDuty duty) { expiry_duty_ = duty; }
  // Whether the node removes expired values without waiting for all members.
  bool ExpiresEarly() const { return authority_ == Authority::kSole || members_.HasGivenUpAny(); }
  // While it is on, the replicator keeps the earlier versions of undoable writes, and sends these writes at
  // once.
  void LogUndoableWrites(bool is_on) { writer_.LogUndoableWrites(is_on); }
  // The counter of this process's latest write of any kind; 0: none.
  uint64_t last_written_counter() const { return writer_.last_written_counter(); }
  // Whether a logged write is neither confirmed nor undone. Its value does not expire until then.
  bool HasUnconfirmed() const { return data_.HasUnconfirmed(); }
  // The counter of the first such write, or UINT64_MAX.
  uint64_t FirstUnconfirmed() const { return data_.FirstUnconfirmed(); }
  // For a primary: see Sender for what its followers get. REQUIRES: peer < peers().size().
  void SetFollowerState(PeerIndex peer, FollowerState state) {
    members_.mutable_peer(peer)->set_follower_state(state);
  }
  // Whether a follower is so far behind that the writes of all clients should wait. Otherwise it would need a
  // catch-up, and could not stay in sync.
  bool IsCongested() const { return sender_.IsCongested(); }
  // For an in-sync replica: while an origin is set, the node refuses each message after which it might have
  // only a part of an event of that origin (Refusal::kBusy).
  void RequireWholeEvents(std::optional<Origin> origin) { whole_origin_ = std::move(origin); }
  const std::optional<Origin>& whole_origin() const { return whole_origin_; }
  // False while the node has versions of this origin from an unfinished catch-up.
  bool HasWholeEvents(const Origin& origin) const {
    return data_state().received.At(origin) <= version_vector().At(origin);
  }
  // Returns the latest of these versions for each incarnation of a node that has any.
  VersionVector PartiallySyncedOf(const std::string& node_id) const {
    return data_.PartiallySyncedOf(node_id);
  }
  // The same for all nodes.
  VersionVector UnfinishedParts() const { return data_.PartiallySynced(); }
  // Whether the node has stopped filling in the middle of a full Sync over older data, because no member can
  // complete it. Some keys are then as the sender had them, and the others as they were before.
  bool HasOrphanedFullSync() const { return data_.IsBehindGcWatermark() && !IsFilling(); }
  // Lets the node treat such data as complete, also after a restart. No effect without it.
  void AbandonOrphanedFullSync() {
    if (HasOrphanedFullSync()) data_.CapGcWatermarks();
  }
  // Stops filling, although a member may have the rest of the data. Implies KeepPartOfFirstCopy. REQUIRES:
  // the node is not undoing.
  void AbandonCopy();
  // From now on, a part of the node's first copy does not make it filling. Call it again after a restart.
  void KeepPartOfFirstCopy() { keeps_part_of_first_copy_ = true; }
  // While it is on, a provisional cluster id stays so, unless a member has a final one.
  void HoldClusterId(bool is_on) { holds_cluster_id_ = is_on; }
  // Makes the logged writes up to this counter final.
  void Confirm(uint64_t counter) { data_.undo_log()->Confirm(counter); }
  // Call it while no client can get a reply to a logged write. These writes then no longer count for
  // DataState::client_writes, even if they become final later.
  void DiscountUnconfirmed() { data_.DiscountUnconfirmed(); }
  // Takes back the logged writes above this counter as if they had never happened, except for keys that
  // another write of this node has changed since. The ledger keeps their first values (LedgerLimits). Forgets
  // their request ids. Confirms all other writes, and returns the number of keys. No effect after DATA_LOSS,
  // or during an undo. REQUIRES: the incarnation is decided. No peer should have these writes, or accept them
  // later; otherwise a repair brings them back.
  absl::StatusOr<size_t> Undo(uint64_t kept_counter);
  // A large undo continues in the next groups, also after a restart. The node may have half of a transaction
  // meanwhile. So it counts as filling, rejects all writes, and exchanges none with its peers.
  bool IsUndoing() const { return data_.IsUndoing(); }
  // The number of undos that this process has begun.
  uint64_t undos() const { return undos_; }

  // Adds trace events to the outputs. The node behaves the same and issues the same counters either way.
  void StartTrace() { node_.tracer()->Start(); }
  void StopTrace() { node_.tracer()->Stop(); }
  // The entries of Output::key_changes so far.
  KeyChanges* key_changes() { return data_.table()->key_changes(); }
  // Lets the simulator see the versions that a group writes or receives, even if it replaces them again.
  void ObserveMerges(Table::MergeObserver observer) { data_.table()->ObserveMerges(std::move(observer)); }
  // Lets it see each key whose writes an undo takes back, before the earlier version is merged again.
  using UndoObserver = std::function<void(const std::string& key, const std::optional<Version>& earlier)>;
  void ObserveUndos(UndoObserver observer) { undo_observer_ = std::move(observer); }
  // Sets a function that runs every few milliseconds while a group works. It must not use the data.
  void ObserveProgress(std::function<void()> observer) {
    data_.table()->ObserveProgress(std::move(observer));
  }

  // Ends the group.
  Output TakeOutput();
  // Commits an output's batch to the storage that was passed to Open, without an fsync. Until the next group
  // begins, version_vector() describes the committed data. After an error, use neither the replicator nor the
  // storage. The storage may consume the batch.
  absl::Status Commit(WriteBatch* batch, Storage* storage);
  // False if the group has met a damaged index, so that Commit will fail.
  bool CanCommit() { return data_.table()->collections()->status().ok(); }

  // Returns how long the next group may wait for inputs: 0 if there is work to continue, such as the next
  // chunk for a peer, and a few milliseconds while new writes are being collected.
  uint64_t NextTimeoutMs() const;

  // For status, tests and the driver. Call these between groups.
  const ReplicatorOptions& options() const { return options_; }
  bool IsIncarnationDecided() const { return node_.IsDecided(); }
  Origin me() const { return node_.me(); }
  const LocalState& local_state() const { return node_.state(); }
  const ClusterId& cluster_id() const { return node_.state().cluster_id; }
  const DataState& data_state() const { return data_.state(); }
  State state() const { return {node_.state(), data_.state()}; }  // A copy of both.
  const VersionVector& version_vector() const { return data_.version_vector(); }
  const VersionVector& durable_version_vector() const { return data_.durable(); }
  // The writes that are as durable as the node's mode requires, so that it may confirm them to others.
  const VersionVector& confirmable() const {
    return options_.durability == Durability::kSync ? data_.durable() : data_.version_vector();
  }
  // The version vector with each entry lowered to the last write of its origin that this node has stored or
  // collected. It covers the same writes, without counters that only this node knows because nothing was
  // written there. A session with such counters could wait for ever once this node is gone.
  VersionVector LastWrites() const { return data_.LastWrites(); }
  const Membership& members() const { return members_; }
  const std::vector<Peer>& peers() const { return members_.peers(); }
  size_t member_count() const { return members_.count(); }  // Including this node.
  const std::vector<HeldReplies::HeldReply>& held_replies() const { return held_replies_.replies(); }
  // Whether the data is known to be incomplete: the node is new, has lost data or is receiving a full Sync,
  // and some peer may still have more; or it is undoing writes. A restart does not end this.
  bool IsFilling() const;
  // Whether a damaged member may rely on this node's data, provided that it is intact. Errors as for
  // CheckReady; FAILED_PRECONDITION (CLUSTER_MISMATCH, MEMBER_UNKNOWN).
  absl::Status CheckCanFill(const Identity& member) const;
  // Unless the node is ready, it rejects writes that read their keys, and the driver must reject reads.
  Readiness readiness() const;
  // The error with which writes are rejected at present, if any. Deletions may be exempt.
  std::optional<absl::Status> WriteRefusal() const { return node_.WriteRefusal(member_count()); }
  // The approximate size of all versions that this process has written. A small amendment of a large value
  // writes all of it, and a group keeps its versions in memory. Includes the undo log.
  uint64_t written_bytes() const { return sender_.added_bytes() + writer_.replaced_bytes(); }
  // The highest argument of NoteFrame since the node last merged entries. A change shows progress.
  uint64_t furthest_frame() const { return furthest_frame_; }
  const Ledger& ledger() const { return ledger_; }
  const Evictor& evictor() const { return evictor_; }
  // The number of versions that this process has written to merge amendments.
  uint64_t merges() const { return merges_; }
  // Returns up to which counter the members together have, or will have, the writes of each incarnation. The
  // present incarnations can still write, so their counters are UINT64_MAX. Unset if a member has not
  // answered recently or lacks part of its data, because it may have further writes.
  std::optional<VersionVector> ClusterWriteBound() const;
  uint64_t Stable() const { return members_.Stable(); }
  bool Converged() const;
  // For the sessions in answers, and those of watches.
  const SessionFloors& floors() const { return floors_; }
  // No value that this node has to remove expires earlier.
  uint64_t FirstExpiryUnixMs() const;

 private:
  Replicator(ReplicatorOptions options, const Store* store);
  absl::Status Load();
  absl::Status LoadRecords();

  void DecideIncarnation();
  void StartNewIncarnation(const std::string& why);
  void CompareOwnWrites(uint64_t known_to_peer);
  void ConsiderRefusal(const Peer& peer, const SyncAnswer& answer);
  void OnReportedRemoved(uint64_t newest);
  void BecomeRemoved();

  std::optional<absl::Status> DeletionRefusal() const { return node_.DeletionRefusal(member_count()); }
  void Write(Proposal&& proposal);
  absl::StatusOr<WriteResult> WriteNow(Proposal&& proposal);
  std::optional<absl::StatusOr<WriteResult>> Replay(const RequestTag& tag, const Proposal& proposal);
  absl::StatusOr<WriteResult> Execute(Proposal&& proposal, RequestTag tag);
  absl::Status Transact(Proposal* proposal);
  absl::StatusOr<WriteResult> ResolveConflicts(const Proposal& request, RequestTag tag);
  // Writes even while client writes are rejected.
  absl::StatusOr<WriteResult> WriteUnchecked(Proposal&& proposal, RequestTag tag);
  uint64_t LeastCounter() const;
  Horizon AdvanceHorizon();
  bool ExpiresFor(const std::string& node_id) const;
  void ExpireDue();
  VersionVector Finished(const VersionVector& version_vector) const;
  void RaiseFloors();

  bool MayContinueUndo() const { return node_.IsDecided() && node_.CanStore(); }
  void ContinueUndo();
  void UndoKey(UndoLog::Step step);

  bool IsReceiving() const { return receiver_.IsReceiving(); }
  Refusal Admit(LinkId link, const SyncMessage& message);
  Refusal Merge(LinkId link, const SyncMessage& message);
  void AdoptRequests(LinkId link, const SyncMessage& message);
  absl::Status CheckRescue(const SyncMessage& message) const;
  absl::Status MergeRescued(SyncMessage message, RescuedWrites writes);
  absl::Status Rewrite(Proposal proposal);
  bool MustSendFullSyncFirst(const SyncMessage& message) const;
  bool MayPrune(const SyncMessage& message) const;
  Refusal FinishPruning(LinkId link, const SyncMessage& message);
  void OnLoss(const std::string& key, const Version& winner, const Version& loser);
  void MergeSiblings(size_t first_key_change);
  void CorrectKeyEvents(size_t first, const std::map<std::string, Merger::Siblings>& siblings);
  void EndFillingIfComplete();
  void CompleteAnswers();

  // System records: memberships, session floors and the conflict ledger.
  void ProcessChangedRecords();
  void ApplyRecord(const NamedRecord& named, const Timestamp& timestamp);
  void ConsiderRecord(const std::string& key, const Version& winner, const Version& loser);
  void CorrectRecords();
  void RecordPeers();
  absl::Status WriteRecord(std::vector<Operation> operations);
  void WriteRecords();

  const ReplicatorOptions options_;
  const Store* const store_;
  Group group_;
  // Each part uses only those above it.
  LocalNode node_;
  DataSet data_;
  GarbageCollector collector_;
  Writer writer_;
  Merger merger_;
  Membership members_;
  Sender sender_;
  Ledger ledger_;
  Evictor evictor_;
  Receiver receiver_;
  HeldReplies held_replies_;
  HorizonTracker horizon_;
  SessionFloors floors_;
  RescueBuffer rescue_;

  UndoObserver undo_observer_;
  bool is_first_group_ = true;
  std::optional<uint64_t> started_ms_;
  std::deque<Proposal> waiting_;  // Until the incarnation is decided.
  // Records that this group must correct, because a writer did not know an earlier one: their keys, and the
  // bytes with the missing information.
  std::vector<std::pair<std::string, std::string>> corrections_;
  std::optional<Origin> whole_origin_;  // See RequireWholeEvents.
  Authority authority_ = Authority::kShared;
  ExpiryDuty expiry_duty_ = ExpiryDuty::kOwn;
  bool is_disk_short_ = false;
  bool keeps_part_of_first_copy_ = false;
  bool holds_cluster_id_ = false;
  uint64_t pruning_due_ms_ = 0;
  uint64_t merges_ = 0;
  uint64_t undos_ = 0;
  uint64_t furthest_frame_ = 0;
  uint64_t floors_due_ms_ = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_REPLICATOR_H_
