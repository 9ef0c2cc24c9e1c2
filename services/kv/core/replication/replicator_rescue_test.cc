// Tests that a node merges the writes of a lost store only if no client has written since, and that it merges
// them all at once.
#include <gtest/gtest.h>

#include <memory>
#include <string>
#include <utility>

#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/testing/operations.h"
#include "services/kv/core/testing/replicator_fixture.h"

namespace lamppost::kv {
namespace {

// Both nodes have a counter with the value 100. A has added 1000 while B was down, and has then got a new
// disk.
class ReplicatorRescueTest : public testing::ReplicatorTest {
 protected:
  static constexpr testing::NodeIndex kA = 0, kB = 1;

  void SetUp() override {
    Write(kA, "paid", action::Increment{100});
    Write(kA, "expires", testing::PutText("1", Expiry::After(7000)));
    Settle();
    cluster_.Crash(kB, testing::Notice::kAtOnce);
    Write(kA, "paid", action::Increment{1000});
    whole_.id = 7;
    whole_.store = cluster_.replicator(kA).me();
    whole_.version_vector = cluster_.replicator(kA).version_vector();
    whole_.writes.versions = {
        {"paid", testing::Dump(cluster_.disk(kA), testing::Tombstones::kLeftOut).at("paid")}};
    whole_.writes.memory_bytes = 1;
    cluster_.Crash(kA, testing::Notice::kAtOnce);
    cluster_.wire().clear();
    ASSERT_TRUE(cluster_.Start(kB).ok());
    ReplaceDisk(kA);
  }

  void ReplaceDisk(testing::NodeIndex node) {
    if (cluster_.IsUp(node)) cluster_.Crash(node, testing::Notice::kAtOnce);
    cluster_.ExchangeDisk(node, std::make_unique<MemoryStorage>());
    ASSERT_TRUE(cluster_.Start(node).ok());
    Settle();
    Settle();
  }
  void Write(testing::NodeIndex node, std::string key, Action action) {
    Proposal proposal;
    proposal.operations.emplace_back(std::move(key), std::move(action));
    proposal.is_undoable = true;
    cluster_.Run(node, [&](Replicator* replicator) { replicator->Propose(proposal); });
    ASSERT_TRUE(recorder_.last_reply.ok()) << recorder_.last_reply.status();
  }
  // Returns "merged", "held", or the reason of the error.
  std::string Send(const RescuePart& part, testing::NodeIndex node = kB) {
    absl::StatusOr<bool> is_merged;
    EXPECT_TRUE(cluster_.Follow(node, part.version_vector.Max()));
    cluster_.Run(node, [&](Replicator* replicator) { is_merged = replicator->Rescue(part); });
    return !is_merged.ok() ? ErrorReason(is_merged.status()) : *is_merged ? "merged" : "held";
  }
  RescuePart FirstPart() const {
    RescuePart part = whole_;
    part.is_last = false;
    return part;
  }
  RescuePart EmptyEnd() const { return {whole_.id, 1, true, whole_.store, whole_.version_vector, {}}; }
  std::string TextAt(testing::NodeIndex node, const std::string& key) const {
    const auto versions = testing::Dump(cluster_.disk(node), testing::Tombstones::kLeftOut);
    return versions.contains(key) ? versions.at(key).value->bytes : "(none)";
  }

