#include "services/kv/core/failover/failover.h"

#include <algorithm>
#include <tuple>
#include <utility>

#include "absl/algorithm/container.h"
#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/failover/loss.h"
#include "services/kv/core/store/record.h"

namespace lamppost::kv {
namespace {

// If two primaries meet, the higher id normally yields. The lower id yields only if it has been behind for
// this long. By then its peer no longer counts it as close, and so does not yield, too.
constexpr uint64_t kFarBehindMs = 1200;
// How long clients wait for an undo, before they get errors.
constexpr uint64_t kUndoWaitMs = 1000;

// Nodes exchange writes only if both numbers are equal. Suppose that B has served alone, which raises its
// claims. A's unconfirmed writes then cannot reach B, even if an election raises A's fence to that of B.
uint64_t ReplicatorFenceOf(const ElectionState& state) {
  return (state.claims << 32) + state.fence;
}

bool HasRole(const Contact* peer, Role role) {
  return peer != nullptr && peer->state().role == role;
}

bool VotesFor(const Contact& peer, const Origin& candidate) {
  return peer.state().role == Role::kVoter && peer.state().leader == candidate;
}

// The rank only saves time. Any candidate is safe, because it first collects the writes of its voter.
auto RankOf(const Origin& node, const ElectionState& own, const ElectionState& other) {
  const bool is_successor = own.successor == node.node_id || other.successor == node.node_id;
  return std::make_tuple(own.MayStand(), own.loss == Loss::kNone, is_successor, own.is_in_sync,
                         own.service_level, own.epoch.Includes(node) ? own.epoch.number : 0);
}

}  // namespace

Failover::Failover(const FailoverOptions& options, const ReplicatorView* replicator, PairControl* control,
                   EpochRecord record)
    : options_(options),
      replicator_(replicator),
      control_(control),
      detector_(&options_, replicator),
      report_(&options_, replicator, &detector_),
      record_(std::move(record)),
      pending_loss_(record_.loss) {
  if (record_.writer.node_id.empty()) {
    record_.writer.node_id = replicator->options().node_id;
    // A store replaces a damaged one only after the peer has vouched that it has all acknowledged writes.
    record_.is_store_new = !replicator->options().replaces_store;
    // A restored store has a final id from the start, even if its snapshot has no keys.
    record_.is_store_blank =
        record_.is_store_new && !replicator->cluster_id().is_final && replicator->data_state().keys == 0;
    record_.accepted_parts = replicator->data().PartiallySynced();
  }
  state_.epoch = record_.epoch;
  state_.fence = record_.fence;
  state_.claims = record_.claims;
  state_.is_store_new = record_.is_store_new;
  state_.is_store_blank = record_.is_store_blank;
  // The previous process may have given a lease just before it ended, unless it was serving alone.
  const Epoch& epoch = state_.epoch;
  const bool was_alone = epoch.in_sync.size() == 1 && epoch.primary.node_id == replicator->options().node_id;
  if (!was_alone && replicator->members().count() > 1) lease_given_ms_ = 0;
}

absl::StatusOr<std::unique_ptr<Failover>> Failover::Open(const FailoverOptions& options,
                                                         const ReplicatorView* replicator,
                                                         PairControl* control, const StoreReader& store,
                                                         std::string witness_url) {
  absl::StatusOr<EpochRecord> record = ReadEpochRecord(store);
  if (!record.ok()) return record.status();
  std::unique_ptr<Failover> failover(new Failover(options, replicator, control, *std::move(record)));
  failover->record_.is_forced &= !witness_url.empty();
  failover->record_.yields_to_peer |= witness_url.empty() && !failover->record_.witness_url.empty();
  if (failover->record_.has_abandoned_copy) control->KeepPartOfFirstCopy();
  control->HoldClusterId(!witness_url.empty() && failover->state_.is_store_new);
  if (!witness_url.empty()) failover->OpenWitness(std::move(witness_url));
  control->SetFence(ReplicatorFenceOf(failover->state_));
  control->SetAuthority(failover->authority());
  control->SetExpiryDuty(failover->expiry_duty());
  failover->UpdateReport();
  return failover;
}

// Chooses the store's name for the witness's record. With a new name, it cannot claim until it was in sync.
//
// | the store                                       | gets a new name, because                            |
// | is new or restored                              | it lacks writes                                     |
// | had another witness, or none                    | the record has missed the events of that time       |
// | may have lost power with interval               | it may lack acknowledged writes                     |
// | may have lost power as the primary of a replica | that replica may have writes which this store lacks |
//
// In the last row, the primary may have sent unacknowledged writes before its fsync. It cannot undo writes
// that it has lost. So if it served alone, they would later merge with its newer writes.
void Failover::OpenWitness(std::string url) {
  const ReplicatorOptions& options = replicator_->options();
  const bool has_sent_early =
      state_.epoch.primary.node_id == options.node_id && state_.epoch.in_sync.size() > 1;
  const bool keeps_name =
      record_.witness_url == url && (options.continuity == Continuity::kProven ||
                                     (record_.durability == Durability::kSync && !has_sent_early));
  state_.witness = {.url = std::move(url), .store = keeps_name ? record_.store : options.boot_id};
  witness_.emplace(&options_, replicator_, &detector_, state_.witness, record_.is_forced);
}

// Inputs.

// Suppose that this node is in a long step, while the primary drops it, serves alone, and restarts. The next
// Step no longer reaches the process that has claimed. So its heartbeat must end the admission at once.
void Failover::Receive(Heartbeat heartbeat) {
  is_heartbeat_due_ |= detector_.Receive(std::move(heartbeat));
  if (primary() == nullptr && detector_.latest().state.claims > state_.claims) is_admitted_ = false;
}

void Failover::Drained(uint64_t route_version) {
  Primary* const primary = std::get_if<Primary>(&role_);
  if (primary != nullptr && primary->resignation && route_version == route_.version)
    primary->resignation->is_drained = true;
}

absl::Status Failover::HandOver(const std::string& node_id) {
  Primary* const primary = std::get_if<Primary>(&role_);
  if (primary == nullptr) {
    return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kNotPrimary,
                     "cannot hand over: this node is not the primary; ask the primary");
  }
  if (node_id == state_.leader.node_id) return absl::OkStatus();
  if (absl::c_none_of(state_.epoch.in_sync, [&](const Origin& node) { return node.node_id == node_id; })) {
    return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kMemberNotInSync,
                     "cannot hand over: that node is not in sync; wait until the status lists it");
  }
  Resign(node_id, "an operator has asked for it", primary);
  return absl::OkStatus();
}

