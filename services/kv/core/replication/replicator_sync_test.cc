// Tests of interrupted, invalid and late full Syncs and repairs.
#include <algorithm>
#include <functional>
#include <memory>
#include <string>
#include <utility>
#include <variant>
#include <vector>

#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"
#include "services/kv/core/replication/replicator.h"
#include "services/kv/core/testing/operations.h"
#include "services/kv/core/testing/replicator_fixture.h"

namespace lamppost::kv {
namespace {

using testing::Dump;
using testing::Packet;
using testing::ReplicatorTest;
using testing::Tombstones;

// Tests of a full Sync from B to A.
class ReplicatorFullSyncTest : public ReplicatorTest {
 protected:
  // Writes this many keys at A and replicates them.
  void Fill(int keys) {
    for (int i = 0; i < keys; i += 1000) {
      cluster_.Run(0, [&](Replicator* replicator) {
        Proposal proposal;
        for (int j = i; j < std::min(keys, i + 1000); ++j) {
          proposal.operations.push_back(
              {absl::StrCat("k", 100000 + j), action::Put{{Value::Kind::kText, "v"}}});
        }
        replicator->Propose(std::move(proposal));
      });
    }
    Settle();
  }

  SyncMessage FullSyncMessage() const {
    SyncMessage message = ValidMessage();
    message.from = VersionVector();
    message.to = cluster_.replicator(0).version_vector();
    message.full = KeyRange();
    message.gc_watermark = {{cluster_.replicator(0).me(), 1}};
    message.last = true;
    message.sequence = 1000;
    return message;
  }

  Refusal Deliver(const SyncMessage& message) {
    cluster_.Receive(0, {Packet{1, 0, cluster_.LinkOf(1, 0), message}});
    return recorder_.last_answer.refusal;
  }
};

TEST_F(ReplicatorFullSyncTest, DropsCoveredKeysThatTheSenderLacks) {
  Fill(10);
  const SyncMessage message = FullSyncMessage();
  EXPECT_EQ(Deliver(message), Refusal::kNone);
  const auto contents = Dump(cluster_.disk(0), Tombstones::kIncluded);
  ASSERT_EQ(contents.size(), 1u);
  EXPECT_EQ(contents.begin()->first, "x");
  EXPECT_TRUE(message.gc_watermark.IsCoveredBy(cluster_.replicator(0).state().gc_watermark));
  EXPECT_EQ(testing::Audit(cluster_.disk(0)), "");
}

TEST_F(ReplicatorFullSyncTest, SpreadsTheRemovalOfManyKeysOverSeveralRetries) {
  Fill(25000);
  const VersionVector version_vector = cluster_.replicator(0).version_vector();
  SyncMessage message = FullSyncMessage();
  message.to.Raise(message.clock.origin, message.clock.counter - 1);
  EXPECT_EQ(Deliver(message), Refusal::kBusy);
  const uint64_t left = cluster_.replicator(0).state().keys;
  EXPECT_LT(left, 25000u);
  EXPECT_GT(left, 10000u) << "one message removes a limited number of keys";
  EXPECT_EQ(cluster_.replicator(0).version_vector(), version_vector) << "the full Sync is not complete";
  EXPECT_EQ(Deliver(message), Refusal::kBusy);
  EXPECT_EQ(Deliver(message), Refusal::kNone);
  EXPECT_EQ(cluster_.replicator(0).state().keys, 1u);
  EXPECT_TRUE(cluster_.replicator(0).version_vector().Covers(message.entries->front().version.timestamp));
  EXPECT_EQ(testing::Audit(cluster_.disk(0)), "");
}

TEST_F(ReplicatorFullSyncTest, RejectsInconsistentMessages) {
  const auto refused = [this](const std::function<void(SyncMessage*)>& change) {
    SyncMessage message = FullSyncMessage();
    change(&message);
    return Deliver(message);
  };
  EXPECT_EQ(refused([](SyncMessage* message) { message->full->start = "y"; }), Refusal::kInvalid);
  EXPECT_EQ(refused([](SyncMessage* message) { message->full->end = "z"; }), Refusal::kInvalid);
  EXPECT_EQ(refused([](SyncMessage* message) { message->last = false; }), Refusal::kInvalid);
  EXPECT_EQ(refused([](SyncMessage* message) {
              message->gc_watermark.Raise(message->clock.origin, message->clock.counter + 1);
            }),
            Refusal::kInvalid);
  EXPECT_EQ(refused([](SyncMessage* message) {
              message->entries = std::make_shared<std::vector<KeyedVersion>>(2, message->entries->front());
            }),
            Refusal::kInvalid);
  EXPECT_TRUE(cluster_.replicator(0).state().gc_watermark.empty());
}

// A full Sync from A to B, with one key in each message and one message in flight.
class InterruptedFullSyncTest : public ReplicatorTest {
 protected:
  InterruptedFullSyncTest() : ReplicatorTest(OneKeyPerMessage()) {}

