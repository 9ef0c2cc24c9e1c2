// Tests of the order of calls, of ids that stay usable because their run did not start, and of run reports.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "services/common/error.h"
#include "services/rpc/core/engine.h"
#include "services/rpc/core/record_table.h"
#include "services/rpc/core/testing/engine_server.h"

namespace lamppost::rpc {
namespace {

using ::testing::ElementsAre;
using ::testing::HasSubstr;

class EngineQueueTest : public ::testing::Test {
 protected:
  static RequestId Version(uint8_t number) { return testing::IdAt(testing::kWallMs, number); }
  static CallerId Deploy(testing::EngineServer* server, uint8_t number) {
    const CallerId caller = server->Call(Version(number), "serial");
    server->Settle();
    return caller;
  }
  // Returns the reason with which the call was rejected, or else the reason in its stored outcome.
  static std::string AnswerOf(const testing::EngineServer& server, CallerId caller) {
    if (!server.HasReply(caller)) return "no reply";
    const absl::StatusOr<CallReply>& reply = server.ReplyOf(caller);
    return reply.ok() ? "stored " + reply->outcome.error.reason : ErrorReason(reply.status());
  }
  // Finishes runs until no further one starts. Returns the numbers of all ids that have started.
  static std::vector<int> RunAll(testing::EngineServer* server) {
    std::vector<int> numbers;
    for (size_t i = 0; i < server->starts().size(); ++i) {
      numbers.push_back(server->starts()[i].request.id.bytes().back());
      server->Finish(server->starts()[i].request.run, "1");
      server->Settle();
    }
    return numbers;
  }
  std::vector<std::string> DropReasons() const {
    std::vector<std::string> reasons;
    for (const DroppedCall& call : server_.dropped_calls()) reasons.push_back(ErrorReason(call.cause));
    return reasons;
  }

