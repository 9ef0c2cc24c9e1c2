#include "services/kv/core/replication/change_feed.h"

#include <map>
#include <memory>
#include <optional>
#include <random>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "gtest/gtest.h"
#include "services/common/error.h"
#include "services/kv/core/store/record.h"
#include "services/kv/core/testing/samples.h"
#include "services/kv/core/testing/store_audit.h"
#include "services/kv/core/testing/table_store.h"

namespace lamppost::kv {
namespace {

using testing::kA;
using testing::kB;

KeyedVersion Write(const std::string& key, uint64_t counter, const Origin& origin, bool deleted = false) {
  KeyedVersion write{key, {}};
  write.version.timestamp = {counter, origin};
  if (!deleted) write.version.value = Value{Value::Kind::kText, absl::StrCat("v", counter)};
  return write;
}

// A fake replicator with only what a change feed needs. Its store may contain writes that its version vector
// does not cover yet.
class WatchedReplicator {
 public:
  explicit WatchedReplicator(uint64_t log_bytes_max = testing::kLargeLogBytes) : store_(log_bytes_max) {}

  void Apply(const KeyedVersion& write) {
    store_.Stage(write.key, write.version);
    store_.Commit();
  }
  void ApplyAndCover(const KeyedVersion& write) {
    Apply(write);
    version_vector.Raise(write.version.timestamp.origin, write.version.timestamp.counter);
  }

  std::unique_ptr<StoreReader> Snapshot() const { return store_.storage.Snapshot(); }
  const VersionVector& log_start() const { return store_.state.log_start; }
  std::map<std::string, Timestamp> Everything() const {
    std::map<std::string, Timestamp> all;
    for (const auto& [key, version] : testing::Dump(store_.storage, testing::Tombstones::kIncluded)) {
      all[key] = version.timestamp;
    }
    return all;
  }

  WatchedData data() const {
    WatchedData data = {version_vector, version_vector, gc_watermark, unix_ms};
    data.writes.RaiseAll(partially_synced);
    return data;
  }

  VersionVector version_vector;
  VersionVector partially_synced;
  VersionVector gc_watermark;
  uint64_t unix_ms = 0;

