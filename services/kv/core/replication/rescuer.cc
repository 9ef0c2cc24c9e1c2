#include "services/kv/core/replication/rescuer.h"

#include <functional>
#include <iterator>
#include <memory>
#include <utility>

#include "absl/algorithm/container.h"
#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/common/text.h"

namespace lamppost::kv {

absl::StatusOr<bool> Rescuer::Receive(RescuePart part) {
  const bool is_retry = part.id == held_.id && part.number < held_.parts;
  if (is_retry) return held_.writes.memory_bytes == 0;
  SyncMessage message;
  message.clock = {part.version_vector.Max(), part.store};
  message.progress = message.clock.counter;
  message.to = part.version_vector;
  message.entries = std::make_shared<const std::vector<KeyedVersion>>(part.writes.versions);
  message.last = part.is_last;
  if (absl::Status status = Check(message); !status.ok()) return status;
  const uint64_t held_bytes = part.number == 0 ? 0 : held_.writes.memory_bytes;
  if (absl::Status status = node_.CheckDiskRoom(held_bytes + part.writes.memory_bytes); !status.ok())
    return status;
  if (absl::Status status = Hold(std::move(part)); !status.ok()) return status;
  if (!message.last && held_.writes.memory_bytes < data_.table()->command_bytes_max() / 2) return false;
  const absl::Status status = Merge(std::move(message), std::exchange(held_.writes, {}));
  if (status.ok()) return true;
  held_ = {};
  return status;
}

absl::Status Rescuer::Hold(RescuePart part) {
  if (part.number == 0) held_ = {.id = part.id};
  if (part.id != held_.id || part.number != held_.parts) {
    return MakeError(absl::StatusCode::kAborted, reasons::kRescueInterrupted,
                     "cannot continue the rescue: the node has discarded the first part, because of a "
                     "restart, a long pause or another rescue; run the command again");
  }
  ++held_.parts;
  held_.added_ms = group_.now_ms;
  absl::c_move(part.writes.versions, std::back_inserter(held_.writes.versions));
  absl::c_move(part.writes.rewrites, std::back_inserter(held_.writes.rewrites));
  held_.writes.memory_bytes += part.writes.memory_bytes;
  return absl::OkStatus();
}

// A finished rescue counts as a client write (DataState::client_writes). That prevents a later rescue of
// another store, whose version vector would not cover the rescued writes.
absl::Status Rescuer::Merge(SyncMessage message, RescuedWrites writes) {
  writer_.EndEvent();
  parts_.CompareOwnWrites(message.to.At(node_.me()));
  if (message.to.NewestIncarnation(options_.node_id) > node_.me().incarnation) {
    data_.AddIncarnation({options_.node_id, message.to.NewestIncarnation(options_.node_id)});
    parts_.StartNewIncarnation("a rescued store has a newer incarnation");
  }
  for (Proposal& proposal : writes.rewrites) {
    if (absl::Status status = Rewrite(std::move(proposal)); !status.ok()) return status;
  }
  writer_.EndEvent();
  message.entries = std::make_shared<const std::vector<KeyedVersion>>(std::move(writes.versions));
  const size_t first_key_change = data_.table()->key_changes()->Seal();
  const Refusal refusal = merger_.Merge(
      message, [] { return false; }, std::bind_front(&Reconciler::OnLoss, &reconciler_));
  const bool is_complete = refusal == Refusal::kNone && message.last;
  if (is_complete) data_.RaiseVersionVector(message.to);
  reconciler_.MergeSiblings(first_key_change);
  if (is_complete) data_.NoteClientWrite(data_.AddEmptyEvent());
  if (refusal == Refusal::kNone) return absl::OkStatus();
  return MakeError(absl::StatusCode::kDataLoss, reasons::kDataCorrupt,
                   "cannot rescue: the store of this node is also corrupt; see its log");
}

absl::Status Rescuer::Rewrite(Proposal proposal) {
  proposal.is_rescued = true;
  if (proposal.transact) {
    if (absl::Status status = proposer_.Transact(&proposal); !status.ok()) return status;
  }
  if (proposal.operations.empty()) return absl::OkStatus();
  return proposer_.WriteUnchecked(std::move(proposal)).status();
}

// The version vector of the rescued store must cover all client writes that this node has. Suppose that
// clients have written since the store lost contact. The nodes no longer wait for that store, so they may
// have collected the tombstones of keys that the store still holds, or folded the parts of a counter value
// that the store has incremented further (increments.h). And in any case, the store and the other nodes may
// have popped the same job from a queue.
//
// No member may have more of the store's writes than this node. Suppose that this node adopted the store's
// version vector while a member had a write that is unreadable in the store. No catch-up would ever bring
// that write here. So every member must answer, except for the store's own node: any new store of that node
// got its data from the other members.
absl::Status Rescuer::Check(const SyncMessage& message) const {
  if (!node_.IsDecided()) return CheckReady(Readiness::kStarting);
  if (data_.IsUndoing()) return CheckReady(Readiness::kFilling);
  if (std::optional<absl::Status> refusal = parts_.WriteRefusal()) return *std::move(refusal);
  const bool are_entries_covered = absl::c_all_of(EntriesOf(message), [&](const KeyedVersion& entry) {
    return message.to.Covers(entry.version.timestamp);
  });
  if (!are_entries_covered || CheckContent(message, data_.version_vector(), [](size_t) {}) != Refusal::kNone)
    return InvalidInput(reasons::kMessageInvalid,
                        "cannot rescue: a version or the version vector is invalid");
  if (!data_.state().client_writes.IsCoveredBy(message.to)) {
    return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kRescueTooLate,
                     "cannot rescue: clients have made writes that the store does not know, so a merge could "
                     "give wrong results; 'lamppost rescue' saves the keys in a file instead");
  }
  for (const auto& [origin, counter] : message.to) {
    if (counter <= data_.version_vector().At(origin)) continue;
    if (!members_.IsKnown(origin.node_id) && !members_.IsRemoved(origin.node_id)) {
      return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kMemberUnknown,
                       absl::StrCat("cannot rescue: the store has writes of ", Printable(origin.node_id),
                                    ", which this node has never known; use 'rescue --all' and 'load'"));
    }
    for (const Peer& peer : members_.peers()) {
      if (peer.is_retired()) continue;
      const bool may_have_more = members_.IsAnswering(peer)
                                     ? peer.origin() == origin || peer.report().version_vector.At(origin) >
                                                                      data_.version_vector().At(origin)
                                     : peer.node_id() != message.clock.origin.node_id;
      if (!may_have_more) continue;
      return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kMemberNotInSync,
                       absl::StrCat("cannot rescue yet: the node is not in sync with ", peer.name(),
                                    ", which may have some of these writes; stop the node of the store, "
                                    "and start or remove every other member"));
    }
  }
  return absl::OkStatus();
}

}  // namespace lamppost::kv
