// The data that this node holds: the versions of all keys, the version vector that describes them, the GC
// watermark, and the recent request ids.
//
// Client writes and messages from peers are merged here. Changes are staged until the end of the group:
// WriteTo puts them into its batch, and Committed discards them once the batch is in the store.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_DATA_SET_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_DATA_SET_H_

#include <cstddef>
#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "services/kv/core/replication/group.h"
#include "services/kv/core/replication/horizon.h"
#include "services/kv/core/replication/local_node.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/replication/replica_options.h"
#include "services/kv/core/store/proposal.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/request_table.h"
#include "services/kv/core/store/sweep_pace.h"
#include "services/kv/core/store/table.h"
#include "services/kv/core/store/tombstones.h"
#include "services/kv/core/store/undo_log.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/version.h"
#include "services/kv/core/value/version_vector.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

class DataSet {
 public:
  using Condition = absl::FunctionRef<bool()>;
  using NodePredicate = absl::FunctionRef<bool(const std::string& node_id)>;
  using OnLoss = absl::FunctionRef<void(const std::string& key, const Version& winner, const Version& loser)>;

  // All arguments must outlive this object.
  DataSet(const ReplicaOptions& options, const Store* store, LocalNode* node, Group* group);

  // Continues with the stored state. Load reads the rest from the store.
  void SetState(const DataState& state);
  absl::Status Load();
  // Restores the ages of the tombstones. Call it in the first group with a known time.
  void LoadTombstoneAges();

  // Applies a write as one event, and moves its keys and values into the result. The event gets a counter of
  // at least `least_counter`. is_node: whether a node may exist; the causal context ignores all others that
  // the client's session contains. may_fold: see Increments::Add. Nothing has changed after an error.
  // DATA_LOSS: a version is unreadable. Also the errors of CheckSession, CheckCondition, CheckIncrement and
  // Transaction::ChangeFields, and INVALID_ARGUMENT (BATCH_TOO_LARGE). REQUIRES: the incarnation is decided,
  // and the proposal has operations.
  struct Written {
    WriteResult result;
    std::vector<KeyedVersion> entries;  // Empty if no operation had an effect.
  };
  absl::StatusOr<Written> Write(Proposal proposal, RequestTag tag, uint64_t least_counter,
                                NodePredicate is_node, Increments::IsFinished may_fold);
  // Until this call, an undoable write joins the event of the previous one if it can. Call it before anything
  // else changes the version vector, and before the event leaves the node.
  void EndEvent() { open_event_.reset(); }
  // If the operation changes an expiry, puts the present expiry and value of its key into the result.
  // DATA_LOSS: the version is unreadable.
  absl::Status ReadForResult(const Operation& operation, WriteResult* result);
  const RequestTable& requests() const { return requests_; }
  // Raises the node's own entry above the latest known write, so that a node without writes does not delay
  // stability. This happens at most once after each write, so an idle cluster does not write to its disks.
  void AdvanceIdleVersionVector();

  // Merges the entries of a valid message, without raising the version vector. others_may_know_more: whether
  // another member may cover the GC watermark. on_loss: called for each version that loses to another one, if
  // the two are concurrent or belong to a system key. kBusy: the sender must repeat the message later.
  // kStorage: a version is unreadable. REQUIRES: TakeSiblings was called after the previous message.
  Refusal Merge(const SyncMessage& message, Condition others_may_know_more, OnLoss on_loss);
  // Two concurrent versions of a key, with amendments.
  struct Siblings {
    Version held;
    Version received;
  };
  // Returns the siblings of the last message by key. Merge has only kept the one with the higher timestamp,
  // and has not called on_loss. Write the result of MergeAmendments or MergeElements before any other write
  // or message.
  std::map<std::string, Siblings> TakeSiblings() { return std::exchange(siblings_, {}); }
  // Call it after the last message that leads to `to`.
  void RaiseVersionVector(const VersionVector& to);
  // See RecordEncoder::ExtendFloor.
  void ExtendFloor(const VersionVector& finished) { table_.ExtendFloor(finished); }
  // Makes a new incarnation of this or another node known.
  void AddIncarnation(const Origin& incarnation);

