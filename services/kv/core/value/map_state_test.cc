// tests/merging checks the rules of maps against a model. These tests cover their size and their encoding.
#include "services/kv/core/value/map_state.h"

#include <gtest/gtest.h>

#include <limits>

#include "absl/strings/str_cat.h"
#include "services/common/error.h"
#include "services/kv/core/value/amendments.h"

namespace lamppost::kv {
namespace {

class MapStateTest : public ::testing::Test {
 protected:
  static FieldChange Put(std::string name, std::string text) {
    return {std::move(name), Value{Value::Kind::kText, std::move(text)}};
  }
  static FieldChange Add(std::string name, int64_t delta) { return {std::move(name), std::nullopt, delta}; }

  Version Changed(const Version* current, const std::string& node_id, std::vector<FieldChange> fields,
                  Value::Kind kind = Value::Kind::kMap) {
    const Operation operation("x", action::ChangeFields{{kind, std::move(fields)}});
    Version version{{++counter_, {node_id, 1}}, std::nullopt, {}, {}};
    if (current != nullptr) version.causal_context = {RaisedBy(*current, {}), counter_};
    const auto never = [](const Timestamp&) { return false; };
    const bool is_visible = current != nullptr && current->IsVisible(kNowUnixMs);
    Amend(operation, is_visible ? current : nullptr, *PrepareAmendment(operation, current, kNowUnixMs),
          kNowUnixMs, never, &version);
    return version;
  }

  Version Merged(const Version& a, const Version& b) {
    const action::StoreMerge merged = MergeAmendments(
        a, b, kNowUnixMs,
        [this](const Version&, const Version& loser) { losers_.push_back(ToString(*loser.value)); },
        [](absl::string_view, const Version&, const Version&) {});
    Version version{{++counter_, {"A", 1}}, merged.value, {RaisedBy(a, RaisedBy(b, {})), counter_}, {}};
    version.expires_unix_ms = merged.expires_unix_ms;
    version.amendments = merged.amendments;
    return version;
  }

  static size_t BytesOf(const Version& version) {
    return version.value->bytes.size() + version.amendments.size();
  }

