// Tests of the simulator itself: runs are reproducible, plans survive the conversion to text, the shrinker
// keeps the failure, and disks lose exactly what they should.
#include <algorithm>
#include <set>
#include <sstream>
#include <string>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"
#include "tests/sim/disk.h"
#include "tests/sim/draw_plan.h"
#include "tests/sim/faults.h"
#include "tests/sim/plan_text.h"
#include "tests/sim/play.h"
#include "tests/sim/shrink.h"

namespace lamppost::sim {
namespace {

TEST(DeterminismTest, TheSameSeedAndItsPlanAsTextGiveTheSameRun) {
  std::set<uint64_t> hashes;
  for (uint64_t seed = 1; seed <= 25; ++seed) {
    const Plan plan = DrawPlan(seed);
    const absl::StatusOr<Plan> read = FromText(ToText(DrawPlan(seed)));
    ASSERT_TRUE(read.ok()) << read.status();
    EXPECT_EQ(ToText(*read), ToText(plan));
    const Played one = Play(plan);
    const Played two = Play(*read);
    EXPECT_EQ(one.trace_hash, two.trace_hash) << "seed " << seed;
    EXPECT_EQ(one.result.events, two.result.events) << "seed " << seed;
    EXPECT_TRUE(one.result.tally == two.result.tally) << "seed " << seed;
    hashes.insert(one.trace_hash);
  }
  EXPECT_EQ(hashes.size(), 25u) << "different seeds must give different runs";
}

TEST(DeterminismTest, TracingDoesNotChangeTheRun) {
  std::ostringstream trace;
  const Plan plan = DrawPlan(3);
  EXPECT_EQ(Play(plan).trace_hash, Play(plan, &trace, TraceText::Detail::kAll).trace_hash);
  EXPECT_GT(trace.str().size(), 1000u);
}

TEST(PlanTextTest, RejectsAnInvalidLineWithItsNumber) {
  for (const char* line :
       {"nodes 0", "nodes 27", "nodes", "colour red", "rate drop", "rate doom 5", "latency_us 9 1",
        "strike 5 meteor node=A", "strike 5 kill node=Z", "do 5 client=0 node=A put",
        "do x client=0 node=A get k1", "do 5 client=9 node=A put k1", "durability maybe", "carriage pigeon",
        "shape ring", "do 5 client=0 node=A add k1 items=a", "strike 5 hand-over node=A"}) {
    const absl::StatusOr<Plan> plan = FromText(absl::StrCat("# a plan\n", line, "\n"));
    ASSERT_FALSE(plan.ok()) << line;
    EXPECT_TRUE(absl::StrContains(plan.status().message(), "line 2")) << plan.status();
  }
}

TEST(DrawPlanTest, CoversAllNodeCountsAndFaults) {
  std::set<size_t> nodes;
  std::set<std::string> faults;
  size_t without_strikes = 0;
  for (uint64_t seed = 1; seed <= 400 * kShapes; ++seed) {
    const Plan plan = DrawPlan(seed);
    nodes.insert(plan.nodes);
    if (plan.IsPair()) continue;
    for (const Strike& strike : plan.strikes) faults.insert(strike.fault);
    without_strikes += plan.strikes.empty() ? 1 : 0;
    EXPECT_FALSE(plan.client_operations.empty());
  }
  EXPECT_EQ(*nodes.begin(), 2u);
  EXPECT_EQ(*nodes.rbegin(), 9u);
  EXPECT_EQ(faults.size(), Faults().size()) << "some faults are in no plan";
  EXPECT_GT(without_strikes, 20u);
  EXPECT_LT(without_strikes, 200u);
}

TEST(FaultsTest, DoesNotCountAFaultWithoutEffect) {
  Plan plan;
  plan.faults_end_ms = 1000;
  // While the disk of A is damaged, the disk of B must not lose data.
  plan.strikes = {{500, "damage", 0, 0, 50, 3}, {500, "rot", 1, 0, 50, 0}};
  const Tally tally = Play(plan).result.tally;
  EXPECT_EQ(tally.strikes.at("damage"), 1u);
  EXPECT_EQ(tally.strikes.at("rot"), 0u);
}

TEST(ShrinkTest, RemovesPartsThatTheFailureDoesNotNeed) {
  Plan plan = DrawPlan(6);
  plan.nodes = 5;
  plan.strikes = {{100, "kill", 1, 0, 50, 0}, {200, "pause", 2, 0, 50, 0}, {300, "kill", 0, 0, 50, 0}};
  const StillFails still_fails = [](const Plan& smaller) {
    const auto is_kill_of_a = [](const Strike& strike) { return strike.fault == "kill" && strike.node == 0; };
    return std::any_of(smaller.strikes.begin(), smaller.strikes.end(), is_kill_of_a) &&
           smaller.client_operations.size() >= 2;
  };
  const Plan small = Shrink(plan, still_fails, 5000);
  EXPECT_TRUE(still_fails(small));
  EXPECT_EQ(small.strikes.size(), 1u);
  EXPECT_EQ(small.client_operations.size(), 2u);
  EXPECT_EQ(small.nodes, 2u);
  EXPECT_EQ(small.rates, (std::array<uint64_t, kRates>{}));
}

class DiskTest : public ::testing::Test {
 protected:
  absl::Status Put(const std::string& key, const std::string& value, kv::Durability durability) {
    kv::WriteBatch batch;
    batch.Put(kv::Space::kData, key, value);
    return disk_.Commit(batch, durability);
  }
  std::string Get(const std::string& key) {
    const auto found = disk_.Get(kv::Space::kData, key);
    return !found.ok() ? "damaged" : found->value_or("absent");
  }
  Disk disk_;
};

TEST_F(DiskTest, LosesTheLatestDirtyWritesOnPowerFailure) {
  ASSERT_TRUE(Put("k", "1", kv::Durability::kSync).ok());
  ASSERT_TRUE(Put("k", "2", kv::Durability::kInterval).ok());
  ASSERT_TRUE(Put("k", "3", kv::Durability::kInterval).ok());
  ASSERT_TRUE(Put("j", "3", kv::Durability::kInterval).ok());
  EXPECT_EQ(disk_.dirty(), 3u);
  disk_.LosePower(2);
  EXPECT_EQ(Get("k"), "2");
  EXPECT_EQ(Get("j"), "absent");
  EXPECT_EQ(disk_.dirty(), 0u) << "after a power failure, the remaining batches are durable";
}

TEST_F(DiskTest, FsyncsOnlyWritesUpToTheMark) {
  ASSERT_TRUE(Put("k", "1", kv::Durability::kInterval).ok());
  const uint64_t mark = disk_.FsyncMark();
  ASSERT_TRUE(Put("k", "2", kv::Durability::kInterval).ok());
  ASSERT_TRUE(disk_.FsyncUpTo(mark).ok());
  EXPECT_EQ(disk_.dirty(), 1u);
  disk_.LosePower(1);
  EXPECT_EQ(Get("k"), "1");
}

TEST_F(DiskTest, ExcludesDirtyWritesFromADurableCopy) {
  ASSERT_TRUE(Put("k", "1", kv::Durability::kSync).ok());
  ASSERT_TRUE(Put("k", "2", kv::Durability::kInterval).ok());
  EXPECT_EQ(**disk_.Copy()->Get(kv::Space::kData, "k"), "2");
  EXPECT_EQ(**disk_.DurableCopy()->Get(kv::Space::kData, "k"), "1");
  EXPECT_EQ(Get("k"), "2");
}

TEST_F(DiskTest, MakesEarlierWritesDurableWithASynchronousCommit) {
  ASSERT_TRUE(Put("k", "1", kv::Durability::kInterval).ok());
  ASSERT_TRUE(Put("j", "1", kv::Durability::kSync).ok());
  EXPECT_EQ(disk_.dirty(), 0u);
}

TEST_F(DiskTest, RejectsWritesAfterAFailureUntilARestart) {
  disk_.FailNext(Disk::Failure::kWritten);
  EXPECT_FALSE(Put("k", "1", kv::Durability::kSync).ok());
  EXPECT_EQ(Get("k"), "1") << "the batch must be in the page cache";
  EXPECT_EQ(disk_.dirty(), 1u) << "the batch must not count as durable";
  EXPECT_FALSE(Put("k", "2", kv::Durability::kSync).ok());
  disk_.Restarted();
  disk_.FailNext(Disk::Failure::kNotWritten);
  EXPECT_FALSE(Put("k", "3", kv::Durability::kSync).ok());
  EXPECT_EQ(Get("k"), "1");
}

TEST_F(DiskTest, ReportsDamageUntilTheKeyIsOverwritten) {
  ASSERT_TRUE(Put("k", "1", kv::Durability::kSync).ok());
  Random random(1);
  ASSERT_TRUE(disk_.DamageOne(kv::Space::kData, &random));
  EXPECT_EQ(Get("k"), "damaged");
  EXPECT_EQ(disk_.Scan(kv::Space::kData, "", "")->status().code(), absl::StatusCode::kDataLoss);
  EXPECT_FALSE(disk_.Snapshot()->Get(kv::Space::kData, "k").ok());
  EXPECT_FALSE(disk_.Copy()->Get(kv::Space::kData, "k").ok()) << "a copy must contain the damage";
  ASSERT_TRUE(Put("k", "2", kv::Durability::kSync).ok());
  EXPECT_EQ(Get("k"), "2");
}

}  // namespace
}  // namespace lamppost::sim
