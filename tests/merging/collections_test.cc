// Plays histories of collections on three real replicators, with every order of the last deliveries.
//
// A step is a transaction at a node ("A: RPUSH x, DEL"), the delivery of a link ("A>C"), "expire", which lets
// two seconds pass, "settle", which delivers everything, or "restore", which puts all losers back at C. Later
// steps have higher timestamps. TAKE stands for LRANGE and DEL.
#include <algorithm>
#include <array>
#include <fstream>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_replace.h"
#include "absl/strings/str_split.h"
#include "gtest/gtest.h"
#include "services/kv/core/replication/random.h"
#include "services/kv/core/store/conflict.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/store/transaction.h"
#include "services/kv/core/testing/cluster.h"
#include "services/kv/core/testing/store_audit.h"
#include "services/kv/core/value/amendments.h"

namespace lamppost::kv::testing {
namespace {

using Kind = Value::Kind;
using NodeOrder = std::array<NodeIndex, 3>;
const std::string kKey = "k";

const std::map<std::string, Kind> kKindByVerb = {
    {"INCRBY", Kind::kText},    {"HSET", Kind::kMap},          {"HDEL", Kind::kMap},
    {"HINCRBY", Kind::kMap},    {"SADD", Kind::kSet},          {"RPUSH", Kind::kList},
    {"LPUSH", Kind::kList},     {"LPOP", Kind::kList},         {"LSET", Kind::kList},
    {"ZADD", Kind::kSortedSet}, {"ZINCRBY", Kind::kSortedSet}, {"TAKE", Kind::kList},
    {"XADD", Kind::kStream}};

// A command for another type has no effect.
void RunCommand(const std::vector<std::string>& words, Transaction* transaction) {
  const std::string& verb = words[0];
  const auto open = [&](Kind kind) { return transaction->Open(kKey, kind); };
  const auto text = [&](size_t word) { return Value{Kind::kText, words.at(word)}; };
  const std::optional<Kind> kind = transaction->KindOf(kKey);
  const auto needed = kKindByVerb.find(verb);
  if (kind && needed != kKindByVerb.end() && needed->second != *kind) return;
  if (verb == "DEL") {
    transaction->Delete(kKey);
  } else if (verb == "TAKE") {
    open(Kind::kList)->Walk([](const Collection::Element& element) {
      return !element.value().bytes.empty();
    });
    transaction->Delete(kKey);
  } else if (verb == "SETEX") {
    transaction->PutOrRenew(kKey, {text(2), transaction->now_unix_ms() + 1000 * std::stoul(words[1])});
  } else if (verb == "XADD") {
    const uint64_t id = std::stoul(words[1]);
    open(Kind::kStream)->Put(StreamEntryName(id), text(2));
    open(Kind::kStream)->SetStream({.last_id = id});
  } else if (verb == "SET") {
    transaction->PutOrRenew(kKey, {text(1)});
  } else if (verb == "INCRBY") {
    EXPECT_TRUE(transaction->Increment(kKey, std::stoi(words[1])).ok());
  } else if (verb == "EXPIRE") {
    transaction->SetExpiry(kKey, transaction->now_unix_ms() + 1000 * std::stoul(words[1]));
  } else if (verb == "PERSIST") {
    transaction->SetExpiry(kKey, 0);
  } else if (verb == "HSET") {
    open(Kind::kMap)->Put(words[1], text(2));
  } else if (verb == "HDEL") {
    open(Kind::kMap)->Remove(words[1]);
  } else if (verb == "HINCRBY") {
    EXPECT_TRUE(open(Kind::kMap)->IncrementInteger(words[1], std::stoi(words[2])).ok());
  } else if (verb == "SADD") {
    open(Kind::kSet)->Put(words[1], Value());
  } else if (verb == "RPUSH") {
    open(Kind::kList)->Put(transaction->list_names()->Last(), text(1));
  } else if (verb == "LPUSH") {
    open(Kind::kList)->Put(transaction->list_names()->First(), text(1));
  } else if (verb == "ZADD") {
    open(Kind::kSortedSet)->Put(words[2], text(1));
  } else if (verb == "ZINCRBY") {
    const double delta = ScoreOf(words[1]);
    const double score = ScoreOf(open(Kind::kSortedSet)->Find(words[2]).value_or(Value()).bytes);
    open(Kind::kSortedSet)->Increment(words[2], {.real = delta}, ScoreText(score + delta));
  } else {
    ASSERT_TRUE(verb == "LPOP" || (verb == "LSET" && words[1] == "0"));
    std::string first;
    open(Kind::kList)->Walk([&](const Collection::Element& element) {
      first = std::string(element.name());
      return false;
    });
    if (verb == "LPOP") open(Kind::kList)->Remove(first);
    if (verb == "LSET" && !first.empty()) open(Kind::kList)->Put(first, text(2));
  }
}

Tuning TuningWithoutRepair() {
  Tuning tuning;
  tuning.wall_ms = 1'800'000'000'000;
  tuning.repair_after_ms = 1'000'000'000;  // A repair would hide that the nodes disagree.
  return tuning;
}

class Stage : private Observer {
 public:
  Stage() : cluster_(FullMesh({"A", "B", "C"}), TuningWithoutRepair(), this) {
    for (NodeIndex node = 0; node < cluster_.size(); ++node) {
      cluster_.SetClock(node, ClockKind::kHybrid);
      EXPECT_TRUE(cluster_.Start(node).ok());
    }
    Settle();
  }

