// Runs commands in the transactions of a replicator, without a thread or a socket. Replies are written in
// RESP2, with a space in place of each line end.

#include <gtest/gtest.h>

#include <initializer_list>
#include <string>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/str_replace.h"
#include "absl/strings/str_split.h"
#include "services/common/check.h"
#include "services/common/host.h"
#include "services/kv/core/testing/transaction_fixture.h"
#include "services/kv/redis/commands/environment.h"
#include "services/kv/redis/commands/job.h"

namespace lamppost::kv::redis {
namespace {

class CommandTest : public testing::TransactionTest {
 protected:
  // Several commands form an EXEC.
  Job JobOf(std::initializer_list<absl::string_view> lines) {
    Job job;
    job.is_exec = lines.size() > 1;
    job.context.rights = Command::kRights;
    for (const absl::string_view line : lines) {
      const Request request = absl::StrSplit(line, ' ');
      const Command* const command = environment_.commands.Find(request[0]);
      LAMPPOST_CHECK(command != nullptr && command->Accepts(request), "a test sends only valid commands");
      job.Add(command, request);
    }
    return job;
  }

  // Runs one turn of the job, and commits its writes.
  std::string Answer(Job* job, std::optional<uint64_t> end_ms = std::nullopt) {
    std::string bytes;
    Reply reply(&bytes, Resp::k2, kReplyBytesMax);
    Proposal proposal;
    proposal.transact = [&](Transaction* transaction) {
      transaction->set_memory_bytes_max(memory_bytes_max_);
      auto operations = job->Run(transaction, {&environment_, &cluster_.disk(0), end_ms}, &reply);
      if (!operations.ok()) bytes = "-" + ErrorText(operations.status());
      return operations;
    };
    cluster_.Run(0, [&](Replicator* replicator) { replicator->Propose(std::move(proposal)); });
    return std::string(absl::StripAsciiWhitespace(absl::StrReplaceAll(bytes, {{"\r\n", " "}})));
  }

  std::string Answer(std::initializer_list<absl::string_view> lines) {
    Job job = JobOf(lines);
    return Answer(&job);
  }

  // Takes pairs of a command and its reply. An error may be longer than the given text.
  void Expect(std::initializer_list<std::pair<absl::string_view, absl::string_view>> steps) {
    for (const auto& [line, expected] : steps) {
      const std::string reply = Answer({line});
      EXPECT_EQ(expected[0] == '-' ? reply.substr(0, expected.size()) : reply, expected) << line;
    }
  }

