#include "services/common/text.h"

#include <gtest/gtest.h>

#include <string>

namespace lamppost {
namespace {

TEST(Printable, EscapesInvisibleCharacters) {
  EXPECT_EQ(Printable("ä → 漢 b"), "ä → 漢 b");
  EXPECT_EQ(Printable("a\nb\tc\x1b\x7f"), "a\\nb\\tc\\x1b\\x7f");
  EXPECT_EQ(Printable(absl::string_view("a\0b", 3)), "a\\x00b");
  EXPECT_EQ(Printable("\xff\xc2\x9b"), "\\xff\\x9b");
  EXPECT_EQ(Printable("\xe2\x80\xae\xe2\x80\xa8"), "\\u202e\\u2028");
  EXPECT_EQ(Printable("\xef\xbf\xbf"), "\\uffff");
}

using std::string_literals::operator""s;

// A simple encoder to compare with.
std::string Encode(char32_t c) {
  auto tail = [&](int shift) { return static_cast<char>(0x80 | (c >> shift & 0x3f)); };
  if (c < 0x80) return {static_cast<char>(c)};
  if (c < 0x800) return {static_cast<char>(0xc0 | c >> 6), tail(0)};
  if (c < 0x10000) return {static_cast<char>(0xe0 | c >> 12), tail(6), tail(0)};
  return {static_cast<char>(0xf0 | c >> 18), tail(12), tail(6), tail(0)};
}

TEST(Utf8, DecodesEveryCodePointExceptSurrogates) {
  for (char32_t c = 0; c < 0x120000; ++c) {
    const std::string text = Encode(c);
    const Utf8Character read = FirstUtf8Character(text + "x");
    if ((c >= 0xd800 && c <= 0xdfff) || c > 0x10ffff) {
      ASSERT_EQ(read.bytes, 0u) << static_cast<uint32_t>(c);
    } else {
      ASSERT_EQ(read.bytes, text.size()) << static_cast<uint32_t>(c);
      ASSERT_EQ(read.code_point, c);
    }
  }
}

TEST(Utf8, RejectsInvalidSequences) {
  for (const std::string& bad : {"\x80"s, "\xbf"s, "\xc0\x80"s, "\xc1\xbf"s, "\xc3"s, "\xc3("s,
                                 "\xe0\x80\x80"s, "\xe2\x82"s, "\xf0\x80\x80\x80"s, "\xf4\x90\x80\x80"s,
                                 "\xf8\x88\x80\x80\x80"s, "\xfe"s, "\xff"s, "\xed\xa0\x80"s}) {
    EXPECT_EQ(FirstUtf8Character(bad).bytes, 0u);
    EXPECT_FALSE(IsUtf8("good " + bad));
  }
  EXPECT_EQ(FirstUtf8Character("").bytes, 0u);
}

TEST(Utf8, AcceptsValidText) {
  EXPECT_TRUE(IsUtf8(""));
  EXPECT_TRUE(IsUtf8("caf\xc3\xa9 \xe2\x82\xac \xf0\x9f\x92\xa1"));
  EXPECT_TRUE(IsUtf8("a\0b"s));
}

// IsUtf8 skips eight ASCII bytes at once.
TEST(Utf8, ChecksEachPositionOfALongAsciiText) {
  for (size_t before = 0; before <= 17; ++before) {
    for (size_t after = 0; after <= 17; ++after) {
      const auto is_valid = [&](const char* middle) {
        return IsUtf8(std::string(before, 'a') + middle + std::string(after, '\x7f'));
      };
      for (const char* good : {"", "\xc3\xa9", "\xf0\x9f\x92\xa1"})
        ASSERT_TRUE(is_valid(good)) << before << " " << after;
      for (const char* bad : {"\x80", "\xff", "\xc3", "\xf0\x9f\x92"})
        ASSERT_FALSE(is_valid(bad)) << before << " " << after;
    }
  }
}

TEST(Utf8, IgnoresBytesBehindTheText) {
  const std::string buffer = std::string(16, 'a') + "\xff";
  for (size_t size = 0; size <= 16; ++size) EXPECT_TRUE(IsUtf8(absl::string_view(buffer).substr(0, size)));
}

}  // namespace
}  // namespace lamppost
