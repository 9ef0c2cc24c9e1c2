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
  // Suppose that this node has served alone before. Those writes are final, even if the peer lacks them.
  const uint64_t first_counter = std::max(kept_counter + 1, data_.FirstUnconfirmed());
  const absl::StatusOr<size_t> keys = data_.undo_log()->BeginUndo(
      *parts_.store, kept_counter,
      [this](size_t bytes) { data_.table()->NoteProgress(StepsForARecord(bytes)); });
  if (!keys.ok()) return keys;
  data_.requests()->ForgetOwnFrom(first_counter, &group_.output.batch);
  ++undos_;
  sender_.StartIncarnation();  // Forgets the unsent copies of the writes.
  ledger_.BeginUndo();
  TakeSteps();
  return keys;
}

// The table keeps each key that the undo has changed until the commit, with its earlier and its present
// value. So the group reads ahead only once many keys have fitted, which shows that they are small.
void Undoer::TakeSteps() {
  constexpr size_t kPrefetchedKeys = 256;
  const uint64_t read_bytes_end = data_.table()->read_bytes() + options_.undo_group_bytes;
  for (size_t steps = 1; data_.IsUndoing(); ++steps) {
    if (steps % kPrefetchedKeys == 0) data_.table()->Prefetch(data_.undo_log()->NextKeys(kPrefetchedKeys));
    if (absl::StatusOr<UndoLog::Step> step = merger_.TakeUndoStep(); step.ok()) {
      UndoKey(*std::move(step));
    } else {
      group_.Warn(absl::StrCat("cannot undo the writes of a key, so they merge: ", step.status().message()));
    }
    if (data_.table()->read_bytes() >= read_bytes_end) return;
  }
}

// An undone resolution opens its conflict again. Only the value that it has written gets a new entry.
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
  // Also without an entry, this read lets the restored value count towards the bytes of the group.
  const Version* const restored = *data_.table()->Find(key);
  if (undone) ledger_.AddUndone(key, restored, *undone);
}

}  // namespace lamppost::kv
