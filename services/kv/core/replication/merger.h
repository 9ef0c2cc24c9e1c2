// Merges versions that already have a timestamp into the data set: those from pushes, catch-ups, full Syncs
// and repairs, and those that a rollback restores. To *merge* a version means to compare it with the key's
// stored version, and to keep the winner. Merger never writes a new version. Where the contents of two
// versions have to be combined, Reconciler writes the combined version; see Siblings.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_MERGER_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_MERGER_H_

#include <cstddef>
#include <map>
#include <optional>
#include <string>
#include <utility>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "services/kv/core/replication/data_set.h"
#include "services/kv/core/replication/garbage_collector.h"
#include "services/kv/core/replication/group.h"
#include "services/kv/core/replication/local_node.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/store/table.h"
#include "services/kv/core/store/undo_log.h"
#include "services/kv/core/value/version.h"
#include "services/kv/core/value/version_vector.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

class Merger {
 public:
  using Condition = absl::FunctionRef<bool()>;
  using OnLoss = absl::FunctionRef<void(const std::string& key, const Version& winner, const Version& loser)>;

  // All arguments must outlive this object.
  Merger(const Store* store, DataSet* data, GarbageCollector* collector, const LocalNode* node, Group* group)
      : store_(store),
        data_(data),
        table_(data->table()),
        collector_(collector),
        node_(node),
        group_(group) {}

  // Merges the entries of a valid message, without raising the version vector.
  // - `others_may_know_more`: see Membership::OthersMayKnowMore.
  // - `on_loss` is called for each version that loses to another one, if the two are concurrent or belong to
  //   a system key.
  //
  // Returns kBusy if the sender must repeat the message later, and kStorage if a stored version is
  // unreadable. REQUIRES: TakeSiblings was called after the previous message.
  Refusal Merge(const SyncMessage& message, Condition others_may_know_more, OnLoss on_loss);
  // Like Merge for a chunk of a full Sync, but applies only its deletions and skips its values; see
  // Exchange::MayPrune.
  Refusal Prune(const SyncMessage& message, OnLoss on_loss) {
    return MergeFull(message, Values::kSkipped, on_loss);
  }
  // Two concurrent versions of one key for which last-writer-wins is not enough, because they have amendments
  // (such as increments) or belong to an element of a collection.
  struct Siblings {
    Version held;
    Version received;
  };
  // Returns the siblings that the last message has produced, by key. For these, Merge has only stored the
  // version with the higher timestamp, and has not called on_loss. The caller must combine each pair with
  // MergeAmendments or MergeElements, and write the result before any other write or message.
  std::map<std::string, Siblings> TakeSiblings() { return std::exchange(siblings_, {}); }

  // Like UndoLog::TakeStep, but also reads the step's key, so that Restore cannot fail in this group.
  absl::StatusOr<UndoLog::Step> TakeUndoStep();
  // Replaces the key's current version with `before`, or removes it if `before` is unset. REQUIRES: both
  // arguments come from TakeUndoStep.
  void Restore(const std::string& key, const std::optional<Version>& before);
  // After Restore, merges a peer's version that had arrived after the rolled-back write. Otherwise like
  // Merge.
  void MergeAgain(const KeyedVersion& entry, OnLoss on_loss);

 private:
  enum class Values { kMerged, kSkipped };

  bool LacksCollectedTombstones(const SyncMessage& message) const;
  bool MayRestoreDeletedKeys(const SyncMessage& message, Condition others_may_know_more) const;
  Refusal CannotMerge(const std::string& key, const absl::Status& why);
  void PrefetchUncovered(const SyncMessage& message);
  bool MayAmendCollectedKey(const KeyedVersion& entry, const SyncMessage& message);
  void ConsiderUnsentAmendment(const std::string& key, const SyncMessage& message);
  bool AddSibling(const KeyedVersion& entry, const Version* rival);
  std::optional<Version> RecordAt(const std::string& key);
  Refusal MergeEntry(const KeyedVersion& entry, const SyncMessage& message, const Arrival& arrival,
                     OnLoss on_loss);
  void NoteReceived(const Version& version);
  Refusal MergeFull(const SyncMessage& message, Values values, OnLoss on_loss);
  Refusal MergeRepair(const SyncMessage& message, OnLoss on_loss);
  absl::StatusOr<size_t> DropUnsent(const SyncMessage& message);
  absl::StatusOr<bool> ReplaceUnsent(const KeyedVersion& entry, const VersionVector& to);

  const Store* const store_;
  DataSet* const data_;
  Table* const table_;
  GarbageCollector* const collector_;
  const LocalNode* const node_;
  Group* const group_;
  std::map<std::string, Siblings> siblings_;
  Timestamp last_received_;  // The latest argument of NoteReceived.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_MERGER_H_
