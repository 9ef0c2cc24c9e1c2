#include "tests/sim/checks/clock.h"

#include <algorithm>

#include "absl/strings/str_cat.h"

namespace lamppost::sim {
namespace {

bool CarriesWrites(const kv::SyncMessage& message) {
  return message.entries != nullptr && !message.entries->empty();
}

}  // namespace

// ---- I1

void ClockCondition::Issued(NodeIndex node, uint64_t counter, const char* event) {
  Compared();
  if (counter > floors_[node]) return;
  Violated(absl::StrCat("node ", NodeId(node), " issues ", counter, " for ", event, ", which is not above ",
                        floors_[node]));
}

void ClockCondition::Stamped(NodeIndex node, uint64_t counter, const char* event) {
  Compared();
  if (counter >= floors_[node]) return;
  Violated(absl::StrCat("node ", NodeId(node), " stamps ", event, " with ", counter, ", which is below ",
                        floors_[node]));
}

void ClockCondition::OnReceived(NodeIndex node, const Packet& packet, uint64_t now) {
  floors_[node] = std::max(floors_[node], packet.clock().counter);
  Stamped(node, now, "the receipt of a message");
  floors_[node] = std::max(floors_[node], now);
}

void ClockCondition::OnRequest(NodeIndex node, const Request& request, uint64_t now) {
  floors_[node] = std::max(floors_[node], request.clock);
  Issued(node, now, "the receipt of a request");
  floors_[node] = std::max(floors_[node], now);
}

// Everything that a group issues follows everything that the node has received before.
void ClockCondition::OnAttempted(NodeIndex node, const kv::Output& output, uint64_t) {
  uint64_t latest = floors_[node];
  for (const Timestamp& version : facts().issued()) {
    Issued(node, version.counter, "a write");
    latest = std::max(latest, version.counter);
  }
  for (const kv::OutgoingMessage& outgoing : output.messages) {
    const kv::SyncMessage& message = outgoing.message;
    latest = std::max(latest, message.clock.counter);
    if (!CarriesWrites(message)) {
      Stamped(node, message.clock.counter, "a message");
      continue;
    }
    Issued(node, message.clock.counter, "a message with writes");
    for (const kv::KeyedVersion& entry : *message.entries) {
      Compared();
      if (entry.version.timestamp.counter < message.clock.counter) continue;
      Violated(absl::StrCat("node ", NodeId(node), " sends ", ToString(entry.version.timestamp),
                            " in a message with counter ", message.clock.counter));
    }
  }
  for (const kv::OutgoingAnswer& outgoing : output.answers) {
    Stamped(node, outgoing.answer.clock.counter, "an answer");
    latest = std::max(latest, outgoing.answer.clock.counter);
  }
  floors_[node] = latest;
}

void ClockCondition::OnReply(NodeIndex node, const Request&, const Reply& reply) {
  Issued(node, reply.clock, "an answer to a client");
  floors_at_start_[node].reset();
  floors_[node] = std::max(floors_[node], reply.clock);
}

// ---- I2

void UniqueTimestamps::OnStarted(NodeIndex node) {
  for (auto& [incarnation, counters] : latest_[node]) counters.before = counters.issued;
}

void UniqueTimestamps::OnReceived(NodeIndex, const Packet& packet, uint64_t) {
  Counters& counters = latest_[packet.from][packet.clock().origin.incarnation];
  counters.received = std::max(counters.received, packet.clock().counter);
}

void UniqueTimestamps::OnDiskExchanged(NodeIndex node) {
  for (auto& [incarnation, counters] : latest_[node]) counters.issued = counters.received;
}

void UniqueTimestamps::Issued(NodeIndex node, uint64_t incarnation, uint64_t counter) {
  if (incarnation == 0) return;  // Not decided yet.
  Compared();
  Counters& counters = latest_[node][incarnation];
  if (counter <= counters.before) {
    Violated(absl::StrCat("node ", NodeId(node), " issues ", counter,
                          " again; an earlier process of the same incarnation had reached ",
                          counters.before));
  }
  counters.issued = std::max(counters.issued, counter);
}

void UniqueTimestamps::OnAttempted(NodeIndex node, const kv::Output& output, uint64_t) {
  uint64_t latest = 0;
  for (const kv::OutgoingMessage& outgoing : output.messages) {
    const Timestamp& clock = outgoing.message.clock;
    if (!CarriesWrites(outgoing.message)) continue;
    Issued(node, clock.origin.incarnation, clock.counter);
    if (clock.counter <= latest) {
      Violated(absl::StrCat("node ", NodeId(node), " sends a message with writes whose counter is not above ",
                            latest));
    }
    latest = clock.counter;
  }
  for (const Timestamp& version : facts().issued()) Issued(node, version.origin.incarnation, version.counter);
}

void UniqueTimestamps::OnReply(NodeIndex node, const Request&, const Reply& reply) {
  Issued(node, facts().node(node).replica().me().incarnation, reply.clock);
}

// ---- I16

void OnlyEventsMoveTheClock::OnStarted(NodeIndex node) {
  expected_[node] = facts().node(node).replica().state().clock_limit;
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
  // One more, because an idle node may raise its own entry in the version vector.
  uint64_t events = facts().issued().size() + facts().internal_writes() + 1;
  for (const kv::OutgoingMessage& outgoing : output.messages) events += CarriesWrites(outgoing.message);
  const uint64_t before = expected_[node];
  CheckClock(node, before, before + events + receipts_[node], now, "a group");
  const uint64_t moved = now - before;
  if (moved > events) receipts_[node] -= std::min(receipts_[node], moved - events);
}

void OnlyEventsMoveTheClock::OnReply(NodeIndex node, const Request&, const Reply& reply) {
  CheckClock(node, expected_[node] + 1, expected_[node] + 1, reply.clock, "an answer");
}

// ---- I15

void ClockJumpsAreBounded::CheckClock(NodeIndex node, uint64_t now) {
  Compared();
  if (now >= kHostileMax) Violated(absl::StrCat("the clock of ", NodeId(node), " was pushed to ", now));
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

}  // namespace lamppost::sim
