// Tests the fence between two nodes, and the rollback of a former primary's writes.
#include <gtest/gtest.h>

#include <map>
#include <memory>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/kv/core/store/conflict.h"
#include "services/kv/core/store/owed_writes.h"
#include "services/kv/core/testing/operations.h"
#include "services/kv/core/testing/replicator_fixture.h"

namespace lamppost::kv {
namespace {

// A is the primary, and B its replica.
class UndoTest : public testing::ReplicatorTest {
 protected:
  using Values = std::map<std::string, std::string>;
  static constexpr testing::NodeIndex kA = 0, kB = 1;

  explicit UndoTest(const testing::Tuning& tuning = {}) : ReplicatorTest(tuning, Shape::kPair) {
    SetFence(kA, 1);
    SetFence(kB, 1);
    cluster_.Run(kA, [](Replicator* replicator) { replicator->pair()->LogUndoableWrites(true); });
    Settle();
  }

  void SetFence(testing::NodeIndex node, uint64_t fence) {
    cluster_.Run(node, [&](Replicator* replicator) { replicator->pair()->SetFence(fence); });
  }
  void Write(testing::NodeIndex node, std::string key, Action action, bool is_undoable = true) {
    Proposal proposal;
    proposal.operations.emplace_back(std::move(key), std::move(action));
    proposal.is_undoable = is_undoable;
    cluster_.Run(node, [&](Replicator* replicator) { replicator->Propose(proposal); });
    ASSERT_TRUE(recorder_.last_reply.ok()) << recorder_.last_reply.status();
  }
  void Put(testing::NodeIndex node, std::string key, std::string text) {
    Write(node, std::move(key), testing::PutText(std::move(text)));
  }
  // Rolls back the writes on A that B is missing, and lets the nodes exchange writes again. Returns the
  // number of rolled-back keys.
  size_t UndoAndRejoin() {
    absl::StatusOr<size_t> keys;
    cluster_.Run(kA, [&](Replicator* replicator) {
      keys = replicator->pair()->Undo(cluster_.replicator(kB).version_vector().At(replicator->view().me()));
      replicator->pair()->SetFence(2);
    });
    EXPECT_EQ(testing::Audit(cluster_.disk(kA)), "");
    EXPECT_FALSE(cluster_.replicator(kA).data().HasUnconfirmed());
    EXPECT_FALSE(cluster_.disk(kA).Scan(Space::kMeta, "undo/", "undo0")->Valid());
    Settle();
    EXPECT_TRUE(cluster_.replicator(kA).Converged());
    for (const auto node : {kA, kB})
      EXPECT_EQ(cluster_.replicator(node).peers()[0].link().repair().repaired_buckets(), 0);
    return keys.value();
  }
  Values ValuesAt(testing::NodeIndex node) const {
    Values values;
    for (const auto& [key, version] : testing::Dump(cluster_.disk(node), testing::Tombstones::kLeftOut)) {
      if (!IsSystemKey(key)) values[key] = version.value->bytes;
    }
    return values;
  }
  Values UndoneAt(testing::NodeIndex node) const {
    Values values;
    for (const auto& [key, version] : testing::Dump(cluster_.disk(node), testing::Tombstones::kLeftOut)) {
      if (!IsConflictKey(key)) continue;
      const Conflict conflict = ReadConflict(key, version).value();
      if (RuleOf(conflict) == DecidedBy::kUndo)
        values[conflict.key] = conflict.loser.value ? conflict.loser.value->bytes : "(deleted)";
    }
    return values;
  }
};

class RetryTest : public UndoTest {
 protected:
  RetryTest() : UndoTest(SmallChunks()) {}

