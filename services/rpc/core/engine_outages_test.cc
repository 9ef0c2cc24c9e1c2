// Tests of calls while the store is unreachable or full.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <string>

#include "services/common/error.h"
#include "services/rpc/core/engine.h"
#include "services/rpc/core/record_table.h"
#include "services/rpc/core/testing/engine_server.h"

namespace lamppost::rpc {
namespace {

class EngineOutageTest : public ::testing::Test {
 protected:
  static RequestId Job(uint8_t number) { return testing::IdAt(testing::kWallMs, number); }
  static std::string AnswerOf(const testing::EngineServer& server, CallerId caller) {
    if (!server.HasReply(caller)) return "no reply";
    const absl::StatusOr<CallReply>& reply = server.ReplyOf(caller);
    return reply.ok() ? reply->outcome.result : ErrorReason(reply.status());
  }
  CallerId Call(uint8_t number, const std::string& method = "once") {
    const CallerId caller = server_.Call(Job(number), method);
    server_.Settle();
    return caller;
  }
  void Finish(const std::string& result) {
    server_.Finish(server_.last_run(), result);
    server_.Settle();
  }

  const absl::Status full_ = StoreIsFull("no room");
  const absl::Status unreachable_ = absl::UnavailableError("away");
  const EngineOptions options_ = {};
  RecordTable table_;
  testing::EngineServer server_{&table_, "S"};
};

TEST_F(EngineOutageTest, AFullStoreRejectsNewCallsButReplaysOutcomesUntilItHasRoom) {
  Call(1);
  Finish("1");
  server_.FailWrites(full_);
  EXPECT_EQ(AnswerOf(server_, Call(2)), "REQUEST_STORE_FULL");
  server_.Pass(1000);
  EXPECT_EQ(AnswerOf(server_, Call(1)), "1");
  EXPECT_EQ(server_.ReplyOf(Call(3)).status(), full_);
  EXPECT_EQ(server_.engine()->store_room(), full_) << "a read does not show that there is room";
  server_.FailWrites(absl::OkStatus());
  server_.Pass(options_.store_retry_ms);
  EXPECT_TRUE(server_.engine()->store_room().ok());
  Call(3);
  EXPECT_EQ(server_.starts().size(), 2u);
}

TEST_F(EngineOutageTest, ARunIsNotAbandonedWhileTheServerIsUnhealthy) {
  const CallerId caller = Call(1, "killable");
  server_.FailWrites(full_);
  Call(2);
  server_.Leave(caller);  // Its attempt has timed out, and clients send nothing to an unhealthy server.
  server_.Pass(300);
  EXPECT_TRUE(server_.kills().empty());
}

TEST_F(EngineOutageTest, ARejectedCallNeitherStartsLaterNorSpendsItsId) {
  const CallerId first = server_.Call(Job(1), "serial");
  const CallerId queued = server_.Call(Job(2), "serial");
  // The record is created, but the engine gets an error.
  server_.Step(testing::EngineServer::AnswerIs::kLost);
  server_.Step();
  server_.FailWrites(unreachable_);
  server_.Pass(options_.store_wait_ms - 100);
  EXPECT_EQ(AnswerOf(server_, first), "no reply");
  server_.Pass(options_.store_retry_max_ms + 100);
  EXPECT_EQ(AnswerOf(server_, first), "REQUEST_STORE_UNAVAILABLE");
  EXPECT_EQ(AnswerOf(server_, queued), "REQUEST_STORE_UNAVAILABLE");
  server_.FailWrites(absl::OkStatus());
  server_.Pass(options_.store_retry_max_ms);
  EXPECT_TRUE(server_.starts().empty());
  const CallerId retry = Call(1, "serial");
  ASSERT_EQ(server_.starts().size(), 1u);
  Finish("1");
  EXPECT_EQ(AnswerOf(server_, retry), "1");
}

TEST_F(EngineOutageTest, KeepsAnOutcomeThatCannotBeStoredForARetry) {
  uint8_t number = 0;
  for (const absl::Status& error : {full_, unreachable_}) {
    const CallerId first = Call(++number);
    server_.FailWrites(error);
    Finish("7");
    server_.Pass(options_.store_wait_ms + options_.store_retry_max_ms);
    EXPECT_EQ(AnswerOf(server_, first), "STORAGE_FAILED");
    const CallerId early = Call(number);
    server_.Pass(options_.store_retry_max_ms);
    EXPECT_EQ(AnswerOf(server_, early), "STORAGE_FAILED");
    server_.FailWrites(absl::OkStatus());
    server_.Pass(options_.store_retry_max_ms);
    EXPECT_EQ(AnswerOf(server_, Call(number)), "7");
    EXPECT_EQ(server_.starts().size(), number);
  }
}

TEST_F(EngineOutageTest, DoesNotWaitForAnotherServerThatCannotStoreItsOutcome) {
  testing::EngineServer other(&table_, "T");
  Call(1);
  const CallerId caller = other.Call(Job(1), "once");
  other.Settle();
  other.FailWrites(full_);
  other.Call(Job(2), "once");  // Finds out that the store is full.
  other.Pass(options_.owner_poll_max_ms);
  EXPECT_EQ(AnswerOf(other, caller), "STORAGE_FAILED");
}

// To replay an outcome, the server must reserve clock counters above those in the record. A full store cannot
// store that reservation.
TEST_F(EngineOutageTest, DoesNotWaitForCountersFromAFullStore) {
  testing::EngineServer other(&table_, "T");
  other.Call(Job(1), "once");
  other.Settle();
  other.Finish(other.last_run(), "1");
  other.Settle();
  server_.FailWrites(full_);
  EXPECT_EQ(AnswerOf(server_, Call(1)), "REQUEST_STORE_FULL");
  EXPECT_EQ(server_.LookReplyOf(server_.Look(Job(1))).status(), full_);
}

}  // namespace
}  // namespace lamppost::rpc
