#include "services/kv/core/replication/commit_pipeline.h"

#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/strings/str_join.h"
#include "gtest/gtest.h"
#include "services/storage/testing/memory_storage.h"

namespace lamppost::kv {
namespace {

// Node A has an in-sync replica, another peer, and a primary. No real node has all three, but this way each
// group can produce an output for each row of the table in commit_pipeline.h.
class PipelineTest : public ::testing::Test {
 protected:
  static constexpr PeerIndex kInSyncPeer = 0;
  static constexpr PeerIndex kOtherPeer = 1;
  static constexpr char kAll[] = "push sync confirmation answer reply";

  class CacheOnlyStorage : public MemoryStorage {
    absl::Status Commit(const WriteBatch& batch, Durability durability) override {
      EXPECT_EQ(durability, Durability::kInterval) << "a commit must not wait for the disk";
      return MemoryStorage::Commit(batch, durability);
    }
    void MarkLatest() override { is_latest = true; }
    void UnmarkLatest() override { is_latest = false; }

   public:
    bool is_latest = false;
  };

  void Open(Durability durability) {
    ReplicatorOptions options;
    options.node_id = "A";
    options.peer_addresses = {"b", "c"};
    options.incarnation_wait_ms = 0;
    options.durability = durability;
    replicator_ = Replicator::Open(options, &storage_).value();
    pipeline_.emplace(replicator_.get(), &storage_);
    replicator_->pair()->SetFollowerState(kInSyncPeer, FollowerState::kInSync);
    replicator_->pair()->RequireWholeEvents(Origin{"primary", 1});
  }

  // Also runs the groups that reserve the first counters and decide the incarnation.
  void Start(Durability durability) {
    Open(durability);
    while (!replicator_->view().IsIncarnationDecided()) {
      RunGroup([] {});
      Fsync();
    }
    Sendable();
  }

  Output OutputOf(absl::FunctionRef<void()> inputs) {
    replicator_->Begin(now_ms_, 0);
    inputs();
    Output output = replicator_->TakeOutput();
    output.messages = {{kInSyncPeer, {}}, {kOtherPeer, {}}};
    output.answers = {{1, {}, "primary"}, {2, {}, "other"}};
    if (output.replies.empty()) output.replies.push_back({0, WriteResult()});
    return output;
  }

  // Returns the part of the output that the pipeline leaves to its caller.
  Output Commit(Output output) {
    EXPECT_TRUE(pipeline_->Commit(&output).ok());
    return output;
  }
  Output RunGroup(absl::FunctionRef<void()> inputs) { return Commit(OutputOf(inputs)); }

  static Proposal Put(size_t bytes = 1) {
    return {1, {{"x", action::Put{{Value::Kind::kText, std::string(bytes, '1')}}}}, ""};
  }
  static Proposal UndoablePut() {
    Proposal proposal = Put();
    proposal.is_undoable = true;
    return proposal;
  }
  Output Write(const Proposal& proposal = Put()) {
    return RunGroup([&] { replicator_->Propose(proposal); });
  }
  void Follow(uint64_t counter) {
    RunGroup([&] { replicator_->clock()->Follow(counter); });
  }
  uint64_t Limit() { return replicator_->clock()->limit(); }

  uint64_t BeginFsync() { return pipeline_->BeginFsync(now_ms_).value(); }
  void EndFsync(uint64_t commit) { pipeline_->EndFsync(commit, now_ms_); }
  void Fsync() { EndFsync(BeginFsync()); }

  // Returns the names of the outputs that may be sent now, in the format of kAll.
  std::string Sendable() {
    const CommitPipeline::Sendable sendable = pipeline_->TakeSendable();
    std::vector<std::string> names;
    for (const OutgoingMessage& each : sendable.messages)
      names.push_back(each.peer == kInSyncPeer ? "push" : "sync");
    for (const OutgoingAnswer& each : sendable.answers)
      names.push_back(each.to == "primary" ? "confirmation" : "answer");
    names.insert(names.end(), sendable.replies.size(), "reply");
    return absl::StrJoin(names, " ");
  }
  bool IsVisible() const { return pipeline_->awaited() <= pipeline_->fsynced(); }