absl::Status Failover::Force() {
  // The latest heartbeat may be from an earlier process than the one that has just begun to answer.
  const bool is_peer_arriving = detector_.peer() == nullptr && detector_.IsPeerArriving();
  const bool is_state_unknown = is_peer_arriving || detector_.HearsIncompatiblePeer();
  const bool is_peer_live = detector_.peer() != nullptr || detector_.IsPeerBusy() || is_state_unknown;
  const bool has_loss = pending_loss_ != Loss::kNone && !is_state_unknown;
  if (is_peer_live && !(has_loss && IsNodeToForce(replicator_->me(), state_, detector_.latest()))) {
    const std::string& node_id = detector_.latest().sender.node_id;
    return MakeError(
        absl::StatusCode::kFailedPrecondition, reasons::kMemberIsLive,
        absl::StrCat("cannot force the node to serve alone: ", node_id.empty() ? "its peer" : node_id,
                     has_loss ? " has the data that is left; force that node"
                              : " still answers; wait until both are in sync, or stop that node for good"));
  }
  const bool is_receiving = is_peer_live && replicator_->members().CanCompletePartiallySynced();
  const auto is_answering = [this](const Peer& peer) { return replicator_->members().IsAnswering(peer); };
  abandons_copy_ = replicator_->readiness() == Readiness::kFilling && !replicator_->data().IsUndoing() &&
                   !is_peer_live && absl::c_none_of(replicator_->peers(), is_answering);
  const absl::Status status = abandons_copy_
                                  ? absl::OkStatus()
                                  : CheckReady(is_receiving ? Readiness::kFilling : replicator_->readiness());
  // Without a witness, a force lasts only until the next claim.
  record_.is_forced |= status.ok() && (witness_ || !has_claim_);
  return status;
}

// The step.

void Failover::Step(uint64_t now_ms, ServiceLevel service_level) {
  NoticePause(now_ms);
  stepped_ms_ = alive_ms_ = now_ms;
  if (const std::optional<Heartbeat> unreadable = detector_.TakeUnreadable())
    control_->NoteUnreadable({unreadable->sender.node_id, unreadable->boot_id}, unreadable->dialect);
  // Suppose that the primary keeps falling silent for just over the timeout. The replica would close its
  // connections each time, but never get to claim. So it keeps following until it may claim.
  detector_.Update(now_ms, /*grace_ms=*/state_.role == Role::kReplica ? options_.head_start_ms() : 0);
  // An incompatible primary cannot tell this node that it has dropped it.
  if (primary() == nullptr && detector_.peer() == nullptr && detector_.HearsIncompatiblePeer())
    is_admitted_ = false;
  state_.service_level = service_level;
  if (std::exchange(abandons_copy_, false)) {
    report_.Log("goes on with only a part of the data, because an operator has forced it during its copy",
                Severity::kWarning);
    control_->AbandonCopy();
    record_.has_abandoned_copy = true;
  }
  NoteAddresses();
  UpdateLoss();
  if (replicator_->IsIncarnationDecided()) Decide();
  UpdateInSync();
  // This comes after Decide, so that a node which has just become a replica ignores a late grant.
  PursueClaim();
  UpdateInSync();
  AcceptOrphanedParts();
  LeaveNewStore();
  NoteMissedWrites();
  ConfigureReplicator();
  control_->SetAuthority(authority());
  const Contact* const peer = detector_.peer();
  const bool is_needed = is_admitted_ && peer != nullptr && !peer->state().is_stopping;
  has_stopped_ = state_.is_stopping && !is_needed;
  UpdateRoute();
  control_->SetExpiryDuty(expiry_duty());
  UpdateReport();
}

void Failover::NoticePause(uint64_t now_ms) {
  const bool is_long = now_ms >= alive_ms_ + options_.long_pause_ms();
  if (!is_long || !is_admitted_ || state_.epoch.in_sync.size() < 2) return;
  if (!woke_ms_) {
    report_.Log(absl::StrCat("has stood still for ", now_ms - alive_ms_,
                             " ms, and asks the other members whether it is still in sync"));
  }
  woke_ms_ = now_ms;
}

// Whether the contact has heard from this node since its pause. A heartbeat that has waited in a buffer
// during the pause proves nothing.
bool Failover::HasFreshEcho(const Contact& contact) const {
  return contact.latest.heard.sent_ms >= woke_ms_.value_or(0);
}

// | the node                                           | is in sync | because                           |
// | was not admitted since its start, or was dropped   | no         | it may lack acknowledged writes   |
// | has woken from a long pause, and has no fresh news | no         | its peer may have gone on alone   |
// | is in the middle of a catch-up, as a candidate is  | no         | it may have half of a transaction |
// | otherwise                                          | yes        |                                   |
void Failover::UpdateInSync() {
  state_.is_in_sync = is_admitted_ && !woke_ms_ && replicator_->data().HasWholeEvents(state_.epoch.primary);
}

// A catch-up can leave half of a transaction, so a replica refuses one until it has learned that it is
// dropped. But a candidate must accept one from its voter, and every node must finish one that has begun.
void Failover::ConfigureReplicator() {
  const Origin& origin = state_.epoch.primary;
  const bool stays_whole =
      is_admitted_ && state_.leader != replicator_->me() && replicator_->data().HasWholeEvents(origin);
  control_->RequireWholeEvents(stays_whole ? std::make_optional(origin) : std::nullopt);
  const std::vector<Peer>& peers = replicator_->peers();
  for (PeerIndex i = 0; i < peers.size(); ++i) {
    control_->SetFollowerState(
        i, primary() == nullptr ? FollowerState::kOut : primary()->in_sync_set.StateOf(peers[i].origin()));
  }
}

// Only the peer knows the address at which it reaches this node.
void Failover::NoteAddresses() {
  if (!witness_) return;
  if (const std::string& own = detector_.latest().receiver_address; !own.empty()) record_.own_address = own;
  const std::optional<PeerIndex> peer = detector_.OnlyPeer();
  if (peer && !record_.own_address.empty())
    witness_->set_addresses({record_.own_address, replicator_->peers()[*peer].address()});
}

