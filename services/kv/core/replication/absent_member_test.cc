// Tests garbage collection without an absent member, and the return of that member.
#include <gtest/gtest.h>

#include <functional>
#include <map>
#include <optional>
#include <string>
#include <tuple>

#include "absl/strings/str_cat.h"
#include "services/kv/core/store/conflict.h"
#include "services/kv/core/store/tombstones.h"
#include "services/kv/core/testing/operations.h"
#include "services/kv/core/testing/replicator_fixture.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::kv {
namespace {

class AbsentMemberTest : public testing::ReplicatorTest {
 protected:
  using Values = std::map<std::string, std::string>;  // An element has the key "key.name".
  static constexpr testing::NodeIndex kA = 0, kB = 1;
  static constexpr uint64_t kGiveUpMs = 15'000;
  static constexpr uint64_t kHourMs = 3'600'000;
  // Each node writes this key first, because a node without any write of its peer counts as new.
  static constexpr char kGreeting[] = "greeting";

  explicit AbsentMemberTest(uint64_t tombstone_retention_ms = 0)
      : ReplicatorTest({.chunk_bytes = 300, .tombstone_retention_ms = tombstone_retention_ms}) {
    for (const auto node : {kA, kB}) {
      Put(node, kGreeting, "1");
      Settle();
    }
  }

  void Write(testing::NodeIndex node, std::string key, Action action, bool is_undoable = false) {
    Proposal proposal;
    proposal.operations.emplace_back(std::move(key), std::move(action));
    proposal.is_undoable = is_undoable;
    cluster_.Run(node, [&](Replicator* replicator) { replicator->Propose(proposal); });
    ASSERT_TRUE(recorder_.last_reply.ok()) << recorder_.last_reply.status();
  }
  void Put(testing::NodeIndex node, std::string key, std::string text, uint64_t ttl_ms = 0) {
    Write(node, std::move(key),
          testing::PutText(std::move(text), ttl_ms == 0 ? Expiry() : Expiry::After(ttl_ms)));
  }
  void PutField(testing::NodeIndex node, std::string key, std::string name, std::string text) {
    MapChange map;
    map.fields.push_back({std::move(name), Value{Value::Kind::kText, std::move(text)}});
    Write(node, std::move(key), action::ChangeFields{std::move(map)});
  }
  void Expire(testing::NodeIndex node, std::string key, uint64_t ttl_ms) {
    Write(node, std::move(key), action::Expire{{Expiry::After(ttl_ms)}});
  }
  void Delete(testing::NodeIndex node, std::string key) { Write(node, std::move(key), action::Delete()); }

  void SetDiskShort(testing::NodeIndex node, bool is_short = true) {
    cluster_.Run(node, [&](Replicator* replicator) { replicator->SetDiskShort(is_short); });
  }
  void SetDiskFull(testing::NodeIndex node) {
    cluster_.Run(node, [](Replicator* replicator) {
      replicator->RefuseWrites(absl::ResourceExhaustedError("the disk is full"), Exempt::kDeletions);
    });
  }
  void SetAuthority(testing::NodeIndex node, Authority authority) {
    cluster_.Run(node, [&](Replicator* replicator) { replicator->pair()->SetAuthority(authority); });
  }
  void Cut() {
    cluster_.Pause(kB);
    cluster_.Disconnect(kA, kB);
    cluster_.wire().clear();
  }
  void Mend() {
    cluster_.MendAll();
    cluster_.Connect();
  }
  void Pass(uint64_t duration_ms) {
    for (const uint64_t end_ms = cluster_.now_ms() + duration_ms; cluster_.now_ms() < end_ms;) Settle();
  }
  // Delivers the packets one by one, until the condition holds. Loses those for which `is_lost` holds.
  void RunUntil(const std::function<bool()>& condition,
                const std::function<bool(const testing::Packet&)>& is_lost = nullptr) {
    for (int step = 0; step < 10'000 && !condition(); ++step) {
      if (cluster_.wire().empty()) cluster_.Advance(50);
      for (const auto node : {kA, kB}) cluster_.Run(node, [](Replicator*) {});
      if (cluster_.wire().empty()) continue;
      const testing::Packet packet = cluster_.wire().front();
      cluster_.wire().pop_front();
      if (!is_lost || !is_lost(packet)) cluster_.Receive(packet.to, {packet});
    }
    ASSERT_TRUE(condition());
  }

