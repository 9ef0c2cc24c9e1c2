#include "services/kv/server/links/faulty_outbox.h"

#include <gtest/gtest.h>

#include <functional>
#include <map>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "absl/time/clock.h"
#include "absl/time/time.h"
#include "services/kv/core/testing/cluster.h"
#include "services/kv/driver/testing/driver_parts.h"

namespace lamppost::kv {
namespace {

using testing::Await;

// Longer than any test takes. A message with this delay is only sent when the test simulates the delay.
constexpr uint64_t kLongMs = 3'600'000;

// Records the messages and answers that reach the links, in their order and with their sequence numbers.
class Links : public Outbox {
 public:
  struct Arrived {
    std::string what;  // "message", "answer", "heartbeat" or "witness".
    uint64_t sequence;

    friend bool operator==(const Arrived& a, const Arrived& b) {
      return a.what == b.what && a.sequence == b.sequence;
    }
  };

  void Send(PeerIndex peer, SyncMessage message) override {
    arrived.push_back({"message", message.sequence});
    last_peer = peer;
  }
  void SendAnswer(const OutgoingAnswer& outgoing) override {
    arrived.push_back({"answer", outgoing.answer.sequence});
  }
  void SendHeartbeat(PeerIndex, Heartbeat heartbeat) override {
    arrived.push_back({"heartbeat", heartbeat.sequence});
  }
  void CallWitness(const WitnessCall& call) override { arrived.push_back({"witness", call.id}); }
  void Poll(uint64_t) override { ++polls; }

  std::vector<Arrived> arrived;
  PeerIndex last_peer = 99;
  int polls = 0;
};

void PrintTo(const Links::Arrived& arrived, std::ostream* out) {
  *out << arrived.what << " " << arrived.sequence;
}

std::vector<Links::Arrived> Messages(uint64_t first, uint64_t last) {
  std::vector<Links::Arrived> messages;
  for (uint64_t sequence = first; sequence <= last; ++sequence) messages.push_back({"message", sequence});
  return messages;
}

LinkFault FaultWith(const std::function<void(LinkFault*)>& change) {
  LinkFault fault;
  change(&fault);
  return fault;
}
LinkFault Cut() {
  return FaultWith([](LinkFault* fault) { fault->cut = true; });
}
LinkFault Delay(uint64_t ms) {
  return FaultWith([ms](LinkFault* fault) { fault->delay_ms = ms; });
}

class NullObserver : public testing::Observer {
 public:
  void OnCommitted(testing::NodeIndex, const Output&, testing::CrashPoint) override {}
  void OnReceived(testing::NodeIndex, const testing::Packet&) override {}
};

// The outbox of A, whose replicator has received answers from B and C.
class FaultyOutboxTest : public ::testing::Test {
 protected:
  FaultyOutboxTest() : cluster_(testing::FullMesh({"A", "B", "C"}), testing::Tuning(), &observer_) {
    for (testing::NodeIndex node = 0; node < 3; ++node) EXPECT_TRUE(cluster_.Start(node).ok());
    for (int round = 0; round < 20; ++round) ExchangeMessages();
    outbox_ = std::make_unique<FaultyOutbox>(7, &cluster_.replicator(0), &links_, [this](TracePoint mark) {
      trace_points_.push_back(std::move(mark));
    });
  }

  void ExchangeMessages() {
    while (!cluster_.wire().empty()) {
      const testing::Packet packet = cluster_.wire().front();
      cluster_.wire().pop_front();
      cluster_.Receive(packet.to, {packet});
    }
    cluster_.Advance(250);
    for (testing::NodeIndex node = 0; node < 3; ++node) cluster_.RunUntilIdle(node);
  }

  PeerIndex PeerAt(const std::string& node_id) {
    const std::vector<Peer>& peers = cluster_.replicator(0).peers();
    for (PeerIndex peer = 0; peer < peers.size(); ++peer) {
      if (peers[peer].node_id() == node_id) return peer;
    }
    ADD_FAILURE() << "A does not know " << node_id;
    return 0;
  }

  static SyncMessage Message(uint64_t sequence, Trace trace = nullptr) {
    SyncMessage message;
    message.clock = {100 + sequence, {"A", 1}};
    message.sequence = sequence;
    message.receiver_incarnation = 1;
    message.trace = std::move(trace);
    return message;
  }
  static OutgoingAnswer AnswerTo(const std::string& to, uint64_t sequence) {
    SyncAnswer answer;
    answer.clock = {100 + sequence, {"A", 1}};
    answer.sequence = sequence;
    return {4, std::move(answer), to};
  }
  static Trace SomeVector() {
    return std::make_shared<const VectorClock>(VectorClock{{{"A", 1}, 3}, {{"B", 2}, 5}});
  }

