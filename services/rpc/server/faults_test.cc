// Tests of fault injection from a client's perspective.
#include "services/rpc/server/faults.h"

#include <gtest/gtest.h>

#include <cmath>
#include <string>
#include <thread>
#include <vector>

#include "absl/time/clock.h"
#include "services/common/duration_proto.h"
#include "services/common/error.h"
#include "services/rpc/server/testing/service_fixture.h"

namespace lamppost::rpc {
namespace {

using testing::Answer;
using testing::Request;

class FaultServiceTest : public testing::ServiceFixture {
 protected:
  Answer Add(v1::FaultKind kind, const std::string& method, uint32_t times, uint64_t delay_ms = 0,
             double probability = 0) {
    v1::AddFaultRequest request;
    request.mutable_fault()->set_kind(kind);
    request.mutable_fault()->set_method(method);
    request.mutable_fault()->set_times(times);
    *request.mutable_fault()->mutable_delay() = DurationOfMs(delay_ms);
    request.mutable_fault()->set_probability(probability);
    grpc::ClientContext context;
    v1::AddFaultResponse response;
    const grpc::Status status = fault_stub_->AddFault(&context, request, &response);
    EXPECT_TRUE(!status.ok() || response.clock().counter() > 0);
    return Answer(status, context);
  }
};

TEST_F(FaultServiceTest, ListsAndClearsFaults) {
  ASSERT_TRUE(Add(v1::FAULT_KIND_DELAY, "echo", 0, 30, 0.5).status.ok());
  ASSERT_TRUE(Add(v1::FAULT_KIND_CRASH, "", 2).status.ok());
  grpc::ClientContext list_context;
  v1::ListFaultsResponse list;
  ASSERT_TRUE(fault_stub_->ListFaults(&list_context, v1::ListFaultsRequest(), &list).ok());
  ASSERT_EQ(list.faults_size(), 2);
  EXPECT_EQ(list.faults(0).kind(), v1::FAULT_KIND_DELAY);
  EXPECT_EQ(list.faults(0).method(), "echo");
  EXPECT_EQ(MsOf(list.faults(0).delay()), 30u);
  EXPECT_EQ(list.faults(0).probability(), 0.5);
  EXPECT_EQ(list.faults(1).times(), 2u);
  EXPECT_EQ(list.faults(1).probability(), 1);
  grpc::ClientContext clear_context;
  v1::ClearFaultsResponse cleared;
  ASSERT_TRUE(fault_stub_->ClearFaults(&clear_context, v1::ClearFaultsRequest(), &cleared).ok());
  EXPECT_EQ(cleared.cleared(), 2u);
  EXPECT_TRUE(faults_->List()->empty());
}

TEST_F(FaultServiceTest, RejectsAFaultWithoutAKind) {
  const Answer answer = Add(v1::FAULT_KIND_UNSPECIFIED, "", 0);
  EXPECT_EQ(answer.reason, "FAULT_INVALID");
  EXPECT_TRUE(answer.trailer.has_value());
}

TEST_F(FaultServiceTest, FailBeforeFailsTheCallWithoutRunningIt) {
  ASSERT_TRUE(Add(v1::FAULT_KIND_FAIL_BEFORE, "echo", 1).status.ok());
  const Answer failed = Call(Request(1, "echo"));
  EXPECT_EQ(failed.status.error_code(), grpc::StatusCode::UNAVAILABLE);
  EXPECT_EQ(failed.reason, "FAULT_INJECTED");
  EXPECT_TRUE(failed.retry_delay_ms.has_value());
  EXPECT_TRUE(failed.trailer.has_value());
  EXPECT_EQ(store_.created(), 0);
  const Answer retried = Call(Request(1, "echo"));
  EXPECT_TRUE(retried.status.ok());
  EXPECT_FALSE(retried.response.replayed());
}

TEST_F(FaultServiceTest, RetryAfterALostReplyIsReplayed) {
  ASSERT_TRUE(Add(v1::FAULT_KIND_LOSE_REPLY, "echo", 1).status.ok());
  const Answer lost = Call(Request(1, "echo"));
  EXPECT_EQ(lost.status.error_code(), grpc::StatusCode::UNAVAILABLE);
  EXPECT_EQ(lost.status.error_details(), "");
  EXPECT_EQ(lost.reason, "");
  const Answer retried = Call(Request(1, "echo"));
  ASSERT_TRUE(retried.status.ok());
  EXPECT_TRUE(retried.response.replayed());
  EXPECT_EQ(store_.Snapshot().records().size(), 1u);
}

TEST_F(FaultServiceTest, LoseReplyAlsoDropsTheOutcomeOfAStream) {
  ASSERT_TRUE(Add(v1::FAULT_KIND_LOSE_REPLY, "", 1).status.ok());
  grpc::ClientContext context;
  const auto stream = stub_->CallStream(&context, testing::StreamRequest(1, "held"));
  const auto run = functions_.held->Next();
  v1::CallStreamResponse message;
  run.Progress(0.5, "half");
  ASSERT_TRUE(stream->Read(&message));
  run.Finish(1);
  EXPECT_FALSE(stream->Read(&message));
  const grpc::Status status = stream->Finish();
  EXPECT_EQ(status.error_code(), grpc::StatusCode::UNAVAILABLE);
  EXPECT_EQ(status.error_details(), "");
}

TEST_F(FaultServiceTest, DelayDoesNotBlockOtherCalls) {
  ASSERT_TRUE(Add(v1::FAULT_KIND_DELAY, "held", 1, kFaultDelayMsMax).status.ok());
  grpc::ClientContext context;
  std::thread held([&] {
    v1::CallResponse response;
    EXPECT_EQ(stub_->Call(&context, Request(1, "held"), &response).error_code(), grpc::StatusCode::CANCELLED);
  });
  const absl::Time give_up = absl::Now() + testing::kWaitTimeout;
  while (!faults_->List()->empty() && absl::Now() < give_up) std::this_thread::yield();
  ASSERT_TRUE(Add(v1::FAULT_KIND_DELAY, "echo", 1, 20).status.ok());
  const absl::Time start = absl::Now();
  EXPECT_TRUE(Call(Request(2, "echo")).status.ok());
  EXPECT_GE(absl::Now() - start, absl::Milliseconds(20));
  EXPECT_EQ(Get(1).reason, "REQUEST_ID_UNKNOWN");
  context.TryCancel();
  held.join();
}

TEST_F(FaultServiceTest, CrashesOnlyAfterARunHasStarted) {
  ASSERT_TRUE(Call(Request(1, "echo")).status.ok());
  ASSERT_TRUE(Add(v1::FAULT_KIND_CRASH, "echo", 0, 50).status.ok());
  EXPECT_TRUE(Call(Request(1, "echo")).response.replayed());  // No run starts.
  {
    absl::MutexLock lock(&mutex_);
    EXPECT_TRUE(crashes_.empty());
  }
  ASSERT_TRUE(Call(Request(2, "echo")).status.ok());
  absl::MutexLock lock(&mutex_);
  EXPECT_EQ(crashes_, std::vector<uint64_t>{50});
}

Fault MakeFault(FaultKind kind, const std::string& method = "", uint32_t times = 0) {
  Fault fault;
  fault.kind = kind;
  fault.method = method;
  fault.times = times;
  return fault;
}

TEST(FaultTableTest, InjectsNothingWithoutFaults) {
  FaultTable table(1);
  const CallFaults faults = table.Draw("add");
  EXPECT_EQ(faults.delay_ms, 0u);
  EXPECT_FALSE(faults.fails_before);
  EXPECT_FALSE(faults.loses_reply);
  EXPECT_FALSE(faults.crash_after_ms.has_value());
}

TEST(FaultTableTest, AppliesAFaultToItsFunctionTheGivenNumberOfTimes) {
  FaultTable table(1);
  ASSERT_TRUE(table.Add(MakeFault(FaultKind::kLoseReply, "add", 2)).ok());
  EXPECT_FALSE(table.Draw("sum").loses_reply);
  EXPECT_TRUE(table.Draw("add").loses_reply);
  ASSERT_EQ(table.faults().size(), 1u);
  EXPECT_EQ(table.faults()[0].times, 1u);
  EXPECT_TRUE(table.Draw("add").loses_reply);
  EXPECT_FALSE(table.Draw("add").loses_reply);
  EXPECT_TRUE(table.faults().empty());
}

TEST(FaultTableTest, CombinesAllMatchingFaults) {
  FaultTable table(1);
  Fault slow = MakeFault(FaultKind::kDelay);
  slow.delay_ms = 20;
  ASSERT_TRUE(table.Add(slow).ok());
  slow.delay_ms = 10;
  ASSERT_TRUE(table.Add(slow).ok());
  Fault crash = MakeFault(FaultKind::kCrash);
  crash.delay_ms = 7;
  ASSERT_TRUE(table.Add(crash).ok());
  crash.delay_ms = 9;
  ASSERT_TRUE(table.Add(crash).ok());
  ASSERT_TRUE(table.Add(MakeFault(FaultKind::kFailBefore)).ok());
  const CallFaults faults = table.Draw("add");
  EXPECT_EQ(faults.delay_ms, 20u);
  EXPECT_EQ(faults.crash_after_ms, 7u);
  EXPECT_TRUE(faults.fails_before);
  EXPECT_EQ(table.Clear(), 5u);
  EXPECT_FALSE(table.Draw("add").fails_before);
}

TEST(FaultTableTest, SeedDeterminesWhichCallsFail) {
  const auto failures = [](uint64_t seed) {
    FaultTable table(seed);
    Fault fault = MakeFault(FaultKind::kFailBefore);
    fault.probability = 0.25;
    EXPECT_TRUE(table.Add(fault).ok());
    std::vector<bool> failed;
    for (int i = 0; i < 4000; ++i) failed.push_back(table.Draw("add").fails_before);
    return failed;
  };
  const std::vector<bool> first = failures(1);
  EXPECT_EQ(first, failures(1));
  EXPECT_NE(first, failures(2));
  const auto count = std::count(first.begin(), first.end(), true);
  EXPECT_GT(count, 850);
  EXPECT_LT(count, 1150);
}

TEST(FaultTableTest, RejectsInvalidFaults) {
  FaultTable table(1);
  for (const double probability : {-0.5, 1.5, std::nan("")}) {
    Fault fault = MakeFault(FaultKind::kDelay);
    fault.probability = probability;
    EXPECT_EQ(ErrorReason(table.Add(fault)), "FAULT_INVALID");
  }
  Fault slow = MakeFault(FaultKind::kDelay);
  slow.delay_ms = kFaultDelayMsMax + 1;
  EXPECT_EQ(ErrorReason(table.Add(slow)), "FAULT_INVALID");
  EXPECT_EQ(ErrorReason(table.Add(MakeFault(FaultKind::kDelay, std::string(65, 'x')))), "FAULT_INVALID");
  for (size_t i = 0; i < kFaultsMax; ++i) ASSERT_TRUE(table.Add(MakeFault(FaultKind::kDelay)).ok());
  EXPECT_EQ(ErrorReason(table.Add(MakeFault(FaultKind::kDelay))), "TOO_MANY_FAULTS");
}

TEST(FaultsTest, RejectsAllOperationsWhenDisabled) {
  Faults faults(Faults::Mode::kDisabled, 1, [](uint64_t) { FAIL(); });
  EXPECT_EQ(ErrorReason(faults.Add(MakeFault(FaultKind::kCrash))), "FAULTS_DISABLED");
  EXPECT_EQ(ErrorReason(faults.Clear().status()), "FAULTS_DISABLED");
  EXPECT_EQ(ErrorReason(faults.List().status()), "FAULTS_DISABLED");
}

TEST(FaultsTest, CrashesOnlyWhenAnArmedRunStarts) {
  std::vector<uint64_t> crashes;
  Faults faults(Faults::Mode::kEnabled, 1, [&](uint64_t delay_ms) { crashes.push_back(delay_ms); });
  const RequestId a({1});
  const RequestId b({2});
  faults.ArmCrash(a, 30);
  faults.RunStarted(b);
  EXPECT_TRUE(crashes.empty());
  faults.RunStarted(a);
  EXPECT_EQ(crashes, std::vector<uint64_t>{30});
  faults.RunStarted(a);
  faults.ArmCrash(b, 40);
  faults.DisarmCrash(b);
  faults.RunStarted(b);
  EXPECT_EQ(crashes.size(), 1u);
}

}  // namespace
}  // namespace lamppost::rpc
