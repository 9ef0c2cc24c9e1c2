#include "services/kv/core/failover/failover.h"

#include <algorithm>
#include <tuple>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/store/record.h"

namespace lamppost::kv {
namespace {

// Of two primaries, the one with the lower id yields only if it has been behind for this long. By then, the
// other one no longer considers it close.
constexpr uint64_t kFarBehindMs = 1200;

// Nodes that differ in either number exchange no writes. So a node gets none of the unconfirmed writes of its
// peer after it has served alone, whichever elections that peer has begun meanwhile.
uint64_t ReplicaFenceOf(const ElectionState& state) {
  return (state.claims << 32) + state.fence;
}

std::vector<std::string> NodeIdsOf(const std::vector<Origin>& nodes) {
  std::vector<std::string> ids;
  for (const Origin& node : nodes) ids.push_back(node.node_id);
  return ids;
}

std::string DescribeEpoch(const Epoch& epoch) {
  return absl::StrCat("epoch ", epoch.number, " has the primary ", epoch.primary.node_id,
                      " and the in-sync set ", absl::StrJoin(NodeIdsOf(epoch.in_sync), ","));
}

bool MayStand(const ElectionState& state) {
  return state.service_level != ServiceLevel::kUnready && !state.is_stopping;
}

// Returns the reached candidate with the lowest id, or null.
const Contact* FirstCandidate(const Contacts& contacts) {
  for (const Contact* const contact : contacts.reached()) {
    if (contact->state().role == Role::kCandidate) return contact;
  }
  return nullptr;
}

// A candidate collects the writes of all voters, so its rank only makes an election short.
auto RankOf(const Origin& node, const ElectionState& state, bool is_successor) {
  return std::make_tuple(MayStand(state), is_successor, state.is_in_sync, state.service_level,
                         state.epoch.Includes(node) ? state.epoch.number : 0);
}

}  // namespace

Failover::Failover(const FailoverOptions& options, Replica* replica)
    : options_(options), replica_(replica), contacts_(&options_, replica) {}

absl::StatusOr<std::unique_ptr<Failover>> Failover::Open(const FailoverOptions& options, Replica* replica,
                                                         const StoreReader& store, std::string witness_url) {
  const absl::StatusOr<EpochRecord> record = ReadEpochRecord(store);
  if (!record.ok()) return record.status();
  std::unique_ptr<Failover> failover(new Failover(options, replica));
  ElectionState& state = failover->state_;
  state.epoch = failover->stored_epoch_ = record->epoch;
  state.fence = record->fence;
  state.claims = record->claims;
  failover->must_store_ = record->witness || !witness_url.empty();
  if (!witness_url.empty()) failover->OpenWitness(std::move(witness_url), *record);
  replica->SetFence(ReplicaFenceOf(state));
  failover->status_.detail = "the node has started, and asks the other members for their primary";
  failover->UpdateStatus();
  return failover;
}

// A store with a new name cannot claim until a primary has had it in sync.
//
// | the store                                       | gets a new name, because                            |
// | is new, restored, or salvaged from damage       | it lacks writes                                     |
// | had another witness, or none                    | the record has missed the events of that time       |
// | may have lost power with interval               | it may lack acknowledged writes                     |
// | may have lost power as the primary of a replica | that replica may have writes which this store lacks |
//
// In the last row, the writes are unacknowledged. But only their origin could undo them, so they would merge
// late with the writes of a node that has served alone.
void Failover::OpenWitness(std::string url, const EpochRecord& record) {
  const ReplicaOptions& options = replica_->options();
  const bool has_record = record.witness && !options.extract_base;
  const bool has_sent_early =
      record.epoch.primary.node_id == options.node_id && record.epoch.in_sync.size() > 1;
  const bool keeps_name = has_record && record.witness->url == url &&
                          (options.continuity == Continuity::kProven ||
                           (record.witness->durability == Durability::kSync && !has_sent_early));
  state_.witness = {.url = std::move(url), .store = keeps_name ? record.witness->store : options.boot_id};
  witness_.emplace(&options_, replica_, &contacts_, state_.witness, has_record && record.witness->is_forced);
  writer_ = record.witness ? record.witness->writer : record.epoch.primary;
  primary_timeout_ms_ = record.witness ? record.witness->primary_timeout_ms : 0;
  status_.witness.emplace();
}

void Failover::Receive(Heartbeat heartbeat) {
  is_heartbeat_due_ |= contacts_.Receive(std::move(heartbeat));
}

void Failover::Drained(uint64_t route_version) {
  if (resignation_ && route_version == route_.version) resignation_->is_drained = true;
}

void Failover::AwaitOfferedWrites(const std::string& node_id) {
  if (!AwaitsOfferedWrites()) {
    warnings_.push_back(absl::StrCat(
        node_id, " is damaged; while it runs, elections wait for its writes without a time limit"));
  }
  offer_end_ms_ = contacts_.running_ms() + kOfferMs;
}

absl::Status Failover::HandOver(const std::string& node_id) {
  if (state_.role != Role::kPrimary) {
    return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kNotPrimary,
                     "cannot hand over: this node is not the primary; ask the primary");
  }
  if (node_id == state_.leader.node_id) return absl::OkStatus();
  if (std::ranges::count(state_.epoch.in_sync, node_id, &Origin::node_id) == 0) {
    return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kMemberNotInSync,
                     "cannot hand over: that node is not in sync; wait until the status lists it");
  }
  Resign(node_id, "an operator has asked for it");
  return absl::OkStatus();
}

absl::Status Failover::Force() {
  if (!witness_) {
    return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kRedisModeMismatch,
                     "cannot force the node to serve: it has no witness, so only --redis-wait holds it back");
  }
  if (!contacts_.reached().empty()) {
    return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kMemberIsLive,
                     absl::StrCat("cannot force the node to serve alone: ", contacts_.reached()[0]->node_id(),
                                  " still answers; wait until both are in sync, or stop that node for good"));
  }
  if (absl::Status status = CheckReady(replica_->readiness()); !status.ok()) return status;
  witness_->set_forced(true);
  must_store_ = true;
  return absl::OkStatus();
}

