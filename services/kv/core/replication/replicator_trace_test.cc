// Tests of a replicator's trace events: the Lamport counters and the vector clocks must agree.
#include <algorithm>
#include <functional>
#include <map>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"
#include "services/kv/core/replication/tracer.h"
#include "services/kv/core/testing/cluster.h"
#include "services/kv/core/testing/samples.h"

namespace lamppost::kv {
namespace {

using testing::FullMesh;
using testing::NodeIndex;
using testing::Packet;
using testing::TextEntry;
using testing::VectorOf;

bool HasVectorClock(const TracePoint& point) {
  return point.kind == TraceKind::kSend || point.kind == TraceKind::kReceive ||
         point.kind == TraceKind::kWrite;
}

bool IsAtMost(const VectorClock& a, const VectorClock& b) {
  return std::all_of(a.begin(), a.end(), [&b](const auto& entry) {
    const auto other = b.find(entry.first);
    return other != b.end() && entry.second <= other->second;
  });
}
bool IsBefore(const TracePoint& a, const TracePoint& b) {
  return IsAtMost(*a.vector, *b.vector) && !IsAtMost(*b.vector, *a.vector);
}

class TracePointCollector : public testing::Observer {
 public:
  void OnCommitted(NodeIndex node, const Output& output, testing::CrashPoint) override {
    EXPECT_EQ(output.trace.left_out, 0u);
    std::vector<TracePoint>& points = points_by_node_[node];
    points.insert(points.end(), output.trace.points.begin(), output.trace.points.end());
  }
  void OnReceived(NodeIndex, const Packet&) override {}

  const std::vector<TracePoint>& PointsOf(NodeIndex node) { return points_by_node_[node]; }
  std::vector<TracePoint> EventsOf(NodeIndex node) {
    std::vector<TracePoint> events;
    for (const TracePoint& point : PointsOf(node)) {
      if (HasVectorClock(point)) events.push_back(point);
    }
    return events;
  }
  // Returns the first event that fits. The test fails if there is none.
  TracePoint Find(NodeIndex node, const std::function<bool(const TracePoint&)>& fits) {
    for (const TracePoint& point : PointsOf(node)) {
      if (fits(point)) return point;
    }
    ADD_FAILURE() << "node " << node << " has not recorded such an event";
    TracePoint none;
    none.vector = VectorOf({});
    return none;
  }
  void Clear() { points_by_node_.clear(); }

 private:
  std::map<NodeIndex, std::vector<TracePoint>> points_by_node_;
};

class ReplicatorTraceTest : public ::testing::Test {
 protected:
  ReplicatorTraceTest() : cluster_(FullMesh({"A", "B", "C"}), testing::Tuning(), &trace_) {
    for (NodeIndex node = 0; node < 3; ++node) EXPECT_TRUE(cluster_.Start(node).ok());
    Settle();
  }

  void StartTrace(NodeIndex node) {
    cluster_.Run(node, [](Replicator* replicator) { replicator->control()->SetTracing(true); });
  }
  void StartTraces() {
    for (NodeIndex node = 0; node < 3; ++node) StartTrace(node);
  }
  void Put(NodeIndex node, const std::string& key, const std::string& text) {
    Proposal proposal;
    proposal.operations.push_back({key, action::Put{{Value::Kind::kText, text}}});
    cluster_.Run(node, [&](Replicator* replicator) { replicator->Propose(proposal); });
  }
  Packet Take(size_t index) {
    Packet packet = cluster_.wire()[index];
    cluster_.wire().erase(cluster_.wire().begin() + static_cast<std::ptrdiff_t>(index));
    return packet;
  }
  void Settle() {
    for (int round = 0; round < 20; ++round) {
      while (!cluster_.wire().empty()) {
        const Packet packet = Take(0);
        cluster_.Receive(packet.to, {packet});
      }
      cluster_.Advance(250);
      for (NodeIndex node = 0; node < 3; ++node) cluster_.RunUntilIdle(node);
    }
  }
  void Separate(NodeIndex a, NodeIndex b) {
    cluster_.Cut(a, b);
    cluster_.Cut(b, a);
  }

  ProcessId ProcessOf(NodeIndex node) {
    for (const auto& [process, events] : *trace_.EventsOf(node).front().vector) {
      if (process.node_id == cluster_.spec(node).node_id) return process;
    }
    return {};
  }

