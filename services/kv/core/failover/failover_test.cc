// Orders of heartbeats that tests/failover_sim reaches too rarely. Node A is real; the test speaks for B and
// C.
#include "services/kv/core/failover/failover.h"

#include <memory>
#include <utility>

#include "gtest/gtest.h"
#include "services/kv/core/testing/cluster.h"
#include "services/kv/core/testing/replica_fixture.h"

namespace lamppost::kv {
namespace {

constexpr testing::NodeIndex kA = 0, kB = 1, kC = 2;

class FailoverTest : public ::testing::Test {
 protected:
  FailoverTest() : cluster_(testing::FullMesh({"A", "B", "C"}), {}, &recorder_) {
    for (const testing::NodeIndex node : {kA, kB, kC}) {
      EXPECT_TRUE(cluster_.Start(node).ok());
      cluster_.Run(node, [](Replica* replica) { replica->SetFence(1); });
    }
    Replicate(5000);
    cluster_.Run(kA,
                 [this](Replica* replica) { a_ = Failover::Open({}, replica, cluster_.disk(kA)).value(); });
  }

  void Replicate(uint64_t duration_ms) {
    for (int round = 0; round < 20; ++round) {
      for (const testing::Packet& packet : std::exchange(cluster_.wire(), {}))
        cluster_.Receive(packet.to, {packet});
      cluster_.Advance(duration_ms / 20);
      for (const testing::NodeIndex node : {kA, kB, kC}) cluster_.RunUntilIdle(node);
    }
  }

  Origin OriginOf(testing::NodeIndex node) const { return cluster_.replica(node).me(); }
  Epoch EpochOf(uint64_t number, testing::NodeIndex primary) const {
    return {number, OriginOf(primary), {OriginOf(kA), OriginOf(kB), OriginOf(kC)}};
  }
  // Returns the state of a node that knows `epoch_`.
  ElectionState StateOf(Role role, Origin leader, uint64_t fence) const {
    ElectionState state;
    state.role = role;
    state.leader = leader;
    state.epoch = epoch_;
    state.fence = fence;
    state.service_level = ServiceLevel::kNormal;
    state.is_in_sync = epoch_.number > 0;
    return state;
  }

  // Gives A three heartbeats of each peer. The peers receive no writes.
  void Hear(const ElectionState& of_b, const ElectionState& of_c) {
    for (int round = 0; round < 3; ++round) {
      cluster_.Advance(FailoverOptions().heartbeat_ms());
      cluster_.Run(kA, [&](Replica*) {
        a_->Receive(HeartbeatOf(kB, of_b));
        a_->Receive(HeartbeatOf(kC, of_c));
        a_->Step(cluster_.now_ms(), ServiceLevel::kNormal);
      });
    }
  }
  void Hear(const ElectionState& of_both) { Hear(of_both, of_both); }

  // Makes A the primary of all three, with a write that stays unconfirmed.
  void WriteAsPrimary() {
    Hear(StateOf(Role::kWaiting, {}, 1));
    Hear(StateOf(Role::kVoter, OriginOf(kA), 2));
    for (const testing::NodeIndex node : {kB, kC})
      cluster_.Run(node, [](Replica* replica) { replica->SetFence(2); });
    Replicate(500);
    epoch_ = EpochOf(2, kA);
    Hear(StateOf(Role::kReplica, OriginOf(kA), 2));
    ASSERT_EQ(a_->status().in_sync.size(), 3u);
    Proposal proposal;
    proposal.operations.push_back({"x", action::Put{{Value::Kind::kText, "unconfirmed"}}});
    proposal.is_undoable = true;
    cluster_.Run(kA, [&](Replica* replica) { replica->Propose(proposal); });
  }

  Heartbeat HeartbeatOf(testing::NodeIndex node, const ElectionState& state) const {
    const uint64_t now_ms = cluster_.now_ms();
    return {.sender = OriginOf(node),
            .cluster = "test",
            .boot_id = cluster_.replica(node).options().boot_id,
            .sequence = now_ms,
            .sent_ms = now_ms,
            .heard = {cluster_.replica(kA).options().boot_id, now_ms},
            .lease_ms = now_ms,
            .timeout_ms = peer_timeout_ms_,
            .state = state,
            .version_vector = cluster_.replica(node).version_vector()};
  }