  static constexpr size_t kReplyBytesMax = 1000;
  uint64_t memory_bytes_max_ = UINT64_MAX;
  Environment environment_{
      .commands = CommandTable(std::vector<Command>()), .value_bytes_max = 600, .cursors = ScanCursors(1)};
};

TEST_F(CommandTest, Strings) {
  Expect({{"SET k a NX", "+OK"},
          {"SET k b NX", "$-1"},
          {"SET k c XX GET", "$1 a"},
          {"APPEND k de", ":3"},
          {"GETRANGE k -2 -1", "$2 de"},
          {"MSETNX other 1 k 2", ":0"},
          {"MGET k other", "*2 $3 cde $-1"},
          {"SETRANGE k 600 x", "-ERR string exceeds"},
          {"SET k v NX XX", "-ERR syntax"}});
}

TEST_F(CommandTest, NumbersAndBits) {
  Expect({{"INCRBY n 9223372036854775807", ":9223372036854775807"},
          {"INCR n", "-ERR increment or decrement"},
          {"INCRBYFLOAT f 1.50", "$3 1.5"},
          {"INCR f", "-ERR value is not an integer"},
          {"SETBIT b 1 1", ":0"},
          {"SETBIT b 7 1", ":0"},
          {"GET b", "$1 A"},
          {"BITCOUNT b", ":2"},
          {"BITFIELD b GET u4 0", "*1 :4"}});
}

TEST_F(CommandTest, HyperLogLogs) {
  Expect({{"PFCOUNT h", ":0"},
          {"PFADD h", ":1"},
          {"PEXPIRE h 1000", ":1"},
          {"PFADD h a b a", ":1"},
          {"PFADD other b c", ":1"},
          {"PFCOUNT h other absent", ":3"},
          {"PFCOUNT h", ":2"},
          {"PFMERGE h other absent", "+OK"},
          {"PFCOUNT h", ":3"},
          {"PTTL h", ":1000"},
          {"SADD s a", ":1"},
          {"PFMERGE h s", "-WRONGTYPE Operation"},
          {"SET k v", "+OK"},
          {"PFADD k a", "-WRONGTYPE Key is not a valid HyperLogLog"},
          {"APPEND other x", ":25"},
          {"PFCOUNT other", "-INVALIDOBJ"},
          {"PFADD other d", "-INVALIDOBJ"}});
}

TEST_F(CommandTest, PfCountAndARedundantPfAddWriteNothing) {
  Expect({{"PFADD h a", ":1"}});
  const Hash128 before = cluster_.replicator(0).data_state().hash.Total();
  Expect({{"PFADD h a", ":0"}, {"PFADD h", ":0"}, {"PFCOUNT h", ":1"}});
  EXPECT_TRUE(cluster_.replicator(0).data_state().hash.Total() == before);
}

TEST_F(CommandTest, AKeyExpiresAtItsTime) {
  Expect({{"SET k v PX 1000", "+OK"}, {"PEXPIRE k 10 GT", ":0"}, {"RENAME k moved", "+OK"}});
  cluster_.Advance(999);
  Expect({{"PTTL moved", ":1"}});
  cluster_.Advance(2);
  Expect({{"PTTL moved", ":-2"}, {"DBSIZE", ":0"}});
}

TEST_F(CommandTest, HashesAndSets) {
  Expect({{"HSET h a 1 b 2", ":2"},
          {"HINCRBY h a 4", ":5"},
          {"HMGET h a c", "*2 $1 5 $-1"},
          {"SADD h x", "-WRONGTYPE"},
          {"HDEL h a b c", ":2"},
          {"SADD h x y x", ":2"},
          {"SADD s y z", ":2"},
          {"SINTER h s", "*1 $1 y"},
          {"SUNIONSTORE all h s", ":3"}});
}

TEST_F(CommandTest, Lists) {
  Expect({{"RPUSH l 3 1 3", ":3"},
          {"LINSERT l AFTER 1 2", ":4"},
          {"LREM l -1 3", ":1"},
          {"LRANGE l 0 -1", "*3 $1 3 $1 1 $1 2"},
          {"SORT l LIMIT 0 2", "*2 $1 1 $1 2"},
          {"LMOVE l m LEFT RIGHT", "$1 3"},
          {"LTRIM l 1 0", "+OK"},
          {"EXISTS l m", ":1"}});
}

TEST_F(CommandTest, SortedSets) {
  Expect({{"ZADD z 2 b 1 c 2 a", ":3"},
          {"ZRANGE z 0 -1", "*3 $1 c $1 a $1 b"},
          {"ZADD z GT CH 0 a 5 c", ":1"},
          {"ZCOUNT z (2 +inf", ":1"},
          {"ZPOPMIN z", "*2 $1 a $1 2"},
          {"ZADD z nan a", "-ERR value is not a valid"}});
}

TEST_F(CommandTest, Streams) {
  Expect({{"XADD s 1-1 f a", "$3 1-1"},
          {"XADD s 1-1 f b", "-ERR The ID specified"},
          {"XADD s MAXLEN 1 2-0 f c", "$3 2-0"},
          {"XRANGE s - +", "*1 *2 $3 2-0 *2 $1 f $1 c"},
          {"XREAD STREAMS s 2", "*-1"}});
}

TEST_F(CommandTest, EveryCommandAnswersItsShortestRequest) {
  for (const Command& command : environment_.commands.all()) {
    std::string line(command.name);
    for (int words = 1; words < std::abs(command.arity); ++words) line += " 1";
    if (line == "command") line += " count";  // The whole table exceeds kReplyBytesMax.
    const std::string reply = Answer({line, "PING"});
    EXPECT_TRUE(absl::EndsWith(reply, " +PONG") && reply != "*2 +PONG") << line << ": " << reply;
  }
}

TEST_F(CommandTest, APopBlocksOnlyOutsideOfATransaction) {
  Job job = JobOf({"BLPOP a b 1.5"});
  EXPECT_EQ(Answer(&job), "");
  EXPECT_EQ(job.block.keys, (std::vector<std::string>{"a", "b"}));
  EXPECT_EQ(job.block.timeout_ms, 1500);
  EXPECT_EQ(Answer({"BLPOP a 0", "PING"}), "*2 *-1 +PONG");
}

TEST_F(CommandTest, ATransactionGoesOnAfterAnErrorButHasNoEffectBeyondALimit) {
  EXPECT_TRUE(absl::EndsWith(Answer({"SETRANGE k 599 x", "LPOP k", "INCR n"}), "value :1"));
  EXPECT_TRUE(absl::StartsWith(Answer({"INCR n", "MGET k k"}), "-ERR the reply has more"));
  Expect({{"GET n", "$1 1"}});
}

// A limit can end a transaction at any of its calls, while the command goes on.
TEST_F(CommandTest, ACommandCanFailAtAnyMomentWithoutEffect) {
  for (const absl::string_view line : {"ZUNIONSTORE d 4 s z absent s",
                                       "ZINTER 3 s absent s",
                                       "SUNIONSTORE d s absent s",
                                       "SMOVE s d a",
                                       "LMOVE l d LEFT RIGHT",
                                       "LINSERT l AFTER 1 x",
                                       "LSET l 1 x",
                                       "LREM l 0 2",
                                       "SORT l STORE d",
                                       "RENAME z d",
                                       "COPY x d",
                                       "ZRANGESTORE d z 0 -1",
                                       "ZMPOP 2 absent z MIN",
                                       "ZRANDMEMBER z -3",
                                       "SPOP s",
                                       "XADD x MAXLEN 1 * f v",
                                       "XINFO STREAM x",
                                       "BITOP OR d k absent k",
                                       "PFADD d a b",
                                       "PFMERGE d absent d",
                                       "APPEND k v",
                                       "GETDEL k",
                                       "FLUSHALL"}) {
    memory_bytes_max_ = UINT64_MAX;
    Answer({"FLUSHALL", "SADD s a b", "ZADD z 1 a 2 c", "RPUSH l 1 2", "XADD x * f v", "SET k v"});
    const Hash128 before = cluster_.replicator(0).data_state().hash.Total();
    for (memory_bytes_max_ = 0; absl::StrContains(Answer({line, "PING"}), "--memory-bytes-max");
         memory_bytes_max_ += 64)
      ASSERT_TRUE(cluster_.replicator(0).data_state().hash.Total() == before) << line;
    EXPECT_GT(memory_bytes_max_, 0u) << line;
  }
}

TEST_F(CommandTest, TimeIsTheWallClockInMicroseconds) {
  const uint64_t before_us = UnixUs();
  const std::string reply = Answer({"EVAL return(redis.call('time')) 0"});
  const std::vector<std::string> words = absl::StrSplit(reply, ' ');
  ASSERT_EQ(words.size(), 5);
  const uint64_t unix_us = std::stoull(words[2]) * 1'000'000 + std::stoull(words[4]);
  EXPECT_GE(unix_us, before_us);
  EXPECT_LE(unix_us, UnixUs());
}

TEST_F(CommandTest, AScanHasTheSameReplyInManyTurns) {
  for (int i = 0; i < 50; ++i) Answer({absl::StrCat("SET k", i, " v")});
  Job job = JobOf({"KEYS *7"});
  std::string reply = Answer(&job, /*end_ms=*/0);
  ASSERT_NE(job.pause, nullptr);
  while (job.pause != nullptr) reply += Answer(&job, /*end_ms=*/0);
  EXPECT_EQ(reply, "*5 $3 k17 $3 k27 $3 k37 $3 k47 $2 k7");
}

TEST_F(CommandTest, AScriptHasTheRightsOfItsClient) {
  Job job = JobOf({"EVAL return(redis.call('incr',KEYS[1])) 1 n"});
  EXPECT_EQ(Answer(&job), ":1");
  job.context.rights = Command::kReads;
  EXPECT_TRUE(absl::StrContains(Answer(&job), "can't run this command"));
}

TEST_F(CommandTest, PublishCountsTheReceiversAndLeavesTheMessageToTheCaller) {
  size_t work = 0;
  environment_.subscriptions.Subscribe(1, Topic::kPattern, "n*", &work);
  environment_.subscriptions.Subscribe(2, Topic::kShard, "news", &work);
  Job job = JobOf({"PUBLISH news hello"});
  EXPECT_EQ(Answer(&job), ":1");
  ASSERT_EQ(job.context.publications.size(), 1);
  EXPECT_EQ(job.context.publications[0].payload, "hello");
}

}  // namespace
}  // namespace lamppost::kv::redis
