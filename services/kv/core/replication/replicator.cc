#include "services/kv/core/replication/replicator.h"

#include <algorithm>
#include <functional>
#include <utility>

#include "absl/algorithm/container.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/common/text.h"
#include "services/kv/core/replication/resolution.h"
#include "services/kv/core/store/progress.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/store/transaction.h"
#include "services/kv/core/value/databases.h"
#include "services/kv/core/value/element.h"
#include "services/kv/core/value/group_element.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {
namespace {

// Leaves the store time to compact. Each pruning makes the sender read and send all of its data.
constexpr uint64_t kPruningPauseMs = 10'000;

absl::Status Precondition(absl::string_view reason, absl::string_view message) {
  return MakeError(absl::StatusCode::kFailedPrecondition, reason, message);
}

absl::Status OutcomeUnknown(absl::string_view why) {
  return MakeRetryableError(
      absl::StatusCode::kUnavailable, reasons::kOutcomeUnknown,
      absl::StrCat("cannot answer this retry: ", why, "; retry when both nodes are in sync"), 500);
}

// Whether a replicator can have written this state. Each batch reserves the counters of its group, so no
// counter in the state can exceed the limit.
bool IsPossible(const State& state) {
  const uint64_t greatest =
      std::max({state.version_vector.Max(), state.gc_watermark.Max(), state.received.Max(), state.max_write});
  return greatest <= state.clock_limit && state.clock_limit <= LamportClock::kLimitMax &&
         state.incarnation >> 32 <= Origin::kIncarnationNumberMax &&
         std::all_of(state.version_vector.begin(), state.version_vector.end(), [](const auto& entry) {
           return entry.first.incarnation_number() <= Origin::kIncarnationNumberMax;
         });
}

absl::Status CheckShape(Shape stored, Shape wanted, const Membership& members) {
  if (stored == wanted || (wanted == Shape::kPair && !members.HasEverHadPeer())) return absl::OkStatus();
  return Precondition(
      reasons::kShapeMismatch,
      stored == Shape::kPair
          ? "the data belongs to a pair, but the options describe a cluster; add the pair's --witness, or "
            "--pair if it has none, or move the data to a new cluster with 'lamppost dump' and 'lamppost "
            "load'"
          : "the data belongs to a cluster with peers, but --pair, --witness or --redis-port describes a "
            "pair; "
            "remove those options, or move the data to a new pair with 'lamppost dump' and 'lamppost load'");
}

// Returns why the node needs a new incarnation, or null.
const char* WhyNotContinue(const Origin& stored, const DataState& data, const Membership::Claims& claims) {
  if (stored.incarnation == 0)
    return data.max_write == 0 ? "it has no data yet" : "it was restored from a snapshot";
  if (claims.is_superseded) return "its peers have writes of the last incarnation that are missing here";
  if (!claims.is_complete) return "not every peer could be asked about the last incarnation";
  return nullptr;
}

// Merges two system records if the winner was written without knowledge of the loser.
std::optional<std::string> Corrected(const std::string& key, absl::string_view winner,
                                     absl::string_view loser) {
  return IsLedgerKey(key) ? CorrectedLedgerRecord(key, winner, loser) : CorrectedMemberRecord(winner, loser);
}

// See Exempt::kDeletions.
bool MakesRoom(const Proposal& proposal, uint64_t unix_ms) {
  const auto makes_room = [unix_ms](const Operation& operation) {
    if (const auto* change = operation.As<action::ChangeFields>()) {
      const std::vector<FieldChange>& fields = change->map.fields;
      return std::all_of(fields.begin(), fields.end(),
                         [](const FieldChange& field) { return field.IsDeletion(); });
    }
    if (const auto* change = operation.As<action::ChangeCollection>()) return !change->adds;
    if (const auto* expire = operation.As<action::Expire>())
      return !expire->expiry.to.IsNever() && expire->expiry.to.UnixMs(unix_ms) <= unix_ms;
    return operation.Is<action::Delete, action::Check, action::RemoveExpired>() ||
           absl::StartsWith(operation.key, kMemberKeyPrefix);
  };
  return !proposal.resolution_request &&
         std::all_of(proposal.operations.begin(), proposal.operations.end(), makes_room);
}

// Whether the limit of the live data applies. As in Redis, a client may still change expiries, run
// scripts, and work off a stream with a consumer group.
bool AddsLiveData(const Proposal& proposal) {
  return proposal.resolution_request || absl::c_any_of(proposal.operations, [](const Operation& operation) {
           const absl::string_view key = OwnerOf(operation.key);
           if (IsSystemKey(key) || key == kScriptsKey || key == kReceiptsKey) return false;
           if (const auto* change = operation.As<action::ChangeFields>())
             return !absl::c_all_of(change->map.fields, std::mem_fn(&FieldChange::IsDeletion));
           if (const auto* change = operation.As<action::ChangeCollection>()) return change->adds;
           return operation.Is<action::Put, action::Increment>() && !IsGroupElementKey(operation.key);
         });
}

// Suppose that jobs have filled the limit. A worker must still be able to move one to another key.
bool RemovesLiveData(const Proposal& proposal, Table* table, uint64_t unix_ms) {
  return absl::c_any_of(proposal.operations, [&](const Operation& operation) {
    return operation.Is<action::Delete>() &&
           (IsElementKey(operation.key) || table->HasValue(operation.key, unix_ms).value_or(false));
  });
}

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

Replicator::Replicator(ReplicatorOptions options, const Store* store)
    : options_(std::move(options)),
      store_(store),
      node_(options_, &group_),
      data_(options_, store, &node_, &group_),
      collector_(options_, store, &data_, &node_, &group_),
      writer_(store, &data_, &collector_, &node_, &group_),
      merger_(store, &data_, &collector_, &node_, &group_),
      members_(options_, &node_.state(), &data_, &group_),
      sender_(options_, &data_, &node_, &members_, &group_),
      ledger_(options_, data_.table(), &group_),
      evictor_(options_.eviction, &data_, &group_),
      held_replies_(options_.held_replies_max) {
  data_.table()->ObserveElements(std::bind_front(&Ledger::OnElementEnding, &ledger_));
}

absl::StatusOr<std::unique_ptr<Replicator>> Replicator::Open(ReplicatorOptions options, const Store* store) {
  std::unique_ptr<Replicator> replicator(new Replicator(std::move(options), store));
  if (absl::Status status = replicator->Load(); !status.ok()) return status;
  replicator->node_.AdoptShape();
  replicator->node_.DrawClusterId();
  replicator->node_.StartClock();
  return replicator;
}

absl::Status Replicator::Load() {
  absl::StatusOr<std::optional<std::string>> format = store_->Get(Space::kMeta, kFormatKey);
  if (!format.ok()) return format.status();
  if (!*format) {
    group_.output.batch.Put(Space::kMeta, std::string(kFormatKey), absl::StrCat(kFormatVersion));
    group_.output.batch.Put(Space::kMeta, std::string(kIdentityKey),
                            EncodeIdentity({options_.node_id, options_.cluster}));
    data_.SetFilling(options_.replaces_store);
    group_.changes_state = true;
    return members_.Load(*store_);
  }
  if (**format != absl::StrCat(kFormatVersion)) {
    return Precondition(
        reasons::kFormatUnknown,
        absl::StrCat("the data has format ", **format, ", but this software reads format ", kFormatVersion,
                     "; install the release that wrote it, and see docs/pair/keep-running.md#upgrade"));
  }
  absl::StatusOr<std::optional<std::string>> identity_bytes = store_->Get(Space::kMeta, kIdentityKey);
  if (!identity_bytes.ok()) return identity_bytes.status();
  absl::StatusOr<Identity> identity = DecodeIdentity(identity_bytes->value_or(""));
  if (!identity.ok()) return identity.status();
  if (identity->node_id != options_.node_id) {
    return Precondition(reasons::kNodeIdMismatch, absl::StrCat("the data belongs to node ", identity->node_id,
                                                               ", not to ", options_.node_id));
  }
  if (identity->cluster != options_.cluster) {
    return Precondition(
        reasons::kClusterMismatch,
        absl::StrCat("the data belongs to cluster ", identity->cluster, ", not to ", options_.cluster));
  }
  absl::StatusOr<std::optional<std::string>> duplicate = store_->Get(Space::kMeta, kDuplicateKey);
  if (!duplicate.ok()) return duplicate.status();
  absl::StatusOr<State> state = ReadState(*store_);
  if (!state.ok()) return state.status();
  if (!IsPossible(*state)) {
    return MakeError(absl::StatusCode::kDataLoss, reasons::kDataCorrupt,
                     "the stored state is inconsistent: the data is damaged");
  }
  node_.Load(*state, duplicate->has_value());
  data_.SetState(*state);
  if (absl::Status status = members_.Load(*store_); !status.ok()) return status;
  node_.set_misplaced(members_.IsInForeignCluster());
  if (absl::Status status = LoadRecords(); !status.ok()) return status;
  if (absl::Status status = CheckShape(state->shape, options_.shape, members_); !status.ok()) return status;
  members_.KeepOnePeerOfPair();
  return data_.Load();
}

absl::Status Replicator::LoadRecords() {
  const std::unique_ptr<Cursor> cursor = store_->Scan(Space::kData, absl::string_view("\0", 1), "\1");
  RecordDecoder decoder(&data_.state().dictionary);
  for (; cursor->Valid(); cursor->Next()) {
    const std::string key(cursor->key());
    const bool is_known =
        IsLedgerKey(key) || absl::StartsWith(key, kMemberKeyPrefix) || absl::StartsWith(key, kFloorKeyPrefix);
    if (!is_known) continue;
    const absl::StatusOr<Version> version = decoder.Decode(cursor->value());
    if (!version.ok()) return version.status();
    if (const auto named = ReadMemberRecord(key, *version)) ApplyRecord(*named, version->timestamp);
    floors_.OnRecord(key, *version);
    if (!IsLedgerKey(key)) continue;
    if (version->IsTombstone()) data_.table()->CountStoredSystemTombstone();
    ledger_.OnRecordChanged(key, &*version);
  }
  return cursor->status();
}

uint64_t Replicator::StartDelayMs(uint64_t unix_us) const {
  const uint64_t counter = node_.clock()->now();
  if (!IsHybridCounter(counter) || counter <= unix_us) return 0;
  return std::min(counter - unix_us, LamportClock::kBlock) / 1000 + 1;
}

void Replicator::Begin(uint64_t now_ms, uint64_t unix_us) {
  group_.unix_us = unix_us;
  group_.unix_ms = unix_us / 1000;
  group_.now_ms = std::max(group_.now_ms, now_ms);
  if (const std::optional<uint64_t> bytes = members_.SmallestMemoryBytes())
    data_.table()->set_command_bytes_max(CommandBytesMax(*bytes));
  if (is_first_group_) {
    is_first_group_ = false;
    group_.output.urgency = Urgency::kMustBeStable;
    return;
  }
  if (!started_ms_) {
    started_ms_ = group_.now_ms;
    collector_.LoadTombstoneAges();
  }
  if (!node_.IsDecided()) DecideIncarnation();
  if (members_.ReviewAbsences(authority_, is_disk_short_ || evictor_.IsCrowded()))
    horizon_ = HorizonTracker();
  collector_.SetEarly(members_.HasGivenUpAny());
  collector_.BeginGroup();
  rescue_.ClearIfIdle(group_.now_ms);
  data_.AdvanceIdleVersionVector();
  sender_.Continue(IsReceiving());
  if (IsUndoing()) {
    if (MayContinueUndo()) ContinueUndo();
    return;
  }
  // After the functions that combine snapshots with the present state, because the store still has the
  // collected tombstones.
  collector_.CollectTombstones([this] { return AdvanceHorizon().stable; });
  // After the catch-ups, because their snapshots must contain every write that the version vector covers.
  while (node_.IsDecided() && !waiting_.empty()) {
    Write(std::move(waiting_.front()));
    waiting_.pop_front();
  }
  if (data_.state().filling && member_count() == 1) data_.SetFilling(false);
  RecordPeers();
  RaiseFloors();
  ExpireDue();
}

// Decides whether the node may continue in its stored incarnation. If the disk may hold an older copy, the
// node starts a new incarnation, which is always safe. The first row that applies decides:
//
// | case                                                                  | decision        |
// | the store is the latest, and no other process has the id              | continue        |
// | a peer's final answer is missing, and there is time left              | wait            |
// | there is no stored incarnation                                        | new incarnation |
// | a peer may have writes of the incarnation that are missing here       | new incarnation |
// | a peer's final answer is missing                                      | new incarnation |
// | otherwise                                                             | continue        |
void Replicator::DecideIncarnation() {
  const DataState& data = data_.state();
  const Origin stored = node_.stored_origin();
  const bool is_latest = options_.continuity == Continuity::kProven;
  if (is_latest && stored.incarnation != 0 && !node_.IsDuplicate()) {
    group_.Note(absl::StrCat("continues as ", ToString(stored), ": its data is as the last process left it"));
    node_.Decide();
    return sender_.StartIncarnation();
  }
  const Membership::Claims claims = members_.ClaimsAbout(stored);
  if (!claims.is_complete && group_.now_ms - *started_ms_ < options_.incarnation_wait_ms) return;
  if (claims.is_duplicate) node_.BecomeDuplicate();
  const char* const obstacle = WhyNotContinue(stored, data, claims);
  if (obstacle != nullptr) {
    StartNewIncarnation(obstacle);
  } else {
    group_.Note(absl::StrCat("continues as ", ToString(stored)));
  }
  node_.Decide();
  sender_.StartIncarnation();
}

void Replicator::StartNewIncarnation(const std::string& why) {
  node_.StartIncarnation(std::max(node_.state().incarnation, members_.NewestIncarnation(options_.node_id)),
                         why);
  data_.AddIncarnation(node_.stored_origin());
  if (node_.IsDecided()) sender_.StartIncarnation();
}

// If a peer has writes of this incarnation that are unknown here, their timestamps must not be issued again.
void Replicator::CompareOwnWrites(uint64_t known_to_peer) {
  if (node_.IsDecided() && known_to_peer > data_.version_vector().At(me()))
    StartNewIncarnation("a peer has writes of the last incarnation that are missing here");
}

void Replicator::Propose(Proposal proposal) {
  if (node_.IsDecided()) return Write(std::move(proposal));
  if (waiting_.size() < options_.waiting_proposals_max) {
    waiting_.push_back(std::move(proposal));
    return;
  }
  if (proposal.pipeline) proposal.pipeline->has_failed = true;
  group_.output.replies.push_back(
      {proposal.id,
       MakeRetryableError(absl::StatusCode::kUnavailable, reasons::kStarting,
                          "the node is starting, and too many writes are waiting", 500),
       proposal.is_undoable});
}

void Replicator::Write(Proposal&& proposal) {
  Proposal request;  // The fields that the reply needs.
  request.id = proposal.id;
  request.replicas = proposal.replicas;
  request.replicas_until_ms = proposal.replicas_until_ms;
  request.is_undoable = proposal.is_undoable;
  request.pipeline = proposal.pipeline;
  const absl::Status status = request.pipeline && request.pipeline->has_failed
                                  ? absl::AbortedError("an earlier write of the stream has failed")
                                  : held_replies_.Check(request, member_count());
  absl::StatusOr<WriteResult> result = status.ok() ? WriteNow(std::move(proposal)) : status;
  if (request.pipeline && !result.ok()) request.pipeline->has_failed = true;
  const bool has_written = result.ok() && result->version.counter != 0;
  const bool waits = has_written && request.replicas > 1;
  if (waits) return held_replies_.Add(request, *std::move(result));
  if (result.ok()) result->replicas = has_written ? members_.CountHolders(result->version) : 0;
  group_.output.replies.push_back({request.id, std::move(result), request.is_undoable});
}

// A write without an effect is usually a read, and stores no request id. In two cases, it has to:
//
// - Suppose that an attempt to take a lock is stuck on its way, and that its retry finds the lock taken. The
//   attempt must not succeed later, because its client has been told that it does not have the lock. Only a
//   pair can promise that, because the attempt may arrive at any node.
// - Suppose that a stream removes an absent member of a set, and then adds it. If the client sends both
//   writes again, the second one is replayed. So the first one must not run either.
absl::StatusOr<WriteResult> Replicator::WriteNow(Proposal&& proposal) {
  RequestTag tag = RequestTable::TagOf(proposal);
  if (auto replayed = Replay(tag, proposal)) return *std::move(replayed);
  const bool stores_any_outcome =
      !tag.id.empty() && (proposal.pipeline || (proposal.is_retry && options_.shape == Shape::kPair));
  if (!stores_any_outcome) return Execute(std::move(proposal), std::move(tag));

  const std::string key = proposal.operations.empty() ? "" : proposal.operations.front().key;
  const bool is_undoable = proposal.is_undoable;
  absl::StatusOr<WriteResult> result = Execute(std::move(proposal), tag);
  std::optional<RequestRecord> request = RequestTable::RecordWithoutEffect(std::move(tag), result);
  if (!request) return result;
  if (std::optional<absl::Status> refusal = DeletionRefusal()) return *std::move(refusal);
  sender_.AddOutcome(writer_.WriteOutcome(*std::move(request), key, is_undoable));
  return result;
}

// The table keeps no value, so an Expire reads its key again. The caller of this attempt may see that value.
std::optional<absl::StatusOr<WriteResult>> Replicator::Replay(const RequestTag& tag,
                                                              const Proposal& proposal) {
  std::optional<absl::StatusOr<WriteResult>> replayed = data_.requests()->Replay(tag, proposal.operations);
  if (!replayed || !replayed->ok()) return replayed;
  WriteResult& result = **replayed;
  // After a cut, a primary may be in the middle of a catch-up, whose end brings the complete result.
  if (node_.fence() != 0 && !version_vector().Covers(result.version))
    return OutcomeUnknown("this node has only a part of the first attempt");
  if (proposal.operations.empty() || !result.found) return replayed;
  if (absl::Status status = writer_.ReadForResult(proposal.operations.front(), &result); !status.ok())
    return status;
  return replayed;
}

absl::StatusOr<WriteResult> Replicator::Execute(Proposal&& proposal, RequestTag tag) {
  if (proposal.ReadsKeys() || proposal.resolution_request || IsUndoing()) {
    if (absl::Status status = CheckReady(readiness()); !status.ok()) return status;
    if (proposal.may_have_run_elsewhere && !proposal.MayRunTwice())
      return OutcomeUnknown("the other node may have run an earlier attempt, and this pair has no witness");
  }
  if (proposal.transact) {
    if (absl::Status status = Transact(&proposal); !status.ok()) return status;
    if (proposal.operations.empty()) return WriteResult();
  }
  std::optional<absl::Status> refusal = WriteRefusal();
  if (refusal && MakesRoom(proposal, group_.unix_ms)) refusal = DeletionRefusal();
  if (refusal) return *refusal;
  if (evictor_.IsFull() && AddsLiveData(proposal) &&
      !RemovesLiveData(proposal, data_.table(), group_.unix_ms)) {
    if (absl::Status status = evictor_.CheckRoom(); !status.ok()) return status;
  }
  if (proposal.resolution_request) return ResolveConflicts(proposal, std::move(tag));
  return WriteUnchecked(std::move(proposal), std::move(tag));
}

// Replaces the operations by those of the proposal's transaction.
absl::Status Replicator::Transact(Proposal* proposal) {
  const auto list_names = [&] { return writer_.ListNamesFor(proposal, LeastCounter()); };
  const Transaction::Writer writer{std::ref(list_names), members_.rank(), member_count(),
                                   proposal->has_all_writes};
  Transaction transaction(store_, data_.table(), group_.unix_ms, &writer);
  absl::StatusOr<std::vector<Operation>> operations = proposal->transact(&transaction);
  if (!operations.ok()) return operations.status();
  proposal->operations = *std::move(operations);
  return absl::OkStatus();
}

absl::StatusOr<WriteResult> Replicator::ResolveConflicts(const Proposal& request, RequestTag tag) {
  absl::StatusOr<PlannedResolution> plan =
      PlanResolution(request, ledger_, data_.table(), data_.version_vector(), group_.unix_ms);
  if (!plan.ok()) return plan.status();
  plan->proposal.is_undoable = request.is_undoable;
  plan->proposal.shows_version = true;
  absl::StatusOr<WriteResult> result = WriteUnchecked(std::move(plan->proposal), std::move(tag));
  if (!result.ok()) return result;
  result->resolved = plan->conflicts;
  result->has_more = plan->has_more;
  return result;
}

uint64_t Replicator::LeastCounter() const {
  return options_.clock == ClockKind::kHybrid ? members_.PlausibleUnixUs() : 0;
}

absl::StatusOr<WriteResult> Replicator::WriteUnchecked(Proposal&& proposal, RequestTag tag) {
  if (floors_.size() > 0 && !proposal.session.IsCoveredBy(data_.version_vector()))
    proposal.session = floors_.Expand(std::move(proposal.session));
  absl::StatusOr<Writer::Written> written = writer_.Write(
      std::move(proposal), std::move(tag), LeastCounter(),
      [this](const std::string& node_id) { return members_.IsKnown(node_id); },
      [this](const Timestamp& last) { return members_.MayFold(last); });
  if (!written.ok()) return written.status();
  for (KeyedVersion& header : written->revised_headers) sender_.Revise(std::move(header));
  if (written->entries.empty()) return std::move(written->result);
  if (node_.tracer()->IsOn())
    node_.tracer()->Wrote(written->result.version.counter, node_.previous_counter(), written->entries);
  if (written->request && node_.fence() != 0) sender_.AddRequest(*std::move(written->request));
  const bool completes_push = sender_.Add(std::move(written->entries));
  if (completes_push) writer_.EndEvent();
  return std::move(written->result);
}

void Replicator::Receive(LinkId link, const SyncMessage& message) {
  writer_.EndEvent();
  const std::string& sender = message.clock.origin.node_id;
  Refusal refusal = members_.CheckSender(message);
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
    const size_t first_key_change = key_changes()->Seal();
    refusal = Merge(link, message);
    MergeSiblings(first_key_change);
  }
  receiver_.Answer(link, message, refusal, data_.PartiallySyncedOf(sender));
}

