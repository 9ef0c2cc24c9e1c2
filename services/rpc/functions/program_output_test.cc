#include "services/rpc/functions/program_output.h"

#include <gtest/gtest.h>
#include <signal.h>

#include <vector>

#include "services/common/text.h"
#include "services/rpc/functions/launch_messages.h"

namespace lamppost::rpc {
namespace {

std::vector<std::string> SplitLines(const std::vector<std::string>& pieces, size_t line_bytes_max) {
  std::vector<std::string> lines;
  LineSplitter splitter(line_bytes_max);
  const auto take = [&](absl::string_view line) { lines.emplace_back(line); };
  for (const std::string& piece : pieces) splitter.Add(piece, take);
  splitter.Finish(take);
  return lines;
}

TEST(LineSplitterTest, JoinsChunksAndSplitsLongLines) {
  using List = std::vector<std::string>;
  EXPECT_EQ(SplitLines({"ab\ncd\n"}, 9), (List{"ab", "cd"}));
  EXPECT_EQ(SplitLines({"a", "b\n", "\ncd"}, 9), (List{"ab", "", "cd"}));
  EXPECT_EQ(SplitLines({"abcdefg\nh"}, 3), (List{"abc", "def", "g", "h"}));
  EXPECT_EQ(SplitLines({"abc\n"}, 3), (List{"abc"}));
  EXPECT_EQ(SplitLines({}, 3), List());
}

TEST(ParseProgressTest, ParsesAPercentageAndAMessage) {
  const auto fraction = [](const char* line) { return ParseProgress(line)->fraction; };
  EXPECT_EQ(fraction("40"), 0.4);
  EXPECT_EQ(fraction(" 12.5% so far"), 0.125);
  EXPECT_EQ(fraction("200"), 1);
  EXPECT_EQ(fraction("-5"), 0);
  EXPECT_EQ(fraction("- who knows"), std::nullopt);
  EXPECT_EQ(ParseProgress("40%  so far ")->message, "so far");
  EXPECT_EQ(ParseProgress("40 " + std::string(1000, 'x'))->message.size(), kProgressMessageBytesMax);
  for (const char* line : {"", "abc", "nan", "4x", "%", "\xff"}) EXPECT_FALSE(ParseProgress(line)) << line;
  EXPECT_EQ(ParseProgressLine("progress 40")->fraction, 0.4);
  for (const char* line : {"40", "progress", "progress40", "progress bar", "in progress 40"})
    EXPECT_FALSE(ParseProgressLine(line)) << line;
}

TEST(TextTailTest, KeepsOnlyTheEndOfALongText) {
  TextTail tail;
  for (int i = 0; i < 100'000; ++i) tail.Add("\xc3\xa9x");
  EXPECT_LE(tail.Text().size(), kErrorOutputBytesMax);
  EXPECT_GT(tail.Text().size(), kErrorOutputBytesMax - 4);
  EXPECT_TRUE(IsUtf8(tail.Text()));
}

TEST(FailureOfTest, ExplainsWhyTheProgramEnded) {
  ProgramEnd end;
  end.not_started = "why";
  EXPECT_EQ(FailureOf(end).reason, kNotStarted);
  end.not_started = "";
  end.wait_status = 3 << 8;
  EXPECT_EQ(FailureOf(end).exit_code, 3);
  end.wait_status = SIGKILL;
  EXPECT_EQ(FailureOf(end).message,
            "the program was killed by signal 9 (Killed); the host or container may be out of memory");
  end.exceeded = ExceededLimit::kCpu;
  EXPECT_EQ(FailureOf(end).reason, "CPU_LIMIT");
}

TEST(Utf8PrefixAndSuffixTest, KeepsOnlyWholeCharactersThatFit) {
  EXPECT_EQ(Utf8Prefix("a\xc3\xa9", 3), "a\xc3\xa9");
  EXPECT_EQ(Utf8Prefix("a\xc3\xa9", 2), "a");
  EXPECT_EQ(Utf8Suffix("\xc3\xa9"
                       "a",
                       3),
            "\xc3\xa9"
            "a");
  EXPECT_EQ(Utf8Suffix("\xc3\xa9"
                       "a",
                       2),
            "a");
  EXPECT_EQ(Utf8Suffix("abc", 2), "bc");
}

TEST(Utf8PrefixAndSuffixTest, ReplacesInvalidBytes) {
  EXPECT_EQ(Utf8Prefix("a\xff", 9), "a\xef\xbf\xbd");
  EXPECT_EQ(Utf8Prefix("a\xff", 3), "a");
  EXPECT_EQ(Utf8Suffix("\xff"
                       "a",
                       9),
            "\xef\xbf\xbd"
            "a");
  EXPECT_EQ(Utf8Suffix("\xff\xff"
                       "a",
                       4),
            "\xef\xbf\xbd"
            "a");
}

TEST(Utf8PrefixAndSuffixTest, ReturnsValidUtf8WithinTheLimitForAnyBytes) {
  uint32_t state = 1;
  for (int round = 0; round < 5000; ++round) {
    std::string bytes;
    for (int i = 0; i < round % 50; ++i) {
      state = state * 1664525 + 1013904223;
      bytes.push_back(static_cast<char>(state >> 24));
    }
    for (const size_t max : {0, 1, 2, 3, 7, 40}) {
      for (const std::string& text : {Utf8Prefix(bytes, max), Utf8Suffix(bytes, max)}) {
        EXPECT_TRUE(IsUtf8(text));
        EXPECT_LE(text.size(), max);
      }
    }
  }
}

}  // namespace
}  // namespace lamppost::rpc
