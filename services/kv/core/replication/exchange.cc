#include "services/kv/core/replication/exchange.h"

#include <algorithm>
#include <functional>

#include "absl/algorithm/container.h"
#include "absl/strings/match.h"
#include "services/common/check.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {
namespace {

// Leaves the store time to compact. Each pruning makes the sender read and send all of its data.
constexpr uint64_t kPruningPauseMs = 10'000;

// Whether the message brings no new values, or fewer bytes than the present values of its keys have.
bool MakesRoom(const SyncMessage& message, Table* table) {
  const auto is_new = [table](const Version& version) {
    return !table->version_vector().Covers(version.timestamp);
  };
  size_t added_bytes = 0;
  for (const auto& [key, version] : EntriesOf(message)) {
    if (version.value && is_new(version) && !absl::StartsWith(key, kMemberKeyPrefix))
      added_bytes += key.size() + version.value->bytes.size();
  }
  if (added_bytes == 0) return true;
  size_t held_bytes = 0;
  for (const KeyedVersion& entry : EntriesOf(message)) {
    const Version* const held = is_new(entry.version) ? table->Find(entry.key).value_or(nullptr) : nullptr;
    if (held != nullptr && held->value) held_bytes += entry.key.size() + held->value->bytes.size();
    if (held_bytes > added_bytes) return true;
  }
  return false;
}

}  // namespace

void Exchange::Receive(LinkId link, const SyncMessage& message) {
  writer_.EndEvent();
  const std::string& sender = message.clock.origin.node_id;
  Refusal refusal = members_.CheckSender(message);
  if (refusal == Refusal::kIncompatible && !message.dialect.IsReadableBy(options_.protocol))
    members_.NoteUnreadable({sender, message.boot_id}, message.dialect);
  if (refusal == Refusal::kDuplicateNodeId) receiver_.OnProcessRejected(sender, message.boot_id);
  if (refusal == Refusal::kNone) refusal = receiver_.CheckLink(link, sender, message.boot_id);
  members_.LogRejectedProcess(message, refusal);
  if (refusal == Refusal::kNone) {
    node_.AdoptClusterId(message.cluster_id);
    members_.NoteNeededMemory(message);
  }
  if (refusal == Refusal::kNone && !message.reached_at.empty()) members_.DropOwnEntry(message.reached_at);
  if (refusal == Refusal::kNone && receiver_.IsBusyFor(message, group_.now_ms)) refusal = Refusal::kBusy;
  const bool is_greeting = message.IsGreeting();
  if (refusal == Refusal::kNone && !is_greeting) refusal = Admit(link, message);
  node_.Received(message, refusal);
  if (refusal == Refusal::kNone && !is_greeting && message.HasOnlyRequests()) {
    receiver_.KeepRequests(link, message, options_.requests_max);
  } else if (refusal == Refusal::kNone && !is_greeting && !receiver_.IsCopy(link, message)) {
    const size_t first_key_change = data_.table()->key_changes()->Seal();
    refusal = Merge(link, message);
    reconciler_.MergeSiblings(first_key_change);
  }
  receiver_.Answer(link, message, refusal, data_.PartiallySyncedOf(sender));
}

// Whether the message can be merged in its present order.
Refusal Exchange::Admit(LinkId link, const SyncMessage& message) {
  const bool is_for_this_incarnation = message.receiver_incarnation == node_.state().incarnation;
  if (!node_.IsDecided() || !is_for_this_incarnation) return Refusal::kOtherIncarnation;
  if (node_.IsFencedFrom(message.fence)) return Refusal::kOtherFence;
  if (!node_.CanStore() || node_.state().removed) return Refusal::kStorage;
  if (data_.IsUndoing()) return Refusal::kBusy;
  const auto on_progress = [this](size_t steps) { data_.table()->NoteProgress(steps); };
  if (Refusal refusal = CheckContent(message, data_.version_vector(), on_progress); refusal != Refusal::kNone)
    return refusal;
  if (!CompletesFloors(message, data_.version_vector())) return Refusal::kGap;
  const bool fits =
      receiver_.IsCopy(link, message) || receiver_.Reaches(link, data_.version_vector(), message);
  return fits ? Refusal::kNone : Refusal::kGap;
}