  bool HasGivenUp(testing::NodeIndex node) const {
    return cluster_.replicator(node).peers()[0].is_given_up();
  }
  uint64_t TombstonesAt(testing::NodeIndex node) const {
    return cluster_.replicator(node).data_state().tombstones;
  }
  // Returns the node's stored values, including expired values and dead elements that still use disk space.
  Values StoredAt(testing::NodeIndex node) const {
    Values values;
    for (const auto& [key, version] : testing::Dump(cluster_.disk(node), testing::Tombstones::kLeftOut)) {
      if (const std::optional<ElementKey> element = ParseElementKey(key)) {
        values[absl::StrCat(element->key, ".", element->name)] = version.value->bytes;
      } else if (key != kGreeting && IsClientKey(key) && !version.IsHeader()) {
        values[key] = version.value->bytes;
      }
    }
    return values;
  }
  Values Losers() const {
    Values values;
    for (const auto& [key, version] : testing::Dump(cluster_.disk(kA), testing::Tombstones::kLeftOut)) {
      if (!IsConflictKey(key)) continue;
      const Conflict conflict = ReadConflict(key, version).value();
      values[conflict.field ? absl::StrCat(conflict.key, ".", *conflict.field) : conflict.key] =
          conflict.loser.value.value_or(Value()).bytes;
    }
    return values;
  }
  // Ends the network partition, and returns the data on which the nodes converge.
  Values Rejoin() {
    Mend();
    Pass(20'000);
    for (const auto node : {kA, kB}) {
      const ReplicatorView& replicator = cluster_.replicator(node);
      EXPECT_TRUE(replicator.Converged());
      EXPECT_EQ(replicator.readiness(), Readiness::kReady);
      EXPECT_FALSE(HasGivenUp(node));
      EXPECT_EQ(replicator.peers()[0].link().repair().repaired_buckets(), 0);
      EXPECT_EQ(testing::Audit(cluster_.disk(node)), "");
    }
    EXPECT_EQ(StoredAt(kA), StoredAt(kB));
    return StoredAt(kA);
  }
};

TEST_F(AbsentMemberTest, WaitsUntilTheDiskIsShortAndThenUntilTheMemberReturns) {
  Put(kA, "deleted", "1");
  Put(kB, "expired", "1", /*ttl_ms=*/8000);
  PutField(kB, "hash", "a", "1");
  Expire(kB, "hash", 8000);
  Settle();
  Cut();
  Delete(kA, "deleted");
  Pass(2 * kGiveUpMs);
  EXPECT_EQ(StoredAt(kA), (Values{{"expired", "1"}, {"hash.a", "1"}}));
  EXPECT_EQ(TombstonesAt(kA), 1u);

  SetDiskShort(kA);
  Settle();
  EXPECT_EQ(StoredAt(kA), Values());
  EXPECT_EQ(TombstonesAt(kA), 0u);
  EXPECT_TRUE(cluster_.replicator(kA).members().StabilityBlockers().empty());
  SetDiskShort(kA, false);
  Settle();
  EXPECT_TRUE(HasGivenUp(kA));
  EXPECT_EQ(Rejoin(), Values());
}

TEST_F(AbsentMemberTest, NeitherAShortAbsenceNorAPauseOfTheNodeCounts) {
  SetDiskShort(kA);
  cluster_.Advance(kHourMs);
  cluster_.RunUntilIdle(kA);
  EXPECT_FALSE(HasGivenUp(kA));
  Settle();
  Cut();
  Settle();
  EXPECT_FALSE(HasGivenUp(kA));
}

TEST_F(AbsentMemberTest, ANodeWithoutAuthorityWaitsAgain) {
  SetDiskShort(kA);
  Cut();
  Pass(kGiveUpMs);
  SetAuthority(kA, Authority::kNone);
  Put(kA, "expired", "1", /*ttl_ms=*/10);
  Pass(kGiveUpMs);
  EXPECT_EQ(StoredAt(kA), (Values{{"expired", "1"}}));
}

TEST_F(AbsentMemberTest, TheSoleAuthorityRemovesTheValuesOfAllNodesAtOnceButKeepsTheirTombstones) {
  Write(kB, "counter", action::Increment{1, ChangeIfGiven(Expiry::After(8000))});
  Settle();
  Cut();
  SetAuthority(kA, Authority::kSole);
  Write(kA, "counter", action::Increment{1});
  recorder_.key_events.clear();
  cluster_.Run(kA, [](Replicator* replicator) { replicator->control()->SetKeyEvents(true); });
  Settle();
  EXPECT_EQ(StoredAt(kA), Values());
  EXPECT_EQ(recorder_.key_events, (testing::Recorder::KeyEvents{{"counter", KeyEvent::Kind::kExpired}}));
  EXPECT_EQ(TombstonesAt(kA), 1u);
  EXPECT_EQ(Rejoin(), Values());
  EXPECT_EQ(cluster_.replicator(kA).peers()[0].link().full_syncs_sent(), 0u);
}

// B has become the primary without the removal, and its wall clock is behind.
TEST_F(AbsentMemberTest, ARemovalOfTheSoleAuthorityIsUndoneLikeAClientsWrite) {
  PutField(kA, "cart", "tea", "1");
  Expire(kA, "cart", 8000);
  Settle();
  Cut();
  cluster_.SetWallOffset(kB, -5000);
  SetAuthority(kA, Authority::kSole);
  cluster_.Run(kA, [](Replicator* replicator) {
    replicator->pair()->SetExpiryDuty(ExpiryDuty::kAll);
    replicator->pair()->LogUndoableWrites(true);
  });
  Settle();
  ASSERT_EQ(TombstonesAt(kA), 1u);
  Expire(kB, "cart", kHourMs);
  cluster_.Run(kA, [](Replicator* replicator) {
    replicator->pair()->SetAuthority(Authority::kNone);
    replicator->pair()->SetExpiryDuty(ExpiryDuty::kNone);
    EXPECT_EQ(replicator->pair()->Undo(/*kept_counter=*/0).value(), 1u);
  });
  EXPECT_EQ(Rejoin(), (Values{{"cart.tea", "1"}}));
}

TEST_F(AbsentMemberTest, AnUndoBringsBackNoKeyThatThePeerHasDeletedAndForgotten) {
  Put(kB, "job", "1");
  Settle();
  Cut();
  cluster_.Run(kB, [](Replicator* replicator) { replicator->pair()->LogUndoableWrites(true); });
  Write(kB, "job", testing::PutText("2"), /*is_undoable=*/true);
  SetDiskShort(kA);
  Delete(kA, "job");
  Pass(kGiveUpMs);
  cluster_.Run(kB, [](Replicator* replicator) {
    EXPECT_EQ(replicator->pair()->Undo(/*kept_counter=*/0).value(), 1u);
  });
  EXPECT_EQ(Rejoin(), Values());
  EXPECT_EQ(Losers(), (Values{{"job", "2"}}));
}

// One node writes keys that the other node deletes, and whose tombstones it collects. The parameters say
// whether the writer also stops waiting for the deleter, and whether the writer's messages arrive first. If
// both nodes need a full Sync, A sends first.
class ReturnTest : public AbsentMemberTest, public ::testing::WithParamInterface<std::tuple<bool, bool>> {};

TEST_P(ReturnTest, TheWritesOfTheMemberSurviveOrAreInTheLedgerAndNothingElseReturns) {
  const auto [is_mutual, is_writer_first] = GetParam();
  const testing::NodeIndex writer = is_writer_first ? kA : kB;
  const testing::NodeIndex deleter = is_writer_first ? kB : kA;
  for (const char* key : {"untouched", "put", "of writer"}) Put(deleter, key, "old");
  Put(deleter, "session", "alice", kHourMs);
  Put(deleter, "counter", "10");
  Write(writer, "own counter", action::Increment{1});
  PutField(deleter, "hash", "old", "1");
  Settle();
  Cut();
  Put(writer, "put", "new");
  Put(writer, "created", "new");
  Expire(writer, "session", 2 * kHourMs);
  Write(writer, "counter", action::Increment{5});
  Write(writer, "own counter", action::Increment{5});
  PutField(writer, "hash", "new", "2");
  PutField(writer, "both", "of writer", "3");
  Delete(writer, "of writer");
  for (const char* key : {"untouched", "put", "session", "counter", "own counter", "hash"})
    Delete(deleter, key);
  for (int i = 0; i < 100; ++i) Delete(deleter, "later");
  SetDiskShort(deleter);
  SetDiskShort(writer, is_mutual);
  Pass(kGiveUpMs);
  ASSERT_EQ(TombstonesAt(deleter), 0u);
  PutField(deleter, "both", "of deleter", "4");
  for (const auto node : {kA, kB}) {
    cluster_.Crash(node, testing::Notice::kAtOnce);
    ASSERT_TRUE(cluster_.Start(node).ok());
  }
  Settle();

  const VersionVector writes = cluster_.replicator(kA).version_vector();
  Mend();
  RunUntil([&] { return writes.IsCoveredBy(cluster_.replicator(kB).version_vector()); },
           [](const testing::Packet& packet) {
             return packet.to == kA && !packet.IsAnswer() && !std::get<SyncMessage>(packet.body).IsGreeting();
           });
  EXPECT_EQ(Rejoin(), (Values{{"put", "new"},
                              {"created", "new"},
                              {"counter", "5"},
                              {"hash.new", "2"},
                              {"both.of deleter", "4"}}));
  EXPECT_EQ(Losers(), (Values{{"own counter", "6"}, {"both.of writer", "3"}}));
}

INSTANTIATE_TEST_SUITE_P(Orders, ReturnTest, ::testing::Combine(::testing::Bool(), ::testing::Bool()));

class MutualAbsenceTest : public AbsentMemberTest {
 protected:
  MutualAbsenceTest() {
    Cut();
    for (const auto node : {kA, kB}) {
      for (int i = 0; i < 50; ++i) Put(node, absl::StrCat(i, "/", node), "1");
      Delete(node, "deleted");
      SetDiskShort(node);
    }
    Pass(kGiveUpMs);
  }

