#include "tests/sim/diagram.h"

#include <algorithm>
#include <tuple>
#include <utility>
#include <variant>

#include "absl/strings/str_cat.h"
#include "clients/diagram/history.h"
#include "playground/views.h"
#include "services/kv/core/replication/messages.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/testing/operations.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::sim {
namespace {

using diagram::Event;
using playground::EventOf;

// Returns what the write did to clients' keys, or "record" if it concerns none.
const char* WhatOf(const std::vector<kv::KeyedVersion>& written) {
  const char* what = "record";
  for (const kv::KeyedVersion& entry : written) {
    if (kv::IsSystemKey(entry.key)) continue;
    if (entry.version.value) return "write";
    what = entry.version.replaces_expired ? "expire" : "delete";
  }
  return what;
}

const char* Explain(Mishap::Cause cause) {
  switch (cause) {
    case Mishap::Cause::kChance:
      return "by chance";
    case Mishap::Cause::kLinkFault:
      return "the link is slow or lossy";
    case Mishap::Cause::kCut:
      return "the link is cut";
    case Mishap::Cause::kGarbled:
      return "the receiver could not decode it";
    case Mishap::Cause::kLinkGone:
      return "the link is gone";
    case Mishap::Cause::kNoReceiver:
      return "the receiver was down";
  }
  return "";
}

Event::Kind MarkOf(Mishap::Kind kind) {
  switch (kind) {
    case Mishap::Kind::kLost:
      return Event::Kind::kDrop;
    case Mishap::Kind::kDelayed:
      return Event::Kind::kDelay;
    case Mishap::Kind::kDuplicated:
      return Event::Kind::kDuplicate;
  }
  return Event::Kind::kDrop;
}

Event EventOf(Event::Kind kind, const Packet& packet) {
  return std::visit([kind](const auto& body) { return EventOf(kind, kv::PointOf(body)); }, packet.body);
}

}  // namespace

DiagramRecorder::DiagramRecorder(const Plan& plan, TimeRange time_range)
    : time_range_(time_range), machines_(plan.machines()) {
  for (NodeIndex node = 0; node < plan.machines(); ++node) {
    machines_[node].lane = lanes_.size();
    lanes_.push_back({NodeId(node), {}, 0, {}});
  }
}

void DiagramRecorder::Add(Lane* lane, uint64_t order, Rank rank, Event event, SendId send) {
  event.node = lane->name;
  event.unix_us = static_cast<int64_t>(now_us());
  lane->highest = std::max(lane->highest, order);
  lane->entries.push_back({order, rank, std::move(event), send});
  if (++events_ >= kEventsMax && !full_since_us_) full_since_us_ = now_us();
}

// ---- The process

void DiagramRecorder::AddOfProcess(NodeIndex node, Event::Kind kind, std::string detail) {
  if (!IsInTimeRange()) return;
  Event event;
  event.kind = kind;
  event.detail = std::move(detail);
  Lane& lane = LaneOf(node);
  Add(&lane, lane.highest, Rank::kProcess, std::move(event));
}

void DiagramRecorder::OnStarted(NodeIndex node) {
  AddOfProcess(node, Event::Kind::kStart, "");
}

void DiagramRecorder::OnStopped(NodeIndex node, Loss loss, size_t lost) {
  machines_[node].arrived.clear();
  machines_[node].taken.clear();
  machines_[node].proposed.clear();
  AddOfProcess(node, loss == Loss::kNothing ? Event::Kind::kStop : Event::Kind::kCrash,
               loss == Loss::kPower ? absl::StrCat("power failure; ", lost, " dirty batches are lost") : "");
}

void DiagramRecorder::OnDiskExchanged(NodeIndex node) {
  Machine& machine = machines_[node];
  machine.lane = lanes_.size();
  lanes_.push_back({absl::StrCat(NodeId(node), ", disk ", ++machine.disks), {}, 0, {}});
}

// ---- Messages

void DiagramRecorder::OnSent(const Packet& packet) {
  if (!IsInTimeRange()) return;
  const SendId id = SendOf(packet);
  sends_[id] = {machines_[packet.from].lane, machines_[packet.to].lane, false};
  Add(&LaneOf(packet.from), packet.clock().counter, Rank::kEvent, EventOf(Event::Kind::kSend, packet), id);
}