Refusal Exchange::Merge(LinkId link, const SyncMessage& message) {
  if (MustSendFullSyncFirst(message)) return Refusal::kBusy;
  const bool lacks_room = (!node_.CanStoreValuesOfPeers() && !MakesRoom(message, data_.table())) ||
                          !node_.CheckDiskRoom(MemoryBytesOf(EntriesOf(message))).ok();
  const bool prunes = receiver_.IsPruning(message) || (lacks_room && MayPrune(message));
  if (lacks_room && !prunes) return Refusal::kStorage;
  // A part of its first copy would make a full node reject even deletions; see IsFilling.
  if (!node_.CanStoreAll() && !data_.HasCountersOfOthers() && !parts_.IsFilling() &&
      !EntriesOf(message).empty() && (!message.last || message.to.IsCoveredBy(data_.version_vector())))
    return Refusal::kStorage;
  if (parts_.whole_origin && MaySplitEvent(message, data_.version_vector(), *parts_.whole_origin))
    return Refusal::kBusy;
  const auto on_loss = std::bind_front(&Reconciler::OnLoss, &reconciler_);
  const auto others_may_know_more = [this] { return members_.OthersMayKnowMore(); };
  if (message.IsCatchUp()) data_.table()->ExtendFloor(parts_.Finished(message.to));
  const Refusal refusal =
      prunes ? merger_.Prune(message, on_loss) : merger_.Merge(message, others_may_know_more, on_loss);
  if (refusal != Refusal::kNone) return refusal;
  if (prunes) return FinishPruning(link, message);
  if (message.last && (message.full || message.repair_buckets == 0)) {
    parts_.CompareOwnWrites(message.to.At(node_.me()));
    data_.RaiseVersionVector(message.to);
    data_.RaiseClientWrites(message.client_writes);
    AdoptRequests(link, message);
  }
  receiver_.Merged(link, message, group_.now_ms);
  if (!EntriesOf(message).empty()) receiver_.ResetFurthestFrame();
  if (message.full && !message.last) data_.SetFilling(true);
  if (message.last) EndFillingIfComplete();
  return refusal;
}

// Suppose that this node stored an id without its write, and that the sender then undid the write. A retry
// would report a write that no node has. So the ids commit with the version vector that covers them.
void Exchange::AdoptRequests(LinkId link, const SyncMessage& message) {
  const auto adopt = [this](const RequestRecord& request) {
    data_.table()->NoteProgress(StepsForARecord(request.tag.id.size()));
    if (data_.version_vector().Covers(request.version))
      data_.requests()->Adopt(request, &group_.output.batch);
  };
  absl::c_for_each(receiver_.TakeRequests(link, message), adopt);
  if (message.requests) absl::c_for_each(*message.requests, adopt);
}

// Suppose that two nodes have given each other up, so that each needs a full Sync. If both were filling,
// neither would serve, and no client could delete the keys that do not fit. So the lower id sends first. The
// message alone would not show when that is done, because the peer resumes from its earlier snapshot.
bool Exchange::MustSendFullSyncFirst(const SyncMessage& message) const {
  const std::string& sender = message.clock.origin.node_id;
  if (!message.full || sender < options_.node_id || parts_.IsFilling()) return false;
  VersionVector known = message.to;
  for (const Peer& peer : members_.peers()) {
    if (!peer.is_retired() && peer.node_id() == sender) known.RaiseAll(peer.report().version_vector);
  }
  return !data_.CappedGcWatermark().IsCoveredBy(known);
}

// Suppose that a member returns with a disk full of keys that have long been deleted, and that the new keys
// sort before them. The full Sync would never reach the ranges that make room. So the node *prunes*: it takes
// only the deletions of the remaining ranges, and then refuses the end, so that the sender begins again. If
// the room still does not suffice, later deletions reach the node in the same way.
bool Exchange::MayPrune(const SyncMessage& message) const {
  return message.full && data_.HasCountersOfOthers() &&
         !message.gc_watermark.IsCoveredBy(data_.version_vector()) && group_.now_ms >= pruning_due_ms_;
}

Refusal Exchange::FinishPruning(LinkId link, const SyncMessage& message) {
  receiver_.Pruned(link, message, group_.now_ms);
  data_.SetFilling(true);
  if (!message.last) return Refusal::kNone;
  pruning_due_ms_ = group_.now_ms + kPruningPauseMs;
  return Refusal::kStorage;
}

// A full Sync splits atomic batches. If it was resumed, it has also brought parts of later ones.
void Exchange::EndFillingIfComplete() {
  if (!data_.state().filling || node_.IsNonmember() || !members_.HasDataOfAllNodes()) return;
  if (!receiver_.IsReceivingFull() && !members_.CanCompletePartiallySynced()) data_.SetFilling(false);
}

