#include "clients/cli/visual/pair_events.h"

#include <string>
#include <vector>

#include "clients/cli/testing/trace_recorder_fixture.h"
#include "clients/diagram/export.h"
#include "clients/diagram/layout.h"
#include "clients/diagram/svg.h"
#include "google/protobuf/text_format.h"

namespace lamppost::cli {
namespace {

class PairEventsTest : public ::testing::Test {
 protected:
  PairEventsTest() { recorder_.OnMessage(1, {}); }

  // Reports an event of A or B. `fields` has the text format of TraceEvent.
  void Report(char node, const std::string& primary, const std::string& kind, uint64_t counter,
              const std::string& fields = "") {
    TraceResponse message;
    const std::string text = absl::StrCat("events { kind: TRACE_EVENT_KIND_", kind, " counter: ", counter,
                                          " primary: '", primary, "' ", fields, " }");
    ASSERT_TRUE(google::protobuf::TextFormat::ParseFromString(text, &message)) << text;
    recorder_.OnMessage(node - 'A', message);
  }
  // Goes through the stored format, so that this must keep every fact.
  diagram::History Stored() const {
    return diagram::Build(diagram::ParseJsonl(diagram::ToJsonl(recorder_.Events())).value()).value();
  }
  std::vector<std::string> Rows(const std::string& keys = "") const {
    const diagram::History history = Stored();
    diagram::DrawOptions options;
    options.keys = diagram::ParseKeyFilter(keys);
    std::vector<std::string> rows;
    for (const size_t point : diagram::Choose(history, options).points)
      rows.push_back(diagram::Describe(history.points[point]));
    return rows;
  }

