#include "services/kv/server/calls/shared_feed.h"

#include <map>
#include <string>
#include <vector>

#include "gtest/gtest.h"
#include "services/kv/core/testing/parts_fixture.h"

namespace lamppost::kv {
namespace {

class SharedFeedTest : public testing::PartsTest {
 protected:
  using KeysByWatcher = std::map<SharedFeed::WatcherId, std::vector<std::string>>;

  static WatchScope Prefix(const std::string& prefix) {
    WatchScope scope;
    scope.prefix = prefix;
    return scope;
  }
  static WatchScope Key(const std::string& key) {
    WatchScope scope;
    scope.key = key;
    return scope;
  }
  void Put(const std::vector<std::string>& keys) {
    for (const std::string& key : keys) Write(key, "v");
    Commit();
  }
  bool Begin(const VersionVector& gc_watermark = {}) {
    return feed_.Begin(storage_.Snapshot(), {data_.version_vector(), data_.version_vector(), gc_watermark});
  }
  KeysByWatcher Round() {
    EXPECT_TRUE(Begin());
    KeysByWatcher keys;
    while (feed_.IsInRound()) {
      const auto chunk = feed_.Next();
      for (const auto& [id, events] : chunk.value()) {
        for (const KeyedVersion* entry : events.versions) keys[id].push_back(entry->key);
      }
    }
    return keys;
  }

  SharedFeed feed_{ChangeFeedOptions{/*bytes_max=*/1}};  // One version per chunk.
};

TEST_F(SharedFeedTest, GivesEachWatcherOnlyTheKeysOfItsScope) {
  WatchScope conflicts;
  conflicts.subject = WatchScope::Subject::kConflicts;
  SharedFeed::WatcherId id = 0;
  for (const WatchScope& scope : {Prefix(""), Prefix("a"), Prefix("a/"), Key("a"), Key("idle"), conflicts})
    feed_.Join(++id, scope, {});
  Put({"a/1", "a", "b"});
  EXPECT_EQ(Round(), (KeysByWatcher{{1, {"a/1", "a", "b"}}, {2, {"a/1", "a"}}, {3, {"a/1"}}, {4, {"a"}}}));
  EXPECT_EQ(feed_.ReachedBy(5), data_.version_vector());
  for (const SharedFeed::WatcherId gone : {1, 2, 4}) feed_.Leave(gone);
  Put({"a", "a/2"});
  EXPECT_EQ(Round(), (KeysByWatcher{{3, {"a/2"}}}));
}

TEST_F(SharedFeedTest, SkipsVersionsThatAWatcherHadWhenItJoined) {
  feed_.Join(1, Prefix(""), {});
  Put({"old"});
  feed_.Join(2, Prefix(""), data_.version_vector());
  Put({"new"});
  EXPECT_EQ(Round(), (KeysByWatcher{{1, {"old", "new"}}, {2, {"new"}}}));
}

TEST_F(SharedFeedTest, WatcherCanContinueAloneFromBeforeItsEvents) {
  feed_.Join(1, Prefix(""), {});
  Put({"a", "b", "c"});
  ASSERT_TRUE(Begin());
  ASSERT_TRUE(feed_.Next().ok());
  const SharedFeed::Events missed = feed_.Next()->at(1);
  EXPECT_FALSE(feed_.Admits(feed_.ReachedBy(1))) << "the round has not ended";
  ChangeFeed own(Prefix(""), {missed.before});
  ASSERT_TRUE(own.Begin(storage_.Snapshot(), {data_.version_vector(), data_.version_vector(), {}}).ok());
  const std::vector<KeyedVersion> rest = own.Next().value();
  ASSERT_EQ(rest.size(), 2u);
  EXPECT_EQ(rest[0].key, "b");
  EXPECT_TRUE(feed_.Admits(own.reached()));
}

TEST_F(SharedFeedTest, DoesNotSkipCollectedTombstones) {
  feed_.Join(1, Prefix(""), {});
  Put({"a"});
  EXPECT_FALSE(Begin(/*gc_watermark=*/data_.version_vector()));
}

}  // namespace
}  // namespace lamppost::kv
