#include "services/kv/core/replication/held_replies.h"

#include <vector>

#include "gtest/gtest.h"
#include "services/common/error.h"

namespace lamppost::kv {
namespace {

Proposal ProposalFor(size_t replicas, uint64_t until_ms = 1000) {
  Proposal proposal;
  proposal.id = 7;
  proposal.replicas = replicas;
  proposal.replicas_until_ms = until_ms;
  return proposal;
}

// Takes the due replies as if this many members had the write.
std::vector<Reply> TakeDue(HeldReplies* held, uint64_t now_ms, size_t holders) {
  std::vector<Reply> replies;
  held->TakeDue(
      now_ms, [holders](const Timestamp&) { return holders; }, &replies);
  return replies;
}

TEST(HeldReplies, AReplyWaitsForEnoughReplicas) {
  HeldReplies held(10);
  held.Add(ProposalFor(2), WriteResult());
  EXPECT_TRUE(TakeDue(&held, 10, 1).empty());
  const std::vector<Reply> replies = TakeDue(&held, 11, 2);
  ASSERT_EQ(replies.size(), 1u);
  EXPECT_EQ(replies[0].id, 7u);
  ASSERT_TRUE(replies[0].result.ok());
  EXPECT_EQ(replies[0].result->replicas, 2u);
  EXPECT_TRUE(held.replies().empty());
}

TEST(HeldReplies, ReturnsReplicasPendingAtTheDeadline) {
  HeldReplies held(10);
  held.Add(ProposalFor(3, 50), WriteResult());
  EXPECT_TRUE(TakeDue(&held, 49, 2).empty());
  const std::vector<Reply> replies = TakeDue(&held, 50, 2);
  ASSERT_EQ(replies.size(), 1u);
  EXPECT_EQ(ErrorReason(replies[0].result.status()), "REPLICAS_PENDING");
}

TEST(HeldReplies, AShutdownEndsAllWaits) {
  HeldReplies held(10);
  held.Add(ProposalFor(3), WriteResult());
  held.EndWaits();
  EXPECT_EQ(TakeDue(&held, 0, 1).size(), 1u);
}

TEST(HeldReplies, RejectsMoreReplicasThanMembersAndTooManyWaits) {
  HeldReplies held(1);
  EXPECT_EQ(ErrorReason(held.Check(ProposalFor(4), 3)), "REPLICAS_TOO_MANY");
  EXPECT_TRUE(held.Check(ProposalFor(3), 3).ok());
  held.Add(ProposalFor(3), WriteResult());
  EXPECT_EQ(ErrorReason(held.Check(ProposalFor(3), 3)), "OVERLOADED");
  EXPECT_TRUE(held.Check(ProposalFor(1), 3).ok()) << "a write with `replicas` 1 does not wait";
}

}  // namespace
}  // namespace lamppost::kv
