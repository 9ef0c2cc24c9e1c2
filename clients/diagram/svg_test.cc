#include "clients/diagram/svg.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "clients/diagram/layout.h"
#include "clients/diagram/testing/events.h"
#include "clients/diagram/testing/random_trace.h"
#include "nlohmann/json.hpp"

namespace lamppost::diagram {
namespace {

using ::testing::HasSubstr;
using ::testing::Not;
using testing::Receive;
using testing::Send;
using testing::Write;

size_t CountOf(const std::string& text, const std::string& part) {
  size_t count = 0;
  for (size_t at = text.find(part); at != std::string::npos; at = text.find(part, at + 1)) ++count;
  return count;
}

nlohmann::json Embedded(const std::string& html) {
  const std::string begin = "id=\"history\">";
  const size_t at = html.find(begin) + begin.size();
  return nlohmann::json::parse(html.substr(at, html.find("</script>", at) - at), nullptr, false);
}

TEST(HtmlTest, EscapesScriptEndTagsFromTheTrace) {
  const std::string html = RenderHtml(
      testing::Built(
          {Write("A", 1, "</script><!--", "\xe2\x80\xa8 ]]> </script><script>alert(1)</script> \xff")}),
      {});
  EXPECT_EQ(CountOf(html, "</script"), 2u);
  EXPECT_EQ(CountOf(html, "<script"), 2u);
  EXPECT_THAT(html, Not(HasSubstr("<!--")));
  EXPECT_THAT(html, Not(HasSubstr("\xe2\x80\xa8")));
  EXPECT_EQ(Embedded(html)["events"][0]["keys"][0], "</script><!--");
}

TEST(HtmlTest, LoadsNoExternalResources) {
  const std::string html = RenderHtml(testing::Built(testing::RandomTrace(3, 3, 60)), {});
  EXPECT_THAT(
      html,
      HasSubstr("content=\"default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'\""));
  for (const char* reference :
       {" src=", "href=", "url(", "@import", "fetch(", "XMLHttpRequest", "WebSocket"}) {
    EXPECT_THAT(html, Not(HasSubstr(reference)));
  }
}

TEST(HtmlTest, ContainsTheCausalOrder) {
  const Event send = Send("A", "B", 1);
  const nlohmann::json data = Embedded(RenderHtml(testing::Built({send, Receive(send, 2)}), {}));
  EXPECT_EQ(data["events"][1]["seen"], nlohmann::json({1, 1}));
  EXPECT_EQ(data["arrows"][0]["from"], 0);
  EXPECT_EQ(data["arrows"][0]["to"], 1);
  EXPECT_EQ(data["complete"], true);
  EXPECT_EQ(data["lanes"][1]["node"], "B");
}

TEST(HtmlTest, ContainsASecondDrawingOnlyForQuietMessages) {
  const Event beat = testing::Quiet(Send("A", "B", 2));
  const History plain = testing::Built({Write("A", 1, "x", "1")});
  const History quiet = testing::Built({Write("A", 1, "x", "1"), beat});
  DrawOptions shown;
  shown.quiet = Quiet::kShown;
  EXPECT_EQ(CountOf(RenderHtml(plain, {}), "<svg "), 1u);
  EXPECT_EQ(CountOf(RenderHtml(plain, shown), "data-quiet=\"hidden\">"), 1u);
  EXPECT_EQ(CountOf(RenderHtml(quiet, {}), "<svg "), 2u);
  EXPECT_THAT(RenderHtml(quiet, {}), HasSubstr("data-quiet=\"shown\" hidden>"));
  EXPECT_THAT(RenderHtml(quiet, shown), HasSubstr("data-quiet=\"hidden\" hidden>"));
}

TEST(HtmlTest, LimitsItsSize) {
  DrawOptions options;
  options.events_max = 10;
  std::vector<Event> events;
  for (uint64_t i = 1; i <= 1000; ++i) events.push_back(Write("A", i, "x", std::string(100'000, 'v')));
  const std::string html = RenderHtml(testing::Built(std::move(events)), options);
  EXPECT_LT(html.size(), 100'000u);
  EXPECT_EQ(Embedded(html)["complete"], false);
}

using testing::Of;

TEST(SvgTest, EscapesMarkupFromTheTrace) {
  DrawOptions options;
  options.title = "a < b & \"c\"";
  const std::string svg =
      RenderSvg(testing::Built({Write("<b>", 1, "k", "</text><script>alert(1)</script>\x01\xff")}), options);
  EXPECT_THAT(svg, Not(HasSubstr("<script")));
  EXPECT_THAT(svg, HasSubstr("&lt;b&gt;"));
  EXPECT_THAT(svg, HasSubstr("\\x01\\xff"));
  EXPECT_THAT(svg, HasSubstr("a &lt; b &amp; &quot;c&quot;"));
  EXPECT_EQ(svg.find_first_of(std::string("\0\x01\xff", 3)), std::string::npos);
}

TEST(SvgTest, LoadsNoExternalResources) {
  const std::string svg = RenderSvg(testing::Built(testing::RandomTrace(1, 3, 60)), {});
  for (const char* reference : {"href", "url(", "@import", "<image", "<use", "<foreignObject", "<script"}) {
    EXPECT_THAT(svg, Not(HasSubstr(reference)));
  }
}

TEST(SvgTest, StatesOmittedEventsAndTheKeyFilter) {
  DrawOptions options;
  options.events_max = 1;
  options.keys = {KeyFilter::Match::kPrefix, "x"};
  const Event beat = testing::Quiet(Send("A", "B", 3));
  const std::string svg =
      RenderSvg(testing::Built({Write("A", 1, "x", "1"), Write("A", 2, "x", "2"), beat}), options);
  EXPECT_THAT(svg, HasSubstr("1 later events are omitted."));
  EXPECT_THAT(svg, HasSubstr("Only events about keys that begin with x."));
}

TEST(SvgTest, DrawsAnEmptyHistory) {
  EXPECT_THAT(RenderSvg(testing::Built({}), {}), HasSubstr("There is nothing to draw."));
}

TEST(SvgTest, ExplainsOnlyDrawnSymbolsInTheLegend) {
  const Event send = Send("A", "B", 1);
  const std::string svg = RenderSvg(testing::Built({send, Receive(send, 2)}), {});
  EXPECT_THAT(svg, HasSubstr(">sends</text>"));
  EXPECT_THAT(svg, Not(HasSubstr(">writes</text>")));
  EXPECT_THAT(svg, Not(HasSubstr(">lost message</text>")));
}

TEST(SvgTest, DrawsADottedLaneWhileANodeIsNotRunning) {
  const std::string svg = RenderSvg(testing::Built({Write("A", 1, "x", "1"), Of(Event::Kind::kCrash, "A"),
                                                    Of(Event::Kind::kStart, "A"), Write("A", 9, "x", "2")}),
                                    {});
  EXPECT_THAT(svg, HasSubstr("class=\"lane away\""));
  EXPECT_THAT(svg, HasSubstr(">not running</text>"));
}

TEST(SvgTest, RepeatsNodeNamesAtTheBottomOfTallDrawings) {
  const auto lane_names = [](size_t events) {
    std::vector<Event> writes;
    for (size_t i = 0; i < events; ++i) writes.push_back(Write("node", i + 1, "x", "1"));
    const std::string svg = RenderSvg(testing::Built(std::move(writes)), {});
    size_t count = 0;
    for (size_t at = svg.find("lane-name\""); at != std::string::npos; at = svg.find("lane-name\"", at + 1))
      ++count;
    return count;
  };
  EXPECT_EQ(lane_names(5), 1u);
  EXPECT_EQ(lane_names(60), 2u);
}

TEST(ArrangeTest, FitsSevenLanesAndTheirLabelsOnAPhone) {
  const History history = testing::Built(testing::RandomTrace(1, 7, 120));
  const Layout layout = Arrange(history, Choose(history, {}), 380, 0);
  EXPECT_EQ(layout.width, 380);
  EXPECT_GT(layout.labels_left, layout.lanes.back().x + Metrics::kGlyph);
  for (const PlacedEvent& event : layout.events) {
    for (const std::string& line : event.label)
      EXPECT_LE(layout.labels_left + WidthEm(line) * Metrics::kFont, layout.width) << line;
  }
}

TEST(ArrangeTest, KeepsTheWinnerOfAConflictOnALongKey) {
  const Event write = Write("A", 1, "x", "1");
  const History history =
      testing::Built({write, testing::Conflict(write, std::string(900, 'k'), "5@A.1 lost to 7@B.1")});
  const std::vector<std::string> lines = Arrange(history, Choose(history, {}), 380, 0).events[0].conflicts;
  ASSERT_EQ(lines.size(), 4u);
  EXPECT_THAT(lines.back(), HasSubstr("7@B.1"));
}

}  // namespace
}  // namespace lamppost::diagram
