// The data that this node holds: the versions of all keys, the version vector that describes them, the GC
// watermark, the undo log, and the recent request ids.
//
// Changes are staged until the end of the group: WriteTo puts them into its batch, and Committed discards
// them once the batch is in the store.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_DATA_SET_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_DATA_SET_H_

#include <cstdint>
#include <memory>
#include <string>

#include "absl/status/status.h"
#include "services/kv/core/replication/group.h"
#include "services/kv/core/replication/local_node.h"
#include "services/kv/core/replication/replicator_options.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/request_table.h"
#include "services/kv/core/store/table.h"
#include "services/kv/core/store/undo_log.h"
#include "services/kv/core/value/version_vector.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

class DataSet {
 public:
  // All arguments must outlive this object.
  DataSet(const ReplicatorOptions& options, const Store* store, LocalNode* node, Group* group);

  // Continues with the stored state. Load reads the rest from the store.
  void SetState(const DataState& state);
  absl::Status Load();

  // Only Writer, Merger and GarbageCollector change versions. They report their changes below.
  Table* table() { return &table_; }
  RequestTable* requests() { return &requests_; }
  UndoLog* undo_log() { return &undo_log_; }

  // The version vector covers a write of this node at once.
  void NoteWritten(const Timestamp& write);
  // It covers a write from a peer only after RaiseVersionVector.
  void NoteReceived(const Timestamp& write);
  // The same for a repair, which does not count for LastWrites.
  void NoteRepaired(const Timestamp& write);
  // Follows NoteWritten for an undoable write. is_logged: the undo log has it.
  void NoteUndoableWrite(const Timestamp& write, bool is_logged);
  // Both raise DataState::client_writes.
  void NoteClientWrite(const Timestamp& write);
  void RaiseClientWrites(const VersionVector& writes);
  // Call it while no client can get a reply to a logged write. These writes then no longer count for
  // DataState::client_writes, even if they become final later.
  void DiscountUnconfirmed();
  void CountPartiallySynced() { ++partially_synced_count_; }
  // Both raise the GC watermarks. REQUIRES: `all` covers `of_keys`.
  void NoteCollected(absl::string_view key, const Timestamp& tombstone);
  void RaiseGcWatermarks(const VersionVector& all, const VersionVector& of_keys);
  // Lowers both to the version vector; see CappedGcWatermark.
  void CapGcWatermarks();
  // Call it after the last message that leads to `to`.
  void RaiseVersionVector(const VersionVector& to);
  // Raises the node's own entry above the latest known write, so that a node without writes does not delay
  // stability. This happens at most once after each write, so an idle cluster does not write to its disks.
  void AdvanceIdleVersionVector();
  // Raises that entry by an event without versions, and returns its timestamp.
  Timestamp AddEmptyEvent();
  // Makes a new incarnation of this or another node known.
  void AddIncarnation(const Origin& incarnation);
  void SetFilling(bool filling);
  // Ends the filling, and treats the present data as complete.
  void AbandonCopy();

  // may_delay_clean_up: confirmed writes may stay in the stored undo log for a moment, to join the next
  // batch.
  void WriteTo(WriteBatch* batch, bool may_delay_clean_up = false);
  void Committed() { table_.Committed(); }
  // Everything that this version vector covers is on stable storage.
  void Fsynced(const VersionVector& version_vector) { durable_.RaiseAll(version_vector); }

  std::unique_ptr<StoreReader> Snapshot() const { return store_->Snapshot(); }
  const DataState& state() const { return state_; }
  const VersionVector& version_vector() const { return state_.version_vector; }
  const VersionVector& gc_watermark() const { return state_.gc_watermark; }
  // Whether a logged write is neither confirmed nor undone. Its value does not expire until then.
  bool HasUnconfirmed() const { return !undo_log_.empty(); }
  uint64_t FirstUnconfirmed() const { return undo_log_.FirstCounter(); }  // Or UINT64_MAX.
  bool IsUndoing() const { return undo_log_.IsUndoing(); }
  // The part of the version vector that is on stable storage, now or when the output of this group leaves.
  const VersionVector& durable() const { return durable_; }
  const VersionVector& DurableAfterCommit() const;
  // The writes that are as durable as the node's mode requires, so that it may confirm them to others.
  const VersionVector& confirmable() const {
    return options_.durability == Durability::kSync ? durable_ : state_.version_vector;
  }
  // The version vector with each entry lowered to the last write of its origin that this node has stored or
  // collected. It covers the same writes, without counters that only this node knows because nothing was
  // written there. A session with such counters could wait for ever once this node is gone.
  VersionVector LastWrites() const;
  // A node in the middle of a full Sync may still hold the deleted keys between its version vector and its GC
  // watermark. The capped watermark excludes them.
  bool IsBehindGcWatermark() const { return !state_.gc_watermark.IsCoveredBy(state_.version_vector); }
  VersionVector CappedGcWatermark() const;
  // Partially synced versions: a number that rises with each one, whether there are any now, the latest one
  // of each origin, and the same for one node.
  uint64_t partially_synced_count() const { return partially_synced_count_; }
  bool HasPartiallySynced() const { return !state_.received.IsCoveredBy(state_.version_vector); }
  VersionVector PartiallySynced() const;
  VersionVector PartiallySyncedOf(const std::string& node_id) const;
  // False while the node has versions of this origin from an unfinished catch-up.
  bool HasWholeEvents(const Origin& origin) const {
    return state_.received.At(origin) <= version_vector().At(origin);
  }
  // Whether a catch-up has brought the writes of any other node.
  bool HasCountersOfOthers() const;
  // Whether no other node has ever sent data, so that the store has no key that the cluster may have deleted.
  bool HasOnlyOwnWrites() const;

 private:
  const ReplicatorOptions& options_;
  const Store* const store_;
  LocalNode* const node_;
  Group* const group_;
  DataState state_;
  Table table_;
  RequestTable requests_;
  UndoLog undo_log_;
  VersionVector durable_;
  // The latest known write of each origin; for writes before this process, the stored version vector.
  VersionVector last_writes_;
  uint64_t partially_synced_count_ = 0;
  uint64_t idle_advance_due_ms_ = 0;
  uint64_t clean_up_due_ms_ = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_DATA_SET_H_