void Failover::Step(uint64_t now_ms, ServiceLevel service_level) {
  NoticePause(now_ms);
  now_ms_ = now_ms;
  const size_t reached_before = contacts_.reached().size();
  contacts_.Update(now_ms);
  state_.service_level = service_level;
  // The catch-up of an elected candidate can overtake the heartbeat with its epoch, which has no replica yet.
  if (state_.role == Role::kVoter && !replica_->HasWholeEvents(state_.leader)) is_admitted_ = false;
  if (replica_->IsIncarnationDecided()) Decide();
  if (witness_) ConsultWitness();
  UpdateInSync();
  ConfigureReplica();
  state_.may_undo = state_.role != Role::kPrimary && replica_->HasUnconfirmed();
  HoldCatchUpsBeforeUndo(contacts_.reached().size() > reached_before);
  const bool is_needed = is_admitted_ && std::ranges::any_of(contacts_.reached(), [](const Contact* each) {
                           return !each->state().is_stopping;
                         });
  has_stopped_ = state_.is_stopping && !is_needed;
  UpdateRoute();
  UpdateStatus();
}

void Failover::NoticePause(uint64_t now_ms) {
  const bool is_long = now_ms >= now_ms_ + options_.long_pause_ms();
  if (!is_long || !is_admitted_ || state_.epoch.in_sync.size() < 2) return;
  if (!woke_ms_) {
    notes_.push_back(absl::StrCat("has stood still for ", now_ms - now_ms_,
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
// | has woken from a long pause, and has no fresh news | no         | the others may have gone on alone |
// | is in the middle of a catch-up, as a candidate is  | no         | it may have half of a transaction |
// | otherwise                                          | yes        |                                   |
void Failover::UpdateInSync() {
  state_.is_in_sync = is_admitted_ && !woke_ms_ && replica_->HasWholeEvents(state_.epoch.primary);
}

// A replica takes a catch-up of its primary's writes only after it has learned that it is dropped. A
// candidate has to take those of its voters, and a catch-up that has begun has to end.
void Failover::ConfigureReplica() {
  const Origin& primary = state_.epoch.primary;
  const bool stays_whole =
      is_admitted_ && state_.leader != replica_->me() && replica_->HasWholeEvents(primary);
  replica_->RequireWholeEvents(stays_whole ? std::make_optional(primary) : std::nullopt);
  const std::vector<Peer>& peers = replica_->peers();
  for (PeerIndex i = 0; i < peers.size(); ++i)
    replica_->SetFollowerState(i, replicas_ ? replicas_->StateOf(peers[i].origin()) : FollowerState::kOut);
}

// An election can interrupt a catch-up. If this node then undid its writes, the peer would keep a part of a
// transaction for good. So catch-ups wait for the election that usually follows a new contact. If none
// follows, the peers may need this node's data first. With a witness, a peer in a catch-up does not claim.
void Failover::HoldCatchUpsBeforeUndo(bool has_new_contact) {
  const uint64_t now_ms = contacts_.running_ms();
  if (!state_.may_undo || has_new_contact || contacts_.reached().empty()) holding_since_ms_ = now_ms;
  const bool expects_election = !witness_ && now_ms - holding_since_ms_ < 2 * contacts_.timeout_ms();
  replica_->HoldCatchUps(!replica_->IsIncarnationDecided() || (state_.may_undo && expects_election));
}

void Failover::Decide() {
  const Peer* const outsider = witness_ ? nullptr : MemberWithoutMode();
  const bool is_independent = state_.role == Role::kIndependent;
  if (outsider != nullptr && !is_independent) {
    Become(Role::kIndependent, {});
    state_.epoch = {state_.epoch.number, {}, {}};
    is_admitted_ = false;
    Report(absl::StrCat("runs Redis commands independently, because ", outsider->node_id(),
                        " has no Redis port or another --redis-mode"),
           Severity::kWarning);
  } else if (outsider == nullptr && is_independent) {
    Wait("all members use one primary now");
  } else if (state_.role == Role::kPrimary && state_.leader != replica_->me()) {
    is_admitted_ = false;
    ConfirmAllUnlessWitness();
    Wait("it has started a new incarnation");
  }
  if (witness_ && witness_->peer() != nullptr) SettleWithPeer(*witness_->peer());
  if (!SettleUnconfirmed()) return;
  for (const Contact* const contact : contacts_.reached())
    RaiseFence(contact->state().fence, contact->state().claims);
  if (state_.role == Role::kIndependent) return;
  if (state_.role == Role::kPrimary) StepPrimary();
  if (state_.role != Role::kPrimary && !FollowPrimary()) Elect();
}

const Peer* Failover::MemberWithoutMode() const {
  for (const Peer& peer : replica_->peers()) {
    if (peer.has_answered() && peer.report().fence == 0) return &peer;
  }
  return nullptr;
}

// The end of a primary that did not hand over.

// Returns a peer that knows of a later election of a member of this node's in-sync set. That member has all
// writes that this node has acknowledged. Any other primary was elected during a cut, and its data merges.
// Between two nodes with a witness, SettleWithPeer decides instead.
const Contact* Failover::Deposer() const {
  for (const Contact* const contact : contacts_.reached()) {
    const ElectionState& other = contact->state();
    if (witness_ && !other.witness.url.empty()) continue;
    const bool has_leader = !other.leader.node_id.empty();
    if (other.fence <= state_.fence || (!has_leader && other.epoch.number <= state_.fence)) continue;
    const Origin& elected = has_leader ? other.leader : other.epoch.primary;
    if (elected.node_id != replica_->me().node_id && state_.epoch.Includes(elected)) return contact;
  }
  return nullptr;
}

// Returns false while the node has to keep its fence, so that it neither sends nor receives writes.
//
// | a primary, or a former one with unconfirmed writes, sees | it                                         |
// | no election within its in-sync set                       | keeps its writes                           |
// | that the elected node still collects writes              | votes, but waits: that node may get more   |
// | that the elected node has served, or it has waited long  | undoes the writes that no reached node has |
bool Failover::SettleUnconfirmed() {
  const bool may_be_deposed = state_.role == Role::kPrimary || replica_->HasUnconfirmed();
  const Contact* const deposer = may_be_deposed ? Deposer() : nullptr;
  // A late heartbeat can make the others follow this node for a moment. Its vote may still be counted.
  const auto has_higher_fence = [this](const Contact* each) { return each->state().fence > state_.fence; };
  const bool stays_deposed = deposed_since_ms_ && state_.role != Role::kPrimary && may_be_deposed &&
                             std::ranges::any_of(contacts_.reached(), has_higher_fence);
  if (deposer == nullptr && !stays_deposed) {
    deposed_since_ms_.reset();
    return true;
  }
  if (!deposed_since_ms_) deposed_since_ms_ = contacts_.running_ms();
  is_admitted_ = false;
  if (state_.role == Role::kPrimary) Wait(absl::StrCat(deposer->node_id(), " knows of a later election"));
  if (!replica_->HasUnconfirmed()) return true;
  bool has_served = false;
  bool is_former_member_present = false;
  uint64_t kept = 0;
  for (const Contact* const contact : contacts_.reached()) {
    kept = std::max(kept, contacts_.CounterAt(*contact, state_.epoch.primary));
    const ElectionState& other = contact->state();
    if (other.fence <= state_.fence || !state_.epoch.Includes(contact->origin())) continue;
    is_former_member_present = true;
    has_served |= other.epoch.primary == contact->origin() && other.epoch.number > state_.fence &&
                  other.role != Role::kCandidate;
  }
  if (has_served || contacts_.running_ms() - *deposed_since_ms_ >= 2 * contacts_.timeout_ms()) {
    if (is_former_member_present) Undo(kept);
    return true;
  }
  const Contact* const candidate = FirstCandidate(contacts_);
  if (candidate != nullptr && state_.leader != candidate->origin()) Become(Role::kVoter, candidate->origin());
  return false;
}

// With a witness, an unconfirmed write stays in the undo log, in every role and across restarts, until:
//
// | the peer has it           | it is confirmed, because the peer cannot serve without it any more |
// | this node wins a claim    | it is confirmed; see ServeAlone                                    |
// | the peer has served alone | it is undone, before this node adopts the peer's fence             |
//
// A peer that has never had this node's data was forced to serve with an empty disk. The log can still hold
// acknowledged writes, which that peer lacks, too.
void Failover::SettleWithPeer(const Contact& peer) {
  const uint64_t kept = contacts_.CounterAt(peer, writer_);
  if (peer.state().claims > state_.claims) {
    is_admitted_ = false;
    if (state_.role == Role::kPrimary) Wait(absl::StrCat(peer.node_id(), " has served alone"));
    if (replica_->HasUnconfirmed() && peer.latest.version_vector.NewestIncarnation(writer_.node_id) != 0)
      Undo(kept);
  }
  replica_->Confirm(kept);
}

void Failover::Undo(uint64_t kept_counter) {
  const absl::StatusOr<size_t> keys = replica_->Undo(kept_counter);
  if (!keys.ok()) {
    warnings_.push_back(
        absl::StrCat("cannot undo its unconfirmed writes, so they merge: ", keys.status().message()));
  } else if (*keys > 0) {
    status_.undone_keys += *keys;
    warnings_.push_back(absl::StrCat("undoes its unacknowledged writes of ", *keys,
                                     *keys == 1 ? " key" : " keys",
                                     ", because the new primary lacks them; see 'lamppost conflicts'"));
  }
}

// From now on, unconfirmed writes of a former primary can reach the others.
void Failover::RaiseFence(uint64_t fence, uint64_t claims) {
  if (fence <= state_.fence && claims <= state_.claims) return;
  if (state_.role != Role::kPrimary) ConfirmAllUnlessWitness();
  state_.fence = std::max(state_.fence, fence);
  state_.claims = std::max(state_.claims, claims);
  must_store_ = true;
  replica_->SetFence(ReplicaFenceOf(state_));
  votes_.clear();
}

void Failover::ConfirmAllUnlessWitness() {
  if (!witness_) replica_->Confirm(UINT64_MAX);
}

// The primary.

void Failover::StepPrimary() {
  const bool needs_replica = witness_ && !MayServe() && route_.kind != Route::Kind::kExecute;
  const std::string why =
      replicas_->Update(needs_replica ? InSyncSet::Rejoin::kAtOnce : InSyncSet::Rejoin::kAfterDelay);
  if (MayBeReplaced()) {
    is_admitted_ = false;
    return Wait(absl::StrCat("it has stood still, and ", why));
  }
  if (!why.empty()) BeginEpoch(NextNumber(), why);
  ConfirmWrites();
  if (resignation_) return ContinueResignation();
  std::erase_if(other_primaries_, [this](const auto& entry) {
    const Contact* const contact = contacts_.Find(entry.first);
    return contact == nullptr || contact->state().role != Role::kPrimary;
  });
  for (const Contact* const contact : contacts_.reached()) {
    const ElectionState& other = contact->state();
    if (other.role == Role::kPrimary) {
      // A primary whose set includes this node has just been deposed, and will notice. So has one that has
      // missed a claim.
      const bool is_deposed = other.epoch.Includes(replica_->me()) || other.claims < state_.claims;
      if (!is_deposed) ConsiderOtherPrimary(*contact);
    } else if (state_.is_stopping && !other.is_stopping) {
      // The successor can serve alone only once the record names it.
      if (!witness_ || !HasInSyncPeer() || !witness_->AwaitsRelease()) Resign("", "it is stopping");
    } else if (other.service_level > state_.service_level && !other.is_stopping &&
               (state_.epoch.Includes(contact->origin()) || state_.service_level == ServiceLevel::kUnready)) {
      Resign(contact->node_id(), "it is full, damaged or lacks data");
    }
  }
}

// A primary that needs its peer and has none confirms nothing by itself; see SettleWithPeer.
void Failover::ConfirmWrites() {
  const bool needs_peer = witness_ && !witness_->has_claim();
  replica_->LogUndoableWrites(needs_peer || replicas_->AwaitsReplicas());
  if (!needs_peer) replica_->Confirm(replicas_->confirmed_counter());
}

// Returns whether the primary has lost an in-sync replica after a long pause, before all of them have
// followed it again. That replica may have served in the meantime, while the others stood still, too.
bool Failover::MayBeReplaced() {
  if (!woke_ms_) return false;
  bool do_all_follow = true;
  for (const Origin& member : state_.epoch.in_sync) {
    if (member == state_.leader) continue;
    if (replicas_->StateOf(member) != FollowerState::kInSync) return true;
    const Contact& contact = *contacts_.Find(member);
    do_all_follow &= contact.state().role == Role::kReplica && contact.state().leader == state_.leader &&
                     HasFreshEcho(contact);
  }
  if (do_all_follow) woke_ms_.reset();
  return false;
}

// A primary yields once the other one nearly has its writes. If that holds for both, the higher id yields.
// If both yield all the same, an election follows.
void Failover::ConsiderOtherPrimary(const Contact& other) {
  const uint64_t now_ms = contacts_.running_ms();
  const auto [it, is_new] = other_primaries_.try_emplace(other.node_id());
  if (is_new) {
    ++status_.primaries_met;
    Report(
        absl::StrCat("has met the primary ", other.node_id(),
                     " after a cut; their writes merge now, and 'lamppost conflicts' lists those that lose"),
        Severity::kWarning);
  }
  LagMeter& own = it->second;
  own.Update(now_ms, own.target().IsCoveredBy(replica_->version_vector()), other.latest.version_vector);
  const bool has_higher_id = other.node_id() < replica_->me().node_id;
  const bool should_yield = has_higher_id || own.RoundMs(now_ms) >= kFarBehindMs || !MayStand(state_);
  if (should_yield && replicas_->IsClose(other) && MayStand(other.state()))
    Resign(other.node_id(), "that node is a primary, too, and nearly has all writes");
}

void Failover::Resign(std::string successor, std::string why) {
  if (resignation_) return;
  resignation_ = {
      .successor = std::move(successor), .why = std::move(why), .since_ms = contacts_.running_ms()};
}

// The primary steps down once its clients have their replies and its successor has its writes. An ordinary
// election follows, unless the successor is a primary already.
void Failover::ContinueResignation() {
  Resignation& resignation = *resignation_;
  const uint64_t elapsed_ms = contacts_.running_ms() - resignation.since_ms;
  if (!resignation.writes) {
    if (!resignation.is_drained && elapsed_ms < options_.drain_ms) return;
    resignation.writes = {{replica_->me(), replicas_->position() - 1}};
    ++route_.version;
  }
  const Contact* const successor = contacts_.Find(resignation.successor);
  const bool has_successor = !resignation.successor.empty();
  if (has_successor && (successor == nullptr || elapsed_ms > 5 * contacts_.timeout_ms())) {
    Report(
        absl::StrCat("stays the primary, because ", resignation.successor, " has not received its writes"));
    resignation_.reset();
    ++route_.version;
    return;
  }
  if (replica_->HasUnconfirmed() || (has_successor && !contacts_.Has(*successor, *resignation.writes)))
    return;
  const Resignation done = resignation;
  Become(Role::kWaiting, {});
  state_.successor = done.successor;
  election_reason_ = "its hand-over has found no other primary";
  Report(absl::StrCat("hands over", has_successor ? " to " : "", done.successor, ": ", done.why));
}

// Replicas.

// Returns whether the node has a primary: its present one, or else one that it reaches directly, or else the
// primary of a neighbour.
bool Failover::FollowPrimary() {
  // The candidate may already have won with this vote. The former primary must then not hear of the new fence
  // from a node that follows it.
  const Contact* const candidate = state_.role == Role::kVoter ? contacts_.Find(state_.leader) : nullptr;
  if (candidate != nullptr && candidate->state().role == Role::kCandidate) return false;
  const Contact* through = nullptr;
  int best = 0;
  for (const Contact* const contact : contacts_.reached()) {
    const ElectionState& other = contact->state();
    const bool relays = other.role == Role::kReplica && !other.is_stopping &&
                        other.leader.node_id != replica_->me().node_id &&
                        contacts_.Find(other.leader.node_id) == nullptr;
    if (other.role != Role::kPrimary && !relays) continue;
    const int preference =
        (relays ? 1 : 3) + (contact == candidate || contact->node_id() == next_hop_ ? 1 : 0);
    if (preference <= best) continue;
    best = preference;
    through = contact;
  }
  if (through != nullptr) Follow(*through);
  return through != nullptr;
}

// A primary drops a node that has restarted before it echoes the new process. So only its own heartbeats
// prove that this process is in sync.
void Failover::Follow(const Contact& through) {
  const ElectionState& other = through.state();
  const bool is_direct = other.role == Role::kPrimary;
  const Role role = is_direct ? Role::kReplica : Role::kRelayed;
  const bool is_new = state_.role != role || state_.leader != other.leader || next_hop_ != through.node_id();
  if (is_new) {
    Become(role, other.leader);
    next_hop_ = through.node_id();
    following_since_ms_ = contacts_.running_ms();
  }
  const bool is_outdated =
      other.epoch.primary == state_.epoch.primary && other.epoch.number < state_.epoch.number;
  const bool has_changed = !is_outdated && std::exchange(state_.epoch, other.epoch) != other.epoch;
  is_admitted_ = state_.epoch.Includes(replica_->me()) && (is_direct || is_admitted_);
  if (is_direct && other.is_in_sync && HasFreshEcho(through)) woke_ms_.reset();
  if (witness_)
    must_store_ |= std::exchange(primary_timeout_ms_, through.latest.timeout_ms) != through.latest.timeout_ms;
  if (is_new || has_changed)
    Report(absl::StrCat(DescribeEpoch(state_.epoch), ": as ", next_hop_, " reports"));
}

// Elections.

// | a node without a primary                                | it                                |
// | reaches a candidate, and is none with a lower id itself | votes for the lowest such id      |
// | is a candidate                                          | collects votes and writes         |
// | has the best rank, and need not wait for other members  | raises the fence and stands       |
// | otherwise                                               | waits                             |
void Failover::Elect() {
  UpdateInSync();
  if (state_.role == Role::kReplica || state_.role == Role::kRelayed) {
    const bool is_reached = contacts_.Find(state_.leader.node_id) != nullptr;
    Wait(absl::StrCat(state_.leader.node_id,
                      is_reached ? " has stepped down" : " is silent or has restarted"));
  }
  const bool is_candidate =
      state_.role == Role::kCandidate && MayStand(state_) && state_.leader == replica_->me();
  const Contact* const other = FirstCandidate(contacts_);
  if (other != nullptr && (!is_candidate || other->node_id() < replica_->me().node_id)) {
    if (state_.role != Role::kVoter || state_.leader != other->origin())
      Become(Role::kVoter, other->origin());
    return;
  }
  if (is_candidate) return StepCandidate();
  if (state_.role != Role::kWaiting) Become(Role::kWaiting, {});
  if (!MayStand(state_) || !HasBestRank()) return;
  if (!WhyMayServe()) return AnnounceWait();
  Become(Role::kCandidate, replica_->me());
  RaiseFence(NextNumber(), state_.claims);
  collected_ms_ = contacts_.running_ms();
  StepCandidate();
}

void Failover::AnnounceWait() {
  if (witness_ || contacts_.running_ms() - leaderless_since_ms_ < contacts_.timeout_ms()) return;
  std::vector<std::string> missing;
  for (const Peer& peer : replica_->peers()) {
    if (!peer.is_retired() && contacts_.Find(peer.node_id()) == nullptr) missing.push_back(peer.name());
  }
  const std::string limit =
      options_.wait_ms == UINT64_MAX ? "" : absl::StrCat("up to ", options_.wait_ms / 1000.0, " s ");
  std::string line = absl::StrCat("Redis clients wait ", limit, "for ", absl::StrJoin(missing, ","),
                                  ", which may have newer writes; see --redis-wait");
  if (line != status_.detail) Report(std::move(line), Severity::kWarning);
}

// A node that stays relayed or independent knows a member that is out of this node's reach, and never votes.
bool Failover::TakesPart(const Contact& contact) const {
  const bool has_waited = contacts_.running_ms() - leaderless_since_ms_ >= 2 * contacts_.timeout_ms();
  const Role role = contact.state().role;
  return (role != Role::kRelayed && role != Role::kIndependent) || !has_waited || witness_;
}

bool Failover::HasBestRank() const {
  const auto is_successor = [this](const std::string& node_id) {
    return state_.successor == node_id || std::ranges::any_of(contacts_.reached(), [&](const Contact* each) {
             return each->state().successor == node_id;
           });
  };
  const Origin self = replica_->me();
  const auto own = RankOf(self, state_, is_successor(self.node_id));
  return std::ranges::none_of(contacts_.reached(), [&](const Contact* contact) {
    const auto rank = RankOf(contact->origin(), contact->state(), is_successor(contact->node_id()));
    return TakesPart(*contact) && (rank > own || (rank == own && contact->node_id() < self.node_id));
  });
}

// Returns nothing while a member that is out of reach may have acknowledged writes that all others lack. With
// a witness, an election needs both nodes, and a single one needs a claim instead.
std::optional<Failover::Mandate> Failover::WhyMayServe() const {
  if (witness_) return witness_->peer() == nullptr ? std::nullopt : std::make_optional(Mandate::kAllMembers);
  if (contacts_.ReachesAll()) return Mandate::kAllMembers;
  bool has_in_sync = state_.is_in_sync;
  const Epoch* newest = &state_.epoch;
  for (const Contact* const contact : contacts_.reached()) {
    has_in_sync |= contact->state().is_in_sync;
    if (contact->state().epoch.number > newest->number) newest = &contact->state().epoch;
  }
  if (has_in_sync) return Mandate::kInSync;
  const uint64_t waited_ms = contacts_.running_ms() - leaderless_since_ms_;
  // A member that answers Syncs will send a heartbeat in a moment, and may have a primary.
  const bool expects_heartbeat = std::ranges::any_of(replica_->peers(), [this](const Peer& peer) {
    return replica_->members().IsAnswering(peer) && contacts_.Find(peer.node_id()) == nullptr;
  });
  if (expects_heartbeat && waited_ms < contacts_.timeout_ms()) return std::nullopt;
  const auto is_present = [this](const Origin& node) {
    return node == replica_->me() || contacts_.Find(node) != nullptr;
  };
  if (!newest->in_sync.empty() && std::ranges::all_of(newest->in_sync, is_present)) return Mandate::kInSync;
  if (AwaitsOfferedWrites()) return std::nullopt;
  return waited_ms >= options_.wait_ms ? std::make_optional(Mandate::kWaitIsOver) : std::nullopt;
}

// A voter has raised its fence, so it gets no further writes of the former primary. If that primary has to
// undo writes, it keeps its fence. Its vote then promises that it does not stand itself, which would keep
// them.
void Failover::StepCandidate() {
  const uint64_t now_ms = contacts_.running_ms();
  const Origin self = replica_->me();
  const std::optional<Mandate> mandate = WhyMayServe();
  if (!mandate) return Become(Role::kWaiting, {});
  bool is_complete = true;
  for (const Contact* const contact : contacts_.reached()) {
    const ElectionState& other = contact->state();
    if (!TakesPart(*contact)) continue;
    if (other.role != Role::kVoter || other.leader != self) return;
    if (other.fence < state_.fence && other.may_undo && (!witness_ || other.witness.url.empty())) continue;
    if (ReplicaFenceOf(other) != ReplicaFenceOf(state_)) return;
    const VersionVector& writes =
        votes_.try_emplace(contact->node_id(), contact->latest.version_vector).first->second;
    is_complete &= writes.IsCoveredBy(replica_->version_vector());
  }
  const VersionVector& received = replica_->data_state().received;
  if (std::exchange(collected_, received) != received || AwaitsOfferedWrites()) collected_ms_ = now_ms;
  if (std::exchange(collected_frame_, replica_->furthest_frame()) < replica_->furthest_frame())
    collected_ms_ = now_ms;
  if (!is_complete && (witness_ || now_ms - collected_ms_ < 5 * contacts_.timeout_ms())) return;

  const uint64_t number = BecomePrimary();
  if (is_complete && mandate != Mandate::kWaitIsOver) return BeginEpoch(number, election_reason_);
  BeginEpoch(number,
             absl::StrCat(is_complete ? "it has waited in vain for other members"
                                      : "it cannot get the writes of a voter",
                          ", so acknowledged writes may be missing until they merge"),
             Severity::kWarning);
}

// Returns the number of its first epoch.
uint64_t Failover::BecomePrimary() {
  Become(Role::kPrimary, replica_->me());
  is_admitted_ = true;
  woke_ms_.reset();
  replicas_.emplace(&options_, replica_, &contacts_);
  ConfirmWrites();
  return std::max(state_.fence, state_.epoch.number + 1);
}

// The witness.

// Runs after all other decisions. So a node that has just begun to follow has given up its attempt, and
// ignores the answer.
void Failover::ConsultWitness() {
  UpdateInSync();
  if (witness_->is_forced() && HasInSyncPeer()) {
    witness_->set_forced(false);
    must_store_ = true;
  }
  const bool had_claim = witness_->has_claim();
  if (std::string warning = witness_->Step(ChooseAim()); !warning.empty()) warnings_.push_back(warning);
  state_.witness.incarnation = witness_->state().incarnation;
  if (witness_->has_claim() && !had_claim) ServeAlone();
  if (!witness_->has_claim() && had_claim) ConfirmWrites();
  if (MayServe() && writer_ != state_.leader) {
    writer_ = state_.leader;
    must_store_ = true;
  }
}

// The first row that applies decides:
//
// | the node                                             | it                                              |
// | is the primary, and its peer is in sync              | releases                                        |
// | gives a lease, or has a third member                 | watches                                         |
// | is the primary, and has a claim or an attempt        | keeps it                                        |
// | stops, lacks data, or may have half of a transaction | watches                                         |
// | is the primary                                       | claims, unless its peer is about to get in sync |
// | has given a lease that may still last                | watches                                         |
// | is a dropped replica                                 | claims, unless it has only just returned        |
// | otherwise                                            | claims, unless its election has only just begun |
//
// A dropped replica wins only if its primary has no claim, and so cannot serve. Suppose that the links of
// that primary flap or are very slow: its heartbeats still arrive, but its calls to the witness fail.
Witness::Aim Failover::ChooseAim() const {
  using Aim = Witness::Aim;
  const auto claim_unless = [](bool waits) { return waits ? Aim::kWatch : Aim::kClaim; };
  const bool is_primary = state_.role == Role::kPrimary;
  if (is_primary && HasInSyncPeer()) return Aim::kRelease;
  if (state_.GivesLease(replica_->me()) || witness_->HasTooManyMembers()) return Aim::kWatch;
  if (is_primary && witness_->aim() == Aim::kClaim) return Aim::kClaim;
  if (!MayStand(state_) || !replica_->IsIncarnationDecided()) return Aim::kWatch;
  if (!HasWholeTransactions() && !witness_->is_forced()) return Aim::kWatch;
  const uint64_t now_ms = contacts_.running_ms();
  if (is_primary)
    return claim_unless(replicas_->AwaitsReplicas() && now_ms < served_ms_ + options_.lease_ms());
  const uint64_t timeout_ms = std::max(contacts_.timeout_ms(), primary_timeout_ms_);
  if (now_ms < lease_given_ms_ + timeout_ms + options_.head_start_ms()) return Aim::kWatch;
  // A new primary may wait as long as its lease before its own claim.
  const uint64_t patience_ms = timeout_ms / 2 + options_.head_start_ms();
  if (!next_hop_.empty())
    return claim_unless(witness_->is_forced() || now_ms < following_since_ms_ + patience_ms);
  return claim_unless(witness_->peer() != nullptr && now_ms < leaderless_since_ms_ + timeout_ms);
}

// A node that was admitted had all Redis writes of earlier primaries. So it may have parts of their gRPC
// writes.
bool Failover::HasWholeTransactions() const {
  if (is_admitted_) return replica_->HasWholeEvents(state_.epoch.primary);
  return replica_->data_state().received.IsCoveredBy(replica_->version_vector());
}

void Failover::ServeAlone() {
  const bool is_primary = state_.role == Role::kPrimary;
  RaiseFence(is_primary ? state_.fence : NextNumber(), state_.claims + 1);
  replica_->Confirm(UINT64_MAX);
  if (!next_hop_.empty()) election_reason_ = absl::StrCat(next_hop_, " has dropped it, but has no claim");
  if (!is_primary) BeginEpoch(BecomePrimary(), election_reason_);
  ConfirmWrites();
  if (!witness_->is_forced()) return Report("serves alone, because the witness has granted its claim");
  Report("serves alone, because an operator has forced it; the other node may return only with an empty disk",
         Severity::kWarning);
}

// REQUIRES: the node has a witness.
bool Failover::HasInSyncPeer() const {
  const Contact* const peer = witness_->peer();
  if (peer == nullptr) return false;
  if (replicas_) return replicas_->StateOf(peer->origin()) == FollowerState::kInSync;
  return state_.role == Role::kReplica && state_.is_in_sync;
}

bool Failover::MayServe() const {
  return state_.role == Role::kPrimary && (!witness_ || witness_->has_claim() || HasInSyncPeer());
}

// A replica is admitted only when it has all earlier writes, so it suffices to withhold the lease.
Release Failover::release() const {
  if (!replicas_) return Release();
  Release release = replicas_->release();
  if (!MayServe()) release.lease_ends_ms = 0;
  return release;
}

// Most problems end within a moment, so the log gets only those that last for the timeout.
void Failover::UpdateWitnessStatus() {
  const uint64_t now_ms = contacts_.running_ms();
  const std::string previous = std::move(status_.witness->problem);
  witness_->FillStatus(HasInSyncPeer(), &*status_.witness);
  const std::string& problem = status_.witness->problem;
  if (problem != previous) problem_since_ms_ = now_ms;
  if (problem != logged_problem_ && (problem.empty() || now_ms - problem_since_ms_ >= options_.timeout_ms)) {
    logged_problem_ = problem;
    if (problem.empty()) notes_.push_back("the witness names both nodes, so either of them may fail");
    if (!problem.empty())
      warnings_.push_back(absl::StrCat("the loss of a node could stop the service: ", problem));
  }
  if (route_.kind != Route::Kind::kRefuse) return;
  if (std::string line = WhyRefuses(); line != status_.detail) Report(std::move(line), Severity::kWarning);
}

std::string Failover::WhyRefuses() const {
  std::string why = witness_->WhyNoClaim();
  if (why.empty() && !HasWholeTransactions()) why = "this node is in the middle of a catch-up";
  if (why.empty() && !MayStand(state_)) why = "this node is starting, stopping or lacks data";
  if (why.empty()) why = "its claim at the witness has not succeeded yet";
  return absl::StrCat("may not serve Redis clients without the other node: ", why,
                      contacts_.reached().empty()
                          ? "; only if the other node is off for good, see 'lamppost hand-over --force'"
                          : "");
}

// Transitions and outputs.

void Failover::Become(Role role, Origin leader) {
  const auto is_electing = [](Role each) {
    return each == Role::kWaiting || each == Role::kCandidate || each == Role::kVoter;
  };
  if (!is_electing(state_.role)) leaderless_since_ms_ = contacts_.running_ms();
  if (!is_electing(role)) state_.successor.clear();
  if (role != Role::kWaiting && role != Role::kVoter) ConfirmAllUnlessWitness();
  if (witness_ && role != Role::kPrimary) witness_->GiveUp();
  replica_->LogUndoableWrites(false);
  state_.role = role;
  state_.leader = std::move(leader);
  ++route_.version;
  replicas_.reset();
  resignation_.reset();
  other_primaries_.clear();
  votes_.clear();
  next_hop_.clear();
}

void Failover::Wait(std::string why) {
  Become(Role::kWaiting, {});
  Report(absl::StrCat("has no primary: ", why));
  election_reason_ = std::move(why);
}

void Failover::BeginEpoch(uint64_t number, const std::string& why, Severity severity) {
  state_.epoch = {number, replica_->me(), replicas_->members()};
  if (state_.epoch.in_sync.size() == replica_->member_count()) new_link_ms_.reset();  // All have returned.
  Report(absl::StrCat(DescribeEpoch(state_.epoch), ": ", why), severity);
}

uint64_t Failover::NextNumber() const {
  uint64_t number = std::max(state_.epoch.number, state_.fence);
  for (const Contact* const contact : contacts_.reached())
    number = std::max(number, contact->state().epoch.number);
  return number + 1;
}

void Failover::Report(std::string line, Severity severity) {
  status_.detail = line;
  (severity == Severity::kWarning ? warnings_ : notes_).push_back(std::move(line));
}

// A primary that has just lost its peer keeps its connections, because a claim takes only a moment. A new one
// runs no command before it may serve, so no two nodes ever have unconfirmed writes that the other lacks.
void Failover::UpdateRoute() {
  const Contact* const next_hop = contacts_.Find(next_hop_);
  if (next_hop != nullptr || MayServe()) served_ms_ = contacts_.running_ms();
  const bool refuses = witness_ && contacts_.running_ms() - served_ms_ >= options_.refusal_delay_ms();
  const Route::Kind before = route_.kind;
  if (next_hop != nullptr) {
    route_.kind = Route::Kind::kTunnel;
  } else if (resignation_) {
    route_.kind = resignation_->writes ? Route::Kind::kWait : Route::Kind::kDrain;
  } else {
    // No primary will come to a node that is not a member, so its clients get the error of that state.
    const bool rejects = replica_->readiness() == Readiness::kNotAMember;
    const bool goes_on = state_.role == Role::kPrimary && before == Route::Kind::kExecute && !refuses;
    const bool executes = MayServe() || goes_on || state_.role == Role::kIndependent || rejects;
    if (!executes && before == Route::Kind::kExecute) ++route_.version;
    route_.kind = executes ? Route::Kind::kExecute : refuses ? Route::Kind::kRefuse : Route::Kind::kWait;
  }
  if (before == Route::Kind::kRefuse && route_.kind != before) ++route_.version;
  route_.node_id = next_hop_;
  route_.address = next_hop == nullptr ? "" : replica_->peers()[next_hop->index].address();
  route_.is_direct = state_.role == Role::kReplica;
  route_.cluster_id = replica_->cluster_id().final_value();
  route_.reached.clear();
  for (const Contact* const contact : contacts_.reached()) route_.reached.push_back(contact->node_id());
}

void Failover::UpdateStatus() {
  const bool is_serving =
      MayServe() || (state_.role == Role::kPrimary && route_.kind == Route::Kind::kExecute);
  const bool has_primary = is_serving || !next_hop_.empty();
  status_.primary = has_primary ? state_.leader.node_id : "";
  status_.epoch = state_.epoch.number;
  status_.in_sync = NodeIdsOf(state_.epoch.in_sync);
  status_.is_independent = state_.role == Role::kIndependent;
  if (witness_) {
    UpdateWitnessStatus();
    status_.is_ready = status_.is_ready || MayServe() || (HasInSyncPeer() && !witness_->AwaitsRelease());
    return;
  }
  status_.witness.reset();
  for (const Contact* const contact : contacts_.reached()) {
    const std::string& url = contact->state().witness.url;
    if (url.empty()) continue;
    status_.witness.emplace().problem =
        absl::StrCat(contact->node_id(), " has the witness ", url,
                     ", but this node has none; give both nodes the same --redis-witness");
  }
  // A relayed node can serve its clients, although it cannot get in sync.
  status_.is_ready |= state_.is_in_sync || status_.is_independent || state_.role == Role::kRelayed;
}

void Failover::WriteTo(Output* output) {
  for (std::string& note : std::exchange(notes_, {})) output->notes.push_back(std::move(note));
  for (std::string& warning : std::exchange(warnings_, {})) output->warnings.push_back(std::move(warning));
  if (!std::exchange(must_store_, false) && state_.epoch == stored_epoch_) return;
  stored_epoch_ = state_.epoch;
  EpochRecord record = {.fence = state_.fence, .claims = state_.claims, .epoch = state_.epoch};
  if (witness_) {
    record.witness = {.url = state_.witness.url,
                      .store = state_.witness.store,
                      .durability = replica_->options().durability,
                      .is_forced = witness_->is_forced(),
                      .writer = writer_,
                      .primary_timeout_ms = primary_timeout_ms_};
  }
  output->batch.Put(Space::kMeta, std::string(kEpochKey), EncodeEpochRecord(record));
  output->urgency = Urgency::kMustBeStable;
}

std::vector<OutgoingHeartbeat> Failover::TakeHeartbeats() {
  std::vector<OutgoingHeartbeat> heartbeats;
  // A fresh echo must not vouch for the state from before a pause that only the next Step notices.
  if (kept_alive_ms_ >= now_ms_ + options_.long_pause_ms()) return heartbeats;
  if (!is_heartbeat_due_ && state_ == sent_state_ && now_ms_ - sent_ms_ < options_.heartbeat_ms())
    return heartbeats;
  is_heartbeat_due_ = false;
  sent_state_ = state_;
  sent_ms_ = now_ms_;
  const std::vector<Peer>& peers = replica_->peers();
  for (PeerIndex i = 0; i < peers.size(); ++i) {
    if (!peers[i].has_answered() || peers[i].report().fence == 0) continue;
    Heartbeat& heartbeat = heartbeats.emplace_back(OutgoingHeartbeat{i, {}}).heartbeat;
    heartbeat.sender = replica_->me();
    heartbeat.cluster = replica_->options().cluster;
    heartbeat.boot_id = replica_->options().boot_id;
    heartbeat.sequence = ++sequence_;
    heartbeat.sent_ms = now_ms_;
    heartbeat.timeout_ms = options_.timeout_ms;
    heartbeat.state = state_;
    heartbeat.version_vector = replica_->confirmable();
    AddEcho(i, &heartbeat);
  }
  return sent_ = std::move(heartbeats);
}

void Failover::AddEcho(PeerIndex peer, Heartbeat* heartbeat) {
  contacts_.AddEcho(peer, heartbeat);
  const Contact* const primary = contacts_.Find(next_hop_);
  if (primary != nullptr && state_.GivesLease(heartbeat->sender))
    lease_given_ms_ = primary->reached_ms.value_or(lease_given_ms_);
}

// An echo is a promise about the state beside it. So a node whose state has changed, but is not stored yet,
// only repeats its latest heartbeats. That restarts the timeouts of its peers, which is always safe. After a
// long pause, the state is in doubt until the next Step, too.
Failover::Liveness Failover::KeepAlive(uint64_t now_ms) {
  Liveness liveness;
  const bool has_paused = now_ms >= now_ms_ + options_.long_pause_ms();
  const bool is_current = state_ == sent_state_ && !has_paused;
  if (is_current && replicas_) {
    replicas_->RenewLease(now_ms);
    liveness.lease_ends_ms = release().lease_ends_ms;
  }
  if (now_ms < std::max(sent_ms_, kept_alive_ms_) + options_.heartbeat_ms()) return liveness;
  kept_alive_ms_ = now_ms;
  if (!has_paused) now_ms_ = now_ms;
  if (is_current) sent_ms_ = now_ms;
  for (auto& [peer, heartbeat] : sent_) {
    heartbeat.sequence = ++sequence_;
    if (!is_current) continue;
    heartbeat.sent_ms = now_ms;
    AddEcho(peer, &heartbeat);
  }
  liveness.heartbeats = sent_;
  return liveness;
}

// A returning member needs several groups of this node to find its primary. Without them, it would give up
// waiting, and serve alone. A lease may lapse for a moment on a busy machine.
const char* Failover::WhyStepIsDue(uint64_t now_ms) const {
  if (state_.is_stopping || resignation_) return "the primary hands over";
  if (state_.role != Role::kPrimary || replica_->member_count() == 1) return nullptr;
  if (now_ms >= now_ms_ + options_.long_pause_ms()) return "the node has stood still";
  const bool has_new_link = new_link_ms_ && now_ms < *new_link_ms_ + 2 * contacts_.timeout_ms();
  const bool lacks_member = state_.epoch.in_sync.size() < replica_->member_count();
  if (lacks_member && (has_new_link || is_heartbeat_due_)) return "a member is returning";
  const bool is_one_stopping = std::ranges::any_of(contacts_.reached(), [this](const Contact* each) {
    return each->state().is_stopping && state_.epoch.Includes(each->origin());
  });
  const uint64_t lapsed_ms = now_ms - std::min(now_ms, release().lease_ends_ms);
  return is_one_stopping || lapsed_ms >= options_.lease_ms() / 2 ? "a replica is stopping or silent"
                                                                 : nullptr;
}

uint64_t Failover::NextTimeoutMs() const {
  if (replica_->member_count() == 1 && route_.kind == Route::Kind::kExecute && !witness_) return UINT64_MAX;
  return options_.heartbeat_ms() - std::min(options_.heartbeat_ms(), now_ms_ - sent_ms_);
}

}  // namespace lamppost::kv
