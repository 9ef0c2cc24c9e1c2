#include "services/kv/core/failover/failure_detector.h"

#include <algorithm>
#include <utility>

#include "absl/algorithm/container.h"

namespace lamppost::kv {

bool FailureDetector::AreHeartbeatsSuspended() const {
  return replicator_.data().IsUndoing() || replicator_.readiness() == Readiness::kNotAMember;
}

std::optional<PeerIndex> FailureDetector::OnlyPeer() const {
  const auto peer = absl::c_find_if(
      replicator_.peers(), [](const Peer& each) { return !each.is_retired() && !each.node_id().empty(); });
  if (peer == replicator_.peers().end()) return std::nullopt;
  return peer - replicator_.peers().begin();
}

bool FailureDetector::Receive(Heartbeat heartbeat) {
  const std::optional<PeerIndex> index = OnlyPeer();
  const Peer* const peer = index ? &replicator_.peers()[*index] : nullptr;
  const bool is_foreign = heartbeat.cluster != replicator_.options().cluster ||
                          ClusterId::FromFinal(heartbeat.cluster_id).IsForeignTo(replicator_.cluster_id());
  if (is_foreign || (peer != nullptr && peer->node_id() != heartbeat.sender.node_id)) return false;
  const bool is_readable = heartbeat.dialect.IsReadableBy(replicator_.options().protocol);
  if (!is_readable || (peer != nullptr && peer->IsIncompatible(heartbeat.boot_id))) {
    incompatible_ms_ = running_ms_;
    if (!is_readable) unreadable_ = std::move(heartbeat);
    return false;
  }
  // Note a busy peer even if its process is not verified yet. Suppose that this node starts while its peer
  // commits a large command. The peer cannot answer Syncs, so this node cannot verify its boot_id. But the
  // peer is alive, and may have writes that this node is missing.
  if (heartbeat.is_busy) busy_ms_ = running_ms_;
  if (peer == nullptr || heartbeat.boot_id == 0 || heartbeat.boot_id != peer->report().boot_id) return false;

  const bool is_new = contact_.latest.boot_id != heartbeat.boot_id;
  if (is_new) {
    contact_ = Contact();
    is_reached_ = false;
  }
  if (heartbeat.sequence <= contact_.latest.sequence) return false;
  contact_.crash_hint_ms.reset();
  const bool was_reached = contact_.reached_ms.has_value();
  if (heartbeat.heard.boot_id != replicator_.options().boot_id) {
    heartbeat.heard = {};
    heartbeat.lease_ms = 0;
  }
  if (heartbeat.heard.sent_ms > contact_.latest.heard.sent_ms) {
    contact_.reached_ms = running_ms_;
    contact_.lease_ms = heartbeat.sent_ms;
  } else if (was_reached && heartbeat.sent_ms == contact_.latest.sent_ms &&
             heartbeat.state == contact_.state()) {
    // The peer repeats its previous heartbeat while it stores a new state; see HeartbeatSender::Repeat.
    contact_.reached_ms = running_ms_;
  }
  contact_.index = *index;
  contact_.latest = std::move(heartbeat);
  return is_new || (!was_reached && contact_.reached_ms);
}

// A busy peer still counts as busy. If it is running, it needs time to interrupt its command and to claim.
void FailureDetector::HintCrash(uint64_t now_ms) {
  contact_.crash_hint_ms = now_ms;
}

void FailureDetector::Update(uint64_t now_ms, uint64_t grace_ms) {
  const uint64_t step_ms = now_ms - std::min(now_ms, updated_ms_.value_or(now_ms));
  running_ms_ += std::min(step_ms, options_.step_max_ms());
  updated_ms_ = now_ms;
  const bool is_member = OnlyPeer() == contact_.index;
  timeout_ms_ = std::max(options_.timeout_ms, is_member ? contact_.latest.timeout_ms : 0);
  contact_.is_new = false;
  const uint64_t boot_id = is_member ? replicator_.peers()[contact_.index].report().boot_id : 0;
  const bool has_ended = !is_member || (boot_id != 0 && boot_id != contact_.latest.boot_id) ||
                         replicator_.peers()[contact_.index].IsIncompatible(contact_.latest.boot_id);
  is_reached_ = contact_.reached_ms && !has_ended && !contact_.crash_hint_ms &&
                running_ms_ - *contact_.reached_ms < timeout_ms_ + grace_ms;
  if (!is_reached_) contact_.reached_ms.reset();
  reached_ms_ = contact_.reached_ms.value_or(reached_ms_);
  if (AreHeartbeatsSuspended()) suspended_ms_ = running_ms_;
  for (const Peer& peer : replicator_.peers()) {
    if (!peer.incompatibility() || peer.incompatibility()->heard_ms <= incompatibility_heard_ms_) continue;
    incompatibility_heard_ms_ = peer.incompatibility()->heard_ms;
    incompatible_ms_ = running_ms_;
  }
  const auto is_answering = [this](const Peer& peer) { return replicator_.members().IsAnswering(peer); };
  const bool has_answers = absl::c_any_of(replicator_.peers(), is_answering);
  answering_since_ms_ =
      has_answers ? std::make_optional(answering_since_ms_.value_or(running_ms_)) : std::nullopt;
}

const char* FailureDetector::WhyUnreached() const {
  if (HearsIncompatiblePeer()) return "runs an incompatible release";
  return contact_.crash_hint_ms ? "has closed its connection, and refuses a new one"
                                : "is not responding or has restarted";
}

uint64_t FailureDetector::CounterAt(const Contact& contact, const Origin& origin) const {
  return std::max(contact.latest.version_vector.At(origin),
                  replicator_.peers()[contact.index].report().version_vector.At(origin));
}

bool FailureDetector::Has(const Contact& contact, const VersionVector& writes) const {
  return absl::c_all_of(writes, [&](const VersionVector::Entry& entry) {
    return CounterAt(contact, entry.first) >= entry.second;
  });
}

void FailureDetector::AddEcho(Heartbeat* heartbeat) const {
  if (contact_.is_new) return;
  heartbeat->heard = {contact_.latest.boot_id, contact_.latest.sent_ms};
  heartbeat->lease_ms = contact_.lease_ms;
}

}  // namespace lamppost::kv