  void Play(const std::string& step) {
    if (step == "settle") return Settle();
    if (step == "expire") return Tick(2000);
    Tick(10);
    if (step == "restore") return Restore();
    const NodeIndex node = step[0] - 'A';
    if (step[1] == '>') return DeliverLink(node, step[2] - 'A');
    Proposal proposal;
    proposal.transact = [commands = step.substr(3)](Transaction* transaction) {
      for (const absl::string_view command : absl::StrSplit(commands, ", "))
        RunCommand(absl::StrSplit(command, ' '), transaction);
      return transaction->TakeOperations(SIZE_MAX);
    };
    cluster_.Run(node, [&](Replicator* replicator) { replicator->Propose(proposal); });
    cluster_.RunUntilIdle(node);
  }

  // is_catch_up: the outstanding pushes are lost.
  void Finish(const NodeOrder& receivers, const NodeOrder& senders, bool is_catch_up) {
    if (is_catch_up) {
      for (const NodeIndex node : receivers) cluster_.Disconnect(node, (node + 1) % cluster_.size());
      cluster_.wire().clear();
      cluster_.Connect();
    }
    for (const NodeIndex to : receivers) {
      for (const NodeIndex from : senders) DeliverLink(from, to);
    }
    Settle();
  }

  void Expect(const std::string& result) const {
    for (NodeIndex node = 0; node < cluster_.size(); ++node) {
      EXPECT_EQ(Read(node), result) << "at node " << node;
      EXPECT_EQ(Audit(cluster_.disk(node)), "");
      EXPECT_TRUE(cluster_.replicator(node).Converged());
    }
  }

  std::string Read(NodeIndex node) const {
    Transaction transaction(&cluster_.disk(node), nullptr, cluster_.WallMs(node));
    const Transaction::Item* const item = transaction.Find(kKey);
    if (item == nullptr) return "no value";
    const char* const expiry = item->expires_unix_ms != 0 ? " with an expiry" : "";
    const Kind kind = item->value.kind;
    if (!IsCollection(kind)) return item->value.bytes + expiry;
    const Collection* const collection = transaction.Open(kKey, kind);
    const bool is_ordered = kind == Kind::kList || kind == Kind::kStream;
    std::vector<std::string> elements;
    collection->Walk([&](const Collection::Element& element) {
      const std::string value = element.value().bytes;
      elements.push_back(is_ordered ? value : absl::StrCat(element.name(), "=", value));
      return true;
    });
    EXPECT_EQ(collection->size(), elements.size());
    if (is_ordered) return absl::StrCat("[", absl::StrJoin(elements, ","), "]", expiry);
    std::sort(elements.begin(), elements.end());
    return absl::StrCat("{", absl::StrJoin(elements, ","), "}", expiry);
  }