 private:
  testing::TableStore store_;
};

// Runs a whole round. Returns the events as "a1A b2A-", with a minus for each deletion.
std::string Round(ChangeFeed* feed, const WatchedReplicator& replicator) {
  const absl::Status begun = feed->Begin(replicator.Snapshot(), replicator.data());
  if (!begun.ok()) return ErrorReason(begun);
  std::string text;
  while (feed->IsInRound()) {
    const auto events = feed->Next();
    if (!events.ok()) return events.status().ToString();
    for (const KeyedVersion& event : *events) {
      absl::StrAppend(&text, text.empty() ? "" : " ", event.key, event.version.timestamp.counter,
                      event.version.timestamp.origin.node_id, event.version.IsTombstone() ? "-" : "");
    }
  }
  return text;
}

// Returns the position after a reconnection from `before` to `after`.
absl::StatusOr<WatchPosition> Resume(const ChangeFeed& feed, const WatchedReplicator& before,
                                     const WatchedReplicator& after) {
  const ResumePoint point = ResumePointOf(feed.position(), before.data());
  return StartWatch({point.session, DecodeResumeToken(EncodeResumeToken(point.token)).value()}, after.data());
}

TEST(ChangeFeed, ReportsEachNewVersionOnce) {
  WatchedReplicator replicator;
  ChangeFeed feed({}, {});
  EXPECT_FALSE(feed.IsBehind(replicator.data()));
  replicator.ApplyAndCover(Write("a", 1, kA));
  replicator.ApplyAndCover(Write("b", 2, kB));
  EXPECT_TRUE(feed.IsBehind(replicator.data()));
  EXPECT_EQ(Round(&feed, replicator), "a1A b2B");
  EXPECT_EQ(feed.reached(), replicator.version_vector);
  EXPECT_EQ(Round(&feed, replicator), "");
  replicator.ApplyAndCover(Write("a", 3, kA, true));
  EXPECT_EQ(Round(&feed, replicator), "a3A-");
}

TEST(ChangeFeed, IsConsistentOnlyOnceItHasReportedItsNewestSnapshot) {
  WatchedReplicator replicator;
  replicator.ApplyAndCover(Write("first", 1, kA));
  for (const char* key : {"cert", "key"}) replicator.ApplyAndCover(Write(key, 2, kA));
  ChangeFeed feed({}, {}, {.events_max = 1});
  EXPECT_FALSE(feed.ConsistentAt(replicator.data()));
  ASSERT_TRUE(feed.Begin(replicator.Snapshot(), replicator.data()).ok());
  while (feed.Next().value().empty()) continue;
  EXPECT_FALSE(feed.ConsistentAt(replicator.data()));

  feed.Suspend();
  replicator.ApplyAndCover(Write("key", 3, kA));
  EXPECT_EQ(Round(&feed, replicator), "cert2A");
  EXPECT_FALSE(feed.ConsistentAt(replicator.data())) << "the round has ended with half of a batch";
  replicator.unix_ms = 1000;
  EXPECT_EQ(Round(&feed, replicator), "key3A");
  replicator.ApplyAndCover(Write("later", 4, kA));
  replicator.unix_ms = 2000;
  EXPECT_EQ(feed.ConsistentAt(replicator.data()), 1000u) << "a busy store must not prevent the mark";
}

TEST(ChangeFeed, ContinuesFromAGivenSession) {
  WatchedReplicator replicator;
  replicator.ApplyAndCover(Write("a", 1, kA));
  replicator.ApplyAndCover(Write("b", 2, kA));
  ChangeFeed feed({}, {{{kA, 1}}});
  EXPECT_EQ(Round(&feed, replicator), "b2A");
}

TEST(ChangeFeed, ReportsOnlyKeysInItsScope) {
  WatchedReplicator replicator;
  for (const char* key : {"a", "ab", "abc", "b"}) {
    replicator.ApplyAndCover(Write(key, replicator.version_vector.At(kA) + 1, kA));
  }
  replicator.ApplyAndCover(Write(std::string("\0member", 7), 5, kA));
  ChangeFeed prefix({"ab", std::nullopt}, {});
  EXPECT_EQ(Round(&prefix, replicator), "ab2A abc3A");
  ChangeFeed one({"", "ab"}, {});
  EXPECT_EQ(Round(&one, replicator), "ab2A");
  ChangeFeed all({}, {});
  EXPECT_EQ(Round(&all, replicator), "a1A ab2A abc3A b4A");
}

TEST(ChangeFeed, ReportsAVersionOnceTheVersionVectorCoversIt) {
  WatchedReplicator replicator;
  replicator.ApplyAndCover(Write("a", 1, kA));
  replicator.Apply(Write("b", 7, kB));
  ChangeFeed feed({}, {});
  EXPECT_EQ(Round(&feed, replicator), "a1A");
  replicator.version_vector.Raise(kB, 7);
  EXPECT_EQ(Round(&feed, replicator), "b7B");
}

TEST(ChangeFeed, ContinuesASuspendedRound) {
  WatchedReplicator replicator;
  for (uint64_t i = 1; i <= 6; ++i) replicator.ApplyAndCover(Write(absl::StrCat("k", i), i, kA));
  ChangeFeedOptions options;
  options.events_max = 2;
  ChangeFeed feed({}, {}, options);
  ASSERT_TRUE(feed.Begin(replicator.Snapshot(), replicator.data()).ok());
  ASSERT_EQ(feed.Next()->size(), 2u);
  EXPECT_EQ(feed.reached(), (VersionVector{{kA, 2}}));
  feed.Suspend();
  EXPECT_FALSE(feed.IsInRound());
  replicator.ApplyAndCover(Write("k4", 7, kA));
  EXPECT_EQ(Round(&feed, replicator), "k33A k55A k66A");
  EXPECT_EQ(Round(&feed, replicator), "k47A");
}

// The round is suspended before, during and after its search of the log.
TEST(ChangeFeed, SuspendedRoundSurvivesTheTrimmingOfTheLog) {
  for (int steps = 0; steps <= 5; ++steps) {
    WatchedReplicator replicator(/*log_bytes_max=*/1000);
    for (uint64_t i = 1; i <= 9; ++i) replicator.ApplyAndCover(Write(absl::StrCat("k", 10 - i), i, kA));
    ASSERT_TRUE(replicator.log_start().empty());
    ChangeFeedOptions options;
    options.visits_max = 3;
    options.events_max = 2;
    ChangeFeed feed({"k", std::nullopt}, {}, options);
    ASSERT_TRUE(feed.Begin(replicator.Snapshot(), replicator.data()).ok());
    std::string events;
    for (int step = 0; step < steps; ++step) {
      const std::vector<KeyedVersion> chunk = feed.Next().value();
      for (const auto& [key, version] : chunk) absl::StrAppend(&events, key, version.timestamp.counter, "A ");
    }
    feed.Suspend();
    replicator.ApplyAndCover(Write("k2", 10, kB));
    for (uint64_t i = 11; i <= 50; ++i) replicator.ApplyAndCover(Write("other", i, kB));
    ASSERT_EQ(replicator.log_start().At(kA), 9u);
    EXPECT_EQ(events + Round(&feed, replicator), "k91A k82A k73A k64A k55A k46A k37A k19A") << steps;
    EXPECT_EQ(Round(&feed, replicator), "k210B") << steps;
  }
}

// A counter at which nothing was written may be known to only one node. Another node might never catch up
// with a session that contains such a counter.
TEST(ChangeFeed, SessionContainsOnlyCountersOfWrites) {
  WatchedReplicator replicator;
  replicator.ApplyAndCover(Write("a", 2, kA));
  replicator.ApplyAndCover(Write("b", 5, kB));
  replicator.ApplyAndCover(Write("c", 9, kA));
  ChangeFeedOptions options;
  options.events_max = 1;
  ChangeFeed feed({}, {}, options);
  ASSERT_TRUE(feed.Begin(replicator.Snapshot(), replicator.data()).ok());
  ASSERT_TRUE(feed.Next().ok());
  EXPECT_EQ(feed.reached(), (VersionVector{{kA, 2}}));
  ASSERT_TRUE(feed.Next().ok());
  EXPECT_EQ(feed.reached(), (VersionVector{{kA, 2}, {kB, 5}}));
}

TEST(ChangeFeed, FailsIfAnUnreportedTombstoneWasCollected) {
  WatchedReplicator replicator;
  replicator.ApplyAndCover(Write("a", 5, kA));
  replicator.gc_watermark = {{kA, 3}};
  EXPECT_EQ(StartWatch({{{kA, 2}}}, replicator.data()).status().code(), absl::StatusCode::kOutOfRange);
  ChangeFeed before({}, {{{kA, 2}}});
  EXPECT_EQ(Round(&before, replicator), "WATCH_TOO_OLD");
  ChangeFeed of_another_incarnation({}, {{{kB, 9}}});
  EXPECT_EQ(Round(&of_another_incarnation, replicator), "WATCH_TOO_OLD");
  ChangeFeed level({}, {{{kA, 3}}});
  EXPECT_EQ(Round(&level, replicator), "a5A");
}

// A listing of six keys that has reported the first two.
class ListingTest : public ::testing::Test {
 protected:
  ListingTest() {
    for (uint64_t i = 1; i <= 6; ++i) replicator_.ApplyAndCover(Write(absl::StrCat("k", i), i, kA));
    feed_.emplace(WatchScope(), StartWatch({}, replicator_.data()).value(),
                  ChangeFeedOptions{.events_max = 2});
    EXPECT_TRUE(feed_->Begin(replicator_.Snapshot(), replicator_.data()).ok());
    EXPECT_EQ(feed_->Next()->size(), 2u);
    feed_->Suspend();
  }