void DiagramRecorder::OnMishap(const Packet& packet, const Mishap& mishap) {
  const auto sent = sends_.find(SendOf(packet));
  if (sent == sends_.end()) return;  // Sent outside the time range.
  Event mark = EventOf(MarkOf(mishap.kind), packet);
  mark.detail = Explain(mishap.cause);
  mark.delay_ms = mishap.delay_ms;
  Add(&lanes_[sent->second.from], mark.counter, Rank::kMark, std::move(mark), sent->first);
}

void DiagramRecorder::OnReceived(NodeIndex node, const Packet& packet, uint64_t now) {
  if (!packet.IsAnswer()) {
    machines_[node].arrived.push_back({now, std::get<kv::SyncMessage>(packet.body).entries});
  }
  if (!IsInTimeRange()) return;
  const size_t lane = machines_[node].lane;
  const SendId id = SendOf(packet);
  // A duplicate may arrive after the receiver has got a new disk.
  const auto sent = sends_.try_emplace(id, Sent{machines_[packet.from].lane, lane, false}).first;
  if (!std::exchange(sent->second.has_arrived, true)) sent->second.to = lane;
  Event event = EventOf(Event::Kind::kReceive, packet);
  event.counter = now;
  Add(&lanes_[lane], now, Rank::kEvent, std::move(event), id);
}

// ---- Writes

void DiagramRecorder::OnProposed(NodeIndex node, const kv::Proposal& proposal, const kv::VersionVector&) {
  machines_[node].proposed[proposal.id] = proposal;
}

void DiagramRecorder::OnAttempted(NodeIndex node, const kv::Output&, uint64_t) {
  machines_[node].taken = std::exchange(machines_[node].arrived, {});
}

// Returns the node's writes in this group, by counter. Writes that were replaced within the group are missing
// in the batch and are taken from the replies.
DiagramRecorder::Written DiagramRecorder::WrittenBy(NodeIndex node, const kv::Output& output) {
  Written written = playground::OwnWrites(output.batch);
  for (const kv::Reply& reply : output.replies) {
    const auto proposed = machines_[node].proposed.extract(reply.id);
    if (proposed.empty() || !reply.result.ok() || reply.result->replayed) continue;
    const auto [it, is_new] = written.try_emplace(reply.result->version.counter);
    if (!is_new) continue;
    for (const kv::Operation& operation : proposed.mapped().operations) {
      kv::KeyedVersion& entry = it->second.emplace_back();
      entry.key = operation.key;
      entry.version.value = kv::testing::ValuePutBy(operation);
    }
  }
  return written;
}

void DiagramRecorder::AddWrites(NodeIndex node, const Written& written) {
  for (const auto& [counter, entries] : written) {
    if (!LaneOf(node).written.insert(counter).second || !IsInTimeRange()) continue;
    kv::TracePoint point;
    point.counter = counter;
    kv::Describe(entries, &point);
    Event event = EventOf(Event::Kind::kWrite, std::move(point));
    event.message = {};
    event.what = WhatOf(entries);
    Add(&LaneOf(node), counter, Rank::kEvent, std::move(event));
    for (const kv::KeyedVersion& entry : entries) {
      if (!kv::IsConflictKey(entry.key) || !entry.version.value) continue;
      const absl::StatusOr<kv::Conflict> conflict = kv::ReadConflict(entry.key, entry.version);
      if (conflict.ok() && conflict->resolution == kv::Resolution::kOpen)
        AddConflict(node, counter, *conflict);
    }
  }
}

// Marks the receipt that brought the two versions together, or the write of the ledger entry if it is
// unknown.
void DiagramRecorder::AddConflict(NodeIndex node, uint64_t counter, const kv::Conflict& conflict) {
  Event mark = playground::MarkOf(conflict, ArrivalOf(node, conflict).value_or(counter));
  Add(&LaneOf(node), mark.counter, Rank::kMark, std::move(mark));
}