// Suppose that two blank stores wait, and that the operator gives one node a backup or its old store. The
// other node must then take the cluster id of that data. So it keeps its own one provisional while it waits.
//
// Suppose that two blank stores begin while the witness does not answer. The primary stops being blank before
// its replica gets in sync. So each node notes such a start from the election on.
void Failover::LeaveNewStore() {
  if (state_.is_store_blank) {
    has_begun_blank_ |= detector_.latest().state.is_store_blank && witness_ && witness_->has_failed();
    has_begun_blank_ &= state_.role != Role::kWaiting && !record_.is_forced;
  }
  if (MayServe() || HasInSyncPeer()) state_.is_store_new = state_.is_store_blank = false;
  const bool waits = state_.role == Role::kWaiting || pending_loss_ != Loss::kNone;
  control_->HoldClusterId(witness_ && state_.is_store_new && waits);
}

// Sets the loss for which this node waits: its own, or else its peer's. After a restart, the stored loss
// stays until the peer is heard. The first echo follows this, so a new peer never sees an older result.
//
// Suppose that A has lost its store during a full Sync to B, starts empty, and ends its wait before B
// returns. A is then no longer new, but it must stop for B's mix of old and new data, too.
void Failover::UpdateLoss() {
  state_.loss = FindOwnLoss();
  const Heartbeat& peer = detector_.latest();
  if (state_.loss != Loss::kNone || record_.is_forced) {
    pending_loss_ = state_.loss;
  } else if (peer.boot_id != 0) {
    const bool is_shared = state_.is_store_new || (!peer.state.is_store_new && peer.heard.sent_ms != 0);
    pending_loss_ = is_shared ? peer.state.loss : Loss::kNone;
  }
  record_.loss = pending_loss_ == Loss::kUnknown ? Loss::kNone : pending_loss_;
}

// A node that serves has already shown its data to clients, so it reports no loss and goes on. The exception
// is an orphaned full Sync, because even a primary shows no data during a full Sync.
Loss Failover::FindOwnLoss() const {
  if (record_.is_forced) return Loss::kNone;
  if (control_->HasOrphanedFullSync()) return Loss::kRestOfSync;
  if (MayServe() || !detector_.latest().state.is_store_new) return Loss::kNone;
  return FindLossBesideNewStore({*replicator_, state_, record_, detector_, witness_ ? &*witness_ : nullptr});
}

// A peer that has just started has no incarnation until it knows whether its disk is the one that was in
// sync. Until then, this node ignores its fence and its claims. The loop lets a new role step at once.
void Failover::Decide() {
  if (const Contact* const peer = detector_.peer(); peer != nullptr && peer->origin().incarnation != 0) {
    SettleUnconfirmed(*peer);
    RaiseFence(peer->state().fence, peer->state().claims);
  }
  // During a large undo, the node may have half of a transaction. So it neither follows nor votes.
  if (replicator_->data().IsUndoing()) {
    if (state_.role != Role::kWaiting) BecomeWaiting("it undoes its unacknowledged writes");
    return;
  }
  for (size_t before = std::variant_npos; std::exchange(before, role_.index()) != role_.index();) {
    UpdateInSync();
    std::visit([this](auto& role) { StepAs(&role); }, role_);
  }
}

// An unconfirmed write stays in the undo log, in every role and across restarts, until:
//
// | the peer has it          | it is confirmed, because the peer cannot serve without it any more |
// | this node gets a claim   | it is confirmed; see ServeAlone                                    |
// | the peer has a new claim | it is undone, before this node adopts the peer's fence             |
//
// In a cut without a witness, both nodes get a claim, and stay primaries until their writes have merged.
void Failover::SettleUnconfirmed(const Contact& peer) {
  const uint64_t kept = detector_.CounterAt(peer, record_.writer);
  const bool have_both_served = has_claim_ && !witness_;
  if (peer.state().claims <= state_.claims || have_both_served) return control_->Confirm(kept);
  record_.has_missed_writes = true;
  is_admitted_ = false;
  if (primary() != nullptr) BecomeWaiting(absl::StrCat(peer.node_id(), " has served alone"));
  if (replicator_->data().HasUnconfirmed() && MustUndo(peer)) report_.LogUndo(control_->Undo(kept));
  control_->Confirm(UINT64_MAX);
}

bool Failover::MustUndo(const Contact& peer) const {
  return IsUndoSafe(
      {.has_witness = witness_ && !peer.state().witness.url.empty(),
       .knows_writer = peer.latest.version_vector.NewestIncarnation(record_.writer.node_id) != 0,
       .has_confirmed = state_.epoch.primary == record_.writer && state_.epoch.Includes(peer.origin()),
       .has_partial_writes = peer.latest.partial_writes.At(record_.writer) != 0});
}

void Failover::RaiseFence(uint64_t fence, uint64_t claims) {
  if (fence <= state_.fence && claims <= state_.claims) return;
  state_.fence = std::max(state_.fence, fence);
  state_.claims = std::max(state_.claims, claims);
  control_->SetFence(ReplicatorFenceOf(state_));
  if (Candidate* const candidate = std::get_if<Candidate>(&role_)) candidate->writes_of_voter.reset();
}

// Elections.

void Failover::StepAs(Waiting*) {
  const Contact* const peer = detector_.peer();
  if (HasRole(peer, Role::kPrimary)) return Follow(*peer, /*is_new=*/true);
  if (HasRole(peer, Role::kCandidate)) return Become<Voter>(peer->origin());
  if (peer == nullptr || !MayStand() || !HasBetterRankThan(*peer)) return;
  Become<Candidate>(replicator_->me());
  RaiseFence(NextNumber(), state_.claims);
}

bool Failover::HasBetterRankThan(const Contact& peer) const {
  const auto own = RankOf(replicator_->me(), state_, peer.state());
  const auto other = RankOf(peer.origin(), peer.state(), state_);
  return own > other || (own == other && replicator_->me().node_id < peer.node_id());
}

