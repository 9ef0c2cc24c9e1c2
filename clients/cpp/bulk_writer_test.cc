#include "clients/cpp/bulk_writer.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <atomic>

#include "clients/cpp/testing/fake_kv_service.h"
#include "clients/cpp/testing/fake_stub.h"
#include "services/common/error.h"

namespace lamppost::client {
namespace {

std::vector<kv::v1::WriteOperation> PutOf(const std::string& key, const std::string& text = "v") {
  std::vector<kv::v1::WriteOperation> operations(1);
  operations[0].mutable_put()->set_key(key);
  operations[0].mutable_put()->mutable_value()->set_text(text);
  return operations;
}

constexpr int64_t kIdleTimeoutMs = 9000;  // Less than the time after which the writer opens a new stream.

// Lets a test choose when the time runs out, however slow the machine is.
class SkippingTime final : public TimeSource {
 public:
  int64_t NowUs() override { return steady_.NowUs() + skipped_ms_ * 1000; }
  void SleepMs(int64_t duration_ms) override { steady_.SleepMs(duration_ms); }
  void SkipIdleTimeout() { skipped_ms_ += kIdleTimeoutMs; }

 private:
  SteadyTimeSource steady_;
  std::atomic<int64_t> skipped_ms_{0};
};

BulkEnd WriteOneBatch(const ClientOptions& options, std::shared_ptr<TimeSource> time) {
  ClientEnvironment environment;
  environment.time = std::move(time);
  Client client(options, environment);
  BulkOptions bulk;
  bulk.idle_timeout_ms = kIdleTimeoutMs;
  BulkWriter writer(&client, bulk);
  EXPECT_TRUE(writer.Add(PutOf("k")));
  return writer.Finish();
}

TEST(BulkWriterTest, MovesAConditionalBatchToTheOtherNodeOfAPairAndMarksIt) {
  FakeNode first("A");
  FakeNode second("B");
  second.service().BecomePair();
  const absl::Status unknown = MakeError(absl::StatusCode::kUnavailable, "STORAGE_FAILED", "may be stored");
  for (int i = 0; i < 2; ++i) first.service().RefuseNext(unknown);
  Client client(OptionsFor({first.port(), second.port()}));
  BulkWriter writer(&client, BulkOptions());
  std::vector<kv::v1::WriteOperation> operations = PutOf("lock");
  *operations[0].mutable_put()->mutable_condition() = IfAbsent();
  ASSERT_TRUE(writer.Add(std::move(operations)));
  EXPECT_EQ(writer.Finish().outcome, Outcome::kDone);
  EXPECT_EQ(first.service().writes_applied(), 0);
  EXPECT_EQ(second.service().marked_batches(), 1);
}

TEST(BulkWriterTest, ReportsAllAnswersInOrderAndAdvancesTheClock) {
  FakeNode node("A");
  Client client(OptionsFor({node.port()}));
  std::vector<uint64_t> sequences;
  BulkOptions options;
  options.batches_max = 3;
  options.on_answer = [&](const kv::v1::BulkWriteResponse& response) {
    sequences.push_back(response.sequence());
  };
  BulkWriter writer(&client, options);
  for (int i = 0; i < 100; ++i) ASSERT_TRUE(writer.Add(PutOf("k" + std::to_string(i))));
  const BulkEnd end = writer.Finish();
  EXPECT_TRUE(end.status.ok()) << end.status;
  EXPECT_EQ(end.outcome, Outcome::kDone);
  EXPECT_EQ(end.answered, 100u);
  ASSERT_EQ(sequences.size(), 100u);
  for (size_t i = 0; i < sequences.size(); ++i) EXPECT_EQ(sequences[i], i + 1);
  EXPECT_EQ(node.service().entries().size(), 100u);
  EXPECT_GT(client.clock(), node.service().entries().at("k99").counter);
}

TEST(BulkWriterTest, FinishesWithoutAnyBatch) {
  FakeNode node("A");
  Client client(OptionsFor({node.port()}));
  BulkWriter writer(&client, {});
  EXPECT_TRUE(writer.Finish().status.ok());
  BulkWriter dropped(&client, {});
  EXPECT_FALSE(dropped.HasFailed());
}

TEST(BulkWriterTest, DoesNotWaitForAnswersWhenDestroyed) {
  std::atomic<bool> dropped{false};  // Destroyed after the node, whose hook uses it.
  FakeNode node("A");
  Client client(OptionsFor({node.port()}));
  node.service().SetAfterApply([&] {
    while (!dropped) std::this_thread::yield();
  });
  {
    BulkWriter writer(&client, {});
    ASSERT_TRUE(writer.Add(PutOf("k")));
    while (node.service().writes_applied() == 0) std::this_thread::yield();
  }
  dropped = true;
}

TEST(BulkWriterTest, CancelsUnansweredBatchesAfterGiveUpIn) {
  std::atomic<bool> given_up{false};
  FakeNode node("A");
  Client client(OptionsFor({node.port()}));
  node.service().SetAfterApply([&] {
    while (!given_up) std::this_thread::yield();
  });
  BulkWriter writer(&client, {});
  ASSERT_TRUE(writer.Add(PutOf("k")));
  while (node.service().writes_applied() == 0) std::this_thread::yield();
  writer.GiveUpIn(1);
  const BulkEnd end = writer.Finish();
  EXPECT_EQ(end.status.code(), absl::StatusCode::kCancelled) << end.status;
  EXPECT_EQ(end.outcome, Outcome::kUnknown);
  EXPECT_EQ(end.answered, 0u);
  given_up = true;
}

TEST(BulkWriterTest, ResendsUnansweredBatchesToAnotherNode) {
  auto node = std::make_unique<FakeNode>("A");
  FakeNode other("B");
  Client client(OptionsFor({node->port(), other.port()}));
  BulkWriter writer(&client, {});
  for (int i = 0; i < 50; ++i) ASSERT_TRUE(writer.Add(PutOf("k" + std::to_string(i))));
  while (node->service().writes_applied() < 10) std::this_thread::yield();
  node->Stop();
  for (int i = 50; i < 100; ++i) ASSERT_TRUE(writer.Add(PutOf("k" + std::to_string(i))));
  const BulkEnd end = writer.Finish();
  EXPECT_TRUE(end.status.ok()) << end.status;
  std::map<std::string, FakeKvService::Entry> all = node->service().entries();
  all.merge(other.service().entries());
  EXPECT_EQ(all.size(), 100u);
  EXPECT_EQ(other.service().entries().count("k99"), 1u);
}

TEST(BulkWriterTest, TakesConditionalBatchesFromAnUnreadyNodeToTheNext) {
  FakeNode unready("A");
  FakeNode ready("B");
  unready.service().RefuseNext(MakeRetryableError(absl::StatusCode::kUnavailable, "FILLING", "wait", 10));
  Client client(OptionsFor({unready.port(), ready.port()}));
  BulkWriter writer(&client, {});
  for (int i = 0; i < 10; ++i) {
    std::vector<kv::v1::WriteOperation> batch = PutOf(std::to_string(i));
    *batch[0].mutable_put()->mutable_condition() = IfAbsent();
    ASSERT_TRUE(writer.Add(batch));
  }
  EXPECT_TRUE(writer.Finish().status.ok());
  EXPECT_EQ(unready.service().writes_applied(), 0);
  EXPECT_EQ(ready.service().writes_applied(), 10);
}

TEST(BulkWriterTest, StopsAtARejectedBatch) {
  FakeNode node("A");
  Client client(OptionsFor({node.port()}));
  BulkWriter writer(&client, {});
  node.service().RefuseNext(MakeError(absl::StatusCode::kInvalidArgument, "VALUE_TOO_LARGE", "too large"));
  ASSERT_TRUE(writer.Add(PutOf("k")));
  const BulkEnd end = writer.Finish();
  EXPECT_EQ(ErrorReason(end.status), "VALUE_TOO_LARGE");
  EXPECT_EQ(end.outcome, Outcome::kFailed);
  EXPECT_FALSE(end.request_id.empty());
  EXPECT_EQ(end.answered, 0u);
  EXPECT_FALSE(writer.Add(PutOf("l")));
}

TEST(BulkWriterTest, RetriesTemporaryErrors) {
  FakeNode node("A");
  Client client(OptionsFor({node.port()}));
  BulkWriter writer(&client, {});
  for (int i = 0; i < 3; ++i) {
    node.service().RefuseNext(MakeRetryableError(absl::StatusCode::kUnavailable, "STARTING", "wait", 10));
  }
  ASSERT_TRUE(writer.Add(PutOf("k")));
  EXPECT_TRUE(writer.Finish().status.ok());
}

TEST(BulkWriterTest, FailsIfNoAnswerArrivesInTime) {
  const auto time = std::make_shared<SkippingTime>();
  std::atomic<bool> over{false};
  FakeNode silent("A");
  silent.service().SetAfterApply([&] {
    time->SkipIdleTimeout();
    while (!over) std::this_thread::yield();
  });
  const BulkEnd end = WriteOneBatch(OptionsFor({silent.port()}), time);
  EXPECT_EQ(end.status.code(), absl::StatusCode::kDeadlineExceeded) << end.status;
  EXPECT_THAT(std::string(end.status.message()), ::testing::HasSubstr("not responded for 9000 ms"));
  EXPECT_EQ(end.outcome, Outcome::kUnknown);
  over = true;
}

TEST(BulkWriterTest, ReportsTheCauseIfTheTimeRunsOutBeforeARetry) {
  const auto time = std::make_shared<SkippingTime>();
  FakeNode first("A");
  FakeNode second("B");
  first.Stop();
  ClientOptions options = OptionsFor({first.port(), second.port()});
  options.observer = [&](const AttemptReport&) { time->SkipIdleTimeout(); };
  const BulkEnd end = WriteOneBatch(options, time);
  EXPECT_EQ(ErrorReason(end.status), "NOT_CONNECTED") << end.status;
  EXPECT_EQ(end.node, options.nodes[0].HostPort());
  EXPECT_EQ(end.outcome, Outcome::kFailed);
}

// A node reports that the batch is written but not yet replicated, and then rejects the retry.
TEST(BulkWriterTest, ReportsPendingIfABatchIsNotReplicated) {
  const auto time = std::make_shared<SkippingTime>();
  FakeNode node("A");
  node.service().RefuseNext(MakeError(absl::StatusCode::kDeadlineExceeded, "REPLICAS_PENDING", "1 of 2"));
  node.service().RefuseNext(MakeRetryableError(absl::StatusCode::kUnavailable, "STARTING", "wait", 10));
  ClientOptions options = OptionsFor({node.port()});
  options.observer = [&](const AttemptReport& report) {
    if (ErrorReason(report.status) == "STARTING") time->SkipIdleTimeout();
  };
  const BulkEnd end = WriteOneBatch(options, time);
  EXPECT_EQ(ErrorReason(end.status), "REPLICAS_PENDING") << end.status;
  EXPECT_EQ(end.outcome, Outcome::kPending);
}

// Time without anything to write does not count towards idle_timeout_ms.
TEST(BulkWriterTest, DoesNotCountIdleTimeAsWaiting) {
  FakeNode node("A");
  Client client(OptionsFor({node.port()}));
  BulkOptions options;
  options.idle_timeout_ms = 2000;
  std::atomic<int> answers{0};
  options.on_answer = [&](const kv::v1::BulkWriteResponse&) { ++answers; };
  BulkWriter writer(&client, options);
  ASSERT_TRUE(writer.Add(PutOf("k")));
  while (answers == 0) std::this_thread::yield();
  std::this_thread::sleep_for(std::chrono::milliseconds(options.idle_timeout_ms));  // The idle time.
  node.service().RefuseNext(MakeRetryableError(absl::StatusCode::kUnavailable, "STARTING", "wait", 10));
  ASSERT_TRUE(writer.Add(PutOf("l")));
  const BulkEnd end = writer.Finish();
  EXPECT_TRUE(end.status.ok()) << end.status;
  EXPECT_EQ(node.service().entries().count("l"), 1u);
}

}  // namespace
}  // namespace lamppost::client
