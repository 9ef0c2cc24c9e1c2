#include "services/rpc/core/json.h"

#include <gtest/gtest.h>

#include <cstdint>
#include <string>

#include "services/common/error.h"

namespace lamppost::rpc {
namespace {

constexpr size_t kBytesMax = 1 << 20;

std::string ParseReason(const std::string& text, size_t bytes_max = kBytesMax) {
  return ErrorReason(ParseJson(text, bytes_max).status());
}

std::string Canonicalise(const std::string& text) {
  const absl::StatusOr<Json> value = ParseJson(text, kBytesMax);
  return value.ok() ? CanonicalText(*value) : value.status().ToString();
}

TEST(JsonTest, RejectsInvalidJson) {
  EXPECT_EQ(ParseReason(""), "NOT_JSON");
  EXPECT_EQ(ParseReason("{\"a\":1"), "NOT_JSON");
  EXPECT_EQ(ParseReason("{} {}"), "NOT_JSON");
  EXPECT_EQ(ParseReason("nan"), "NOT_JSON");
  EXPECT_EQ(ParseReason("1e999"), "NOT_JSON");
  EXPECT_EQ(ParseReason("\"\xff\""), "NOT_JSON");
  EXPECT_EQ(ParseReason("\"\xed\xa0\x80\""), "NOT_JSON");
  EXPECT_EQ(ParseReason(std::string("1\0", 2)), "NOT_JSON");
  EXPECT_EQ(ParseReason(std::string("1\0 whatever", 11)), "NOT_JSON");
}

TEST(JsonTest, NamesThePositionOfASyntaxError) {
  const auto error = [](const std::string& text) {
    return std::string(ParseJson(text, kBytesMax).status().message());
  };
  EXPECT_EQ(error("{\n  \"\xc3\xa9\": 1,}\n"),
            "not JSON text at line 2, column 10: unexpected '}'; expected string literal");
  EXPECT_EQ(error("[\xff]"), "not JSON text at line 1, column 2: invalid literal");
  EXPECT_EQ(error(std::string("1\n\0", 3)), "not JSON text at line 2, column 1: unexpected NUL byte");
}

TEST(JsonTest, FindsIntegerLiteralsBeyondTheExactOnes) {
  for (const std::string number : {"9007199254740993", "-9007199254740993", "18446744073709551615",
                                   "18446744073709551616", "-15511210043330985984000000"}) {
    EXPECT_EQ(FindInexactInteger("[1, {\"a\": " + number + "}]"), number);
  }
  EXPECT_EQ(FindInexactInteger(std::string(400, '9')), std::string(37, '9') + "...");
  for (const char* text : {"[9007199254740992, -9007199254740992, -0]", "[9007199254740993.0, 1e25, 1E25]",
                           R"({"9007199254740993": "9007199254740993"})", "9007199254740993 files"}) {
    EXPECT_EQ(FindInexactInteger(text), std::nullopt) << text;
  }
  const std::string call = R"({"id": 9007199254740993, "params": [{"id": 9007199254740995}], "x": 1})";
  EXPECT_EQ(FindInexactInteger(call, "params"), "9007199254740995");
  EXPECT_EQ(FindInexactInteger(call, "x"), std::nullopt);
}

TEST(JsonTest, RejectsTextOverTheSizeOrDepthLimit) {
  EXPECT_TRUE(ParseJson("[1,2]", 5).ok());
  EXPECT_EQ(ParseReason("[1,2]", 4), "JSON_TOO_LARGE");
  const auto nested = [](size_t depth) { return std::string(depth, '[') + std::string(depth, ']'); };
  EXPECT_TRUE(ParseJson(nested(kJsonDepthMax), kBytesMax).ok());
  EXPECT_EQ(ParseReason(nested(kJsonDepthMax + 1)), "JSON_TOO_DEEP");
  EXPECT_EQ(ParseReason(nested(400'000)), "JSON_TOO_DEEP");
  EXPECT_EQ(ParseReason(std::string(1'000'000, '{')), "JSON_TOO_DEEP");
  // Brackets in a string do not count.
  EXPECT_TRUE(ParseJson("\"\\\"" + std::string(1000, '[') + "\"", kBytesMax).ok());
}

TEST(JsonTest, CanonicalTextOfRandomInputRoundTrips) {
  uint32_t state = 1;
  for (int round = 0; round < 20'000; ++round) {
    std::string text;
    for (int i = 0; i < round % 40; ++i) {
      state = state * 1664525 + 1013904223;
      const uint32_t random = state >> 16;
      text.push_back(random % 3 != 0 ? "[]{}\",:\\u0eE+-.tn1"[random % 18] : static_cast<char>(random));
    }
    const absl::StatusOr<Json> value = ParseJson(text, kBytesMax);
    if (value.ok()) EXPECT_EQ(Canonicalise(CanonicalText(*value)), CanonicalText(*value)) << text;
  }
}

TEST(JsonTest, EqualValuesHaveTheSameCanonicalText) {
  EXPECT_EQ(Canonicalise(" { \"b\" : 1 , \"a\" : [ 2.0 , 3e0 ] } "), R"({"a":[2,3],"b":1})");
  EXPECT_EQ(Canonicalise("-0.0"), "0");
  EXPECT_EQ(Canonicalise("0.5"), "0.5");
  EXPECT_EQ(Canonicalise("\"\\u00e9\""), "\"\xc3\xa9\"");
}

TEST(JsonTest, RoundsNumbersToTheNearestDouble) {
  EXPECT_EQ(Canonicalise("9007199254740992"), "9007199254740992");
  EXPECT_EQ(Canonicalise("-9007199254740992"), "-9007199254740992");
  // A double cannot represent these integers exactly. They equal the nearest double.
  EXPECT_EQ(Canonicalise("9007199254740993"), Canonicalise("9007199254740992.0"));
  EXPECT_EQ(Canonicalise("18446744073709551615"), Canonicalise("1.8446744073709552e19"));
  EXPECT_TRUE(Normalised(Json(uint64_t{1} << 63)).is_number_float());
  EXPECT_TRUE(Normalised(Json(7.0)).is_number_integer());
}

TEST(JsonTest, ReplacesInvalidUtf8) {
  EXPECT_EQ(CanonicalText(Json(std::string("a\xff"
                                           "b"))),
            "\"a\xef\xbf\xbd"
            "b\"");
}

TEST(JsonTest, CountsDepthUpToTheLimit) {
  EXPECT_EQ(DepthOf(Json(1)), 0u);
  EXPECT_EQ(DepthOf(Json::array()), 1u);
  EXPECT_EQ(DepthOf(Json::parse("[[],{\"a\":[1]}]")), 3u);
  Json deep = Json::array();
  for (int i = 0; i < 200; ++i) deep = Json::array({std::move(deep)});
  EXPECT_EQ(DepthOf(deep), kJsonDepthMax + 1);
}

TEST(JsonTest, DetectsIntegersThatADoubleCannotRepresent) {
  EXPECT_TRUE(IsExact(Json::parse(R"({"a":[9007199254740992,-9007199254740992,1.5,1e300,"x"]})")));
  EXPECT_FALSE(IsExact(Json::parse(R"({"a":[1,9007199254740993]})")));
  EXPECT_FALSE(IsExact(Json::parse("-9007199254740994")));
}

}  // namespace
}  // namespace lamppost::rpc
