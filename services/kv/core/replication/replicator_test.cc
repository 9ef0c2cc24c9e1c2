// Tests of writes that wait for other members, and of writes with a session.
#include "services/kv/core/replication/replicator.h"
#include "services/kv/core/store/record_codec.h"

#include <algorithm>
#include <map>
#include <memory>
#include <optional>
#include <string>

#include "gtest/gtest.h"
#include "services/common/error.h"
#include "services/kv/core/testing/cluster.h"
#include "services/kv/core/testing/operations.h"
#include "services/kv/core/testing/replicator_fixture.h"
#include "services/kv/core/testing/store_audit.h"

namespace lamppost::kv {
namespace {

using testing::Cluster;
using testing::CrashPoint;
using testing::FullMesh;
using testing::Packet;

class Replies : public testing::Observer {
 public:
  void OnCommitted(testing::NodeIndex, const Output& output, CrashPoint) override {
    for (const Reply& reply : output.replies) by_id.insert_or_assign(reply.id, reply.result);
  }
  void OnReceived(testing::NodeIndex, const Packet&) override {}

  bool Has(ProposalId id) const { return by_id.count(id) > 0; }

  std::map<ProposalId, absl::StatusOr<WriteResult>> by_id;
};

testing::Tuning Synchronous(size_t held_replies_max) {
  testing::Tuning tuning;
  tuning.durability = Durability::kSync;
  tuning.held_replies_max = held_replies_max;
  return tuning;
}

class ReplicatorAcksTest : public ::testing::Test {
 protected:
  explicit ReplicatorAcksTest(const testing::Tuning& tuning = Synchronous(100))
      : cluster_(FullMesh({"A", "B", "C"}), tuning, &replies_) {
    for (testing::NodeIndex node = 0; node < 3; ++node) EXPECT_TRUE(cluster_.Start(node).ok());
    Settle();
  }

  // Delivers all messages in flight. The time stands still, so there are no heartbeats.
  void Deliver() {
    while (!cluster_.wire().empty()) {
      const Packet packet = cluster_.wire().front();
      cluster_.wire().pop_front();
      cluster_.Receive(packet.to, {packet});
    }
  }
  void Settle() {
    for (int round = 0; round < 20; ++round) {
      Deliver();
      cluster_.Advance(250);
      for (testing::NodeIndex node = 0; node < 3; ++node) cluster_.RunUntilIdle(node);
    }
    Deliver();
  }
  void Isolate(testing::NodeIndex node) {
    for (testing::NodeIndex other = 0; other < 3; ++other) {
      if (other == node) continue;
      cluster_.Cut(node, other);
      cluster_.Cut(other, node);
    }
  }

  static Proposal Put(ProposalId id, const std::string& key, size_t replicas) {
    Proposal proposal;
    proposal.id = id;
    proposal.operations.push_back({key, action::Put{{Value::Kind::kText, "v"}}});
    proposal.replicas = replicas;
    return proposal;
  }
  void Propose(testing::NodeIndex node, const Proposal& proposal) {
    cluster_.Run(node, [&](Replicator* replicator) { replicator->Propose(proposal); });
  }