  static testing::Tuning SmallChunks() {
    testing::Tuning tuning;
    tuning.chunk_bytes = 100;
    return tuning;
  }
  static Proposal Request(std::string id, std::string key, Action action) {
    Proposal proposal;
    proposal.operations.emplace_back(std::move(key), std::move(action));
    proposal.request_id = std::move(id);
    proposal.is_undoable = proposal.shows_version = true;
    return proposal;
  }
  absl::StatusOr<WriteResult> Send(testing::NodeIndex node, const Proposal& proposal) {
    cluster_.Run(node, [&](Replicator* replicator) { replicator->Propose(proposal); });
    return recorder_.last_reply;
  }
  // Increments a counter with this request id. Returns the sum, followed by a star if it is the stored result
  // of an earlier attempt.
  std::string Count(testing::NodeIndex node, std::string id) {
    const WriteResult result = Send(node, Request(std::move(id), "n", action::Increment{1})).value();
    return absl::StrCat(result.sum.value(), result.replayed ? "*" : "");
  }
  void ConfirmAll() {
    cluster_.Run(kA, [](Replicator* replicator) { replicator->pair()->Confirm(UINT64_MAX); });
  }
};

TEST_F(RetryTest, AnUndoForgetsOnlyTheIdsOfItsWrites) {
  Count(kA, "replicated");
  Settle();
  SetFence(kB, 2);
  Count(kA, "final");
  ConfirmAll();
  Count(kA, "undone");
  UndoAndRejoin();
  for (const auto node : {kA, kB}) {
    EXPECT_EQ(Count(node, "replicated"), "1*");
    EXPECT_EQ(Count(node, "final"), "2*");
  }
  EXPECT_EQ(Count(kA, "undone"), "3");
}

// Each round of the loop loses a different message of the catch-up.
TEST_F(RetryTest, ACatchUpBringsTheIdsOfReplacedVersionsTogetherWithTheirWrites) {
  for (int lost = 0; lost < 8; ++lost) {
    SetFence(kB, 2 + lost);
    for (int i = 1; i <= 5; ++i) Count(kA, absl::StrCat(lost, "-", i));
    Settle();
    SetFence(kA, 2 + lost);
    for (int step = 0, sent = 0; step < 100; ++step) {
      cluster_.RunUntilIdle(kA);
      if (cluster_.wire().empty()) break;
      const testing::Packet packet = cluster_.wire().front();
      cluster_.wire().pop_front();
      if (packet.IsAnswer() || packet.to == kA || ++sent != lost) cluster_.Receive(packet.to, {packet});
    }
    Settle();
    for (int i = 1; i <= 5; ++i)
      ASSERT_EQ(Count(kB, absl::StrCat(lost, "-", i)), absl::StrCat(5 * lost + i, "*"));
  }
}

TEST_F(RetryTest, APushBringsTheNumberOfChangedFields) {
  const Value text = {Value::Kind::kText, "v"};
  const Proposal request =
      Request("id", "map", action::ChangeFields{{Value::Kind::kMap, {{"a", text}, {"b", text}}}});
  EXPECT_EQ(Send(kA, request).value().added, 2u);
  Settle();
  EXPECT_EQ(Send(kB, request).value().added, 2u);
}

TEST_F(RetryTest, AWriteThatMayHaveRunElsewhereIsOnlyReplayed) {
  Count(kA, "known");
  Proposal retry = Request("known", "n", action::Increment{1});
  retry.may_have_run_elsewhere = true;
  EXPECT_TRUE(Send(kA, retry).value().replayed);
  retry.request_id = "unknown";
  EXPECT_EQ(ErrorReason(Send(kA, retry).status()), "OUTCOME_UNKNOWN");
  EXPECT_EQ(ValuesAt(kA), (Values{{"n", "1"}}));
}

// Otherwise a client could not extend its lock while the other node is down.
TEST_F(RetryTest, AWriteThatNeitherCountsNorDecidesRunsAgain) {
  const auto retry = [this](std::string key, Action action) {
    Proposal proposal = Request(absl::StrCat("id of ", key), key, std::move(action));
    proposal.may_have_run_elsewhere = true;
    return ErrorReason(Send(kA, proposal).status());
  };
  Put(kA, "lock", "owner");
  EXPECT_EQ(retry("lock", action::Expire{{Expiry::After(1000)}}), "");
  EXPECT_EQ(retry("set", action::ChangeFields{{Value::Kind::kSet, {{"a", Value()}}}}), "");
  EXPECT_EQ(retry("map", action::ChangeFields{{Value::Kind::kMap, {{"n", std::nullopt, 1}}}}),
            "OUTCOME_UNKNOWN");
}

// Otherwise a condition on the first version would miss the second change.
TEST_F(RetryTest, WritesThatShowTheirVersionsShareNoEvent) {
  Timestamp first;
  cluster_.Run(kA, [&](Replicator* replicator) {
    for (const char* const name : {"a", "b"}) {
      first = {replicator->view().version_vector().At(replicator->view().me()), replicator->view().me()};
      replicator->Propose(Request("", "set", action::ChangeFields{{Value::Kind::kSet, {{name, Value()}}}}));
    }
  });
  EXPECT_LT(first, recorder_.last_reply.value().version);
}

TEST_F(RetryTest, AnUndoneResolutionOpensItsConflictAgain) {
  Put(kA, "x", "loser");
  Put(kB, "x", "winner");
  Settle();
  ConfirmAll();
  SetFence(kB, 2);
  Proposal resolution;
  resolution.resolution_request = {.key = "x", .loser = std::nullopt, .keep = Resolution::kWinnerKept};
  resolution.request_id = "id";
  resolution.is_undoable = true;
  EXPECT_EQ(Send(kA, resolution).value().resolved, 1u);
  UndoAndRejoin();
  EXPECT_EQ(UndoneAt(kA), Values());
  cluster_.Run(kA, [&](Replicator* replicator) {
    replicator->Propose(resolution);
    EXPECT_FALSE(replicator->key_changes()->From(0).empty()) << "its answer has to wait for this commit";
  });
  EXPECT_EQ(recorder_.last_reply.value().resolved, 1u);
}

// Tests the request ids of writes that have no effect.
class OutcomeTest : public RetryTest {
 protected:
  static Proposal Take(std::string id, bool is_retry) {
    Proposal proposal = Request(std::move(id), "lock", testing::PutText("mine"));
    proposal.operations[0].condition.kind = WriteCondition::Kind::kAbsent;
    proposal.is_retry = is_retry;
    return proposal;
  }
  std::string ReasonAt(testing::NodeIndex node, const Proposal& proposal) {
    return ErrorReason(Send(node, proposal).status());
  }
};

TEST_F(OutcomeTest, BothNodesRepeatEachErrorOfTheDataWithoutItsValue) {
  Put(kA, "lock", "taken");
  Put(kA, "text", "3.14");
  Put(kA, "max", absl::StrCat(INT64_MAX));
  std::map<std::string, Proposal> retries = {
      {"CONDITION_FAILED", Take("1", /*is_retry=*/true)},
      {"WRONG_TYPE", Request("2", "text", action::ChangeFields{{Value::Kind::kSet, {{"a", Value()}}}})},
      {"VALUE_NOT_INTEGER", Request("3", "text", action::Increment{1})},
      {"COUNTER_OVERFLOW", Request("4", "max", action::Increment{1})}};
  std::map<std::string, absl::Status> errors;
  for (auto& [reason, retry] : retries) {
    retry.operations.insert(retry.operations.begin(), {"other", testing::PutText("1")});
    retry.is_retry = true;
    errors[reason] = Send(kA, retry).status();
    EXPECT_EQ(ErrorReason(errors[reason]), reason);
  }
  for (const char* const key : {"lock", "text", "max"}) Write(kA, key, action::Delete());
  Settle();
  cluster_.Crash(kA, testing::Notice::kAtOnce);
  ASSERT_TRUE(cluster_.Start(kA).ok());
  Settle();
  for (const auto node : {kA, kB}) {
    for (auto& [reason, attempt] : retries) {
      attempt.is_retry = false;
      const absl::Status error = Send(node, attempt).status();
      EXPECT_EQ(error.code(), errors[reason].code());
      EXPECT_EQ(ErrorReason(error), reason);
      EXPECT_EQ(ErrorMetadata(error)["key"], ErrorMetadata(errors[reason])["key"]);
      EXPECT_EQ(error.message().find("3.14"), std::string::npos) << error;
    }
    EXPECT_EQ(ValuesAt(node), Values());
  }
}

TEST_F(OutcomeTest, AFirstAttemptThatFailsStaysARead) {
  Put(kA, "lock", "taken");
  ConfirmAll();
  EXPECT_EQ(ReasonAt(kA, Take("id", /*is_retry=*/false)), "CONDITION_FAILED");
  EXPECT_FALSE(cluster_.replicator(kA).data().HasUnconfirmed());
  Write(kA, "lock", action::Delete());
  EXPECT_EQ(ReasonAt(kA, Take("id", /*is_retry=*/false)), "");
}

TEST_F(OutcomeTest, AnUndoForgetsAnOutcomeThatThePeerLacksAndACatchUpBringsAFinalOne) {
  Put(kA, "lock", "taken");
  Settle();
  SetFence(kB, 2);
  EXPECT_EQ(ReasonAt(kA, Take("final", /*is_retry=*/true)), "CONDITION_FAILED");
  ConfirmAll();
  EXPECT_EQ(ReasonAt(kA, Take("undone", /*is_retry=*/true)), "CONDITION_FAILED");
  EXPECT_TRUE(cluster_.replicator(kA).data().HasUnconfirmed());
  Write(kB, "lock", action::Delete());
  EXPECT_EQ(UndoAndRejoin(), 0u);
  EXPECT_EQ(ReasonAt(kB, Take("final", /*is_retry=*/true)), "CONDITION_FAILED");
  EXPECT_EQ(ReasonAt(kA, Take("undone", /*is_retry=*/true)), "");
}

TEST_F(OutcomeTest, AReplayReadsTheValueOnlyForACallerThatAsksForIt) {
  const auto renew = [](std::string id, std::string key, bool returns_value) {
    const action::Expire expire = {{Expiry::After(1000), /*if_no_expiry=*/true}, returns_value};
    Proposal proposal = Request(std::move(id), std::move(key), expire);
    proposal.is_retry = true;
    return proposal;
  };
  Write(kA, "login", testing::PutText("old", Expiry::After(3'600'000)));
  EXPECT_EQ(Send(kA, renew("1", "login", true)).value().value.value().bytes, "old");
  EXPECT_FALSE(Send(kA, renew("2", "absent", true)).value().found);
  Put(kA, "absent", "new");
  const WriteResult replay = Send(kA, renew("1", "login", false)).value();
  EXPECT_TRUE(replay.replayed && replay.found && replay.version.counter == 0);
  EXPECT_FALSE(replay.value);
  EXPECT_EQ(Send(kA, renew("1", "login", true)).value().value.value().bytes, "old");
  Put(kA, "login", "new");
  EXPECT_FALSE(Send(kA, renew("1", "login", true)).value().value);
  EXPECT_FALSE(Send(kA, renew("2", "absent", true)).value().value);
}

// The transaction finds that it has nothing to write before the node checks its disk space. The request id
// must still be stored.
TEST_F(OutcomeTest, ARetryWhoseIdCannotBeStoredGetsThatRefusal) {
  Proposal retry = Request("id", "key", action::Delete());
  retry.transact = [](Transaction*) { return std::vector<Operation>(); };
  retry.is_retry = true;
  const absl::Status full = MakeError(absl::StatusCode::kResourceExhausted, "DISK_FULL", "");
  cluster_.Run(kA, [&](Replicator* replicator) { replicator->RefuseWrites(full); });
  EXPECT_EQ(ReasonAt(kA, retry), "DISK_FULL");
  cluster_.Run(kA, [](Replicator* replicator) { replicator->RefuseWrites(std::nullopt); });
  EXPECT_FALSE(Send(kA, retry).value().replayed);
  EXPECT_TRUE(Send(kA, retry).value().replayed);
}

// A full disk would still accept the deletion. If the client then sent both writes again, the Put would run
// after the deletion.
TEST_F(OutcomeTest, NoWriteOfAStreamRunsAfterARefusedOne) {
  std::vector<Proposal> stream = {Request("1", "key", testing::PutText("1")),
                                  Request("2", "key", action::Delete())};
  const auto send_all = [&] {
    const auto pipeline = std::make_shared<Pipeline>();
    for (Proposal& batch : stream) {
      batch.pipeline = pipeline;
      Send(kA, batch).IgnoreError();
    }
    return recorder_.last_reply.status().code();
  };
  const absl::Status full = MakeError(absl::StatusCode::kResourceExhausted, "DISK_FULL", "");
  cluster_.Run(kA, [&](Replicator* replicator) { replicator->RefuseWrites(full, Exempt::kDeletions); });
  EXPECT_EQ(send_all(), absl::StatusCode::kAborted);
  cluster_.Run(kA, [](Replicator* replicator) { replicator->RefuseWrites(std::nullopt); });
  EXPECT_EQ(send_all(), absl::StatusCode::kOk);
  EXPECT_EQ(ValuesAt(kA), Values());
}

class PairExpiryTest : public RetryTest {
 protected:
  void SetDuty(testing::NodeIndex node, ExpiryDuty duty) {
    cluster_.Run(node, [&](Replicator* replicator) { replicator->pair()->SetExpiryDuty(duty); });
  }
  // Advances the clock past the TTL. No key expires before this call.
  void PassExpiries() {
    cluster_.Advance(kTtlMs);
    Settle();
  }

