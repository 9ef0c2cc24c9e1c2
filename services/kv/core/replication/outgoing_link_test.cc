#include "services/kv/core/replication/outgoing_link.h"

#include <memory>
#include <optional>
#include <string>

#include "gtest/gtest.h"
#include "services/kv/core/testing/parts_fixture.h"

namespace lamppost::kv {
namespace {

TEST(SendWindowTest, AnAnswerAcknowledgesAllEarlierMessages) {
  SendWindow window;
  EXPECT_EQ(window.Add(10, /*now_ms=*/100), 1u);
  EXPECT_EQ(window.Add(20, /*now_ms=*/200), 2u);
  EXPECT_EQ(window.Add(40, /*now_ms=*/300), 3u);
  EXPECT_EQ(window.Acknowledge(2), 200u);
  EXPECT_EQ(window.bytes(), 40u);
  EXPECT_EQ(window.Acknowledge(1), std::nullopt);
  EXPECT_EQ(window.Acknowledge(UINT64_MAX), 300u) << "a peer can send any number";
  EXPECT_TRUE(window.empty());
}

class OutgoingLinkTest : public testing::PartsTest {
 protected:
  OutgoingLinkTest() {
    for (const char* key : {"a", "b", "c"}) Write(key, "1");
    Commit();
  }

  // Connects, and sends the first chunk of a full Sync, which has a single key. Returns that key.
  std::string ConnectAndSendChunk(uint64_t boot_id) {
    link_.BecomeUp(/*now_ms=*/0);
    link_.BeginFullSync();
    link_.OpenFullSync({data_.Snapshot(), data_.version_vector(), {}}, {boot_id, 1}, node_.me());
    const FullSync::Chunk chunk = *link_.mutable_full_sync()->scan()->Next(/*bytes_max=*/1);
    link_.mutable_full_sync()->RecordChunk(link_.RecordMessage(chunk.bytes, /*now_ms=*/0), chunk);
    return chunk.entries.at(0).key;
  }
  void Accept() { link_.mutable_full_sync()->RecordAccepted(link_.window().last_sequence()); }

  OutgoingLink link_;
};

TEST_F(OutgoingLinkTest, ResumesAFullSyncOnlyForTheSameProcess) {
  EXPECT_EQ(ConnectAndSendChunk(7), "a");
  Accept();
  EXPECT_EQ(ConnectAndSendChunk(7), "b");
  EXPECT_EQ(ConnectAndSendChunk(7), "b") << "the chunk was not accepted";
  EXPECT_EQ(ConnectAndSendChunk(8), "a");
}

TEST_F(OutgoingLinkTest, RestartsAFullSyncThatThePeerCannotResume) {
  ConnectAndSendChunk(7);
  Accept();
  EXPECT_EQ(ConnectAndSendChunk(7), "b");
  link_.RewindAfterGap();
  EXPECT_EQ(ConnectAndSendChunk(7), "a");
}

TEST(OutgoingLinkDeathTest, AbortsAtATransitionFromTheWrongState) {
  OutgoingLink link;
  EXPECT_DEATH(link.BeginCatchUp({}), "only BecomeUp leaves the state kDown");
  link.BecomeUp(/*now_ms=*/0);
  EXPECT_DEATH(link.BecomeLive(), "only an open round can end");
}

}  // namespace
}  // namespace lamppost::kv
