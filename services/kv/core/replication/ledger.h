// The conflict ledger: records writes that lost to concurrent ones, and keeps the records within their
// bounds.
//
// The records are in the store (conflict.h) and replicate like any other data. This class only has an index
// of them, so it must be informed about every change.
//
// The oldest records are dropped first, by the counter of the record and not of the loser. So a recently
// found conflict is kept, even if it concerns an old write.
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

// Whether a peer may send this record: it must be valid and presentable to clients, and concern writes that
// precede it. `known`: this node's version vector.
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

  // Queues an entry for a string, a deletion or an element that lost to a concurrent version. Nothing is lost
  // if the loser has expired, or has the winner's value and no increments. If more writes lose in one group
  // than the ledger can hold, the first ones are dropped, as they would be a moment later. Returns whether
  // the two versions count as a conflict.
  bool AddLoss(const std::string& stored_key, const Version& winner, const Version& loser);
  // Each undo has its own room, and so has its continuation after a restart; see LedgerLimits.
  void BeginUndo() { undo_entries_ = undo_bytes_ = 0; }
  bool HasRoomForUndone() const {
    return undo_entries_ < limits().undo_entries_max && undo_bytes_ < limits().undo_bytes_max;
  }
  // As AddLoss, for a write that was undone. restored: the key's version now, or null.
  // REQUIRES: HasRoomForUndone().
  void AddUndone(const std::string& stored_key, const Version* restored, const Version& undone);
  // For a header that lost. Call it before any further write, so that each version that knows of the merge
  // also depends on this record.
  void RecordEndedWrites(const EndedWrites& ended, Write write);
  // The Table::ElementObserver. Remembers the element until RecordLosses if it may have lost writes.
  void OnElementEnding(const std::string& stored_key, const Version& version, const Version* successor);
  // Writes the queued entries that have not been recorded in the meantime. Call it in the group that drops
  // the losers, even if client writes are rejected, because the losers may exist nowhere else. REQUIRES: the
  // index is up to date.
  void RecordLosses(Write write);
  // Deletes the oldest records if the ledger exceeds its bounds, and counts them. The first responding member
  // does so at once, so that the nodes do not all delete the same ones. The others wait a few seconds.
  void EnforceBounds(bool is_first_responding, Write write);

  // Calls `visit` with the stored keys of the open entries of a client's key, or of all keys with a prefix,
  // until it returns false. The entries of a key are adjacent: first those of the whole key, then those of
  // each element, each by the timestamps of their losers. Entries of other keys may be among them.
  void VisitOpen(absl::string_view key, bool is_prefix,
                 absl::FunctionRef<bool(const std::string& stored_key)> visit) const;
  // Returns the write that stores the entry.
  Operation EntryOf(const Conflict& conflict) const;

  const LedgerLimits& limits() const { return options_.ledger; }
  size_t size() const { return records_.size() - ended_writes_.size(); }  // Entries.
  size_t open() const { return open_.size(); }                            // Unresolved entries.
  uint64_t bytes() const { return bytes_; }
  uint64_t dropped() const;  // By all nodes.
  // The number of concurrent versions that have met here since the start.
  uint64_t conflicts() const { return conflicts_; }

 private:
  // An entry, or EndedWrites.
  struct Record {
    uint64_t counter = 0;  // Of its version.
    uint64_t bytes = 0;
    std::string place;  // Stands for the client's key and the element, in a bounded size.
  };
  // The place and the stored key of some records. Both point into records_.
  using Places = absl::btree_set<std::pair<absl::string_view, absl::string_view>>;
  // An element whose dead writes disappear in this group.
  struct EndingElement {
    std::string stored_key;
    Version version;
    std::optional<Version> successor;  // An increment that has dropped them.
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
  std::map<std::string, uint64_t> dropped_;  // By node id.
  uint64_t bytes_ = 0;                       // The sum over records_.
  std::optional<uint64_t> over_since_ms_;

  uint64_t conflicts_ = 0;
  uint64_t undo_entries_ = 0;  // These two belong to the latest undo.
  uint64_t undo_bytes_ = 0;
  std::vector<EndingElement> ending_;  // The rest belongs to this group.
  std::deque<Conflict> losses_;
  size_t losses_bytes_ = 0;
  std::set<std::string> losses_keys_;  // Of their entries.
  uint64_t dropped_losses_ = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_LEDGER_H_
