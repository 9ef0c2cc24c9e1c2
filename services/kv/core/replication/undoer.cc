#include "services/kv/core/replication/undoer.h"

#include <algorithm>

#include "absl/strings/str_cat.h"
#include "services/common/check.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {

absl::StatusOr<size_t> Undoer::Begin(uint64_t kept_counter) {
  LAMPPOST_CHECK(node_.IsDecided(), "a node undoes writes only after it has decided on its incarnation");
  if (data_.IsUndoing()) return 0;
  writer_.EndEvent();
  // Request ids are forgotten only from the first unconfirmed write on. The writes that this node has made
  // earlier without a replica are final even if the peer is missing them, so their ids must stay.
  const uint64_t first_counter = std::max(kept_counter + 1, data_.FirstUnconfirmed());
  const absl::StatusOr<size_t> keys = data_.undo_log()->BeginUndo(
      *parts_.store, kept_counter,
      [this](size_t bytes) { data_.table()->NoteProgress(StepsForARecord(bytes)); });
  if (!keys.ok()) return keys;
  data_.requests()->ForgetOwnFrom(first_counter, &group_.output.batch);
  ++undos_;
  sender_.StartIncarnation();  // Discards the copies of these writes that were waiting to be sent.
  ledger_.BeginUndo();
  TakeSteps();
  return keys;
}

// Until the commit, the table keeps both the earlier and the current value of each rolled-back key in memory.
// So the group prefetches keys only after many keys have fitted into its budget, which shows that the values
// are small.
void Undoer::TakeSteps() {
  constexpr size_t kPrefetchedKeys = 256;
  const uint64_t read_bytes_end = data_.table()->read_bytes() + options_.undo_group_bytes;
  for (size_t steps = 1; data_.IsUndoing(); ++steps) {
    if (steps % kPrefetchedKeys == 0) data_.table()->Prefetch(data_.undo_log()->NextKeys(kPrefetchedKeys));
    if (absl::StatusOr<UndoLog::Step> step = merger_.TakeUndoStep(); step.ok()) {
      UndoKey(*std::move(step));
    } else {
      group_.Warn("cannot roll back the writes of a key, so they will be merged",
                  {{"error", std::string(step.status().message())}});
    }
    if (data_.table()->read_bytes() >= read_bytes_end) return;
  }
}

// Rolling back the resolution of a conflict restores the conflict's ledger entry, which opens the conflict
// again. This change of a system key is not recorded in the ledger as a rolled-back write. Only the value
// that the resolution wrote is recorded.
void Undoer::UndoKey(UndoLog::Step step) {
  const std::string& key = step.key;
  const Version* const present =
      ledger_.HasRoomForUndone() && !IsSystemKey(key) ? *data_.table()->Find(key) : nullptr;
  const std::optional<Version> undone = present == nullptr ? std::nullopt : std::make_optional(*present);
  if (observer_) observer_(key, step.before);
  merger_.Restore(key, std::exchange(step.before, std::nullopt));
  for (Version& received : step.received) {
    const size_t first_key_change = data_.table()->key_changes()->Seal();
    merger_.MergeAgain({key, std::move(received)}, std::bind_front(&Reconciler::OnLoss, &reconciler_));
    reconciler_.MergeSiblings(first_key_change);
  }
  // Read the key even if it gets no ledger entry, so that the restored value counts towards the group's byte
  // budget.
  const Version* const restored = *data_.table()->Find(key);
  if (undone) ledger_.AddUndone(key, restored, *undone);
}

}  // namespace lamppost::kv