// A voter has adopted the candidate's fence, and runs no commands. So its version vector at the time of the
// vote covers all writes that the candidate has to collect.
//
// Suppose that this node's disk is full, and that its healthy peer has voted while it was still starting.
// This node can never store the voter's writes, so it gives way.
void Failover::StepAs(Candidate* candidate) {
  const Contact* const peer = detector_.peer();
  const Origin self = replicator_->me();
  const bool gives_way =
      HasRole(peer, Role::kPrimary) || (HasRole(peer, Role::kCandidate) && peer->node_id() < self.node_id);
  if (peer == nullptr || gives_way || !MayStand() || state_.leader != self) return Become<Waiting>({});
  if (!VotesFor(*peer, self) || ReplicatorFenceOf(peer->state()) != ReplicatorFenceOf(state_)) return;
  if (!candidate->writes_of_voter) candidate->writes_of_voter = peer->latest.version_vector;
  if (candidate->writes_of_voter->IsCoveredBy(replicator_->version_vector())) {
    BecomePrimary(election_reason_);
  } else if (peer->state().service_level > state_.service_level && !HasBetterRankThan(*peer)) {
    Become<Waiting>({});
  }
}

void Failover::StepAs(Voter*) {
  // Suppose that the candidate wins, and that its catch-up overtakes the heartbeat with its new epoch. That
  // epoch has no in-sync replica yet, so this node is no longer admitted.
  if (!replicator_->data().HasWholeEvents(state_.leader)) is_admitted_ = false;
  const Contact* const peer = detector_.peer();
  if (!HasRole(peer, Role::kCandidate) || peer->origin() != state_.leader) Become<Waiting>({});
}

// The replica.

void Failover::StepAs(Replica*) {
  const Contact* const peer = detector_.peer();
  if (HasRole(peer, Role::kPrimary)) return Follow(*peer, /*is_new=*/peer->state().leader != state_.leader);
  BecomeWaiting(absl::StrCat(state_.leader.node_id, " ",
                             peer != nullptr ? "has stepped down" : detector_.WhyUnreached()));
}

// Suppose that this node has restarted. The primary drops it from the epoch before it echoes the new process.
// So an epoch that includes this node admits the present process, not an earlier one.
void Failover::Follow(const Contact& peer, bool is_new) {
  const ElectionState& other = peer.state();
  if (is_new) Become<Replica>(other.leader, Replica{detector_.running_ms()});
  const bool is_outdated =
      other.epoch.primary == state_.epoch.primary && other.epoch.number < state_.epoch.number;
  const bool has_changed = !is_outdated && std::exchange(state_.epoch, other.epoch) != other.epoch;
  if (has_changed && state_.epoch.in_sync.size() > 1) new_link_ms_.reset();  // The peer has returned.
  is_admitted_ = state_.epoch.Includes(replicator_->me());
  if (other.is_in_sync && HasFreshEcho(peer)) woke_ms_.reset();
  record_.primary_timeout_ms = peer.latest.timeout_ms;
  if (is_new || has_changed) report_.SayEpoch(state_.epoch, absl::StrCat("as ", peer.node_id(), " reports"));
}

// The primary.

void Failover::StepAs(Primary* primary) {
  if (state_.leader != replicator_->me()) {
    is_admitted_ = false;
    return BecomeWaiting("its store has taken a new name");
  }
  // With an unknown loss, the primary stays at first, because the witness usually answers within a moment.
  // Once it refuses its clients, it steps down, so that its replica refuses them, too.
  if (pending_loss_ != Loss::kNone &&
      (pending_loss_ != Loss::kUnknown || route_.kind == Route::Kind::kRefuse)) {
    is_admitted_ = false;
    return BecomeWaiting("acknowledged writes may have gone with a lost store");
  }
  using enum InSyncSet::Rejoin;
  const bool needs_replica = !MayServe() && route_.kind != Route::Kind::kExecute;
  const std::string why = primary->in_sync_set.Update(pending_loss_ == Loss::kUnknown ? kNever
                                                      : needs_replica                 ? kAtOnce
                                                                                      : kAfterDelay);
  if (MayBeReplaced(*primary)) {
    is_admitted_ = false;
    return BecomeWaiting(absl::StrCat("it has stood still, and ", why));
  }
  if (!why.empty()) BeginEpoch(NextNumber(), why);
  ConfirmWrites();
  if (primary->resignation) return ContinueResignation(primary);
  const Contact* const peer = detector_.peer();
  if (!HasRole(peer, Role::kPrimary)) primary->own_lag.reset();
  if (peer != nullptr) ConsiderResigning(*peer, primary);
}

// Returns whether the primary has lost its in-sync replica after a long pause, before that replica has
// followed it again. The replica may have served in the meantime.
bool Failover::MayBeReplaced(const Primary& primary) {
  if (!woke_ms_) return false;
  if (primary.in_sync_set.state() != FollowerState::kInSync) return true;
  const Contact& peer = *detector_.peer();
  if (peer.state().role == Role::kReplica && peer.state().leader == state_.leader && HasFreshEcho(peer))
    woke_ms_.reset();
  return false;
}

// Without a claim, only the peer confirms writes; see SettleUnconfirmed. REQUIRES: the node is the primary.
void Failover::ConfirmWrites() {
  const InSyncSet& in_sync_set = primary()->in_sync_set;
  control_->LogUndoableWrites(!has_claim_ || in_sync_set.state() != FollowerState::kOut);
  if (has_claim_) control_->Confirm(in_sync_set.confirmed_counter());
}

void Failover::ConsiderResigning(const Contact& peer, Primary* primary) {
  const ElectionState& other = peer.state();
  if (other.role == Role::kPrimary) {
    // Suppose that the peer's epoch still includes this node, or that the peer has missed a claim. The peer
    // is then the deposed primary, and steps down as soon as it notices that.
    const bool is_deposed = other.epoch.Includes(replicator_->me()) || other.claims < state_.claims;
    if (!is_deposed) ConsiderOtherPrimary(peer, primary);
  } else if (state_.is_stopping && !other.is_stopping) {
    // The successor can serve alone only once the witness's record names it.
    if (!HasInSyncPeer() || !AwaitsRelease()) Resign("", "it is stopping", primary);
  } else if (other.service_level > state_.service_level && !other.is_stopping && other.loss == Loss::kNone &&
             (state_.epoch.Includes(peer.origin()) || state_.service_level == ServiceLevel::kUnready)) {
    Resign(peer.node_id(), "it is full, damaged or lacks data", primary);
  }
}