  static testing::Tuning OneKeyPerMessage() {
    testing::Tuning tuning;
    tuning.chunk_bytes = tuning.window_bytes = 1;
    return tuning;
  }
  void Write(std::vector<Operation> operations) {
    cluster_.Run(0, [&](Replicator* replicator) { replicator->Propose({1, std::move(operations), ""}); });
  }
  // Delivers messages until the condition is met. Returns where the range of each full Sync message starts.
  std::vector<std::string> DeliverUntil(const std::function<bool()>& is_met) {
    std::vector<std::string> starts;
    for (int step = 0; step < 1000 && !is_met(); ++step) {
      if (cluster_.wire().empty()) {
        cluster_.Advance(250);
        for (testing::NodeIndex node = 0; node < 2; ++node) cluster_.RunUntilIdle(node);
        continue;
      }
      const Packet packet = cluster_.wire().front();
      cluster_.wire().pop_front();
      const auto* message = std::get_if<SyncMessage>(&packet.body);
      if (message != nullptr && message->full) starts.push_back(message->full->start);
      cluster_.Receive(packet.to, {packet});
    }
    return starts;
  }
};

TEST_F(InterruptedFullSyncTest, ResumesWhereItStopped) {
  const action::Put value{{Value::Kind::kText, "1"}};
  Write({{"a", value}, {"b", value}, {"c", value}, {"deleted", value}});
  Settle();
  Write({{"deleted", action::Delete()}});
  Settle();
  ASSERT_FALSE(cluster_.replicator(0).state().gc_watermark.empty())
      << "without it, B gets an ordinary catch-up";
  cluster_.Crash(1, testing::Notice::kAtOnce);
  cluster_.ExchangeDisk(1, std::make_unique<MemoryStorage>());
  ASSERT_TRUE(cluster_.Start(1).ok());
  const auto reached = [this] { return cluster_.replicator(0).peers()[0].link().full_sync().reached(); };
  DeliverUntil([&] { return !reached().empty(); });
  ASSERT_EQ(reached(), "b") << "B has answered the first message";

  cluster_.Disconnect(0, 1);
  cluster_.wire().clear();
  Write({{"a", testing::PutText("2")}});  // B gets this write after the full Sync.
  cluster_.Connect();
  const auto has_converged = [this] { return cluster_.replicator(0).Converged(); };
  EXPECT_EQ(DeliverUntil(has_converged), (std::vector<std::string>{"b", "c"}));
  EXPECT_TRUE(has_converged());
}

// Tests of messages whose senders do not know of a deletion, after A has collected its tombstone.
class LateMessageTest : public ReplicatorTest {
 protected:
  void Write(std::optional<Value> value) {
    cluster_.Run(0, [&](Replicator* replicator) {
      Proposal proposal;
      proposal.operations.push_back({"x", testing::PutOrDelete(std::move(value))});
      replicator->Propose(std::move(proposal));
    });
    Settle();
  }
  Refusal Deliver(const SyncMessage& message) {
    cluster_.Receive(0, {Packet{1, 0, cluster_.LinkOf(1, 0), message}});
    return recorder_.last_answer.refusal;
  }
};

// The message contains a part of a catch-up from C that only B has received, so no version vector covers it.
TEST_F(LateMessageTest, CatchUpDoesNotRestoreADeletedKey) {
  SyncMessage late = ValidMessage();
  late.from = VersionVector();
  late.to = cluster_.replicator(1).version_vector();
  late.progress = 1;
  late.last = false;
  Change(&late, [](KeyedVersion* entry) { entry->version.timestamp = {1, {"C", uint64_t{1} << 32 | 1}}; });
  ASSERT_EQ(Deliver(late), Refusal::kNone);
  ASSERT_EQ(Dump(cluster_.disk(0), Tombstones::kIncluded).count("x"), 1u)
      << "the entry is accepted before the deletion";
  Write(std::nullopt);
  ASSERT_FALSE(cluster_.replicator(0).state().gc_watermark.empty());
  ASSERT_TRUE(Dump(cluster_.disk(0), Tombstones::kIncluded).empty());
  ++late.sequence;
  EXPECT_EQ(Deliver(late), Refusal::kBusy);
  EXPECT_TRUE(Dump(cluster_.disk(0), Tombstones::kIncluded).empty());
}

TEST_F(LateMessageTest, RepairDoesNotRestoreADeletedKey) {
  Write(Value{Value::Kind::kText, "old"});
  SyncMessage repair = ValidMessage();
  repair.from = cluster_.replicator(1).version_vector();
  repair.to = VersionVector();
  repair.repair_buckets = UINT64_MAX;
  const Version old = Dump(cluster_.disk(1), Tombstones::kIncluded).at("x");
  Change(&repair, [&](KeyedVersion* entry) { entry->version = old; });
  Write(std::nullopt);
  ASSERT_FALSE(cluster_.replicator(0).state().gc_watermark.empty());
  EXPECT_EQ(Deliver(repair), Refusal::kNone);
  EXPECT_TRUE(Dump(cluster_.disk(0), Tombstones::kIncluded).empty());
}

}  // namespace
}  // namespace lamppost::kv