// Whether the message can be merged in its present order.
Refusal Replicator::Admit(LinkId link, const SyncMessage& message) {
  const bool is_for_this_incarnation = message.receiver_incarnation == node_.state().incarnation;
  if (!node_.IsDecided() || !is_for_this_incarnation) return Refusal::kOtherIncarnation;
  if (node_.IsFencedFrom(message.fence)) return Refusal::kOtherFence;
  if (!node_.CanStore() || node_.state().removed) return Refusal::kStorage;
  if (IsUndoing()) return Refusal::kBusy;
  const auto on_progress = [this](size_t steps) { data_.table()->NoteProgress(steps); };
  if (Refusal refusal = CheckContent(message, data_.version_vector(), on_progress); refusal != Refusal::kNone)
    return refusal;
  if (!CompletesFloors(message, data_.version_vector())) return Refusal::kGap;
  const bool fits =
      receiver_.IsCopy(link, message) || receiver_.Reaches(link, data_.version_vector(), message);
  return fits ? Refusal::kNone : Refusal::kGap;
}

Refusal Replicator::Merge(LinkId link, const SyncMessage& message) {
  if (MustSendFullSyncFirst(message)) return Refusal::kBusy;
  const bool lacks_room = (!node_.CanStoreValuesOfPeers() && !MakesRoom(message, data_.table())) ||
                          !node_.CheckDiskRoom(MemoryBytesOf(EntriesOf(message))).ok();
  const bool prunes = receiver_.IsPruning(message) || (lacks_room && MayPrune(message));
  if (lacks_room && !prunes) return Refusal::kStorage;
  // A part of its first copy would make a full node reject even deletions; see IsFilling.
  if (!node_.CanStoreAll() && !data_.HasCountersOfOthers() && !IsFilling() && !EntriesOf(message).empty() &&
      (!message.last || message.to.IsCoveredBy(version_vector())))
    return Refusal::kStorage;
  if (whole_origin_ && MaySplitEvent(message, version_vector(), *whole_origin_)) return Refusal::kBusy;
  const auto on_loss = [this](const std::string& key, const Version& winner, const Version& loser) {
    OnLoss(key, winner, loser);
  };
  const auto others_may_know_more = [this] { return members_.OthersMayKnowMore(); };
  if (message.IsCatchUp()) data_.table()->ExtendFloor(Finished(message.to));
  const Refusal refusal =
      prunes ? merger_.Prune(message, on_loss) : merger_.Merge(message, others_may_know_more, on_loss);
  if (refusal != Refusal::kNone) return refusal;
  if (prunes) return FinishPruning(link, message);
  if (message.last && (message.full || message.repair_buckets == 0)) {
    CompareOwnWrites(message.to.At(me()));
    data_.RaiseVersionVector(message.to);
    data_.RaiseClientWrites(message.client_writes);
    AdoptRequests(link, message);
  }
  receiver_.Merged(link, message, group_.now_ms);
  if (!EntriesOf(message).empty()) furthest_frame_ = 0;
  if (message.full && !message.last) data_.SetFilling(true);
  if (message.last) EndFillingIfComplete();
  return refusal;
}