  static constexpr uint64_t kTtlMs = 3'600'000;
};

TEST_F(PairExpiryTest, OnlyThePrimaryRemovesExpiredAndEmptiedKeysWhicheverNodeHasWrittenThem) {
  for (const auto node : {kA, kB}) SetDuty(node, ExpiryDuty::kNone);
  Write(kB, "lock", testing::PutText("1", Expiry::After(kTtlMs)));
  Write(kB, "set", action::ChangeFields{{Value::Kind::kSet, {{"a", Value()}}}});
  Write(kB, "set", action::ChangeFields{{Value::Kind::kSet, {{"a"}}}});
  PassExpiries();
  EXPECT_EQ(ValuesAt(kB).size(), 2u);
  SetDuty(kA, ExpiryDuty::kAll);
  Settle();
  EXPECT_EQ(ValuesAt(kB), Values());
  EXPECT_TRUE(cluster_.replicator(kA).data().HasUnconfirmed());
}

TEST_F(PairExpiryTest, TheUndoLogHoldsOnlyAFewRemovedValues) {
  SetDuty(kA, ExpiryDuty::kAll);
  SetDuty(kB, ExpiryDuty::kNone);
  for (int i = 0; i < 10; ++i)
    Write(kB, absl::StrCat(i), testing::PutText(std::string(1 << 20, 'x'), Expiry::After(kTtlMs)));
  PassExpiries();
  for (const size_t left : {6, 2, 0}) {
    EXPECT_EQ(ValuesAt(kA).size(), left);
    EXPECT_GT(cluster_.NextTimeoutMs(kA), 0u);
    ConfirmAll();
    Settle();
  }
}

TEST_F(PairExpiryTest, TheUndoLogCopiesNoValueThatDoesNotFit) {
  SetDuty(kA, ExpiryDuty::kAll);
  SetDuty(kB, ExpiryDuty::kNone);
  Write(kB, "large", testing::PutText(std::string(1 << 20, 'x'), Expiry::After(kTtlMs)));
  Write(kB, "small", testing::PutText("x", Expiry::After(kTtlMs)));
  cluster_.Run(kA, [](Replicator* replicator) { replicator->SetFreeDiskBytes(1 << 20, /*spare_bytes=*/0); });
  PassExpiries();
  EXPECT_EQ(ValuesAt(kA).size(), 1u);
  cluster_.Run(kA, [](Replicator* replicator) { replicator->SetFreeDiskBytes(4 << 20, /*spare_bytes=*/0); });
  Settle();
  EXPECT_EQ(ValuesAt(kA).size(), 0u);
}

TEST_F(UndoTest, NodesWithDifferentFencesExchangeNoWrites) {
  SetFence(kB, 2);
  Put(kA, "a", "1");
  Put(kB, "b", "1");
  Settle();
  EXPECT_EQ(ValuesAt(kA), (Values{{"a", "1"}}));
  EXPECT_EQ(ValuesAt(kB), (Values{{"b", "1"}}));
  SetFence(kA, 2);
  Settle();
  for (const auto node : {kA, kB}) EXPECT_EQ(ValuesAt(node), (Values{{"a", "1"}, {"b", "1"}}));
}

TEST_F(UndoTest, LeavesExactlyTheValuesOfTheNewPrimary) {
  Put(kA, "deleted", "kept");
  Put(kA, "replaced", "kept");
  Write(kA, "count", action::Increment{1});
  Settle();
  SetFence(kB, 2);
  Write(kA, "deleted", action::Delete());
  Put(kA, "replaced", "first");
  Put(kA, "replaced", "second");
  Put(kA, "new", "lost");
  Write(kA, "count", action::Increment{10});
  Write(kB, "count", action::Increment{100});

  EXPECT_EQ(UndoAndRejoin(), 4);
  for (const auto node : {kA, kB}) {
    EXPECT_EQ(ValuesAt(node), (Values{{"count", "101"}, {"deleted", "kept"}, {"replaced", "kept"}}));
    EXPECT_EQ(UndoneAt(node),
              (Values{{"count", "11"}, {"deleted", "(deleted)"}, {"new", "lost"}, {"replaced", "second"}}));
  }
  Write(kA, "count", action::Increment{1000});
  Settle();
  EXPECT_EQ(ValuesAt(kB)["count"], "1101");
}

TEST_F(UndoTest, TakesBackAnEventThatFillsSeveralRecords) {
  Proposal proposal;
  proposal.is_undoable = true;
  for (const char* const key : {"a", "b", "c", "d", "e"}) {
    Put(kA, key, std::string(200'000, *key));
    proposal.operations.emplace_back(key, testing::PutText("new"));
  }
  Settle();
  SetFence(kB, 2);
  cluster_.Run(kA, [&](Replicator* replicator) { replicator->Propose(proposal); });
  Put(kA, "later", "new");
  EXPECT_EQ(UndoAndRejoin(), 6u);
  EXPECT_TRUE(ValuesAt(kA) == ValuesAt(kB));
}

TEST_F(UndoTest, KeepsAcknowledgedWritesOfOtherClients) {
  SetFence(kB, 2);
  Put(kA, "shared", "undoable");
  Write(kA, "shared", testing::PutText("final"), /*is_undoable=*/false);
  Put(kA, "shared", "undoable again");
  Write(kA, "other", testing::PutText("final"), /*is_undoable=*/false);

  EXPECT_EQ(UndoAndRejoin(), 1);
  for (const auto node : {kA, kB})
    EXPECT_EQ(ValuesAt(node), (Values{{"other", "final"}, {"shared", "final"}}));
}

// B will not send its write again, because A's version vector covers it.
TEST_F(UndoTest, MergesAgainWhatArrivedAfterTheUndoneWrite) {
  Write(kB, "count", action::Increment{1}, /*is_undoable=*/false);
  const auto to_a = std::exchange(cluster_.wire(), {});
  SetFence(kB, 2);
  Write(kA, "count", action::Increment{10});
  for (const testing::Packet& packet : to_a) cluster_.Receive(packet.to, {packet});
  ASSERT_EQ(ValuesAt(kA)["count"], "11");

  EXPECT_EQ(UndoAndRejoin(), 1);
  for (const auto node : {kA, kB}) EXPECT_EQ(ValuesAt(node), (Values{{"count", "1"}}));
}

TEST_F(UndoTest, DoesNotRemoveAnExpiredValueThatMayBeUndone) {
  Put(kA, "key", "kept");
  Settle();
  SetFence(kB, 2);
  Write(kA, "key", testing::PutText("brief", Expiry::After(1)));
  Settle();

  EXPECT_EQ(UndoAndRejoin(), 1);
  for (const auto node : {kA, kB}) EXPECT_EQ(ValuesAt(node), (Values{{"key", "kept"}}));
}

TEST_F(UndoTest, BoundsTheValuesThatOneWriteReplaces) {
  ReportMemoryOfB(16 << 20);
  cluster_.Crash(kB, testing::Notice::kAtOnce);
  Proposal deletion;
  deletion.is_undoable = true;
  for (size_t i = 0; i < 8; ++i) {
    Write(kA, absl::StrCat(i), testing::PutText(std::string(size_t{1} << 20, 'v')), /*is_undoable=*/false);
    deletion.operations.emplace_back(absl::StrCat(i), action::Delete());
  }
  cluster_.Run(kA, [&](Replicator* replicator) { replicator->Propose(deletion); });
  EXPECT_EQ(ErrorReason(recorder_.last_reply.status()), "BATCH_TOO_LARGE");
  EXPECT_FALSE(cluster_.replicator(kA).data().HasUnconfirmed());
}

TEST_F(UndoTest, ARunOfUndoableWritesIsOneEventUntilAKeyRepeats) {
  Write(kA, "ended", testing::PutText("1", Expiry::After(1)));
  cluster_.Advance(2);
  const std::vector<std::pair<std::string, Action>> writes = {
      {"a", testing::PutText("text")}, {"a", action::Increment{1}},  // Fails.
      {"b", action::Increment{1}},     {"b", action::Increment{2}},     {"c", testing::PutText("3")},
      {"ended", action::Increment{4}}, {"grpc", testing::PutText("5")}, {"d", testing::PutText("6")}};
  cluster_.Run(kA, [&](Replicator* replicator) {
    for (const auto& [key, action] : writes) {
      Proposal proposal;
      proposal.operations.emplace_back(key, action);
      proposal.is_undoable = key != "grpc";
      replicator->Propose(proposal);
    }
  });
  Settle();
  EXPECT_EQ(ValuesAt(kB),
            (Values{{"a", "text"}, {"b", "3"}, {"c", "3"}, {"d", "6"}, {"ended", "4"}, {"grpc", "5"}}));
  std::map<uint64_t, std::string> events;
  for (const auto& [key, version] : testing::Dump(cluster_.disk(kB), testing::Tombstones::kLeftOut))
    events[version.timestamp.counter] += key;
  std::string keys;
  for (const auto& [counter, of_event] : events) absl::StrAppend(&keys, of_event, " ");
  EXPECT_EQ(keys, "a bc ended grpc d ");
}

// Each group rolls back one key. A has deleted five keys and added one, and has begun to roll that back.
class LargeUndoTest : public UndoTest {
 protected:
  LargeUndoTest() : UndoTest({.undo_group_bytes = 1}) {
    for (const auto& [key, text] : kept_) Put(kA, key, text);
    Settle();
    SetFence(kB, 2);
    for (const auto& [key, text] : kept_) Write(kA, key, action::Delete());
    Put(kA, "new", "lost");
    cluster_.Run(kA, [&](Replicator* replicator) {
      EXPECT_EQ(replicator->pair()
                    ->Undo(cluster_.replicator(kB).version_vector().At(replicator->view().me()))
                    .value_or(0),
                6u);
      replicator->pair()->SetFence(2);
      replicator->pair()->Confirm(UINT64_MAX);
    });
  }

  void ExpectWholeUndo() {
    Settle();
    EXPECT_EQ(testing::Audit(cluster_.disk(kA)), "");
    EXPECT_FALSE(cluster_.disk(kA).Scan(Space::kMeta, "undo", "undp")->Valid());
    EXPECT_TRUE(cluster_.replicator(kA).Converged());
    for (const auto node : {kA, kB}) {
      EXPECT_EQ(ValuesAt(node), kept_);
      EXPECT_EQ(UndoneAt(node).size(), 6u);
      EXPECT_EQ(UndoneAt(node)["new"], "lost");
      EXPECT_EQ(cluster_.replicator(node).peers()[0].link().repair().repaired_buckets(), 0);
    }
  }

  const Values kept_ = {{"a", "1"}, {"b", "2"}, {"c", "3"}, {"d", "4"}, {"e", "5"}};
};

TEST_F(LargeUndoTest, TakesSeveralCommitsAndServesNoClientMeanwhile) {
  EXPECT_EQ(ValuesAt(kA), (Values{{"a", "1"}, {"new", "lost"}}));
  EXPECT_EQ(cluster_.replicator(kA).readiness(), Readiness::kFilling);
  Proposal proposal;
  proposal.operations.emplace_back("e", testing::PutText("would be overwritten"));
  cluster_.Run(kA, [&](Replicator* replicator) { replicator->Propose(proposal); });
  EXPECT_EQ(ErrorReason(recorder_.last_reply.status()), "FILLING");
  ExpectWholeUndo();
}

// The node restarts without a fence, so only the rollback keeps these writes from reaching B.
TEST_F(LargeUndoTest, ContinuesAfterEachCrash) {
  int crashes = 0;
  for (; cluster_.replicator(kA).data().IsUndoing(); ++crashes) {
    ASSERT_LT(crashes, 6);
    cluster_.Crash(kA, testing::Notice::kAtOnce);
    ASSERT_TRUE(cluster_.Start(kA).ok());
    ASSERT_TRUE(cluster_.replicator(kA).data().IsUndoing());
    const Values before = ValuesAt(kA);
    for (int group = 0; group < 100 && ValuesAt(kA) == before; ++group) {
      cluster_.Advance(250);
      cluster_.Run(kA, [](Replicator*) {});
    }
  }
  EXPECT_EQ(crashes, 5);
  ExpectWholeUndo();
}

// B no longer receives A's writes, and A's store is then found to be corrupt.
class OwedWritesTest : public UndoTest {
 protected:
  OwedWritesTest() {
    Put(kA, "confirmed", "1");
    Settle();
    cluster_.Run(kA, [](Replicator* replicator) {
      replicator->pair()->Confirm(replicator->view().last_written_counter());
    });
    Settle();
    SetFence(kB, 2);
  }

  State StoredState() const { return ReadState(cluster_.disk(kA)).value(); }
  OwedWrites Owed(bool is_pair = true) const {
    return OwedWrites::Of("A", StoredState(), StoredState(), is_pair);
  }
  bool HasB(const OwedWrites& owed) const {
    return owed.AreHeldBy(cluster_.replicator(kB).me(), cluster_.replicator(kB).version_vector());
  }
  void ServeAlone() {
    cluster_.Run(kA, [](Replicator* replicator) {
      replicator->pair()->LogUndoableWrites(false);
      replicator->pair()->Confirm(UINT64_MAX);
    });
  }
};

TEST_F(OwedWritesTest, AnUndoableWriteOfANodeThatServesAloneIsOwedUntilThePeerHasIt) {
  ServeAlone();
  Write(kA, "grpc", testing::PutText("1"), /*is_undoable=*/false);
  EXPECT_TRUE(HasB(Owed()));
  Put(kA, "alone", "1");
  EXPECT_FALSE(HasB(Owed()));
  SetFence(kA, 2);
  Settle();
  EXPECT_TRUE(HasB(Owed()));
}

TEST_F(OwedWritesTest, AnUnconfirmedWriteIsOwedOnceItsNodeServesAlone) {
  Put(kA, "unconfirmed", "1");
  EXPECT_TRUE(HasB(Owed()));
  ServeAlone();
  EXPECT_FALSE(HasB(Owed()));
}

TEST_F(OwedWritesTest, AWriteInTheUndoLogIsOwedToAPeerThatMayHaveConfirmedAndLostIt) {
  Put(kA, "unconfirmed", "1");
  const ReplicatorView& b = cluster_.replicator(kB);
  EXPECT_FALSE(Owed().AreHeldBy({"B", b.me().incarnation + 1}, b.version_vector()));
}

TEST_F(OwedWritesTest, AReplicaOwesThePrimaryTheWritesThatItsBackupLacks) {
  SetFence(kA, 2);
  Settle();
  const VersionVector backup = cluster_.replicator(kB).version_vector();
  Put(kB, "later", "1");
  Settle();
  EXPECT_FALSE(Owed().AreHeldBy(cluster_.replicator(kB).me(), backup));
  EXPECT_TRUE(Owed(/*is_pair=*/false).AreHeldBy(cluster_.replicator(kB).me(), backup));
}

TEST_F(OwedWritesTest, RecordsRevealTheWritesThatAnOutdatedStateLacks) {
  const State outdated = StoredState();
  OwedWrites owed = Owed();
  ServeAlone();
  Put(kA, "alone", "1");
  const auto record = [this](const char* key) { return cluster_.disk(kA).Get(Space::kData, key)->value(); };
  owed.AddLaterRecord(outdated, "confirmed", record("confirmed"));
  EXPECT_TRUE(HasB(owed));
  owed.AddLaterRecord(outdated, "alone", record("alone"));
  EXPECT_FALSE(HasB(owed));

  OwedWrites without_state;
  without_state.AddLaterRecord(State(), "confirmed", record("confirmed"));
  EXPECT_FALSE(HasB(without_state)) << "nothing tells the origin of the record";
}

TEST_F(UndoTest, EachUndoLeavesOnlyItsFirstValuesInTheLedger) {
  const size_t entries_max = LedgerLimits().undo_entries_max;
  const auto undo_puts = [this](absl::string_view prefix, size_t keys, uint64_t fence) {
    SetFence(kB, fence);
    Proposal proposal;
    for (size_t i = 0; i < keys; ++i)
      proposal.operations.emplace_back(absl::StrCat(prefix, i), testing::PutText("v"));
    proposal.is_undoable = true;
    cluster_.Run(kA, [&](Replicator* replicator) { replicator->Propose(proposal); });
    cluster_.Run(kA, [&](Replicator* replicator) { EXPECT_EQ(replicator->pair()->Undo(0).value(), keys); });
  };
  undo_puts("many", entries_max + 500, 2);
  EXPECT_EQ(ValuesAt(kA), Values());
  EXPECT_EQ(UndoneAt(kA).size(), entries_max);
  undo_puts("few", 3, 3);
  EXPECT_EQ(UndoneAt(kA).size(), entries_max + 3);
}

}  // namespace
}  // namespace lamppost::kv