  WatchedReplicator replicator_;
  std::optional<ChangeFeed> feed_;
};

TEST_F(ListingTest, NeedsNoTombstoneOfItsFirstSnapshot) {
  replicator_.gc_watermark = {{kA, 6}};
  EXPECT_TRUE(Resume(*feed_, replicator_, replicator_).ok());
  EXPECT_EQ(Round(&*feed_, replicator_), "k33A k44A k55A k66A");
  EXPECT_EQ(EncodeResumeToken(ResumePointOf(feed_->position(), replicator_.data()).token), "");
}

TEST_F(ListingTest, FailsIfALaterTombstoneIsCollected) {
  replicator_.version_vector = replicator_.gc_watermark = {{kA, 7}};
  EXPECT_EQ(ErrorReason(Resume(*feed_, replicator_, replicator_).status()), "WATCH_TOO_OLD");
  EXPECT_EQ(Round(&*feed_, replicator_), "WATCH_TOO_OLD");
}

// The listing may have skipped a version that one of these writes has overwritten.
TEST_F(ListingTest, ResumesInAPairOnlyOnANodeWithThePendingWrites) {
  WatchedData data = replicator_.data();
  EXPECT_EQ(ResumePointOf(feed_->position(), data).Required(), (VersionVector{{kA, 6}}));
  data.is_of_pair = false;
  EXPECT_EQ(ResumePointOf(feed_->position(), data).Required(), (VersionVector{{kA, 2}}));
}

// That node may report a value that one of the missing writes deletes.
TEST_F(ListingTest, NeedsTheTombstonesThatALaterNodeWasMissing) {
  WatchedReplicator behind;
  behind.version_vector = {{kA, 4}};
  const WatchPosition position = Resume(*feed_, replicator_, behind).value();
  EXPECT_TRUE(position.CheckGcWatermark({{kA, 4}}).ok());
  EXPECT_EQ(ErrorReason(position.CheckGcWatermark({{kA, 5}})), "WATCH_TOO_OLD");
}

// The node may still hold keys that were deleted elsewhere, and would later drop them without a watch event.
TEST(ChangeFeed, RejectsANewWatchWhileTheNodeIsFilling) {
  WatchedReplicator replicator;
  replicator.ApplyAndCover(Write("a", 2, kA));
  replicator.gc_watermark = {{kA, 2}, {kB, 4}};
  EXPECT_EQ(ErrorReason(StartWatch({}, replicator.data()).status()), "FILLING");
  replicator.version_vector.Raise(kB, 4);
  ChangeFeed later({}, StartWatch({}, replicator.data()).value());
  EXPECT_EQ(Round(&later, replicator), "a2A");
}

TEST(ChangeFeed, ReportsPartiallySyncedWritesOnceButKeepsThemOutOfTheSession) {
  WatchedReplicator replicator;
  replicator.ApplyAndCover(Write("a", 1, kA));
  replicator.Apply(Write("b", 7, kB));
  replicator.partially_synced = {{kB, 7}};
  ChangeFeed feed({}, {});
  EXPECT_EQ(Round(&feed, replicator), "a1A b7B");
  EXPECT_EQ(ResumePointOf(feed.position(), replicator.data()).session, (VersionVector{{kA, 1}}));

  WatchedReplicator other;
  other.ApplyAndCover(Write("a", 1, kA));
  EXPECT_EQ(ErrorReason(Resume(feed, replicator, other).status()), "SESSION_LOST");
  other.Apply(Write("b", 7, kB));
  other.ApplyAndCover(Write("c", 8, kB));
  ChangeFeed resumed({}, Resume(feed, replicator, other).value());
  EXPECT_EQ(Round(&resumed, other), "c8B");
}

TEST(ChangeFeed, RejectsAMalformedResumeToken) {
  const std::string token = EncodeResumeToken({{{kA, 3}}, {{kB, 4}}});
  for (const std::string& bad : {token + "x", token.substr(0, token.size() - 1), std::string(1 << 20, '\1')})
    EXPECT_EQ(ErrorReason(DecodeResumeToken(bad).status()), "SESSION_INVALID");
}

TEST(ChangeFeed, EndsTheRoundOnDataLoss) {
  testing::TableStore store;
  store.Stage("x", Write("x", 1, kA).version);
  store.Commit();
  store.Tamper(Space::kData, "x", "no version");
  ChangeFeed feed({}, {});
  ASSERT_TRUE(feed.Begin(store.storage.Snapshot(), {{{kA, 1}}, {{kA, 1}}, {}}).ok());
  EXPECT_EQ(feed.Next().status().code(), absl::StatusCode::kDataLoss);
  EXPECT_FALSE(feed.IsInRound());
}

// Delivers the writes of three origins to several replicators in random order. A replicator's version vector
// only covers writes that have arrived without a gap. One watcher moves from replicator to replicator, even
// in the middle of a round.
class MovingWatcher {
 public:
  explicit MovingWatcher(uint64_t seed) : random_(seed) {}

