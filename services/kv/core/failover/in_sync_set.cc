#include "services/kv/core/failover/in_sync_set.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"

namespace lamppost::kv {
namespace {

constexpr uint64_t kCloseRoundMs = 1000;
constexpr uint64_t kLongRoundMs = 3000;
// The delay before a dropped replica may join again doubles from the first to the second of these. A replica
// that has stayed in sync for the second one starts without a delay again.
constexpr uint64_t kRejoinDelayMinMs = 2000;
constexpr uint64_t kRejoinDelayMaxMs = 60'000;
// Unanswered writes extend a replica's timeout as if the link had 256 kbit/s. That also lets a busy replica
// merge and commit a large event after the last frame. The time can be generous: a replica without progress
// stops its heartbeats, and a refusal or a broken link leaves nothing unanswered.
constexpr uint64_t kSlowLinkBytesPerMs = 32;
// While a peer cannot catch up, replies leave only in the first quarter of each period.
constexpr uint64_t kThrottlePeriodMs = 200;

}  // namespace

void LagMeter::Update(uint64_t now_ms, bool has_target, const VersionVector& leader) {
  if (began_ms_ && !has_target) return;
  if (began_ms_) {
    const uint64_t round_ms = RoundMs(now_ms);
    is_losing_ |= round_ms > kLongRoundMs && round_ms > previous_round_ms_ / 4 * 3;
    is_losing_ &= round_ms >= kCloseRoundMs;
    previous_round_ms_ = round_ms;
  }
  began_ms_ = now_ms;
  target_ = leader;
}

bool LagMeter::IsClose(uint64_t now_ms) const {
  return std::max(previous_round_ms_, RoundMs(now_ms)) < kCloseRoundMs;
}

InSyncSet::InSyncSet(const FailoverOptions* options, const Replica* replica, const Contacts* contacts)
    : options_(*options),
      replica_(*replica),
      contacts_(*contacts),
      first_counter_(replica->version_vector().At(replica->me())) {
  for (const Contact* const contact : contacts_.reached()) {
    const ElectionState& state = contact->state();
    if (state.leader == replica_.me() && state.is_in_sync && !state.is_stopping)
      Join(/*confirmed=*/0, FollowerOf(*contact));
  }
  UpdateRelease();
}

// A counter of 0 also needs a position that is not confirmed from the start.
uint64_t InSyncSet::position() const {
  return std::max(first_counter_, replica_.last_undoable_counter()) + 1;
}

InSyncSet::Follower* InSyncSet::FollowerOf(const Contact& contact) {
  Follower& follower = followers_[contact.node_id()];
  if (follower.boot_id != contact.latest.boot_id || follower.origin != contact.origin()) {
    follower = Follower();
    follower.boot_id = contact.latest.boot_id;
    follower.origin = contact.origin();
  }
  return &follower;
}

bool InSyncSet::Follows(const Contact& contact) const {
  return contact.state().role == Role::kReplica && contact.state().leader == replica_.me();
}

std::string InSyncSet::Update(Rejoin rejoin) {
  const uint64_t now_ms = contacts_.running_ms();
  std::string why;
  const auto add = [&why](const std::string& node_id, absl::string_view change) {
    absl::StrAppend(&why, why.empty() ? "" : "; ", node_id, " ", change);
  };
  for (auto& [node_id, follower] : followers_) {
    const Contact* const contact = contacts_.Find(follower.origin);
    const bool is_reached = contact != nullptr && contact->latest.boot_id == follower.boot_id;
    if (is_reached) Observe(*contact, &follower);
    if (follower.state == State::kOut) continue;
    const char* const reason = is_reached ? WhyDrop(follower) : "is silent or has restarted";
    if (reason == nullptr) continue;
    if (follower.state == State::kInSync) add(node_id, reason);
    Drop(&follower);
  }
  for (const Contact* const contact : contacts_.reached()) {
    Follower& follower = *FollowerOf(*contact);
    const ElectionState& state = contact->state();
    if (!Follows(*contact) || state.is_stopping || state.service_level == ServiceLevel::kUnready) continue;
    const bool may_join =
        rejoin == Rejoin::kAtOnce || !follower.delay_ms || now_ms >= follower.dropped_ms + *follower.delay_ms;
    if (follower.state == State::kOut && may_join && !follower.is_late && follower.lag.IsClose(now_ms)) {
      Join(std::min(release_.confirmed, position()), &follower);
    } else if (follower.state == State::kJoining && HasCaughtUp(*contact, follower)) {
      follower.state = State::kInSync;
      add(contact->node_id(), "has caught up");
    }
  }
  UpdateRelease();
  return why;
}

void InSyncSet::RenewLease(uint64_t now_ms) {
  for (auto& [node_id, follower] : followers_) {
    const Contact* const contact = contacts_.Find(follower.origin);
    if (contact != nullptr && contact->latest.boot_id == follower.boot_id)
      ObserveEcho(*contact, now_ms, &follower);
  }
  release_.lease_ends_ms = LeaseEndsMs();
}

// On a slow link, each echo arrives after its lease has ended. If such echoes kept the replica in the set, no
// reply would ever leave.
void InSyncSet::ObserveEcho(const Contact& contact, uint64_t now_ms, Follower* follower) {
  if (!Follows(contact)) return;
  if (contact.state().GivesLease(contact.origin()))
    follower->given_ms = std::max(follower->given_ms, contact.latest.lease_ms);
  if (contact.latest.lease_ms <= follower->lease_ms) return;
  follower->lease_ms = contact.latest.lease_ms;
  follower->is_late = follower->lease_ms + options_.lease_ms() < now_ms + options_.heartbeat_ms();
  if (!follower->is_late) follower->followed_ms = contacts_.running_ms();
}

// A follower is not behind as long as this node's own disk has not caught up either.
void InSyncSet::Observe(const Contact& contact, Follower* follower) {
  const uint64_t now_ms = contacts_.running_ms();
  follower->lag.Update(now_ms, contacts_.Has(contact, follower->lag.target()), replica_.confirmable());
  ObserveEcho(contact, contacts_.now_ms(), follower);
  const uint64_t frame = replica_.peers()[contact.index].furthest_frame();
  const bool has_further_frame = std::exchange(follower->furthest_frame, frame) < frame;
  // A replica with a full disk takes the frames of ever longer Syncs, and then refuses each of them.
  if (has_further_frame && contact.state().service_level == ServiceLevel::kNormal)
    follower->progress_ms = now_ms;
  if (follower->state == State::kOut) return;
  if (follower->state == State::kJoining && !contacts_.Has(contact, follower->base)) return;
  const uint64_t confirmed = contacts_.CounterAt(contact, replica_.me()) + 1;
  const bool has_all = confirmed > replica_.confirmable().At(replica_.me());
  if (confirmed > follower->confirmed || has_all) follower->progress_ms = now_ms;
  follower->confirmed = std::max(follower->confirmed, confirmed);
}

// In the middle of a catch-up, from this node or another one, the follower may have parts of transactions.
bool InSyncSet::HasCaughtUp(const Contact& contact, const Follower& follower) const {
  const Peer& peer = replica_.peers()[contact.index];
  const Origin self = replica_.me();
  return contacts_.Has(contact, follower.base) && peer.link().HasOnlyPushes() &&
         peer.report().incoming.At(self) <= contacts_.CounterAt(contact, self);
}

// A follower that needs a catch-up refuses it, and so confirms nothing. It is not dropped sooner, because
// only the timeout ensures that this node has heard of an election. REQUIRES: the follower is reached.
const char* InSyncSet::WhyDrop(const Follower& follower) const {
  const uint64_t now_ms = contacts_.running_ms();
  const Contact& contact = *contacts_.Find(follower.origin);
  if (contact.state().is_stopping) return "is stopping";
  if (contact.state().service_level == ServiceLevel::kUnready && follower.state == State::kInSync)
    return "lacks data";
  if (now_ms - follower.followed_ms >= contacts_.timeout_ms())
    return follower.is_late ? "answers too late to renew the lease" : "is silent or has restarted";
  const Peer& peer = replica_.peers()[contact.index];
  // A joining replica that follows knows that it is not in sync, so clients need not wait for its timeout.
  if (follower.state == State::kJoining && Follows(contact) && peer.last_refusal() == Refusal::kStorage)
    return "cannot store the writes";
  const uint64_t sending_ms = peer.link().window().bytes() / kSlowLinkBytesPerMs;
  if (now_ms - follower.progress_ms >= contacts_.timeout_ms() + sending_ms)
    return "does not confirm the writes";
  return nullptr;
}

// confirmed: the greatest position that need not wait for this replica.
void InSyncSet::Join(uint64_t confirmed, Follower* follower) {
  follower->state = State::kJoining;
  follower->base = replica_.version_vector();
  follower->confirmed = confirmed;
  follower->progress_ms = follower->followed_ms = contacts_.running_ms();
}

void InSyncSet::Drop(Follower* follower) {
  const uint64_t now_ms = contacts_.running_ms();
  const bool is_repeated =
      follower->delay_ms && now_ms < follower->dropped_ms + *follower->delay_ms + kRejoinDelayMaxMs;
  follower->delay_ms =
      is_repeated ? std::clamp(2 * *follower->delay_ms, kRejoinDelayMinMs, kRejoinDelayMaxMs) : 0;
  follower->dropped_ms = now_ms;
  follower->state = State::kOut;
  follower->lag = LagMeter();
}

uint64_t InSyncSet::LeaseEndsMs() const {
  uint64_t ends_ms = UINT64_MAX;
  for (const auto& [node_id, follower] : followers_) {
    if (follower.state == State::kInSync)
      ends_ms = std::min(ends_ms, follower.given_ms + options_.lease_ms());
  }
  return ends_ms;
}

void InSyncSet::UpdateRelease() {
  Release release = {.lease_ends_ms = LeaseEndsMs()};
  bool throttles = false;
  for (const auto& [node_id, follower] : followers_) {
    if (follower.state != State::kOut) release.confirmed = std::min(release.confirmed, follower.confirmed);
    const Contact* const contact = follower.lag.IsLosing() ? contacts_.Find(follower.origin) : nullptr;
    throttles |= contact != nullptr && replica_.peers()[contact->index].link().IsReplicating();
  }
  confirmed_counter_ = release.confirmed - std::min<uint64_t>(release.confirmed, 1);
  if (throttles) {
    const bool is_open = contacts_.running_ms() % kThrottlePeriodMs < kThrottlePeriodMs / 4;
    release.confirmed = std::min({release.confirmed, position(), is_open ? UINT64_MAX : release_.confirmed});
  }
  release_ = release;
}

std::vector<Origin> InSyncSet::members() const {
  std::vector<Origin> members = {replica_.me()};
  for (const auto& [node_id, follower] : followers_) {
    if (follower.state == State::kInSync) members.push_back(follower.origin);
  }
  std::sort(members.begin(), members.end());
  return members;
}

FollowerState InSyncSet::StateOf(const Origin& peer) const {
  const auto it = followers_.find(peer.node_id);
  return it != followers_.end() && it->second.origin == peer ? it->second.state : State::kOut;
}

bool InSyncSet::AwaitsReplicas() const {
  return std::ranges::any_of(followers_, [](const auto& entry) { return entry.second.state != State::kOut; });
}

bool InSyncSet::IsClose(const Contact& contact) const {
  const auto it = followers_.find(contact.node_id());
  return it != followers_.end() && it->second.lag.IsClose(contacts_.running_ms());
}

}  // namespace lamppost::kv