  // Returns the distinct losers in the ledger, such as "a=1, b=2". Those of a list or stream have no names.
  std::string Losers() const {
    std::set<std::string> losers;
    const std::string start(kConflictKeyPrefix);
    VersionReader versions(&cluster_.disk(0));
    for (auto entry = cluster_.disk(0).Scan(Space::kData, start, start + "\x7f"); entry->Valid();
         entry->Next()) {
      const absl::StatusOr<Conflict> conflict = ReadConflict(entry->key(), *versions.Decode(entry->value()));
      if (!conflict.ok()) continue;  // It has expired.
      const bool has_name =
          conflict->field && conflict->kind != Kind::kList && conflict->kind != Kind::kStream;
      losers.insert(absl::StrCat(has_name ? *conflict->field + "=" : "",
                                 conflict->loser.value.value_or(Value{Kind::kText, "DEL"}).bytes));
    }
    return absl::StrJoin(losers, ", ");
  }

  uint64_t SizeInHeader(NodeIndex node) const {
    return AmendmentsOf(**VersionReader(&cluster_.disk(node)).Get(kKey)).size;
  }
  size_t postponed_writes() const { return postponed_writes_; }

 private:
  void OnCommitted(NodeIndex, const Output& output, CrashPoint) override {
    for (const Reply& reply : output.replies) {
      const bool is_postponed = absl::IsUnavailable(reply.result.status());
      postponed_writes_ += is_postponed ? 1 : 0;
      EXPECT_TRUE(reply.result.ok() || is_postponed) << reply.result.status();
    }
  }
  void OnReceived(NodeIndex, const Packet&) override {}

  void Restore() {
    Proposal proposal;
    proposal.resolution_request = ResolutionRequest{kKey, std::nullopt, Resolution::kLoserKept};
    cluster_.Run(2, [&](Replicator* replicator) { replicator->Propose(proposal); });
    Settle();
  }

  void Tick(uint64_t ms) {
    cluster_.Advance(ms);
    for (NodeIndex node = 0; node < cluster_.size(); ++node) cluster_.RunUntilIdle(node);
  }

  void DeliverAll(absl::FunctionRef<bool(const Packet&)> is_selected) {
    std::deque<Packet>& wire = cluster_.wire();
    for (auto next = wire.begin();
         (next = std::find_if(wire.begin(), wire.end(), is_selected)) != wire.end();) {
      const Packet packet = std::move(*next);
      wire.erase(next);
      cluster_.Receive(packet.to, {packet});
      cluster_.RunUntilIdle(packet.to);
    }
  }

  void DeliverLink(NodeIndex from, NodeIndex to) {
    DeliverAll([&](const Packet& packet) {
      return packet.IsAnswer() ? packet.from == to && packet.to == from
                               : packet.from == from && packet.to == to;
    });
  }

  void Settle() {
    for (int round = 0; round < 16; ++round) {
      Tick(250);
      DeliverAll([](const Packet&) { return true; });
    }
  }

