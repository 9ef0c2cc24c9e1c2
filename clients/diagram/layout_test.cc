#include "clients/diagram/layout.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "clients/diagram/testing/events.h"

namespace lamppost::diagram {
namespace {

using testing::Conflict;
using ::testing::ElementsAre;
using testing::Of;
using testing::Receive;
using testing::Send;
using testing::Write;

TEST(ChooseTest, MovesAWindowByTimeButNeverAgainstAMessage) {
  const auto at = [](Event event, int64_t unix_us) {
    event.unix_us = unix_us;
    return event;
  };
  // B's wall clock is behind. C writes last, with the lowest counter.
  const Event send = Send("A", "B", 7);
  const History history =
      testing::Built({at(send, 20), at(Receive(send, 8), 10), at(Write("C", 1, "x", "1"), 30)});
  const auto points = [&](Window window) {
    DrawOptions options;
    options.window = window;
    return Choose(history, options).points;
  };
  EXPECT_THAT(points({2, 30, 0}), ElementsAre(0u, 2u));
  EXPECT_THAT(points({2, 30, -2}), ElementsAre(1u));
  EXPECT_THAT(points({2, 15, 0}), ElementsAre());
  EXPECT_THAT(points({2, 15, 2}), ElementsAre(1u, 2u));
  EXPECT_THAT(points({2, 15, INT64_MAX}), ElementsAre(0u, 2u));
}

TEST(ChooseTest, HidesQuietMessagesByDefault) {
  const Event beat = testing::Quiet(Send("A", "B", 1));
  const History history = testing::Built({beat, Receive(beat, 2), Write("B", 3, "x", "1")});
  const View hidden = Choose(history, {});
  EXPECT_THAT(hidden.points, ElementsAre(2u));
  EXPECT_EQ(hidden.quiet_hidden, 2u);
  EXPECT_TRUE(hidden.arrows.empty());
  DrawOptions options;
  options.quiet = Quiet::kShown;
  const View shown = Choose(history, options);
  EXPECT_THAT(shown.points, ElementsAre(0u, 1u, 2u));
  EXPECT_EQ(shown.quiet_hidden, 0u);
}

TEST(ChooseTest, ShowsAQuietMessageThatRevealsAConflict) {
  const Event beat = testing::Quiet(Send("A", "B", 1));
  const Event receive = Receive(beat, 2);
  EXPECT_THAT(Choose(testing::Built({beat, receive, Conflict(receive, "x", "")}), {}).points,
              ElementsAre(0u, 1u));
}

TEST(ChooseTest, ShowsOnlyTheFirstRetryAndTheFirstThatArrives) {
  std::vector<Event> events;
  for (uint64_t counter = 1; counter <= 4; ++counter)
    events.emplace_back(Send("A", "B", counter)).what = "catch-up";
  events.push_back(Receive(events[2], 5));
  events.push_back(Receive(events[3], 6));
  EXPECT_THAT(Choose(testing::Built(events), {}).points, ElementsAre(0u, 2u, 4u));
}

TEST(ChooseTest, PlacesAStaleReadBelowTheWriteThatItHasMissed) {
  std::vector<Event> events = {Write("A", 9, "x", "1"), MakeNote("B", 2, "stale read")};
  events[0].unix_us = 10;
  events[1].unix_us = 20;
  EXPECT_THAT(Choose(testing::Built(events), {}).points, ElementsAre(1u, 0u));
}

TEST(ChooseTest, KnowsWhichNodesAreDownBeforeTheWindow) {
  DrawOptions options;
  options.window = Window{1};
  const History history =
      testing::Built({Of(Event::Kind::kCrash, "A"), Of(Event::Kind::kStart, "B"), Write("B", 1, "x", "1")});
  EXPECT_THAT(Choose(history, options).begins_down, ElementsAre(true, false));
}

TEST(ChooseTest, FiltersByKey) {
  Event about_y = Send("A", "B", 2);
  about_y.keys = {"user/y"};
  const Event receive = Receive(about_y, 3);
  const History history = testing::Built(
      {Write("A", 1, "x", "1"), about_y, Of(Event::Kind::kCrash, "A"), receive, Conflict(receive, "x", "")});
  const auto points = [&](KeyFilter filter) {
    DrawOptions options;
    options.keys = std::move(filter);
    return Choose(history, options).points;
  };
  // The message that revealed the conflict on x counts as an event of x, at both of its ends.
  EXPECT_THAT(points({KeyFilter::Match::kExact, "x"}), ElementsAre(0u, 1u, 2u, 3u));
  EXPECT_THAT(points({KeyFilter::Match::kExact, "user/y"}), ElementsAre(1u, 2u, 3u));
  EXPECT_THAT(points({KeyFilter::Match::kPrefix, "user/"}), ElementsAre(1u, 2u, 3u));
  EXPECT_THAT(points({KeyFilter::Match::kExact, "user/"}), ElementsAre(2u));
}

TEST(ChooseTest, OmitsEventsOverTheLimitAndCountsThem) {
  const Event send = Send("A", "B", 1);
  DrawOptions options;
  options.events_max = 2;
  const View view = Choose(
      testing::Built({send, Write("A", 2, "x", "1"), Receive(send, 3), Write("B", 4, "x", "2")}), options);
  EXPECT_THAT(view.points, ElementsAre(0u, 1u));
  EXPECT_EQ(view.later_left_out, 2u);
  EXPECT_EQ(view.arrows.size(), 1u);
}

}  // namespace
}  // namespace lamppost::diagram
