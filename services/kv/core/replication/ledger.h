// The conflict ledger: records the writes that lost to concurrent writes, and keeps the number and size of
// its records within their limits.
//
// The records are in the store (conflict.h), and replicate like any other data. This class holds only an
// index of the records, so it must be told about every change to a record. A record is either an *entry*,
// which describes one conflict, or an EndedWrites, which says that the merge of two collection headers has
// discarded elements. The entries for those elements are written later, when the elements are dropped.
//
// The oldest records are dropped first, by the counter of the record itself and not by the counter of the
// losing write. So a recently found conflict is kept, even if it concerns an old write.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_LEDGER_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_LEDGER_H_

#include <cstddef>
#include <cstdint>
#include <deque>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "absl/container/btree_set.h"
#include "absl/container/node_hash_map.h"
#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/replication/group.h"
#include "services/kv/core/replication/replicator_options.h"
#include "services/kv/core/store/conflict.h"
#include "services/kv/core/store/table.h"

namespace lamppost::kv {

// Whether a record from a peer is acceptable: it must be well-formed, be safe to show to clients, and concern
// only writes that precede it. `known`: this node's version vector.
bool IsValidLedgerRecord(const KeyedVersion& entry, const VersionVector& known);

class Ledger {
 public:
  // Writes the operations as one event.
  using Write = absl::FunctionRef<absl::Status(std::vector<Operation>)>;

  // The most memory that the index takes for one record.
  static constexpr size_t kIndexBytesForARecord = 512;

  // All arguments must outlive this object.
  Ledger(const ReplicatorOptions& options, Table* table, Group* group)
      : options_(options), table_(table), group_(group) {}

  // Updates the index after a record of the ledger has been loaded or has changed. version: null if the
  // record is gone.
  void OnRecordChanged(const std::string& stored_key, const Version* version);

  // Queues an entry for a string, a deletion or an element that lost to a concurrent version. No entry is
  // needed if the loser has expired, or if it has the winner's value and no increments. If more writes lose
  // in one group than the ledger can hold, the entries that were queued first are dropped, as EnforceBounds
  // would drop them a moment later. Returns whether the two versions count as a conflict.
  bool AddLoss(const std::string& stored_key, const Version& winner, const Version& loser);
  // Starts a new budget for the entries of a rollback (LedgerLimits::undo_entries_max). A rollback that
  // continues after a restart also gets a new budget.
  void BeginUndo() { undo_entries_ = undo_bytes_ = 0; }
  bool HasRoomForUndone() const {
    return undo_entries_ < limits().undo_entries_max && undo_bytes_ < limits().undo_bytes_max;
  }
  // Like AddLoss, for a write that was rolled back. `restored`: the key's version after the rollback, or
  // null. REQUIRES: HasRoomForUndone().
  void AddUndone(const std::string& stored_key, const Version* restored, const Version& undone);
  // Writes the record for a collection header that lost to a concurrent version. Call it before any further
  // write, so that the merged header, and every later version, has this record in its causal context.
  void RecordEndedWrites(const EndedWrites& ended, Write write);
  // The Table::ElementObserver, which is called before an element's version is dropped or replaced by
  // `successor`. If this change may discard writes that lost a conflict, remembers the element until
  // RecordLosses.
  void OnElementEnding(const std::string& stored_key, const Version& version, const Version* successor);
  // Writes the queued entries that have not been recorded in the meantime. Call it in the group that drops
  // the losers, even if client writes are rejected, because the losers may exist nowhere else. REQUIRES: the
  // index is up to date.
  void RecordLosses(Write write);
  // Deletes the oldest records if the ledger exceeds its limits, and counts the deleted records. The
  // responding member with the lowest id (`is_first_responding`) does so immediately. The other members wait
  // a few seconds, so that they do not all delete the same records.
  void EnforceBounds(bool is_first_responding, Write write);

  // Calls `visit` with the stored key of each unresolved entry for a client's key, or for all keys with a
  // prefix, until `visit` returns false. The entries of one key are adjacent: first those for the whole key,
  // then those for each element, each ordered by the timestamps of their losers. Entries of other keys may be
  // visited, too, so the caller must filter.
  void VisitOpen(absl::string_view key, bool is_prefix,
                 absl::FunctionRef<bool(const std::string& stored_key)> visit) const;
  // Returns the write that stores the entry.
  Operation EntryOf(const Conflict& conflict) const;

  const LedgerLimits& limits() const { return options_.ledger; }
  size_t size() const { return records_.size() - ended_writes_.size(); }  // Entries.
  size_t open() const { return open_.size(); }                            // Unresolved entries.
  uint64_t bytes() const { return bytes_; }
  uint64_t dropped() const;  // The number of entries that all nodes together have dropped.
  // The number of conflicts that this process has detected.
  uint64_t conflicts() const { return conflicts_; }

 private:
  // The index data of one record, which is an entry or an EndedWrites.
  struct Record {
    uint64_t counter = 0;  // The counter of the record's own version.
    uint64_t bytes = 0;
    std::string place;  // Identifies the client's key and the element in a bounded size; see PlaceOf.
  };
  // An index of records by (place, stored key). Both views point into records_.
  using Places = absl::btree_set<std::pair<absl::string_view, absl::string_view>>;
  // An element from which this group drops *dead* writes. A write is dead if the collection's header has
  // *cut it off*, as a Put or Delete of the whole key does to all earlier writes (value/cutoff.h).
  struct EndingElement {
    std::string stored_key;
    Version version;
    std::optional<Version> successor;  // The increment that dropped those writes, if it was not a sweep.
  };

  bool IsOver() const { return records_.size() > limits().entries_max || bytes_ > limits().bytes_max; }
  bool IsRecorded(const std::string& stored_key) const;
  bool Add(const std::string& stored_key, const Version& winner, const Version& loser, bool is_undone);
  bool AddElement(const std::string& stored_key, const Version& winner, const Version& loser, bool is_undone);
  // Returns the stored keys of the key's EndedWrites that are later than a write with this counter.
  std::vector<absl::string_view> EndedWritesAfter(absl::string_view key, uint64_t counter) const;
  std::optional<EndedWrites> FindEnd(const EndingElement& ending) const;
  void AddEnded(const EndingElement& ending);
  void Queue(Conflict conflict);
  size_t DropSurplus(Write write) const;

  const ReplicatorOptions& options_;
  Table* const table_;
  Group* const group_;
  absl::node_hash_map<std::string, Record> records_;  // Only for lookups; the order is never used.
  absl::btree_set<std::pair<uint64_t, absl::string_view>> by_counter_;  // All records, the oldest first.
  Places open_;
  Places ended_writes_;
  // The number of dropped entries, by the id of the node that dropped them.
  std::map<std::string, uint64_t> dropped_;
  uint64_t bytes_ = 0;  // The sum over records_.
  std::optional<uint64_t> over_since_ms_;

  uint64_t conflicts_ = 0;
  uint64_t undo_entries_ = 0;  // This and the next field count the entries of the latest rollback.
  uint64_t undo_bytes_ = 0;
  std::vector<EndingElement> ending_;  // This and all following fields belong to the current group.
  std::deque<Conflict> losses_;
  size_t losses_bytes_ = 0;
  std::set<std::string> losses_keys_;  // The stored keys of the entries in losses_.
  uint64_t dropped_losses_ = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_LEDGER_H_