std::optional<uint64_t> DiagramRecorder::ArrivalOf(NodeIndex node, const kv::Conflict& conflict) const {
  const std::vector<Arrived>& taken = machines_[node].taken;
  for (auto arrived = taken.rbegin(); arrived != taken.rend(); ++arrived) {
    if (arrived->entries == nullptr) continue;
    for (const kv::KeyedVersion& entry : *arrived->entries) {
      const Timestamp& timestamp = entry.version.timestamp;
      if (entry.key != conflict.key) continue;
      if (timestamp == conflict.winner.timestamp || timestamp == conflict.loser.timestamp)
        return arrived->counter;
    }
  }
  return std::nullopt;
}

void DiagramRecorder::OnCommitted(NodeIndex node, const kv::Output& output) {
  AddWrites(node, WrittenBy(node, output));
  machines_[node].taken.clear();
}

// ---- The result

// The network reports some events late, and groups are reported only once they are committed. The counters
// restore the node's order.
void DiagramRecorder::SortLane(Lane* lane) {
  std::stable_sort(lane->entries.begin(), lane->entries.end(), [](const Entry& a, const Entry& b) {
    return std::tie(a.order, a.rank) < std::tie(b.order, b.rank);
  });
  std::optional<uint64_t> latest;
  const auto is_outside = [&latest](const Entry& entry) {  // A mark whose event is outside the time range.
    if (entry.rank == Rank::kEvent) latest = entry.order;
    return entry.rank == Rank::kMark && entry.order != latest;
  };
  std::vector<Entry> kept;
  for (Entry& entry : lane->entries) {
    if (!is_outside(entry)) kept.push_back(std::move(entry));
  }
  lane->entries = std::move(kept);
}

// Messages without writes share counters (Sender::Send), but each arrow of a diagram needs its own. So all
// events are numbered again by Lamport's rules, as if every message were an event.
void DiagramRecorder::Renumber() {
  std::map<SendId, uint64_t> sent;
  std::set<SendId> inside;
  for (const Lane& lane : lanes_) {
    for (const Entry& entry : lane.entries) {
      if (entry.event.kind == Event::Kind::kSend) inside.insert(entry.send);
    }
  }
  for (const Lane& lane : lanes_) {
    for (const Entry& entry : lane.entries) {
      if (entry.event.kind == Event::Kind::kReceive && inside.count(entry.send) == 0)
        sent.emplace(entry.send, sent.size() + 1);
    }
  }
  std::vector<uint64_t> clocks(lanes_.size(), sent.size());
  std::vector<size_t> next(lanes_.size(), 0);
  // Numbers the lane's events up to a receipt whose message has no number yet. Returns false if there are
  // none.
  const auto number_lane = [&](size_t l) {
    std::vector<Entry>& entries = lanes_[l].entries;
    size_t numbered = 0;
    for (; next[l] < entries.size(); ++next[l], ++numbered) {
      Entry& entry = entries[next[l]];
      Event& event = entry.event;
      const auto message = sent.find(entry.send);
      if (entry.rank == Rank::kEvent) {
        const bool is_receipt = event.kind == Event::Kind::kReceive;
        if (is_receipt && message == sent.end()) break;
        clocks[l] = std::max(clocks[l], is_receipt ? message->second : 0) + 1;
        if (event.kind == Event::Kind::kSend) sent[entry.send] = clocks[l];
      }
      if (entry.rank != Rank::kProcess) event.counter = clocks[l];
      if (diagram::IsOfMessage(event.kind)) event.message.counter = sent[entry.send];
    }
    return numbered > 0;
  };
  for (bool has_progress = true; has_progress;) {
    has_progress = false;
    for (size_t l = 0; l < lanes_.size(); ++l) has_progress |= number_lane(l);
  }
}

std::vector<Event> DiagramRecorder::Take() {
  for (Lane& lane : lanes_) SortLane(&lane);
  Renumber();
  std::vector<Event> events;
  for (Lane& lane : lanes_) {
    for (Entry& entry : std::exchange(lane.entries, {})) {
      Event event = std::move(entry.event);
      if (diagram::IsOfMessage(event.kind)) {
        const Sent& sent = sends_.at(entry.send);
        event.message.from = lanes_[sent.from].name;
        event.message.to = event.kind == Event::Kind::kReceive ? lane.name : lanes_[sent.to].name;
      }
      events.push_back(std::move(event));
    }
  }
  return events;
}

}  // namespace lamppost::sim