  void Run() {
    Open();
    for (int step = 0; step < 400 && !failed_; ++step) {
      switch (random_() % 8) {
        case 0:
        case 1:
          WriteSomething();
          break;
        case 2:
        case 3:
        case 4:
          Deliver(random_() % kReplicas, 1 + random_() % 4);
          break;
        case 5:
          MoveIfPossible(random_() % kReplicas);
          break;
        case 6:
          if (random_() % 4 == 0) feed_->Suspend();
          break;
        default:
          ReadEvents();
      }
    }
    for (size_t i = 0; i < kReplicas; ++i) Deliver(i, pending_[i].size());
    while (!failed_ && (feed_->IsInRound() || feed_->IsBehind(replicas_[at_].data()))) ReadEvents();
    EXPECT_EQ(view_, replicas_[at_].Everything());
    EXPECT_EQ(feed_->reached(), replicas_[at_].version_vector);
  }

 private:
  static constexpr size_t kReplicas = 3;

  void Open(const VersionVector& from = {}) {
    ChangeFeedOptions options;
    options.events_max = 1 + random_() % 4;
    options.visits_max = 1 + random_() % 8;
    options.search_bytes_max = random_() % 400;
    feed_ = std::make_unique<ChangeFeed>(WatchScope{}, WatchPosition{from}, options);
  }

