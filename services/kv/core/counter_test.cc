// The scripts testdata/counter_*.txt test counters in a cluster.
#include "services/kv/core/counter.h"

#include <gtest/gtest.h>

#include <limits>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/kv/core/content_hash.h"
#include "services/kv/core/record.h"

namespace lamppost::kv {
namespace {

class CounterTest : public ::testing::Test {
 protected:
  static constexpr int64_t kMin = std::numeric_limits<int64_t>::min();
  static constexpr int64_t kMax = std::numeric_limits<int64_t>::max();

  // Returns the version of an increment that folds the parts of `finished`.
  static Version Incremented(const Version* current, const Timestamp& timestamp, int64_t delta,
                             const Origin& finished = {}) {
    CounterState state = *PrepareIncrement("x", current, delta, 0);
    state.Add(timestamp, delta, [&](const Timestamp& last) { return last.origin == finished; });
    Version version{timestamp, Value{Value::Kind::kText, absl::StrCat(state.ClampedSum())}, {}, {}};
    if (current != nullptr) version.causal_context = {RaisedBy(*current, {}), timestamp.counter};
    version.counter_state = EncodeCounterState(state);
    return version;
  }

  // Merges in both orders, and returns the result as a version with this timestamp.
  static Version Merged(const Version& a, const Version& b, const Timestamp& timestamp) {
    const auto no_loss = [](const Version&, const Version&) { ADD_FAILURE() << "a loss was reported"; };
    const Operation merged = MergeCounters("x", a, b, no_loss).value();
    EXPECT_EQ(MergeCounters("x", b, a, no_loss).value().counter_state, merged.counter_state);
    Version version{timestamp, merged.value, {RaisedBy(a, RaisedBy(b, {})), timestamp.counter}, {}};
    version.counter_state = merged.counter_state;
    return version;
  }

  const Origin a1_{"A", 1}, a2_{"A", 2}, b1_{"B", 1}, b2_{"B", 2};
};

TEST_F(CounterTest, AcceptsOnlyTheShortestDecimalForm) {
  for (const int64_t number : {kMin, int64_t{-1}, int64_t{0}, int64_t{10}, kMax})
    EXPECT_EQ(IntegerOf({Value::Kind::kText, absl::StrCat(number)}), number);
  for (const char* text :
       {"", "-", "-0", "+1", "01", " 1", "1\n", "1.0", "1e3", "0x1", "9223372036854775808"})
    EXPECT_EQ(IntegerOf({Value::Kind::kText, text}), std::nullopt) << text;
  EXPECT_EQ(IntegerOf({Value::Kind::kData, "1"}), std::nullopt);
}

TEST_F(CounterTest, KeepsTheExactSumBeyond64Bits) {
  for (const int64_t limit : {kMin, kMax}) {
    const Version a = Incremented(nullptr, {1, a1_}, limit);
    const int64_t outwards = limit < 0 ? -1 : 1;
    EXPECT_EQ(ErrorReason(PrepareIncrement("x", &a, outwards, 0).status()), "COUNTER_OVERFLOW");
    const Version both = Merged(a, Incremented(nullptr, {1, b1_}, limit), {2, a1_});
    EXPECT_EQ(both.value->bytes, absl::StrCat(limit));
    EXPECT_EQ(CounterStateOf(both).Sum(), absl::int128(limit) * 2);
    const Version back = Incremented(&both, {3, a2_}, -outwards * kMax);
    EXPECT_EQ(CounterStateOf(Incremented(&back, {4, a2_}, -outwards * kMax)).Sum(), limit < 0 ? -2 : 0);
  }
}

TEST_F(CounterTest, ConcurrentFoldsOfDifferentPartsCountEachIncrementOnce) {
  const Version first = Incremented(nullptr, {1, a1_}, 1);
  const Version common = Incremented(&first, {2, b1_}, 10);
  const Version at_a = Incremented(&common, {3, a2_}, 100, a1_);
  const Version merged = Merged(at_a, Incremented(&common, {4, b2_}, 1000, b1_), {5, b2_});
  EXPECT_EQ(merged.value->bytes, "1111");
  // A has continued with its own fold, which the merge has undone.
  EXPECT_EQ(Merged(merged, Incremented(&at_a, {6, a2_}, 10000), {7, a2_}).value->bytes, "11111");
}

TEST_F(CounterTest, StoresAndHashesTheParts) {
  const Version one = Incremented(nullptr, {1, a1_}, -3);
  const Version version = Incremented(&one, {2, b1_}, 5, a1_);
  EXPECT_EQ(*DecodeVersion(EncodeStored(version)), version);
  Version other = version;
  other.counter_state = Incremented(nullptr, {2, b1_}, 2).counter_state;
  EXPECT_NE(ContentHash::PartOf("x", other), ContentHash::PartOf("x", version));
}

TEST_F(CounterTest, RejectsDamagedAndForgedStates) {
  const Version version = Incremented(nullptr, {5, a1_}, 1);
  for (size_t size = 1; size < version.counter_state.size(); ++size) {
    Version cut = version;
    cut.counter_state.resize(size);
    EXPECT_FALSE(DecodeVersion(EncodeVersion(cut)).ok()) << size;
  }
  Version before_its_increment = version;
  before_its_increment.timestamp.counter = 4;
  EXPECT_FALSE(HasValidCounterState(before_its_increment));
  EXPECT_FALSE(HasValidCounterState(Incremented(nullptr, {5, {"\xff", 1}}, 1)));
}

}  // namespace
}  // namespace lamppost::kv