// After a cut, both nodes can be primaries. A primary yields once its peer nearly has its writes. If that
// holds for both, the higher id yields. If both yield all the same, an election follows.
void Failover::ConsiderOtherPrimary(const Contact& other, Primary* primary) {
  const uint64_t now_ms = detector_.running_ms();
  if (!primary->own_lag) {
    primary->own_lag.emplace();
    report_.SayOtherPrimary(other.node_id());
  }
  LagMeter& own = *primary->own_lag;
  own.Update(now_ms, own.target().IsCoveredBy(replicator_->version_vector()), other.latest.version_vector);
  const bool has_higher_id = other.node_id() < replicator_->me().node_id;
  const bool should_yield = has_higher_id || own.RoundMs(now_ms) >= kFarBehindMs || !state_.MayStand();
  if (should_yield && primary->in_sync_set.IsPeerClose() && other.state().MayStand())
    Resign(other.node_id(), "that node is a primary, too, and nearly has all writes", primary);
}

void Failover::Resign(std::string successor, std::string why, Primary* primary) {
  if (primary->resignation) return;
  primary->resignation = {
      .successor = std::move(successor), .why = std::move(why), .since_ms = detector_.running_ms()};
}

// The primary steps down once its clients have their replies and its successor has its writes. An ordinary
// election follows, unless the successor is a primary already.
void Failover::ContinueResignation(Primary* primary) {
  Resignation& resignation = *primary->resignation;
  const uint64_t elapsed_ms = detector_.running_ms() - resignation.since_ms;
  if (!resignation.writes) {
    if (!resignation.is_drained && elapsed_ms < options_.drain_ms) return;
    resignation.writes = {{replicator_->me(), position() - 1}};
    ++route_.version;
  }
  const Contact* const peer = detector_.peer();
  const bool has_successor = !resignation.successor.empty();
  if (has_successor && (peer == nullptr || elapsed_ms > 5 * detector_.timeout_ms())) {
    report_.Say(
        absl::StrCat("stays the primary, because ", resignation.successor, " has not received its writes"));
    primary->resignation.reset();
    ++route_.version;
    return;
  }
  if (replicator_->data().HasUnconfirmed() || (has_successor && !detector_.Has(*peer, *resignation.writes)))
    return;
  const Resignation done = resignation;
  Become<Waiting>({});
  state_.successor = done.successor;
  election_reason_ = "its hand-over has found no other primary";
  report_.Say(absl::StrCat("hands over", has_successor ? " to " : "", done.successor, ": ", done.why));
}

// Claims.

void Failover::PursueClaim() {
  const bool had_claim = has_claim_;
  if (HasInSyncPeer()) record_.is_forced = false;
  CompareWitnesses();
  if (witness_) {
    AskWitness(ChooseAim());
  } else {
    aim_ = ChooseAim();
    has_claim_ = aim_ == Aim::kClaim && DoesTimerGrantClaim();
  }
  if (has_claim_ && !had_claim) ServeAlone();
  if (!has_claim_ && had_claim) ConfirmWrites();
  if (MayServe()) record_.writer = state_.leader;
  if (HasInSyncPeer() || state_.role == Role::kReplica) record_.has_claimed_last = false;
  record_.has_claimed_last |= has_claim_;
}

// Suppose that A has a witness, and B has none. The record then misses the claims of B's timer, and that
// timer ignores the claims of A. So one of the two *yields*: it begins no claim.
//
// | node | yields from                                         | until                                   |
// | A    | the first heartbeat without a witness               | it is in sync with a peer that has one  |
// | B    | its start without its witness, or while it is new   | it is in sync, or A has none either     |
//
// B gets in sync only after A has stored that it yields, and has ended its claim. So one always yields.
void Failover::CompareWitnesses() {
  bool& yields = record_.yields_to_peer;
  if (const Heartbeat& peer = detector_.latest(); peer.boot_id != 0) {
    const bool is_mixed = witness_.has_value() == peer.state.witness.url.empty();
    yields = witness_ ? is_mixed || (yields && !HasInSyncPeer())
                      : is_mixed && (yields || state_.is_store_new) && !HasInSyncPeer();
  }
  if (record_.is_forced || (!witness_ && replicator_->members().count() == 1)) yields = false;
}

// The first row that applies decides:
//
// | the node                                      | it                                              |
// | is the primary, and its peer is in sync       | releases                                        |
// | gives a lease, or yields and has no claim     | watches                                         |
// | is the primary                                | claims, unless its peer is about to get in sync |
// | was deaf, or knows of a loss                  | watches                                         |
// | stops or lacks data, or its peer is only busy | watches                                         |
// | hears an incompatible peer, without a witness | watches                                         |
// | has given a lease that may still last         | watches                                         |
// | is a dropped replica                          | claims, unless it has only just returned        |
// | otherwise                                     | claims, unless its election has only just begun |
//
// Suppose that the links of a primary flap or are very slow: its heartbeats still arrive, but its calls to
// the witness fail. Its dropped replica must then take over. It wins only if that primary has no claim.
Failover::Aim Failover::ChooseAim() const {
  const auto claim_unless = [](bool waits) { return waits ? Aim::kWatch : Aim::kClaim; };
  const uint64_t now_ms = detector_.running_ms();
  if (primary() != nullptr && HasInSyncPeer()) return Aim::kRelease;
  if (state_.GivesLease(replicator_->me()) || (record_.yields_to_peer && !has_claim_)) return Aim::kWatch;
  if (primary() != nullptr) {
    const bool is_joining = primary()->in_sync_set.state() == FollowerState::kJoining;
    return claim_unless(aim_ != Aim::kClaim && is_joining && now_ms < served_ms_ + options_.lease_ms());
  }
  if (detector_.WasDeaf() || record_.loss != Loss::kNone || AwaitsIncompatiblePeer()) return Aim::kWatch;
  if (!state_.MayStand() || !replicator_->IsIncarnationDecided() || detector_.IsPeerBusy())
    return Aim::kWatch;
  const uint64_t timeout_ms = std::max(detector_.timeout_ms(), record_.primary_timeout_ms);
  if (lease_given_ms_ && now_ms < *lease_given_ms_ + timeout_ms + options_.head_start_ms())
    return Aim::kWatch;
  // A new primary may wait as long as its lease before its own claim.
  const uint64_t patience_ms = timeout_ms / 2 + options_.head_start_ms();
  if (const Replica* const replica = std::get_if<Replica>(&role_))
    return claim_unless(record_.is_forced || now_ms < replica->since_ms + patience_ms);
  return claim_unless(detector_.peer() != nullptr && now_ms < leaderless_since_ms_ + timeout_ms);
}