// Suppose that this node stored an id without its write, and that the sender then undid the write. A retry
// would report a write that no node has. So the ids commit with the version vector that covers them.
void Replicator::AdoptRequests(LinkId link, const SyncMessage& message) {
  const auto adopt = [this](const RequestRecord& request) {
    data_.table()->NoteProgress(StepsForARecord(request.tag.id.size()));
    if (version_vector().Covers(request.version)) data_.requests()->Adopt(request, &group_.output.batch);
  };
  absl::c_for_each(receiver_.TakeRequests(link, message), adopt);
  if (message.requests) absl::c_for_each(*message.requests, adopt);
}

absl::StatusOr<bool> Replicator::Rescue(RescuePart part) {
  if (rescue_.HasAccepted(part)) return rescue_.memory_bytes() == 0;
  SyncMessage message;
  message.clock = {part.version_vector.Max(), part.store};
  message.progress = message.clock.counter;
  message.to = part.version_vector;
  message.entries = std::make_shared<const std::vector<KeyedVersion>>(part.writes.versions);
  message.last = part.is_last;
  if (absl::Status status = CheckRescue(message); !status.ok()) return status;
  const uint64_t held_bytes = part.number == 0 ? 0 : rescue_.memory_bytes();
  if (absl::Status status = node_.CheckDiskRoom(held_bytes + part.writes.memory_bytes); !status.ok())
    return status;
  if (absl::Status status = rescue_.Add(std::move(part), group_.now_ms); !status.ok()) return status;
  if (!message.last && rescue_.memory_bytes() < data_.table()->command_bytes_max() / 2) return false;
  const absl::Status status = MergeRescued(std::move(message), rescue_.Take());
  if (status.ok()) return true;
  rescue_.Clear();
  return status;
}