  Replies replies_;
  Cluster cluster_;
};

class ReplicatorAcksLimitTest : public ReplicatorAcksTest {
 protected:
  ReplicatorAcksLimitTest() : ReplicatorAcksTest(Synchronous(1)) {}
};

class ReplicatorAcksFsyncTest : public ReplicatorAcksTest {
 protected:
  ReplicatorAcksFsyncTest() : ReplicatorAcksTest(testing::Tuning()) {}
};

TEST_F(ReplicatorAcksTest, RepliesOnceEnoughMembersHaveTheWrite) {
  Isolate(2);
  Propose(0, Put(1, "x", 2));
  EXPECT_FALSE(replies_.Has(1));
  Propose(0, Put(2, "y", 3));
  Deliver();  // To B and back. No heartbeat is needed.
  ASSERT_TRUE(replies_.Has(1));
  EXPECT_EQ(replies_.by_id.at(1)->replicas, 2u);
  EXPECT_FALSE(replies_.Has(2));
  cluster_.MendAll();
  cluster_.Disconnect(0, 2);
  cluster_.Disconnect(1, 2);
  cluster_.Connect();
  Settle();
  ASSERT_TRUE(replies_.Has(2));
  EXPECT_EQ(replies_.by_id.at(2)->replicas, 3u);
}

TEST_F(ReplicatorAcksTest, RepliesImmediatelyIfASingleReplicaIsEnough) {
  Isolate(0);
  Propose(0, Put(1, "x", 1));
  ASSERT_TRUE(replies_.Has(1));
  EXPECT_EQ(replies_.by_id.at(1)->replicas, 1u);
}

TEST_F(ReplicatorAcksTest, RejectsAWriteThatNeedsMoreReplicasThanMembers) {
  const uint64_t before = cluster_.replicator(0).state().max_write;
  Propose(0, Put(1, "x", 4));
  ASSERT_TRUE(replies_.Has(1));
  EXPECT_EQ(replies_.by_id.at(1).status().code(), absl::StatusCode::kInvalidArgument);
  EXPECT_EQ(ErrorReason(replies_.by_id.at(1).status()), "REPLICAS_TOO_MANY");
  EXPECT_EQ(cluster_.replicator(0).state().max_write, before);
}

TEST_F(ReplicatorAcksTest, KeepsTheWriteAndReportsItsReplicasAtTheDeadline) {
  Isolate(2);
  Proposal proposal = Put(1, "x", 3);
  proposal.replicas_until_ms = cluster_.now_ms() + 100;
  Propose(0, proposal);
  Deliver();
  EXPECT_FALSE(replies_.Has(1));
  cluster_.Advance(100);
  cluster_.RunUntilIdle(0);
  ASSERT_TRUE(replies_.Has(1));
  const absl::Status& status = replies_.by_id.at(1).status();
  EXPECT_EQ(status.code(), absl::StatusCode::kDeadlineExceeded);
  EXPECT_EQ(ErrorReason(status), "REPLICAS_PENDING");
  EXPECT_EQ(ErrorMetadata(status)["have"], "2");
  EXPECT_EQ(ErrorMetadata(status)["wanted"], "3");
  const Origin me = cluster_.replicator(0).me();
  EXPECT_EQ(ErrorMetadata(status)["version"], std::to_string(cluster_.replicator(0).state().max_write) +
                                                  "/A/" + std::to_string(me.incarnation));
  EXPECT_EQ(cluster_.replicator(0).state().keys, 1u);
}

TEST_F(ReplicatorAcksTest, EndReplicaWaitsAnswersAllWaitingWrites) {
  Isolate(0);
  Propose(0, Put(1, "x", 2));
  EXPECT_FALSE(replies_.Has(1));
  cluster_.Run(0, [](Replicator* replicator) { replicator->control()->EndReplicaWaits(); });
  ASSERT_TRUE(replies_.Has(1));
  EXPECT_EQ(ErrorReason(replies_.by_id.at(1).status()), "REPLICAS_PENDING");
}

TEST_F(ReplicatorAcksTest, ReplayedWriteWaitsForReplicasOfTheFirstAttempt) {
  Isolate(0);
  Proposal proposal = Put(1, "x", 1);
  proposal.request_id = "once";
  Propose(0, proposal);
  ASSERT_TRUE(replies_.Has(1));
  proposal.id = 2;
  proposal.replicas = 3;
  Propose(0, proposal);
  EXPECT_FALSE(replies_.Has(2));
  cluster_.MendAll();
  for (testing::NodeIndex other = 1; other < 3; ++other) cluster_.Disconnect(0, other);
  cluster_.Connect();
  Settle();
  ASSERT_TRUE(replies_.Has(2));
  EXPECT_TRUE(replies_.by_id.at(2)->replayed);
  EXPECT_EQ(replies_.by_id.at(2)->version, replies_.by_id.at(1)->version);
}

TEST_F(ReplicatorAcksLimitTest, RejectsWritesOverTheLimitOfWaitingReplies) {
  Isolate(0);
  Propose(0, Put(1, "x", 2));
  const uint64_t before = cluster_.replicator(0).state().max_write;
  Propose(0, Put(2, "y", 2));
  ASSERT_TRUE(replies_.Has(2));
  EXPECT_EQ(replies_.by_id.at(2).status().code(), absl::StatusCode::kResourceExhausted);
  EXPECT_EQ(cluster_.replicator(0).state().max_write, before);
  Propose(0, Put(3, "z", 1));
  EXPECT_TRUE(replies_.by_id.at(3).ok());
}

TEST_F(ReplicatorAcksTest, LimitsTheWritesThatWaitWhileTheNodeStarts) {
  Isolate(0);
  cluster_.Crash(0, testing::Notice::kAtOnce);
  ASSERT_TRUE(cluster_.Start(0).ok());  // Waits for its peers before it decides on its incarnation.
  const size_t limit = cluster_.replicator(0).options().waiting_proposals_max;
  cluster_.Run(0, [&](Replicator* replicator) {
    for (ProposalId id = 1; id <= limit + 1; ++id) replicator->Propose(Put(id, "x", 1));
  });
  ASSERT_EQ(replies_.by_id.size(), 1u);
  ASSERT_TRUE(replies_.Has(limit + 1));
  EXPECT_EQ(ErrorReason(replies_.by_id.at(limit + 1).status()), "STARTING");
  cluster_.Advance(cluster_.replicator(0).options().incarnation_wait_ms);
  cluster_.RunUntilIdle(0);
  ASSERT_EQ(replies_.by_id.size(), limit + 1);
  EXPECT_TRUE(replies_.by_id.at(limit).ok());
}

// These replicators fsync after each group, but they build the answer to a message before that fsync, so the
// answer does not report the write as durable yet.
TEST_F(ReplicatorAcksFsyncTest, CountsOnlyReplicasThatHaveFsyncedTheWrite) {
  Propose(0, Put(1, "x", 2));
  Deliver();
  EXPECT_FALSE(replies_.Has(1));
  Settle();
  ASSERT_TRUE(replies_.Has(1));
  EXPECT_GE(replies_.by_id.at(1)->replicas, 2u);
}

// A client writes at B, which is isolated, and continues at A with its session. Its second write must not
// conflict with the first.
TEST_F(ReplicatorAcksTest, WriteDoesNotConflictWithWritesOfItsSession) {
  Isolate(1);
  Propose(1, Put(1, "x", 1));
  const Timestamp first = replies_.by_id.at(1)->version;
  Proposal second = Put(2, "x", 1);
  second.session = {{first.origin, first.counter}};
  Propose(0, Put(3, "warm", 1));  // Raises A's clock above B's, as the server would for this session.
  while (cluster_.replicator(0).state().max_write <= first.counter) Propose(0, Put(3, "warm", 1));
  Propose(0, second);
  cluster_.MendAll();
  for (testing::NodeIndex other : {0, 2}) cluster_.Disconnect(1, other);
  cluster_.Connect();
  Settle();
  for (testing::NodeIndex node = 0; node < 3; ++node)
    EXPECT_EQ(cluster_.replicator(node).ledger().conflicts(), 0u) << node;
}

TEST_F(ReplicatorAcksTest, ObtainableIsUnlimitedOnlyForCurrentIncarnations) {
  Propose(1, Put(1, "x", 1));
  Settle();
  const Origin first_incarnation = cluster_.replicator(1).me();
  const uint64_t written = cluster_.replicator(0).version_vector().At(first_incarnation);
  ASSERT_TRUE(cluster_.replicator(0).ClusterWriteBound().has_value());
  EXPECT_EQ(cluster_.replicator(0).ClusterWriteBound()->At(first_incarnation), UINT64_MAX);
  cluster_.Crash(1, testing::Notice::kAtOnce);
  EXPECT_FALSE(cluster_.replicator(0).ClusterWriteBound().has_value())
      << "B may have more writes of this incarnation";
  cluster_.ExchangeDisk(1, std::make_unique<MemoryStorage>());
  ASSERT_TRUE(cluster_.Start(1).ok());
  Settle();
  ASSERT_TRUE(cluster_.replicator(0).ClusterWriteBound().has_value());
  EXPECT_EQ(cluster_.replicator(0).ClusterWriteBound()->At(first_incarnation), written);
  EXPECT_EQ(cluster_.replicator(0).ClusterWriteBound()->At(cluster_.replicator(1).me()), UINT64_MAX);
}

// Each write inherits the causal context of the version that it replaces, including the origins that earlier
// sessions have invented.
TEST_F(ReplicatorAcksTest, LimitsTheCausalContextAcrossManySessions) {
  for (uint64_t i = 0; i < 200; ++i) {
    Proposal proposal = Put(i + 1, "x", 1);
    for (uint64_t incarnation = 1; incarnation <= 50; ++incarnation)
      proposal.session.Raise({"B", (50 * i + incarnation + 7) << 32}, 1);
    Propose(0, proposal);
  }
  const auto contents = testing::Dump(cluster_.disk(0), testing::Tombstones::kIncluded);
  EXPECT_LE(contents.at("x").causal_context.lags().size(), 64u + 3u);
}

TEST_F(ReplicatorAcksTest, LimitsTheCausalContextFromALargeSession) {
  Proposal proposal = Put(1, "x", 1);
  for (uint64_t incarnation = 1; incarnation <= 500; ++incarnation) {
    proposal.session.Raise({"outsider", incarnation << 32}, 1);
    proposal.session.Raise({"B", (incarnation + 7) << 32}, 1);
  }
  Propose(0, proposal);
  const std::optional<Version> version = VersionReader(&cluster_.disk(0)).Get("x").value();
  ASSERT_TRUE(version.has_value());
  EXPECT_LE(version->causal_context.lags().size(), 64u + 3u);
  for (const auto& [origin, lag] : version->causal_context.lags()) EXPECT_NE(origin.node_id, "outsider");
}

}  // namespace

// Tests of a replicator with messages that no correct peer sends, and with stores that it cannot use. The
// scripts in testdata/ and the simulator in tests/sim test several replicators together.
namespace {

using testing::Dump;
using testing::Recorder;
using testing::ReplicatorTest;
using testing::Tombstones;

TEST_F(ReplicatorTest, AcceptsAValidMessage) {
  EXPECT_EQ(SendToA(ValidMessage()), Refusal::kNone);
  EXPECT_EQ(Dump(cluster_.disk(0), Tombstones::kIncluded).size(), 1u);
}

// The entry's key may have been deleted since, and the tombstone collected.
TEST_F(ReplicatorTest, SkipsAnEntryCoveredByTheVersionVector) {
  SyncMessage heartbeat = ValidMessage();
  const SyncMessage late = ValidMessage();
  heartbeat.entries = nullptr;
  EXPECT_EQ(SendToA(heartbeat), Refusal::kNone);
  EXPECT_EQ(SendToA(late), Refusal::kNone);
  EXPECT_TRUE(Dump(cluster_.disk(0), Tombstones::kIncluded).empty());
  EXPECT_EQ(cluster_.replicator(0).state().keys, 0u);
}

TEST_F(ReplicatorTest, RejectsInvalidEntries) {
  SyncMessage message = ValidMessage();
  Change(&message, [](KeyedVersion* entry) { entry->key = ""; });
  EXPECT_EQ(SendToA(message), Refusal::kInvalid);
  message = ValidMessage();
  Change(&message, [](KeyedVersion* entry) { entry->key = std::string("a\0b", 3); });
  EXPECT_EQ(SendToA(message), Refusal::kInvalid);
  message = ValidMessage();
  Change(&message, [](KeyedVersion* entry) { entry->version.timestamp.counter = 0; });
  EXPECT_EQ(SendToA(message), Refusal::kInvalid);
  message = ValidMessage();
  Change(&message, [](KeyedVersion* entry) { entry->version.timestamp.counter += 2; });
  EXPECT_EQ(SendToA(message), Refusal::kInvalid) << "its counter is higher than that of the message";
  message = ValidMessage();
  Change(&message, [](KeyedVersion* entry) { entry->version.timestamp.origin.node_id = "no good"; });
  EXPECT_EQ(SendToA(message), Refusal::kInvalid);
  message = ValidMessage();
  Change(&message, [](KeyedVersion* entry) { entry->version.timestamp.origin.incarnation = 0; });
  EXPECT_EQ(SendToA(message), Refusal::kInvalid);
}

TEST_F(ReplicatorTest, RejectsImpossibleVersionVectors) {
  SyncMessage message = ValidMessage();
  message.to.Raise(message.clock.origin, message.clock.counter + 1);
  EXPECT_EQ(SendToA(message), Refusal::kInvalid);
  message = ValidMessage();
  message.to.Raise({"no good", 1}, 1);
  EXPECT_EQ(SendToA(message), Refusal::kInvalid);
  message = ValidMessage();
  message.to.Raise({"B", 0}, 1);
  EXPECT_EQ(SendToA(message), Refusal::kInvalid);
}

// After an incarnation so close to the maximum, the number of the next one would overflow.
TEST_F(ReplicatorTest, RejectsIncarnationsCloseToTheMaximum) {
  const uint64_t last = uint64_t{UINT32_MAX} << 32 | 1;
  SyncMessage message = ValidMessage();
  message.to.Raise({"A", last}, 1);
  EXPECT_EQ(SendToA(message), Refusal::kInvalid);
  message = ValidMessage();
  message.clock.origin.incarnation = last;
  EXPECT_EQ(SendToA(message), Refusal::kInvalid);
  message = ValidMessage();
  Change(&message, [=](KeyedVersion* entry) { entry->version.timestamp.origin.incarnation = last; });
  EXPECT_EQ(SendToA(message), Refusal::kInvalid);
  message = ValidMessage();
  message.to.Raise({"C", uint64_t{1} << 52}, 1);
  EXPECT_EQ(SendToA(message), Refusal::kNone) << "a jump of a million incarnations is allowed";
}

// Answers also contain node ids, which end up in the list of members.
TEST_F(ReplicatorTest, RejectsAnswersWithInvalidOrigins) {
  const uint64_t incarnation = cluster_.replicator(0).me().incarnation;
  SyncAnswer valid = recorder_.last_answer;
  valid.clock.origin = cluster_.replicator(1).me();
  const auto state_after = [&](const SyncAnswer& answer) {
    cluster_.Run(0, [&](Replicator* replicator) {
      replicator->exchange()->LinkDown(0, "");
      replicator->exchange()->LinkUp(0);
      replicator->exchange()->ReceiveAnswer(0, answer);
    });
    return cluster_.replicator(0).peers()[0].link().state();
  };
  EXPECT_EQ(state_after(valid), LinkState::kCatchingUp);
  for (const Origin& origin : {Origin{"A", uint64_t{UINT32_MAX} << 32}, Origin{"", 1}, Origin{"no good", 1},
                               Origin{std::string(33, 'x'), 1}}) {
    SyncAnswer forged = valid;
    forged.version_vector.Raise(origin, 1);
    EXPECT_EQ(state_after(forged), LinkState::kRefused) << origin.node_id;
    forged = valid;
    forged.clock.origin = origin;
    EXPECT_EQ(state_after(forged), LinkState::kRefused) << origin.node_id;
  }
  EXPECT_EQ(cluster_.replicator(0).me().incarnation, incarnation);
  EXPECT_EQ(cluster_.replicator(0).peers()[0].node_id(), "B");
}

// A group may contain a record that needs a correction, followed by a more complete record. The correction
// must not undo the later one.
TEST_F(ReplicatorTest, CorrectionOfAMemberRecordKeepsLaterRecords) {
  const auto message_with = [&](const std::vector<MemberRecord>& records) {
    SyncMessage message = ValidMessage();
    std::vector<KeyedVersion> entries;
    for (const MemberRecord& record : records) {
      KeyedVersion entry = message.entries->front();
      entry.key = MemberKey("C");
      entry.version.timestamp.counter -= records.size() - 1 - entries.size();
      entry.version.value = Value{Value::Kind::kData, EncodeMemberRecord(record)};
      entries.push_back(std::move(entry));
    }
    message.entries = std::make_shared<std::vector<KeyedVersion>>(std::move(entries));
    return message;
  };
  const MemberRecord removed{MemberState::kRemoved, "C", uint64_t{1} << 32 | 5};
  const MemberRecord added{MemberState::kMember, "C", 0};
  const MemberRecord removed_later{MemberState::kRemoved, "C", uint64_t{3} << 32 | 5};
  EXPECT_EQ(SendToA(message_with({removed})), Refusal::kNone);
  EXPECT_EQ(SendToA(message_with({added, removed_later})), Refusal::kNone);
  ASSERT_NE(cluster_.replicator(0).members().RecordOf("C"), nullptr);
  EXPECT_EQ(*cluster_.replicator(0).members().RecordOf("C"), removed_later);
  // The correction of two outdated records must not undo it either.
  const MemberRecord added_before{MemberState::kMember, "C", uint64_t{2} << 32 | 5};
  EXPECT_EQ(SendToA(message_with({added_before, added})), Refusal::kNone);
  EXPECT_EQ(cluster_.replicator(0).members().RecordOf("C")->barred_birth, removed_later.barred_birth);
  EXPECT_EQ(cluster_.replicator(0).members().RecordOf("C")->state, MemberState::kRemoved);
}

TEST_F(ReplicatorTest, RejectsMessagesFromUnknownOrDuplicateNodes) {
  SyncMessage message = ValidMessage();
  message.cluster = "other";
  EXPECT_EQ(SendToA(message), Refusal::kClusterMismatch);
  message = ValidMessage();
  message.clock.origin.node_id = "C";
  EXPECT_EQ(SendToA(message), Refusal::kNotAMember);
  message = ValidMessage();
  message.clock.origin.node_id = "A";
  EXPECT_EQ(SendToA(message), Refusal::kDuplicateNodeId);
  message = ValidMessage();
  message.boot_id += 1;
  EXPECT_EQ(SendToA(message), Refusal::kDuplicateNodeId) << "B is alive and is another process";
  message = ValidMessage();
  message.clock.origin.node_id = "";
  EXPECT_EQ(SendToA(message), Refusal::kInvalid);
}

TEST_F(ReplicatorTest, RejectsMessagesWithAWrongIncarnationOrAGap) {
  SyncMessage message = ValidMessage();
  message.receiver_incarnation += 1;
  EXPECT_EQ(SendToA(message), Refusal::kOtherIncarnation);
  message = ValidMessage();
  message.clock.origin.incarnation -= 1;
  EXPECT_EQ(SendToA(message), Refusal::kFenced);
  message = ValidMessage();
  message.from.Raise(message.clock.origin, message.clock.counter - 2);
  EXPECT_EQ(SendToA(message), Refusal::kGap);
}

TEST_F(ReplicatorTest, ReplaysRequestsButWritesNothingWhileWritesAreRefused) {
  const absl::Status full = MakeError(absl::StatusCode::kResourceExhausted, "DISK_FULL", "the disk is full");
  cluster_.Run(0, [&](Replicator* replicator) {
    replicator->Propose({1, {{"y", action::Put{{Value::Kind::kText, "1"}}}}, "r1"});
    replicator->RefuseWrites(full);
  });
  EXPECT_TRUE(recorder_.last_reply.ok());
  cluster_.Run(0, [&](Replicator* replicator) { replicator->Propose({2, {{"y", action::Delete()}}, ""}); });
  EXPECT_EQ(recorder_.last_reply.status(), full);
  cluster_.Run(0, [&](Replicator* replicator) {
    replicator->Propose({3, {{"y", action::Put{{Value::Kind::kText, "1"}}}}, "r1"});
  });
  ASSERT_TRUE(recorder_.last_reply.ok());
  EXPECT_TRUE(recorder_.last_reply->replayed);
  cluster_.Receive(0, {Packet{1, 0, cluster_.LinkOf(1, 0), ValidMessage()}});
  EXPECT_EQ(recorder_.last_answer.refusal, Refusal::kStorage);
  EXPECT_EQ(Dump(cluster_.disk(0), Tombstones::kIncluded).count("x"), 0u);
  cluster_.Run(0, [](Replicator* replicator) {
    replicator->RefuseWrites(std::nullopt);
    replicator->Propose({4, {{"y", action::Delete()}}, ""});
  });
  EXPECT_TRUE(recorder_.last_reply.ok());
}

// A peer's clock may be just below this node's limit. Following it must leave counters for the current group.
TEST_F(ReplicatorTest, FollowsAPeersClockJustBelowItsOwnLimit) {
  for (uint64_t below = 0; below < 10; ++below) {
    SyncMessage greeting;
    greeting.clock = {cluster_.replicator(0).state().clock_limit - below, cluster_.replicator(1).me()};
    greeting.cluster = "test";
    greeting.boot_id = cluster_.replicator(0).peers()[0].report().boot_id;
    cluster_.Receive(0, {Packet{1, 0, cluster_.LinkOf(1, 0), greeting}});
    EXPECT_GE(recorder_.last_answer.clock.counter, greeting.clock.counter);
  }
}

// If a power failure could undo a reservation or an incarnation, the same timestamps would be issued twice.
TEST(ReplicatorUrgencyTest, IsUrgentOnlyAtTheStartAndEndAndForIncarnationsAndRequestedCounters) {
  Recorder recorder;
  Cluster cluster(FullMesh({"A"}), testing::Tuning(), &recorder);
  ASSERT_TRUE(cluster.Start(0).ok());
  const auto write = [&] {
    cluster.Run(0, [](Replicator* replicator) {
      replicator->Propose({1, {{"x", action::Put{{Value::Kind::kText, "1"}}}}, ""});
    });
  };
  for (int i = 0; i < 10; ++i) write();
  cluster.Run(0, [](Replicator* replicator) { replicator->control()->ReserveClock(uint64_t{1} << 30); });
  for (int i = 0; i < 10; ++i) write();
  cluster.Crash(0, testing::Notice::kAtOnce);
  ASSERT_TRUE(cluster.Start(0).ok());
  for (int i = 0; i < 10; ++i) write();
  cluster.Stop(0);

  State stable;
  int urgent = 0;
  for (const Recorder::Commit& output : recorder.outputs) {
    const State state = output.state.value_or(stable);
    const bool must_be_stable =
        state.clock_limit != stable.clock_limit || state.incarnation != stable.incarnation;
    EXPECT_EQ(output.urgency == Urgency::kMustBeStable, must_be_stable);
    urgent += must_be_stable ? 1 : 0;
    stable = state;
  }
  EXPECT_EQ(urgent, 5)
      << "first group, first incarnation, explicit reservation, reservation after the restart, shutdown";
  EXPECT_GT(recorder.outputs.size(), 30u);
}

TEST_F(ReplicatorTest, RequiresDurabilityForANewIncarnation) {
  recorder_.outputs.clear();
  const uint64_t before = cluster_.replicator(0).me().incarnation;
  SyncMessage message = ValidMessage();
  message.to.Raise(cluster_.replicator(0).me(),
                   cluster_.replicator(0).version_vector().At(cluster_.replicator(0).me()) + 1);
  cluster_.Receive(0, {Packet{1, 0, cluster_.LinkOf(1, 0), message}});
  ASSERT_GT(cluster_.replicator(0).me().incarnation, before);
  EXPECT_EQ(recorder_.outputs.front().urgency, Urgency::kMustBeStable);
}

// After a crash, a node asks the members what they know of its incarnation. So a new member must be durable
// before it receives writes, even in interval mode.
TEST_F(ReplicatorTest, RequiresDurabilityForANewMember) {
  SyncMessage message = ValidMessage();
  Change(&message, [](KeyedVersion* entry) {
    entry->key = MemberKey("C");
    entry->version.value = Value{Value::Kind::kData, EncodeMemberRecord({MemberState::kMember, "C", 0})};
  });
  recorder_.outputs.clear();
  EXPECT_EQ(SendToA(message), Refusal::kNone);
  ASSERT_EQ(cluster_.replicator(0).peers().size(), 2u);
  EXPECT_EQ(recorder_.outputs.front().urgency, Urgency::kMustBeStable);
}

// After a crash, the node has decided to keep its incarnation. Then a peer reports later writes of this
// incarnation, which the crash has destroyed.
TEST_F(ReplicatorTest, StartsANewIncarnationIfAPeerHasItsLostWrites) {
  const Origin before = cluster_.replicator(0).me();
  const auto& wire = cluster_.wire();
  const auto next_answer = [&] {
    return std::find_if(wire.begin(), wire.end(),
                        [](const Packet& packet) { return packet.to == 0 && packet.IsAnswer(); });
  };
  for (int round = 0; round < 20 && next_answer() == wire.end(); ++round) {
    cluster_.Advance(250);
    cluster_.RunUntilIdle(0);
    while (!wire.empty() && next_answer() != wire.begin()) {
      const Packet packet = wire.front();
      cluster_.wire().pop_front();
      cluster_.Receive(packet.to, {packet});
    }
  }
  ASSERT_NE(next_answer(), wire.end());
  Packet packet = *next_answer();
  SyncAnswer& answer = std::get<SyncAnswer>(packet.body);
  answer.incoming.Raise(before, cluster_.replicator(0).version_vector().At(before));
  cluster_.Receive(0, {packet});
  EXPECT_EQ(cluster_.replicator(0).me(), before) << "the peer knows no more writes than the node itself";
  answer.incoming.Raise(before, cluster_.replicator(0).version_vector().At(before) + 1);
  cluster_.Receive(0, {packet});
  EXPECT_GT(cluster_.replicator(0).me().incarnation, before.incarnation);
}

TEST_F(ReplicatorTest, DamagedExpiredValuesDoNotDelayOtherExpiries) {
  constexpr int kDamaged = 450;  // More than the expirer handles in two groups.
  const auto put = [&](const std::string& key) {
    Proposal proposal;
    proposal.operations.push_back({key, testing::PutText("v", Expiry::After(100))});
    cluster_.Run(0, [&](Replicator* replicator) { replicator->Propose(proposal); });
  };
  for (int i = 0; i < kDamaged; ++i) put("damaged" + std::to_string(i));
  put("sound");
  cluster_.Crash(0, testing::Notice::kAtOnce);
  WriteBatch damage;
  for (int i = 0; i < kDamaged; ++i) damage.Put(Space::kData, "damaged" + std::to_string(i), "?");
  ASSERT_TRUE(cluster_.mutable_disk(0)->Commit(damage, Durability::kSync).ok());
  ASSERT_TRUE(cluster_.Start(0).ok());
  Settle();
  const auto sound = VersionReader(&cluster_.disk(0)).Get("sound").value();
  EXPECT_FALSE(sound && sound->value) << "the expired value must be a tombstone or gone";
  EXPECT_GT(cluster_.NextTimeoutMs(0), 0u) << "no work must be left";
}

// Otherwise the driver would run groups in a busy loop until there is disk space again.
TEST_F(ReplicatorTest, UnfinishedExpiryWaitsWhileWritesAreRejected) {
  Proposal proposal;
  for (int i = 0; i < 300; ++i)  // More than the expirer handles in one group.
    proposal.operations.push_back({"x" + std::to_string(i), testing::PutText("v", Expiry::After(60000))});
  cluster_.Run(0, [&](Replicator* replicator) { replicator->Propose(proposal); });
  Settle();
  cluster_.Advance(60000);
  cluster_.RunUntilIdle(0);
  for (; !cluster_.wire().empty(); cluster_.wire().pop_front()) {  // B reports that the expiry has passed.
    const testing::Packet packet = cluster_.wire().front();
    cluster_.Receive(packet.to, {packet});
  }
  cluster_.Advance(250);
  cluster_.Run(
      0, [](Replicator* replicator) { replicator->RefuseWrites(absl::ResourceExhaustedError("disk full")); });
  EXPECT_GT(cluster_.NextTimeoutMs(0), 0u);
  cluster_.Run(0, [](Replicator* replicator) { replicator->RefuseWrites(std::nullopt); });
  EXPECT_EQ(cluster_.NextTimeoutMs(0), 0u) << "the next group continues";
}

// A peer must get the same version in a live push as later from the store.
TEST_F(ReplicatorTest, SendsNoRequestTagWithoutARequestId) {
  for (int i = 0; i < 2; ++i) {
    cluster_.wire().clear();
    cluster_.Run(0, [](Replicator* replicator) {
      replicator->Propose({1, {{"x", action::Put{{Value::Kind::kText, "v"}}}}, ""});
    });
    ASSERT_FALSE(cluster_.wire().empty());
    const SyncMessage message = std::get<SyncMessage>(cluster_.wire().back().body);
    ASSERT_TRUE(message.entries);
    const Version& sent = message.entries->front().version;
    EXPECT_EQ(sent.request, RequestTag()) << "write " << i;
    EXPECT_EQ(sent, Dump(cluster_.disk(0), Tombstones::kIncluded).at("x"));
  }
}

// B has written nothing, but raises its own counter so that it does not hold back the stable counter.
// Possibly only B knows that counter, so a session must not contain it.
TEST_F(ReplicatorTest, LastWritesContainsOnlyCountersOfWrites) {
  cluster_.Run(0, [](Replicator* replicator) {
    replicator->Propose({1, {{"x", action::Put{{Value::Kind::kText, "v"}}}}, ""});
  });
  Settle();
  const Origin a = cluster_.replicator(0).me();
  const Origin b = cluster_.replicator(1).me();
  const uint64_t write = recorder_.last_reply->version.counter;
  for (testing::NodeIndex node = 0; node < 2; ++node) {
    ASSERT_GT(cluster_.replicator(node).version_vector().At(b), write);
    EXPECT_EQ(cluster_.replicator(node).data().LastWrites(), (VersionVector{{a, write}}));
  }
  // After a restart, the stored version vector is used for earlier writes.
  cluster_.Stop(0);
  ASSERT_TRUE(cluster_.Start(0).ok());
  EXPECT_TRUE((VersionVector{{a, write}}).IsCoveredBy(cluster_.replicator(0).data().LastWrites()));
}

class TombstoneRetentionTest : public ReplicatorTest {
 protected:
  TombstoneRetentionTest() : ReplicatorTest(ShortRetention()) {}