// A claim at the witness locks the peer out. So a node begins no attempt while it stops or lacks data, or
// while it may have half of a transaction.
void Failover::AskWitness(Aim aim) {
  witness_->set_forced(record_.is_forced);
  const bool goes_on = primary() != nullptr && aim_ == Aim::kClaim;
  const bool may_begin = state_.MayStand() && (HasWholeTransactions() || record_.is_forced);
  aim_ = aim == Aim::kClaim && !goes_on && !may_begin ? Aim::kWatch : aim;
  if (std::string warning = witness_->Step(aim_); !warning.empty())
    report_.Log(std::move(warning), Severity::kWarning);
  has_claim_ = witness_->has_claim();
  state_.witness.incarnation = witness_->state().incarnation;
}

// Suppose that A is cut off, while B has the witness's claim and extends a hash. If A gave B up, it would
// remove the hash at its old expiry, and the removal would end the hash at B, too.
Authority Failover::authority() const {
  if (!has_claim_) return Authority::kNone;
  return witness_ ? Authority::kSole : Authority::kShared;
}

// Removing an expired value is a write, so only the node that runs the writes of clients may do it. A node
// without a peer always may, because no other node can extend the value.
ExpiryDuty Failover::expiry_duty() const {
  const bool serves = primary() != nullptr && route_.kind == Route::Kind::kExecute;
  return serves || replicator_->members().count() == 1 ? ExpiryDuty::kAll : ExpiryDuty::kNone;
}

// Nothing stops two timers from granting a claim. So the first row that applies decides:
//
// | the node                                 | gets its claim                                              |
// | is the primary or forced, or has no peer | at once                                                     |
// | reaches its peer, and lacks the vote     | never                                                       |
// | is in sync                               | at once                                                     |
// | has the vote                             | after wait_ms, if it is too full or slow to get the writes  |
// | has a peer that begins to answer Syncs   | not in the first timeout, because a heartbeat is on its way |
// | has served alone, and has then restarted | at once                                                     |
// | may lack acknowledged writes             | once it has listened for its peer for wait_ms               |
bool Failover::DoesTimerGrantClaim() const {
  if (primary() != nullptr || record_.is_forced || replicator_->members().count() == 1) return true;
  if (AwaitsFirstSync()) return false;
  const Contact* const peer = detector_.peer();
  if (peer != nullptr && (state_.role != Role::kCandidate || !VotesFor(*peer, replicator_->me())))
    return false;
  if (state_.is_in_sync) return true;
  const auto has_waited_since = [this](uint64_t since_ms) {
    since_ms = std::max({since_ms, leaderless_since_ms_, detector_.able_since_ms()});
    return detector_.running_ms() - since_ms >= options_.wait_ms;
  };
  if (peer != nullptr) return state_.service_level != ServiceLevel::kNormal && has_waited_since(0);
  return !detector_.IsPeerArriving() && (HasServedAloneLast() || has_waited_since(detector_.reached_ms()));
}

bool Failover::HasServedAloneLast() const {
  return state_.epoch.in_sync == std::vector{replicator_->me()};
}

// When a node was admitted, it had the transactions of all earlier primaries. So only those of the present
// primary can be incomplete. Any other node has to check all origins.
bool Failover::HasWholeTransactions() const {
  if (is_admitted_) return replicator_->data().HasWholeEvents(state_.epoch.primary);
  return absl::c_all_of(replicator_->data_state().received, [this](const VersionVector::Entry& entry) {
    return replicator_->data().HasWholeEvents(entry.first) ||
           entry.second <= record_.accepted_parts.At(entry.first);
  });
}

// Suppose that a primary loses its disk in the middle of this node's catch-up. No node can complete that
// catch-up. Once this node is in sync again, the parts belong to the data, and must not bar its later claims.
void Failover::AcceptOrphanedParts() {
  if (!state_.is_in_sync) return;
  if ((MayServe() || HasInSyncPeer()) && control_->HasOrphanedFullSync()) {
    report_.Log("goes on with a mix of old and new data, because no node has the rest of its full Sync",
                Severity::kWarning);
    control_->AbandonOrphanedFullSync();
  }
  for (const auto& [origin, counter] : replicator_->data().PartiallySynced()) {
    if (origin != detector_.latest().sender) record_.accepted_parts.Raise(origin, counter);
  }
}

void Failover::ServeAlone() {
  const bool is_primary = primary() != nullptr;
  RaiseFence(is_primary ? state_.fence : NextNumber(), state_.claims + 1);
  control_->Confirm(UINT64_MAX);
  record_.accepted_parts.RaiseAll(replicator_->data().PartiallySynced());
  if (is_primary) {
    ConfirmWrites();
  } else if (record_.is_forced) {
    BecomePrimary("an operator has forced it");
  } else if (state_.role == Role::kReplica) {
    BecomePrimary(absl::StrCat(state_.leader.node_id, " has dropped it, but may not serve alone"));
  } else if (witness_ || state_.is_in_sync || HasServedAloneLast() || replicator_->members().count() == 1) {
    BecomePrimary(election_reason_);
  } else {
    BecomePrimary(
        "it has waited in vain for other members, so acknowledged writes may be missing until they merge",
        Severity::kWarning);
  }
  if (record_.is_forced) {
    report_.Say(
        "serves alone, because an operator has forced it; the other node may return only with an empty disk",
        Severity::kWarning);
  } else if (witness_) {
    report_.Say("serves alone, because the witness has agreed");
  }
  record_.is_forced &= witness_.has_value();
}

// Transitions.

template <typename NewRole, typename... Arguments>
void Failover::Become(Origin leader, Arguments... arguments) {
  const auto has_leader = [this] { return state_.role == Role::kPrimary || state_.role == Role::kReplica; };
  if (has_leader()) leaderless_since_ms_ = detector_.running_ms();
  role_.emplace<NewRole>(arguments...);
  state_.role = static_cast<Role>(role_.index());
  state_.leader = std::move(leader);
  if (has_leader()) state_.successor.clear();
  control_->LogUndoableWrites(false);
  ++route_.version;
  if (primary() != nullptr) return;
  aim_ = Aim::kWatch;
  has_claim_ = false;
  if (witness_) witness_->GiveUp();
}

void Failover::BecomeWaiting(std::string why) {
  Become<Waiting>({});
  report_.Say(absl::StrCat("has no primary: ", why));
  election_reason_ = std::move(why);
}