// The end counts as the write of a client, because another store would not know these writes either.
absl::Status Replicator::MergeRescued(SyncMessage message, RescuedWrites writes) {
  writer_.EndEvent();
  CompareOwnWrites(message.to.At(me()));
  if (message.to.NewestIncarnation(options_.node_id) > me().incarnation) {
    data_.AddIncarnation({options_.node_id, message.to.NewestIncarnation(options_.node_id)});
    StartNewIncarnation("a rescued store has a newer one");
  }
  for (Proposal& proposal : writes.rewrites) {
    if (absl::Status status = Rewrite(std::move(proposal)); !status.ok()) return status;
  }
  writer_.EndEvent();
  message.entries = std::make_shared<const std::vector<KeyedVersion>>(std::move(writes.versions));
  const size_t first_key_change = key_changes()->Seal();
  const Refusal refusal = merger_.Merge(
      message, [] { return false; }, std::bind_front(&Replicator::OnLoss, this));
  const bool is_complete = refusal == Refusal::kNone && message.last;
  if (is_complete) data_.RaiseVersionVector(message.to);
  MergeSiblings(first_key_change);
  if (is_complete) data_.NoteClientWrite(data_.AddEmptyEvent());
  if (refusal == Refusal::kNone) return absl::OkStatus();
  return MakeError(absl::StatusCode::kDataLoss, reasons::kDataCorrupt,
                   "cannot rescue: the store of this node is damaged, too; see its log");
}

