#include "services/kv/core/value/version.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <cstdint>
#include <optional>
#include <random>
#include <vector>

#include "services/kv/core/testing/samples.h"
#include "services/kv/core/value/version_vector.h"

namespace lamppost::kv {
namespace {

const Origin kA1{"A", uint64_t{1} << 32 | 7};
const Origin kA2{"A", uint64_t{2} << 32 | 3};
const Origin kB1{"B", uint64_t{1} << 32 | 5};

TEST(VersionVectorTest, ReturnsZeroForAnUnknownOrigin) {
  EXPECT_EQ(VersionVector().At(kA1), 0u);
  EXPECT_EQ((VersionVector{{kA2, 5}}).At(kA1), 0u) << "another incarnation is another origin";
  EXPECT_TRUE(VersionVector().Covers({0, kA1}));
  EXPECT_FALSE(VersionVector().Covers({1, kA1}));
}

TEST(VersionVectorTest, RaiseNeverLowersACounter) {
  VersionVector version_vector{{kA1, 5}};
  version_vector.Raise(kA1, 3);
  EXPECT_EQ(version_vector.At(kA1), 5u);
  version_vector.Raise(kA1, 6);
  EXPECT_EQ(version_vector.At(kA1), 6u);
  version_vector.RaiseAll({{kA1, 1}, {kB1, 2}});
  EXPECT_EQ(version_vector, (VersionVector{{kA1, 6}, {kB1, 2}}));
}

TEST(VersionVectorTest, RaiseAllMergesExistingAndNewOrigins) {
  VersionVector version_vector{{kA2, 5}};
  version_vector.RaiseAll({{kA1, 1}, {kA2, 4}, {kB1, 2}});
  EXPECT_EQ(version_vector, (VersionVector{{kA1, 1}, {kA2, 5}, {kB1, 2}}));
  VersionVector none;
  none.RaiseAll(version_vector);
  EXPECT_EQ(none, version_vector);
  none.RaiseAll(none);
  none.RaiseAll({});
  EXPECT_EQ(none, version_vector);
}

TEST(VersionVectorTest, OfAcceptsUnsortedAndRepeatedEntries) {
  EXPECT_EQ(VersionVector::Of({}), VersionVector());
  EXPECT_EQ(VersionVector::Of({{kB1, 2}, {kA2, 0}, {kA1, 5}, {kA1, 6}, {kB1, 1}}),
            (VersionVector{{kA1, 6}, {kA2, 0}, {kB1, 2}}));
}

TEST(VersionVectorTest, CoversTimestampsUpToTheOriginsCounter) {
  const VersionVector version_vector{{kA1, 5}};
  EXPECT_TRUE(version_vector.Covers({5, kA1}));
  EXPECT_FALSE(version_vector.Covers({6, kA1}));
  EXPECT_FALSE(version_vector.Covers({5, kA2}));
}

TEST(VersionVectorTest, IsCoveredByComparesEveryOrigin) {
  EXPECT_TRUE(VersionVector().IsCoveredBy(VersionVector()));
  EXPECT_TRUE(VersionVector().IsCoveredBy({{kA1, 1}}));
  EXPECT_TRUE((VersionVector{{kA1, 0}}).IsCoveredBy(VersionVector()));
  EXPECT_FALSE((VersionVector{{kA1, 1}}).IsCoveredBy(VersionVector()));
  EXPECT_TRUE((VersionVector{{kA1, 1}, {kB1, 2}}).IsCoveredBy({{kA1, 1}, {kB1, 3}}));
  EXPECT_FALSE((VersionVector{{kA1, 1}, {kB1, 2}}).IsCoveredBy({{kA1, 9}, {kB1, 1}}));
  EXPECT_FALSE((VersionVector{{kB1, 2}}).IsCoveredBy({{kA1, 9}, {kA2, 9}}));
  EXPECT_TRUE((VersionVector{{kB1, 2}}).IsCoveredBy({{kA1, 1}, {kA2, 1}, {kB1, 2}}));
  EXPECT_FALSE((VersionVector{{kA2, 2}}).IsCoveredBy({{kA1, 9}, {kB1, 9}}));
}

TEST(VersionVectorTest, KeepsEntriesSortedByOrigin) {
  const VersionVector one{{kB1, 1}, {kA2, 2}, {kA1, 3}};
  const VersionVector other{{kA1, 3}, {kB1, 1}, {kA2, 2}};
  EXPECT_EQ(one, other);
  std::vector<Origin> origins;
  for (const auto& [origin, counter] : one) origins.push_back(origin);
  EXPECT_EQ(origins, (std::vector<Origin>{kA1, kA2, kB1}));
  EXPECT_EQ(ToString(one), "A.1:3 A.2:2 B.1:1");
}

TEST(VersionVectorTest, KeepsAnOriginWithCounterZero) {
  VersionVector version_vector;
  version_vector.Raise(kA2, 0);
  EXPECT_EQ(version_vector.size(), 1u);
  EXPECT_NE(version_vector, VersionVector());
  EXPECT_EQ(version_vector.NewestIncarnation("A"), kA2.incarnation);
}

TEST(VersionVectorTest, ReturnsTheNewestIncarnationAndTheHighestCounter) {
  const VersionVector version_vector{{kA1, 9}, {kA2, 2}, {kB1, 4}};
  EXPECT_EQ(version_vector.NewestIncarnation("A"), kA2.incarnation);
  EXPECT_EQ(version_vector.NewestIncarnation("B"), kB1.incarnation);
  EXPECT_EQ(version_vector.NewestIncarnation("C"), 0u);
  EXPECT_EQ(version_vector.Max(), 9u);
  EXPECT_EQ(VersionVector().Max(), 0u);
}

TEST(VersionVectorTest, VectorsAgreeIfTheyCoverTheSameWrites) {
  const Origin a{"A", 1};
  const Origin b{"B", 1};
  EXPECT_TRUE(Agree({{a, 3}}, {{a, 3}}));
  EXPECT_TRUE(Agree({{a, 3}, {b, 0}}, {{a, 3}})) << "an incarnation without writes";
  EXPECT_FALSE(Agree({{a, 3}}, {{a, 4}}));
  EXPECT_FALSE(Agree({{a, 3}, {b, 1}}, {{a, 3}}));
}

using testing::kA;
using testing::kB;

TEST(Session, IsServedOnlyIfTheVersionVectorCoversIt) {
  EXPECT_TRUE(MayServe({}, {}));
  EXPECT_TRUE(MayServe({{kA, 5}, {kB, 3}}, {{kA, 5}}));
  EXPECT_FALSE(MayServe({{kA, 4}, {kB, 9}}, {{kA, 5}}));
  EXPECT_FALSE(MayServe({{kA, 5}}, {{kA, 5}, {kB, 1}}));
}

TEST(Session, IncludesAVersionOfALaterCommit) {
  VersionVector session = {{kA, 5}};
  RaiseByRead({7, kA}, {{kA, 8}}, &session);
  EXPECT_EQ(session, (VersionVector{{kA, 7}}));
  RaiseByRead({3, kA}, {{kA, 8}}, &session);
  EXPECT_EQ(session, (VersionVector{{kA, 7}}));
}

TEST(Session, ExcludesPartiallySyncedVersions) {
  VersionVector session = {{kA, 5}};
  RaiseByRead({9, kB}, {{kA, 8}, {kB, 2}}, &session);
  EXPECT_EQ(session, (VersionVector{{kA, 5}}));
}

Version At(uint64_t counter, const Origin& origin, const VersionVector& causal_context = VersionVector()) {
  Version version;
  version.timestamp = {counter, origin};
  version.value = Value{Value::Kind::kText, ToString(version.timestamp)};
  version.causal_context = CausalContext(causal_context, counter);
  return version;
}

// Merges the versions one after the other and returns the remaining one.
std::optional<Version> MergeAll(const std::vector<Version>& versions) {
  std::optional<Version> current;
  for (const Version& version : versions) {
    const MergeResult merge = MergeVersions(version, current ? &*current : nullptr);
    if (merge == MergeResult::kReplaces || merge == MergeResult::kReplacesConcurrent) current = version;
  }
  return current;
}

// Returns random versions with few counters and origins, so that equal ones are common.
std::vector<Version> SomeVersions(std::mt19937_64* random) {
  std::vector<Version> versions;
  for (uint64_t i = 0, count = 1 + (*random)() % 6; i < count; ++i) {
    const Origin origin{std::string(1, static_cast<char>('A' + (*random)() % 3)), 1 + (*random)() % 2};
    const uint64_t counter = 1 + (*random)() % 4;
    VersionVector causal_context;
    for (uint64_t k = (*random)() % 3; k > 0; --k) causal_context.Raise(k % 2 ? kA : kB, (*random)() % 5);
    versions.push_back(At(counter, origin, causal_context));
    if ((*random)() % 4 == 0) versions.back().value.reset();
  }
  return versions;
}

TEST(MergeVersionsTest, DoesNotDependOnTheOrderOfArrival) {
  std::mt19937_64 random(1);
  for (int i = 0; i < 5000; ++i) {
    std::vector<Version> versions = SomeVersions(&random);
    const std::optional<Version> expected = MergeAll(versions);
    for (int k = 0; k < 4; ++k) {
      std::shuffle(versions.begin(), versions.end(), random);
      ASSERT_EQ(MergeAll(versions)->timestamp, expected->timestamp);
    }
  }
}

TEST(MergeVersionsTest, IsAssociative) {
  std::mt19937_64 random(2);
  for (int i = 0; i < 5000; ++i) {
    std::vector<Version> versions = SomeVersions(&random);
    const auto middle = versions.begin() + static_cast<std::ptrdiff_t>(random() % (versions.size() + 1));
    const std::optional<Version> left = MergeAll({versions.begin(), middle});
    const std::optional<Version> right = MergeAll({middle, versions.end()});
    std::vector<Version> halves;
    if (left) halves.push_back(*left);
    if (right) halves.push_back(*right);
    ASSERT_EQ(MergeAll(halves)->timestamp, MergeAll(versions)->timestamp);
  }
}

TEST(MergeVersionsTest, IsIdempotent) {
  std::mt19937_64 random(3);
  for (int i = 0; i < 1000; ++i) {
    std::vector<Version> versions = SomeVersions(&random);
    std::vector<Version> twice = versions;
    twice.insert(twice.end(), versions.begin(), versions.end());
    ASSERT_EQ(MergeAll(twice)->timestamp, MergeAll(versions)->timestamp);
  }
  const Version version = At(5, kA);
  EXPECT_EQ(MergeVersions(version, &version), MergeResult::kSame);
}

TEST(MergeVersionsTest, AcceptsAnyVersionForANewKey) {
  EXPECT_EQ(MergeVersions(At(1, kA), nullptr), MergeResult::kReplaces);
}

TEST(MergeVersionsTest, BreaksTiesBetweenEqualCountersByOrigin) {
  const Version a = At(5, kA);
  const Version b = At(5, kB);
  EXPECT_EQ(MergeVersions(b, &a), MergeResult::kReplacesConcurrent);
  EXPECT_EQ(MergeVersions(a, &b), MergeResult::kLosesConcurrent);
  const Version second_incarnation = At(5, {"A", kA.incarnation + 1});
  EXPECT_EQ(MergeVersions(second_incarnation, &a), MergeResult::kReplacesConcurrent);
}

TEST(MergeVersionsTest, DetectsConcurrencyFromTheCausalContext) {
  const Version old = At(5, kA);
  const Version informed = At(9, kB, {{kA, 5}});
  const Version informed_later = At(9, kB, {{kA, 8}});
  const Version uninformed = At(9, kB, {{kA, 4}});
  const Version of_another_incarnation = At(9, kB, {{{"A", 2}, 8}});
  EXPECT_EQ(MergeVersions(informed, &old), MergeResult::kReplaces);
  EXPECT_EQ(MergeVersions(informed_later, &old), MergeResult::kReplaces);
  EXPECT_EQ(MergeVersions(uninformed, &old), MergeResult::kReplacesConcurrent);
  EXPECT_EQ(MergeVersions(of_another_incarnation, &old), MergeResult::kReplacesConcurrent);
  EXPECT_EQ(MergeVersions(old, &informed), MergeResult::kLoses);
  EXPECT_EQ(MergeVersions(old, &uninformed), MergeResult::kLosesConcurrent);
}

TEST(MergeVersionsTest, TreatsTombstonesLikeOtherVersions) {
  Version tombstone = At(5, kA);
  tombstone.value.reset();
  const Version lower = At(4, kB);
  const Version higher = At(6, kB, {{kA, 5}});
  EXPECT_EQ(MergeVersions(tombstone, &lower), MergeResult::kReplacesConcurrent);
  EXPECT_EQ(MergeVersions(lower, &tombstone), MergeResult::kLosesConcurrent);
  EXPECT_EQ(MergeVersions(higher, &tombstone), MergeResult::kReplaces);
}

TEST(CausalContextTest, StoresEachCounterAsALagBehindTheVersion) {
  const CausalContext causal_context({{kA, 3}, {kB, 10}}, 10);
  EXPECT_EQ(causal_context.lags(), (std::vector<CausalContext::Entry>{{kA, 7}, {kB, 0}}));
  EXPECT_TRUE(causal_context.Includes(10, {3, kA}));
  EXPECT_FALSE(causal_context.Includes(10, {4, kA}));
  EXPECT_TRUE(causal_context.Includes(10, {10, kB}));
  EXPECT_FALSE(causal_context.Includes(10, {1, {"C", 1}}));
}

TEST(CausalContextTest, OmitsZeroCountersAndCountersAboveTheVersion) {
  EXPECT_TRUE(CausalContext({{kA, 0}}, 10).lags().empty());
  EXPECT_TRUE(CausalContext({{kA, 11}}, 10).lags().empty());
}

TEST(CausalContextTest, IncludesNothingIfTheLagExceedsTheCounter) {
  const CausalContext forged(std::vector<CausalContext::Entry>{{kA, 11}});
  EXPECT_FALSE(forged.Includes(10, {1, kA}));
  EXPECT_FALSE(forged.Includes(10, {UINT64_MAX, kA}));
}

TEST(IsWithinTest, RequiresCoverageOfTheVersionAndItsCausalContext) {
  const Origin a{"A", 1};
  const Origin b{"B", 1};
  Version version;
  version.timestamp = {10, b};
  version.causal_context = CausalContext(VersionVector{{a, 7}, {b, 9}}, 10);
  EXPECT_TRUE(IsWithin({{a, 7}, {b, 10}}, version));
  EXPECT_TRUE(IsWithin({{a, 99}, {b, 99}}, version));
  EXPECT_FALSE(IsWithin({{a, 7}, {b, 9}}, version)) << "the version itself is not covered";
  EXPECT_FALSE(IsWithin({{a, 6}, {b, 10}}, version)) << "the causal context is not covered";
  const VersionVector raised = RaisedBy(version, {{a, 3}, {b, 12}});
  EXPECT_EQ(raised, (VersionVector{{a, 7}, {b, 12}}));
  EXPECT_TRUE(IsWithin(raised, version));
}

}  // namespace
}  // namespace lamppost::kv