void Failover::BecomePrimary(const std::string& why, Severity severity) {
  Become<Primary>(replicator_->me(), &options_, replicator_, &detector_);
  is_admitted_ = true;
  woke_ms_.reset();
  ConfirmWrites();
  BeginEpoch(std::max(state_.fence, state_.epoch.number + 1), why, severity);
}

// REQUIRES: the node is the primary.
void Failover::BeginEpoch(uint64_t number, const std::string& why, Severity severity) {
  state_.epoch = {number, replicator_->me(), primary()->in_sync_set.members()};
  if (state_.epoch.in_sync.size() > 1) new_link_ms_.reset();  // The peer has returned.
  report_.SayEpoch(state_.epoch, why, severity);
}

uint64_t Failover::NextNumber() const {
  const Contact* const peer = detector_.peer();
  return std::max({state_.epoch.number, state_.fence, peer == nullptr ? 0 : peer->state().epoch.number}) + 1;
}

// Outputs.

bool Failover::HasInSyncPeer() const {
  if (primary() != nullptr) return primary()->in_sync_set.state() == FollowerState::kInSync;
  return state_.role == Role::kReplica && state_.is_in_sync;
}

// A primary that may not serve must not reply, and ending its lease suffices for that. It gets the lease back
// only with a claim, or with a replica that has all earlier writes.
Clearance Failover::clearance() const {
  if (primary() == nullptr) return Clearance();
  Clearance clearance = primary()->in_sync_set.clearance();
  if (!MayServe()) clearance.lease_ends_ms = 0;
  return clearance;
}

// A silent peer may be cut off rather than dead, and may accept writes. Only the lease rules that out.
bool Failover::HasAllWrites(uint64_t now_ms) const {
  if (replicator_->members().count() == 1) return true;
  return primary() != nullptr && primary()->in_sync_set.HasWritesOfReplica() &&
         now_ms < clearance().lease_ends_ms;
}

// With a witness, the peer undoes the writes that this node lacks, so they have no lasting effect.
bool Failover::KnowsAllRequests(uint64_t now_ms) const {
  return witness_ || HasAllWrites(now_ms);
}

// Suppose that the host of A loses power, and its store gets a new name. A record with the former name still
// says that this store has all acknowledged writes. A record with any other name belongs to a successor.
void Failover::NoteMissedWrites() {
  if (witness_ && witness_->NamesAnyStore()) {
    if (witness_->NamesOwnStore(state_.witness.store)) record_.recorded_store = state_.witness.store;
    record_.has_missed_writes |= !witness_->NamesOwnStore(record_.recorded_store);
  }
  if (MayServe() || HasInSyncPeer()) record_.has_missed_writes = false;
}

// The first row that applies decides:
//
// | the node                                                     | is        |
// | knows of a loss that no operator has accepted                | kOutdated |
// | may serve, or is an in-sync replica                          | kCurrent  |
// | follows a primary, or has learned that it has missed a claim | kOutdated |
// | hears an incompatible peer, without a witness                | kOutdated |
// | has not had the time to ask its peer and the witness         | kAsking   |
// | otherwise                                                    | kCurrent  |
Freshness Failover::freshness() const {
  if (pending_loss_ != Loss::kNone && pending_loss_ != Loss::kUnknown) return Freshness::kOutdated;
  if (MayServe() || HasInSyncPeer()) return Freshness::kCurrent;
  if (state_.role == Role::kReplica || record_.has_missed_writes || AwaitsIncompatiblePeer())
    return Freshness::kOutdated;
  return detector_.running_ms() < options_.witness_call_ms() ? Freshness::kAsking : Freshness::kCurrent;
}

// Clients get errors if no timer will end their wait, or if an undo takes long. The groups of an undo are
// long steps, so it does not use the running time.
bool Failover::MustRefuse() const {
  if (undo_began_ms_ && stepped_ms_ - *undo_began_ms_ >= kUndoWaitMs) return true;
  return (witness_ || record_.yields_to_peer || pending_loss_ != Loss::kNone || AwaitsFirstSync() ||
          AwaitsIncompatiblePeer()) &&
         detector_.running_ms() - served_ms_ >= options_.refusal_delay_ms();
}

// A primary that has just lost its peer keeps its connections, because a claim takes only a moment. A new one
// runs no command before it may serve, so no two nodes ever have unconfirmed writes that the other lacks.
void Failover::UpdateRoute() {
  const Contact* const peer = detector_.peer();
  const bool follows = state_.role == Role::kReplica;
  if ((follows && pending_loss_ == Loss::kNone) || MayServe()) served_ms_ = detector_.running_ms();
  undo_began_ms_ = replicator_->data().IsUndoing() ? std::make_optional(undo_began_ms_.value_or(stepped_ms_))
                                                   : std::nullopt;
  const bool refuses = MustRefuse();
  const Route::Kind before = route_.kind;
  if (follows) {
    route_.kind = Route::Kind::kTunnel;
  } else if (primary() != nullptr && primary()->resignation) {
    route_.kind = primary()->resignation->writes ? Route::Kind::kWait : Route::Kind::kDrain;
  } else {
    // No primary will come to a node that is not a member, so its clients get the error of that state.
    const bool rejects = replicator_->readiness() == Readiness::kNotAMember;
    const bool goes_on = primary() != nullptr && before == Route::Kind::kExecute && !refuses;
    const bool executes = MayServe() || goes_on || rejects;
    if (!executes && before == Route::Kind::kExecute) ++route_.version;
    route_.kind = executes ? Route::Kind::kExecute : refuses ? Route::Kind::kRefuse : Route::Kind::kWait;
  }
  if (before == Route::Kind::kRefuse && route_.kind != before) ++route_.version;
  route_.peer_id = peer == nullptr ? "" : peer->node_id();
  route_.peer_address = peer == nullptr ? "" : replicator_->peers()[peer->index].address();
  route_.cluster_id = replicator_->cluster_id().final_value();
}