  const uint64_t kept_ms_ = EngineOptions().place_kept_ms;
  RecordTable table_;
  testing::EngineServer server_{&table_, "S"};
};

TEST_F(EngineQueueTest, ARetryKeepsItsPlace) {
  Deploy(&server_, 1);
  CallerId second = Deploy(&server_, 2);
  Deploy(&server_, 3);
  for (int i = 0; i < 3; ++i) {
    server_.Leave(second);
    server_.Pass(kept_ms_ - 1);
    second = Deploy(&server_, 2);
  }
  EXPECT_THAT(RunAll(&server_), ElementsAre(1, 2, 3));
}

TEST_F(EngineQueueTest, AFreeSlotWaitsForTheRetryOfTheFirstCall) {
  Deploy(&server_, 1);
  server_.Leave(server_.Call(Version(2), "serial"));  // Before the store has answered.
  Deploy(&server_, 3);
  EXPECT_THAT(RunAll(&server_), ElementsAre(1));
  Deploy(&server_, 4);
  Deploy(&server_, 2);
  EXPECT_THAT(RunAll(&server_), ElementsAre(1, 2, 3, 4));
}

TEST_F(EngineQueueTest, CallsWithoutCallersNeverStartAndLoseTheirPlacesTogether) {
  Deploy(&server_, 1);
  server_.Leave(Deploy(&server_, 2));
  server_.Leave(Deploy(&server_, 3));
  Deploy(&server_, 4);
  Deploy(&server_, 5);
  EXPECT_THAT(RunAll(&server_), ElementsAre(1));
  server_.Pass(kept_ms_);
  Deploy(&server_, 2);
  EXPECT_THAT(RunAll(&server_), ElementsAre(1, 4, 5, 2));
  EXPECT_THAT(DropReasons(), ElementsAre("CANCELLED", "CANCELLED"));
  EXPECT_TRUE(server_.engine()->IsIdle());
}

TEST_F(EngineQueueTest, TheOrderOfTheStoresAnswersDoesNotMatter) {
  Deploy(&server_, 1);
  CallerId last = 0;
  for (uint8_t i = 2; i <= 6; ++i) last = server_.Call(Version(i), "serial");
  server_.ReverseOperations();
  server_.Settle();
  EXPECT_EQ(AnswerOf(server_, last), "FUNCTION_BUSY");
  EXPECT_THAT(RunAll(&server_), ElementsAre(1, 2, 3, 4, 5));
}

TEST_F(EngineQueueTest, KeptPlacesCountTowardsTheLimitOfTheQueue) {
  Deploy(&server_, 1);
  for (uint8_t i = 2; i <= 20; ++i) server_.Leave(server_.Call(Version(i), "serial"));
  EXPECT_EQ(server_.engine()->load().requests, 5u);
  EXPECT_EQ(AnswerOf(server_, Deploy(&server_, 21)), "FUNCTION_BUSY");
  EXPECT_EQ(AnswerOf(server_, Deploy(&server_, 5)), "no reply");
}

TEST_F(EngineQueueTest, ARetryKeepsItsPlaceWhileTheStoreFails) {
  Deploy(&server_, 1);
  server_.Leave(Deploy(&server_, 2));
  server_.Call(Version(3), "serial");
  server_.TimeOut();
  EXPECT_EQ(AnswerOf(server_, server_.Call(Version(2), "serial")), "no reply");
  EXPECT_THAT(RunAll(&server_), ElementsAre(1, 2, 3));
}

TEST_F(EngineQueueTest, AKeptPlaceDoesNotBindTheIdToItsParams) {
  Deploy(&server_, 1);
  server_.Leave(Deploy(&server_, 2));
  Deploy(&server_, 3);
  server_.Call(Version(2), "serial", {{"corrected", true}});
  EXPECT_THAT(RunAll(&server_), ElementsAre(1, 3, 2));
}

TEST_F(EngineQueueTest, AShutdownStartsNoQueuedCallAndKeepsNoPlaces) {
  Deploy(&server_, 1);
  server_.Leave(Deploy(&server_, 2));
  const CallerId waiting = Deploy(&server_, 3);
  const CallerId looking = server_.Call(Version(4), "serial");  // The store has not answered yet.
  server_.engine()->Drain(*server_.now());
  EXPECT_THAT(RunAll(&server_), ElementsAre(1));
  EXPECT_EQ(AnswerOf(server_, waiting), "SHUTTING_DOWN");
  EXPECT_EQ(AnswerOf(server_, looking), "SHUTTING_DOWN");
  EXPECT_THAT(DropReasons(), ElementsAre("SHUTTING_DOWN", "SHUTTING_DOWN", "SHUTTING_DOWN"));
  EXPECT_EQ(table_.records().size(), 1u);
  EXPECT_TRUE(server_.engine()->IsIdle());
}

TEST_F(EngineQueueTest, TheRetryOfAnInterruptedRunKeepsItsPlaceDuringTheTakeover) {
  Deploy(&server_, 1);
  server_.Crash();
  testing::EngineServer next(&table_, "T");
  next.Call(Version(1), "serial");
  Deploy(&next, 2);
  EXPECT_THAT(RunAll(&next), ElementsAre(1, 2));
}

TEST_F(EngineQueueTest, ACallThatRunsElsewhereHoldsNoCallBack) {
  Deploy(&server_, 1);
  testing::EngineServer other(&table_, "T");
  Deploy(&other, 1);
  Deploy(&other, 2);
  EXPECT_THAT(RunAll(&other), ElementsAre(2));
}

using EngineReturnTest = EngineQueueTest;

TEST_F(EngineReturnTest, ReportsAnUnusedIdOnlyAfterItsDeletion) {
  const CallerId caller = Deploy(&server_, 1);
  Deploy(&server_, 2);
  server_.FinishNotStarted(server_.last_run());
  server_.TimeOut();
  EXPECT_EQ(AnswerOf(server_, caller), "no reply");
  server_.Pass(200);
  ASSERT_EQ(AnswerOf(server_, caller), "RUN_NOT_STARTED");
  EXPECT_THAT(server_.ReplyOf(caller).status().ToString(), HasSubstr("too many open files"));
  EXPECT_TRUE(RetryDelayMs(server_.ReplyOf(caller).status()).has_value());
  EXPECT_TRUE(table_.records().empty());
  EXPECT_FALSE(table_.IsExpired(Version(1)));
  EXPECT_EQ(ErrorReason(server_.LookReplyOf(server_.Look(Version(1))).status()), "REQUEST_ID_UNKNOWN");

  const CallerId retry = Deploy(&server_, 1);
  EXPECT_THAT(RunAll(&server_), ElementsAre(1, 1, 2));
  EXPECT_EQ(server_.ReplyOf(retry)->replay, Replay::kFirst);
}

TEST_F(EngineReturnTest, ACallerAtAnotherServerRunsTheReturnedIdThere) {
  Deploy(&server_, 1);
  testing::EngineServer other(&table_, "T");
  const CallerId caller = Deploy(&other, 1);
  server_.FinishNotStarted(server_.last_run());
  server_.Settle();
  other.Pass(500);
  EXPECT_THAT(RunAll(&other), ElementsAre(1));
  EXPECT_EQ(other.ReplyOf(caller)->replay, Replay::kFirst);
}

TEST_F(EngineReturnTest, KeepsTheIdAfterATakeover) {
  Deploy(&server_, 1);
  server_.Crash();
  testing::EngineServer next(&table_, "T");
  const CallerId caller = Deploy(&next, 1);
  next.FinishNotStarted(next.last_run());
  next.Settle();
  EXPECT_EQ(AnswerOf(next, caller), "stored NOT_EXECUTABLE");
  EXPECT_EQ(AnswerOf(next, Deploy(&next, 1)), "stored NOT_EXECUTABLE");
}

TEST_F(EngineReturnTest, KeepsTheIdIfItsCreationMayStillArrive) {
  const CallerId caller = server_.Call(Version(1), "serial");
  const NumberedOperation late = server_.TimeOut();
  server_.Pass(200);
  server_.FinishNotStarted(server_.last_run());
  server_.Settle();
  EXPECT_EQ(AnswerOf(server_, caller), "stored NOT_EXECUTABLE");
  EXPECT_EQ(table_.Apply(late).verdict, StoreAnswer::Verdict::kConflict);
}

TEST_F(EngineReturnTest, ReportsTheDecisionOfAServerThatConsideredItDead) {
  const CallerId caller = server_.Call(Version(1), "once");
  server_.Settle();
  table_.RemoveOwner("S");
  testing::EngineServer(&table_, "T").Look(Version(1));
  server_.FinishNotStarted(server_.last_run());
  server_.Settle();
  EXPECT_EQ(AnswerOf(server_, caller), "stored SERVER_CRASHED");
}

TEST_F(EngineReturnTest, ALateDuplicateOfTheCreationLeavesNoCallerWaiting) {
  for (uint8_t i = 1; i <= 2; ++i) {
    server_.Call(Version(i), "once");
    const NumberedOperation duplicate = server_.next_operation();
    server_.Settle();
    server_.FinishNotStarted(server_.last_run());
    server_.Pass(kept_ms_ + 100);
    ASSERT_EQ(table_.Apply(duplicate).verdict, StoreAnswer::Verdict::kDone);
  }
  const CallerId here = server_.Call(Version(1), "once");
  server_.Settle();
  EXPECT_EQ(AnswerOf(server_, here), "stored SERVER_CRASHED");

  testing::EngineServer other(&table_, "T");
  const CallerId elsewhere = other.Call(Version(2), "once");
  other.Settle();
  server_.Pass(SweeperOptions().round_interval_ms);
  other.Pass(500);
  EXPECT_EQ(AnswerOf(other, elsewhere), "stored SERVER_CRASHED");
}

using EngineReportTest = EngineQueueTest;

TEST_F(EngineReportTest, ReportsEachRunOnceWhateverHappensToItsOutcome) {
  Deploy(&server_, 1);
  RunAll(&server_);
  Deploy(&server_, 1);  // A replay does not count as a run.

  server_.Call(Version(2), "killable");
  server_.Settle();
  server_.FinishNotStarted(server_.last_run());
  server_.Settle();

  server_.Call(Version(3), "once");
  server_.Settle();
  table_.RemoveOwner("S");
  testing::EngineServer(&table_, "T").Look(Version(3));
  server_.Finish(server_.last_run(), "1");
  server_.Settle();

  Deploy(&server_, 4);
  for (int i = 0; i < 2; ++i) server_.engine()->ReportRemainingRuns();
  server_.Collect();

  std::vector<std::string> lines;
  for (const RunReport& report : server_.reports()) {
    lines.push_back(report.method + " " + report.outcome + (report.is_stored ? " stored" : ""));
  }
  EXPECT_THAT(lines, ElementsAre("serial result stored", "killable RUN_NOT_STARTED", "once result",
                                 "serial unknown"));
}

}  // namespace
}  // namespace lamppost::rpc