  void WriteSomething() {
    const Origin origin{std::string(1, static_cast<char>('A' + random_() % 3)), 1};
    uint64_t& counter = counters_[origin.node_id];
    counter += 1 + random_() % 3;
    // Sometimes writes several keys with the same counter, like a batch.
    for (uint64_t i = 0, count = 1 + random_() % 3; i < count; ++i) {
      const KeyedVersion write =
          Write(absl::StrCat("k", random_() % 5, "-", i), counter, origin, random_() % 4 == 0);
      for (auto& pending : pending_) pending.push_back(write);
    }
  }

  void Deliver(size_t to, size_t count) {
    std::vector<KeyedVersion>& pending = pending_[to];
    for (; count > 0 && !pending.empty(); --count) {
      const size_t chosen = random_() % pending.size();
      replicas_[to].Apply(pending[chosen]);
      pending.erase(pending.begin() + static_cast<std::ptrdiff_t>(chosen));
    }
    for (const auto& [node_id, counter] : counters_) {
      uint64_t reached = counter;
      for (const KeyedVersion& missing : pending) {
        const Timestamp& timestamp = missing.version.timestamp;
        if (timestamp.origin.node_id == node_id) reached = std::min(reached, timestamp.counter - 1);
      }
      if (reached > 0) replicas_[to].version_vector.Raise({node_id, 1}, reached);
    }
  }

  void MoveIfPossible(size_t to) {
    if (!feed_->reached().IsCoveredBy(replicas_[to].version_vector)) return;
    at_ = to;
    const VersionVector session = feed_->reached();
    Open(session);
  }

  void ReadEvents() {
    const WatchedReplicator& replicator = replicas_[at_];
    if (!feed_->IsInRound()) {
      ASSERT_TRUE(feed_->Begin(replicator.Snapshot(), replicator.data()).ok());
    }
    const auto events = feed_->Next();
    ASSERT_TRUE(events.ok()) << events.status();
    for (const KeyedVersion& event : *events) Receive(event);
  }

  void Receive(const KeyedVersion& event) {
    const Timestamp& timestamp = event.version.timestamp;
    const bool is_new = reported_.insert({event.key, timestamp}).second;
    const bool ascends = view_.count(event.key) == 0 || view_[event.key] < timestamp;
    failed_ = !is_new || !ascends || !feed_->reached().Covers(timestamp);
    EXPECT_TRUE(is_new) << "reported twice: " << event.key << " at " << ToString(timestamp);
    EXPECT_TRUE(ascends) << "out of order: " << event.key << " at " << ToString(timestamp);
    EXPECT_TRUE(feed_->reached().Covers(timestamp)) << "not in the session: " << ToString(timestamp);
    view_[event.key] = timestamp;
  }

  std::mt19937_64 random_;
  WatchedReplicator replicas_[kReplicas] = {WatchedReplicator(), WatchedReplicator(/*log_bytes_max=*/3000),
                                            WatchedReplicator(/*log_bytes_max=*/0)};
  std::vector<KeyedVersion> pending_[kReplicas];
  std::map<std::string, uint64_t> counters_;
  size_t at_ = 0;
  std::unique_ptr<ChangeFeed> feed_;
  std::map<std::string, Timestamp> view_;
  std::set<std::pair<std::string, Timestamp>> reported_;
  bool failed_ = false;
};

TEST(ChangeFeed, ReportsNoDuplicatesOrGapsWhenTheWatcherChangesNodes) {
  for (uint64_t seed = 1; seed <= 300 && !::testing::Test::HasFailure(); ++seed) {
    SCOPED_TRACE(absl::StrCat("seed ", seed));
    MovingWatcher(seed).Run();
  }
}

}  // namespace
}  // namespace lamppost::kv
