#include "services/kv/core/replication/sender.h"

#include <functional>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "gtest/gtest.h"
#include "services/kv/core/testing/parts_fixture.h"

namespace lamppost::kv {
namespace {

using testing::kB;

// The peer at index 0 is B, which is connected.
class SenderTest : public testing::PartsTest {
 protected:
  SenderTest() { sender_.LinkUp(0); }

  void Answer(const VersionVector& version_vector, Refusal refusal = Refusal::kNone,
              const VersionVector& incoming = {}) {
    SyncAnswer answer = AnswerOf("B", version_vector);
    answer.refusal = refusal;
    answer.incoming = incoming;
    answer.sequence = peer().link().window().last_sequence();
    ASSERT_TRUE(members_.AcceptAnswer(0, answer));
    sender_.HandleAnswer(0, answer, /*is_receiving=*/false);
  }
  // Runs one group with these writes. Returns the messages to B.
  std::vector<SyncMessage> Run(const std::vector<std::string>& writes = {}) {
    group_.output.messages.clear();
    sender_.Continue(/*is_receiving=*/false);
    for (const std::string& key : writes) sender_.Add({Write(key, "1")});
    sender_.PushWrites(/*is_awaited=*/false);
    const Output output = Commit();
    reads_.insert(reads_.end(), output.reads.begin(), output.reads.end());
    std::vector<SyncMessage> messages;
    for (const OutgoingMessage& outgoing : output.messages) messages.push_back(outgoing.message);
    return messages;
  }
  // Runs one group, which must send a single message with a single entry. Returns the entry's key.
  std::string RunForKey(const std::vector<std::string>& writes = {}) {
    const std::vector<SyncMessage> messages = Run(writes);
    const bool is_single = messages.size() == 1 && EntriesOf(messages[0]).size() == 1;
    return is_single ? EntriesOf(messages[0])[0].key : "not a single entry";
  }
  // Runs the pending background reads. Returns their number.
  size_t Read() {
    const std::vector<std::function<void()>> reads = std::exchange(reads_, {});
    for (const std::function<void()>& read : reads) read();
    return reads.size();
  }
  const Peer& peer() const { return members_.peers()[0]; }