  static constexpr uint64_t kNowUnixMs = 1000;
  std::vector<std::string> losers_;       // Of whole keys.
  uint64_t counter_ = uint64_t{1} << 50;  // As with the hybrid clock, all counters have the same length.
};

TEST_F(MapStateTest, AddedAndDeletedFieldsLeaveNothingBehind) {
  constexpr int kFieldsBetweenMerges = 500;
  Version merged = Changed(nullptr, "A", {Put("kept", "1")});
  size_t first_bytes = 0;
  for (int field = 0; field < 10'000;) {
    Version at[] = {merged, merged};
    for (int i = 0; i < kFieldsBetweenMerges; ++i, ++field) {
      Version* const version = &at[field % 2];
      const char* const node_id = field % 2 == 0 ? "A" : "B";
      const std::string name = absl::StrCat(field);
      *version = Changed(version, node_id, {field % 3 == 0 ? Add(name, 1) : Put(name, "v")});
      *version = Changed(version, node_id, {{name}});
    }
    merged = Merged(at[0], at[1]);
    if (first_bytes == 0) first_bytes = BytesOf(merged);
    ASSERT_EQ(BytesOf(merged), first_bytes);
  }
  EXPECT_EQ(ToString(*merged.value), "{kept=1}");
}

TEST_F(MapStateTest, StoresAShownValueOnlyOnceAndWithinItsCountedSize) {
  std::vector<FieldChange> fields;
  for (int i = 1000; i < 2000; ++i) fields.push_back(Put(absl::StrCat(i), std::string(100, 'v')));
  const Version version = Changed(nullptr, "A", fields);
  EXPECT_LE(BytesOf(version), SizeOfMap(version.value->bytes));
}

TEST_F(MapStateTest, ASumBeyond64BitsIsClampedAndNotLost) {
  constexpr int64_t kMax = std::numeric_limits<int64_t>::max();
  const Version merged =
      Merged(Changed(nullptr, "A", {Add("n", kMax)}), Changed(nullptr, "B", {Add("n", 5)}));
  EXPECT_EQ(ToString(*merged.value), absl::StrCat("{n=", kMax, "}"));
  EXPECT_EQ(ErrorReason(CheckMapChange("x", &*merged.value, {Value::Kind::kMap, {Add("n", 1)}}).status()),
            "COUNTER_OVERFLOW");
  EXPECT_EQ(ToString(*Changed(&merged, "B", {Add("n", -kMax)}).value), "{n=5}");
}

TEST_F(MapStateTest, ANodeKeepsItsWholeSumAfterAConcurrentDeletion) {
  const Version three = Changed(nullptr, "B", {Add("n", 3)});
  EXPECT_EQ(ToString(*Merged(Changed(&three, "A", {{"n"}}), Changed(&three, "B", {Add("n", 1)})).value),
            "{n=4}");
}

TEST_F(MapStateTest, HiddenValuesDoNotPileUpBeyondTheLimit) {
  Version map = Changed(nullptr, "A", {Put("first", "")});
  for (const char* name : {"a", "b", "c", "d"}) {
    const Version loser = Changed(&map, "A", {Put(name, std::string(900'000, 'v'))});
    map = Merged(loser, Changed(&map, "B", {Put(name, "1")}));
    EXPECT_LT(AmendedBytes(map), 2 * kMapBytesMax);
  }
}

TEST_F(MapStateTest, ReportsFieldsThatArriveAfterAnExpiryThatTheyDidNotKnow) {
  Version expired = Changed(nullptr, "A", {Put("a", "1")});
  Amendments amendments = AmendmentsOf(expired);
  amendments.expiries = {{expired.timestamp, kNowUnixMs}};
  expired.amendments = EncodeAmendments(amendments);
  expired.expires_unix_ms = kNowUnixMs;
  EXPECT_FALSE(Merged(expired, Changed(nullptr, "B", {Put("b", "2")})).IsVisible(kNowUnixMs));
  EXPECT_EQ(losers_, std::vector<std::string>{"{b=2}"});
}

// A peer or a damaged disk can supply any bytes.
TEST_F(MapStateTest, DamagedAmendmentsAreRejectedOrCanBeMerged) {
  const Version base = Changed(nullptr, "A", {Put("a", "10"), Put("b", "x")});
  const Version lower = Changed(&base, "A", {Add("a", 1), Put("b", "y")});
  const Version map = Merged(lower, Changed(&base, "B", {Add("a", 2), Put("b", "z")}));
  const Version valid = Merged(map, Changed(nullptr, "C", {Put("member", "")}, Value::Kind::kSet));
  ASSERT_EQ(ToString(*valid.value), "{a=13,b=z}");
  ASSERT_TRUE(HasValidAmendments(valid));
  const Version other = Changed(&base, "D", {Put("b", "w")});
  size_t rejected = 0;
  for (size_t bit = 0; bit < 8 * valid.amendments.size(); ++bit) {
    Version damaged = valid;
    damaged.amendments[bit / 8] ^= static_cast<char>(1 << bit % 8);
    if (!HasValidAmendments(damaged)) {
      ++rejected;
      continue;
    }
    for (const Version& version : {Merged(damaged, other), Changed(&damaged, "A", {Add("a", 1)})})
      EXPECT_TRUE(HasValidAmendments(version) && IsWellFormed(*version.value)) << "bit " << bit;
  }
  EXPECT_GT(rejected, 0u);
  Version without_a_field = valid;
  without_a_field.value = MapOf(Value::Kind::kMap, {{"a", "13"}});
  EXPECT_FALSE(HasValidAmendments(without_a_field));
}

TEST(MapValue, IsWellFormedOnlyWithAscendingUtf8Names) {
  const auto of = [](Value::Kind kind, std::vector<Field> fields) {
    Value value{kind, ""};
    for (const Field& field : fields) AppendField(field, &value.bytes);
    return IsWellFormed(value);
  };
  EXPECT_TRUE(of(Value::Kind::kMap, {{""}, {"a", "\xff", Value::Kind::kData}}));
  EXPECT_FALSE(of(Value::Kind::kMap, {{"b"}, {"a"}}));
  EXPECT_FALSE(of(Value::Kind::kMap, {{"a"}, {"a"}}));
  EXPECT_FALSE(of(Value::Kind::kMap, {{"\xff"}}));
  EXPECT_FALSE(of(Value::Kind::kMap, {{"a", "\xff"}}));
  EXPECT_FALSE(of(Value::Kind::kMap, {{"a", "", Value::Kind::kMap}}));
  EXPECT_FALSE(of(Value::Kind::kSet, {{"a", "value"}}));
  EXPECT_FALSE(IsWellFormed({Value::Kind::kMap, "\x05x"}));
}

}  // namespace
}  // namespace lamppost::kv
