// The conflict ledger: records writes that lost to concurrent ones, plans how to resolve conflicts, and keeps
// the ledger within its bounds.
//
// The entries are records in the store (conflict.h) and replicate like any other data. This class only has an
// index of them, so it must be informed about every change.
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

#include "absl/container/flat_hash_map.h"
#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "services/kv/core/replication/group.h"
#include "services/kv/core/replication/replica_options.h"
#include "services/kv/core/store/conflict.h"
#include "services/kv/core/store/proposal.h"
#include "services/kv/core/store/table.h"

namespace lamppost::kv {

// Whether a peer may send this record: it must be valid and presentable to clients, and concern writes that
// precede it. `known`: this node's version vector.
bool IsValidLedgerRecord(const KeyedVersion& entry, const VersionVector& known);

class Ledger {
 public:
  // Writes the operations as one event.
  using Write = absl::FunctionRef<absl::Status(std::vector<Operation>)>;

  // All arguments must outlive this object.
  Ledger(const ReplicaOptions& options, Table* table, Group* group)
      : options_(options), table_(table), group_(group) {}

  // Updates the index after a record of the ledger has been loaded or has changed. version: null if the
  // record is gone.
  void OnRecordChanged(const std::string& stored_key, const Version* version);

  // Queues an entry for a write that lost to a concurrent one. Nothing is lost if the values are equal or the
  // loser has expired. If more writes lose in one group than the ledger can hold, the first ones are dropped,
  // as they would be a moment later. Returns whether the two versions count as a conflict.
  //
  // | the stored key is                             | the entry has                         |
  // | that of a client                              | both values; of a collection its size |
  // | a field of a map                              | both values of the field              |
  // | an incremented member, or a stream's entry    | a collection with the size 1          |
  // | any other element                             | there is none                         |
  bool AddLoss(const std::string& stored_key, const Version& winner, const Version& loser);
  // The same for a write that was undone. restored: the key's version now, or null.
  void AddUndone(const std::string& stored_key, const Version* restored, const Version& undone);
  // Writes the queued entries that have not been recorded in the meantime. Call it in the group that drops
  // the losers, even if client writes are rejected, because the losers may exist nowhere else.
  void RecordLosses(Write write);
  // Deletes the oldest entries if the ledger exceeds its bounds, and counts them. The first responding member
  // does so at once, so that the nodes do not all delete the same entries. The others wait a few seconds.
  void EnforceBounds(bool is_first_responding, Write write);

  // A write that resolves conflicts.
  struct PlannedResolution {
    Proposal proposal;
    size_t conflicts = 0;
    bool has_more = false;  // More conflicts are open than one event can resolve.
  };
  // Plans the write for a request with a ResolutionRequest. Its causal context includes both versions of each
  // conflict, even if they have not arrived here. NOT_FOUND (CONFLICT_UNKNOWN): there is no such open entry.
  // UNAVAILABLE (SESSION_AHEAD): this node is behind the client's session, so the entry may still arrive.
  // FAILED_PRECONDITION (CONFLICT_AMBIGUOUS): a key or field has several losers, and the request does not
  // select one. FAILED_PRECONDITION (WRONG_TYPE): a request for one key keeps a loser that is a collection.
  absl::StatusOr<PlannedResolution> PlanResolution(const Proposal& request,
                                                   const VersionVector& version_vector) const;

  const LedgerLimits& limits() const { return options_.ledger; }
  size_t size() const { return entries_.size(); }
  size_t open() const { return open_; }  // Unresolved entries.
  uint64_t bytes() const { return bytes_; }
  uint64_t dropped() const;  // By all nodes.
  // The number of concurrent versions that have met here since the start.
  uint64_t conflicts() const { return conflicts_; }

 private:
  struct Entry {
    uint64_t counter = 0;  // Of the record.
    uint64_t bytes = 0;
    bool is_open = true;
    std::string key;  // The client's.
    std::optional<std::string> field;
  };

  bool IsOver() const { return entries_.size() > limits().entries_max || bytes_ > limits().bytes_max; }
  bool IsRecorded(const std::string& entry_key) const;
  bool Add(const std::string& stored_key, const Version& winner, const Version& loser, bool is_undone);
  bool AddElement(const ElementKey& element, const Version& winner, const Version& loser, bool is_undone);
  void Queue(Conflict conflict);
  // Returns the value of a conflict's key or field. REQUIRES: `present` is the key's version and has a value.
  absl::StatusOr<std::optional<Value>> PresentValue(const Conflict& conflict, const Version& present) const;
  absl::StatusOr<bool> MayRestoreLoser(const ResolutionRequest& request, const Conflict& conflict,
                                       const Version* present) const;
  Operation EntryOf(const Conflict& conflict) const;
  absl::StatusOr<const Version*> FindVisible(const std::string& key) const;
  absl::StatusOr<std::vector<std::string>> SelectOpen(const ResolutionRequest& request) const;
  size_t DropSurplus(Write write) const;
  absl::StatusOr<std::vector<Conflict>> FindOpen(const ResolutionRequest& request, bool* has_more) const;

  const ReplicaOptions& options_;
  Table* const table_;
  Group* const group_;
  absl::flat_hash_map<std::string, Entry> entries_;  // Only for lookups; the order is never used.
  // The counter and the key of each record in entries_, the oldest first.
  std::set<std::pair<uint64_t, std::string>> by_counter_;
  std::map<std::string, uint64_t> dropped_;  // By node id.
  uint64_t bytes_ = 0;                       // The sum over entries_.
  size_t open_ = 0;                          // The number of open ones in entries_.
  std::optional<uint64_t> over_since_ms_;

  uint64_t conflicts_ = 0;
  std::deque<Conflict> losses_;  // In this group.
  size_t losses_bytes_ = 0;
  std::set<std::string> losses_keys_;  // Of their entries.
  uint64_t dropped_losses_ = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_LEDGER_H_
