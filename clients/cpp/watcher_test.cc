#include "clients/cpp/watcher.h"

#include <gtest/gtest.h>

#include <string>

namespace lamppost::client {
namespace {

void AddVersionVectorEntry(const std::string& node_id, uint64_t counter, kv::v1::Session* session) {
  clock::v1::VersionVectorEntry* entry = session->add_version_vector();
  entry->mutable_origin()->set_node_id(node_id);
  entry->mutable_origin()->set_incarnation(1);
  entry->set_counter(counter);
}

std::string Text(const kv::v1::Session& session) {
  std::string text;
  for (const clock::v1::VersionVectorEntry& entry : session.version_vector()) {
    text += entry.origin().node_id() + std::to_string(entry.counter()) + " ";
  }
  return text;
}

// The watcher knows A up to 5. The message contains the events A6, B7, B7 and A9, and its session is A10 B8.
class SessionAfterTest : public ::testing::Test {
 protected:
  SessionAfterTest() {
    AddVersionVectorEntry("A", 5, &before_);
    AddVersionVectorEntry("A", 10, message_.mutable_session());
    AddVersionVectorEntry("B", 8, message_.mutable_session());
    AddEvent("A", 6);
    AddEvent("B", 7);
    AddEvent("B", 7);
    AddEvent("A", 9);
  }

  void AddEvent(const std::string& node_id, uint64_t counter) {
    clock::v1::Timestamp* version = message_.add_events()->mutable_version();
    version->set_node_id(node_id);
    version->set_incarnation(1);
    version->set_counter(counter);
  }
  std::string After(size_t events_done) const { return Text(SessionAfter(before_, message_, events_done)); }

  kv::v1::Session before_;
  kv::v1::WatchResponse message_;
};

TEST_F(SessionAfterTest, ReturnsTheMessagesSessionAfterItsLastEvent) {
  EXPECT_EQ(After(4), "A10 B8 ");
}

TEST_F(SessionAfterTest, CoversOnlyProcessedEvents) {
  EXPECT_EQ(After(0), "A5 ");
  EXPECT_EQ(After(1), "A6 ");
  EXPECT_EQ(After(3), "A6 B7 ");
}

TEST_F(SessionAfterTest, ExcludesAPartlyProcessedBatch) {
  EXPECT_EQ(After(2), "A6 ");
}

// No node could serve such a session.
TEST_F(SessionAfterTest, ExcludesEventsBeyondTheSession) {
  message_.mutable_events(0)->set_beyond_session(true);
  EXPECT_EQ(After(1), "A5 ");
}

// Events may arrive late. The session keeps counters that are higher than those of the events.
TEST_F(SessionAfterTest, KeepsHigherCountersOfTheEarlierSession) {
  kv::v1::Session before;
  AddVersionVectorEntry("A", 9, &before);
  EXPECT_EQ(Text(SessionAfter(before, message_, 3)), "A9 B7 ");
}

}  // namespace
}  // namespace lamppost::client