  // Checks that each event of a node has a higher counter than the previous one, and that the node's own
  // vector entry rises by one.
  void ExpectInOrder(NodeIndex node) {
    const std::vector<TracePoint> events = trace_.EventsOf(node);
    ASSERT_FALSE(events.empty());
    const ProcessId self = ProcessOf(node);
    for (size_t i = 1; i < events.size(); ++i) {
      EXPECT_LT(events[i - 1].counter, events[i].counter);
      EXPECT_EQ(events[i - 1].vector->at(self) + 1, events[i].vector->at(self));
    }
    for (const TracePoint& event : events) {
      if (event.kind == TraceKind::kReceive) {
        EXPECT_LT(event.sent_counter, event.counter);
      }
    }
  }
  // Checks for every pair of events, also of different nodes: if the vector clocks order them, so do the
  // counters.
  void ExpectClockCondition() {
    std::vector<TracePoint> all;
    for (NodeIndex node = 0; node < 3; ++node) {
      const std::vector<TracePoint> events = trace_.EventsOf(node);
      all.insert(all.end(), events.begin(), events.end());
    }
    size_t ordered = 0;
    for (const TracePoint& a : all) {
      for (const TracePoint& b : all) {
        if (!IsBefore(a, b)) continue;
        ++ordered;
        EXPECT_LT(a.counter, b.counter);
      }
    }
    EXPECT_GT(ordered, all.size());
  }
  // Checks that the vector clock of each receive event covers that of its send event.
  void ExpectReceiptsToFollowTheirSendings() {
    std::map<std::pair<std::string, uint64_t>, TracePoint> sendings;
    for (NodeIndex node = 0; node < 3; ++node) {
      for (const TracePoint& event : trace_.EventsOf(node)) {
        if (event.kind == TraceKind::kSend) sendings[{cluster_.spec(node).node_id, event.counter}] = event;
      }
    }
    size_t found = 0;
    for (NodeIndex node = 0; node < 3; ++node) {
      for (const TracePoint& event : trace_.EventsOf(node)) {
        const auto sending = sendings.find({event.peer, event.sent_counter});
        if (event.kind != TraceKind::kReceive || sending == sendings.end()) continue;
        ++found;
        EXPECT_TRUE(IsBefore(sending->second, event)) << event.peer << " " << event.sent_counter;
      }
    }
    EXPECT_GT(found, 0u);
  }