  CacheOnlyStorage storage_;
  std::unique_ptr<Replicator> replicator_;
  std::optional<CommitPipeline> pipeline_;
  uint64_t now_ms_ = 1000;
};

TEST_F(PipelineTest, WithSyncOnlyThePushToAnInSyncReplicaPrecedesTheFsync) {
  Start(Durability::kSync);
  const uint64_t awaited = pipeline_->awaited_by_next_writes();
  Write();
  const uint64_t fsync = BeginFsync();
  EXPECT_EQ(fsync, awaited);
  EXPECT_EQ(Sendable(), "push");
  EXPECT_FALSE(IsVisible());
  EXPECT_FALSE(pipeline_->IsBlocked());
  EXPECT_NE(replicator_->view().data().confirmable(), replicator_->view().version_vector());
  EndFsync(fsync);
  EXPECT_EQ(Sendable(), "sync confirmation answer reply");
  EXPECT_TRUE(IsVisible());
  EXPECT_EQ(replicator_->view().data().confirmable(), replicator_->view().version_vector());
}

TEST_F(PipelineTest, WithIntervalNothingWaitsAndTheFsyncFollowsInTime) {
  Start(Durability::kInterval);
  Write();
  EXPECT_EQ(Sendable(), kAll);
  EXPECT_TRUE(IsVisible());
  EXPECT_EQ(pipeline_->awaited_by_next_writes(), 0u);
  EXPECT_EQ(replicator_->view().data().confirmable(), replicator_->view().version_vector());
  EXPECT_NE(replicator_->view().data().durable(), replicator_->view().version_vector());
  EXPECT_EQ(pipeline_->NextTimeoutMs(now_ms_), replicator_->view().options().fsync_interval_ms);
  now_ms_ += replicator_->view().options().fsync_interval_ms;
  EXPECT_EQ(pipeline_->BeginFsync(now_ms_ - 1), std::nullopt);
  Fsync();
  EXPECT_EQ(replicator_->view().data().durable(), replicator_->view().version_vector());
  EXPECT_EQ(pipeline_->NextTimeoutMs(now_ms_), UINT64_MAX);
}

TEST_F(PipelineTest, AGroupWithoutChangesWaitsOnlyForEarlierCommits) {
  Start(Durability::kSync);
  RunGroup([] {});
  EXPECT_EQ(Sendable(), kAll);
  EXPECT_EQ(pipeline_->BeginFsync(now_ms_ + 60'000), std::nullopt);
  Write();
  const uint64_t fsync = BeginFsync();
  RunGroup([] {});
  EXPECT_EQ(Sendable(), "push push");
  EndFsync(fsync);
  EXPECT_EQ(Sendable(), "sync sync confirmation answer confirmation answer reply reply");
}

TEST_F(PipelineTest, LeavesTheReplyToAnUndoableWriteToItsCaller) {
  Start(Durability::kSync);
  EXPECT_EQ(Write(UndoablePut()).replies.size(), 1u);
  Fsync();
  EXPECT_EQ(Sendable(), "push sync confirmation answer");
  EXPECT_TRUE(Write().replies.empty());
}

// Otherwise the write's client would wait for two fsyncs in a row.
TEST_F(PipelineTest, PushesAWriteWithARequestIdToAnInSyncReplicaBeforeItsFsync) {
  Start(Durability::kSync);
  Write({1, {{"n", action::Increment{1}}}, "request"});
  EXPECT_EQ(Sendable(), "push");
}

TEST_F(PipelineTest, UnreservedCountersReachOnlyInSyncReplicasAndThePrimary) {
  Start(Durability::kInterval);
  const uint64_t limit = Limit();
  Follow(limit + 1);
  const uint64_t fsync = BeginFsync();
  EXPECT_EQ(Sendable(), "push confirmation");
  EXPECT_FALSE(IsVisible());
  EXPECT_FALSE(pipeline_->IsBlocked());
  EXPECT_EQ(Limit(), limit);
  EndFsync(fsync);
  EXPECT_EQ(Sendable(), "sync answer reply");
  EXPECT_GT(Limit(), limit + 1);
}

TEST_F(PipelineTest, ReservesAheadSoThatNoOutputWaits) {
  Start(Durability::kInterval);
  const uint64_t limit = Limit();
  while (replicator_->view().local_state().clock_limit == limit) {
    Write();
    ASSERT_EQ(Sendable(), kAll);
  }
  Fsync();
  EXPECT_GT(Limit(), limit);
}

TEST_F(PipelineTest, AnOutputWaitsForTheFirstReservationThatCoversIt) {
  Start(Durability::kInterval);
  Follow(10'000);
  const uint64_t first = BeginFsync();
  const uint64_t reserved = replicator_->view().local_state().clock_limit;
  Follow(reserved - 100);
  ASSERT_GT(replicator_->view().local_state().clock_limit, reserved);
  Follow(1'000'000);
  EndFsync(first);
  EXPECT_EQ(Limit(), reserved);
  EXPECT_EQ(pipeline_->TakeSendable().replies.size(), 2u);
  Fsync();
  EXPECT_EQ(pipeline_->TakeSendable().replies.size(), 1u);
}

TEST_F(PipelineTest, AnUrgentCommitHoldsAllOutputAndTheNextGroup) {
  Open(Durability::kInterval);
  const auto expect_urgent = [&](const char* what, absl::FunctionRef<void()> inputs) {
    SCOPED_TRACE(what);
    RunGroup(inputs);
    EXPECT_EQ(Sendable(), "");
    EXPECT_TRUE(pipeline_->IsBlocked());
    Fsync();
    EXPECT_EQ(Sendable(), kAll);
    EXPECT_FALSE(pipeline_->IsBlocked());
  };
  expect_urgent("the first group", [] {});
  expect_urgent("the first incarnation", [] {});
  expect_urgent("counters that a client waits for", [&] { replicator_->control()->ReserveClock(10'000); });
  expect_urgent("the shutdown", [&] { replicator_->ReleaseClock(); });
}

TEST_F(PipelineTest, NothingWaitsForTheCleanUpOfTheUndoLog) {
  Start(Durability::kSync);
  replicator_->pair()->LogUndoableWrites(true);
  Write(UndoablePut());
  Fsync();
  Sendable();
  const auto confirm = [&] { replicator_->pair()->Confirm(replicator_->view().last_written_counter()); };
  ASSERT_TRUE(RunGroup(confirm).batch.empty()) << "it waits for the next batch";
  Sendable();
  now_ms_ += 50;
  ASSERT_FALSE(RunGroup([] {}).batch.empty());
  EXPECT_EQ(Sendable(), kAll);
  EXPECT_EQ(pipeline_->BeginFsync(now_ms_), std::nullopt);
  EXPECT_NE(pipeline_->BeginFsync(now_ms_ + replicator_->view().options().fsync_interval_ms), std::nullopt);
}

// The primary has dropped its replica, so only its own store records that the write was acknowledged.
TEST_F(PipelineTest, TheEndOfTheUndoLogIsUrgent) {
  Start(Durability::kSync);
  replicator_->pair()->LogUndoableWrites(true);
  Write(UndoablePut());
  Fsync();
  RunGroup([&] {
    replicator_->pair()->LogUndoableWrites(false);
    replicator_->pair()->Confirm(UINT64_MAX);
  });
  EXPECT_TRUE(pipeline_->IsBlocked());
}

TEST_F(PipelineTest, AWriteBesideTheCleanUpStillWaits) {
  Start(Durability::kSync);
  replicator_->pair()->LogUndoableWrites(true);
  Write(UndoablePut());
  Fsync();
  Sendable();
  RunGroup([&] {
    replicator_->pair()->Confirm(replicator_->view().last_written_counter());
    replicator_->Propose(Put());
  });
  EXPECT_EQ(Sendable(), "push");
}

TEST_F(PipelineTest, ALargePushLeavesBeforeItsCommitWhileTheStoreIsNotTheLatest) {
  Start(Durability::kSync);
  const size_t large_bytes = replicator_->view().options().window_bytes;
  const auto early_syncs_of = [&](const Proposal& proposal) {
    Output output = OutputOf([&] { replicator_->Propose(proposal); });
    const size_t count = pipeline_->TakeEarlySyncs(&output).size();
    EXPECT_EQ(storage_.is_latest, count == 0);
    Commit(std::move(output));
    EXPECT_TRUE(storage_.is_latest);
    Fsync();
    EXPECT_EQ(Sendable(), count == 0 ? kAll : "sync confirmation answer reply");
    return count;
  };
  EXPECT_EQ(early_syncs_of(Put()), 0u);
  Proposal large = Put(large_bytes);
  EXPECT_EQ(early_syncs_of(large), 1u);
  large.request_id = "id";
  EXPECT_EQ(early_syncs_of(large), 1u);
}

TEST_F(PipelineTest, RunsTwoFsyncsThatEachCoverOnlyEarlierCommits) {
  Start(Durability::kSync);
  Write();
  const VersionVector covered = replicator_->view().version_vector();
  const uint64_t first = BeginFsync();
  EXPECT_EQ(pipeline_->BeginFsync(now_ms_), std::nullopt);
  EXPECT_FALSE(pipeline_->IsSaturated());
  Write();
  const uint64_t second = BeginFsync();
  EXPECT_TRUE(pipeline_->IsSaturated());
  Write();
  Write();
  EXPECT_EQ(pipeline_->BeginFsync(now_ms_), std::nullopt);
  EndFsync(first);
  EXPECT_EQ(replicator_->view().data().durable(), covered);
  EXPECT_EQ(pipeline_->TakeSendable().replies.size(), 1u);
  EXPECT_EQ(BeginFsync(), second + 2);
}

TEST_F(PipelineTest, AnFsyncTakesEffectOnlyAfterTheEarlierOne) {
  Start(Durability::kSync);
  const VersionVector durable = replicator_->view().data().durable();
  Write();
  const uint64_t first = BeginFsync();
  Write();
  Fsync();
  EXPECT_EQ(Sendable(), "push push");
  EXPECT_EQ(replicator_->view().data().durable(), durable);
  EndFsync(first);
  const std::vector<Reply> replies = pipeline_->TakeSendable().replies;
  ASSERT_EQ(replies.size(), 2u);
  EXPECT_LT(replies[0].result->version, replies[1].result->version);
}

TEST_F(PipelineTest, ASyncDoesNotOvertakeAnEarlierOneForItsPeer) {
  Start(Durability::kSync);
  Write();
  replicator_->pair()->SetFollowerState(kOtherPeer, FollowerState::kInSync);
  Write();
  EXPECT_EQ(Sendable(), "push push");
}

TEST_F(PipelineTest, AnAnswerDoesNotOvertakeAnEarlierOne) {
  Start(Durability::kInterval);
  Follow(10'000);
  RunGroup([] {});
  EXPECT_EQ(Sendable(), "push push confirmation");
}

TEST_F(PipelineTest, DropsTheSyncsOfAConnectionThatHasEnded) {
  Start(Durability::kSync);
  RunGroup([&] { replicator_->exchange()->LinkUp(kOtherPeer); });
  Write();
  Sendable();
  RunGroup([&] {
    replicator_->exchange()->LinkDown(kOtherPeer, "the connection is lost");
    replicator_->exchange()->LinkUp(kOtherPeer);
  });
  Fsync();
  EXPECT_EQ(Sendable(), "push sync confirmation answer confirmation answer reply reply");
}

TEST_F(PipelineTest, BlocksWhileManyOutputsOrBytesWait) {
  Start(Durability::kSync);
  Output output = OutputOf([&] { replicator_->Propose(Put()); });
  output.replies.resize(20'000);
  Commit(std::move(output));
  EXPECT_TRUE(pipeline_->IsBlocked());
  Fsync();
  Sendable();
  Write();
  ASSERT_FALSE(pipeline_->IsBlocked());
  for (int i = 0; i < 40 && !pipeline_->IsBlocked(); ++i) Write(Put(500'000));
  EXPECT_TRUE(pipeline_->IsBlocked());
  Fsync();
  EXPECT_FALSE(pipeline_->IsBlocked());
}

TEST_F(PipelineTest, StallsIfNoFsyncEndsInTimeForItsSize) {
  constexpr uint64_t kStallMs = CommitPipeline::kStallMs;
  Start(Durability::kSync);
  now_ms_ += 10 * kStallMs;
  EXPECT_FALSE(pipeline_->HasStalled(now_ms_));
  Write();
  const uint64_t small = BeginFsync();
  now_ms_ += kStallMs - 1;
  Write(Put(500'000));
  BeginFsync();
  EXPECT_FALSE(pipeline_->HasStalled(now_ms_));
  EXPECT_TRUE(pipeline_->HasStalled(++now_ms_));
  EndFsync(small);
  EXPECT_FALSE(pipeline_->HasStalled(now_ms_ + kStallMs));
  EXPECT_TRUE(pipeline_->HasStalled(now_ms_ + 2 * kStallMs));
}

TEST_F(PipelineTest, NothingOfAFailedCommitTakesEffect) {
  Start(Durability::kInterval);
  const uint64_t limit = Limit();
  const VersionVector durable = replicator_->view().data().durable();
  Output output = OutputOf([&] {
    replicator_->clock()->Follow(limit);
    replicator_->Propose(Put());
  });
  storage_.FailNextCommits(absl::UnavailableError("no disk"));
  EXPECT_EQ(pipeline_->Commit(&output), absl::UnavailableError("no disk"));
  EXPECT_EQ(Sendable(), "");
  EXPECT_EQ(Limit(), limit);
  EXPECT_EQ(replicator_->view().data().durable(), durable);
}

}  // namespace
}  // namespace lamppost::kv
