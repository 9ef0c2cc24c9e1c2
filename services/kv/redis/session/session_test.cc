#include "services/kv/redis/session/session.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <memory>
#include <string>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_replace.h"
#include "absl/time/clock.h"
#include "services/kv/redis/testing/test_node.h"
#include "services/storage/testing/memory_storage.h"

namespace lamppost::kv::redis {
namespace {

// Has no single record in memory.
class ColdStore : public Store {
 public:
  ColdStore(const Store* store, bool* needs_disk) : store_(store), needs_disk_(needs_disk) {}

  absl::StatusOr<std::optional<std::string>> Get(Space, absl::string_view) const override {
    *needs_disk_ = true;
    return absl::AbortedError("the read needs the disk");
  }
  std::unique_ptr<Cursor> Scan(Space space, absl::string_view start, absl::string_view end) const override {
    return store_->Scan(space, start, end);
  }
  std::unique_ptr<Cursor> ScanReverse(Space space, absl::string_view start,
                                      absl::string_view end) const override {
    return store_->ScanReverse(space, start, end);
  }
  std::unique_ptr<StoreReader> Snapshot() const override {
    return std::make_unique<ColdStore>(store_, needs_disk_);
  }

 private:
  const Store* const store_;
  bool* const needs_disk_;
};

class MaybeColdStorage : public MemoryStorage {
 public:
  explicit MaybeColdStorage(bool is_cold) : is_cold_(is_cold) {}

  std::unique_ptr<Store> WithoutDisk(bool* needs_disk) const override {
    return is_cold_ ? std::make_unique<ColdStore>(this, needs_disk) : nullptr;
  }

 private:
  const bool is_cold_;
};

// The parameter says whether reads need the disk. No client may notice that.
class SessionTest : public ::testing::TestWithParam<bool> {
 protected:
  static TestNode::Settings Settings() {
    TestNode::Settings settings;
    settings.replicator.node_id = "A";
    settings.replicator.cluster = "c";
    return settings;
  }

  void RunUntil(absl::FunctionRef<bool()> holds) {
    const absl::Time deadline = absl::Now() + absl::Seconds(20);
    while (!holds() && absl::Now() < deadline) node_.Turn(absl::Milliseconds(1));
    EXPECT_TRUE(holds());
  }

  TestNode* ServingNode() {
    RunUntil([&] { return node_.IsPrimary() && node_.driver()->state() == NodeState::kServing; });
    return &node_;
  }

  // Waits for this many replies. Returns all replies, with a space in place of each line end.
  std::string Replies(const TestClient& client, size_t count) {
    RunUntil([&] { return client.replies().size() >= count; });
    return absl::StrReplaceAll(absl::StrJoin(client.replies(), ""), {{"\r\n", " "}});
  }

  // Returns the replies to these lines at a new connection.
  std::string Ask(absl::string_view lines) {
    TestClient client(&node_);
    client.Send(lines);
    return Replies(client, std::ranges::count(lines, '\n'));
  }

  void AwaitBlocked() {
    RunUntil([&] { return node_.hub()->statistics.blocked == 1; });
  }