  bool IsFilling(testing::NodeIndex node) const { return cluster_.replicator(node).IsFilling(); }
};

TEST_F(MutualAbsenceTest, OneNodeAlwaysServesAlthoughCutsInterruptBothFullSyncs) {
  for (const auto node : {kB, kA}) {
    Mend();
    RunUntil([&] { return IsFilling(node); });
    EXPECT_FALSE(IsFilling(1 - node));
    Cut();
    for (const auto writer : {kA, kB}) Put(writer, absl::StrCat("later/", node, "/", writer), "1");
  }
  EXPECT_EQ(Rejoin().size(), 104u);
}

TEST_F(MutualAbsenceTest, ClientsCanDeleteTheKeysThatFitNeitherDisk) {
  for (const auto node : {kA, kB}) SetDiskFull(node);
  Mend();
  Pass(20'000);
  ASSERT_FALSE(IsFilling(kA));
  for (int i = 0; i < 50; ++i) Delete(kA, absl::StrCat(i, "/", kA));
  Pass(30'000);
  ASSERT_FALSE(IsFilling(kB));
  for (int i = 0; i < 50; ++i) Delete(kB, absl::StrCat(i, "/", kB));
  EXPECT_EQ(Rejoin(), Values());
}

// The merge leaves nothing of the field. Its result must still be a version that a peer accepts.
TEST_F(AbsentMemberTest, AnIncrementOfAFieldMeetsItsCollectedTombstone) {
  const auto change = [&](testing::NodeIndex node, FieldChange field) {
    MapChange map;
    map.fields.push_back(std::move(field));
    Write(node, "hash", action::ChangeFields{std::move(map)});
  };
  PutField(kA, "hash", "other", "1");
  change(kB, {.name = "count", .delta = 1});
  Settle();
  Cut();
  change(kB, {.name = "count", .delta = 1});
  for (int i = 0; i < 100; ++i) Put(kA, "later", "1");
  change(kA, {.name = "count"});
  SetDiskShort(kA);
  Pass(kGiveUpMs);
  EXPECT_EQ(Rejoin(), (Values{{"hash.other", "1"}, {"later", "1"}}));
}

// One of B's increments has the same Lamport counter as the latest write of A.
TEST_F(AbsentMemberTest, ACollectedTombstoneDeletesNoNewCounter) {
  Cut();
  Values expected = {{"later", "1"}};
  for (int i = 0; i < 200; ++i) {
    Write(kB, absl::StrCat("counter", i), action::Increment{1});
    expected[absl::StrCat("counter", i)] = "1";
  }
  Put(kA, "deleted", "1");
  Delete(kA, "deleted");
  for (int i = 0; i < 20; ++i) Put(kA, "later", "1");
  SetDiskShort(kA);
  Pass(kGiveUpMs);
  EXPECT_EQ(Rejoin(), expected);
}

// The new keys sort before the old ones, which fill B's disk.
TEST_F(AbsentMemberTest, AMemberWithAFullDiskFirstDropsTheDeletedKeys) {
  for (int i = 0; i < 20; ++i) Put(kA, absl::StrCat("old", i), "1");
  Put(kA, "other", "1");
  Settle();
  Cut();
  for (int i = 0; i < 20; ++i) {
    Delete(kA, absl::StrCat("old", i));
    Put(kA, absl::StrCat("new", i), std::string(100, 'x'));
  }
  SetDiskShort(kA);
  Pass(kGiveUpMs);
  SetDiskFull(kB);
  Mend();
  Pass(20'000);
  EXPECT_EQ(StoredAt(kB), (Values{{"other", "1"}}));
  EXPECT_EQ(cluster_.replicator(kB).readiness(), Readiness::kFilling);
  Delete(kA, "other");
  Pass(30'000);
  EXPECT_EQ(StoredAt(kB), Values()) << "later deletions arrive, too";
  cluster_.Run(kB, [](Replicator* replicator) { replicator->RefuseWrites(std::nullopt); });
  EXPECT_EQ(Rejoin().size(), 20u);
}

TEST_F(AbsentMemberTest, AMemberThatGetsRoomWhileItPrunesDoesNotCoverTheSkippedValues) {
  Put(kA, "old", "1");
  Settle();
  Cut();
  Delete(kA, "old");
  // More than the send window.
  for (int i = 0; i < 60; ++i) Put(kA, absl::StrCat("new", i), std::string(100'000, 'x'));
  SetDiskShort(kA);
  Pass(kGiveUpMs);
  SetDiskFull(kB);
  Mend();
  RunUntil([&] { return cluster_.replicator(kB).IsFilling(); });
  cluster_.Run(kB, [](Replicator* replicator) { replicator->RefuseWrites(std::nullopt); });
  // These writes overflow the backlog, so a catch-up follows the last chunk at once.
  for (int i = 0; i < 200; ++i) Put(kA, "later", std::string(100'000, 'a' + i % 2));
  RunUntil([&] { return !cluster_.replicator(kB).IsFilling(); });
  EXPECT_EQ(StoredAt(kB).count("new0"), 1u);
}

class RetainedTombstoneTest : public AbsentMemberTest {
 protected:
  RetainedTombstoneTest() : AbsentMemberTest(/*tombstone_retention_ms=*/kHourMs) {}
};

// The removed field makes a full Sync necessary. That full Sync must not drop the hash's elements without
// ledger entries.
TEST_F(RetainedTombstoneTest, AnExtensionRevivesAStringAndBringsAHashIntoTheLedger) {
  Put(kA, "session", "alice", /*ttl_ms=*/8000);
  for (const char* key : {"cart", "other"}) PutField(kA, key, "tea", "1");
  Expire(kA, "cart", 8000);
  Settle();
  Cut();
  for (const char* key : {"session", "cart"}) Expire(kB, key, kHourMs);
  MapChange removal;
  removal.fields.push_back({"tea"});
  Write(kA, "other", action::ChangeFields{removal});
  SetDiskShort(kA);
  Pass(kGiveUpMs);
  ASSERT_EQ(StoredAt(kA), Values());
  EXPECT_EQ(Rejoin(), (Values{{"session", "alice"}}));
  EXPECT_EQ(Losers(), (Values{{"cart.tea", "1"}}));
}

TEST_F(RetainedTombstoneTest, AHashIsNotRemovedAsEmptyWhileItsFieldsAreOnTheirWay) {
  Cut();
  for (int i = 0; i < 20; ++i) PutField(kA, "hash", absl::StrCat(i), std::string(400, 'x'));
  Put(kA, "last", std::string(400, 'x'));
  Write(kA, "hash", action::ChangeFields{{.fields = {{"19"}}}});  // It makes a full Sync necessary.
  SetDiskShort(kA);
  for (int i = 0; i < 100; ++i) Put(kB, "later", "1");
  Pass(kGiveUpMs);
  Mend();
  RunUntil([&] { return testing::Dump(cluster_.disk(kB), testing::Tombstones::kLeftOut).contains("hash"); });
  Cut();
  ASSERT_FALSE(StoredAt(kB).contains("hash.0"));
  SetDiskShort(kB);
  Put(kB, "later", "2");
  Pass(kGiveUpMs);
  ASSERT_TRUE(HasGivenUp(kB));
  EXPECT_EQ(Rejoin().size(), 21u);
}

TEST_F(RetainedTombstoneTest, TombstonesThatCrowdOutTheKeysGoAfterSeconds) {
  constexpr uint64_t kKept = TombstoneCollector::kCrowdingTombstonesMin;
  cluster_.Run(kA, [](Replicator* replicator) {
    for (uint64_t i = 0; i < kKept + 1000; i += 100) {
      Proposal proposal;
      for (uint64_t key = i; key < i + 100; ++key)
        proposal.operations.emplace_back(absl::StrCat(key), action::Delete());
      replicator->Propose(std::move(proposal));
    }
  });
  Settle();
  EXPECT_EQ(TombstonesAt(kA), kKept + 1000) << "a connected watch needs a moment";
  Pass(2 * TombstoneCollector::kCrowdingRetentionMs);
  for (const auto node : {kA, kB}) {
    EXPECT_LE(TombstonesAt(node), kKept);
    EXPECT_GE(TombstonesAt(node), kKept - 500);
  }
}

TEST_F(AbsentMemberTest, APauseOfTheNodeDoesNotCountAsAnAbsenceOfItsPeer) {
  SetDiskShort(kA);
  Cut();
  Settle();
  cluster_.Advance(kGiveUpMs);
  cluster_.RunUntilIdle(kA);
  EXPECT_FALSE(HasGivenUp(kA));
  Pass(kGiveUpMs);
  EXPECT_TRUE(HasGivenUp(kA));
}

}  // namespace
}  // namespace lamppost::kv