  void SendTo(const std::string& to, uint64_t first, uint64_t last) {
    for (uint64_t sequence = first; sequence <= last; ++sequence) {
      outbox_->Send(PeerAt(to), Message(sequence));
    }
  }
  // Polls as if this much time had passed.
  void PollAfter(uint64_t ms) { outbox_->Poll(MonotonicMs() + ms); }
  FaultyOutbox::Counts CountsTo(const std::string& to) {
    for (const FaultyOutbox::Listed& listed : outbox_->List()) {
      if (listed.to == to) return listed.counts;
    }
    ADD_FAILURE() << "there is no fault on the link to " << to;
    return {};
  }

  NullObserver observer_;
  testing::Cluster cluster_;
  Links links_;
  std::vector<TracePoint> trace_points_;
  std::unique_ptr<FaultyOutbox> outbox_;
};

TEST_F(FaultyOutboxTest, ForwardsEverythingImmediatelyWithoutFaults) {
  outbox_->Send(PeerAt("C"), Message(1));
  outbox_->SendAnswer(AnswerTo("C", 2));
  EXPECT_EQ(links_.arrived, (std::vector<Links::Arrived>{{"message", 1}, {"answer", 2}}));
  EXPECT_EQ(links_.last_peer, PeerAt("C"));
  EXPECT_EQ(outbox_->NextTimeoutMs(), UINT64_MAX);
  PollAfter(0);
  EXPECT_EQ(links_.polls, 1) << "the links must also be polled without faults";
  EXPECT_EQ(outbox_->count(), 0u);
  EXPECT_TRUE(outbox_->Admits(Message(1)));
  EXPECT_TRUE(outbox_->Admits(AnswerTo("A", 1).answer));
}

TEST_F(FaultyOutboxTest, CutDropsMessagesAndAnswersOnlyOnItsLink) {
  outbox_->Set("B", Cut());
  SendTo("B", 1, 3);
  outbox_->SendAnswer(AnswerTo("B", 4));
  EXPECT_TRUE(links_.arrived.empty());
  SendTo("C", 5, 5);
  EXPECT_EQ(links_.arrived, Messages(5, 5));
  EXPECT_EQ(CountsTo("B").dropped, 4u);
  EXPECT_EQ(outbox_->count(), 1u);
  EXPECT_TRUE(outbox_->Admits(Message(6))) << "a cut affects only outgoing messages";
  EXPECT_EQ(outbox_->Clear("C"), 0u);
  EXPECT_EQ(outbox_->Clear("B"), 1u);
  EXPECT_EQ(outbox_->Clear("B"), 0u);
  SendTo("B", 7, 7);
  EXPECT_EQ(links_.arrived.back(), (Links::Arrived{"message", 7}))
      << "dropped messages must not be sent later";
  EXPECT_EQ(links_.arrived.size(), 2u);
}

TEST_F(FaultyOutboxTest, HoldsAMessageUntilItsDelayHasPassed) {
  outbox_->Set("B", Delay(kLongMs));
  const uint64_t sent_ms = MonotonicMs();
  SendTo("B", 1, 1);
  PollAfter(0);
  PollAfter(kLongMs / 2);
  EXPECT_TRUE(links_.arrived.empty());
  outbox_->Poll(sent_ms + kLongMs - 1);
  EXPECT_TRUE(links_.arrived.empty());
  PollAfter(kLongMs);
  EXPECT_EQ(links_.arrived, Messages(1, 1));
  EXPECT_EQ(CountsTo("B").delayed, 1u);
  EXPECT_EQ(CountsTo("B").dropped, 0u);
  PollAfter(2 * kLongMs);
  EXPECT_EQ(links_.arrived.size(), 1u);
}

// The driver polls after NextTimeoutMs, and not only at its ticks.
TEST_F(FaultyOutboxTest, PatienceMsReturnsTheTimeUntilTheNextMessageIsDue) {
  outbox_->Set("B", Delay(kLongMs));
  SendTo("B", 1, 1);
  EXPECT_LE(outbox_->NextTimeoutMs(), kLongMs);
  EXPECT_GT(outbox_->NextTimeoutMs(), kLongMs / 2);
  outbox_->Set("C", Delay(2));
  SendTo("C", 2, 2);
  EXPECT_LE(outbox_->NextTimeoutMs(), 2u) << "the earliest due time counts";
  EXPECT_TRUE(Await([&] { return outbox_->NextTimeoutMs() == 0; }));
  PollAfter(0);
  EXPECT_EQ(links_.arrived, Messages(2, 2));
  EXPECT_GT(outbox_->NextTimeoutMs(), kLongMs / 2);
}

TEST_F(FaultyOutboxTest, ConstantDelayKeepsTheMessageOrder) {
  outbox_->Set("B", Delay(kLongMs));
  std::vector<Links::Arrived> sent;
  for (uint64_t i = 1; i <= 300; ++i) {
    if (i % 3 == 0) {
      outbox_->SendAnswer(AnswerTo("B", i));
      sent.push_back({"answer", i});
    } else {
      SendTo("B", i, i);
      sent.push_back({"message", i});
    }
  }
  PollAfter(2 * kLongMs);
  EXPECT_EQ(links_.arrived, sent);
}

TEST_F(FaultyOutboxTest, SendsADuplicatedMessageTwice) {
  outbox_->Set("B", FaultWith([](LinkFault* fault) { fault->duplicate = 1; }));
  SendTo("B", 1, 1);
  outbox_->SendAnswer(AnswerTo("B", 2));
  EXPECT_EQ(links_.arrived,
            (std::vector<Links::Arrived>{{"message", 1}, {"message", 1}, {"answer", 2}, {"answer", 2}}));
  EXPECT_EQ(CountsTo("B").duplicated, 2u);
  EXPECT_EQ(CountsTo("B").delayed, 0u);
}

TEST_F(FaultyOutboxTest, ClearSendsHeldMessagesImmediatelyInOrder) {
  outbox_->Set("B", Delay(kLongMs));
  outbox_->Set("C", Delay(kLongMs));
  SendTo("B", 1, 3);
  SendTo("C", 10, 10);
  SendTo("B", 4, 5);
  EXPECT_EQ(outbox_->Clear("B"), 1u);
  EXPECT_EQ(links_.arrived, Messages(1, 5)) << "messages for C must still be held";
  SendTo("B", 6, 6);
  EXPECT_EQ(links_.arrived, Messages(1, 6));
  outbox_->Pause(0);
  EXPECT_EQ(outbox_->ClearAll(), 2u) << "the fault of the link to C, and the pause";
  EXPECT_EQ(links_.arrived.back(), (Links::Arrived{"message", 10}));
  EXPECT_EQ(outbox_->NextTimeoutMs(), UINT64_MAX);
  EXPECT_EQ(outbox_->count(), 0u);
  EXPECT_EQ(outbox_->ClearAll(), 0u);
}

TEST_F(FaultyOutboxTest, PauseDropsOutgoingAndIncomingMessages) {
  outbox_->Pause(0);
  SendTo("B", 1, 1);
  outbox_->SendAnswer(AnswerTo("C", 2));
  EXPECT_TRUE(links_.arrived.empty());
  EXPECT_FALSE(outbox_->Admits(Message(3)));
  EXPECT_FALSE(outbox_->Admits(AnswerTo("A", 4).answer));
  EXPECT_TRUE(outbox_->IsPaused());
  EXPECT_EQ(outbox_->pause_counts().dropped, 4u);
  EXPECT_EQ(outbox_->count(), 1u);
  EXPECT_TRUE(outbox_->List().empty()) << "a pause must not be listed as a fault of a link";
  EXPECT_EQ(outbox_->ClearAll(), 1u);
  EXPECT_TRUE(outbox_->Admits(Message(5)));
  SendTo("B", 6, 6);
  EXPECT_EQ(links_.arrived, Messages(6, 6));
  outbox_->Pause(0);
  EXPECT_EQ(outbox_->pause_counts().dropped, 0u) << "a new pause must reset the counts";
}

TEST_F(FaultyOutboxTest, CallsToTheWitnessHaveALinkOfTheirOwn) {
  outbox_->Set("B", Cut());
  outbox_->CallWitness({.id = 1});
  outbox_->Set(FaultyOutbox::kWitness, Cut());
  outbox_->CallWitness({.id = 2});
  outbox_->Set(FaultyOutbox::kWitness, Delay(kLongMs));
  outbox_->CallWitness({.id = 3});
  SendTo("C", 4, 4);
  outbox_->Clear(FaultyOutbox::kWitness);
  outbox_->Pause(0);
  outbox_->CallWitness({.id = 5});
  EXPECT_EQ(links_.arrived, (std::vector<Links::Arrived>{{"witness", 1}, {"message", 4}, {"witness", 3}}));
}

TEST_F(FaultyOutboxTest, FaultsExpireAtTheirEndTime) {
  const auto cut_until = [](uint64_t until_ms) {
    return FaultWith([=](LinkFault* fault) {
      fault->cut = true;
      fault->until_ms = until_ms;
    });
  };
  outbox_->Set("B", cut_until(MonotonicMs() + kLongMs));
  SendTo("B", 1, 1);
  EXPECT_TRUE(links_.arrived.empty());
  outbox_->Pause(MonotonicMs() + kLongMs);
  EXPECT_TRUE(outbox_->IsPaused());
  outbox_->Set("B", cut_until(MonotonicMs() + 30));
  outbox_->Pause(MonotonicMs() + 30);
  EXPECT_TRUE(Await([&] { return outbox_->count() == 0; }));
  EXPECT_TRUE(outbox_->List().empty());
  EXPECT_FALSE(outbox_->IsPaused());
  EXPECT_TRUE(outbox_->Admits(Message(2)));
  SendTo("B", 3, 3);
  EXPECT_EQ(links_.arrived, Messages(3, 3));
  EXPECT_EQ(outbox_->Clear("B"), 0u) << "the fault has already expired";
}

TEST_F(FaultyOutboxTest, NewFaultReplacesThePreviousFault) {
  outbox_->Set("B", Cut());
  SendTo("B", 1, 1);
  outbox_->Set("B", Delay(kLongMs));
  EXPECT_EQ(CountsTo("B").dropped, 0u) << "a new fault must reset the counts";
  SendTo("B", 2, 2);
  ASSERT_EQ(outbox_->List().size(), 1u);
  EXPECT_FALSE(outbox_->List()[0].fault.cut);
  EXPECT_EQ(outbox_->List()[0].fault.delay_ms, kLongMs);
  PollAfter(2 * kLongMs);
  EXPECT_EQ(links_.arrived, Messages(2, 2));
}

TEST_F(FaultyOutboxTest, SendsHeldMessagesWhenTheirFaultExpires) {
  LinkFault fault = Delay(kLongMs);
  fault.until_ms = MonotonicMs() + 30;
  outbox_->Set("B", fault);
  SendTo("B", 1, 3);
  ASSERT_TRUE(Await([&] { return outbox_->count() == 0; }));
  outbox_->Set("C", Cut());  // The number of faults is the same as before.
  PollAfter(0);
  EXPECT_EQ(links_.arrived, Messages(1, 3));
  EXPECT_EQ(outbox_->NextTimeoutMs(), UINT64_MAX);
}

TEST_F(FaultyOutboxTest, DropsHeldMessagesReleasedDuringACutOrPause) {
  outbox_->Set("B", Delay(kLongMs));
  outbox_->Set("C", Delay(kLongMs));
  outbox_->Send(PeerAt("B"), Message(1, SomeVector()));
  outbox_->SendAnswer(AnswerTo("C", 2));
  trace_points_.clear();
  outbox_->Set("B", Cut());
  outbox_->Pause(0);
  outbox_->Clear("C");
  EXPECT_TRUE(links_.arrived.empty());
  EXPECT_EQ(outbox_->pause_counts().dropped, 1u);
  SendTo("B", 3, 3);
  outbox_->ClearAll();
  outbox_->Set("B", Delay(kLongMs));
  outbox_->Send(PeerAt("B"), Message(4, SomeVector()));
  outbox_->Set("B", Cut());
  PollAfter(2 * kLongMs);
  EXPECT_EQ(CountsTo("B").dropped, 1u);
  EXPECT_EQ(links_.arrived, Messages(1, 1)) << "message 1 was held before the cut and released after it";
  std::vector<uint64_t> lost;
  for (const TracePoint& mark : trace_points_) {
    if (mark.kind == TraceKind::kDrop) lost.push_back(mark.counter);
  }
  EXPECT_EQ(lost, std::vector<uint64_t>{104}) << "an answer is no event, so it has no mark";
}

// On a later link, the receiver would take the held messages for a gap.
TEST_F(FaultyOutboxTest, DoesNotSendHeldMessagesOnANewLink) {
  outbox_->Set("B", Delay(kLongMs));
  SendTo("B", 1, 2);
  cluster_.Advance(1000);
  cluster_.Disconnect(0, 1);
  outbox_->Poll(MonotonicMs() + kLongMs + 1);
  EXPECT_TRUE(links_.arrived.empty()) << "messages must not be sent without a link";
  SendTo("B", 3, 3);
  cluster_.Connect();
  ASSERT_TRUE(cluster_.HasLink(0, 1));
  ExchangeMessages();
  SendTo("B", 4, 4);
  PollAfter(2 * kLongMs);
  EXPECT_EQ(links_.arrived, Messages(4, 4));
}

// Otherwise a link with a delay of an hour could fill the memory.
TEST_F(FaultyOutboxTest, DropsMessagesOverTheHoldLimit) {
  outbox_->Set("B", Delay(kLongMs));
  SendTo("B", 1, FaultyOutbox::kHeldMax + 3);
  EXPECT_EQ(CountsTo("B").dropped, 3u);
  outbox_->Clear("B");
  EXPECT_EQ(links_.arrived, Messages(1, FaultyOutbox::kHeldMax)) << "messages up to the limit must be held";
  outbox_->Set("B", Delay(kLongMs));
  SendTo("B", 1, FaultyOutbox::kHeldMax);
  outbox_->Send(PeerAt("B"), Message(7, SomeVector()));
  ASSERT_EQ(trace_points_.size(), 1u);
  EXPECT_EQ(trace_points_[0].kind, TraceKind::kDrop)
      << "a message over the limit must be traced as dropped, not as delayed";
}

TEST_F(FaultyOutboxTest, TracesDroppedDelayedAndDuplicatedMessages) {
  const Trace vector = SomeVector();
  outbox_->Set("B", Cut());
  outbox_->Send(PeerAt("B"), Message(1, vector));
  outbox_->Set("B", FaultWith([](LinkFault* fault) {
                 fault->delay_ms = kLongMs;
                 fault->duplicate = 1;
               }));
  outbox_->Send(PeerAt("B"), Message(2, vector));
  outbox_->Pause(0);
  outbox_->Send(PeerAt("C"), Message(3, vector));
  ASSERT_EQ(trace_points_.size(), 4u);
  EXPECT_EQ(trace_points_[0].kind, TraceKind::kDrop);
  EXPECT_EQ(trace_points_[0].peer, "B");
  EXPECT_EQ(trace_points_[0].carries, Carries::kHeartbeat);
  EXPECT_EQ(trace_points_[1].kind, TraceKind::kDelay);
  EXPECT_EQ(trace_points_[1].delay_ms, kLongMs);
  EXPECT_EQ(trace_points_[2].kind, TraceKind::kDuplicate);
  EXPECT_EQ(trace_points_[3].kind, TraceKind::kDrop);
  EXPECT_EQ(trace_points_[3].peer, "C");
  const std::vector<uint64_t> counters = {101, 102, 102, 103};
  for (size_t i = 0; i < trace_points_.size(); ++i) {
    EXPECT_EQ(trace_points_[i].counter, counters[i]) << "the counter at which the message was sent";
    EXPECT_EQ(trace_points_[i].sent_counter, 0u);
    EXPECT_EQ(trace_points_[i].vector, vector);
  }
}

// The message comes from another node, so the event names its sender and the counter of its sending.
TEST_F(FaultyOutboxTest, TracesIncomingMessagesDroppedDuringAPause) {
  outbox_->Pause(0);
  SyncMessage message = Message(1, SomeVector());
  message.clock = {70, {"B", 1}};
  EXPECT_FALSE(outbox_->Admits(message));
  ASSERT_EQ(trace_points_.size(), 1u);
  EXPECT_EQ(trace_points_[0].kind, TraceKind::kDrop);
  EXPECT_EQ(trace_points_[0].peer, "B");
  EXPECT_EQ(trace_points_[0].sent_counter, 70u);
  EXPECT_EQ(trace_points_[0].vector, message.trace);
}

TEST_F(FaultyOutboxTest, CutsAndDelaysHeartbeats) {
  const auto send = [this](uint64_t sequence) {
    Heartbeat heartbeat;
    heartbeat.sequence = sequence;
    outbox_->SendHeartbeat(PeerAt("B"), heartbeat);
  };
  outbox_->Set("B", Cut());
  send(1);
  outbox_->Set("B", Delay(kLongMs));
  send(2);
  EXPECT_TRUE(links_.arrived.empty());
  EXPECT_TRUE(outbox_->Admits(Heartbeat()));
  outbox_->ClearAll();
  outbox_->Pause(0);
  send(3);
  EXPECT_FALSE(outbox_->Admits(Heartbeat()));
  EXPECT_EQ(links_.arrived, (std::vector<Links::Arrived>{{"heartbeat", 2}}));
}

TEST_F(FaultyOutboxTest, EmitsNoTraceEventsForUntracedMessages) {
  outbox_->Set("B", Cut());
  SendTo("B", 1, 1);
  outbox_->Set("B", Delay(1));
  SendTo("B", 2, 2);
  outbox_->Pause(0);
  SendTo("B", 3, 3);
  EXPECT_FALSE(outbox_->Admits(Message(4)));
  EXPECT_TRUE(trace_points_.empty());
}

}  // namespace
}  // namespace lamppost::kv