  testing::Recorder recorder_;
  testing::Cluster cluster_;
  std::unique_ptr<Failover> a_;
  Epoch epoch_;
  uint64_t peer_timeout_ms_ = FailoverOptions().timeout_ms;
};

TEST_F(FailoverTest, CandidateWaitsForTheVoteOfAFormerPrimaryWithUnconfirmedWrites) {
  epoch_ = EpochOf(2, kC);
  Hear(StateOf(Role::kReplica, OriginOf(kC), 2), StateOf(Role::kPrimary, OriginOf(kC), 2));
  ElectionState former = StateOf(Role::kWaiting, {}, 2);
  former.is_in_sync = false;
  former.may_undo = true;
  Hear(StateOf(Role::kWaiting, {}, 2), former);
  const ElectionState vote = StateOf(Role::kVoter, OriginOf(kA), 3);
  Hear(vote, former);
  EXPECT_EQ(a_->state().role, Role::kCandidate);

  former.role = Role::kVoter;
  former.leader = OriginOf(kA);
  Hear(vote, former);
  EXPECT_EQ(a_->state().role, Role::kPrimary);
}

TEST_F(FailoverTest, CandidateWaitsForTheWritesOfAVoterAsLongAsItOffersThem) {
  Proposal proposal;
  proposal.operations.push_back({"x", action::Put{{Value::Kind::kText, "only at B"}}});
  cluster_.Run(kB, [&](Replica* replica) { replica->Propose(proposal); });
  Hear(StateOf(Role::kWaiting, {}, 1));
  const ElectionState vote = StateOf(Role::kVoter, OriginOf(kA), 2);
  for (int round = 0; round < 200; ++round) {
    a_->AwaitOfferedWrites("B");
    Hear(vote);
  }
  EXPECT_EQ(a_->state().role, Role::kCandidate);
  for (int round = 0; round < 200; ++round) Hear(vote);
  EXPECT_EQ(a_->state().role, Role::kPrimary);
}

TEST_F(FailoverTest, WaitForAbsentMembersDoesNotEndWhileOneOffersItsWrites) {
  const auto step = [this] {
    cluster_.Advance(FailoverOptions().heartbeat_ms());
    cluster_.Run(kA, [this](Replica*) { a_->Step(cluster_.now_ms(), ServiceLevel::kNormal); });
  };
  for (int round = 0; round < 600; ++round) {
    a_->AwaitOfferedWrites("B");
    step();
  }
  EXPECT_EQ(a_->state().role, Role::kWaiting);
  for (int round = 0; round < 200; ++round) step();
  EXPECT_EQ(a_->state().role, Role::kPrimary);
}

TEST_F(FailoverTest, DeposedPrimaryUndoesItsWriteAlthoughThePeersFollowItForAMoment) {
  WriteAsPrimary();
  const uint64_t fence = a_->state().epoch.number + 1;
  Hear(StateOf(Role::kCandidate, OriginOf(kB), fence), StateOf(Role::kVoter, OriginOf(kB), fence));
  ASSERT_EQ(a_->state().role, Role::kVoter);
  Hear(StateOf(Role::kReplica, OriginOf(kA), fence));
  EXPECT_EQ(a_->state().fence, 2u);

  epoch_ = EpochOf(fence, kB);
  Hear(StateOf(Role::kPrimary, OriginOf(kB), fence), StateOf(Role::kReplica, OriginOf(kB), fence));
  EXPECT_EQ(a_->status().undone_keys, 1u);
  EXPECT_EQ(a_->status().primary, "B");
}

TEST_F(FailoverTest, FormerPrimaryBeginsNoCatchUpThatAnElectionCouldInterrupt) {
  WriteAsPrimary();
  cluster_.wire().clear();
  for (const testing::NodeIndex peer : {kB, kC}) cluster_.Disconnect(kA, peer);
  cluster_.Run(kA, [this](Replica* replica) {
    a_ = Failover::Open({}, replica, cluster_.disk(kA)).value();
    replica->SetFence(2);
  });
  const ElectionState waiting = StateOf(Role::kWaiting, {}, 1);
  Hear(waiting);
  ASSERT_TRUE(a_->state().may_undo);
  cluster_.Connect();
  Replicate(1000);
  EXPECT_EQ(cluster_.replica(kB).data_state().keys, 0u);

  for (int round = 0; round < 20; ++round) Hear(waiting);
  ASSERT_TRUE(a_->state().may_undo);
  Replicate(1000);
  EXPECT_EQ(cluster_.replica(kB).data_state().keys, 1u);
}

TEST_F(FailoverTest, BusyPrimaryRenewsItsLeaseAndStaysInSync) {
  WriteAsPrimary();
  a_->TakeHeartbeats();
  for (int round = 0; round < 50; ++round) {
    cluster_.Advance(FailoverOptions().heartbeat_ms());
    for (const testing::NodeIndex node : {kB, kC})
      a_->Receive(HeartbeatOf(node, StateOf(Role::kReplica, OriginOf(kA), 2)));
    const Failover::Liveness liveness = a_->KeepAlive(cluster_.now_ms());
    ASSERT_GT(liveness.lease_ends_ms, cluster_.now_ms());
    ASSERT_EQ(liveness.heartbeats.at(0).heartbeat.heard.sent_ms, cluster_.now_ms());
  }
  cluster_.Run(kA, [&](Replica*) { a_->Step(cluster_.now_ms() + 1, ServiceLevel::kNormal); });
  EXPECT_TRUE(a_->state().is_in_sync);
}

TEST_F(FailoverTest, ALongCommandMustEndOnlyIfThePrimaryHasToDecide) {
  WriteAsPrimary();
  a_->TakeHeartbeats();
  const auto work = [&](uint64_t duration_ms, std::vector<testing::NodeIndex> heard) {
    for (const uint64_t end_ms = cluster_.now_ms() + duration_ms; cluster_.now_ms() < end_ms;) {
      cluster_.Advance(FailoverOptions().heartbeat_ms());
      for (const testing::NodeIndex node : heard)
        a_->Receive(HeartbeatOf(node, StateOf(Role::kReplica, OriginOf(kA), 2)));
      a_->KeepAlive(cluster_.now_ms());
    }
    return a_->WhyStepIsDue(cluster_.now_ms());
  };
  EXPECT_STREQ(work(30'000, {kB, kC}), nullptr);
  a_->NoteNewLink(cluster_.now_ms());
  EXPECT_STREQ(work(1100, {kB}), nullptr);
  EXPECT_STREQ(work(500, {kB}), "a replica is stopping or silent");
  EXPECT_STREQ(work(100, {kB, kC}), nullptr);
  ASSERT_TRUE(a_->HandOver(OriginOf(kB).node_id).ok());
  EXPECT_STREQ(work(100, {kB, kC}), "the primary hands over");
}

TEST_F(FailoverTest, TheLinkOfAMemberThatHasJoinedAndLeftEndsNoLongCommand) {
  a_->NoteNewLink(cluster_.now_ms());
  WriteAsPrimary();
  const ElectionState replica = StateOf(Role::kReplica, OriginOf(kA), 2);
  ElectionState stopping = replica;
  stopping.is_stopping = true;
  Hear(replica, stopping);
  ASSERT_EQ(a_->status().in_sync.size(), 2u);
  a_->TakeHeartbeats();
  EXPECT_STREQ(a_->WhyStepIsDue(cluster_.now_ms()), nullptr);
  a_->NoteNewLink(cluster_.now_ms());
  EXPECT_STREQ(a_->WhyStepIsDue(cluster_.now_ms()), "a member is returning");
}

TEST_F(FailoverTest, NodeThatStoresItsCandidacyNeitherShowsItNorGrantsALease) {
  epoch_ = EpochOf(2, kC);
  const ElectionState primary = StateOf(Role::kPrimary, OriginOf(kC), 2);
  Hear(StateOf(Role::kReplica, OriginOf(kC), 2), primary);
  const Heartbeat before = a_->TakeHeartbeats().back().heartbeat;
  Hear(StateOf(Role::kWaiting, {}, 2));
  ASSERT_EQ(a_->state().role, Role::kCandidate);
  cluster_.Advance(FailoverOptions().heartbeat_ms());
  a_->Receive(HeartbeatOf(kC, primary));
  const Heartbeat repeated = a_->KeepAlive(cluster_.now_ms()).heartbeats.at(1).heartbeat;
  EXPECT_GT(repeated.sequence, before.sequence);
  EXPECT_EQ(repeated.state, before.state);
  EXPECT_EQ(repeated.lease_ms, before.lease_ms);

  for (int round = 0; round < 30; ++round) {
    cluster_.Advance(FailoverOptions().heartbeat_ms());
    a_->KeepAlive(cluster_.now_ms());
  }
  Hear(StateOf(Role::kWaiting, {}, 2));
  EXPECT_TRUE(a_->state().is_in_sync) << "a slow fsync is no pause";
}

TEST_F(FailoverTest, WokenReplicaTrustsNoHeartbeatThatHasWaitedInABuffer) {
  epoch_ = EpochOf(2, kC);
  const ElectionState replica = StateOf(Role::kReplica, OriginOf(kC), 2);
  const ElectionState primary = StateOf(Role::kPrimary, OriginOf(kC), 2);
  Hear(replica, primary);
  ASSERT_TRUE(a_->state().is_in_sync);
  cluster_.Advance(1);
  const Heartbeat buffered = HeartbeatOf(kC, primary);
  cluster_.Advance(FailoverOptions().timeout_ms);
  cluster_.Run(kA, [&](Replica*) {
    a_->Receive(buffered);
    a_->Step(cluster_.now_ms(), ServiceLevel::kNormal);
  });
  EXPECT_FALSE(a_->state().is_in_sync);
  Hear(replica, primary);
  EXPECT_TRUE(a_->state().is_in_sync);
}

TEST_F(FailoverTest, ReplicaWaitsForTheLongerOfItsOwnTimeoutAndThePresentOneOfItsPeers) {
  epoch_ = EpochOf(2, kC);
  const auto silence_until_election = [this](uint64_t peer_timeout_ms) {
    peer_timeout_ms_ = peer_timeout_ms;
    Hear(StateOf(Role::kReplica, OriginOf(kC), 2), StateOf(Role::kPrimary, OriginOf(kC), 2));
    const uint64_t began_ms = cluster_.now_ms();
    while (a_->status().primary == "C" && cluster_.now_ms() < began_ms + 60'000) {
      cluster_.Advance(FailoverOptions().heartbeat_ms());
      cluster_.Run(kA, [this](Replica*) { a_->Step(cluster_.now_ms(), ServiceLevel::kUnready); });
    }
    return cluster_.now_ms() - began_ms;
  };
  EXPECT_NEAR(silence_until_election(10'000), 10'000, 100);
  EXPECT_NEAR(silence_until_election(1000), 2000, 100);
}

}  // namespace
}  // namespace lamppost::kv