  // The writes of a primary; see Replica::Undo.
  void LogUndoableWrites(bool is_on) { logs_undoable_ = is_on; }
  uint64_t last_undoable_counter() const { return last_undoable_counter_; }
  uint64_t replaced_bytes() const { return replaced_bytes_; }  // All that were ever read for the undo log.
  bool HasUnconfirmed() const { return !undo_log_.empty(); }
  void Confirm(uint64_t counter) { undo_log_.Confirm(counter); }
  // Also reads the keys of the steps, so that Restore cannot fail in this group. DATA_LOSS: a record is
  // damaged.
  absl::StatusOr<std::map<std::string, UndoLog::Step>> PlanUndo(uint64_t kept_counter);
  // Puts an earlier version, or none, in the place of the present one. REQUIRES: PlanUndo has named the key.
  void Restore(const std::string& key, const std::optional<Version>& before);
  // Merges a received version into a restored key. Otherwise as Merge.
  void MergeAgain(const KeyedVersion& entry, OnLoss on_loss);

  // Removes tombstones for good that have been stable for long enough. `stable`: as for TombstoneCollector.
  void CollectTombstones(TombstoneCollector::Stable stable);
  // No version of this node expires earlier.
  uint64_t first_expiry_unix_ms() const { return table_.expiries().FirstExpiryUnixMs(options_.node_id); }
  // Returns the keys of some values that have expired within the horizon. expires_for: whether this node
  // removes the values of a writer. Call FindExpiredAgain unless the values are then removed.
  std::vector<std::string> FindExpired(absl::FunctionRef<Horizon()> get_horizon, NodePredicate expires_for);
  void FindExpiredAgain() { table_.expiries()->Restart(); }
  // Drops dead elements. Returns the keys of some collections that have been empty within the horizon.
  std::vector<std::string> SweepCollections(absl::FunctionRef<Horizon()> get_horizon,
                                            NodePredicate expires_for);
  // Call it at the start of each group, before these three searches.
  void BeginGroup() { pace_.BeginGroup(group_->now_ms); }
  // How long the next group may wait before it continues one of them.
  uint64_t NextTimeoutMs() const {
    const bool is_sweeping =
        tombstones_.IsSweeping() || table_.expiries().IsSweeping() || table_.collections().IsSweeping();
    return is_sweeping ? pace_.PauseMs() : UINT64_MAX;
  }

  void WriteTo(WriteBatch* batch);
  void Committed() { table_.Committed(); }
  // Everything that this version vector covers is on stable storage.
  void Flushed(const VersionVector& version_vector) { durable_.RaiseAll(version_vector); }

  // For reading, and for tracking system keys. Only this class changes versions.
  Table* table() { return &table_; }
  std::unique_ptr<StoreReader> Snapshot() const { return store_->Snapshot(); }
  const DataState& state() const { return state_; }
  const VersionVector& version_vector() const { return state_.version_vector; }
  // The part of the version vector that is on stable storage, now or when the output of this group leaves.
  const VersionVector& durable() const { return durable_; }
  const VersionVector& DurableAfterCommit() const;
  VersionVector LastWrites() const;  // See Replica.
  // A node in the middle of a full Sync may still hold the deleted keys between its version vector and its GC
  // watermark. The capped watermark excludes them.
  bool IsBehindGcWatermark() const { return !state_.gc_watermark.IsCoveredBy(state_.version_vector); }
  VersionVector CappedGcWatermark() const;
  // Partially synced versions: a number that rises with each one, whether there are any now, and the writes
  // of a node among them.
  uint64_t partially_synced_count() const { return partially_synced_count_; }
  bool HasPartiallySynced() const { return !state_.received.IsCoveredBy(state_.version_vector); }
  VersionVector PartiallySyncedOf(const std::string& node_id) const;
  // Whether a catch-up has brought the writes of any other node.
  bool HasCountersOfOthers() const;
  // Whether no other node has ever sent data, so that the store has no key that the cluster may have deleted.
  bool HasOnlyOwnWrites() const;
  void SetFilling(bool filling);