  RescuePart whole_;
};

TEST_F(ReplicatorRescueTest, MergesAfterTheNodesHaveCleanedUp) {
  ASSERT_FALSE(cluster_.replicator(kB).data_state().key_gc_watermark.IsCoveredBy(whole_.version_vector));
  EXPECT_EQ(Send(whole_), "merged");
  Settle();
  Write(kA, "paid", action::Increment{1});
  EXPECT_EQ(TextAt(kA, "paid"), "1101");
}

TEST_F(ReplicatorRescueTest, EveryLaterDiskKnowsThatAClientHasWritten) {
  Write(kB, "gone", testing::PutText("1", Expiry::After(10)));
  Settle();
  ASSERT_FALSE(testing::Dump(cluster_.disk(kB), testing::Tombstones::kIncluded).contains("gone"));
  EXPECT_EQ(Send(whole_, kA), reasons::kRescueTooLate);
  for (const testing::NodeIndex node : {kB, kA}) {
    ReplaceDisk(node);
    cluster_.Crash(node, testing::Notice::kAtOnce);
    ASSERT_TRUE(cluster_.Start(node).ok());
    Settle();
    EXPECT_EQ(Send(whole_, node), reasons::kRescueTooLate);
    EXPECT_EQ(TextAt(node, "paid"), "100");
  }
}

TEST_F(ReplicatorRescueTest, ChangesNothingIfAClientWritesBetweenTwoParts) {
  EXPECT_EQ(Send(FirstPart()), "held");
  Write(kB, "paid", action::Increment{1});
  EXPECT_EQ(Send(EmptyEnd()), reasons::kRescueTooLate);
  EXPECT_EQ(TextAt(kB, "paid"), "101");
}

TEST_F(ReplicatorRescueTest, AnInterruptedRescueBeginsAgainAndEachPartMayBeRepeated) {
  EXPECT_EQ(Send(FirstPart()), "held");
  cluster_.Advance(Rescuer::kIdleMsMax);
  Settle();
  EXPECT_EQ(Send(EmptyEnd()), reasons::kRescueInterrupted);
  for (int attempt = 0; attempt < 2; ++attempt) EXPECT_EQ(Send(FirstPart()), "held");
  for (int attempt = 0; attempt < 2; ++attempt) EXPECT_EQ(Send(EmptyEnd()), "merged");
  EXPECT_EQ(TextAt(kB, "paid"), "1100");
}

TEST_F(ReplicatorRescueTest, MergesEarlyIfTheMemoryIsShortAndTakesItsRewritesForNoClient) {
  RescuePart first = FirstPart();
  first.writes.memory_bytes = uint64_t{1} << 63;
  first.writes.rewrites.emplace_back().operations.emplace_back("expires", testing::PutText("2"));
  EXPECT_EQ(Send(first), "merged");
  EXPECT_EQ(Send(EmptyEnd()), "merged");
  Settle();
  EXPECT_EQ(TextAt(kA, "paid"), "1100");
  EXPECT_EQ(TextAt(kA, "expires"), "2");
}

TEST_F(ReplicatorRescueTest, ASecondStoreIsTooLateAfterTheFirstOne) {
  EXPECT_EQ(Send(whole_), "merged");
  Settle();
  ++whole_.id;
  for (const testing::NodeIndex node : {kA, kB}) EXPECT_EQ(Send(whole_, node), reasons::kRescueTooLate);
}

TEST_F(ReplicatorRescueTest, AWriteCountsUnlessItsClientCanGetNoReply) {
  cluster_.Run(kB, [](Replicator* replicator) { replicator->pair()->LogUndoableWrites(true); });
  Write(kB, "unconfirmed", testing::PutText("1"));
  EXPECT_EQ(Send(whole_), reasons::kRescueTooLate);
  cluster_.Run(kB, [](Replicator* replicator) { replicator->pair()->DiscountUnconfirmed(); });
  EXPECT_EQ(Send(FirstPart()), "held");

  Write(kB, "confirmed", testing::PutText("1"));
  cluster_.Run(kB, [](Replicator* replicator) { replicator->pair()->Confirm(UINT64_MAX); });
  Write(kB, "unconfirmed", testing::PutText("2"));
  cluster_.Run(kB, [](Replicator* replicator) { replicator->pair()->DiscountUnconfirmed(); });
  EXPECT_EQ(Send(EmptyEnd()), reasons::kRescueTooLate);
}

}  // namespace
}  // namespace lamppost::kv
