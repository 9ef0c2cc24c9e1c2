#include "services/kv/core/node/raw_node.h"

#include <memory>
#include <string>
#include <vector>

#include "gtest/gtest.h"
#include "services/common/error.h"
#include "services/storage/testing/memory_storage.h"

namespace lamppost::kv {
namespace {

class RawNodeTest : public ::testing::Test {
 protected:
  RawNodeTest() {
    ReplicatorOptions options;
    options.node_id = "A";
    options.cluster = "test";
    options.boot_id = 1;
    node_ = RawNode::Open(options, &storage_, FailoverOptions()).value();
    node_->Start({.now_us = [this] { return now_ms_ * 1000; },
                  .has_unconfirmed = [this] { return has_unconfirmed_; },
                  .fsynced_ms = [this] { return fsynced_ms_; }});
    for (int group = 0; group < 3; ++group) RunGroup({});
  }

  // Returns a Redis write that takes `duration_ms` to run.
  RawNode::Write Command(ProposalId id, uint64_t duration_ms, bool is_long = false) {
    RawNode::Write write = {.proposal = {}, .is_long = is_long};
    write.proposal.id = id;
    write.proposal.is_undoable = true;
    write.proposal.transact = [this, duration_ms](Transaction*) {
      now_ms_ += duration_ms;
      return std::vector<Operation>();
    };
    return write;
  }

  // Returns the ids of the writes that have run.
  std::vector<ProposalId> RunGroup(const std::vector<RawNode::Write>& writes) {
    node_->Begin(now_ms_ * 1000);
    for (const RawNode::Write& write : writes) node_->Propose(write);
    node_->RunWaitingWrites();
    std::vector<ProposalId> ids;
    for (const Reply& reply : node_->Stage()->replies) ids.push_back(reply.id);
    EXPECT_TRUE(node_->CommitAndFsync().ok());
    return ids;
  }

  using Ids = std::vector<ProposalId>;
  MemoryStorage storage_;
  uint64_t now_ms_ = 1000;
  uint64_t fsynced_ms_ = 0;
  bool has_unconfirmed_ = false;
  std::unique_ptr<RawNode> node_;
};

TEST_F(RawNodeTest, NodeWithoutAPeerServesAtOnce) {
  EXPECT_EQ(node_->failover()->route().kind, Route::Kind::kExecute);
  EXPECT_EQ(node_->state(), NodeState::kServing);
}

TEST_F(RawNodeTest, SlowCommandsDoNotDelayEachOthersReplies) {
  EXPECT_EQ(RunGroup({Command(1, 60), Command(2, 60), Command(3, 60)}), (Ids{1, 2}));
  EXPECT_EQ(node_->NextTimeoutMs(), 0u);
  EXPECT_EQ(RunGroup({Command(4, 1)}), (Ids{3, 4}));
}

TEST_F(RawNodeTest, LongCommandWaitsASecondForUnconfirmedWrites) {
  has_unconfirmed_ = true;
  EXPECT_EQ(RunGroup({Command(1, 0, /*is_long=*/true), Command(2, 0)}), Ids{});
  now_ms_ += 999;
  EXPECT_EQ(RunGroup({}), Ids{});
  now_ms_ += 1;
  EXPECT_EQ(RunGroup({}), (Ids{1, 2}));
}

TEST_F(RawNodeTest, LongStepIsAliveAsLongAsItMakesProgress) {
  node_->Begin(now_ms_ * 1000);
  now_ms_ += 60'000;
  EXPECT_TRUE(node_->KeepAlive({.time_ms = now_ms_ - 1000}, [] {}));
  EXPECT_FALSE(node_->KeepAlive({.time_ms = now_ms_ - 3000}, [] {}));
  EXPECT_TRUE(node_->KeepAlive({.time_ms = now_ms_ - 3000, .bytes = 8 << 20}, [] {}));
}

TEST_F(RawNodeTest, CommitIsAliveAsLongAsItsDiskCompletesFsyncs) {
  node_->Begin(now_ms_ * 1000);
  const RawNode::Progress began = {.time_ms = now_ms_};
  fsynced_ms_ = now_ms_ + 5000;
  now_ms_ = fsynced_ms_ + CommitPipeline::kStallMs - 1;
  EXPECT_TRUE(node_->KeepAlive(began, [] {}));
  ++now_ms_;
  EXPECT_FALSE(node_->KeepAlive(began, [] {}));
}

TEST_F(RawNodeTest, FullDiskRejectsWritesUntilItHasRoom) {
  node_->ReportFreeSpace({.free_bytes = 100, .spare_bytes = 50, .reserve_bytes = 64});
  EXPECT_EQ(ErrorReason(node_->replicator().WriteRefusal().value_or(absl::OkStatus())), "DISK_FULL");
  node_->ReportFreeSpace({.free_bytes = 100, .spare_bytes = 64, .reserve_bytes = 64});
  EXPECT_FALSE(node_->replicator().WriteRefusal());
}

TEST_F(RawNodeTest, NodeWithDeletedFilesAcknowledgesNotEvenADeletion) {
  node_->ReportFreeSpace(
      {.free_bytes = 100, .spare_bytes = 100, .reserve_bytes = 1, .are_files_deleted = true});
  RawNode::Write deletion = {.proposal = {}};
  deletion.proposal.operations.emplace_back("x", action::Delete());
  node_->Begin(now_ms_ * 1000);
  node_->Propose(deletion);
  node_->RunWaitingWrites();
  EXPECT_EQ(ErrorReason(node_->Stage()->replies.at(0).result.status()), "FILES_DELETED");
}

}  // namespace
}  // namespace lamppost::kv
