// Simulates hundreds of random clusters, and all plans that once revealed a bug.
#include <algorithm>
#include <filesystem>
#include <iostream>
#include <string>
#include <utility>
#include <vector>

#include "gtest/gtest.h"
#include "tests/oracle/oracle.h"
#include "tests/sim/faults.h"
#include "tests/sim/plan_text.h"
#include "tests/sim/play.h"
#include "third_party/compat/library_log.h"

namespace lamppost::sim {
namespace {

constexpr uint64_t kSeeds = 400;  // ./run soak runs more.
constexpr char kRegressions[] = "tests/sim/regressions";

TEST(SweepTest, EveryInvariantHoldsUnderAllFaults) {
  SetLibraryLogHandler(nullptr);  // Flipped bits make messages unreadable on purpose.
  Sweep sweep;
  sweep.seeds = kSeeds;
  sweep.threads = 2;
  sweep.on_played = [](uint64_t seed, const Played& played) {
    EXPECT_TRUE(played.IsGood()) << "seed " << seed << ":\n"
                                 << played.DescribeProblems() << "print all events:  ./run soak --replay "
                                 << seed;
    return true;
  };
  const SweepSummary summary = sim::Run(sweep);
  std::cout << ToText(summary);
  EXPECT_EQ(summary.seeds, kSeeds);
  // A sweep proves nothing if the faults do not occur or the checks compare nothing.
  for (const Fault& fault : Faults()) {
    const auto struck = summary.tally.strikes.find(fault.name);
    EXPECT_TRUE(struck != summary.tally.strikes.end() && struck->second >= 5)
        << fault.name << " had an effect in too few runs";
  }
  for (size_t i = 0; i < kRates; ++i)
    EXPECT_GE(summary.tally.rates[i], 100u) << NameOf(static_cast<Rate>(i)) << " affected too few messages";
  // The runs must also collect tombstones, and need the kinds of recovery that this makes necessary.
  for (const auto& [what, at_least] : {std::pair<const char*, uint64_t>{"tombstones collected", 10000},
                                       {"full Syncs", 50},
                                       {"evictions", 1000},
                                       {"events of several frames", 1000},
                                       {"writes that share an event", 300},
                                       {"writes that share a header", 200},
                                       {"elements dropped", 1000},
                                       {"commits during a recount", 100},
                                       {"values removed by a full Sync", 1},
                                       {"versions dropped without a member", 100},
                                       {"repairs", 1},
                                       {"batches lost with sync", 100},
                                       {"batches lost with interval", 200},
                                       {"stores set aside", 5}}) {
    const auto counted = summary.tally.other.find(what);
    EXPECT_TRUE(counted != summary.tally.other.end() && counted->second >= at_least) << "too few " << what;
  }
  // A fault has no effect if its nodes are down until the end, for example. This must be rare.
  const auto idle = summary.tally.other.find("planned faults without effect");
  EXPECT_TRUE(idle == summary.tally.other.end() || idle->second <= kSeeds / 50);
  for (const char* invariant :
       {"I1",     "I2",        "I3",       "I4",       "I5",      "I6",       "I7",     "I8",
        "I10",    "I11",       "I12",      "I13",      "I14",     "I15",      "I16",    "I17",
        "fences", "replicas",  "watch",    "expiry",   "members", "counters", "model",  "conditions",
        "hybrid", "readiness", "elements", "replaced", "outputs", "oracle",   "stable", "floors"}) {
    // These are checked only when a commit fails, a request meets an unready node, or a store is set aside.
    const bool is_rare = invariant == std::string("I13") || invariant == std::string("readiness");
    const uint64_t at_least =
        invariant == std::string("replaced") ? kSeeds / 20 : (is_rare ? kSeeds / 10 : kSeeds);
    const auto checked = summary.tally.checked.find(invariant);
    EXPECT_TRUE(checked != summary.tally.checked.end() && checked->second >= at_least)
        << invariant << " was checked too rarely";
  }
}

TEST(RegressionTest, AllStoredPlansRunWithoutViolations) {
  int played_count = 0;
  for (const auto& entry : std::filesystem::directory_iterator(kRegressions)) {
    if (entry.path().extension() != ".plan") continue;
    const absl::StatusOr<Plan> plan = ReadPlan(entry.path());
    ASSERT_TRUE(plan.ok()) << entry.path() << ": " << plan.status();
    const Played played = Play(*plan);
    EXPECT_TRUE(played.result.violations.empty()) << entry.path() << ":\n" << played.DescribeProblems();
    ++played_count;
  }
  EXPECT_GE(played_count, 3);
}

// tests/sim/exemptions has a shortest history for each exemption.
TEST(ExemptionTest, EachExemptionIsNeeded) {
  for (const std::string& exemption : oracle::Oracle::Exemptions()) {
    absl::StatusOr<Plan> plan = ReadPlan("tests/sim/exemptions/" + exemption + ".plan");
    ASSERT_TRUE(plan.ok()) << plan.status();
    const Played played = Play(*plan);
    EXPECT_TRUE(played.result.violations.empty()) << exemption << ":\n" << played.DescribeProblems();
    plan->without = exemption;
    EXPECT_TRUE(Play(*plan).Violates("oracle")) << exemption;
  }
}

}  // namespace
}  // namespace lamppost::sim
