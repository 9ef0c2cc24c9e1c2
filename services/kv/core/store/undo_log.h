// The earlier versions of the keys that a primary has written, until its replica has confirmed the writes.
//
// A former primary uses the log to take back writes that its peer has not received. Each commit adds its
// records, usually one, and removes the confirmed ones. The log is short, because clients wait for the
// confirmations. But the replaced values of a few short deletions can exceed the memory.
//
// So an *undo* goes key by key, over any number of commits. Meanwhile the log stays as it is, and each commit
// stores how many keys are done. After a crash, Load derives the same order of keys, and the undo continues.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_UNDO_LOG_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_UNDO_LOG_H_

#include <cstdint>
#include <deque>
#include <map>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/container/flat_hash_map.h"
#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/store/key_sequence.h"
#include "services/kv/core/store/key_set.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/value/version.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

// The node that has served in place of a former primary, the *writer*.
struct Successor {
  bool has_witness = false;         // It serves by the grant of a witness, and not of its timer.
  bool knows_writer = true;         // It has ever had data of the writer's node.
  bool has_confirmed = false;       // It is the incarnation that has confirmed the writer's writes.
  bool has_partial_writes = false;  // It has some of them from an interrupted catch-up.
};

// Whether the writer's logged writes that the successor lacks are taken back. Otherwise they merge.
//
// A witness grants a claim only to a node that has all acknowledged writes, and no part of a transaction,
// unless an operator forces it. A timer grants it to any node. Suppose that the writer has crashed with
// acknowledged writes still in its log, and that the successor has started from a backup. An undo would lose
// those writes. With partial writes, half of a transaction would stay.
inline bool IsUndoSafe(const Successor& node) {
  return node.has_witness ? node.knows_writer : node.has_confirmed && !node.has_partial_writes;
}

class UndoLog {
 public:
  enum EntryKind : uint8_t { kWrite = 0, kFinalWrite = 1, kReceived = 2, kOutcome = 3 };

  // How to take back the writes of one key.
  struct Step {
    std::string key;
    std::optional<Version> before;  // Unset: the key had no version.
    std::vector<Version> received;  // From peers since then. They must be merged again.
  };

  // For a damaged store: returns the keys that an undo of the writes above the counter would change, each
  // with its earlier record, which is empty if it had none. records: those under kUndoKeyPrefix, by their
  // keys. Some may be missing or damaged.
  static std::map<std::string, std::string> EarlierRecords(const std::map<std::string, std::string>& records,
                                                           uint64_t counter);

  // DATA_LOSS: a record is damaged.
  absl::Status Load(const StoreReader& store);

  bool empty() const { return keys_.empty(); }
  // Whether the key has an unconfirmed write, or shares its hash with such a key.
  bool Contains(const std::string& key) const { return !keys_.empty() && keys_.contains(HashOfKey(key)); }

  // The counter of the first unconfirmed write, or UINT64_MAX.
  uint64_t FirstCounter() const;
  // The counter of the latest write that Confirm has forgotten, or 0.
  uint64_t forgotten_counter() const { return forgotten_counter_; }

  // Call one of these before each change of a key. `before`: its record, or empty if it has none. The other
  // two do nothing during an undo, or unless the log contains the key. REQUIRES: the counters of writes do
  // not fall.
  void AddWrite(const std::string& key, uint64_t counter, absl::string_view before);
  // A write that is acknowledged at once. The earlier writes of the key can no longer be undone.
  void AddFinalWrite(const std::string& key);
  void AddReceived(const std::string& key, const Version& version);
  // An event that stores only the outcome of a request id. It counts as an unconfirmed write without a step.
  void AddOutcome(uint64_t counter);

  // Forgets the writes up to this counter, or only the records that have no later one. No effect during an
  // undo.
  void Confirm(uint64_t counter);

  // Begins to take back the writes above the counter, and returns the number of their clients' keys. The end
  // of the undo confirms all other writes. No effect after DATA_LOSS. REQUIRES: !IsUndoing().
  absl::StatusOr<size_t> BeginUndo(const StoreReader& store, uint64_t counter,
                                   absl::FunctionRef<void(size_t bytes)> on_read);
  bool IsUndoing() const { return undo_.has_value(); }
  // Returns the next step, which the present commit must carry out. The steps of elements follow those of
  // all headers. DATA_LOSS: this step is damaged, and is skipped. REQUIRES: IsUndoing().
  absl::StatusOr<Step> TakeStep(const StoreReader& store, const Dictionary& dictionary);

  // Returns the keys of the next steps. They are valid until TakeStep. REQUIRES: IsUndoing().
  std::vector<absl::string_view> NextKeys(size_t keys_max) const;

  // Adds the changes since the last call.
  void WriteTo(WriteBatch* batch);

 private:
  // The records of one commit, or a single one from before a restart.
  struct Records {
    uint64_t number = 0;   // Of the first one.
    uint64_t counter = 0;  // Of the latest write in these records or earlier ones.
    uint64_t count = 1;
    std::vector<KeyHash> keys = {};  // Of their writes.
    uint64_t first_counter = UINT64_MAX;
  };

  // Where the log has a version.
  struct Extent {
    uint64_t record = 0;
    size_t offset = 0;
    size_t size = 0;  // 0: there is no version.
  };
  // A Step without its versions.
  struct PlannedStep {
    std::string key;
    Extent before;
    std::vector<Extent> received = {};
  };
  struct Undo {
    uint64_t counter = 0;
    std::deque<PlannedStep> steps = {};  // The remaining ones; never empty.
    uint64_t taken = 0;
  };

  absl::Status LoadUndo(const StoreReader& store);
  absl::StatusOr<std::deque<PlannedStep>> Plan(const StoreReader& store, uint64_t counter,
                                               absl::FunctionRef<void(size_t bytes)> on_read);
  // Both results are valid until the next call of either function.
  absl::StatusOr<absl::string_view> ReadRecord(const StoreReader& store, uint64_t number);
  absl::StatusOr<absl::string_view> Read(const StoreReader& store, const Extent& extent);
  absl::StatusOr<Step> ReadStep(const StoreReader& store, const Dictionary& dictionary, PlannedStep planned);
  void NoteWrite(absl::string_view key, uint64_t counter);
  void AddEntry(EntryKind kind, absl::string_view key, uint64_t counter, absl::string_view version);
  void EndStaged();
  void WriteProgressTo(WriteBatch* batch);
  void Forget(const Records& records);

  std::deque<Records> stored_;
  Records staged_;
  std::vector<std::string> staged_bytes_;  // Of each record.
  KeySequence record_keys_;                // These two belong to the last of them.
  uint64_t record_counter_ = 0;
  std::vector<uint64_t> removed_;
  uint64_t forgotten_counter_ = 0;
  // The number of each key's writes in the log. Only for lookups; the order is never used.
  absl::flat_hash_map<KeyHash, size_t> keys_;
  std::optional<Undo> undo_;
  std::string stored_progress_;                                  // The value of kUndoingKey. Empty: none.
  std::optional<std::pair<uint64_t, std::string>> read_record_;  // The latest one, until the commit.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_UNDO_LOG_H_
