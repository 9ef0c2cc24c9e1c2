#include "services/kv/core/replication/membership.h"

#include <string>

#include "gtest/gtest.h"
#include "services/common/error.h"
#include "services/kv/core/testing/operations.h"
#include "services/kv/core/testing/parts_fixture.h"

namespace lamppost::kv {
namespace {

using testing::kB;
const Origin kC{"C", uint64_t{1} << 32};

class MembershipTest : public testing::PartsTest {
 protected:
  // Lets a peer answer on a new link.
  bool Answer(PeerIndex index, const SyncAnswer& answer) {
    members_.mutable_peer(index)->mutable_link()->BecomeUp(group_.now_ms);
    return members_.AcceptAnswer(index, answer);
  }
  static SyncMessage MessageFrom(const Origin& sender, uint64_t boot_id) {
    SyncMessage message;
    message.clock = {5, sender};
    message.boot_id = boot_id;
    return message;
  }
};

TEST_F(MembershipTest, AcceptsOnlyTheProcessThatAnswersAtTheMembersAddress) {
  EXPECT_EQ(members_.CheckSender(MessageFrom(kB, 7)), Refusal::kUnknownMember);
  ASSERT_TRUE(Answer(0, AnswerOf("B", {{kB, 1}})));
  EXPECT_EQ(members_.CheckSender(MessageFrom(kB, 7)), Refusal::kNone);
  EXPECT_EQ(members_.CheckSender(MessageFrom(kB, 8)), Refusal::kNotAtAddress);
  data_.AddIncarnation({"B", uint64_t{2} << 32});
  EXPECT_EQ(members_.CheckSender(MessageFrom(kB, 7)), Refusal::kFenced);
}

TEST_F(MembershipTest, CountsTwoAddressesOfOneProcessAsOneMember) {
  ASSERT_TRUE(Answer(0, AnswerOf("B", {})));
  EXPECT_EQ(members_.count(), 3u);
  EXPECT_FALSE(Answer(1, AnswerOf("B", {})));
  EXPECT_EQ(members_.count(), 2u);
  EXPECT_TRUE(members_.peers()[1].is_retired());
}

TEST_F(MembershipTest, KeepsMembersWhoseNamesAreSwappedForAWhile) {
  members_.Apply({"D", {MemberState::kMember, "d", 0}}, {1, kB});
  ASSERT_TRUE(Answer(0, AnswerOf("B", {})));
  ASSERT_TRUE(Answer(2, AnswerOf("D", {})));
  EXPECT_FALSE(Answer(0, AnswerOf("D", {})));
  EXPECT_FALSE(Answer(2, AnswerOf("B", {})));
  EXPECT_EQ(members_.count(), 4u);
  EXPECT_TRUE(Answer(0, AnswerOf("B", {})));
  EXPECT_TRUE(Answer(2, AnswerOf("D", {})));
}

// After each start, the node's own entry in --peers is unidentified, and its host name may still resolve to
// an old address that another member now has.
TEST_F(MembershipTest, UnknownAddressDoesNotTakeTheIdOfAKnownMember) {
  ASSERT_TRUE(Answer(1, AnswerOf("C", {})));
  EXPECT_FALSE(Answer(0, AnswerOf("C", {})));
  EXPECT_TRUE(Answer(1, AnswerOf("C", {})));
  EXPECT_EQ(members_.peers()[0].node_id(), "");
}

TEST_F(MembershipTest, RetiresARecordedAddressOfASeed) {
  members_.Apply({"D", {MemberState::kMember, "d", 0}}, {1, kB});
  const SyncAnswer answer = AnswerOf("D", {{kB, 1}});
  ASSERT_TRUE(Answer(2, answer));
  ASSERT_TRUE(Answer(1, answer)) << "an address from --peers takes precedence";
  ASSERT_TRUE(members_.peers()[2].is_retired());
}

TEST_F(MembershipTest, RecordsAddAndRetirePeers) {
  members_.Apply({"D", {MemberState::kMember, "d", 0}}, {1, kB});
  EXPECT_EQ(members_.count(), 4u);
  EXPECT_EQ(members_.peers().back().address(), "d");
  EXPECT_EQ(group_.output.urgency, Urgency::kMustBeStable);
  members_.Apply({"D", {MemberState::kRemoved, "d", 0}}, {2, kB});
  EXPECT_EQ(members_.count(), 3u);
  EXPECT_EQ(members_.CheckSender(MessageFrom({"D", uint64_t{1} << 32}, 7)), Refusal::kRemoved);
}

TEST_F(MembershipTest, RemovalBarsAllKnownIncarnations) {
  SyncAnswer answer = AnswerOf("B", {});
  answer.incoming = {{{"B", uint64_t{3} << 32}, 1}};
  ASSERT_TRUE(Answer(0, answer));
  EXPECT_EQ(ErrorReason(members_.PlanRemoval("B", Removal::kIfAway).status()), "MEMBER_IS_LIVE");
  const absl::StatusOr<Proposal> removal = members_.PlanRemoval("B", Removal::kForced);
  ASSERT_TRUE(removal.ok());
  const Operation& operation = removal->operations.at(0);
  EXPECT_EQ(operation.key, MemberKey("B"));
  EXPECT_EQ(DecodeMemberRecord(testing::ValuePutBy(operation)->bytes)->barred_birth, uint64_t{3} << 32);
}

TEST_F(MembershipTest, WritesAreStableOnceDurableAtEveryMember) {
  const uint64_t counter = Write("x", "1").version.timestamp.counter;
  Commit();
  ASSERT_TRUE(Answer(0, AnswerOf("B", {{node_.me(), counter}, {kB, counter + 5}})));
  EXPECT_EQ(members_.Stable(), 0u) << "C has not answered";
  EXPECT_EQ(members_.StabilityBlockers().at(0).address, "c");
  ASSERT_TRUE(Answer(1, AnswerOf("C", {{node_.me(), counter - 1}, {kB, counter + 5}, {kC, counter + 5}})));
  data_.RaiseVersionVector({{kB, counter + 5}, {kC, counter + 5}});
  Commit();
  EXPECT_EQ(members_.Stable(), 0u) << "B has no writes of C";
  EXPECT_EQ(members_.StabilityBlockers().at(0).node_id, "B");
  ASSERT_TRUE(Answer(0, AnswerOf("B", data_.version_vector())));
  EXPECT_EQ(members_.Stable(), counter - 1);
  EXPECT_EQ(members_.StabilityBlockers().at(0).node_id, "C");
}

}  // namespace
}  // namespace lamppost::kv