 private:
  // An operation that will have an effect.
  struct Step {
    Operation* operation;
    std::optional<VersionVector> known;    // Its causal context, where that exceeds the version vector.
    std::optional<Amendments> amendments;  // Unset: it writes a base, or the result of a merge.
    bool has_value = false;                // For an amendment: the key had a value before.
  };

  // The event of the latest write, which further ones may join.
  struct OpenEvent {
    Timestamp timestamp;
    CausalContext causal_context;
    uint64_t bytes = 0;  // The sum of ApproximateBytes over its versions.
  };

  bool MayJoinEvent(const Proposal& proposal, const std::vector<Step>& steps);
  absl::StatusOr<const Version*> FindVisible(const std::string& key);
  absl::Status ExpandMaps(std::vector<Operation>* operations, WriteResult* result);
  absl::StatusOr<MapEffect> ExpandMap(Operation operation, std::vector<Operation>* expanded);
  void Complete(Step* step, const std::string& key, Increments::IsFinished may_fold, Version* version);
  absl::StatusOr<std::optional<Step>> Prepare(Operation* operation, const VersionVector& session);
  absl::Status ReadReplaced(const std::vector<Step>& steps);
  absl::Status CheckAmendedBytes(const std::vector<Step>& steps);
  VersionVector RaisedBySession(const VersionVector& session, VersionVector version_vector,
                                NodePredicate is_node);
  bool HasRoomFor(const Origin& incarnation);
  bool MayRestoreDeletedKeys(const SyncMessage& message, Condition others_may_know_more) const;
  Refusal CannotMerge(const std::string& key, const absl::Status& why);
  void PrefetchUncovered(const SyncMessage& message);
  bool MayAmendCollectedKey(const KeyedVersion& entry);
  void ConsiderUnsentAmendment(const std::string& key, const SyncMessage& message);
  bool AddSibling(const KeyedVersion& entry, const Version* rival);
  std::optional<Version> RecordAt(const std::string& key);
  Refusal MergeEntry(const KeyedVersion& entry, const SyncMessage& message, const Arrival& arrival,
                     OnLoss on_loss);
  void NoteReceived(const Version& version);
  Refusal MergeFull(const SyncMessage& message, OnLoss on_loss);
  Refusal MergeRepair(const SyncMessage& message, OnLoss on_loss);
  absl::StatusOr<size_t> DropUnsent(const SyncMessage& message);
  absl::StatusOr<bool> ReplaceUnsent(const KeyedVersion& entry, const VersionVector& to);
  bool CollectTombstone(const TombstoneKey& tombstone);

  const ReplicaOptions& options_;
  const Store* const store_;
  LocalNode* const node_;
  Group* const group_;
  DataState state_;
  Table table_;
  RequestTable requests_;
  UndoLog undo_log_;
  std::optional<OpenEvent> open_event_;
  bool logs_undoable_ = false;
  uint64_t replaced_bytes_ = 0;
  uint64_t last_undoable_counter_ = 0;
  TombstoneCollector tombstones_;
  SweepPace pace_;
  VersionVector durable_;
  // The latest known write of each origin; for writes before this process, the stored version vector.
  VersionVector last_writes_;
  std::map<std::string, Siblings> siblings_;
  Timestamp last_received_;  // The latest argument of NoteReceived.
  uint64_t partially_synced_count_ = 0;
  std::set<Origin> session_origins_;  // Known only from sessions, and used in causal contexts.
  uint64_t idle_advance_due_ms_ = 0;
  uint64_t expiry_due_ms_ = 0;
  uint64_t collections_due_ms_ = 0;
  uint64_t stable_counter_ = 0;  // Of the latest horizon.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_DATA_SET_H_
