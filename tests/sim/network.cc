#include "tests/sim/network.h"

#include <algorithm>
#include <iterator>
#include <string>
#include <utility>

#include "services/kv/server/codec/sync_codec.h"
#include "services/kv/server/codec/sync_frames.h"

namespace lamppost::sim {
namespace {

constexpr size_t kLateMax = 2000;
constexpr uint64_t kFirstHit = 15;  // The latest message for the first effect of a rate.
constexpr uint64_t kFaultsSalt = 'f';

// The requests of a message, or the single response with an answer.
using WireBytes = std::vector<std::string>;

void FlipABit(Random* random, WireBytes* wire) {
  const uint64_t number = random->Next();
  std::string& bytes = (*wire)[(number >> 32) % wire->size()];
  const uint64_t bit = number % (bytes.size() * 8);
  bytes[bit / 8] = static_cast<char>(bytes[bit / 8] ^ (1 << (bit % 8)));
}

// In such a run, all entries travel as bytes, and most of them in frames.
bool HasTinyFrames(const Plan& plan) {
  return plan.seed % 4 == 1;
}

}  // namespace

Network::Network(const Plan& plan, Random random, Scheduler* scheduler, Tally* tally, Observer* observer)
    : plan_(plan), random_(random), scheduler_(scheduler), tally_(tally), observer_(observer) {
  // A separate random source, so that a fault on one link does not change the faults of other links.
  Random seeds(plan.seed ^ kFaultsSalt);
  for (NodeIndex node = 0; node < plan.machines() + (plan.HasWitness() ? 1 : 0); ++node)
    faults_.emplace_back(seeds.Next());
}

bool Network::Strikes(Rate rate) {
  if (healed_ || plan_.RateOf(rate) == 0) return false;
  const bool is_due = tally_->HitsOf(rate) == 0 && ++candidates_[static_cast<size_t>(rate)] >= kFirstHit;
  if (!random_.PerMille(plan_.RateOf(rate)) && !is_due) return false;
  tally_->Hit(rate);
  return true;
}

bool Network::IsCut(const Link& link, Way way) {
  const auto [from, to] = link.PathOf(way);
  return IsCut(from, to) || blocked_.contains({link.from, link.to});
}

bool Network::MayConnect(NodeIndex from, NodeIndex to) {
  return nodes_[to]->Accepts() && !IsCut(from, to) && !IsCut(to, from) && !blocked_.contains({from, to});
}

kv::LinkId Network::Open(NodeIndex from, NodeIndex to, Action on_broken) {
  if (!MayConnect(from, to)) return 0;
  links_[next_link_] = {from, to, {0, 0}, {}, std::move(on_broken)};
  return next_link_++;
}

void Network::Post(kv::LinkId id, Way way, Action arrive) {
  const auto it = links_.find(id);
  if (it == links_.end()) return;
  const auto [from, to] = it->second.PathOf(way);
  uint64_t delay_us = random_.Between(plan_.latency_min_us, plan_.latency_max_us);
  if (!IsCut(from, to)) {
    const kv::Fate fate = faults_[from].Draw(NodeId(to), scheduler_->now_ms());
    if (fate.IsLost() || Strikes(Rate::kDrop)) return scheduler_->After(0, [this, id] { Break(id); });
    delay_us += 1000 * fate.delays_ms.front();
  }
  uint64_t& arrival_us = it->second.arrived_us[static_cast<size_t>(way)];
  arrival_us = std::max(arrival_us, scheduler_->now_us() + delay_us);
  scheduler_->At(arrival_us, [this, id, way, arrive = std::move(arrive)]() mutable {
    const auto link = links_.find(id);
    if (link == links_.end()) return;
    if (!IsCut(link->second, way)) return arrive();
    link->second.waiting.push_back({id, way, std::move(arrive), scheduler_->now_us()});
  });
}

void Network::Throw(NodeIndex from, NodeIndex to, uint64_t extra_us, Action arrive) {
  if (IsCut(from, to)) {
    if (random_.Percent(70)) held_datagrams_.emplace(Path(from, to), std::move(arrive));
    return;
  }
  extra_us += 1000 * faults_[from].Draw(NodeId(to), scheduler_->now_ms()).delays_ms.front();
  if (!healed_ && !is_witness_calm_ && random_.Percent(plan_.late_witness_percent))
    extra_us += random_.Below(10'000'000);
  scheduler_->After(random_.Between(plan_.latency_min_us, plan_.latency_max_us) + extra_us,
                    std::move(arrive));
}

void Network::Connect(NodeIndex from, NodeIndex to) {
  const uint64_t round_trip_us = 2 * plan_.latency_min_us + random_.Below(2 * plan_.latency_max_us);
  scheduler_->After(round_trip_us, [this, from, to] {
    if (!nodes_[from]->Listens()) return;
    if (!MayConnect(from, to)) return nodes_[from]->OnNotConnected(to);
    const kv::LinkId link = next_link_++;
    links_[link] = Link{from, to, {0, 0}, {}};
    nodes_[from]->OnConnected(to, link);
  });
}

void Network::Report(const Packet& packet, Mishap::Kind kind, Mishap::Cause cause, uint64_t delay_us) {
  observer_->OnMishap(packet, {kind, cause, (delay_us + 999) / 1000});
}

void Network::Drop(const Packet& packet, Mishap::Cause cause) {
  Lose(packet, cause);
  if (plan_.carriage == Carriage::kStream) Break(packet.link);
}

void Network::Send(Packet packet) {
  const auto it = links_.find(packet.link);
  if (it == links_.end()) return Lose(packet, Mishap::Cause::kLinkGone);
  if (packet.IsAnswer()) packet.to = it->second.from;
  if (Strikes(Rate::kDrop)) return Drop(packet, Mishap::Cause::kChance);
  const bool has_entries = !packet.IsAnswer() && std::get<kv::SyncMessage>(packet.body).entries != nullptr;
  for (const Rate rate : {Rate::kRecode, Rate::kFlip}) {
    const bool is_recoded = Strikes(rate) || (rate == Rate::kRecode && has_entries && HasTinyFrames(plan_));
    if (!is_recoded || Recode(&packet, rate)) continue;
    Lose(packet, Mishap::Cause::kGarbled);
    return Break(packet.link);
  }
  if (plan_.carriage == Carriage::kDatagram) {
    if (Strikes(Rate::kDuplicate)) {
      Report(packet, Mishap::Kind::kDuplicated, Mishap::Cause::kChance);
      Carry(packet);
    }
    if (!packet.IsAnswer() && late_.size() < kLateMax && Strikes(Rate::kLate)) {
      Report(packet, Mishap::Kind::kDuplicated, Mishap::Cause::kChance);
      late_.push_back(packet);
    }
  }
  if (has_entries && plan_.entry_us > 0 && !healed_) Occupy(packet);
  Carry(std::move(packet));
}

// The frames of a large message arrive one by one, and the receiver confirms them.
void Network::Occupy(const Packet& packet) {
  constexpr uint64_t kEntriesInAFrame = 10;
  const uint64_t entries = kv::EntriesOf(std::get<kv::SyncMessage>(packet.body)).size();
  for (uint64_t sent = 0, frame = 1; sent < entries; sent += kEntriesInAFrame, ++frame) {
    uint64_t& busy_us = links_.at(packet.link).arrived_us[0];
    busy_us =
        std::max(busy_us, scheduler_->now_us()) + std::min(entries - sent, kEntriesInAFrame) * plan_.entry_us;
    if (sent + kEntriesInAFrame >= entries) return;
    Post(packet.link, Way::kForth, [this, frame, link = packet.link, from = packet.from, to = packet.to] {
      nodes_[to]->OnFrame(frame);
      Post(link, Way::kBack, [=, this] { nodes_[from]->OnReceipt(to, frame); });
    });
  }
}

void Network::Carry(Packet packet) {
  // Cuts take effect on arrival, because a cut may begin or end while the message is in flight.
  if (IsCut(packet.from, packet.to)) return Transmit(std::move(packet), 0);
  const kv::Fate fate = faults_[packet.from].Draw(NodeId(packet.to), scheduler_->now_ms());
  if (fate.IsLost()) return Drop(packet, Mishap::Cause::kLinkFault);
  if (fate.delays_ms.size() > 1) Report(packet, Mishap::Kind::kDuplicated, Mishap::Cause::kLinkFault);
  for (const uint64_t delay_ms : fate.delays_ms) {
    if (delay_ms > 0) Report(packet, Mishap::Kind::kDelayed, Mishap::Cause::kLinkFault, delay_ms * 1000);
    Transmit(packet, delay_ms * 1000);
  }
}

void Network::Transmit(Packet packet, uint64_t extra_us) {
  const uint64_t latency_us = random_.Between(plan_.latency_min_us, plan_.latency_max_us);
  uint64_t arrival_us = scheduler_->now_us() + latency_us + extra_us;
  if (plan_.carriage == Carriage::kStream || healed_) {
    uint64_t& latest_us = links_.at(packet.link).arrived_us[packet.IsAnswer() ? 1 : 0];
    arrival_us = latest_us = std::max(arrival_us, latest_us);
  } else if (Strikes(Rate::kReorder)) {
    const uint64_t held_us = random_.Below(30 * plan_.latency_max_us);
    Report(packet, Mishap::Kind::kDelayed, Mishap::Cause::kChance, held_us);
    arrival_us += held_us;
  }
  scheduler_->At(arrival_us, [this, packet = std::move(packet)]() mutable { Arrive(std::move(packet)); });
}

void Network::Arrive(Packet packet) {
  const auto it = links_.find(packet.link);
  const bool is_stream = plan_.carriage == Carriage::kStream;
  // An answer ends with its link, because the reader holds the stream. A message may still be in a queue of
  // the receiver after the link has ended.
  if (it == links_.end() && (is_stream || packet.IsAnswer())) return Lose(packet, Mishap::Cause::kLinkGone);
  const Way way = packet.IsAnswer() ? Way::kBack : Way::kForth;
  if (is_stream ? IsCut(it->second, way) : IsCut(packet.from, packet.to)) {
    if (!is_stream) return Lose(packet, Mishap::Cause::kCut);
    it->second.waiting.push_back({it->first, way, std::move(packet), scheduler_->now_us()});
    return;
  }
  if (!nodes_[packet.to]->Listens()) return Lose(packet, Mishap::Cause::kNoReceiver);
  nodes_[packet.to]->OnPacket(std::move(packet));
}

bool Network::Recode(Packet* packet, Rate rate) {
  WireBytes wire;
  if (auto* answer = std::get_if<kv::SyncAnswer>(&packet->body)) {
    wire.push_back(kv::EncodeAnswer(*answer));
    if (rate == Rate::kFlip) FlipABit(&random_, &wire);
    const absl::StatusOr<std::optional<kv::SyncAnswer>> decoded = kv::DecodeAnswerOrReceipt(wire.front());
    if (decoded.ok()) *answer = decoded->value();
    return decoded.ok();
  }
  const kv::SyncMessage& message = std::get<kv::SyncMessage>(packet->body);
  kv::SyncEncoder encoder(HasTinyFrames(plan_) ? kv::FrameSizes{.frame_bytes = 80, .part_bytes = 300}
                                               : kv::FrameSizes());
  for (kv::FrameWriter writer = encoder.Encode(message); !writer.IsDone();) wire.push_back(writer.Next());
  const std::vector<kv::KeyedVersion>& entries = kv::EntriesOf(message);
  if (wire.size() > 1 && entries.front().version.timestamp == entries.back().version.timestamp)
    ++tally_->other["events of several frames"];
  if (rate == Rate::kFlip) FlipABit(&random_, &wire);
  kv::FrameReader reader(/*memory_bytes_max=*/uint64_t{1} << 30);
  for (const std::string& request : wire) {
    absl::StatusOr<std::optional<kv::SyncMessage>> decoded = reader.Read(request);
    if (!decoded.ok()) return false;
    if (!*decoded) continue;
    packet->body = **std::move(decoded);
    return true;
  }
  return false;
}

void Network::Break(kv::LinkId link) {
  const auto it = links_.find(link);
  if (it == links_.end()) return;
  const Link broken = std::move(links_.extract(it).mapped());
  if (broken.on_broken) return broken.on_broken();
  for (const Waiting& one : broken.waiting) {
    if (const auto* packet = std::get_if<Packet>(&one.message)) Lose(*packet, Mishap::Cause::kLinkGone);
  }
  if (nodes_[broken.from]->Listens()) nodes_[broken.from]->OnLinkDown(broken.to, link);
  if (nodes_[broken.to]->Listens()) nodes_[broken.to]->OnInboundDown(link);
}

void Network::Gone(NodeIndex node, Notice notice) {
  std::vector<kv::LinkId> ended;
  for (const auto& [id, link] : links_) {
    if (link.from == node || link.to == node) ended.push_back(id);
  }
  const uint64_t delay_us = notice == Notice::kSoon ? plan_.latency_max_us : kKeepaliveMs * 1000;
  for (const kv::LinkId link : ended) {
    if (notice == Notice::kNow) {
      Break(link);
    } else {
      scheduler_->After(delay_us, [this, link] { Break(link); });
    }
  }
}

kv::LinkFault Network::FaultOf(NodeIndex from, NodeIndex to) {
  const std::map<std::string, kv::LinkFault>& faults = faults_[from].At(scheduler_->now_ms());
  const auto it = faults.find(NodeId(to));
  return it == faults.end() ? kv::LinkFault() : it->second;
}

void Network::SetFault(NodeIndex from, NodeIndex to, const kv::LinkFault& fault) {
  if (fault.IsNone()) {
    faults_[from].Clear(NodeId(to));
  } else {
    faults_[from].Set(NodeId(to), fault);
  }
}

void Network::Cut(NodeIndex from, NodeIndex to) {
  kv::LinkFault fault = FaultOf(from, to);
  fault.cut = true;
  SetFault(from, to, fault);
  for (const auto& [id, link] : links_) {
    if ((link.from == from && link.to == to) || (link.from == to && link.to == from)) WatchCut(id);
  }
}

// Breaks the link after the keepalive time if one of its directions is still cut.
void Network::WatchCut(kv::LinkId link) {
  scheduler_->AfterMs(kKeepaliveMs, [this, link] {
    const auto it = links_.find(link);
    if (it == links_.end()) return;
    if (IsCut(it->second, Way::kForth) || IsCut(it->second, Way::kBack)) Break(link);
  });
}

void Network::Mend(NodeIndex from, NodeIndex to) {
  kv::LinkFault fault = FaultOf(from, to);
  if (!std::exchange(fault.cut, false)) return;
  SetFault(from, to, fault);
  ReleaseWaiting();
  while (auto held = held_datagrams_.extract({from, to}))
    Throw(from, to, random_.Below(random_.Pick({1, 1'500'000})), std::move(held.mapped()));
}

void Network::Block(NodeIndex from, NodeIndex to) {
  blocked_.emplace(from, to);
  for (const auto& [id, link] : links_) {
    if (link.from == from && link.to == to) WatchCut(id);
  }
}

void Network::Unblock(NodeIndex from, NodeIndex to) {
  blocked_.erase({from, to});
  ReleaseWaiting();
}

void Network::ReleaseWaiting() {
  std::vector<Waiting> released;  // Separate, because sending may break links.
  for (auto& [id, link] : links_) {
    const auto first =
        std::stable_partition(link.waiting.begin(), link.waiting.end(),
                              [&, &link = link](const Waiting& one) { return IsCut(link, one.way); });
    std::move(first, link.waiting.end(), std::back_inserter(released));
    link.waiting.erase(first, link.waiting.end());
  }
  for (Waiting& one : released) Resend(std::move(one));
}

void Network::Resend(Waiting waiting) {
  if (auto* action = std::get_if<Action>(&waiting.message))
    return Post(waiting.link, waiting.way, std::move(*action));
  Packet& packet = std::get<Packet>(waiting.message);
  if (!links_.contains(waiting.link)) return Lose(packet, Mishap::Cause::kLinkGone);
  Report(packet, Mishap::Kind::kDelayed, Mishap::Cause::kCut, scheduler_->now_us() - waiting.since_us);
  Carry(std::move(packet));
}

void Network::Slow(NodeIndex from, NodeIndex to, uint64_t extra_ms) {
  kv::LinkFault fault = FaultOf(from, to);
  fault.delay_ms = extra_ms / 2;
  fault.jitter_ms = extra_ms;
  SetFault(from, to, fault);
}

void Network::Spoil(NodeIndex from, NodeIndex to, const kv::LinkFault& chances) {
  const bool keeps_order = plan_.carriage == Carriage::kStream;
  kv::LinkFault fault = FaultOf(from, to);
  fault.drop = chances.drop;
  fault.duplicate = keeps_order ? 0 : chances.duplicate;
  fault.reorder = keeps_order ? 0 : chances.reorder;
  SetFault(from, to, fault);
}

void Network::Heal() {
  healed_ = true;
  for (NodeIndex from = 0; from < faults_.size(); ++from) {
    for (NodeIndex to = 0; to < faults_.size(); ++to) {
      Slow(from, to, 0);
      Spoil(from, to, {});
      Mend(from, to);
      if (blocked_.contains({from, to})) Unblock(from, to);
    }
  }
}

void Network::ReleaseLate() {
  for (Packet& packet : late_) {
    scheduler_->After(random_.Below(1000000),
                      [this, packet = std::move(packet)]() mutable { Arrive(std::move(packet)); });
  }
  late_.clear();
}

}  // namespace lamppost::sim