absl::Status Replicator::Rewrite(Proposal proposal) {
  proposal.is_rescued = true;
  if (proposal.transact) {
    if (absl::Status status = Transact(&proposal); !status.ok()) return status;
  }
  if (proposal.operations.empty()) return absl::OkStatus();
  return WriteUnchecked(std::move(proposal), RequestTag()).status();
}

// Suppose that clients have written since the store lost contact. The nodes no longer wait for that store, so
// they may have collected the tombstones of finished jobs, and folded the sums to which it has added. Even
// otherwise, both sides may have taken the same job. So the store has to know all writes of clients.
//
// Suppose that the node adopted the vector while a member had a write that is unreadable in the store. No
// catch-up would bring that write any more. Only the store's own node may be absent, because any new store of
// it has got its data from the others.
absl::Status Replicator::CheckRescue(const SyncMessage& message) const {
  if (!node_.IsDecided()) return CheckReady(Readiness::kStarting);
  if (IsUndoing()) return CheckReady(Readiness::kFilling);
  if (std::optional<absl::Status> refusal = WriteRefusal()) return *std::move(refusal);
  const bool are_entries_covered = absl::c_all_of(EntriesOf(message), [&](const KeyedVersion& entry) {
    return message.to.Covers(entry.version.timestamp);
  });
  if (!are_entries_covered || CheckContent(message, version_vector(), [](size_t) {}) != Refusal::kNone)
    return InvalidInput(reasons::kMessageInvalid,
                        "cannot rescue: a version or the version vector is invalid");
  if (!data_.state().client_writes.IsCoveredBy(message.to)) {
    return Precondition(
        reasons::kRescueTooLate,
        "cannot rescue: clients have made writes that the store does not know, so a merge may "
        "not be exact; 'lamppost rescue' saves the keys in a file instead");
  }
  for (const auto& [origin, counter] : message.to) {
    if (counter <= version_vector().At(origin)) continue;
    if (!members_.IsKnown(origin.node_id) && !members_.IsRemoved(origin.node_id)) {
      return Precondition(reasons::kMemberUnknown,
                          absl::StrCat("cannot rescue: the store has writes of ", Printable(origin.node_id),
                                       ", which this node has never met; use 'rescue --all' and 'load'"));
    }
    for (const Peer& peer : peers()) {
      if (peer.is_retired()) continue;
      const bool may_have_more = members_.IsAnswering(peer)
                                     ? peer.origin() == origin || peer.report().version_vector.At(origin) >
                                                                      version_vector().At(origin)
                                     : peer.node_id() != message.clock.origin.node_id;
      if (!may_have_more) continue;
      return Precondition(reasons::kMemberNotInSync,
                          absl::StrCat("cannot rescue yet: the node is not in sync with ", peer.name(),
                                       ", which may have some of these writes; stop the node of the store, "
                                       "and start or remove every other member"));
    }
  }
  return absl::OkStatus();
}

// Suppose that two nodes have given each other up, so that each needs a full Sync. If both were filling,
// neither would serve, and no client could delete the keys that do not fit. So the lower id sends first. The
// message alone would not show when that is done, because the peer resumes from its earlier snapshot.
bool Replicator::MustSendFullSyncFirst(const SyncMessage& message) const {
  const std::string& sender = message.clock.origin.node_id;
  if (!message.full || sender < options_.node_id || IsFilling()) return false;
  VersionVector known = message.to;
  for (const Peer& peer : peers()) {
    if (!peer.is_retired() && peer.node_id() == sender) known.RaiseAll(peer.report().version_vector);
  }
  return !data_.CappedGcWatermark().IsCoveredBy(known);
}

// Suppose that a member returns with a disk full of keys that have long been deleted, and that the new keys
// sort before them. The full Sync would never reach the ranges that make room. So the node *prunes*: it takes
// only the deletions of the remaining ranges, and then refuses the end, so that the sender begins again. If
// the room still does not suffice, later deletions reach the node in the same way.
bool Replicator::MayPrune(const SyncMessage& message) const {
  return message.full && data_.HasCountersOfOthers() && !message.gc_watermark.IsCoveredBy(version_vector()) &&
         group_.now_ms >= pruning_due_ms_;
}

Refusal Replicator::FinishPruning(LinkId link, const SyncMessage& message) {
  receiver_.Pruned(link, message, group_.now_ms);
  data_.SetFilling(true);
  if (!message.last) return Refusal::kNone;
  pruning_due_ms_ = group_.now_ms + kPruningPauseMs;
  return Refusal::kStorage;
}

// A full Sync splits atomic batches. If it was resumed, it has also brought parts of later ones.
void Replicator::EndFillingIfComplete() {
  if (!data_.state().filling || node_.IsNonmember() || !members_.HasDataOfAllNodes()) return;
  if (!receiver_.IsReceivingFull() && !members_.CanCompletePartiallySynced()) data_.SetFilling(false);
}

void Replicator::OnLoss(const std::string& key, const Version& winner, const Version& loser) {
  if (IsSystemKey(key)) return ConsiderRecord(key, winner, loser);
  if (!ledger_.AddLoss(key, winner, loser)) return;
  if (node_.tracer()->IsOn()) node_.tracer()->MarkConflict(std::string(OwnerOf(key)), winner, loser);
}

// Writes even while client writes are rejected, because the amendments may exist nowhere else. A peer that
// never receives one of the siblings gets the result in the catch-up that covers that sibling.
void Replicator::MergeSiblings(size_t first_key_change) {
  const std::map<std::string, Merger::Siblings> siblings = merger_.TakeSiblings();
  for (const auto& entry : siblings) {
    const std::string& key = entry.first;
    const auto& [held, received] = entry.second;
    std::vector<std::pair<const Version*, const Version*>> lost_headers;  // With their winners.
    const auto on_loss = [&](const Version& winner, const Version& loser) {
      OnLoss(key, winner, loser);
      if (loser.IsHeader()) lost_headers.emplace_back(&loser, &winner);
    };
    action::StoreMerge merged = IsElementKey(key) ? MergeElements(held, received, on_loss)
                                                  : MergeAmendments(held, received, group_.unix_ms, on_loss);
    for (const auto& [loser, winner] : lost_headers) {
      Cutoff cutoff = DecodeAmendments(merged.amendments, UINT64_MAX).value_or(Amendments()).cutoff;
      ledger_.RecordEndedWrites(EndedWrites::Of(key, *winner, *loser, std::move(cutoff)),
                                std::bind_front(&Replicator::WriteRecord, this));
    }
    const absl::StatusOr<const Version*> kept = data_.table()->Find(key);
    LAMPPOST_CHECK(kept.ok() && *kept != nullptr, "a key that has just been merged is in the table");
    const bool has_amendments =
        merged.amendments == (*kept)->amendments ||
        (!IsElementKey(key) && merged.amendments == EncodeAmendments(AmendmentsOf(**kept)));
    if (has_amendments && merged.value == (*kept)->value) continue;
    Proposal proposal;
    proposal.operations.emplace_back(key, std::move(merged));
    proposal.session = RaisedBy(held, RaisedBy(received, {}));
    const absl::Status status = WriteUnchecked(std::move(proposal), RequestTag()).status();
    LAMPPOST_CHECK(status.ok(), "a key that has just been merged is in the table");
    ++merges_;
  }
  CorrectKeyEvents(first_key_change, siblings);
}