  MaybeColdStorage storage_{GetParam()};
  TestNode node_{Settings(), &storage_};
  TestClient client_{ServingNode()};
  TestClient other_{&node_};
};

TEST_P(SessionTest, RepliesKeepTheirOrderWhereverCommandsRun) {
  client_.Send("GET k\nINCR k\nPING\nGET k\nKEYS *\nGET k\nINCR k\nWAIT 0 0\nGET k\n");
  EXPECT_EQ(Replies(client_, 9), "$-1 :1 +PONG $1 1 *1 $1 k $1 1 :2 :0 $1 2 ");
}

TEST_P(SessionTest, ATransactionSelectsTheDatabaseForLaterCommands) {
  other_.Send("SET k v\n");
  Replies(other_, 1);
  client_.Send("MULTI\nSELECT 1\nGET k\nEXEC\nGET k\n");
  EXPECT_EQ(Replies(client_, 5), "+OK +QUEUED +QUEUED *2 +OK $-1 $-1 ");
}

TEST_P(SessionTest, AReadOfNewEntriesWaitsForThemAndHoldsUpLaterCommands) {
  other_.Send("XADD s 1-0 f old\n");
  Replies(other_, 1);
  client_.Send("XREAD BLOCK 0 STREAMS s $\nXLEN s\n");
  AwaitBlocked();
  other_.Send("XADD s 2-0 f new\n");
  EXPECT_EQ(Replies(client_, 2), "*1 *2 $1 s *1 *2 $3 2-0 *2 $1 f $3 new :2 ");
}

TEST_P(SessionTest, ABlockedClientThatMayBeGoneGetsNoReplyAndRunsNothingMore) {
  for (const char* const command : {"BLPOP jobs 0", "XREAD BLOCK 0 STREAMS s $", "WAIT 1 0"}) {
    TestClient leaving(&node_);
    leaving.Send(absl::StrCat("ECHO first\n", command, "\nINCR n\n"));
    AwaitBlocked();
    leaving.EndInput();
    EXPECT_EQ(Ask("RPUSH jobs a\nLLEN jobs\nDEL jobs\n"), ":1 :1 :1 ");
    RunUntil([&] { return leaving.IsClosed(); });
    EXPECT_EQ(Replies(leaving, 1), "$5 first ") << command;
    EXPECT_EQ(Ask("GET n\n"), "$-1 ") << command;
  }
}

TEST_P(SessionTest, ACommandThatNeedNotWaitIsAnsweredAfterTheEndOfTheInput) {
  client_.Send("RPUSH jobs a\nBLPOP jobs 0\nWAIT 0 0\nINCR n\n");
  client_.EndInput();
  EXPECT_EQ(Replies(client_, 4), ":1 *2 $4 jobs $1 a :0 :1 ");
}

TEST_P(SessionTest, AWatchIsBrokenByExactlyTheWritesThatBreakItInRedis) {
  const struct {
    absl::string_view before;
    absl::string_view between;
    bool is_broken;
  } kCases[] = {
      {"", "ZADD k 1 job\nZREM k job\n", true},
      {"", "SET k v\nDEL k\n", true},
      {"", "MULTI\nSET k v\nDEL k\nEXEC\n", true},
      {"", "MULTI\nRPUSH k v\nLPOP k\nEXEC\n", true},
      {"", "DEL k\nSREM k a\nEXPIRE k 100\nFLUSHALL\nSET other v\n", false},
      {"SET k v\n", "SET k v\n", true},
      {"SET k v\n", "FLUSHDB\n", true},
      {"SET k v\n", "SET k w NX\nPERSIST k\nRENAME k k\nLPUSH k a\n", false},
      {"HSET k f v\n", "HSET k f v\n", true},
      {"RPUSH k a\n", "LTRIM k 0 -1\n", true},
      {"SADD k a\n", "SADD k a\nSADD from a\nSMOVE from k a\n", false},
      {"SADD k a b\n", "MULTI\nSREM k a\nSADD k a\nEXEC\n", true},
      {"ZADD k 1 a\n", "ZADD k 1 a\nZINCRBY k 0 a\n", false},
      {"ZADD k 1 a\n", "ZADD k 2 a\n", true},
  };
  for (const auto& [before, between, is_broken] : kCases) {
    Ask(absl::StrCat("FLUSHALL\n", before));
    // In one pipeline, all of these jobs share a group.
    const std::string pipelined = Ask(absl::StrCat(
        "WATCH k\n", absl::StrContains(between, "MULTI") ? "SET k v\n" : between, "MULTI\nEXEC\n"));
    EXPECT_EQ(absl::EndsWith(pipelined, "*-1 "), is_broken) << between;
    for (const absl::string_view command : {"ECHO only-reads", "INCR n"}) {
      Ask(absl::StrCat("FLUSHALL\n", before));
      TestClient watcher(&node_);
      watcher.Send("WATCH k\n");
      Replies(watcher, 1);
      Ask(between);
      watcher.Send(absl::StrCat("MULTI\n", command, "\nEXEC\n"));
      EXPECT_EQ(absl::EndsWith(Replies(watcher, 4), "*-1 "), is_broken) << between << command;
    }
  }
}

TEST_P(SessionTest, AWatchIsBrokenOnlyByAnExpiryThatFollowsIt) {
  const auto await_expiry = [&] { RunUntil([&] { return Ask("EXISTS k\n") == ":0 "; }); };
  // The deletion removes the expired value, unless the node has already done so.
  for (const absl::string_view removal : {"", "DEL k\n"}) {
    TestClient watcher(&node_);
    watcher.Send("SET k v PX 1\n");
    Replies(watcher, 1);
    await_expiry();
    EXPECT_TRUE(absl::EndsWith(Ask(absl::StrCat("WATCH k\n", removal, "MULTI\nEXEC\n")), "*0 "));
    // On a slow machine, the first values expire before the WATCH.
    size_t replies = 1;
    for (int ms = 20; ms < 20'000; ms *= 2) {
      watcher.Send(absl::StrCat("UNWATCH\nSET k v PX ", ms, "\nWATCH k\nEXISTS k\n"));
      if (absl::EndsWith(Replies(watcher, replies += 4), ":1 ")) break;
    }
    await_expiry();
    Ask(removal);
    watcher.Send("MULTI\nEXEC\n");
    EXPECT_TRUE(absl::EndsWith(Replies(watcher, replies + 2), "*-1 "));
  }
}

TEST_P(SessionTest, ATransactionMayHaveCommandsOfTheSession) {
  client_.Send(
      "MULTI\nCLIENT SETNAME me\nINCR n\nCONFIG GET maxmemory\nWAIT 1 0\nINCR n\nEXEC\nCLIENT GETNAME\n");
  EXPECT_TRUE(absl::EndsWith(Replies(client_, 8), "*5 +OK :1 *2 $9 maxmemory $1 0 :0 :2 $2 me "));
  other_.Send("WATCH n\nINCR n\nMULTI\nCLIENT SETNAME me\nEXEC\nCLIENT GETNAME\n");
  EXPECT_TRUE(absl::EndsWith(Replies(other_, 6), "*-1 $-1 "));
}

TEST_P(SessionTest, AnInvalidSubcommandDiscardsItsTransaction) {
  for (const char* const command : {"CLIENT NO-SUCH", "CONFIG GET", "CLIENT SETNAME a b", "XINFO STREAM"})
    EXPECT_TRUE(
        absl::EndsWith(Ask(absl::StrCat("MULTI\nSET k v\n", command, "\nEXEC\nGET k\n")), "errors. $-1 "))
        << command;
}

TEST_P(SessionTest, ManySubscriptionsComeAndGoInTurns) {
  constexpr size_t kChannels = 10'000;
  std::string request = absl::StrCat("*", kChannels + 1, "\r\n$9\r\nSUBSCRIBE\r\n");
  for (size_t i = 0; i < kChannels; ++i) absl::StrAppend(&request, "$5\r\n", kChannels + i, "\r\n");
  const auto count = [&] { return node_.hub()->environment.subscriptions.CountNames(Topic::kChannel); };
  // A client that does not read causes no further turn by itself.
  const auto expect_turns = [&](TestClient* client, absl::string_view command) {
    client->SetReading(false);
    client->Send(command);
    EXPECT_TRUE(count() > 0 && count() < kChannels) << command.substr(0, 20);
    client->SetReading(true);
  };
  for (const absl::string_view end : {"UNSUBSCRIBE\n", "RESET\n", "*x\r\n"}) {
    TestClient subscriber(&node_);
    expect_turns(&subscriber, request);
    EXPECT_TRUE(absl::EndsWith(Replies(subscriber, kChannels), "$5 19999 :10000 "));
    expect_turns(&subscriber, end);
    EXPECT_TRUE(absl::StartsWith(Ask("PUBLISH 19999 hello\n"), ":"));
    RunUntil([&] { return count() == 0; });
  }
}

TEST_P(SessionTest, NotifiesOfNewKeysOnRequestAndNeverOfRewrites) {
  Ask("CONFIG SET notify-keyspace-events KAn\n");
  client_.Send("SUBSCRIBE __keyspace@0__:k\n");
  Replies(client_, 1);
  Ask("SADD k a\nSADD k a\nDEL k\nDEL k\nSET k v\nSET k w\n");
  EXPECT_EQ(absl::StrReplaceAll(Replies(client_, 7), {{"*3 $7 message $16 __keyspace@0__:k ", ""}}),
            "*3 $9 subscribe $16 __keyspace@0__:k :1 $3 new $4 sadd $3 del $3 new $3 set $3 set ");
}

TEST_P(SessionTest, AnErrorOfTheProtocolFollowsTheEarlierReplies) {
  client_.Send("INCR n\n*x\r\nINCR n\n");
  RunUntil([&] { return client_.IsClosed(); });
  EXPECT_EQ(Replies(client_, 2), ":1 -ERR Protocol error: invalid multibulk length ");
}

TEST_P(SessionTest, AKilledClientGetsNoReply) {
  client_.Send("BLPOP jobs 0\n");
  AwaitBlocked();
  other_.Send("CLIENT KILL TYPE normal\n");
  RunUntil([&] { return client_.IsClosed(); });
  EXPECT_EQ(Replies(client_, 0), "");
  EXPECT_EQ(node_.hub()->statistics.blocked, 0);
}

INSTANTIATE_TEST_SUITE_P(NeedsDisk, SessionTest, ::testing::Bool());

}  // namespace
}  // namespace lamppost::kv::redis
