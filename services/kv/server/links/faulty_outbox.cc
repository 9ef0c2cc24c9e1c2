#include "services/kv/server/links/faulty_outbox.h"

#include <algorithm>

namespace lamppost::kv {

void FaultyOutbox::Set(const std::string& to, const LinkFault& fault) {
  faults_.Set(to, fault);
  faulty_links_.insert(to);
  counts_[to] = {};
}

void FaultyOutbox::Pause(uint64_t until_ms) {
  paused_ = true;
  paused_until_ms_ = until_ms;
  pause_counts_ = {};
}

size_t FaultyOutbox::Clear(const std::string& to) {
  const uint64_t now_ms = MonotonicMs();
  const size_t cleared = faults_.At(now_ms).count(to);
  faults_.Clear(to);
  ForwardEnded(now_ms);
  return cleared;
}

size_t FaultyOutbox::ClearAll() {
  const uint64_t now_ms = MonotonicMs();
  const size_t cleared = faults_.At(now_ms).size() + (IsPaused() ? 1 : 0);
  paused_ = false;
  faults_.ClearAll();
  ForwardEnded(now_ms);
  return cleared;
}

std::vector<FaultyOutbox::Listed> FaultyOutbox::List() {
  std::vector<Listed> list;
  for (const auto& [to, fault] : faults_.At(MonotonicMs())) list.push_back({to, fault, counts_[to]});
  return list;
}

bool FaultyOutbox::IsPaused() const {
  return paused_ && (paused_until_ms_ == 0 || MonotonicMs() < paused_until_ms_);
}

void FaultyOutbox::Mark(TraceKind kind, const std::string& to, const SyncMessage& message,
                        uint64_t delay_ms) {
  if (message.trace == nullptr) return;
  TracePoint point = PointOf(message);
  point.kind = kind;
  point.peer = to;
  point.delay_ms = delay_ms;
  point.vector = message.trace;
  mark_(std::move(point));
}

template <typename Message>
Fate FaultyOutbox::FateOf(const std::string& to, const Message& message) {
  Fate fate;
  if (IsPaused()) {
    ++pause_counts_.dropped;
    Mark(TraceKind::kDrop, to, message, 0);
    return fate;
  }
  fate = faults_.Draw(to, MonotonicMs());
  if (fate.delayed && held_.size() >= kHeldMax) fate.delays_ms.clear();
  if (!fate.IsLost() && !fate.delayed && fate.delays_ms.size() == 1) return fate;
  Counts& counts = counts_[to];
  if (fate.IsLost()) {
    ++counts.dropped;
    Mark(TraceKind::kDrop, to, message, 0);
    return fate;
  }
  if (fate.delayed) {
    ++counts.delayed;
    Mark(TraceKind::kDelay, to, message, *std::max_element(fate.delays_ms.begin(), fate.delays_ms.end()));
  }
  if (fate.delays_ms.size() > 1) {
    ++counts.duplicated;
    Mark(TraceKind::kDuplicate, to, message, 0);
  }
  return fate;
}

void FaultyOutbox::Send(PeerIndex peer, SyncMessage message) {
  const Peer& receiver = replicator_->peers()[peer];
  const Fate fate = FateOf(receiver.node_id(), message);
  for (const uint64_t delay_ms : fate.delays_ms) {
    Hold(receiver.node_id(), delay_ms, HeldMessage{peer, receiver.link().up_since_ms(), message});
  }
}

void FaultyOutbox::SendAnswer(const OutgoingAnswer& outgoing) {
  const Fate fate = FateOf(outgoing.to, outgoing.answer);
  for (const uint64_t delay_ms : fate.delays_ms) Hold(outgoing.to, delay_ms, outgoing);
}

void FaultyOutbox::SendHeartbeat(PeerIndex peer, Heartbeat heartbeat) {
  const std::string& to = replicator_->peers()[peer].node_id();
  const Fate fate = FateOf(to, heartbeat);
  for (const uint64_t delay_ms : fate.delays_ms) Hold(to, delay_ms, OutgoingHeartbeat{peer, heartbeat});
}

// No fault has an empty destination.
void FaultyOutbox::CallWitness(const WitnessCall& call) {
  const bool is_name_taken = std::ranges::any_of(replicator_->peers(), [](const Peer& peer) {
    return !peer.is_retired() && peer.node_id() == kWitness;
  });
  const std::string to = is_name_taken ? "" : kWitness;
  const Fate fate = FateOf(to, call);
  for (const uint64_t delay_ms : fate.delays_ms) Hold(to, delay_ms, call);
}

void FaultyOutbox::Hold(const std::string& to, uint64_t delay_ms, Held held) {
  if (delay_ms == 0) return Deliver(std::move(held));
  held_.emplace(MonotonicMs() + delay_ms, std::make_pair(to, std::move(held)));
}

void FaultyOutbox::Deliver(Held held) {
  if (auto* outgoing = std::get_if<OutgoingAnswer>(&held)) return next_->SendAnswer(*outgoing);
  if (auto* outgoing = std::get_if<OutgoingHeartbeat>(&held))
    return next_->SendHeartbeat(outgoing->peer, std::move(outgoing->heartbeat));
  if (const auto* call = std::get_if<WitnessCall>(&held)) return next_->CallWitness(*call);
  auto& message = std::get<HeldMessage>(held);
  const Peer& peer = replicator_->peers()[message.peer];
  if (peer.link().up_since_ms() == message.linked_ms && peer.link().state() != LinkState::kDown) {
    next_->Send(message.peer, std::move(message.message));
  }
}

// Sends a held message, or drops it if the link is cut or the node is paused by now.
void FaultyOutbox::Forward(const std::string& to, Held held) {
  const auto& faults = faults_.At(MonotonicMs());
  const auto fault = faults.find(to);
  const bool is_cut = fault != faults.end() && fault->second.cut;
  if (!is_cut && !IsPaused()) return Deliver(std::move(held));
  Counts& counts = IsPaused() ? pause_counts_ : counts_[to];
  ++counts.dropped;
  if (const auto* sync = std::get_if<HeldMessage>(&held)) Mark(TraceKind::kDrop, to, sync->message, 0);
}

void FaultyOutbox::ForwardDue(uint64_t now_ms) {
  while (!held_.empty() && held_.begin()->first <= now_ms) {
    auto [to, held] = std::move(held_.extract(held_.begin()).mapped());
    Forward(to, std::move(held));
  }
}

// When a fault ends, its held messages are sent at once, so that later messages do not overtake them.
void FaultyOutbox::ForwardEnded(uint64_t now_ms) {
  const auto& faults = faults_.At(now_ms);
  for (auto it = held_.begin(); it != held_.end();) {
    const auto current = it++;
    if (faults.count(current->second.first) > 0) continue;
    auto [to, held] = std::move(held_.extract(current).mapped());
    Forward(to, std::move(held));
  }
}

void FaultyOutbox::Poll(uint64_t now_ms) {
  const auto& faults = faults_.At(now_ms);
  const bool has_ended = std::any_of(faulty_links_.begin(), faulty_links_.end(),
                                     [&](const std::string& to) { return faults.count(to) == 0; });
  if (has_ended) ForwardEnded(now_ms);
  faulty_links_.clear();
  for (const auto& [to, fault] : faults) faulty_links_.insert(to);
  ForwardDue(now_ms);
  next_->Poll(now_ms);
}

uint64_t FaultyOutbox::NextTimeoutMs() const {
  if (held_.empty()) return UINT64_MAX;
  const uint64_t now_ms = MonotonicMs();
  return held_.begin()->first - std::min(held_.begin()->first, now_ms);
}

bool FaultyOutbox::AdmitsAny() {
  if (!IsPaused()) return true;
  ++pause_counts_.dropped;
  return false;
}

bool FaultyOutbox::Admits(const SyncMessage& message) {
  if (AdmitsAny()) return true;
  if (message.trace == nullptr) return false;
  TracePoint point = PointOf(message);
  point.kind = TraceKind::kDrop;
  point.peer = message.clock.origin.node_id;
  point.sent_counter = message.clock.counter;
  point.vector = message.trace;
  mark_(std::move(point));
  return false;
}

}  // namespace lamppost::kv