// Until its merge, a key holds the sibling with the higher timestamp, which no reader ever sees.
void Replicator::CorrectKeyEvents(size_t first, const std::map<std::string, Merger::Siblings>& siblings) {
  if (!key_changes()->has_events() || siblings.empty()) return;
  for (KeyChange& change : key_changes()->From(first)) {
    if (siblings.contains(change.key))
      std::erase_if(change.events, [](const KeyEvent& event) { return !IsCollection(event.collection); });
  }
  for (const auto& [key, versions] : siblings) {
    if (!IsClientKey(key)) continue;
    AppendKeyEvents(&versions.held, data_.table()->Find(key).value_or(nullptr), group_.unix_ms,
                    &key_changes()->Of(key).events);
  }
}

void Replicator::SetFence(uint64_t fence) {
  writer_.EndEvent();
  node_.SetFence(fence);
  sender_.Renegotiate();
}

absl::StatusOr<size_t> Replicator::Undo(uint64_t kept_counter) {
  LAMPPOST_CHECK(node_.IsDecided(), "a node undoes writes only after it has decided on its incarnation");
  if (IsUndoing()) return 0;
  writer_.EndEvent();
  // Suppose that this node has served alone before. Those writes are final, even if the peer lacks them.
  const uint64_t first_counter = std::max(kept_counter + 1, data_.FirstUnconfirmed());
  const absl::StatusOr<size_t> keys = data_.undo_log()->BeginUndo(
      *store_, kept_counter, [this](size_t bytes) { data_.table()->NoteProgress(StepsForARecord(bytes)); });
  if (!keys.ok()) return keys;
  data_.requests()->ForgetOwnFrom(first_counter, &group_.output.batch);
  ++undos_;
  sender_.StartIncarnation();  // Forgets the unsent copies of the writes.
  ledger_.BeginUndo();
  ContinueUndo();
  return keys;
}

// The table keeps each key that the undo has changed until the commit, with its earlier and its present
// value. So the group reads ahead only once many keys have fitted, which shows that they are small.
void Replicator::ContinueUndo() {
  constexpr size_t kPrefetchedKeys = 256;
  const uint64_t read_bytes_end = data_.table()->read_bytes() + options_.undo_group_bytes;
  for (size_t steps = 1; IsUndoing(); ++steps) {
    if (steps % kPrefetchedKeys == 0) Prefetch(data_.undo_log()->NextKeys(kPrefetchedKeys));
    if (absl::StatusOr<UndoLog::Step> step = merger_.TakeUndoStep(); step.ok()) {
      UndoKey(*std::move(step));
    } else {
      group_.Warn(absl::StrCat("cannot undo the writes of a key, so they merge: ", step.status().message()));
    }
    if (data_.table()->read_bytes() >= read_bytes_end) return;
  }
}

// An undone resolution opens its conflict again. Only the value that it has written gets a new entry.
void Replicator::UndoKey(UndoLog::Step step) {
  const std::string& key = step.key;
  const Version* const present =
      ledger_.HasRoomForUndone() && !IsSystemKey(key) ? *data_.table()->Find(key) : nullptr;
  const std::optional<Version> undone = present == nullptr ? std::nullopt : std::make_optional(*present);
  if (undo_observer_) undo_observer_(key, step.before);
  merger_.Restore(key, std::exchange(step.before, std::nullopt));
  for (Version& received : step.received) {
    const size_t first_key_change = key_changes()->Seal();
    merger_.MergeAgain({key, std::move(received)},
                       [this](const std::string& key, const Version& winner, const Version& loser) {
                         OnLoss(key, winner, loser);
                       });
    MergeSiblings(first_key_change);
  }
  // Also without an entry, this read lets the restored value count towards the bytes of the group.
  const Version* const restored = *data_.table()->Find(key);
  if (undone) ledger_.AddUndone(key, restored, *undone);
}

void Replicator::ReceiveAnswer(PeerIndex index, const SyncAnswer& answer) {
  LAMPPOST_CHECK(index < peers().size(), "the index names a peer");
  writer_.EndEvent();
  const bool is_first_answer = !peers()[index].has_answered();
  const uint64_t taken_before = peers()[index].report().version_vector.At(me());
  if (members_.IsOutsiderTo(answer)) node_.AdoptClusterId(ClusterId::FromFinal(cluster_id().value));
  const bool is_accepted = members_.AcceptAnswer(index, answer);
  node_.set_misplaced(members_.IsInForeignCluster());
  if (!is_accepted) return;
  if (answer.version_vector.At(me()) > taken_before) members_.mutable_peer(index)->ResetFurthestFrame();
  CompareOwnWrites(std::max(answer.version_vector.At(me()), answer.incoming.At(me())));
  if (ImpliesMembership(answer.refusal)) {
    node_.AdoptClusterId(answer.cluster_id);
    if (!cluster_id().is_final && !holds_cluster_id_ && members_.AllShare(cluster_id()))
      node_.AdoptClusterId(ClusterId::FromFinal(cluster_id().value));
    const bool needs_incarnation = node_.AcceptedByPeer();
    if (needs_incarnation) StartNewIncarnation("another process had its node id");
  }
  sender_.HandleAnswer(index, answer, IsReceiving());
  ConsiderRefusal(peers()[index], answer);
  if (data_.state().filling && members_.IsOutsider()) node_.BecomeNonmember();
  EndFillingIfComplete();
  if (node_.IsNonmember() || members_.ShowsMissingData(peers()[index], is_first_answer))
    data_.SetFilling(true);
}

