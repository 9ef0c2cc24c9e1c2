// Regression tests for errors that the simulator (tests/rpc_sim) has found.
#include "services/rpc/core/engine.h"

#include <gtest/gtest.h>

#include <string>

#include "services/common/error.h"
#include "services/rpc/core/record_table.h"
#include "services/rpc/core/request_id.h"
#include "services/rpc/core/testing/engine_server.h"

namespace lamppost::rpc {
namespace {

using testing::EngineServer;
using testing::IdAt;
using testing::kWallMs;

const RequestId kId = IdAt(kWallMs, 1);

TEST(EngineFleetTest, RerunsAReclaimedCallWithItsOriginalParams) {
  RecordTable table;
  EngineServer first(&table, "S");
  const Json params = {{"n", 7}};
  const CallerId caller = first.Call(kId, "again", params);
  first.Settle();
  table.RemoveOwner("S");  // The server loses its lease, but continues to run.
  EngineServer second(&table, "T");
  second.Call(kId, "again", params);
  second.Settle();
  ASSERT_EQ(second.starts().size(), 1u);
  second.Crash();
  first.Finish(first.last_run(), "1");
  first.Settle();
  ASSERT_EQ(first.starts().size(), 2u);
  EXPECT_EQ(first.starts().back().request.params, params);
  first.Finish(first.last_run(), "2");
  first.Settle();
  ASSERT_TRUE(first.HasReply(caller));
  EXPECT_EQ(first.ReplyOf(caller)->outcome.result, "2");
}

TEST(EngineFleetTest, AdvancesTheClockPastTimestampsReadFromRecords) {
  RecordTable table;
  EngineServer second(&table, "T");
  EngineServer first(&table, "S");
  ASSERT_EQ(first.clock()->Observe(first.clock()->now() + 1000), LamportClock::Observed::kOk);
  first.Call(kId, "once");
  first.Settle();
  first.Finish(first.last_run(), "1");
  first.Settle();
  const CallerId caller = second.Call(kId, "once");
  second.Settle();
  ASSERT_TRUE(second.HasReply(caller));
  EXPECT_GT(second.clock()->now(), second.ReplyOf(caller)->outcome.finished.counter);
}

TEST(EngineFleetTest, ReadsARecordAheadOfItsClockAfterReservingCounters) {
  RecordTable table;
  EngineServer second(&table, "T");
  EngineServer third(&table, "U");
  EngineServer first(&table, "S");
  const uint64_t far = 10 * LamportClock::kBlock;
  first.engine()->Reserve(far);
  first.Settle();
  ASSERT_EQ(first.clock()->Observe(far), LamportClock::Observed::kOk);
  first.Call(kId, "once");
  first.Settle();
  first.Finish(first.last_run(), "1");
  first.Settle();
  const CallerId caller = second.Call(kId, "once");
  second.Settle();
  ASSERT_TRUE(second.HasReply(caller));
  EXPECT_GT(second.ReplyOf(caller)->outcome.finished.counter, far);
  EXPECT_GT(second.clock()->now(), second.ReplyOf(caller)->outcome.finished.counter);
  const absl::StatusOr<CallInfo> info = third.LookReplyOf(third.Look(kId));
  ASSERT_TRUE(info.ok()) << info.status();
  EXPECT_EQ(info->state, CallInfo::State::kDone);
  EXPECT_GT(third.clock()->now(), info->outcome->finished.counter);
}

TEST(EngineFleetTest, JoinsARunningCallEvenIfItsIdIsExpired) {
  RecordTable table;
  EngineServer server(&table, "S");
  const CallerId first = server.Call(kId, "once");
  server.now()->wall_ms += 2 * SweeperOptions().retention_ms;
  const CallerId second = server.Call(kId, "once");
  server.Settle();
  server.Finish(server.last_run(), "1");
  server.Settle();
  ASSERT_TRUE(server.HasReply(first));
  ASSERT_TRUE(server.ReplyOf(second).ok()) << server.ReplyOf(second).status();
  EXPECT_EQ(server.ReplyOf(second)->outcome.result, "1");
  const CallerId third = server.Call(kId, "once");
  server.Settle();
  EXPECT_EQ(ErrorReason(server.ReplyOf(third).status()), "REQUEST_ID_EXPIRED");
}

TEST(EngineFleetTest, RunsACallIfItsFormerOwnerNeverStartedIt) {
  RecordTable table;
  EngineServer first(&table, "S");
  first.Call(kId, "once");
  first.Collect();
  first.engine()->Drain(*first.now());
  first.engine()->KillAll(*first.now());
  first.Step();            // Creates the record. The stopping engine then submits its deletion.
  table.RemoveOwner("S");  // The server's lease expires.
  EngineServer second(&table, "T");
  const CallerId caller = second.Call(kId, "once");
  second.Step();  // Finds the record.
  second.Step();  // Finds that its owner is gone, and will record an unknown outcome.
  first.Settle();
  EXPECT_TRUE(table.records().empty());
  second.Settle();
  ASSERT_EQ(second.starts().size(), 1u) << second.ReplyOf(caller).status();
  second.Finish(second.last_run(), "1");
  second.Settle();
  EXPECT_EQ(second.ReplyOf(caller)->outcome.result, "1");
}

}  // namespace

// Tests of servers that crash, share a store, shut down and expire records.
namespace {

using testing::RandomId;

constexpr uint64_t kHourMs = 3600 * 1000;
constexpr uint64_t kDayMs = 24 * kHourMs;
constexpr uint64_t kYearMs = 365 * kDayMs;

std::string ReasonOf(const EngineServer& server, CallerId caller) {
  return server.HasReply(caller) ? ErrorReason(server.ReplyOf(caller).status()) : "no reply";
}

class EngineRecoveryTest : public ::testing::Test {
 protected:
  // Lets time pass, during which the sweeper runs, and repeats the call. Returns the reason of its error.
  std::string ReasonAfter(uint64_t duration_ms, CallInput input) {
    server_.Pass(duration_ms, kHourMs / 4);
    server_.Pass(20'000);
    const CallerId caller = server_.Call(std::move(input));
    server_.Settle();
    return ReasonOf(server_, caller);
  }
  void RunToEnd(CallInput input) {
    server_.Call(std::move(input));
    server_.Settle();
    server_.Finish(server_.last_run(), "1");
    server_.Settle();
  }
  static CallInput Input(const RequestId& id) {
    CallInput input;
    input.id = id;
    input.method = "once";
    input.params = Json::object();
    return input;
  }

  RecordTable table_;
  EngineServer server_{&table_, "S"};
};

TEST_F(EngineRecoveryTest, ReturnsAnUnknownOutcomeOnEveryRetryAfterACrash) {
  server_.Call(kId, "once");
  server_.Settle();
  server_.Crash();
  EngineServer next(&table_, "T");
  const CallerId first = next.Call(kId, "once");
  next.Settle();
  const CallerId second = next.Call(kId, "once");
  next.Settle();
  ASSERT_TRUE(next.ReplyOf(first).ok()) << next.ReplyOf(first).status();
  EXPECT_EQ(next.ReplyOf(first)->outcome.kind, Outcome::Kind::kUnknown);
  EXPECT_EQ(next.ReplyOf(first)->outcome.error.reason, "SERVER_CRASHED");
  EXPECT_TRUE(next.ReplyOf(first)->outcome == next.ReplyOf(second)->outcome);
  EXPECT_TRUE(next.starts().empty());
}

TEST_F(EngineRecoveryTest, LookRecordsAnUnknownOutcomeAfterACrash) {
  server_.Call(kId, "once");
  server_.Settle();
  server_.Crash();
  EngineServer next(&table_, "T");
  const absl::StatusOr<CallInfo> info = next.LookReplyOf(next.Look(kId));
  ASSERT_TRUE(info.ok());
  ASSERT_EQ(info->state, CallInfo::State::kDone);
  EXPECT_EQ(info->outcome->kind, Outcome::Kind::kUnknown);
  const CallerId caller = next.Call(kId, "once");
  next.Settle();
  EXPECT_TRUE(next.ReplyOf(caller)->outcome == *info->outcome);
}

TEST_F(EngineRecoveryTest, RerunsAnIdempotentFunctionAfterACrash) {
  server_.Call(kId, "again");
  server_.Settle();
  server_.Crash();
  EngineServer next(&table_, "T");
  EXPECT_EQ(next.LookReplyOf(next.Look(kId))->state, CallInfo::State::kInterrupted);
  const CallerId caller = next.Call(kId, "again");
  next.Settle();
  ASSERT_EQ(next.starts().size(), 1u);
  next.Finish(next.last_run(), "2");
  next.Settle();
  EXPECT_EQ(next.ReplyOf(caller)->outcome.result, "2");
}

TEST_F(EngineRecoveryTest, RetryOnAnotherServerWaitsForTheOwner) {
  server_.Call(kId, "again");
  server_.Settle();
  EngineServer other(&table_, "T");
  const CallerId retry = other.Call(kId, "again");
  other.Settle();
  other.Pass(1000);
  EXPECT_FALSE(other.HasReply(retry));
  server_.Finish(server_.last_run(), "3");
  server_.Settle();
  other.Pass(1000);
  ASSERT_TRUE(other.HasReply(retry));
  EXPECT_EQ(other.ReplyOf(retry)->outcome.result, "3");
  EXPECT_TRUE(other.starts().empty());
}

TEST_F(EngineRecoveryTest, OwnerWithAnExpiredLeaseReturnsTheRecordedOutcome) {
  const CallerId slow = server_.Call(kId, "once");
  server_.Settle();
  table_.RemoveOwner("S");  // Its lease has expired, but it continues to run.
  EngineServer other(&table_, "T");
  const CallerId retry = other.Call(kId, "once");
  other.Settle();
  server_.Finish(server_.last_run(), "4");
  server_.Settle();
  ASSERT_TRUE(server_.ReplyOf(slow).ok());
  EXPECT_EQ(server_.ReplyOf(slow)->outcome.kind, Outcome::Kind::kUnknown);
  EXPECT_TRUE(server_.ReplyOf(slow)->outcome == other.ReplyOf(retry)->outcome);
}

TEST_F(EngineRecoveryTest, AnOwnerThatReturnsJustInTimeKeepsItsRun) {
  for (const std::string method : {"once", "again"}) {
    const RequestId id = IdAt(kWallMs, method == "once" ? 1 : 2);
    const CallerId caller = server_.Call(id, method);
    server_.Settle();
    EngineServer other(&table_, "T");
    table_.RemoveOwner("S");
    const CallerId retry = other.Call(id, method);
    while (!std::holds_alternative<ReplaceRecord>(other.next_operation().operation)) other.Step();
    table_.AddOwner("S");  // The other server has already found it dead.
    other.Settle();
    EXPECT_TRUE(other.starts().empty()) << method;
    server_.Finish(server_.last_run(), "1");
    server_.Settle();
    other.Pass(1000);
    EXPECT_EQ(server_.ReplyOf(caller)->outcome.result, "1") << method;
    EXPECT_EQ(other.ReplyOf(retry)->outcome.result, "1") << method;
  }
}

TEST_F(EngineRecoveryTest, CountsOnlyOutcomesThatThisServerHasStored) {
  server_.Call(kId, "once");
  server_.Settle();
  table_.RemoveOwner("S");  // Its lease has expired, but it continues to run.
  EngineServer late(&table_, "T");
  late.engine()->Look(1, {kId}, *late.now());
  late.Collect();
  late.Step();  // Finds the record.
  late.Step();  // Finds that its owner is gone, and will record an unknown outcome.
  EngineServer first(&table_, "U");
  first.Look(kId);
  late.Settle();
  server_.Finish(server_.last_run(), "4");
  server_.Settle();
  EXPECT_EQ(first.engine()->counts().functions().at("once").unknowns, 1u);
  EXPECT_TRUE(late.engine()->counts().functions().empty());
  EXPECT_EQ(server_.engine()->counts().functions().at("once").results, 0u);
}

TEST_F(EngineRecoveryTest, ShutdownKillsRunsAndRecordsUnknownOutcomes) {
  const RequestId second = IdAt(kWallMs, 2);
  const RequestId third = IdAt(kWallMs, 3);
  const CallerId once = server_.Call(kId, "once");
  const CallerId again = server_.Call(second, "again");
  server_.Settle();
  const CallerId unstarted = server_.Call(third, "once");
  server_.engine()->Drain(*server_.now());
  EXPECT_EQ(ReasonOf(server_, server_.Call(IdAt(kWallMs, 4), "once")), "SHUTTING_DOWN");
  server_.engine()->KillAll(*server_.now());
  server_.Settle();
  ASSERT_EQ(server_.kills().size(), 2u);
  for (const RunId run : std::vector<RunId>(server_.kills())) server_.FinishKilled(run, {"step 7\n", "", 0});
  server_.Settle();
  EXPECT_TRUE(server_.engine()->IsIdle());
  EXPECT_EQ(server_.ReplyOf(once)->outcome.error.reason, "SHUT_DOWN");
  EXPECT_EQ(server_.ReplyOf(once)->outcome.program.output, "step 7\n");
  EXPECT_EQ(ReasonOf(server_, again), "RUN_INTERRUPTED");
  EXPECT_EQ(ReasonOf(server_, unstarted), "SHUTTING_DOWN");
  EXPECT_EQ(table_.records().count(third), 0u);
  // The next process runs the idempotent function again.
  server_.Crash();
  EngineServer next(&table_, "T");
  next.Call(second, "again");
  next.Settle();
  EXPECT_EQ(next.starts().size(), 1u);
}

TEST_F(EngineRecoveryTest, RejectsExpiredIdsAfterTheirRecordsAreDeleted) {
  RunToEnd(Input(kId));
  EXPECT_EQ(ReasonAfter(2 * kDayMs, Input(kId)), "REQUEST_ID_EXPIRED");
  EXPECT_EQ(table_.records().size(), 0u);
  // A server whose clock is behind, for which the id is not old, also rejects it.
  EngineServer behind(&table_, "T");
  const CallerId caller = behind.Call(kId, "once");
  behind.Settle();
  EXPECT_EQ(ReasonOf(behind, caller), "REQUEST_ID_EXPIRED");
  EXPECT_TRUE(behind.starts().empty());
  EXPECT_EQ(ErrorReason(behind.LookReplyOf(behind.Look(kId)).status()), "REQUEST_ID_EXPIRED");
}

TEST_F(EngineRecoveryTest, KeepsRecordsWhenTheWallClockJumps) {
  server_.Pass(20'000);
  RunToEnd(Input(kId));
  for (const int64_t jump_ms : {kYearMs, kYearMs - 2 * kYearMs}) {
    server_.now()->wall_ms += jump_ms;
    server_.Pass(20'000);
  }
  EXPECT_EQ(ReasonAfter(0, Input(kId)), "");
  EXPECT_EQ(server_.starts().size(), 1u);
}

TEST_F(EngineRecoveryTest, KeepsNewRecordsWhenAnotherServersClockIsAhead) {
  EngineServer ahead(&table_, "T");
  ahead.now()->wall_ms += kYearMs;
  ahead.Pass(20'000);
  RunToEnd(Input(kId));
  ahead.Pass(20'000);
  EXPECT_EQ(ReasonAfter(0, Input(kId)), "");
}

TEST_F(EngineRecoveryTest, AcceptsNewCallsWithoutRerunsAfterTheClockIsSetBack) {
  server_.now()->wall_ms += kYearMs;
  const RequestId ahead = IdAt(kWallMs + kYearMs, 1);
  RunToEnd(Input(ahead));
  RunToEnd(Input(IdAt(kWallMs + kYearMs, 2)));
  server_.Pass(2 * kDayMs, kHourMs / 4);
  EXPECT_TRUE(table_.records().empty());

  server_.now()->wall_ms -= kYearMs;
  CallInput next = Input(IdAt(server_.now()->wall_ms, 3));
  EXPECT_EQ(ReasonAfter(0, next), "no reply") << "the call runs, so it has no reply yet";
  EXPECT_EQ(server_.starts().size(), 3u);
  EXPECT_EQ(ReasonAfter(0, Input(ahead)), "REQUEST_ID_FROM_THE_FUTURE");
  // The clock is wrong again, or a year has passed.
  server_.now()->wall_ms = kWallMs + kYearMs;
  EXPECT_EQ(ReasonAfter(0, Input(ahead)), "REQUEST_ID_EXPIRED");
  EXPECT_EQ(server_.starts().size(), 3u);
}

TEST_F(EngineRecoveryTest, ExpiresRecordsWrittenWhileTheClockWasAhead) {
  server_.now()->wall_ms += kYearMs;
  RunToEnd(Input(IdAt(kWallMs + kYearMs, 1)));
  RunToEnd(Input(RandomId(2)));
  server_.Crash();
  EngineServer next(&table_, "T");
  next.Pass(20'000);
  EXPECT_EQ(table_.records().size(), 2u)
      << "records are kept at first, because this server's clock may be wrong";
  next.Pass(2 * kDayMs, kHourMs / 4);
  ASSERT_EQ(table_.records().size(), 1u);
  EXPECT_EQ(DecodeRecord(table_.records().at(RandomId(2)).value)->state, Record::State::kExpired);
}

TEST_F(EngineRecoveryTest, RemembersExpiredIdsWithoutACreationTime) {
  RunToEnd(Input(RandomId(1)));
  EXPECT_EQ(ReasonAfter(2 * kDayMs, Input(RandomId(1))), "REQUEST_ID_EXPIRED");
  EXPECT_EQ(ReasonAfter(9 * kDayMs, Input(RandomId(1))), "REQUEST_ID_EXPIRED");
  EXPECT_EQ(server_.starts().size(), 1u);
}

TEST_F(EngineRecoveryTest, RejectsIdsFromTheFuture) {
  EXPECT_EQ(ReasonOf(server_, server_.Call(IdAt(kWallMs + 2 * kDayMs, 1), "once")),
            "REQUEST_ID_FROM_THE_FUTURE");
}

TEST_F(EngineRecoveryTest, ExpiresOldUnfinishedRunsOnlyIfTheirOwnerIsDead) {
  server_.Call(kId, "once");
  server_.Settle();
  EngineServer other(&table_, "T");
  other.now()->wall_ms += 2 * kDayMs;
  other.Pass(20'000);
  EXPECT_EQ(table_.records().count(kId), 1u);
  server_.Crash();
  other.Pass(20'000);
  EXPECT_EQ(table_.records().count(kId), 0u);
  EXPECT_TRUE(table_.IsExpired(kId));
}

}  // namespace

// Tests of a single server: how it runs, joins, replays, rejects and queues calls.
namespace {

Record RecordOf(const RecordTable& table, const RequestId& id) {
  const absl::StatusOr<Record> record = DecodeRecord(table.records().at(id).value);
  EXPECT_TRUE(record.ok()) << record.status();
  return record.ok() ? *record : Record();
}

class EngineTest : public ::testing::Test {
 protected:
  RecordTable table_;
  EngineServer server_{&table_, "S"};
};

TEST_F(EngineTest, RecordsTheCallBeforeItsRunAndTheOutcomeBeforeTheReply) {
  const CallerId caller = server_.Call(kId, "once", {{"n", 1}});
  EXPECT_TRUE(server_.starts().empty());
  server_.Step();
  EXPECT_EQ(RecordOf(table_, kId).state, Record::State::kRunning);
  ASSERT_EQ(server_.starts().size(), 1u);
  EXPECT_EQ(server_.starts()[0].request.params, (Json{{"n", 1}}));

  server_.Finish(server_.last_run(), "7");
  EXPECT_FALSE(server_.HasReply(caller));
  server_.Step();
  EXPECT_EQ(RecordOf(table_, kId).outcome.result, "7");
  ASSERT_TRUE(server_.ReplyOf(caller).ok());
  EXPECT_EQ(server_.ReplyOf(caller)->outcome.result, "7");
  EXPECT_EQ(server_.ReplyOf(caller)->replay, Replay::kFirst);
  EXPECT_LT(server_.ReplyOf(caller)->outcome.started, server_.ReplyOf(caller)->outcome.finished);
  EXPECT_TRUE(server_.engine()->IsIdle());
}

TEST_F(EngineTest, RetriesJoinTheRunOrReplayItsOutcome) {
  const CallerId first = server_.Call(kId, "once", {{"a", 1}, {"b", 2}});
  server_.Settle();
  const CallerId second = server_.Call(kId, "once", {{"b", 2}, {"a", 1}});
  server_.Finish(server_.last_run(), "1");
  server_.Settle();
  const CallerId third = server_.Call(kId, "once", {{"a", 1}, {"b", 2}});
  server_.Settle();
  EXPECT_EQ(server_.starts().size(), 1u);
  for (const CallerId caller : {second, third}) {
    ASSERT_TRUE(server_.ReplyOf(caller).ok());
    EXPECT_TRUE(server_.ReplyOf(caller)->outcome == server_.ReplyOf(first)->outcome);
    EXPECT_EQ(server_.ReplyOf(caller)->replay, Replay::kReplayed);
  }
}

TEST_F(EngineTest, CountsRunsRetriesAndReplays) {
  server_.Call(kId, "once", {{"a", 1}});
  server_.Settle();
  server_.Call(kId, "once", {{"a", 1}});  // Joins the run.
  EXPECT_EQ(server_.engine()->counts().joined, 1u);
  EXPECT_EQ(server_.engine()->load().requests, 1u);
  server_.Finish(server_.last_run(), "1");
  server_.Settle();
  server_.Call(kId, "once", {{"a", 1}});  // Gets the recorded outcome.
  server_.Settle();
  server_.Call(IdAt(kWallMs, 2), "again");
  server_.Settle();
  const EngineCounts& counts = server_.engine()->counts();
  EXPECT_EQ(counts.joined, 1u);
  EXPECT_EQ(counts.found, 1u);
  EXPECT_EQ(counts.replayed, 2u);
  EXPECT_EQ(counts.functions().at("once").started, 1u);
  EXPECT_EQ(counts.functions().at("once").results, 1u);
  EXPECT_EQ(counts.functions().at("again").started, 1u);
  EXPECT_EQ(counts.functions().at("again").results, 0u);
  EXPECT_EQ(server_.engine()->load().records, 2u);
}

TEST(EngineCountsTest, LimitsTheNumberOfFunctionsCountedByName) {
  EngineCounts counts;
  for (size_t i = 0; i < 2 * EngineCounts::kFunctionsMax; ++i) counts.Started("f" + std::to_string(i));
  EXPECT_EQ(counts.functions().size(), EngineCounts::kFunctionsMax + 1);
  EXPECT_EQ(counts.functions().at("other").started, EngineCounts::kFunctionsMax);
  Outcome unknown;
  unknown.elapsed_ms = 7;
  counts.Ended("f1", unknown);
  EXPECT_EQ(counts.functions().at("f1").unknowns, 1u);
  EXPECT_EQ(counts.functions().at("f1").run_ms, 7u);
}

TEST_F(EngineTest, RejectsAReusedIdWithAnotherMethodOrParams) {
  server_.Call(kId, "once", {{"n", 1}});
  server_.Settle();
  EXPECT_EQ(ReasonOf(server_, server_.Call(kId, "once", {{"n", 2}})), "REQUEST_ID_REUSED");
  server_.Finish(server_.last_run(), "1");
  server_.Settle();
  const CallerId params = server_.Call(kId, "once", {{"n", 2}});
  const CallerId method = server_.Call(kId, "again", {{"n", 1}});
  server_.Settle();
  EXPECT_EQ(ReasonOf(server_, params), "REQUEST_ID_REUSED");
  EXPECT_EQ(ReasonOf(server_, method), "REQUEST_ID_REUSED");
  EXPECT_EQ(server_.starts().size(), 1u);
}

TEST_F(EngineTest, QueuesExcessCallsAndRejectsThemWhenTheQueueIsFull) {
  for (uint8_t i = 1; i <= 3; ++i) server_.Call(IdAt(kWallMs, i), "once");
  server_.Settle();
  EXPECT_EQ(server_.starts().size(), 2u);
  EXPECT_EQ(server_.engine()->Waiting("once"), 1u);
  const CallerId fourth = server_.Call(IdAt(kWallMs, 4), "once");
  server_.Settle();
  EXPECT_EQ(ReasonOf(server_, fourth), "FUNCTION_BUSY");
  EXPECT_TRUE(RetryDelayMs(server_.ReplyOf(fourth).status()).has_value());
  EXPECT_EQ(table_.records().count(IdAt(kWallMs, 4)), 0u);

  server_.Finish(server_.starts()[0].request.run, "1");
  server_.Settle();
  ASSERT_EQ(server_.starts().size(), 3u);
  EXPECT_EQ(server_.starts()[2].request.id, IdAt(kWallMs, 3));
  // Recorded outcomes are replayed even if the function is busy.
  const CallerId replay = server_.Call(IdAt(kWallMs, 1), "once");
  server_.Settle();
  EXPECT_TRUE(server_.ReplyOf(replay).ok());
}

TEST_F(EngineTest, LimitsTheCallersOfOneRequest) {
  for (size_t i = 0; i < EngineOptions().callers_per_request_max; ++i) server_.Call(kId, "once");
  EXPECT_EQ(ReasonOf(server_, server_.Call(kId, "once")), "OVERLOADED");
}

TEST(EngineLimitsTest, AFullStoreRejectsNewCallsButReplaysRecordedOutcomes) {
  RecordTable table;
  EngineOptions options;
  options.sweeper.records_max = 1;
  options.sweeper.marks_max = 0;
  EngineServer server(&table, "S", options);
  const CallerId without_time = server.Call(RandomId(1), "once");
  server.Call(kId, "once");
  server.Settle();
  EXPECT_EQ(ReasonOf(server, without_time), "REQUEST_STORE_FULL") << "there is no room for its mark";
  server.Finish(server.last_run(), "1");
  server.Settle();
  const CallerId replay = server.Call(kId, "once");
  const CallerId fresh = server.Call(IdAt(kWallMs, 2), "once");
  server.Settle();
  EXPECT_TRUE(server.ReplyOf(replay).ok());
  EXPECT_EQ(ReasonOf(server, fresh), "REQUEST_STORE_FULL");
}

TEST_F(EngineTest, ReplaysOutcomesOfARemovedFunctionButRejectsNewCalls) {
  server_.Call(kId, "once");
  server_.Settle();
  server_.Finish(server_.last_run(), "1");
  server_.Settle();
  server_.engine()->SetRegistry(std::make_shared<Registry>());
  const CallerId replay = server_.Call(kId, "once");
  const CallerId fresh = server_.Call(IdAt(kWallMs, 2), "once");
  server_.Settle();
  EXPECT_TRUE(server_.ReplyOf(replay).ok());
  EXPECT_EQ(ReasonOf(server_, fresh), "FUNCTION_UNKNOWN");
}

TEST_F(EngineTest, KillsARunThatExceedsItsTimeLimit) {
  const CallerId caller = server_.Call(kId, "once");
  server_.Pass(900);
  EXPECT_TRUE(server_.kills().empty());
  server_.Pass(200);
  ASSERT_EQ(server_.kills().size(), 1u);
  server_.FinishKilled(server_.last_run());
  server_.Settle();
  ASSERT_TRUE(server_.ReplyOf(caller).ok());
  EXPECT_EQ(server_.ReplyOf(caller)->outcome.error.reason, "TIME_LIMIT");
}

TEST_F(EngineTest, KillsAnAbandonedRunOnlyIfTheFunctionAllowsIt) {
  server_.Leave(server_.Call(kId, "once"));
  server_.Settle();
  server_.Pass(500);
  EXPECT_TRUE(server_.kills().empty());
  server_.Finish(server_.last_run(), "1");
  server_.Settle();
  EXPECT_EQ(RecordOf(table_, kId).outcome.result, "1");

  const RequestId other = IdAt(kWallMs, 2);
  const CallerId gone = server_.Call(other, "killable");
  server_.Settle();
  server_.Leave(gone);
  server_.Pass(150);
  const CallerId back = server_.Call(other, "killable");  // Within the grace period.
  server_.Pass(300);
  EXPECT_TRUE(server_.kills().empty());
  server_.Leave(back);
  server_.Pass(300);
  ASSERT_EQ(server_.kills().size(), 1u);
  server_.FinishKilled(server_.last_run());
  server_.Settle();
  EXPECT_EQ(RecordOf(table_, other).outcome.error.reason, "CANCELLED");
}

TEST_F(EngineTest, FinishesARunWhoseCallerCannotReturnDuringAShutdown) {
  const CallerId caller = server_.Call(kId, "killable");
  server_.Settle();
  server_.engine()->Drain(*server_.now());
  server_.Leave(caller);  // Its attempt has timed out.
  EXPECT_EQ(ReasonOf(server_, server_.Call(kId, "killable")), "SHUTTING_DOWN");
  server_.Pass(300);
  EXPECT_TRUE(server_.kills().empty());
  server_.Finish(server_.last_run(), "1");
  server_.Settle();
  EXPECT_EQ(RecordOf(table_, kId).outcome.result, "1");
}

TEST_F(EngineTest, RunsACallOnceWhenStoreAnswersAreLost) {
  const CallerId caller = server_.Call(kId, "once");
  server_.Step(EngineServer::AnswerIs::kLost);  // The record exists, but the server does not know it.
  EXPECT_TRUE(server_.starts().empty());
  EXPECT_EQ(ReasonOf(server_, server_.Call(IdAt(kWallMs, 2), "once")), "REQUEST_STORE_UNAVAILABLE");
  server_.Pass(200);
  ASSERT_EQ(server_.starts().size(), 1u);
  server_.Finish(server_.last_run(), "1");
  server_.Step(EngineServer::AnswerIs::kLost);
  EXPECT_FALSE(server_.HasReply(caller));
  server_.Pass(200);
  ASSERT_TRUE(server_.ReplyOf(caller).ok());
  EXPECT_EQ(server_.ReplyOf(caller)->replay, Replay::kFirst);
  EXPECT_EQ(server_.starts().size(), 1u);
}

TEST_F(EngineTest, ReportsADamagedRecordWithoutBlockingOtherCalls) {
  const CallerId caller = server_.Call(kId, "once");
  server_.Step(EngineServer::AnswerIs::kDamage);
  ASSERT_TRUE(server_.HasReply(caller));
  EXPECT_EQ(server_.ReplyOf(caller).status().code(), absl::StatusCode::kDataLoss);
  EXPECT_EQ(server_.engine()->Running("once"), 0u) << "the slot must be free again";
  EXPECT_TRUE(server_.starts().empty());
  const CallerId other = server_.Call(IdAt(kWallMs, 2), "once");
  server_.Settle();
  ASSERT_EQ(server_.starts().size(), 1u) << "a damaged record must not block other calls";
  server_.Finish(server_.last_run(), "1");
  server_.Settle();
  EXPECT_TRUE(server_.ReplyOf(other).ok());
}

TEST_F(EngineTest, ReservesClockCountersBeforeUse) {
  EXPECT_GT(table_.clock_limit(), server_.clock()->now());
  EXPECT_EQ(table_.clock_limit(), server_.clock()->limit());
  const uint64_t far = server_.clock()->limit() + 5 * LamportClock::kBlock;
  server_.engine()->Reserve(far);
  server_.Settle();
  EXPECT_EQ(server_.clock()->Observe(far), LamportClock::Observed::kOk);
  EXPECT_GT(table_.clock_limit(), far);
}

TEST_F(EngineTest, LookReportsTheStateOfACallAtEveryStage) {
  const auto state_of = [&](const RequestId& id) {
    const absl::StatusOr<CallInfo> reply = server_.LookReplyOf(server_.Look(id));
    return reply.ok() ? reply->state : CallInfo::State::kInterrupted;
  };
  EXPECT_EQ(ErrorReason(server_.LookReplyOf(server_.Look(kId)).status()), "REQUEST_ID_UNKNOWN");
  server_.Call(kId, "once");
  server_.Settle();
  EXPECT_EQ(state_of(kId), CallInfo::State::kRunning);
  for (uint8_t i = 2; i <= 3; ++i) server_.Call(IdAt(kWallMs, i), "once");
  server_.Settle();
  EXPECT_EQ(state_of(IdAt(kWallMs, 3)), CallInfo::State::kQueued);
  server_.Finish(server_.starts()[0].request.run, "5");
  server_.Settle();
  EXPECT_EQ(state_of(kId), CallInfo::State::kDone);
  EXPECT_EQ(server_.LookReplyOf(server_.Look(kId))->outcome->result, "5");
}

}  // namespace
}  // namespace lamppost::rpc