  TracePointCollector trace_;
  testing::Cluster cluster_;
};

TEST_F(ReplicatorTraceTest, UntracedReplicatorsRecordNoEventsAndSendNoVectorClocks) {
  Put(0, "x", "1");
  const auto expect_none = [this](NodeIndex node) {
    for (const Packet& packet : cluster_.wire()) {
      if (packet.from != node || packet.IsAnswer()) continue;
      EXPECT_EQ(std::get<SyncMessage>(packet.body).trace, nullptr);
    }
  };
  ASSERT_FALSE(cluster_.wire().empty());
  expect_none(0);
  Settle();
  for (NodeIndex node = 0; node < 3; ++node) EXPECT_TRUE(trace_.PointsOf(node).empty());
  StartTraces();
  Settle();
  cluster_.Run(0, [](Replicator* replicator) { replicator->control()->SetTracing(false); });
  trace_.Clear();
  cluster_.wire().clear();
  Put(0, "x", "2");
  ASSERT_FALSE(cluster_.wire().empty());
  expect_none(0);
  Settle();
  EXPECT_TRUE(trace_.PointsOf(0).empty());
  EXPECT_FALSE(trace_.PointsOf(1).empty()) << "the other nodes are still traced";
}

TEST_F(ReplicatorTraceTest, TracesAWriteItsPushAndItsReceiptInCausalOrder) {
  StartTraces();
  trace_.Clear();
  Put(0, "x", "10");
  Settle();
  const TracePoint write =
      trace_.Find(0, [](const TracePoint& point) { return point.kind == TraceKind::kWrite; });
  const TracePoint push = trace_.Find(0, [](const TracePoint& point) {
    return point.kind == TraceKind::kSend && point.carries == Carries::kPush && point.peer == "B";
  });
  const TracePoint receipt = trace_.Find(1, [&](const TracePoint& point) {
    return point.kind == TraceKind::kReceive && point.sent_counter == push.counter && point.peer == "A";
  });
  const std::vector<TracePoint> chain = {write, push, receipt};
  for (size_t i = 1; i < chain.size(); ++i) {
    EXPECT_LT(chain[i - 1].counter, chain[i].counter) << i;
    EXPECT_TRUE(IsBefore(chain[i - 1], chain[i])) << i;
  }
  EXPECT_EQ(receipt.carries, Carries::kPush);
  EXPECT_EQ(receipt.refusal, Refusal::kNone);
  for (const TracePoint& point : {write, push, receipt}) {
    EXPECT_EQ(point.keys, std::vector<std::string>{"x"});
    EXPECT_EQ(point.detail, "x = 10");
    EXPECT_EQ(point.entries, 1u);
  }
  for (NodeIndex node = 0; node < 3; ++node) ExpectInOrder(node);
  ExpectClockCondition();
}

TEST_F(ReplicatorTraceTest, AddsNoVectorEntriesForUntracedSenders) {
  StartTrace(1);
  Put(0, "x", "1");
  Settle();
  ExpectInOrder(1);
  for (const TracePoint& event : trace_.EventsOf(1)) EXPECT_EQ(event.vector->size(), 1u);
  const TracePoint receipt = trace_.Find(1, [](const TracePoint& point) {
    return point.kind == TraceKind::kReceive && point.carries == Carries::kPush;
  });
  EXPECT_EQ(receipt.peer, "A");
}

TEST_F(ReplicatorTraceTest, ShowsConcurrentWritesAndMarksTheirConflict) {
  StartTraces();
  Separate(0, 1);
  Separate(0, 2);
  Separate(1, 2);
  Settle();
  trace_.Clear();
  Put(0, "x", "from A");
  Put(1, "x", "from B");
  const auto is_write = [](const TracePoint& point) { return point.kind == TraceKind::kWrite; };
  const TracePoint of_a = trace_.Find(0, is_write);
  const TracePoint of_b = trace_.Find(1, is_write);
  EXPECT_FALSE(IsAtMost(*of_a.vector, *of_b.vector));
  EXPECT_FALSE(IsAtMost(*of_b.vector, *of_a.vector));
  cluster_.MendAll();
  Settle();
  for (const NodeIndex node : {0, 1}) {
    const std::vector<TracePoint>& points = trace_.PointsOf(node);
    const auto mark = std::find_if(points.begin(), points.end(), [](const TracePoint& point) {
      return point.kind == TraceKind::kConflict;
    });
    ASSERT_NE(mark, points.end()) << node;
    EXPECT_EQ(mark->keys, std::vector<std::string>{"x"});
    EXPECT_EQ(mark->detail.rfind("x: ", 0), 0u) << mark->detail;
    EXPECT_NE(mark->detail.find(" lost to "), std::string::npos) << mark->detail;
    ASSERT_NE(mark, points.begin());
    const TracePoint& event = *std::prev(mark);
    EXPECT_EQ(event.kind, TraceKind::kReceive);
    EXPECT_EQ(event.keys, std::vector<std::string>{"x"});
    EXPECT_EQ(mark->counter, event.counter);
    EXPECT_EQ(mark->vector, event.vector);
  }
  for (NodeIndex node = 0; node < 3; ++node) ExpectInOrder(node);
  ExpectClockCondition();
}

TEST_F(ReplicatorTraceTest, AnIdleClusterHasNoEvents) {
  Put(0, "x", "1");
  Settle();
  const uint64_t counter = cluster_.counter(0);
  StartTraces();
  Settle();
  for (NodeIndex node = 0; node < 3; ++node) {
    EXPECT_EQ(cluster_.counter(node), counter);
    EXPECT_TRUE(trace_.PointsOf(node).empty());
  }
}

// Redis clients' writes of one group share an event.
TEST_F(ReplicatorTraceTest, ShowsJoinedWritesAsOneEvent) {
  StartTraces();
  cluster_.Run(0, [](Replicator* replicator) {
    for (const char* key : {"x", "y", "z"}) {
      Proposal proposal;
      proposal.is_undoable = true;
      proposal.operations.push_back({key, action::Put{{Value::Kind::kText, "1"}}});
      replicator->Propose(proposal);
    }
  });
  const std::vector<TracePoint> events = trace_.EventsOf(0);
  ASSERT_GE(events.size(), 2u);
  EXPECT_EQ(events[0].detail, "x = 1 and 2 more");
  EXPECT_EQ(events[1].kind, TraceKind::kSend);
}

// The trace shows that a node which is not a member has sent a message, but nothing of its contents.
TEST_F(ReplicatorTraceTest, IgnoresTheContentsOfMessagesFromNonMembers) {
  StartTraces();
  trace_.Clear();
  SyncMessage message;
  message.clock = {cluster_.replicator(0).state().max_write + 1000, {"Z", uint64_t{1} << 32 | 7}};
  message.cluster = "test";
  message.boot_id = 5;
  message.receiver_incarnation = cluster_.replicator(0).me().incarnation;
  message.entries = std::make_shared<std::vector<KeyedVersion>>(1, TextEntry("forged", "1"));
  message.trace = VectorOf({{{"Z", 5}, 3}, {{"B", 77}, 1000}});
  cluster_.Receive(0, {Packet{1, 0, cluster_.LinkOf(1, 0), message}});
  const TracePoint receipt = trace_.Find(0, [&](const TracePoint& point) {
    return point.kind == TraceKind::kReceive && point.sent_counter == message.clock.counter;
  });
  EXPECT_EQ(receipt.peer, "Z");
  EXPECT_TRUE(receipt.keys.empty());
  EXPECT_EQ(receipt.detail, "");
  EXPECT_NE(receipt.refusal, Refusal::kNone);
  for (const auto& [process, events] : *receipt.vector) {
    EXPECT_NE(process.node_id, "Z");
    EXPECT_NE(process.boot_id, 77u);
  }
}

// The clock observes the messages of a group together, but each receive event needs a counter of its own.
TEST_F(ReplicatorTraceTest, GivesEachReceiptInAGroupItsOwnCounter) {
  StartTraces();
  cluster_.wire().clear();
  trace_.Clear();
  for (int i = 0; i < 5; ++i) Put(0, "x", absl::StrCat(i));
  std::vector<Packet> to_b;
  for (const Packet& packet : cluster_.wire()) {
    if (packet.to == 1) to_b.push_back(packet);
  }
  ASSERT_GE(to_b.size(), 5u);
  cluster_.Receive(1, to_b);
  ExpectInOrder(1);
  const std::vector<TracePoint> events = trace_.EventsOf(1);
  EXPECT_GE(events.size(), to_b.size());
  for (size_t i = 0; i < to_b.size(); ++i) {
    EXPECT_EQ(events[i].kind, TraceKind::kReceive);
    EXPECT_EQ(events[i].sent_counter, to_b[i].clock().counter) << "receipts must keep the order of delivery";
  }
}

// Random order of messages, with losses and duplicates, broken links, and traces that start and stop.
class RandomReplicatorTraceTest : public ReplicatorTraceTest, public ::testing::WithParamInterface<uint64_t> {
 protected:
  RandomReplicatorTraceTest() : random_(GetParam()) {}