// Decides what the refusal of a peer says about this node.
void Replicator::ConsiderRefusal(const Peer& peer, const SyncAnswer& answer) {
  const uint64_t newest = answer.version_vector.NewestIncarnation(options_.node_id);
  const Refusal refusal = answer.refusal;
  // Reacts once, however many messages of the old incarnation are rejected.
  if (refusal == Refusal::kFenced && node_.IsDecided() && newest > node_.state().incarnation)
    StartNewIncarnation("a peer knows a newer incarnation");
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
void Replicator::OnReportedRemoved(uint64_t newest) {
  if (node_.state().removed || node_.state().birth > newest) return;
  if (!data_.HasOnlyOwnWrites()) return BecomeRemoved();
  if (!node_.IsDecided()) return;
  if (node_.state().incarnation <= newest) StartNewIncarnation("it was removed, and has a new disk");
  node_.RenewBirth();
}

void Replicator::BecomeRemoved() {
  if (node_.state().removed) return;
  node_.BecomeRemoved();
  sender_.RestartCatchUps();
}

void Replicator::ProcessChangedRecords() {
  bool have_members_changed = false;
  for (const std::string& key : data_.table()->TakeChangedSystemKeys()) {
    // The changed version is staged, so this does not read the store.
    const absl::StatusOr<const Version*> version = data_.table()->Find(key);
    if (!version.ok()) continue;
    if (IsLedgerKey(key)) ledger_.OnRecordChanged(key, *version);
    if (*version == nullptr) continue;
    floors_.OnRecord(key, **version);
    const std::optional<NamedRecord> named = ReadMemberRecord(key, **version);
    if (!named) continue;
    if (auto extended = members_.ExtendRemoval(*named))
      corrections_.emplace_back(key, EncodeMemberRecord(*extended));
    ApplyRecord(*named, (*version)->timestamp);
    have_members_changed = true;
  }
  if (have_members_changed) members_.KeepOnePeerOfPair();
}

void Replicator::ApplyRecord(const NamedRecord& named, const Timestamp& timestamp) {
  const auto& [node_id, record] = named;
  // A member that rejects the node's old disk reports through its version vector which incarnation the new
  // one must exceed.
  if (data_.version_vector().NewestIncarnation(node_id) < record.barred_birth)
    data_.AddIncarnation({node_id, record.barred_birth});
  members_.Apply(named, timestamp);
  const bool is_removed = node_id == options_.node_id && record.state == MemberState::kRemoved;
  if (is_removed && IsBarred(record, node_.state().birth)) BecomeRemoved();
}

// Detects that a system record has overwritten another one without knowing it, for example a removal. The
// missing knowledge is then written again.
void Replicator::ConsiderRecord(const std::string& key, const Version& winner, const Version& loser) {
  if (!winner.value || !loser.value) return;
  if (Corrected(key, winner.value->bytes, loser.value->bytes))
    corrections_.emplace_back(key, loser.value->bytes);
}

// Runs in the same group, so that the knowledge cannot be lost with the process. Other messages of the group
// may have corrected the record already.
void Replicator::CorrectRecords() {
  for (const auto& [key, known] : std::exchange(corrections_, {})) {
    const absl::StatusOr<const Version*> present = data_.table()->Find(key);
    if (!present.ok() || *present == nullptr || !(*present)->value) continue;
    auto corrected = Corrected(key, (*present)->value->bytes, known);
    if (!corrected) continue;
    const std::string name = key.substr(1);
    group_.Note(
        absl::StrCat("corrects the record ", name, ": its writer did not have the latest information"));
    Proposal proposal;
    proposal.operations.emplace_back(key, action::Put{{Value::Kind::kData, *std::move(corrected)},
                                                      Expiry::At((*present)->expires_unix_ms)});
    const auto written =
        IsLedgerKey(key) ? WriteUnchecked(std::move(proposal), RequestTag()) : WriteNow(std::move(proposal));
    if (!written.ok()) {
      group_.Note(absl::StrCat("cannot correct the record ", name, ": ", written.status().message()));
    }
  }
}

// As soon as the cluster has membership records, writes the missing ones of all known peers, so that nodes
// that join later learn about every member. Waits while catch-ups are in progress, because they may contain
// the records.
void Replicator::RecordPeers() {
  if (IsReceiving() || members_.records().empty() || !node_.IsDecided()) return;
  if (WriteRefusal()) return;
  Proposal missing;
  members_.AddMissingRecords(&missing);
  if (missing.operations.empty()) return;
  if (const auto written = WriteNow(std::move(missing)); !written.ok()) {
    group_.Note(absl::StrCat("cannot record the members: ", written.status().message()));
  }
}

VersionVector Replicator::Finished(const VersionVector& version_vector) const {
  return FinishedEntries(version_vector,
                         [this](const std::string& node_id) { return members_.IsRemoved(node_id); });
}

// Lets stored contexts and sessions omit finished incarnations. A floor record lists only writes that all
// members have, because the causal context of a write contains the session as the client has sent it.
void Replicator::RaiseFloors() {
  if (group_.now_ms < floors_due_ms_) return;
  floors_due_ms_ = group_.now_ms + options_.heartbeat_ms;
  const VersionVector finished = Finished(data_.version_vector());
  data_.table()->ExtendFloor(finished);
  VersionVector unrecorded;
  for (const auto& [origin, counter] : finished) {
    const bool is_new = counter > floors_.recorded().At(origin);
    if (is_new && members_.CountHolders({counter, origin}) == member_count())
      unrecorded.Raise(origin, counter);
  }
  if (unrecorded.size() < options_.floor_entries_min || !node_.IsDecided() || IsFilling()) return;
  if (!members_.IsFirstResponding() || WriteRefusal()) return;
  Proposal proposal;
  proposal.operations.push_back(floors_.NewRecord(me(), unrecorded));
  (void)WriteNow(std::move(proposal));  // After an error, sessions stay long until the next attempt.
}

Horizon Replicator::AdvanceHorizon() {
  return horizon_.Advance({members_.StableAmongAwaited(), group_.unix_ms}, data_.version_vector(), peers());
}

// In a cluster, a node also acts for the nodes that cannot: removed ones, and full ones, which lack the
// writes that might extend a value. A node that does not wait for all members acts for all of them, because
// the others may still be waiting.
bool Replicator::ExpiresFor(const std::string& node_id) const {
  if (expiry_duty_ != ExpiryDuty::kOwn) return expiry_duty_ == ExpiryDuty::kAll;
  const auto is_full = [&](const Peer& peer) {
    return peer.node_id() == node_id && peer.link().early_tombstones().IsPeerFull(group_.now_ms);
  };
  return node_id == options_.node_id || ExpiresEarly() || absl::c_any_of(peers(), is_full) ||
         (members_.IsRemoved(node_id) && members_.IsFirstResponding());
}

uint64_t Replicator::FirstExpiryUnixMs() const {
  uint64_t first_unix_ms = UINT64_MAX;
  for (const auto& [origin, counter] : version_vector()) {
    if (ExpiresFor(origin.node_id))
      first_unix_ms = std::min(first_unix_ms, collector_.FirstExpiryUnixMs(origin.node_id));
  }
  return first_unix_ms;
}

// Removes expired values and empty collections. The removals of a group are one event.
//
// Suppose that a primary removes an expired lock, and fails before its replica has the removal. A client then
// takes the lock at the new primary. A late merge of the removal would give the lock another version, so the
// removal is undoable.
void Replicator::ExpireDue() {
  if (!node_.IsDecided() || !node_.CanStore()) return;
  const auto expires_for = [this](const std::string& node_id) { return ExpiresFor(node_id); };
  const auto get_horizon = [this] { return AdvanceHorizon(); };
  std::vector<std::string> emptied = collector_.SweepCollections(get_horizon, expires_for);
  // Suppose that a member which is given up has sent a header, but not yet its elements. The horizon does not
  // wait for them, and the removal would end them everywhere.
  std::erase_if(emptied, [this](const std::string& key) {
    return members_.HasGivenUpAny() && !IsWithin(version_vector(), **data_.table()->Find(key));
  });
  if (DeletionRefusal()) return;
  using Expired = GarbageCollector::Expired;
  const bool is_undoable = expiry_duty_ == ExpiryDuty::kAll;
  const std::vector<std::string> expired =
      collector_.FindExpired(get_horizon, expires_for,
                             authority_ == Authority::kSole ? Expired::kByOwnClock : Expired::kWithinHorizon,
                             is_undoable && writer_.logs_undoable());
  std::vector<std::string> keys;
  absl::c_set_union(expired, emptied, std::back_inserter(keys));
  if (keys.empty()) return;
  Proposal proposal;
  proposal.is_undoable = is_undoable;
  for (std::string& key : keys) proposal.operations.emplace_back(std::move(key), action::RemoveExpired());
  writer_.EndEvent();
  const absl::StatusOr<WriteResult> removal = WriteNow(std::move(proposal));
  removal.ok() ? collector_.NoteRemoval(removal->version.counter) : collector_.FindExpiredAgain();
  writer_.EndEvent();
}

// Like the writes of clients, evictions wait for a follower that is far behind.
void Replicator::LimitData(bool serves) {
  if (node_.CanStore()) evictor_.CountExpiries();
  if (!options_.eviction.MayEvict()) return;
  if (!serves || !node_.IsDecided() || readiness() != Readiness::kReady || DeletionRefusal())
    return evictor_.StandBy();
  if (IsCongested()) return;
  evictor_.Evict([this](std::vector<Operation> evictions) {
    Proposal proposal;
    proposal.operations = std::move(evictions);
    proposal.is_undoable = true;
    writer_.EndEvent();
    const absl::Status status = WriteUnchecked(std::move(proposal), RequestTag()).status();
    writer_.EndEvent();
    return status;
  });
}

absl::Status Replicator::WriteRecord(std::vector<Operation> operations) {
  Proposal proposal;
  proposal.operations = std::move(operations);
  return WriteUnchecked(std::move(proposal), RequestTag()).status();
}

// Writes the system records that this group requires.
void Replicator::WriteRecords() {
  const auto write = std::bind_front(&Replicator::WriteRecord, this);
  ledger_.RecordLosses(write);
  CorrectRecords();
  ProcessChangedRecords();
  if (!node_.IsDecided() || node_.state().removed || !node_.CanStore()) return;
  ledger_.EnforceBounds(members_.IsFirstResponding() || IsUndoing(), write);
  ProcessChangedRecords();
}

// The sweep of this group may have dropped lost elements, whose entries need counters.
void Replicator::ReleaseClock() {
  ProcessChangedRecords();
  ledger_.RecordLosses(std::bind_front(&Replicator::WriteRecord, this));
  node_.ReleaseClock();
}

Output Replicator::TakeOutput() {
  writer_.EndEvent();
  ProcessChangedRecords();
  if (!node_.IsClockReleased()) WriteRecords();
  sender_.PushWrites(/*is_awaited=*/!held_replies_.replies().empty() || data_.HasUnconfirmed());
  held_replies_.TakeDue(
      group_.now_ms, [this](const Timestamp& version) { return members_.CountHolders(version); },
      &group_.output.replies);
  CompleteAnswers();
  if (!node_.IsClockReleased()) node_.RenewReservation(group_.output.replies.size());
  collector_.CountExpiries();
  // Without a replica, the end of the undo log has to commit with the new epoch or fence.
  data_.WriteTo(&group_.output.batch, /*may_delay_clean_up=*/writer_.logs_undoable());
  if (group_.changes_state) {
    group_.output.batch.Put(Space::kMeta, std::string(kStateKey),
                            EncodeStateOf(node_.state(), data_.state()));
    group_.changes_state = false;
  }
  group_.output.next_expiry_unix_ms = data_.table()->NextExpiryInGroup(group_.unix_ms);
  data_.table()->ReleaseLargeGroup();
  if (node_.tracer()->IsOn()) group_.output.trace = node_.tracer()->Take();
  return std::exchange(group_.output, Output());
}

// The answers report the version vector that the batch makes durable.
void Replicator::CompleteAnswers() {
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

absl::Status Replicator::Commit(WriteBatch* batch, Storage* storage) {
  if (const absl::Status& status = data_.table()->collections()->status(); !status.ok()) return status;
  if (!batch->empty()) {
    const absl::Status status = storage->Consume(batch, Durability::kInterval);
    if (!status.ok()) return status;
  }
  data_.Committed();
  // Until the incarnation is decided, the store may be an older copy.
  if (node_.IsDecided()) storage->MarkLatest();
  return absl::OkStatus();
}

// While deletions are rejected, the searches pause or can wait.
uint64_t Replicator::NextTimeoutMs() const {
  if (IsUndoing()) return MayContinueUndo() ? 0 : UINT64_MAX;
  if (evictor_.HasWork() && !IsCongested()) return 0;
  const uint64_t send_ms = sender_.NextTimeoutMs();
  return collector_.NextTimeoutMs() < send_ms && !DeletionRefusal() ? collector_.NextTimeoutMs() : send_ms;
}

bool Replicator::IsFilling() const {
  if (IsUndoing()) return true;
  // Own writes may have hidden that the node is new. Then only the first copy of the peers' data shows it.
  const bool has_part_of_first_copy = data_.HasPartiallySynced() && !data_.HasCountersOfOthers();
  if (has_part_of_first_copy && !keeps_part_of_first_copy_ && member_count() > 1) return true;
  return (data_.state().filling && member_count() > 1) ||
         (data_.IsBehindGcWatermark() && members_.OthersMayKnowMore());
}

void Replicator::AbandonCopy() {
  KeepPartOfFirstCopy();
  data_.AbandonCopy();
}

Readiness Replicator::readiness() const {
  if (node_.state().removed || node_.IsNonmember() || node_.IsMisplaced()) return Readiness::kNotAMember;
  if (IsFilling()) return Readiness::kFilling;
  const bool may_lack_all = !node_.IsDecided() && data_.state().max_write == 0 && member_count() > 1;
  return may_lack_all ? Readiness::kStarting : Readiness::kReady;
}

// A node with a new disk is ready while it reaches no peer. Its version vector lacks the member then.
absl::Status Replicator::CheckCanFill(const Identity& member) const {
  if (member.cluster != options_.cluster)
    return Precondition(reasons::kClusterMismatch, absl::StrCat("it belongs to cluster ", options_.cluster));
  if (!members_.IsKnown(member.node_id) || members_.IsRemoved(member.node_id) ||
      version_vector().NewestIncarnation(member.node_id) == 0)
    return Precondition(reasons::kMemberUnknown,
                        "it has never received the caller's data, or has removed it");
  return CheckReady(readiness());
}

bool Replicator::Converged() const {
  for (const Peer& peer : peers()) {
    if (peer.is_retired()) continue;
    if (!peer.link().IsReplicating() || group_.now_ms - peer.last_answer_ms() > options_.answer_fresh_ms)
      return false;
    if (!Agree(peer.report().version_vector, data_.version_vector()) ||
        peer.report().content_hash != data_.state().hash.Total())
      return false;
  }
  return node_.IsDecided();
}

std::optional<VersionVector> Replicator::ClusterWriteBound() const {
  if (!node_.IsDecided() || IsFilling()) return std::nullopt;
  VersionVector cluster_write_bound = data_.version_vector();
  cluster_write_bound.Raise(me(), UINT64_MAX);
  for (const Peer& peer : peers()) {
    if (peer.is_retired()) continue;
    const bool is_known =
        members_.IsAnswering(peer) && peer.link().state() != LinkState::kRefused && peer.incarnation() != 0;
    if (!is_known) return std::nullopt;
    cluster_write_bound.RaiseAll(peer.Known());
    cluster_write_bound.Raise(peer.origin(), UINT64_MAX);
  }
  return cluster_write_bound;
}

}  // namespace lamppost::kv