void Failover::UpdateReport() {
  const bool is_serving = MayServe() || (primary() != nullptr && route_.kind == Route::Kind::kExecute);
  const bool has_primary = is_serving || state_.role == Role::kReplica;
  const bool refuses = route_.kind == Route::Kind::kRefuse;
  const bool waits_for_timer = !witness_ && !has_primary && primary() == nullptr && !state_.is_in_sync &&
                               MayStand() && !detector_.WasDeaf() && !AwaitsFirstSync() &&
                               !AwaitsIncompatiblePeer() && !record_.yields_to_peer;
  report_.Update({.state = state_,
                  .witness = witness_ ? &*witness_ : nullptr,
                  .has_primary = has_primary,
                  .is_ready = MayServe() || (HasInSyncPeer() && !AwaitsRelease()),
                  .has_in_sync_peer = HasInSyncPeer(),
                  .has_whole_transactions = !refuses || HasWholeTransactions(),
                  .refuses = refuses,
                  .loss = pending_loss_,
                  .waits_for_timer_ms = waits_for_timer ? detector_.running_ms() - leaderless_since_ms_ : 0,
                  .yields_to_peer = record_.yields_to_peer,
                  .has_begun_blank = has_begun_blank_ && !state_.is_store_blank,
                  .freshness = freshness()});
}

void Failover::WriteTo(Output* output) {
  report_.WriteTo(output);
  record_.fence = state_.fence;
  record_.claims = state_.claims;
  record_.epoch = state_.epoch;
  record_.is_store_new = state_.is_store_new;
  record_.is_store_blank = state_.is_store_blank;
  record_.witness_url = state_.witness.url;
  record_.store = state_.witness.store;
  record_.durability = replicator_->options().durability;
  if (record_ == stored_record_) return;
  stored_record_ = record_;
  output->batch.Put(Space::kMeta, std::string(kEpochKey), EncodeEpochRecord(record_));
  output->urgency = Urgency::kMustBeStable;
}

// Heartbeats.

std::optional<OutgoingHeartbeat> Failover::TakeHeartbeat() {
  // After a long pause, the node may have been dropped. It sends no echo until a Step has noticed the pause.
  if (kept_alive_ms_ >= alive_ms_ + options_.long_pause_ms()) return std::nullopt;
  if (!is_heartbeat_due_ && state_ == sent_state_ && alive_ms_ - sent_ms_ < options_.heartbeat_ms())
    return std::nullopt;
  is_heartbeat_due_ = false;
  sent_state_ = state_;
  sent_ms_ = alive_ms_;
  sent_.reset();
  const std::optional<PeerIndex> index = detector_.OnlyPeer();
  if (!index) return std::nullopt;
  // An incompatible peer has to hear this node during a long step, too.
  const Peer& peer = replicator_->peers()[*index];
  if (!peer.has_answered() && !peer.incompatibility()) return std::nullopt;
  // Otherwise a restarted peer would wait for this node's vote, and an undo on a full disk may never end.
  if (replicator_->data().IsUndoing()) return std::nullopt;
  sent_ = {*index,
           {.sender = replicator_->me(),
            .cluster = replicator_->options().cluster,
            .cluster_id = replicator_->cluster_id().final_value(),
            .boot_id = replicator_->options().boot_id,
            .sequence = ++sequence_,
            .sent_ms = sent_ms_,
            .timeout_ms = options_.timeout_ms,
            .state = state_,
            .version_vector = replicator_->data().confirmable(),
            .partial_writes = replicator_->data().PartiallySyncedOf(peer.node_id()),
            .accepted_parts = record_.accepted_parts,
            .receiver_address = peer.address(),
            .dialect = {replicator_->options().protocol}}};
  AddEcho(&sent_->heartbeat);
  return sent_;
}

void Failover::AddEcho(Heartbeat* heartbeat) {
  detector_.AddEcho(heartbeat);
  const Contact* const peer = detector_.peer();
  if (peer != nullptr && state_.GivesLease(heartbeat->sender)) lease_given_ms_ = peer->reached_ms;
}

// The peer takes a new echo as proof that the state in the same heartbeat still holds. Suppose that this
// state has changed but is not stored yet, or that the node has had a long pause since its latest Step. The
// node then only repeats its latest heartbeat, with the old echo. That restarts the peer's timeout, which is
// always safe, but it renews no lease.
Failover::Liveness Failover::KeepAlive(uint64_t now_ms) {
  Liveness liveness;
  const bool has_paused = now_ms >= alive_ms_ + options_.long_pause_ms();
  const bool is_current = state_ == sent_state_ && !has_paused;
  if (Primary* const primary = std::get_if<Primary>(&role_); primary != nullptr && is_current) {
    primary->in_sync_set.RenewLease(now_ms);
    liveness.lease_ends_ms = clearance().lease_ends_ms;
  }
  if (now_ms < std::max(sent_ms_, kept_alive_ms_) + options_.heartbeat_ms()) return liveness;
  kept_alive_ms_ = now_ms;
  if (!has_paused) alive_ms_ = now_ms;
  if (is_current) sent_ms_ = now_ms;
  if (!sent_) return liveness;
  Heartbeat& heartbeat = sent_->heartbeat;
  heartbeat.sequence = ++sequence_;
  heartbeat.is_busy = now_ms >= stepped_ms_ + options_.step_max_ms();
  if (is_current) {
    heartbeat.sent_ms = now_ms;
    AddEcho(&heartbeat);
  }
  liveness.heartbeat = sent_;
  return liveness;
}

// A returning peer needs several groups of this node to find its primary, so it cannot wait for a long
// command. A lease that has only just lapsed is no reason to abort, because that happens on a busy machine.
const char* Failover::WhyStepIsDue(uint64_t now_ms) const {
  if (state_.is_stopping || (primary() != nullptr && primary()->resignation)) return "the primary hands over";
  if (primary() == nullptr || replicator_->members().count() == 1) return nullptr;
  if (now_ms >= alive_ms_ + options_.long_pause_ms()) return "the node has stood still";
  const bool has_new_link = new_link_ms_ && now_ms < *new_link_ms_ + 2 * detector_.timeout_ms();
  if (!HasInSyncPeer() && (has_new_link || is_heartbeat_due_)) return "a member is returning";
  const bool is_replica_stopping = HasInSyncPeer() && detector_.latest().state.is_stopping;
  const uint64_t lapsed_ms = now_ms - std::min(now_ms, clearance().lease_ends_ms);
  return is_replica_stopping || lapsed_ms >= options_.lease_ms() / 2 ? "a replica is stopping or silent"
                                                                     : nullptr;
}

uint64_t Failover::NextTimeoutMs() const {
  if (replicator_->members().count() == 1 && has_claim_ && !witness_) return UINT64_MAX;
  return options_.heartbeat_ms() - std::min(options_.heartbeat_ms(), alive_ms_ - sent_ms_);
}

}  // namespace lamppost::kv