  uint64_t Below(uint64_t bound) {
    random_ = random_ * 6364136223846793005u + 1442695040888963407u;
    return (random_ >> 33) % bound;
  }
  void Step() {
    const NodeIndex node = Below(3);
    switch (Below(10)) {
      case 0:
      case 1:
        Put(node, absl::StrCat("k", Below(3)), absl::StrCat(Below(1000)));
        return;
      case 2:
        cluster_.Advance(100);
        cluster_.RunUntilIdle(node);
        return;
      case 3:
        if (Below(4) == 0) cluster_.Disconnect(node, (node + 1) % 3);
        cluster_.Connect();
        return;
      default:
        if (!cluster_.wire().empty()) Deliver(Take(Below(cluster_.wire().size())));
    }
  }
  // Returns the counters of all nodes after each step.
  std::vector<uint64_t> Play() {
    std::vector<uint64_t> counters;
    for (int step = 0; step < 400; ++step) {
      Step();
      for (NodeIndex node = 0; node < 3; ++node) counters.push_back(cluster_.counter(node));
    }
    return counters;
  }
  void Deliver(const Packet& packet) {
    const uint64_t fate = Below(10);
    if (fate == 0) return;  // Lost.
    cluster_.Receive(packet.to, {packet});
    if (fate == 1) cluster_.Receive(packet.to, {packet});
  }

  uint64_t random_;
};

TEST_P(RandomReplicatorTraceTest, LamportCountersAgreeWithVectorClocks) {
  StartTraces();
  Play();
  cluster_.Connect();
  for (NodeIndex node = 0; node < 3; ++node) ExpectInOrder(node);
  ExpectClockCondition();
  ExpectReceiptsToFollowTheirSendings();
}

TEST_P(RandomReplicatorTraceTest, TracingChangesNoCounter) {
  struct Untraced : RandomReplicatorTraceTest {
    using RandomReplicatorTraceTest::Play;
    void TestBody() override {}
  } untraced;
  StartTraces();
  EXPECT_EQ(Play(), untraced.Play());
}

INSTANTIATE_TEST_SUITE_P(Seeds, RandomReplicatorTraceTest, ::testing::Range<uint64_t>(1, 9));

}  // namespace
}  // namespace lamppost::kv
