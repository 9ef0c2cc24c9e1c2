#include "clients/diagram/history.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "clients/diagram/testing/events.h"
#include "clients/diagram/testing/vector_check.h"
#include "services/common/error.h"

namespace lamppost::diagram {
namespace {

using testing::Conflict;
using ::testing::Contains;
using testing::Delay;
using testing::Mark;
using testing::Of;
using ::testing::Pair;
using testing::Send;
using testing::Write;

Point PointOf(Event event, std::vector<Event> marks = {}) {
  Point point;
  point.event = std::move(event);
  point.marks = std::move(marks);
  return point;
}

TEST(DescribeTest, DescribesEventsInWords) {
  const Event send = Send("A", "B", 5);
  EXPECT_EQ(Describe(PointOf(send, {Delay(send, 2000), Mark(Event::Kind::kDuplicate, send)})),
            "A 5: sends push x to B; delayed by 2000 ms; arrives twice");
  EXPECT_EQ(Describe(PointOf(Of(Event::Kind::kCrash, "A"))), "A: crashes");
  EXPECT_EQ(Describe(PointOf(Write("A", 1, "x", "a\nb"))), "A 1: write: x = a\\nb");
}

TEST(LabelOfTest, ShowsKeysValuesAndConflicts) {
  Event send = Send("A", "B", 5);
  EXPECT_EQ(LabelOf(PointOf(send)), "A sends push x to B");
  send.keys = {"a", "b", "c", "d"};
  send.entries = 40;
  EXPECT_EQ(LabelOf(PointOf(send)), "A sends push a, b, c and 37 more to B");
  send.keys.clear();
  EXPECT_EQ(LabelOf(PointOf(send)), "A sends push of 40 to B");
  EXPECT_EQ(LabelOf(PointOf(Write("A", 1, "x", "10"))), "A writes x = 10");
  const Event write = Write("A", 1, "x", "10");
  const Point conflict = PointOf(write, {Conflict(write, "x", "9 lost to 10")});
  EXPECT_THAT(ConflictsOf(conflict), ::testing::ElementsAre("conflict on x: 9 lost to 10"));
}

TEST(LabelOfTest, ShowsHowTheCounterOfAReceiptAddsUp) {
  const Event send = Send("A", "B", 5);
  EXPECT_EQ(LabelOf(PointOf(testing::Receive(send, 6))),
            "B receives push x from A: max(own,\u00a05)\u00a0+\u00a01");
  EXPECT_EQ(LabelOf(PointOf(testing::Receive(send, 9))),
            "B receives push x from A: max(8,\u00a05)\u00a0+\u00a01");
}

TEST(LineTableTest, AlignsCountersOfEverySizeWithTheHeader) {
  LineTable table;
  for (const uint64_t counter : {uint64_t{5}, uint64_t{123'456}, uint64_t{1'800'000'000'000'000}}) {
    Event receipt = testing::Receive(Send("A", "B", counter), counter + 1);
    receipt.previous_counter = counter;
    const std::string lines = table.LineOf(receipt);
    const std::string line = lines.substr(lines.find('\n') + 1);
    EXPECT_EQ(lines.find("EVENT"), line.find("receives push x")) << lines;
    EXPECT_EQ(table.LineOf(receipt), line);
  }
}

TEST(OrderByVectorsTest, RelatesEventsThroughMissingMessages) {
  std::vector<Event> events = {Write("A", 1, "x", "1"), Write("B", 5, "x", "2"), Write("C", 9, "x", "3")};
  events[0].vector = {{"A", 1}};
  events[1].vector = {{"A", 2}, {"B", 2}};
  events[2].vector = {{"B", 1}, {"C", 4}};
  History history = testing::Built(events);
  OrderByVectors(&history);
  EXPECT_EQ(RelationOf(history, 1, 0), Relation::kPast);
  EXPECT_EQ(RelationOf(history, 2, 1), Relation::kConcurrent);
}

TEST(InsertNoteTest, OrdersANoteByItsCounter) {
  std::vector<Event> events = {Write("A", 1, "x", "1"), Write("A", 9, "x", "3"), Write("B", 4, "x", "2")};
  InsertNote(MakeNote("A", 6, "a stale read"), &events);
  EXPECT_EQ(LabelOf(testing::Built(events).points[2]), "A: a stale read");
}

TEST(FactsOfTest, IncludesTheTimeAndTheVector) {
  Event write = Write("A", 1, "x", "10");
  write.unix_us = 1'764'165'600'000'123;
  write.vector = {{"A", 1}, {"B/2", 7}};
  const auto facts = FactsOf(PointOf(write));
  EXPECT_THAT(facts, Contains(Pair("time", "14:00:00.000123 UTC")));
  EXPECT_THAT(facts, Contains(Pair("vector clock", "A: 1, B/2: 7")));
  write.unix_us = -1;
  EXPECT_THAT(FactsOf(PointOf(write)), Contains(Pair("time", "23:59:59.999999 UTC")));
}

using ::testing::ElementsAre;
using ::testing::HasSubstr;
using ::testing::IsEmpty;
using testing::Receive;
using ::testing::SizeIs;

TEST(HistoryTest, OrdersLanesByNodeAndPointsByCounter) {
  const Event send = Send("B", "A", 2);
  const History history =
      testing::Built({Write("B", 1, "x", "1"), send, Receive(send, 3), Write("C", 1, "x", "2")});
  ASSERT_THAT(history.lanes, SizeIs(3));
  EXPECT_EQ(history.lanes[0].node, "A");
  EXPECT_THAT(history.lanes[1].points, ElementsAre(0u, 2u));
  EXPECT_THAT(history.lanes[2].points, ElementsAre(1u));
  EXPECT_EQ(history.points[3].event.kind, Event::Kind::kReceive);
  EXPECT_THAT(history.points[3].seen, ElementsAre(1u, 2u, 0u));
  EXPECT_EQ(RelationOf(history, 3, 0), Relation::kPast);
  EXPECT_EQ(RelationOf(history, 0, 3), Relation::kFuture);
  EXPECT_EQ(RelationOf(history, 3, 1), Relation::kConcurrent);
  EXPECT_EQ(RelationOf(history, 3, 3), Relation::kSelf);
  EXPECT_THAT(history.violations, IsEmpty());
  EXPECT_EQ(history.LaneOf("C"), 2u);
  EXPECT_EQ(history.LaneOf("D"), std::nullopt);
}

TEST(HistoryTest, CreatesArrowsForDeliveredLostAndUnseenMessages) {
  const Event twice = Send("A", "B", 1);
  const Event lost = Send("A", "B", 2);
  const Event late = Send("A", "B", 3);
  const Event unseen = Send("A", "C", 4);
  const Event from_outside = Send("D", "B", 7);
  const History history =
      testing::Built({twice, Mark(Event::Kind::kDuplicate, twice), lost, Mark(Event::Kind::kDrop, lost), late,
                      Delay(late, 2000), unseen, Receive(twice, 5), Receive(twice, 6), Receive(late, 7),
                      Receive(from_outside, 8)});
  ASSERT_THAT(history.arrows, SizeIs(6));
  const auto is = [&](size_t arrow, Arrow::Status status) {
    EXPECT_EQ(history.arrows[arrow].status, status) << arrow;
  };
  is(0, Arrow::Status::kArrived);
  is(1, Arrow::Status::kArrivedAsCopy);
  is(2, Arrow::Status::kLost);
  is(3, Arrow::Status::kArrived);
  is(4, Arrow::Status::kUnseen);
  is(5, Arrow::Status::kFromOutside);
  EXPECT_EQ(history.arrows[1].from, history.arrows[0].from);
  EXPECT_LT(history.arrows[0].to, history.arrows[1].to);
  EXPECT_EQ(history.arrows[2].to, Arrow::kNowhere);
  EXPECT_TRUE(history.arrows[3].is_delayed);
  EXPECT_EQ(history.arrows[3].delay_ms, 2000u);
  EXPECT_FALSE(history.arrows[0].is_delayed);
  EXPECT_EQ(history.arrows[5].from, Arrow::kNowhere);
  EXPECT_THAT(history.violations, IsEmpty());
}

TEST(HistoryTest, AttachesMarksToThePrecedingEvent) {
  const Event send = Send("A", "B", 3);
  const History history = testing::Built({send, Of(Event::Kind::kGap, "A"), Mark(Event::Kind::kDrop, send)});
  ASSERT_THAT(history.points, SizeIs(2));
  EXPECT_THAT(history.points[0].marks, SizeIs(1));
  EXPECT_EQ(history.points[1].event.kind, Event::Kind::kGap);
}

TEST(HistoryTest, CreatesAMissingEventFromItsMark) {
  const Event send = Send("A", "B", 3);
  const Event write = Write("A", 5, "x", "1");
  const History history = testing::Built({Mark(Event::Kind::kDrop, send), Conflict(write, "x", "")});
  ASSERT_THAT(history.points, SizeIs(2));
  EXPECT_EQ(history.points[0].event.kind, Event::Kind::kSend);
  EXPECT_EQ(history.points[1].event.kind, Event::Kind::kConflict);
  ASSERT_THAT(history.arrows, SizeIs(1));
  EXPECT_EQ(history.arrows[0].status, Arrow::Status::kLost);
}

TEST(HistoryTest, PlacesAStartBeforeTheNodesNextEvent) {
  const Event send = Send("B", "A", 30);
  const History history =
      testing::Built({Write("A", 5, "x", "1"), Of(Event::Kind::kCrash, "A"), Of(Event::Kind::kStart, "A"),
                      Receive(send, 31), Write("B", 20, "y", "1"), send});
  ASSERT_THAT(history.lanes[0].points, ElementsAre(0u, 1u, 4u, 5u));
  EXPECT_EQ(history.points[1].order, 5u);
  EXPECT_EQ(history.points[4].order, 31u);
  EXPECT_EQ(RelationOf(history, 5, 0), Relation::kPast);
}

TEST(HistoryTest, PlacesAStartWithoutLaterEventsAtTheEnd) {
  const History history =
      testing::Built({Write("A", 5, "x", "1"), Of(Event::Kind::kCrash, "A"), Of(Event::Kind::kStart, "A"),
                      Write("B", 9, "x", "1"), Of(Event::Kind::kStart, "C")});
  EXPECT_EQ(history.points[0].event.node, "C");
  EXPECT_EQ(history.points[3].event.kind, Event::Kind::kStart);
  EXPECT_EQ(history.points[3].order, 9u);
}

TEST(HistoryViolationsTest, ReportsCountersThatDoNotIncrease) {
  const Event send = Send("A", "B", 7);
  const Event outside = Send("D", "B", 40);
  const History history = testing::Built(
      {Write("A", 7, "x", "1"), send, Receive(send, 7), Receive(outside, 39), Write("B", 50, "x", "1")});
  EXPECT_THAT(history.violations,
              ElementsAre("send 7 on A follows write 7 on A, but its counter is not higher",
                          "receive 7 on B has no higher counter than its message, which A sent at 7",
                          "receive 39 on B has no higher counter than its message, which D sent at 40"));
  EXPECT_THAT(history.points, SizeIs(5));
}

TEST(HistoryViolationsTest, PlacesASendBeforeItsReceiveDespiteWrongCounters) {
  const Event send = Send("A", "B", 9);
  const History history = testing::Built({send, Receive(send, 3)});
  EXPECT_EQ(history.points[0].event.kind, Event::Kind::kSend);
  EXPECT_THAT(history.violations, SizeIs(1));
}

TEST(HistoryViolationsTest, BreaksACycleByIgnoringAnArrow) {
  const Event a = Send("A", "B", 2);
  const Event b = Send("B", "A", 2);
  const History history = testing::Built({Receive(b, 1), a, Receive(a, 1), b});
  EXPECT_THAT(history.points, SizeIs(4));
  EXPECT_THAT(history.violations, ::testing::Contains(HasSubstr("before the sending of its message")));
  EXPECT_EQ(history.arrows[0].is_ignored + history.arrows[1].is_ignored, 1);
}

TEST(HistoryViolationsTest, LimitsTheNumberOfViolations) {
  std::vector<Event> events(300, Write("A", 1, "x", "1"));
  const History history = testing::Built(std::move(events));
  ASSERT_THAT(history.violations, SizeIs(History::kViolationsMax + 1));
  EXPECT_EQ(history.violations.back(), "and 199 more");
}

TEST(BuildTest, RejectsInvalidEvents) {
  Event send = Send("A", "B", 1);
  send.node = "C";
  const absl::Status status = Build({send}).status();
  EXPECT_EQ(status.code(), absl::StatusCode::kInvalidArgument);
  EXPECT_EQ(ErrorReason(status), "TRACE_INVALID");
  EXPECT_EQ(status.message(), "send 1 of node 'C': the message is from another node");
  EXPECT_FALSE(Build({Of(Event::Kind::kWrite, "", 1)}).ok());
  EXPECT_FALSE(Build({Of(Event::Kind::kSend, "A", 1)}).ok());
  EXPECT_TRUE(Build({}).ok());
}

TEST(BuildTest, RejectsHistoriesOverTheMemoryLimit) {
  std::vector<Event> events;
  for (int i = 0; i < 8000; ++i) events.push_back(Write(std::to_string(i), 1, "x", "1"));
  EXPECT_EQ(Build(std::move(events)).status().code(), absl::StatusCode::kResourceExhausted);
}

using Vector = std::map<std::string, uint64_t>;

Event With(Event event, Vector vector) {
  event.vector = std::move(vector);
  return event;
}

std::vector<std::string> Differences(std::vector<Event> events) {
  const absl::StatusOr<History> history = Build(std::move(events));
  return history.ok() ? CheckVectors(*history) : std::vector<std::string>{"not built"};
}

TEST(CheckVectorsTest, ComparesOnlyTheOrderOfVectors) {
  const Event send = With(Send("A", "B", 2), {{"A", 17}});
  EXPECT_THAT(Differences({send, With(Receive(send, 3), {{"A", 17}, {"B", 5}}),
                           With(Write("B", 4, "x", "1"), {{"A", 17}, {"B", 9}})}),
              IsEmpty());
}

TEST(CheckVectorsTest, ReportsAVectorThatMissesAnEarlierEvent) {
  const Event send = With(Send("A", "B", 2), {{"A", 1}});
  EXPECT_THAT(
      Differences({send, With(Receive(send, 3), {{"B", 1}})}),
      ElementsAre(
          "the vector clock of 'B 3: receives push x from A' does not cover 'A 2: sends push x to B'"));
}

TEST(CheckVectorsTest, ReportsAVectorThatCoversAConcurrentEvent) {
  EXPECT_THAT(Differences({With(Write("A", 1, "x", "1"), {{"A", 1}}),
                           With(Write("B", 1, "x", "2"), {{"A", 1}, {"B", 1}})}),
              ElementsAre("the vector clock of 'B 1: write: x = 2' wrongly covers 'A 1: write: x = 1'"));
}

TEST(CheckVectorsTest, ReportsEqualVectorsOfSuccessiveEvents) {
  EXPECT_THAT(
      Differences({With(Write("A", 1, "x", "1"), {{"A", 2}}), With(Write("A", 2, "x", "2"), {{"A", 2}})}),
      ElementsAre("the vector clock of 'A 1: write: x = 1' wrongly covers 'A 2: write: x = 2'"));
}

TEST(CheckVectorsTest, CountsEarlierProcessesOfANodeAsItsPast) {
  const Event old = With(Write("A", 1, "x", "1"), {{"A", 1}});
  const Event send = With(Send("A", "B", 12), {{"A/2", 1}});
  EXPECT_THAT(
      Differences({old, Of(Event::Kind::kStart, "A"), send, With(Receive(send, 13), {{"A/2", 1}, {"B", 1}})}),
      IsEmpty());
}

TEST(CheckVectorsTest, IgnoresEventsWithoutAVector) {
  const Event send = With(Send("A", "B", 2), {{"A", 1}});
  EXPECT_THAT(Differences({send, Receive(send, 3), With(Write("B", 4, "x", "1"), {{"A", 1}, {"B", 1}})}),
              IsEmpty());
}

}  // namespace
}  // namespace lamppost::diagram
