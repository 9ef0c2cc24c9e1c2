#include "clients/cli/visual/trace_command.h"

#include <string>
#include <vector>

#include "absl/time/clock.h"
#include "clients/cli/testing/trace_recorder_fixture.h"
#include "services/common/duration_proto.h"

namespace lamppost::cli {
namespace {

TEST_F(TraceRecorderTest, ConvertsAllFieldsOfAnEvent) {
  TraceEvent traced;
  traced.set_kind(kv::v1::TRACE_EVENT_KIND_RECEIVE);
  traced.set_counter(9);
  traced.mutable_at()->set_seconds(1'700'000'000);
  traced.mutable_at()->set_nanos(250'999);
  traced.set_peer("B");
  traced.set_sent_counter(7);
  traced.set_message(kv::v1::TRACE_MESSAGE_KIND_PUSH);
  traced.add_keys("x");
  traced.add_keys("y");
  traced.set_entries(3);
  traced.set_detail("x = 1 and 2 more");
  *traced.mutable_delay() = DurationOfMs(5);
  const Event event = Converted(traced);
  EXPECT_EQ(event.kind, Event::Kind::kReceive);
  EXPECT_EQ(event.node, "A");
  EXPECT_EQ(event.counter, 9u);
  EXPECT_EQ(event.unix_us, 1'700'000'000'000'250);
  EXPECT_EQ(event.message, (diagram::MessageId{"B", "A", 7}));
  EXPECT_FALSE(event.is_answer);
  EXPECT_FALSE(event.is_quiet);
  EXPECT_EQ(event.what, "push");
  EXPECT_THAT(event.keys, ElementsAre("x", "y"));
  EXPECT_EQ(event.entries, 3u);
  EXPECT_EQ(event.detail, "x = 1 and 2 more");
  EXPECT_EQ(event.delay_ms, 5u);
}

TEST_F(TraceRecorderTest, NamesEachKindOfMessage) {
  const auto what = [this](kv::v1::TraceMessageKind kind) {
    TraceEvent traced;
    traced.set_kind(kv::v1::TRACE_EVENT_KIND_SEND);
    traced.set_peer("B");
    traced.set_counter(4);
    traced.set_message(kind);
    const Event event = Converted(traced);
    EXPECT_EQ(event.kind, Event::Kind::kSend);
    EXPECT_EQ(event.message, (diagram::MessageId{"A", "B", 4}));
    EXPECT_TRUE(event.is_quiet) << "the message carries no client data";
    return event.what;
  };
  EXPECT_EQ(what(kv::v1::TRACE_MESSAGE_KIND_GREETING), "greeting");
  EXPECT_EQ(what(kv::v1::TRACE_MESSAGE_KIND_HEARTBEAT), "heartbeat");
  EXPECT_EQ(what(kv::v1::TRACE_MESSAGE_KIND_PUSH), "push");
  EXPECT_EQ(what(kv::v1::TRACE_MESSAGE_KIND_CATCH_UP), "catch-up");
  EXPECT_EQ(what(kv::v1::TRACE_MESSAGE_KIND_FULL), "full");
  EXPECT_EQ(what(kv::v1::TRACE_MESSAGE_KIND_REPAIR), "repair");
  EXPECT_EQ(what(kv::v1::TRACE_MESSAGE_KIND_ANSWER), "answer");
}

TEST_F(TraceRecorderTest, OnlyRoutineEventsAreQuiet) {
  TraceEvent traced;
  traced.set_kind(kv::v1::TRACE_EVENT_KIND_RECEIVE);
  traced.set_counter(4);
  traced.set_peer("B");
  traced.set_message(kv::v1::TRACE_MESSAGE_KIND_PUSH);
  traced.set_refusal(kv::v1::SYNC_REFUSAL_CLUSTER_MISMATCH);
  traced.set_refusal_detail("another cluster");
  EXPECT_EQ(Converted(traced).refusal, "another cluster");
  EXPECT_FALSE(Converted(traced).is_quiet);
  traced.Clear();
  traced.set_kind(kv::v1::TRACE_EVENT_KIND_REQUEST);
  EXPECT_TRUE(Converted(traced).is_quiet);
  traced.set_kind(kv::v1::TRACE_EVENT_KIND_WRITE);
  EXPECT_EQ(Converted(traced).what, "record") << "a write without keys is an internal record";
  EXPECT_TRUE(Converted(traced).is_quiet);
  traced.add_keys("x");
  EXPECT_EQ(Converted(traced).what, "write");
  EXPECT_FALSE(Converted(traced).is_quiet);
  EXPECT_EQ(Converted(traced).message, diagram::MessageId());
}

TEST_F(TraceRecorderTest, RecordsMessagesBetweenThreeNodes) {
  a_.Write("x");
  const auto to_b = a_.Send("B");
  const auto to_c = a_.Send("C");
  b_.Receive(to_b);
  const auto from_b = b_.Send("A", kv::v1::TRACE_MESSAGE_KIND_ANSWER);
  c_.Write("x");
  c_.Receive(to_c);
  c_.Conflict("x");
  const auto from_c = c_.Send("B");
  a_.Receive(from_b);
  b_.Receive(from_c);
  DeliverAll();
  const diagram::History history = Consistent();
  EXPECT_THAT(history.lanes, SizeIs(3));
  EXPECT_EQ(CountArrows(history)[Arrow::Status::kArrived], 4u);
  EXPECT_THAT(history.arrows, SizeIs(4));
  EXPECT_THAT(LaneOf(recorder_.Events(), "C"), ElementsAre("write 1", "receive 4", "conflict 4", "send 5"));
}

TEST_F(TraceRecorderTest, SortsTheEventsOfCallsIntoTheLane) {
  a_.Write("x");
  a_.Send("B");
  a_.Write("y")->set_kind(kv::v1::TRACE_EVENT_KIND_REQUEST);
  a_.pending()->mutable_events()->SwapElements(0, 2);
  DeliverAll();
  EXPECT_THAT(LaneOf(recorder_.Events(), "A"), ElementsAre("write 1", "send 2", "request 3"));
}

struct StillTime : client::TimeSource {
  int64_t NowUs() override { return 1000 * ms; }
  void SleepMs(int64_t duration_ms) override { ms += duration_ms; }
  int64_t ms = 0;
};

TEST_F(TraceRecorderTest, PrinterSaysThatItHasMissedEventsOfANodeThatWasDown) {
  StillTime time;
  TracePrinter printer({{"A", {}}}, {}, &time);
  printer.OnBroken(0, absl::UnavailableError("down"));
  kv::v1::TraceResponse first = a_.Take();
  first.mutable_started_at()->set_seconds(absl::ToUnixSeconds(absl::Now()) + 1);
  first.mutable_clock()->set_counter(512);
  printer.OnMessage(0, first);
  EXPECT_THAT(printer.TakeLines(/*held_ms=*/0),
              ::testing::MatchesRegex("TIME.* A +starts\n.* A +512 +events may be missing here\n"));
}

TEST_F(TraceRecorderTest, PrinterHoldsAReceiptUntilItsSendingCanHaveArrived) {
  StillTime time;
  TracePrinter printer({{"A", {}}, {"B", {}}}, {}, &time);
  a_.Write("x");
  b_.Receive(a_.Send("B"))->add_keys("x");
  printer.OnMessage(1, b_.Take());
  time.SleepMs(TracePrinter::kHoldMs - 1);
  EXPECT_THAT(printer.TakeLines(), ::testing::MatchesRegex("TIME[^\n]*\n"));
  printer.OnMessage(0, a_.Take());
  printer.OnBroken(0, ShutDown());
  time.SleepMs(1);
  EXPECT_THAT(printer.TakeLines(),
              ::testing::MatchesRegex("22:13:20.000  A +1  0 \\+ 1 +writes x = 1\n"
                                      "22:13:20.000  A +2  1 \\+ 1 +sends push x to B\n"
                                      ".* A +stops\n"
                                      "22:13:20.000  B +3  max\\(0, 2\\) \\+ 1 +receives push x from A\n"));
  EXPECT_EQ(printer.TakeLines(/*held_ms=*/0), "");
}

// The receive event of a message may arrive before its send event.
TEST_F(TraceRecorderTest, AcceptsReceiveEventsBeforeTheirSendEvents) {
  for (int i = 0; i < 20; ++i) {
    const auto sent = a_.Send("B");
    b_.Receive(sent);
    recorder_.OnMessage(1, b_.Take());
    if (i % 3 == 0) recorder_.OnMessage(0, a_.Take());
  }
  DeliverAll();
  EXPECT_EQ(CountArrows(Consistent())[Arrow::Status::kArrived], 20u);
}

TEST_F(TraceRecorderTest, PlacesLateFaultEventsRightAfterTheirSendEvent) {
  const auto lost = a_.Send("B");
  const auto held = a_.Send("C");
  const auto doubled = a_.Send("B");
  a_.ReportFault(kv::v1::TRACE_EVENT_KIND_DROP, lost);
  *a_.ReportFault(kv::v1::TRACE_EVENT_KIND_DELAY, held)->mutable_delay() = DurationOfMs(700);
  recorder_.OnMessage(0, a_.Take());
  a_.Write("x");
  a_.ReportFault(kv::v1::TRACE_EVENT_KIND_DUPLICATE, doubled);
  c_.Receive(held);
  b_.Receive(doubled);
  b_.Receive(doubled);
  DeliverAll();
  EXPECT_THAT(LaneOf(recorder_.Events(), "A"),
              ElementsAre("send 1", "drop 1", "send 2", "delay 2", "send 3", "duplicate 3", "write 4"));
  const diagram::History history = Consistent();
  auto counts = CountArrows(history);
  EXPECT_EQ(counts[Arrow::Status::kLost], 1u);
  EXPECT_EQ(counts[Arrow::Status::kArrived], 2u);
  EXPECT_EQ(counts[Arrow::Status::kArrivedAsCopy], 1u);
  const auto delayed = std::find_if(history.arrows.begin(), history.arrows.end(),
                                    [](const Arrow& arrow) { return arrow.is_delayed; });
  ASSERT_NE(delayed, history.arrows.end());
  EXPECT_EQ(delayed->delay_ms, 700u);
  EXPECT_EQ(delayed->message.to, "C");
}

TEST_F(TraceRecorderTest, ShowsADropAtTheReceiverInTheSendersLane) {
  const auto first = a_.Send("C");
  a_.Send("C");
  c_.Write("y");
  c_.DropIncoming(first);
  DeliverAll();
  EXPECT_THAT(LaneOf(recorder_.Events(), "A"), ElementsAre("send 1", "drop 1", "send 2"));
  EXPECT_THAT(LaneOf(recorder_.Events(), "C"), ElementsAre("write 1"));
  const diagram::History history = Consistent();
  EXPECT_EQ(CountArrows(history)[Arrow::Status::kLost], 1u);
  EXPECT_EQ(CountArrows(history)[Arrow::Status::kUnseen], 1u);
}

TEST_F(TraceRecorderTest, RecordsACrashAndARestart) {
  a_.Write("x");
  b_.Receive(a_.Send("B"));
  DeliverAll();
  recorder_.OnBroken(0, ConnectionLost());
  recorder_.OnBroken(0, absl::UnavailableError("connection refused"));
  FakeProcess again("A", 11, a_.counter() + 100);
  again.Receive(b_.Send("A"));
  again.Write("y");
  recorder_.OnMessage(0, again.Take());
  recorder_.OnMessage(1, b_.Take());
  const std::vector<Event> events = recorder_.Events();
  EXPECT_THAT(LaneOf(events, "A"),
              ElementsAre("write 1", "send 2", "crash 0", "start 0", "receive 103", "write 104"));
  EXPECT_EQ(events.size(), 6u + 2u);
  for (const Event& event : events) {
    if (event.kind == Event::Kind::kStart) {
      EXPECT_EQ(event.unix_us, 11'000'000);
    }
    if (event.counter == 104) {
      EXPECT_EQ(event.vector.at("A/2"), 2u);
      EXPECT_EQ(event.vector.at("A"), 2u) << "B knew two events of the first process";
    }
  }
  Consistent();
}

TEST_F(TraceRecorderTest, RecordsACrashOnlyOnceThePortIsClosed) {
  a_.Write("x");
  DeliverAll();
  recorder_.OnBroken(0, ConnectionLost());
  recorder_.OnBroken(0, absl::UnavailableError("no route to host"));
  EXPECT_THAT(LaneOf(recorder_.Events(), "A"), ElementsAre("write 1", "note 1"));
  Consistent();
  recorder_.OnBroken(0, absl::UnavailableError("connection refused"));
  EXPECT_THAT(LaneOf(recorder_.Events(), "A"), ElementsAre("write 1", "crash 0"));
}

TEST_F(TraceRecorderTest, RecordsNoCrashOfANodeThatHasFallenSilent) {
  a_.Write("x");
  DeliverAll();
  recorder_.OnBroken(0, absl::DeadlineExceededError("silent"));
  FakeProcess again("A", 11, 100);
  again.Write("y");
  recorder_.OnMessage(0, again.Take());
  EXPECT_THAT(LaneOf(recorder_.Events(), "A"), ElementsAre("write 1", "note 1", "start 0", "write 101"));
  Consistent();
}

TEST_F(TraceRecorderTest, PrinterTellsALostConnectionFromACrash) {
  StillTime time;
  TracePrinter printer({{"A", {}}}, {}, &time);
  printer.OnMessage(0, a_.Take());
  printer.OnBroken(0, ConnectionLost());
  EXPECT_THAT(printer.TakeLines(/*held_ms=*/0),
              ::testing::EndsWith("is unreachable (down or partitioned)\n"));
  for (int i = 0; i < 2; ++i) printer.OnBroken(0, absl::UnavailableError("connection refused"));
  EXPECT_THAT(printer.TakeLines(/*held_ms=*/0), ::testing::MatchesRegex("[^\n]* A +crashes\n"));
}

TEST_F(TraceRecorderTest, RecordsAShutdownAsAStop) {
  a_.Write("x");
  DeliverAll();
  recorder_.OnBroken(0, ShutDown());
  EXPECT_THAT(LaneOf(recorder_.Events(), "A"), ElementsAre("write 1", "stop 0"));
  Consistent();
}

// The process has not crashed, but its events during the interruption are unknown.
TEST_F(TraceRecorderTest, RecordsAGapIfOnlyTheStreamBreaks) {
  a_.Write("x");
  DeliverAll();
  recorder_.OnBroken(0, ConnectionLost());
  a_.Write("missed");
  a_.Take();
  a_.Write("y");
  DeliverAll();
  EXPECT_THAT(LaneOf(recorder_.Events(), "A"), ElementsAre("write 1", "gap 0", "write 3"));
  Consistent();
}

TEST_F(TraceRecorderTest, RecordsAGapForOmittedEvents) {
  a_.Write("x");
  DeliverAll();
  a_.Write("y");
  a_.pending()->set_left_out(4);
  DeliverAll();
  a_.pending()->set_left_out(1);
  DeliverAll();
  EXPECT_THAT(LaneOf(recorder_.Events(), "A"), ElementsAre("write 1", "gap 0", "write 2", "gap 0"));
  Consistent();
}

TEST_F(TraceRecorderTest, IdentifiesAnUnknownReceiverByItsReceiveEvent) {
  const auto greeting = a_.SendToUnknown("C");
  c_.Receive(greeting);
  DeliverAll();
  const diagram::History history = Consistent();
  ASSERT_THAT(history.arrows, SizeIs(1));
  EXPECT_EQ(history.arrows[0].status, Arrow::Status::kArrived);
  EXPECT_EQ(history.arrows[0].message.to, "C");
}

// A restarted node greets a paused one. There is no receipt and no answer that names the receiver, only the
// event of the dropped message.
TEST_F(TraceRecorderTest, IdentifiesAnUnknownReceiverByItsDropEvent) {
  const auto greeting = a_.SendToUnknown("C");
  c_.DropIncoming(greeting);
  DeliverAll();
  const diagram::History history = Consistent();
  ASSERT_THAT(history.arrows, SizeIs(1));
  EXPECT_EQ(history.arrows[0].status, Arrow::Status::kLost);
  EXPECT_EQ(history.arrows[0].message.to, "C");
}

// The trace ends before the message arrives, or the receiver is not traced.
TEST_F(TraceRecorderTest, ToleratesMessagesWithAnUnknownReceiver) {
  const auto greeting = a_.SendToUnknown("C");
  const auto lost = a_.SendToUnknown("C");
  TraceEvent* drop = a_.ReportFault(kv::v1::TRACE_EVENT_KIND_DROP, lost);
  drop->set_peer("");
  const auto known = a_.Send("B");
  b_.Receive(known);
  DeliverAll();
  const diagram::History history = Consistent();
  auto counts = CountArrows(history);
  EXPECT_EQ(counts[Arrow::Status::kUnseen], 1u);
  EXPECT_EQ(counts[Arrow::Status::kLost], 1u);
  EXPECT_EQ(counts[Arrow::Status::kArrived], 1u);
}

// A node also traces the invalid messages that it rejects. They may not name their sender.
TEST_F(TraceRecorderTest, ToleratesMessagesWithAnUnknownSender) {
  for (const uint64_t sent_counter : {0, 1}) {
    TraceEvent* receipt = a_.Write("x");
    receipt->set_kind(kv::v1::TRACE_EVENT_KIND_RECEIVE);
    receipt->set_message(kv::v1::TRACE_MESSAGE_KIND_GREETING);
    receipt->set_peer("");
    receipt->set_sent_counter(sent_counter);
  }
  DeliverAll();
  EXPECT_EQ(CountArrows(Consistent())[Arrow::Status::kFromOutside], 2u);
}

// A process that ended before the trace began appears only in the vector clocks of others.
TEST_F(TraceRecorderTest, DistinguishesAnEarlierProcessOfTheSameNode) {
  TraceEvent* write = a_.Write("x");
  kv::v1::VectorEntry* entry = write->add_vector();
  entry->set_node_id("B");
  entry->set_boot_id(19);
  entry->set_events(5);
  b_.Write("y");
  DeliverAll();
  for (const Event& event : recorder_.Events()) {
    if (event.node == "B") {
      EXPECT_EQ(event.vector.at("B"), 1u);
    }
    if (event.node == "A") {
      EXPECT_EQ(event.vector.at("B/2"), 5u);
    }
  }
}

TEST_F(TraceRecorderTest, ListsNodesThatHaveNotAnswered) {
  EXPECT_FALSE(recorder_.AwaitAll(0));
  recorder_.OnMessage(0, a_.Take());
  recorder_.OnBroken(1, ConnectionLost());
  recorder_.OnMessage(2, c_.Take());
  EXPECT_FALSE(recorder_.AwaitAll(0));
  const auto untraced = recorder_.UntracedNodes();
  ASSERT_THAT(untraced, SizeIs(1));
  EXPECT_EQ(untraced.at("B"), ConnectionLost());
  std::thread late([this] { recorder_.OnMessage(1, b_.Take()); });
  EXPECT_TRUE(recorder_.AwaitAll(20'000));
  late.join();
  EXPECT_THAT(recorder_.UntracedNodes(), IsEmpty());
}

// An unreachable node still gets a lane in the diagram, so that messages to it have an end.
TEST_F(TraceRecorderTest, RecordsAGapForANodeThatIsNeverReached) {
  recorder_.OnBroken(1, ConnectionLost());
  a_.Send("B");
  recorder_.OnMessage(0, a_.Take());
  EXPECT_THAT(LaneOf(recorder_.Events(), "B"), ElementsAre("gap 0"));
  Consistent();
}

TEST_F(TraceRecorderTest, RecordsTheStartOfANodeDuringTheTrace) {
  recorder_.OnBroken(1, ConnectionLost());
  recorder_.OnBroken(1, ConnectionLost());
  b_.Write("x");
  b_.pending()->mutable_started_at()->set_seconds(absl::ToUnixSeconds(absl::Now()) + 60);
  recorder_.OnMessage(1, b_.Take());
  EXPECT_THAT(LaneOf(recorder_.Events(), "B"), ElementsAre("start 0", "write 1"));
  Consistent();
}

// The node was running all the time, but its earlier events are missing.
TEST_F(TraceRecorderTest, RecordsAGapForANodeThatIsReachedLate) {
  recorder_.OnBroken(1, ConnectionLost());
  b_.Write("x");
  b_.Take();
  b_.Write("y");
  recorder_.OnMessage(1, b_.Take());
  EXPECT_THAT(LaneOf(recorder_.Events(), "B"), ElementsAre("gap 0", "write 2"));
  Consistent();
}

TEST_F(TraceRecorderTest, KeepsAtMostTheMaximumNumberOfEvents) {
  for (size_t i = 0; i < TraceRecorder::kEventsMax; ++i) {
    a_.Write("x");
    if (i % 1000 == 999) recorder_.OnMessage(0, a_.Take());
  }
  EXPECT_FALSE(recorder_.IsFull());
  b_.Write("y");
  DeliverAll();
  EXPECT_TRUE(recorder_.IsFull());
  EXPECT_EQ(recorder_.Events().size(), TraceRecorder::kEventsMax);
}

}  // namespace
}  // namespace lamppost::cli
