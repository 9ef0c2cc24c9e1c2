// The scripts testdata/counter_*.txt and testdata/expiry*.txt test amendments in a cluster.
#include "services/kv/core/value/amendments.h"

#include <gtest/gtest.h>

#include <limits>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/value/content_hash.h"

namespace lamppost::kv {
namespace {

class IncrementsTest : public ::testing::Test {
 protected:
  static constexpr int64_t kMin = std::numeric_limits<int64_t>::min();
  static constexpr int64_t kMax = std::numeric_limits<int64_t>::max();

  static Operation Increment(int64_t delta) { return {"x", action::Increment{delta}}; }

  static absl::StatusOr<Amendments> Prepared(int64_t delta, const Version* current) {
    return PrepareAmendment(Increment(delta), {current, current != nullptr, 0, {}, 0, 0});
  }

  // Returns the version of an increment that folds the parts of `finished`.
  static Version Incremented(const Version* current, const Timestamp& timestamp, int64_t delta,
                             const Origin& finished = {}) {
    Version version{timestamp, std::nullopt, {}, {}};
    if (current != nullptr) version.causal_context = {RaisedBy(*current, {}), timestamp.counter};
    const auto may_fold = [&](const Timestamp& last) { return last.origin == finished; };
    Amend(Increment(delta), current, *Prepared(delta, current), 0, may_fold, &version);
    return version;
  }

  // Merges in both orders, and returns the result as a version with this timestamp.
  static Version Merged(const Version& a, const Version& b, const Timestamp& timestamp) {
    const auto no_loss = [](const Version&, const Version&) { ADD_FAILURE() << "a loss was reported"; };
    const action::StoreMerge merged = MergeAmendments(a, b, 0, no_loss);
    EXPECT_EQ(MergeAmendments(b, a, 0, no_loss).amendments, merged.amendments);
    Version version{timestamp, merged.value, {RaisedBy(a, RaisedBy(b, {})), timestamp.counter}, {}};
    version.amendments = merged.amendments;
    return version;
  }

  const Origin a1_{"A", 1}, a2_{"A", 2}, b1_{"B", 1}, b2_{"B", 2};
};

TEST_F(IncrementsTest, AcceptsOnlyTheShortestDecimalForm) {
  for (const int64_t number : {kMin, int64_t{-1}, int64_t{0}, int64_t{10}, kMax})
    EXPECT_EQ(IntegerOf({Value::Kind::kText, absl::StrCat(number)}), number);
  for (const char* text :
       {"", "-", "-0", "+1", "01", " 1", "1\n", "1.0", "1e3", "0x1", "9223372036854775808"})
    EXPECT_EQ(IntegerOf({Value::Kind::kText, text}), std::nullopt) << text;
  EXPECT_EQ(IntegerOf({Value::Kind::kData, "1"}), std::nullopt);
}

TEST_F(IncrementsTest, KeepsTheExactSumBeyond64Bits) {
  for (const int64_t limit : {kMin, kMax}) {
    const Version a = Incremented(nullptr, {1, a1_}, limit);
    const int64_t outwards = limit < 0 ? -1 : 1;
    EXPECT_EQ(ErrorReason(Prepared(outwards, &a).status()), "COUNTER_OVERFLOW");
    const Version both = Merged(a, Incremented(nullptr, {1, b1_}, limit), {2, a1_});
    EXPECT_EQ(both.value->bytes, absl::StrCat(limit));
    EXPECT_EQ(AmendmentsOf(both).increments.Sum(), absl::int128(limit) * 2);
    const Version back = Incremented(&both, {3, a2_}, -outwards * kMax);
    EXPECT_EQ(AmendmentsOf(Incremented(&back, {4, a2_}, -outwards * kMax)).increments.Sum(),
              limit < 0 ? -2 : 0);
  }
}

TEST_F(IncrementsTest, ConcurrentFoldsOfDifferentPartsCountEachIncrementOnce) {
  const Version first = Incremented(nullptr, {1, a1_}, 1);
  const Version common = Incremented(&first, {2, b1_}, 10);
  const Version at_a = Incremented(&common, {3, a2_}, 100, a1_);
  const Version merged = Merged(at_a, Incremented(&common, {4, b2_}, 1000, b1_), {5, b2_});
  EXPECT_EQ(merged.value->bytes, "1111");
  // A has incremented again on top of its own fold, which the first merge has undone.
  EXPECT_EQ(Merged(merged, Incremented(&at_a, {6, a2_}, 10000), {7, a2_}).value->bytes, "11111");
}

TEST_F(IncrementsTest, StoresAndHashesTheParts) {
  const Version one = Incremented(nullptr, {1, a1_}, -3);
  const Version version = Incremented(&one, {2, b1_}, 5, a1_);
  EXPECT_EQ(*DecodeVersion(EncodeVersion(version)), version);
  Version other = version;
  other.amendments = Incremented(nullptr, {2, b1_}, 2).amendments;
  EXPECT_NE(ContentHash::PartOf("x", other), ContentHash::PartOf("x", version));
}

TEST_F(IncrementsTest, RejectsDamagedAndForgedStates) {
  const Version version = Incremented(nullptr, {5, a1_}, 1);
  for (size_t size = 1; size < version.amendments.size(); ++size) {
    Version cut = version;
    cut.amendments.resize(size);
    EXPECT_FALSE(DecodeVersion(EncodeVersion(cut)).ok()) << size;
  }
  Version before_its_increment = version;
  before_its_increment.timestamp.counter = 4;
  EXPECT_FALSE(HasValidAmendments(before_its_increment));
  EXPECT_FALSE(HasValidAmendments(Incremented(nullptr, {5, {"\xff", 1}}, 1)));
}

}  // namespace
}  // namespace lamppost::kv