// The answers report the version vector that the batch makes durable.
void Exchange::CompleteAnswers() {
  const DataState& data = data_.state();
  group_.output.answers = receiver_.TakeAnswers();
  for (OutgoingAnswer& outgoing : group_.output.answers) {
    SyncAnswer& answer = outgoing.answer;
    node_.Stamp(&answer);
    answer.unix_ms = group_.unix_ms;
    answer.memory_bytes_max = options_.memory_bytes_max;
    answer.content_hash = data.hash.Total();
    answer.is_recounting = data.recounts > 0;
    if (answer.buckets) answer.buckets = data.hash.buckets();
    answer.version_vector = data.version_vector;
    answer.durable_version_vector = data_.DurableAfterCommit();
  }
}

void Exchange::ReceiveAnswer(PeerIndex index, const SyncAnswer& answer) {
  LAMPPOST_CHECK(index < members_.peers().size(), "the index names a peer");
  writer_.EndEvent();
  const bool is_first_answer = !members_.peers()[index].has_answered();
  const uint64_t taken_before = members_.peers()[index].report().version_vector.At(node_.me());
  if (members_.IsOutsiderTo(answer))
    node_.AdoptClusterId(ClusterId::FromFinal(node_.state().cluster_id.value));
  const bool is_accepted = members_.AcceptAnswer(index, answer);
  node_.set_misplaced(members_.IsInForeignCluster());
  if (!is_accepted) return;
  if (answer.version_vector.At(node_.me()) > taken_before) members_.mutable_peer(index)->ResetFurthestFrame();
  parts_.CompareOwnWrites(std::max(answer.version_vector.At(node_.me()), answer.incoming.At(node_.me())));
  if (ImpliesMembership(answer.refusal)) {
    node_.AdoptClusterId(answer.cluster_id);
    if (!node_.state().cluster_id.is_final && !parts_.holds_cluster_id &&
        members_.AllShare(node_.state().cluster_id))
      node_.AdoptClusterId(ClusterId::FromFinal(node_.state().cluster_id.value));
    const bool needs_incarnation = node_.AcceptedByPeer();
    if (needs_incarnation) parts_.StartNewIncarnation("another process had its node id");
  }
  sender_.HandleAnswer(index, answer, receiver_.IsReceiving());
  ConsiderRefusal(members_.peers()[index], answer);
  if (data_.state().filling && members_.IsOutsider()) node_.BecomeNonmember();
  EndFillingIfComplete();
  if (node_.IsNonmember() || members_.ShowsMissingData(members_.peers()[index], is_first_answer))
    data_.SetFilling(true);
}

// Decides what the refusal of a peer says about this node.
void Exchange::ConsiderRefusal(const Peer& peer, const SyncAnswer& answer) {
  const uint64_t newest = answer.version_vector.NewestIncarnation(options_.node_id);
  const Refusal refusal = answer.refusal;
  // Reacts once, however many messages of the old incarnation are rejected.
  if (refusal == Refusal::kFenced && node_.IsDecided() && newest > node_.state().incarnation)
    parts_.StartNewIncarnation("a peer knows a newer incarnation");
  if (refusal == Refusal::kRemoved) {
    OnReportedRemoved(newest);
    node_.RemovedByPeers();
  }
  // A peer that has not identified all of its own peers may still find this node among them.
  const bool has_waited = group_.now_ms - peer.link().up_since_ms() >= 3 * options_.incarnation_wait_ms;
  if (refusal == Refusal::kNotAMember || (refusal == Refusal::kUnknownMember && has_waited))
    node_.UnknownToPeers();
  // Right after a restart, the previous process still counts as alive for a moment.
  const uint64_t duplicate_ms = group_.now_ms - peer.link().duplicate_since_ms();
  if (refusal == Refusal::kDuplicateNodeId && duplicate_ms >= options_.incarnation_wait_ms / 2)
    node_.BecomeDuplicate();
}

// Decides whether the removed node has a new disk, with which it can be added again. newest: its newest
// incarnation that the peer knows.
//
// | the disk                         | reaction                                                     |
// | was created after `newest`       | none: it is new, and the node waits to be added              |
// | holds only the node's own writes | it counts as created in an incarnation above `newest`        |
// | holds writes of other nodes      | removed for good: it may have keys whose tombstones are gone |
void Exchange::OnReportedRemoved(uint64_t newest) {
  if (node_.state().removed || node_.state().birth > newest) return;
  if (!data_.HasOnlyOwnWrites()) return parts_.BecomeRemoved();
  if (!node_.IsDecided()) return;
  if (node_.state().incarnation <= newest) parts_.StartNewIncarnation("it was removed, and has a new disk");
  node_.RenewBirth();
}

}  // namespace lamppost::kv