  size_t postponed_writes_ = 0;
  Cluster cluster_;
};

struct Case {
  const char* steps;
  const char* result;
  // Single pushes can end an element before the write that saves it arrives. The ledger must then have an
  // entry.
  const char* result_with_loss = nullptr;
};

constexpr Case kCases[] = {
    {"A: RPUSH x, DEL, RPUSH y", "[y]"},
    {"A: HSET a 1, DEL; A: HSET b 2", "{b=2}"},
    {"A: HSET a 1, EXPIRE 2; A>B; A>C; B: HSET b 2; expire; A: HSET c 3", "{c=3}"},
    {"B: RPUSH x; A: RPUSH y; A: EXPIRE 2; expire; A: RPUSH z", "[x,z]"},
    {"A: RPUSH w, EXPIRE 2; A>B; A>C; B: RPUSH x; B: PERSIST; A: RPUSH y; expire; A: RPUSH z", "[x,z]",
     "[z]"},
    {"A: RPUSH w; settle; A: EXPIRE 2; expire; B: RPUSH x", "[x]"},
    {"B: RPUSH x; A: RPUSH y; A: LPOP; A: RPUSH z", "[x,z]"},
    {"A: HSET a 10; settle; A: DEL; B: HINCRBY a 1", "{a=1}"},
    {"A: HSET a 10; settle; A: HINCRBY a 1; B: HINCRBY a 1; C: DEL, HSET b 2; B>A", "{b=2}"},
    {"A: HSET a 1, HSET b 2; settle; A: SET s; B: HDEL a", "s"},
    {"A: RPUSH x; B: SADD m; A: RPUSH y", "[x,y]", "[y]"},
    {"A: SET s; C: HSET a 1; B: INCRBY 1; C>B; A>C; A>B", "s"},
    {"B: HSET a 1; A: HSET a 2; A: EXPIRE 2; A>C; expire; A: HSET b 3; B>C", "{b=3}"},
    {"A: HSET a 1; settle; A: DEL; settle; A: HSET b 2", "{b=2}"},
    {"A: HSET a 1, HSET b 2, EXPIRE 3600; settle; A: HDEL a; B: HDEL b; settle; A: HSET c 3", "{c=3}"},
    {"A: HSET a 1, EXPIRE 2; A>B; A>C; expire; A: HSET b 2; B: HSET c 3", "{b=2,c=3}"},
    {"A: HSET a 1; settle; B: HSET b 2; A: DEL; B: HSET c 3", "{c=3}"},
    {"A: RPUSH w, EXPIRE 2; A>B; A>C; A: RPUSH x; A: PERSIST; expire; B: RPUSH y", "[x,y]", "[y]"},
    // The later write of an element wins, and a deletion ends only earlier writes.
    {"A: HSET a 1; settle; A: HSET a x; B: HSET a y; B: HDEL a", "no value"},
    {"A: HSET a 1; settle; B: HSET a y; A: HDEL a", "no value"},
    {"A: HSET a 10; settle; A: HSET a 0; B: HINCRBY a 5", "{a=5}"},
    {"A: HSET a 10; settle; A: HINCRBY a 1; B: HINCRBY a 5", "{a=16}"},
    {"A: HSET a 1; settle; A: DEL; B: HSET b 2", "{b=2}"},
    {"A: HSET a 1; settle; A: SET new; B: HSET b 2", "{b=2}"},
    {"A: SET 10; settle; A: DEL; A: INCRBY 1; B: INCRBY 5", "6"},
    // A counter outlives a concurrent one that has expired.
    {"A: INCRBY 1; A: EXPIRE 2; expire; B: INCRBY 50", "50"},
    // Expired fields do not return.
    {"A: HSET a 1, EXPIRE 2; expire; B: HSET b 2", "{b=2}"},
    // If all surviving sides have an expiry, so has the result.
    {"A: INCRBY 1, EXPIRE 600; settle; A: DEL; B: INCRBY 1", "1 with an expiry"},
    {"A: INCRBY 1, EXPIRE 2; A>B; A>C; A: DEL; B: INCRBY 1; expire", "no value"},
    {"A: HSET user u, EXPIRE 600; settle; A: DEL; B: HSET seen 1", "{seen=1} with an expiry"},
    {"A: RPUSH w, EXPIRE 600; settle; A: LPOP; B: RPUSH x; B: EXPIRE 600", "[x] with an expiry"},
    {"A: RPUSH w, EXPIRE 600; settle; A: LPOP, RPUSH y; B: RPUSH x", "[y,x]"},
    {"A: RPUSH w, EXPIRE 600; settle; A: DEL; A: RPUSH y; B: RPUSH x", "[y,x]"},
    {"A: RPUSH w, EXPIRE 600; settle; A: PERSIST; B: RPUSH x", "[w,x]"},
    {"A: RPUSH w, EXPIRE 600; settle; A: LPOP; A: RPUSH y", "[y]"},
    {"A: INCRBY 1, EXPIRE 600; settle; A: SET 7; B: INCRBY 1", "7"},
    // The expiry of a collection ends with its last element.
    {"A: HSET a 1; settle; B: EXPIRE 600; A: HDEL a; A: HSET b 2", "{b=2}"},
    {"A: HSET a 1; settle; A: HDEL a; A: HSET b 2; B: EXPIRE 600", "{b=2} with an expiry"},
    // A take ends only what it has read.
    {"B: RPUSH x; A: TAKE", "[x]"},
    {"B: RPUSH x; A: RPUSH y; A: TAKE", "[x]"},
    {"A: RPUSH w; settle; B: RPUSH x; A: TAKE, RPUSH y", "[x,y]"},
    {"A: RPUSH w, EXPIRE 600; settle; A: TAKE, RPUSH y", "[y]"},
    {"A: RPUSH w; settle; A: TAKE, SET s", "s"},
    // A SET is a renewal only if it has an expiry, and the value has one.
    {"A: SET 5; settle; A: INCRBY -5; B: SET 5", "5"},
    {"A: SET on; settle; A: DEL; B: SETEX 600 on", "on with an expiry"},
    {"A: SETEX 600 on; settle; A: DEL; B: SET on", "on"},
    {"A: SETEX 600 on; settle; A: DEL; B: SETEX 600 on", "no value"},
};

// Calls `check` after each order of the last deliveries.
void PlayInEveryOrder(absl::string_view steps, bool is_catch_up, absl::FunctionRef<void(Stage&)> check) {
  NodeOrder receivers = {0, 1, 2};
  NodeOrder senders = receivers;
  do {
    do {
      SCOPED_TRACE(absl::StrCat(steps, is_catch_up ? "; catch-ups to " : "; pushes to ",
                                absl::StrJoin(receivers, ""), " from ", absl::StrJoin(senders, "")));
      Stage stage;
      for (const absl::string_view step : absl::StrSplit(steps, "; ")) stage.Play(std::string(step));
      stage.Finish(receivers, senders, is_catch_up);
      EXPECT_EQ(stage.postponed_writes(), 0u);
      check(stage);
      if (::testing::Test::HasFailure()) return;
    } while (std::next_permutation(senders.begin(), senders.end()));
  } while (std::next_permutation(receivers.begin(), receivers.end()));
}

void PlayInEveryOrder(const Case& history, bool is_catch_up) {
  PlayInEveryOrder(history.steps, is_catch_up, [&](Stage& stage) {
    const bool may_lose = !is_catch_up && history.result_with_loss != nullptr && !stage.Losers().empty();
    stage.Expect(may_lose && stage.Read(0) != history.result ? history.result_with_loss : history.result);
  });
}

class CollectionHistory : public ::testing::TestWithParam<Case> {};

TEST_P(CollectionHistory, HoldsAfterPushes) {
  PlayInEveryOrder(GetParam(), /*is_catch_up=*/false);
}

TEST_P(CollectionHistory, HoldsAfterCatchUps) {
  PlayInEveryOrder(GetParam(), /*is_catch_up=*/true);
}

INSTANTIATE_TEST_SUITE_P(All, CollectionHistory, ::testing::ValuesIn(kCases));

struct Loss {
  const char* steps;
  const char* result;
  const char* restored;  // After all losers were put back.
};

constexpr Loss kLosses[] = {
    {"B: RPUSH x, RPUSH y, LPUSH w; A: DEL; A: RPUSH z", "[z]", "[w,x,y,z]"},
    {"A: RPUSH w; settle; B: RPUSH x; A: DEL", "no value", "[x]"},
    {"A: RPUSH w; settle; B: LSET 0 x; A: LPOP", "no value", "[x]"},
    {"B: XADD 1 x, XADD 2 y; A: DEL; A: XADD 3 z", "[z]", "[x,y,z]"},
    {"B: SADD m, EXPIRE 600; A: DEL", "no value", "{m=} with an expiry"},
    {"B: ZADD 1 m; A: ZADD 2 m", "{m=2}", "{m=1}"},
    {"B: HSET a 10; A: DEL; B: HINCRBY a 1", "{a=1}", "{a=11}"},
    {"B: HSET a 10; A: DEL; A: HINCRBY a 1", "{a=1}", "{a=11}"},
    {"A: HINCRBY a 1; settle; B: HDEL a; A: HINCRBY a 5", "no value", "{a=6}"},
    {"A: HINCRBY a 1; settle; B: DEL; A: HINCRBY a 5", "no value", "{a=6}"},
    {"A: ZINCRBY 1 m; settle; B: DEL; A: ZINCRBY 0.5 m", "no value", "{m=1.5}"},
    {"A: INCRBY 1; settle; B: DEL; A: INCRBY 5", "no value", "6"},
    {"A: SET 0; settle; A: SET 1000; C: INCRBY 20; B: INCRBY 1", "1000", "21"},
    {"A: SET 0; settle; A: SET 1000; C: INCRBY 20; B: INCRBY 1; B>C; B>A", "1000", "21"},
    {"A: HSET a 0; settle; B: HINCRBY a 1; C: HINCRBY a 20; A: HSET a 1000", "{a=1000}", "{a=21}"},
    {"A: SETEX 600 5; settle; A: INCRBY -5; B: SETEX 600 5", "0 with an expiry", "5 with an expiry"},
    // B misses an extension.
    {"A: HSET a 1, HSET b 2, EXPIRE 2; A>B; A>C; A: EXPIRE 600; expire; B: HSET c 3, EXPIRE 600",
     "{c=3} with an expiry", "{a=1,b=2,c=3} with an expiry"},
    {"B: HINCRBY a 10, EXPIRE 2; B>A; B>C; A: PERSIST; expire; B: HINCRBY a 1; B: HSET c 3", "{a=1,c=3}",
     "{a=10,c=3}"},
};

class LostWrites : public ::testing::TestWithParam<Loss> {};

TEST_P(LostWrites, CanBePutBack) {
  for (const bool is_catch_up : {false, true}) {
    PlayInEveryOrder(GetParam().steps, is_catch_up, [](Stage& stage) {
      stage.Expect(GetParam().result);
      stage.Play("restore");
      stage.Expect(GetParam().restored);
    });
  }
}

INSTANTIATE_TEST_SUITE_P(All, LostWrites, ::testing::ValuesIn(kLosses));

TEST(ElementThatItsOwnSideHasDeleted, IsNotLostInACatchUp) {
  PlayInEveryOrder("B: RPUSH w; B: DEL; B: RPUSH x; A: DEL", /*is_catch_up=*/true,
                   [](Stage& stage) { EXPECT_EQ(stage.Losers(), "x"); });
}

// In the first two, the element survives a merge with one deletion, and then meets another one.
TEST(LostElement, IsInTheLedger) {
  for (const char* const steps :
       {"A: RPUSH w; settle; A: DEL; B: RPUSH lost; C: DEL; B: RPUSH z; A>B; B>A",
        "A: HSET w 1; settle; A: DEL; B: HSET y lost; C: DEL; A: HSET z 3; A>B; B>A",
        "B: HSET a lost; A: DEL; A: HSET a 2"}) {
    for (const bool is_catch_up : {false, true}) {
      PlayInEveryOrder(steps, is_catch_up,
                       [](Stage& stage) { EXPECT_NE(stage.Losers().find("lost"), std::string::npos); });
    }
  }
}

TEST(RefilledList, KeepsItsOwnExpiryAgainstAnEarlierPersist) {
  PlayInEveryOrder("A: RPUSH w, EXPIRE 600; settle; B: PERSIST; A: TAKE; A: RPUSH x, EXPIRE 60",
                   /*is_catch_up=*/true, [](Stage& stage) { stage.Expect("[x] with an expiry"); });
}

TEST(SurvivorOfAMerge, IsNotLostToALaterDeletion) {
  Stage stage;
  for (const char* const step : {"B: RPUSH x", "A: DEL", "B: RPUSH y", "settle", "C: DEL", "settle"})
    stage.Play(step);
  EXPECT_EQ(stage.Losers(), "x");
}

TEST(BusyQueue, KeepsAnEarlierPushOfTheOtherSide) {
  for (const bool is_catch_up : {false, true}) {
    Stage stage;
    stage.Play("B: RPUSH x");
    for (int round = 0; round < 1000; ++round) {
      stage.Play("A: RPUSH y");
      stage.Play("A: LPOP");
    }
    stage.Play("A: RPUSH z");
    stage.Finish({0, 1, 2}, {0, 1, 2}, is_catch_up);
    stage.Expect("[x,z]");
  }
}

// B's version has both its own expiry and the PERSIST, which A has replaced.
TEST(NewCounter, DoesNotInheritAPastExpiry) {
  Stage stage;
  for (const char* const step : {"A: INCRBY 1, EXPIRE 3600", "settle", "A: PERSIST", "B: INCRBY 2, EXPIRE 2",
                                 "A>B", "A: EXPIRE 2", "expire", "A: INCRBY 50"})
    stage.Play(step);
  stage.Finish({0, 1, 2}, {0, 1, 2}, /*is_catch_up=*/true);
  EXPECT_TRUE(stage.Read(0) == "50" || stage.Read(0) == "52") << stage.Read(0);
  stage.Expect(stage.Read(0));
}

TEST(FieldThatLosesToAnExpiredMap, IsInTheLedger) {
  Stage stage;
  for (const char* const step : {"A: HSET a 1", "B: HSET a 2, EXPIRE 2", "expire", "B>A", "settle"})
    stage.Play(step);
  stage.Expect("no value");
  EXPECT_EQ(stage.Losers(), "a=1");
}

TEST(HeaderBeforeItsElement, DoesNotGiveWayToAnotherType) {
  for (const char* const other_type : {"A: INCRBY 1", "A: SADD m"}) {
    Stage stage;
    for (const char* const step : {"B: RPUSH x", "B>C", "C: RPUSH y", "C>A", "A: LPOP"}) stage.Play(step);
    EXPECT_EQ(stage.Read(0), "no value");
    EXPECT_EQ(stage.SizeInHeader(0), 1u);
    stage.Play(other_type);
    EXPECT_EQ(stage.postponed_writes(), 1u);
    stage.Finish({0, 1, 2}, {0, 1, 2}, /*is_catch_up=*/false);
    stage.Expect("[x]");
  }
}

// Returns the parts of the cell that are in backticks, as one transaction.
std::string CodeIn(const std::string& cell) {
  const std::vector<std::string> parts = absl::StrSplit(cell, '`');
  std::string code;
  for (size_t i = 1; i < parts.size(); i += 2) absl::StrAppend(&code, i == 1 ? "" : ", ", parts[i]);
  return absl::StrReplaceAll(code, {{"LRANGE, DEL", "TAKE"}});
}

TEST(TableOfTheDocs, EachRowHolds) {
  std::ifstream file("docs/reference/merging.md");
  std::string line;
  while (std::getline(file, line) && !line.starts_with("| first |")) continue;
  std::getline(file, line);  // The dashes.
  size_t rows = 0;
  for (; std::getline(file, line) && !line.empty(); ++rows) {
    const std::vector<std::string> cells = absl::StrSplit(line, '|');
    const bool waits = cells.at(3).find("after the old expiry") != std::string::npos;
    const std::string steps =
        absl::StrCat(cells.at(1).ends_with("at B ") ? "B: " : "A: ", CodeIn(cells.at(1)),
                     waits ? "; A>B; A>C" : "; settle", "; A: ", CodeIn(cells.at(2)), waits ? "; expire" : "",
                     "; B: ", CodeIn(cells.at(3)));
    const bool expires = cells.at(4).find("with an expiry") != std::string::npos;
    const std::string value = CodeIn(cells.at(4));
    for (const bool is_catch_up : {false, true}) {
      PlayInEveryOrder(steps, is_catch_up, [&](Stage& stage) {
        stage.Expect(value.empty() ? "no value" : value + (expires ? " with an expiry" : ""));
        EXPECT_EQ(stage.Losers(), CodeIn(cells.at(5)));
      });
    }
  }
  EXPECT_GE(rows, 16u);
}

TEST(RandomHistories, Converge) {
  const std::vector<std::string> commands = {"DEL",       "SET 7",     "INCRBY 1", "EXPIRE 2",      "PERSIST",
                                             "HSET a 10", "HSET b 20", "HDEL a",   "HINCRBY a 1",   "SADD m",
                                             "RPUSH x",   "LPOP",      "ZADD 1 m", "ZINCRBY 0.5 m", "TAKE"};
  for (uint64_t seed = 0; seed < 1000 && !HasFailure(); ++seed) {
    uint64_t random = seed;
    const auto draw = [&](size_t bound) { return SplitMix64(&random) % bound; };
    std::vector<std::string> steps;
    for (size_t left = 6 + draw(20); left > 0; --left) {
      const size_t node = draw(3);
      const size_t choice = draw(20);
      std::string step(1, "ABC"[node]);
      if (choice < 12) {
        absl::StrAppend(&step, ": ", commands[draw(commands.size())]);
        if (choice < 2) absl::StrAppend(&step, ", ", commands[draw(commands.size())]);
      } else if (choice < 17) {
        step += {'>', "ABC"[(node + 1 + draw(2)) % 3]};
      } else {
        step = choice < 19 ? "expire" : "settle";
      }
      steps.push_back(step);
    }
    SCOPED_TRACE(absl::StrCat("seed ", seed, ": ", absl::StrJoin(steps, "; ")));
    Stage stage;
    for (const std::string& step : steps) stage.Play(step);
    stage.Finish({0, 1, 2}, {2, 1, 0}, /*is_catch_up=*/draw(2) == 0);
    stage.Expect(stage.Read(0));
  }
}

}  // namespace
}  // namespace lamppost::kv::testing