  static testing::Tuning ShortRetention() {
    testing::Tuning tuning;
    tuning.tombstone_retention_ms = 60'000;
    tuning.tombstones_max = 3;
    return tuning;
  }
  // Writes and then deletes the key at A.
  void PutAndDelete(const std::string& key) {
    for (const std::optional<Value>& value : {std::optional<Value>(Value{Value::Kind::kText, "1"}), {}}) {
      Proposal proposal;
      proposal.id = ++proposals_;
      proposal.operations.push_back({key, testing::PutOrDelete(value)});
      cluster_.Run(0, [&](Replicator* replicator) { replicator->Propose(proposal); });
    }
  }
  void SettleFor(uint64_t seconds) {
    for (const uint64_t end_ms = cluster_.now_ms() + 1000 * seconds; cluster_.now_ms() < end_ms;) Settle();
  }
  uint64_t TombstonesAt(testing::NodeIndex node) { return cluster_.replicator(node).state().tombstones; }

 private:
  ProposalId proposals_ = 0;
};

TEST_F(TombstoneRetentionTest, RestartDoesNotExtendTheRetentionOfATombstone) {
  PutAndDelete("x");
  SettleFor(40);
  cluster_.Stop(1);
  ASSERT_TRUE(cluster_.Start(1).ok());
  SettleFor(10);
  EXPECT_EQ(TombstonesAt(0), 1u);
  EXPECT_EQ(TombstonesAt(1), 1u);
  SettleFor(25);
  EXPECT_EQ(TombstonesAt(0), 0u);
  EXPECT_EQ(TombstonesAt(1), 0u);
}

TEST_F(TombstoneRetentionTest, StartsWhenTheLastMemberHasTheTombstone) {
  cluster_.Crash(1, testing::Notice::kAtOnce);
  PutAndDelete("x");
  SettleFor(200);
  ASSERT_TRUE(cluster_.Start(1).ok());
  SettleFor(40);
  EXPECT_EQ(TombstonesAt(0), 1u);
  EXPECT_EQ(TombstonesAt(1), 1u);
  SettleFor(35);
  EXPECT_EQ(TombstonesAt(0), 0u);
  EXPECT_EQ(TombstonesAt(1), 0u);
}

TEST_F(TombstoneRetentionTest, CollectsTheOldestTombstonesOverTheLimit) {
  for (const char* key : {"e", "d", "c", "b", "a"}) PutAndDelete(key);
  SettleFor(5);
  for (const testing::NodeIndex node : {0, 1}) {
    const auto contents = Dump(cluster_.disk(node), Tombstones::kIncluded);
    EXPECT_EQ(TombstonesAt(node), 3u);
    for (const char* key : {"a", "b", "c"}) EXPECT_EQ(contents.count(key), 1u) << key;
  }
}

TEST(ReplicatorOpenTest, RejectsAStoreOfAnotherNodeOrCluster) {
  Recorder recorder;
  Cluster cluster(FullMesh({"A"}), testing::Tuning(), &recorder);
  ASSERT_TRUE(cluster.Start(0).ok());
  const auto disk = cluster.CopyDisk(0);
  ReplicatorOptions options;
  options.node_id = "A";
  options.cluster = "test";
  EXPECT_TRUE(Replicator::Open(options, disk.get()).ok());
  options.node_id = "B";
  EXPECT_EQ(ErrorReason(Replicator::Open(options, disk.get()).status()), "NODE_ID_MISMATCH");
  options.node_id = "A";
  options.cluster = "other";
  EXPECT_EQ(ErrorReason(Replicator::Open(options, disk.get()).status()), "CLUSTER_MISMATCH");
}

TEST(ReplicatorOpenTest, RejectsUnknownFormatsAndDamagedRecords) {
  for (const absl::string_view key : {kFormatKey, kIdentityKey, kStateKey}) {
    Recorder recorder;
    Cluster cluster(FullMesh({"A"}), testing::Tuning(), &recorder);
    ASSERT_TRUE(cluster.Start(0).ok());
    const auto disk = cluster.CopyDisk(0);
    WriteBatch batch;
    batch.Put(Space::kMeta, std::string(key), "99");
    ASSERT_TRUE(disk->Commit(batch, Durability::kSync).ok());
    ReplicatorOptions options;
    options.node_id = "A";
    options.cluster = "test";
    const absl::Status status = Replicator::Open(options, disk.get()).status();
    EXPECT_EQ(ErrorReason(status), key == kFormatKey ? "FORMAT_UNKNOWN" : "DATA_CORRUPT") << key;
  }
}

// A node with such a state would overflow its counters or issue them twice.
TEST(ReplicatorOpenTest, RejectsStatesWithImpossibleCountersOrIncarnations) {
  Recorder recorder;
  Cluster cluster(FullMesh({"A"}), testing::Tuning(), &recorder);
  ASSERT_TRUE(cluster.Start(0).ok());
  const auto open_with = [&](const std::function<void(State*)>& change) {
    State state = cluster.replicator(0).state();
    change(&state);
    const auto disk = cluster.CopyDisk(0);
    WriteBatch batch;
    batch.Put(Space::kMeta, std::string(kStateKey), EncodeState(state));
    EXPECT_TRUE(disk->Commit(batch, Durability::kSync).ok());
    ReplicatorOptions options;
    options.node_id = "A";
    options.cluster = "test";
    return ErrorReason(Replicator::Open(options, disk.get()).status());
  };
  EXPECT_EQ(open_with([](State* state) {}), "");
  EXPECT_EQ(open_with([](State* state) { state->clock_limit = UINT64_MAX; }), "DATA_CORRUPT");
  EXPECT_EQ(open_with([](State* state) { state->max_write = state->clock_limit + 1; }), "DATA_CORRUPT");
  EXPECT_EQ(open_with([](State* state) { state->incarnation = UINT64_MAX; }), "DATA_CORRUPT");
  EXPECT_EQ(open_with([](State* state) {
              state->version_vector.Raise({"B", UINT64_MAX}, 1);
            }),
            "DATA_CORRUPT");
  EXPECT_EQ(open_with([](State* state) {
              state->version_vector.Raise({"B", uint64_t{1} << 32}, state->clock_limit + 1);
            }),
            "DATA_CORRUPT");
}

TEST_F(ReplicatorTest, BirthRemainsTheFirstIncarnation) {
  const uint64_t birth = cluster_.replicator(0).state().birth;
  EXPECT_EQ(birth, cluster_.replicator(0).me().incarnation);
  EXPECT_EQ(cluster_.replicator(1).peers()[0].report().birth, birth);
  cluster_.Crash(0, testing::Notice::kAtOnce);
  cluster_.Crash(1, testing::Notice::kAtOnce);
  ASSERT_TRUE(cluster_.Start(0).ok());
  cluster_.Advance(2000);
  cluster_.RunUntilIdle(0);
  EXPECT_NE(cluster_.replicator(0).me().incarnation, birth) << "no peer could confirm the incarnation";
  EXPECT_EQ(cluster_.replicator(0).state().birth, birth);
}

}  // namespace
}  // namespace lamppost::kv