  std::vector<std::function<void()>> reads_;
  Sender sender_{options_, &data_, &node_, &members_, &group_};
};

TEST_F(SenderTest, SendsMissingWritesFromTheStoreBeforeNewOnes) {
  Run({"old"});
  Answer({{kB, 1}});
  const std::vector<SyncMessage> messages = Run({"new"});
  ASSERT_EQ(messages.size(), 2u);
  EXPECT_EQ(EntriesOf(messages[0]).at(0).key, "old");
  EXPECT_GT(messages[0].progress, 0u) << "a catch-up";
  EXPECT_EQ(EntriesOf(messages[1]).at(0).key, "new");
  EXPECT_EQ(messages[1].progress, 0u) << "a live push";
  EXPECT_EQ(peer().link().state(), LinkState::kLive);
}

TEST_F(SenderTest, StartsACatchUpAfterAGap) {
  Answer({{kB, 1}});
  Run();
  Run({"lost"});
  ASSERT_EQ(peer().link().state(), LinkState::kLive);
  Answer({{kB, 1}}, Refusal::kGap);
  EXPECT_EQ(peer().link().state(), LinkState::kCatchingUp);
  EXPECT_EQ(EntriesOf(Run().at(0)).at(0).key, "lost");
}

TEST_F(SenderTest, SendsAFullSyncToAPeerThatMayHoldDeletedKeys) {
  Run({"kept", "deleted"});
  const Timestamp deletion = Write("deleted", std::nullopt).version.timestamp;
  Commit();
  collector_.CollectTombstones([&] { return deletion.counter; });
  Commit();
  Answer({{node_.me(), deletion.counter - 1}});
  const SyncMessage message = Run().at(0);
  ASSERT_TRUE(message.full.has_value());
  EXPECT_EQ(EntriesOf(message).size(), 1u);
  EXPECT_TRUE(message.gc_watermark.Covers(deletion));
}

TEST_F(SenderTest, RelaysWritesThatAPeerStillLacksAfterAWhile) {
  const Origin c{"C", uint64_t{1} << 32};
  Answer({{kB, 1}});
  Run();
  ASSERT_EQ(peer().link().state(), LinkState::kLive);
  data_.RaiseVersionVector({{c, 50}});
  Run();
  EXPECT_EQ(peer().link().state(), LinkState::kLive);
  group_.now_ms += options_.relay_ms;
  const std::vector<SyncMessage> relay = Run();
  ASSERT_FALSE(relay.empty());
  EXPECT_EQ(relay[0].to.At(c), 50u);
}

TEST_F(SenderTest, DoesNotRelayWritesThatAPeerIsStillReceiving) {
  const Origin c{"C", uint64_t{1} << 32};
  Answer({{kB, 1}});
  Run();
  data_.RaiseVersionVector({{c, 50}});
  Run();
  const auto is_relayed = [&] {
    group_.now_ms += options_.relay_ms;
    return Run().at(0).to.Covers({50, c});
  };
  Answer({{kB, 1}, {c, 10}});
  EXPECT_FALSE(is_relayed()) << "C has pushed some";
  Answer({{kB, 1}, {c, 10}}, Refusal::kNone, {{c, 20}});
  EXPECT_FALSE(is_relayed()) << "another node is sending a catch-up";
  Answer({{kB, 1}, {c, 10}});
  EXPECT_TRUE(is_relayed());
}

TEST_F(SenderTest, LimitsTheUnansweredDataOfAPeer) {
  options_.window_bytes = options_.chunk_bytes = 1;
  Run({"a", "b", "c"});
  Answer({{kB, 1}});
  EXPECT_EQ(Run().size(), 1u);
  EXPECT_EQ(Read(), 1u);
  EXPECT_EQ(Run().size(), 0u) << "the first chunk has not been answered";
  Answer({{kB, 1}});
  EXPECT_EQ(Run().size(), 1u);
}

TEST_F(SenderTest, ReadsALongCatchUpInTheBackground) {
  options_.chunk_bytes = 1;
  Run({"a", "b", "c"});
  Answer({{kB, 1}});
  EXPECT_EQ(RunForKey(), "a") << "the first chunk is read at once";
  EXPECT_TRUE(Run({"d"}).empty()) << "the second chunk has not been read";
  EXPECT_NE(sender_.NextTimeoutMs(), 0u) << "there is nothing to do until then";
  EXPECT_EQ(Read(), 1u);
  EXPECT_EQ(sender_.NextTimeoutMs(), 0u);
  EXPECT_EQ(RunForKey(), "b");
}

TEST_F(SenderTest, KeepsSomeNewWritesForASlowPeer) {
  options_.window_bytes = 50;  // Less than a write.
  options_.live_gather_ms = 0;
  Answer({{kB, 1}});
  Run();
  EXPECT_EQ(RunForKey({"a"}), "a");
  EXPECT_TRUE(Run({"b"}).empty()) << "the first write has not been answered";
  EXPECT_EQ(peer().link().state(), LinkState::kLive);
  group_.now_ms += options_.heartbeat_ms;
  const SyncMessage heartbeat = Run().at(0);
  EXPECT_EQ(heartbeat.to, heartbeat.from) << "the peer still lacks the second write";
  Answer({{kB, 1}});
  const SyncMessage push = Run().at(0);
  EXPECT_EQ(EntriesOf(push).at(0).key, "b");
  EXPECT_EQ(push.progress, 0u) << "a live push";
  Run({"c"});
  EXPECT_EQ(peer().link().state(), LinkState::kLive);
  Run({"d", "e", "f"});
  EXPECT_EQ(peer().link().state(), LinkState::kCatchingUp) << "the backlog is full";
  Answer({{kB, 1}});
  EXPECT_EQ(EntriesOf(Run().at(0)).size(), 4u);
}

TEST_F(SenderTest, GathersWritesUnderLoadUnlessAReplyWaits) {
  options_.live_gather_ms = 5;
  Answer({{kB, 1}});
  Run();
  group_.now_ms += 5;
  const std::vector<std::string> many = {"a", "b", "c", "d", "e", "f", "g", "h"};
  ASSERT_EQ(Run(many).size(), 1u);
  Answer({{kB, 1}});
  EXPECT_TRUE(Run(many).empty());
  group_.now_ms += 5;
  ASSERT_EQ(Run().size(), 1u);
  Answer({{kB, 1}});
  EXPECT_TRUE(Run({"i"}).empty());
  sender_.PushWrites(/*is_awaited=*/true);
  EXPECT_EQ(group_.output.messages.size(), 1u);
}

TEST_F(SenderTest, LimitsTheSizeOfAPush) {
  Answer({{kB, 1}});
  Run();
  const std::string megabyte(1 << 20, 'x');
  for (const char* key : {"a", "b", "c"}) sender_.Add({Write(key, megabyte)});
  EXPECT_EQ(Run().size(), 3u);
}

TEST_F(SenderTest, PushesTheWritesSinceTheStartOfACatchUp) {
  options_.chunk_bytes = 1;
  options_.live_gather_ms = 0;
  Run({"a", "b"});
  Answer({{kB, 1}});
  EXPECT_EQ(RunForKey({"c"}), "a");
  EXPECT_EQ(Read(), 1u);
  const std::vector<SyncMessage> messages = Run({"d"});
  ASSERT_EQ(messages.size(), 3u);
  EXPECT_EQ(EntriesOf(messages[0]).at(0).key, "b");
  EXPECT_EQ(EntriesOf(messages[1]).at(0).key, "c");
  EXPECT_EQ(messages[1].progress, 0u) << "a live push";
  EXPECT_EQ(messages[2].from, messages[1].to);
}

// Client writes wait once the background reads are used up. Otherwise, a peer would never become live
// under a steady load.
TEST_F(SenderTest, LetsWritesWaitForAPeerThatDoesNotGainOnThem) {
  options_.chunk_bytes = options_.window_bytes = 1;
  Run({"a", "b"});
  const auto next_key = [this](const std::vector<std::string>& writes) {
    Answer({{kB, 1}});
    return RunForKey(writes);
  };
  EXPECT_EQ(next_key({"c"}), "a");
  EXPECT_EQ(Read(), 1u);
  EXPECT_EQ(next_key({"d"}), "b");
  EXPECT_EQ(next_key({"e"}), "c") << "the second round";
  EXPECT_EQ(Read(), 1u) << "it may read as many chunks in the background as the first round";
  EXPECT_EQ(next_key({"f"}), "d");
  EXPECT_EQ(next_key({}), "e") << "the third round";
  EXPECT_EQ(Read(), 0u);
  Answer({{kB, 1}});
  EXPECT_EQ(sender_.NextTimeoutMs(), 0u);
  EXPECT_EQ(RunForKey(), "f");
  EXPECT_EQ(peer().link().state(), LinkState::kLive);
}

TEST_F(SenderTest, ReleasesTheSnapshotOfAPendingReadWithTheLink) {
  options_.chunk_bytes = 1;
  Run({"a", "b"});
  Answer({{kB, 1}});
  EXPECT_EQ(RunForKey({"b"}), "a");
  const size_t values = storage_.ValueCount();
  sender_.LinkDown(0, "test");
  EXPECT_LT(storage_.ValueCount(), values) << "the snapshot has kept the overwritten version";
  EXPECT_EQ(Read(), 1u);
  sender_.LinkUp(0);
  Run();
  Answer({{kB, 1}});
  EXPECT_EQ(RunForKey(), "a") << "the new link starts from the beginning";
}

TEST_F(SenderTest, GivesUpACatchUpIfABackgroundReadFails) {
  options_.chunk_bytes = 1;
  Run({"a", "b", "c"});
  WriteBatch damage;
  damage.Put(Space::kData, "b", "no version");
  ASSERT_TRUE(storage_.Commit(damage, Durability::kSync).ok());
  Answer({{kB, 1}});
  EXPECT_EQ(RunForKey(), "a");
  EXPECT_EQ(Read(), 1u);
  EXPECT_TRUE(Run().empty());
  EXPECT_EQ(peer().link().state(), LinkState::kRefused);
}

}  // namespace
}  // namespace lamppost::kv
