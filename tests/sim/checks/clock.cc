#include "tests/sim/checks/clock.h"

#include <algorithm>

#include "absl/strings/str_cat.h"

namespace lamppost::sim {
namespace {

bool CarriesWrites(const kv::SyncMessage& message) {
  return message.entries != nullptr && !message.entries->empty();
}

bool CarriesWrites(const Packet& packet) {
  return !packet.IsAnswer() && CarriesWrites(std::get<kv::SyncMessage>(packet.body));
}

// Whether the reservation is nearly used up, so that an answer to a client may repeat a counter.
bool MayRepeat(const Facts& facts, NodeIndex index) {
  constexpr uint64_t kHeadroom = 64;
  const Node& node = facts.node(index);
  return facts.Excused("spent-reservation", node.counter_limit() <= node.counter() + kHeadroom);
}

}  // namespace

// ---- I1

void ClockCondition::CheckCounter(NodeIndex node, uint64_t counter, uint64_t least, const char* event) {
  Compared();
  if (counter >= least) return;
  Violated(
      absl::StrCat("node ", NodeId(node), " stamps ", event, " with ", counter, ", which is below ", least));
}

void ClockCondition::OnReceived(NodeIndex node, const Packet& packet, uint64_t now) {
  Floors& floors = floors_[node];
  floors.received = std::max(floors.received, packet.clock().counter);
  CheckCounter(node, now, floors.Greatest(), "the receipt of a message");
}

void ClockCondition::OnRequest(NodeIndex node, const Request& request, uint64_t now) {
  Floors& floors = floors_[node];
  CheckCounter(node, now, std::max(floors.Greatest(), request.clock) + 1, "the receipt of a request");
  floors.lasting = std::max(floors.lasting, now);
}

// Everything that a group issues follows everything that the node has received before.
void ClockCondition::OnAttempted(NodeIndex node, const kv::Output& output, uint64_t) {
  const uint64_t floor = floors_[node].Greatest();
  uint64_t latest = floor;
  for (const Timestamp& version : facts().IssuedBy(node)) {
    CheckCounter(node, version.counter, floor + 1, "a write");
    latest = std::max(latest, version.counter);
  }
  for (const kv::OutgoingMessage& outgoing : output.messages) {
    const kv::SyncMessage& message = outgoing.message;
    latest = std::max(latest, message.clock.counter);
    if (!CarriesWrites(message)) {
      CheckCounter(node, message.clock.counter, floor, "a message");
      continue;
    }
    CheckCounter(node, message.clock.counter, floor + 1, "a message with writes");
    for (const kv::KeyedVersion& entry : *message.entries) {
      Compared();
      if (entry.version.timestamp.counter < message.clock.counter) continue;
      Violated(absl::StrCat("node ", NodeId(node), " sends ", ToString(entry.version.timestamp),
                            " in a message with counter ", message.clock.counter));
    }
  }
  for (const kv::OutgoingAnswer& outgoing : output.answers) {
    CheckCounter(node, outgoing.answer.clock.counter, floor, "an answer");
    latest = std::max(latest, outgoing.answer.clock.counter);
  }
  floors_[node].unreleased.push_back(latest);
}

void ClockCondition::OnReleased(NodeIndex node) {
  Floors& floors = floors_[node];
  floors.lasting = std::max(floors.lasting, floors.unreleased.front());
  floors.unreleased.pop_front();
}

void ClockCondition::OnReply(NodeIndex node, const Request& request, const Reply& reply) {
  if (request.is_redis) return;
  Floors& floors = floors_[node];
  CheckCounter(node, reply.clock, MayRepeat(facts(), node) ? floors.lasting : floors.Greatest() + 1,
               "an answer to a client");
  floors.lasting = std::max(floors.lasting, reply.clock);
}

// ---- I2

void UniqueTimestamps::OnStarted(NodeIndex node) {
  for (auto& [incarnation, counters] : latest_[node]) counters.before = counters.issued;
}

void UniqueTimestamps::OnReceived(NodeIndex, const Packet& packet, uint64_t) {
  Counters& counters = latest_[packet.from][packet.clock().origin.incarnation];
  const uint64_t counter = packet.clock().counter;
  counters.received = std::max(counters.received, counter);
  if (!facts().plan().IsPair() || !CarriesWrites(packet)) return;
  counters.issued = std::max(counters.issued, counter);
  // The sender may have restarted since.
  const Node& sender = facts().node(packet.from);
  if (sender.IsUp() &&
      sender.replicator().options().boot_id != std::get<kv::SyncMessage>(packet.body).boot_id)
    counters.before = std::max(counters.before, counter);
}

void UniqueTimestamps::OnDiskExchanged(NodeIndex node) {
  for (auto& [incarnation, counters] : latest_[node]) {
    if (Excused("lost-clock")) counters.issued = counters.received;
  }
}

void UniqueTimestamps::CheckIsNew(NodeIndex node, uint64_t incarnation, uint64_t counter) {
  if (incarnation == 0) return;  // Not decided yet.
  Compared();
  const Counters& counters = latest_[node][incarnation];
  if (counter <= counters.before) {
    Violated(absl::StrCat("node ", NodeId(node), " issues ", counter,
                          " again; an earlier process of the same incarnation had reached ",
                          counters.before));
  }
}

void UniqueTimestamps::Issued(NodeIndex node, uint64_t incarnation, uint64_t counter) {
  CheckIsNew(node, incarnation, counter);
  uint64_t& issued = latest_[node][incarnation].issued;
  issued = std::max(issued, counter);
}

void UniqueTimestamps::OnCommitted(NodeIndex node, const kv::Output& output) {
  uint64_t latest = 0;
  for (const kv::OutgoingMessage& outgoing : output.messages) {
    const Timestamp& clock = outgoing.message.clock;
    if (!CarriesWrites(outgoing.message)) continue;
    if (clock.counter <= latest) {
      Violated(absl::StrCat("node ", NodeId(node), " sends a message with writes whose counter is not above ",
                            latest));
    }
    latest = clock.counter;
  }
}

void UniqueTimestamps::OnReleased(NodeIndex node) {
  for (const Write* write : facts().released_writes())
    Issued(node, write->timestamp.origin.incarnation, write->timestamp.counter);
}

void UniqueTimestamps::OnSent(const Packet& packet) {
  if (!CarriesWrites(packet)) return;
  const Timestamp& clock = packet.clock();
  if (facts().plan().IsPair()) return CheckIsNew(packet.from, clock.origin.incarnation, clock.counter);
  Issued(packet.from, clock.origin.incarnation, clock.counter);
}

void UniqueTimestamps::OnReply(NodeIndex node, const Request& request, const Reply& reply) {
  if (!request.is_redis) Issued(node, facts().node(node).replicator().me().incarnation, reply.clock);
}

// ---- I16

void OnlyEventsMoveTheClock::OnStarted(NodeIndex node) {
  expected_[node] = facts().node(node).replicator().state().clock_limit;
  receipts_[node] = 0;
}

void OnlyEventsMoveTheClock::CheckClock(NodeIndex node, uint64_t least, uint64_t greatest, uint64_t now,
                                        const char* event) {
  Compared();
  if (now < least || now > greatest) {
    Violated(absl::StrCat("the clock of ", NodeId(node), " was at ", expected_[node], " and is at ", now,
                          " after ", event));
  }
  expected_[node] = now;
}

void OnlyEventsMoveTheClock::OnReceived(NodeIndex node, const Packet& packet, uint64_t now) {
  const uint64_t greatest = std::max(expected_[node], packet.clock().counter);
  CheckClock(node, expected_[node], greatest, now, "a peer's message");
  if (!packet.IsAnswer() && CarriesWrites(std::get<kv::SyncMessage>(packet.body))) ++receipts_[node];
}

void OnlyEventsMoveTheClock::OnRequest(NodeIndex node, const Request& request, uint64_t now) {
  const uint64_t next = std::max(expected_[node], request.clock) + 1;
  CheckClock(node, std::min(next, expected_[node] + 1), next, now, "a request");
}

void OnlyEventsMoveTheClock::OnAttempted(NodeIndex node, const kv::Output& output, uint64_t now) {
  const uint64_t writes = facts().IssuedBy(node).size() + facts().internal_writes();
  uint64_t events = writes + 1;  // An idle node may raise its own entry in the version vector.
  for (const kv::OutgoingMessage& outgoing : output.messages) events += CarriesWrites(outgoing.message);
  const uint64_t before = expected_[node];
  const bool follows_wall = writes > 0 && facts().node(node).IsHybrid();
  const uint64_t start = follows_wall ? std::max(before, facts().node(node).group_unix_us()) : before;
  CheckClock(node, before, start + events + receipts_[node], now, "a group");
  if (now > start + events) receipts_[node] -= std::min(receipts_[node], now - start - events);
}

void OnlyEventsMoveTheClock::OnReply(NodeIndex node, const Request& request, const Reply& reply) {
  if (request.is_redis || (reply.clock <= expected_[node] && MayRepeat(facts(), node))) return;
  CheckClock(node, expected_[node] + 1, expected_[node] + 1, reply.clock, "an answer");
}

// ---- I15

void ClockJumpsAreBounded::CheckClock(NodeIndex node, uint64_t now) {
  Compared();
  const uint64_t honest = has_hybrid_node_ && now >= kHostileMax ? 1000 * facts().HighestWallMs() : 0;
  if (now >= honest + kHostileMax)
    Violated(absl::StrCat("the clock of ", NodeId(node), " was pushed to ", now));
}

void ClockJumpsAreBounded::OnReceived(NodeIndex node, const Packet&, uint64_t now) {
  CheckClock(node, now);
}

void ClockJumpsAreBounded::OnRequest(NodeIndex node, const Request&, uint64_t now) {
  CheckClock(node, now);
}

void ClockJumpsAreBounded::OnRefused(NodeIndex node, ClientIndex client, uint64_t counter, uint64_t now) {
  CheckClock(node, now);
  if (client != kUnknownClient && counter <= now + JumpBudget::kFree)
    Violated(absl::StrCat("node ", NodeId(node), " (clock ", now, ") has rejected counter ", counter,
                          ", which is not too far ahead"));
}

// ---- The hybrid clock

void LaterBasesWin::NoteClock(uint64_t unix_us) {
  const int64_t offset_us = static_cast<int64_t>(unix_us - 1000 * kStartUnixMs - facts().now_us());
  slowest_us_ = std::min(slowest_us_, offset_us);
  fastest_us_ = std::max(fastest_us_, offset_us);
}

void LaterBasesWin::OnAllowed(NodeIndex node, ClientIndex client, uint64_t counter) {
  if (client == kUnknownClient) NoteClock(std::max(counter, facts().node(node).WallUs()));
}

// Compares the bases of all keys, because any two of them could have had the same key. A write takes
// place between the beginning and the end of its group.
void LaterBasesWin::CheckBase(const Timestamp& base, uint64_t began_us) {
  Compared();
  const auto now_us = static_cast<int64_t>(facts().now_us());
  const auto winner = records_.upper_bound(base);
  if (winner == records_.end()) {
    records_.emplace(base, now_us);
    return;
  }
  const int64_t age_us = static_cast<int64_t>(began_us) - winner->second;
  if (age_us <= fastest_us_ - slowest_us_ + kEventsUs) return;
  Violated(absl::StrCat(ToString(winner->first), " beats ", ToString(base), ", although it is ", age_us,
                        " us older and the clock error is ", fastest_us_ - slowest_us_, " us"));
}

void LaterBasesWin::OnAttempted(NodeIndex node, const kv::Output&, uint64_t) {
  NoteClock(facts().node(node).WallUs());
  if (!facts().node(node).IsHybrid()) return;
  for (const Timestamp& version : facts().IssuedBy(node)) {
    const std::vector<Write::Change>& changes = facts().Find(version)->changes;
    const auto is_base = [](const Write::Change& change) {
      return change.edit != nullptr && change.edit->IsBase();
    };
    if (std::any_of(changes.begin(), changes.end(), is_base))
      CheckBase(version, facts().node(node).group_began_us());
  }
}

}  // namespace lamppost::sim