  TraceRecorder recorder_{std::vector<DirectoryEntry>{{"A", {}}, {"B", {}}}};
};

TEST_F(PairEventsTest, ACallThatIsForwardedIsTwoMessages) {
  const std::string call = " keys: 'x' request_id: '0123456789abcdef@node-6bb5d237' detail: ";
  Report('B', "A", "FORWARD", 8, "peer: 'A' sent_counter: 7 previous_counter: 2" + call + "'PutRequest'");
  Report('A', "A", "REQUEST", 9, "peer: 'B' sent_counter: 8" + call + "'PutRequest'");
  Report('A', "A", "RESPONSE", 10, "peer: 'B'" + call + "'PutResponse'");
  Report('B', "A", "PEER_RESPONSE", 11, "peer: 'A' sent_counter: 10" + call + "'PutResponse'");
  Report('B', "A", "RESPONSE", 12, call + "'PutResponse'");
  EXPECT_THAT(
      Rows(),
      ElementsAre("B 8: forwards a client's PutRequest x to A, id 0123…d237",
                  "A 9: (primary) receives PutRequest x from B", "A 10: (primary) sends PutResponse x to B",
                  "B 11: receives PutResponse x from A", "B 12: sends PutResponse x to a client"));
  const diagram::History history = Stored();
  EXPECT_THAT(history.violations, IsEmpty());
  ASSERT_THAT(history.arrows, SizeIs(2));
  for (const Arrow& arrow : history.arrows) EXPECT_EQ(arrow.status, Arrow::Status::kArrived);
  EXPECT_EQ(diagram::RuleOf(history.points[0].event), "max(2, 7) + 1");
}

TEST_F(PairEventsTest, ARefusalIsNoCopyOfTheSendWithItsCounter) {
  Report('A', "A", "RESPONSE", 3, "peer: 'B' error: 'KEY_EMPTY'");
  Report('A', "A", "REFUSAL", 3, "peer: 'B' error: 'ROLE_MISSING'");
  Report('B', "A", "PEER_RESPONSE", 4, "peer: 'A' sent_counter: 3 error: 'KEY_EMPTY'");
  Report('B', "A", "PEER_RESPONSE", 5, "peer: 'A' sent_counter: 3 error: 'ROLE_MISSING'");
  const diagram::History history = Stored();
  ASSERT_THAT(history.arrows, SizeIs(2));
  EXPECT_EQ(history.arrows[0].status, Arrow::Status::kArrived);
  EXPECT_EQ(history.arrows[1].status, Arrow::Status::kFromOutside);
}

TEST_F(PairEventsTest, AFilterOfKeysKeepsTheStepsOfAFailover) {
  Report('A', "A", "PAIR", 1);
  Report('A', "A", "WAIT", 1, "peer: 'B' keys: 'y' detail: 'y = 1'");
  Report('A', "A", "CLAIM", 1);
  Report('A', "A", "CLAIM_REFUSED", 1);
  Report('A', "", "PAIR", 1);
  Report('A', "", "UNDO", 1, "keys: 'x' entries: 2");
  EXPECT_THAT(Rows("x"), ElementsAre("A 1: (primary) is the primary",
                                     "A 1: (primary) asks the witness for consent to serve without its peer",
                                     "A 1: (primary) the witness refuses", "A 1: is no longer the primary",
                                     "A 1: rolls back its unacknowledged writes of x and 1 more"));
}

TEST_F(PairEventsTest, RowsFollowTheTimeButNoEffectPrecedesItsCause) {
  Report('A', "A", "SEND", 1, "peer: 'B' keys: 'x' at { seconds: 2 }");
  Report('B', "A", "RECEIVE", 2, "peer: 'A' sent_counter: 1 keys: 'x' at { seconds: 1 }");
  Report('A', "A", "CLAIM_REFUSED", 1, "at { seconds: 9 }");
  Report('B', "A", "CLAIM_GRANTED", 2, "at { seconds: 5 }");
  EXPECT_THAT(Rows(), ElementsAre("A 1: (primary) sends x to B", "B 2: receives x from A",
                                  "B 2: the witness consents", "A 1: (primary) the witness refuses"));
}

TEST_F(PairEventsTest, AConfirmationFollowsItsReceiptEvenIfTheWallClocksDiffer) {
  Report('A', "A", "SEND", 1, "peer: 'B' keys: 'x' at { seconds: 1 }");
  Report('B', "A", "RECEIVE", 2, "peer: 'A' sent_counter: 1 keys: 'x' at { seconds: 9 }");
  Report('A', "A", "CONFIRMATION", 2, "peer: 'B' keys: 'x' detail: 'x = 1' at { seconds: 2 }");
  EXPECT_EQ(Rows().back(), "A 2: (primary) learns that B has confirmed x = 1");
}

TEST_F(PairEventsTest, EveryRowShowsTheWallClockInOneFormat) {
  Report('A', "A", "PAIR", 1, "at { seconds: 1800000001 }");
  Report('A', "A", "REQUEST", 7, "keys: 'x' at { seconds: 1800000002 nanos: 250000000 }");
  Report('A', "A", "WRITE", 1'800'000'003'000'001, "keys: 'x' at { seconds: 1800000003 }");
  const std::string svg = diagram::RenderSvg(Stored(), {});
  for (const char* text : {"Wall-clock time (UTC)", ">08:00:01.000<", ">08:00:02.250<", ">08:00:03.000<"})
    EXPECT_THAT(svg, ::testing::HasSubstr(text));
  EXPECT_THAT(svg, ::testing::Not(::testing::HasSubstr("class=\"counter\"")));
}

TEST_F(PairEventsTest, ABandMarksAPrimaryWhoseEventsPrecedeTheWindow) {
  Report('A', "A", "PAIR", 1, "at { seconds: 1 }");
  Report('B', "A", "REQUEST", 2, "keys: 'x' at { seconds: 2 }");
  diagram::DrawOptions options;
  options.window = {1};
  const std::string svg = diagram::RenderSvg(Stored(), options);
  EXPECT_THAT(svg, ::testing::HasSubstr("<g class=\"tint-0\"><path class=\"band\""));
  EXPECT_THAT(svg, ::testing::Not(::testing::HasSubstr("<g class=\"tint-1\"><path class=\"band\"")));
}

}  // namespace
}  // namespace lamppost::cli
