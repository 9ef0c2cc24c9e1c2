#include "tests/merging/player.h"

#include <algorithm>
#include <utility>

#include "absl/algorithm/container.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "gtest/gtest.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/store/transaction.h"
#include "services/kv/core/testing/operations.h"
#include "services/kv/core/testing/store_audit.h"
#include "services/kv/core/value/amendments.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/core/value/map_value.h"

namespace lamppost::merging {
namespace {

constexpr const char* kNames[kNodes] = {"A", "B", "C"};
constexpr uint64_t kHeartbeatMs = 250;
// Covers a relay, or the removal of an expired value and the collection of its tombstone.
constexpr int kSettleRounds = 16;
constexpr int kFailuresShownMax = 3;

kv::testing::Tuning TuningOf(const Setting& setting) {
  kv::testing::Tuning tuning;
  tuning.heartbeat_ms = kHeartbeatMs;
  tuning.wall_ms = 1'800'000'000'000;
  tuning.tombstone_retention_ms = setting.tombstone_retention_ms;
  tuning.repair_after_ms = 1'000'000'000;  // A repair would hide that the nodes disagree.
  return tuning;
}

kv::Operation OperationOf(size_t history, const Command& command) {
  using Kind = kv::WriteCondition::Kind;
  using model::Verb;
  kv::Action action = kv::action::Delete();
  if (command.verb == Verb::kPut) action = kv::action::Put{command.value};
  if (command.verb == Verb::kChangeFields) action = kv::action::ChangeFields{command.map};
  if (command.verb == Verb::kIncrement) action = kv::action::Increment{command.delta};
  if (command.verb == Verb::kExpire) action = kv::action::Expire();
  const kv::Expiry expiry =
      command.ttl_ms == 0u ? kv::Expiry::Passed() : kv::Expiry::After(command.ttl_ms.value_or(0));
  kv::testing::AskForExpiry(expiry, command.if_no_expiry, &action);
  kv::Operation operation(absl::StrCat(history), std::move(action));
  if (command.if_exists) operation.condition.kind = *command.if_exists ? Kind::kPresent : Kind::kAbsent;
  return operation;
}

// In the form of History::Run.
std::string OutcomeOf(const absl::StatusOr<kv::WriteResult>& result) {
  if (!result.ok()) return ErrorReason(result.status());
  if (result->sum) return absl::StrCat(*result->sum);
  return result->version.counter == 0 ? "unchanged" : "written";
}

bool Keeps(const kv::Conflict& conflict, const History::Loser& loser) {
  if (loser.field.empty()) return LoserOf(conflict) == loser.value;
  return LoserOf(conflict) == loser.field + "=" + loser.value;
}

}  // namespace

std::string LoserOf(const kv::Conflict& conflict) {
  if (!conflict.loser.value) return "no value";
  if (conflict.field && conflict.kind == kv::Value::Kind::kSet) return *conflict.field;
  return absl::StrCat(conflict.field ? *conflict.field + "=" : "", kv::ToString(*conflict.loser.value));
}

std::vector<Delivery> AllDeliveries() {
  std::vector<Delivery> deliveries;
  for (const Grouping grouping : {Grouping::kOneByOne, Grouping::kOneGroup, Grouping::kCatchUp,
                                  Grouping::kRelayed, Grouping::kSlowLink}) {
    NodeOrder order = {0, 1, 2};
    do {
      deliveries.push_back({grouping, order});
    } while (std::next_permutation(order.begin(), order.end()));
  }
  return deliveries;
}

Player::Player(const Setting& setting, size_t histories)
    : cluster_(kv::testing::FullMesh({kNames[0], kNames[1], kNames[2]}), TuningOf(setting), this),
      histories_(histories) {
  for (NodeIndex node = 0; node < kNodes; ++node) {
    known_[node].resize(histories, model::KeyState::Initial());
    cluster_.SetClock(node, setting.clock);
    cluster_.SetWallOffset(node, setting.wall_offsets_ms[node]);
    LAMPPOST_CHECK(cluster_.Start(node).ok(), "a new node does not start");
  }
  Settle();
  steps_ = {{absl::StrCat(setting.clock == kv::ClockKind::kHybrid ? "hybrid" : "logical",
                          " clock, wall offsets ", absl::StrJoin(setting.wall_offsets_ms, "/"),
                          " ms, tombstone retention ", setting.tombstone_retention_ms, " ms"),
             {}}};
}

void Player::Run(NodeIndex node, const Commands& commands) {
  Tick(10);
  steps_.push_back({kNames[node], commands});
  received_ = cluster_.replicator(node).version_vector();
  for (size_t history = 0; history < commands.size(); ++history) FollowMerges(node, history);
  cluster_.Run(node, [&](kv::Replicator* replicator) {
    for (size_t history = 0; history < commands.size(); ++history) {
      if (commands[history] == nullptr) continue;
      kv::Proposal proposal;
      proposal.id = history;
      proposal.operations.push_back(OperationOf(history, *commands[history]));
      if (commands[history]->may_renew) kv::testing::RunAsSet(&proposal);
      replicator->Propose(std::move(proposal));
    }
  });
  cluster_.RunUntilIdle(node);
}

// Whether the node has an empty collection whose header knows writes that have not arrived.
bool Player::MayLackElements(NodeIndex node, size_t history) const {
  const std::optional<kv::Version> version =
      *kv::VersionReader(&cluster_.disk(node)).Get(absl::StrCat(history));
  return version && version->IsHeader() && !kv::IsWithin(received_, *version) &&
         !known_[node][history]->Value();
}

// The model takes only the timestamp and the version vector from the store.
void Player::OnCommitted(NodeIndex node, const kv::Output& output, kv::testing::CrashPoint) {
  for (const kv::Reply& reply : output.replies) {
    const size_t history = reply.id;
    if (OutcomeOf(reply.result) == "FILLING" && MayLackElements(node, history)) continue;
    const Timestamp timestamp = reply.result.ok() ? reply.result->version : Timestamp();
    const model::Event event = {timestamp, WallMs(node), received_};
    const std::string expected =
        histories_[history].Run(*steps_.back().commands[history], event, &known_[node][history]);
    const std::string outcome = OutcomeOf(reply.result);
    if (outcome != expected) Fail(history, absl::StrCat("the answer is ", outcome, " instead of ", expected));
  }
}

// A version stands for all writes of its header or element that the sender has received.
void Player::OnSent(Packet* packet) {
  if (packet->IsAnswer() || kv::EntriesOf(std::get<kv::SyncMessage>(packet->body)).empty()) return;
  sent_[packet->number] = known_[packet->from];
}

void Player::OnReceived(NodeIndex node, const Packet& packet) {
  const auto sent = sent_.extract(packet.number);
  if (sent.empty()) return;
  for (const kv::KeyedVersion& entry : kv::EntriesOf(std::get<kv::SyncMessage>(packet.body))) {
    if (kv::IsSystemKey(entry.key)) continue;
    const std::optional<kv::ElementKey> element = kv::ParseElementKey(entry.key);
    const size_t history = std::stoul(std::string(kv::OwnerOf(entry.key)));
    const model::KeyState& all = *sent.mapped()[history];
    const State part = element ? all.OnlyElement({element->kind, std::string(element->name)})
                               : model::KeyState::Initial()->WithHeader(all.header());
    known_[node][history] = model::KeyState::Join(known_[node][history], part, WallMs(node));
  }
}

void Player::Tick(uint64_t ms) {
  cluster_.Advance(ms);
  for (NodeIndex node = 0; node < kNodes; ++node) cluster_.RunUntilIdle(node);
}

void Player::Wait(uint64_t ms) {
  steps_.push_back({absl::StrCat(ms, " ms pass"), {}});
  Tick(ms);
}

void Player::MakeBusy(NodeIndex node) {
  steps_.push_back({absl::StrCat(kNames[node], " is busy"), {}});
  LAMPPOST_CHECK(cluster_.Follow(node, cluster_.counter(node) + 100'000), "the clock rejects a small step");
}

std::vector<Player::Packet> Player::Take(const Selection& selection) {
  std::deque<Packet>& wire = cluster_.wire();
  const auto rest = std::stable_partition(wire.begin(), wire.end(), selection);
  std::vector<Packet> taken(std::make_move_iterator(wire.begin()), std::make_move_iterator(rest));
  wire.erase(wire.begin(), rest);
  return taken;
}

// The node runs until it is idle, so that no later group sends an older state than OnSent assumes.
void Player::Receive(NodeIndex node, const std::vector<Packet>& packets) {
  cluster_.Receive(node, packets);
  cluster_.RunUntilIdle(node);
}

// Also delivers the selected packets that these deliveries cause.
void Player::DeliverAll(const Selection& selection) {
  for (std::vector<Packet> packets = Take(selection); !packets.empty(); packets = Take(selection)) {
    for (Packet& packet : packets) {
      const NodeIndex to = packet.to;
      Receive(to, {std::move(packet)});
    }
  }
}

void Player::DeliverLink(NodeIndex from, NodeIndex to) {
  DeliverAll([&](const Packet& packet) {
    return packet.IsAnswer() ? packet.from == to && packet.to == from
                             : packet.from == from && packet.to == to;
  });
}

void Player::Reconnect(NodeIndex a, NodeIndex b) {
  cluster_.Disconnect(a, b);
  Take([&](const Packet& packet) { return std::minmax(packet.from, packet.to) == std::minmax(a, b); });
  cluster_.Connect();
}

void Player::Push(NodeIndex from, NodeIndex to) {
  steps_.push_back({absl::StrCat(kNames[from], " pushes to ", kNames[to]), {}});
  Tick(kHeartbeatMs);
  DeliverLink(from, to);
}

void Player::CatchUp(NodeIndex from, NodeIndex to) {
  steps_.push_back({absl::StrCat(kNames[to], " catches up from ", kNames[from]), {}});
  Reconnect(from, to);
  DeliverLink(from, to);
}

void Player::Settle(const std::vector<NodeIndex>& uninformed) {
  steps_.push_back({"the nodes settle", {}});
  for (const NodeIndex node : uninformed)
    absl::StrAppend(&steps_.back().text, ", no answers to ", kNames[node]);
  for (int round = 0; round < kSettleRounds; ++round) {
    Tick(kHeartbeatMs);
    DeliverAll([&](const Packet& packet) {
      return !packet.IsAnswer() || std::count(uninformed.begin(), uninformed.end(), packet.to) == 0;
    });
  }
}

void Player::Finish(const Delivery& delivery) {
  constexpr const char* kGroupings[] = {"one by one", "in one group", "in catch-ups", "relayed",
                                        "after the answers"};
  const auto [first, second, third] = delivery.order;
  steps_.push_back({absl::StrCat("the writes arrive ", kGroupings[static_cast<int>(delivery.grouping)],
                                 ", in the order ", kNames[first], kNames[second], kNames[third]),
                    {}});
  switch (delivery.grouping) {
    case Grouping::kCatchUp:
      for (NodeIndex node = 0; node < kNodes; ++node) Reconnect(node, (node + 1) % kNodes);
      [[fallthrough]];
    case Grouping::kOneByOne:
      for (const NodeIndex to : delivery.order) {
        for (const NodeIndex from : delivery.order) DeliverLink(from, to);
      }
      break;
    case Grouping::kOneGroup:
      for (const NodeIndex to : delivery.order) {
        std::vector<Packet> group;
        for (const NodeIndex from : delivery.order) {
          const auto packets =
              Take([&](const Packet& packet) { return packet.from == from && packet.to == to; });
          group.insert(group.end(), packets.begin(), packets.end());
        }
        Receive(to, group);
      }
      break;
    case Grouping::kRelayed:
      DeliverLink(first, second);
      for (int round = 0; round < kSettleRounds; ++round) {
        DeliverAll(
            [relay = second](const Packet& packet) { return packet.from == relay || packet.to == relay; });
        Tick(kHeartbeatMs);
      }
      break;
    case Grouping::kSlowLink:
      DeliverLink(second, third);
      for (int round = 0; round < kSettleRounds; ++round) {
        DeliverAll([last = first](const Packet& packet) { return packet.IsAnswer() || packet.to != last; });
        Tick(kHeartbeatMs);
      }
      break;
  }
  Settle();
}

Reading Player::Read(NodeIndex node, size_t history) const {
  const std::string key = absl::StrCat(history);
  kv::Transaction transaction(&cluster_.disk(node), nullptr, WallMs(node));
  const kv::Transaction::Item* const item = transaction.Find(key);
  if (item == nullptr) return {};
  const bool is_string = !kv::IsCollection(item->value.kind);
  return {is_string ? item->value : transaction.Open(key, item->value.kind)->ReadPage().value,
          item->expires_unix_ms};
}

std::map<size_t, std::vector<kv::Conflict>> Player::Ledger(NodeIndex node) const {
  std::map<size_t, std::vector<kv::Conflict>> ledger;
  const std::string start(kv::kConflictKeyPrefix);
  kv::VersionReader versions(&cluster_.disk(node));
  for (auto cursor = cluster_.disk(node).Scan(kv::Space::kData, start, start + "\x7f"); cursor->Valid();
       cursor->Next()) {
    const kv::Version entry = versions.Decode(cursor->value()).value();
    if (!entry.IsVisible(WallMs(node))) continue;
    kv::Conflict conflict = kv::ReadConflict(cursor->key(), entry).value();
    ledger[std::stoul(conflict.key)].push_back(std::move(conflict));
  }
  return ledger;
}

void Player::FollowMerges(NodeIndex node, size_t history) {
  const uint64_t latest_ms = std::max({WallMs(0), WallMs(1), WallMs(2)});
  const auto is_shown = [&, actual = Read(node, history)](const State& state) {
    return state->Content().At(WallMs(node)) == actual;
  };
  histories_[history].Regroup(latest_ms, is_shown, &known_[node][history]);
}

void Player::Check() {
  // A value can have expired in the last round.
  if (!cluster_.replicator(0).Converged()) Settle();
  for (NodeIndex node = 0; node < kNodes; ++node) {
    for (size_t history = 0; history < histories_.size(); ++history) {
      FollowMerges(node, history);
      const Reading expected = known_[node][history]->Content().At(WallMs(node));
      const Reading actual = Read(node, history);
      if (actual == expected) continue;
      Fail(history,
           absl::StrCat(kNames[node], " has ", ToString(actual), " instead of ", ToString(expected)));
    }
    EXPECT_EQ(kv::testing::Audit(cluster_.disk(node)), "");
    // The content hashes cover the ledger, so one node's ledger stands for all.
    EXPECT_TRUE(cluster_.replicator(node).Converged()) << kNames[node] << " has other data than its peers";
  }
  CheckLedger(0);
}

// The exact entries depend on which versions meet. These rules hold for every delivery.
void Player::CheckLedger(NodeIndex node) {
  std::map<size_t, std::vector<kv::Conflict>> ledger = Ledger(node);
  for (size_t history = 0; history < histories_.size(); ++history) {
    const History& writes = histories_[history];
    const std::vector<kv::Conflict>& entries = ledger[history];
    for (const kv::Conflict& conflict : entries) {
      const std::string kept = "the ledger keeps " + LoserOf(conflict);
      const Reading loser = {conflict.loser.value, conflict.loser.expires_unix_ms};
      // Lost increments count whatever their sum is.
      const Reading winner = {conflict.loser.amendments.empty() ? conflict.winner.value : std::nullopt};
      if (const char* const why = WhyHarmless(loser, winner, conflict.found_unix_ms))
        Fail(history, kept + ", although " + why);
      if (writes.IsSequential()) Fail(history, kept + ", but no writes were concurrent");
    }
    for (const History::Loser& loser : writes.UnseenLosers(*known_[node][history])) {
      if (absl::c_none_of(entries, [&](const kv::Conflict& conflict) { return Keeps(conflict, loser); }))
        Fail(history, "the ledger lacks " + loser.value);
    }
  }
}

void Player::Fail(size_t history, const std::string& difference) {
  if (++failures_ > kFailuresShownMax) return;
  std::string story;
  for (const Step& step : steps_) {
    if (step.commands.empty()) {
      absl::StrAppend(&story, "\n  ", step.text);
    } else if (step.commands[history] != nullptr) {
      absl::StrAppend(&story, "\n  ", step.text, ": ", step.commands[history]->text);
    }
  }
  ADD_FAILURE() << difference << ", after:" << story;
}

}  // namespace lamppost::merging
