#include "clients/diagram/event.h"

#include <gtest/gtest.h>

namespace lamppost::diagram {
namespace {

TEST(MarkupTest, EscapesSpecialCharacters) {
  EXPECT_EQ(Markup("</text><script>\"&'"), "&lt;/text&gt;&lt;script&gt;&quot;&amp;&#39;");
}

TEST(CounterTextTest, ShowsHybridCountersAsTimes) {
  EXPECT_EQ(CounterText(1'048'576), "1048576");
  EXPECT_EQ(CounterText(1'700'000'000'000'042), "22:13:20.000042");
}

TEST(FitTest, CutsBetweenCharacters) {
  EXPECT_EQ(Fit("short", 20), "short");
  const std::string cut = Fit("ääääääääää", 4);
  EXPECT_LE(WidthEm(cut), 4);
  EXPECT_EQ(cut, "ääää…");
  EXPECT_EQ(Fit("anything", 0), "…");
}

TEST(CutToBytesTest, CutsBetweenCharacters) {
  EXPECT_EQ(CutToBytes("abc", 3), "abc");
  EXPECT_EQ(CutToBytes("abcd", 3), "abc…");
  EXPECT_EQ(CutToBytes("aää", 4), "aä…");
}

}  // namespace
}  // namespace lamppost::diagram
