// Tests of Replica::Commit.
#include <memory>
#include <utility>
#include <vector>

#include "gtest/gtest.h"
#include "services/kv/core/replication/replica.h"
#include "services/storage/testing/memory_storage.h"

namespace lamppost::kv {
namespace {

// Records the durability of each commit, and the limit of the replica's clock while it was in progress.
class RecordingStorage : public MemoryStorage {
 public:
  struct Committed {
    Durability durability;
    uint64_t clock_limit;
  };

  absl::Status Commit(const WriteBatch& batch, Durability durability) override {
    commits.push_back({durability, replica->clock()->limit()});
    return MemoryStorage::Commit(batch, durability);
  }

  Replica* replica = nullptr;
  std::vector<Committed> commits;
};

class ReplicaCommitTest : public ::testing::Test {
 protected:
  void Open(Durability durability) {
    durability_ = durability;
    ReplicaOptions options;
    options.node_id = "A";
    options.cluster = "test";
    absl::StatusOr<std::unique_ptr<Replica>> replica = Replica::Open(options, &storage_);
    ASSERT_TRUE(replica.ok()) << replica.status();
    replica_ = *std::move(replica);
    storage_.replica = replica_.get();
  }

  // Runs the first groups, which reserve counters and then decide the incarnation.
  void RunFirstGroups() {
    for (int i = 0; i < 3; ++i) ASSERT_TRUE(RunGroup().ok());
    storage_.commits.clear();
  }

  absl::Status RunGroup() {
    replica_->Begin(++now_ms_, 0);
    return Commit();
  }

  absl::Status Write() {
    replica_->Begin(++now_ms_, 0);
    replica_->Propose({1, {{"x", action::Put{{Value::Kind::kText, "1"}}}}, ""});
    return Commit();
  }

  absl::Status Commit() { return replica_->Commit(replica_->TakeOutput(), &storage_, durability_); }

  RecordingStorage storage_;
  std::unique_ptr<Replica> replica_;
  Durability durability_ = Durability::kSync;
  uint64_t now_ms_ = 1000;
};

TEST_F(ReplicaCommitTest, RaisesTheClockLimitOnlyAfterTheCommit) {
  Open(Durability::kSync);
  ASSERT_TRUE(RunGroup().ok());
  ASSERT_EQ(storage_.commits.size(), 1u);
  EXPECT_EQ(storage_.commits[0].clock_limit, 0u);
  EXPECT_GT(replica_->clock()->limit(), 0u);
}

TEST_F(ReplicaCommitTest, TreatsSynchronousCommitsAsDurable) {
  Open(Durability::kSync);
  RunFirstGroups();
  ASSERT_TRUE(Write().ok());
  EXPECT_EQ(storage_.commits.back().durability, Durability::kSync);
  EXPECT_GT(replica_->version_vector().At(replica_->me()), 0u);
  EXPECT_EQ(replica_->durable_version_vector(), replica_->version_vector());
}

TEST_F(ReplicaCommitTest, FlushCoversOnlyGroupsCommittedBeforeItBegan) {
  Open(Durability::kInterval);
  RunFirstGroups();
  ASSERT_TRUE(Write().ok());
  EXPECT_EQ(storage_.commits.back().durability, Durability::kInterval);
  EXPECT_NE(replica_->durable_version_vector(), replica_->version_vector());
  const VersionVector covered = replica_->version_vector();
  ASSERT_TRUE(Write().ok());
  replica_->Flushed(covered);
  EXPECT_EQ(replica_->durable_version_vector(), covered);
  EXPECT_NE(replica_->durable_version_vector(), replica_->version_vector());
}

// Otherwise a power failure between two flushes would let the next start issue the same counters again.
TEST_F(ReplicaCommitTest, AlwaysCommitsReservationsAndIncarnationsSynchronously) {
  Open(Durability::kInterval);
  ASSERT_TRUE(RunGroup().ok());
  ASSERT_TRUE(RunGroup().ok());
  ASSERT_TRUE(replica_->IsIncarnationDecided());
  ASSERT_EQ(storage_.commits.size(), 2u);
  EXPECT_EQ(storage_.commits[0].durability, Durability::kSync) << "the first reservation";
  EXPECT_EQ(storage_.commits[1].durability, Durability::kSync) << "the first incarnation";
  EXPECT_EQ(replica_->durable_version_vector(), replica_->version_vector());

  ASSERT_TRUE(Write().ok());
  EXPECT_EQ(storage_.commits.back().durability, Durability::kInterval);
  replica_->Begin(++now_ms_, 0);
  replica_->ReserveClock(uint64_t{1} << 30);
  ASSERT_TRUE(Commit().ok());
  EXPECT_EQ(storage_.commits.back().durability, Durability::kSync) << "a further reservation";
  EXPECT_LT(storage_.commits.back().clock_limit, uint64_t{1} << 30);
  EXPECT_EQ(replica_->durable_version_vector(), replica_->version_vector())
      << "a synchronous commit also flushes earlier ones";
}

TEST_F(ReplicaCommitTest, ReportsNothingAsDurableAfterAFailedCommit) {
  for (const Durability durability : {Durability::kSync, Durability::kInterval}) {
    Open(durability);
    RunFirstGroups();
    const VersionVector durable = replica_->durable_version_vector();
    const uint64_t limit = replica_->clock()->limit();
    storage_.FailNextCommits(absl::UnavailableError("no disk"));
    replica_->Begin(++now_ms_, 0);
    replica_->ReserveClock(limit + LamportClock::kBlock);
    replica_->Propose({1, {{"x", action::Put{{Value::Kind::kText, "1"}}}}, ""});
    EXPECT_EQ(Commit(), absl::UnavailableError("no disk"));
    EXPECT_EQ(replica_->clock()->limit(), limit);
    EXPECT_EQ(replica_->durable_version_vector(), durable);
    storage_.ClearFailure();
  }
}

TEST_F(ReplicaCommitTest, SkipsTheCommitForAGroupWithoutChanges) {
  Open(Durability::kSync);
  RunFirstGroups();
  ASSERT_TRUE(RunGroup().ok());
  EXPECT_TRUE(storage_.commits.empty());
}

}  // namespace
}  // namespace lamppost::kv
