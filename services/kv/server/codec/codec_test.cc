#include "services/kv/server/codec/codec.h"

#include <gtest/gtest.h>

#include <limits>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "lamppost/kv/internal/v1/replication_service.pb.h"
#include "services/common/duration_proto.h"
#include "services/common/error.h"
#include "services/kv/core/testing/operations.h"
#include "services/kv/server/codec/sync_codec.h"

namespace lamppost::kv {
namespace {

TEST(CodecTest, RejectsAPutWithoutAValue) {
  v1::PutRequest put;
  put.set_key("k");
  EXPECT_EQ(ErrorReason(ToProposal(put).status()), "VALUE_MISSING");
}

TEST(CodecTest, ConvertsABatchInOrderAndRejectsEmptyOperations) {
  v1::WriteRequest request;
  request.add_operations()->mutable_put()->set_key("a");
  request.mutable_operations(0)->mutable_put()->mutable_value()->set_text("");
  request.add_operations()->mutable_delete_()->set_key("b");
  const absl::StatusOr<Proposal> proposal = ToProposal(request);
  ASSERT_TRUE(proposal.ok());
  ASSERT_EQ(proposal->operations.size(), 2u);
  EXPECT_EQ(testing::ValuePutBy(proposal->operations[0]), (Value{Value::Kind::kText, ""}));
  EXPECT_EQ(testing::ValuePutBy(proposal->operations[1]), std::nullopt);
  request.add_operations();
  EXPECT_EQ(ErrorReason(ToProposal(request).status()), "OPERATION_MISSING");
}

template <typename Request>
void ExpectSessionAndReplicas(Request request) {
  EXPECT_EQ(ToProposal(request)->replicas, 1u);
  request.set_replicas(3);
  auto* entry = request.mutable_session()->add_version_vector();
  entry->mutable_origin()->set_node_id("A");
  entry->mutable_origin()->set_incarnation(7);
  entry->set_counter(5);
  const absl::StatusOr<Proposal> proposal = ToProposal(request);
  ASSERT_TRUE(proposal.ok()) << proposal.status();
  EXPECT_EQ(proposal->replicas, 3u);
  EXPECT_EQ(proposal->session, (VersionVector{{{"A", 7}, 5}}));
  entry->set_counter(0);
  EXPECT_EQ(ErrorReason(ToProposal(request).status()), "SESSION_INVALID");
}

// A client gets this session from the node itself, so the node must accept it.
TEST(CodecTest, AcceptsSessionsOfUpTo10000Entries) {
  v1::Session session;
  const auto add = [&session](uint64_t incarnation) {
    auto* entry = session.add_version_vector();
    entry->mutable_origin()->set_node_id("A");
    entry->mutable_origin()->set_incarnation(incarnation);
    entry->set_counter(1);
  };
  for (uint64_t i = 1; i <= 10'000; ++i) add(i);
  const absl::StatusOr<VersionVector> version_vector = FromProto(session);
  ASSERT_TRUE(version_vector.ok()) << version_vector.status();
  EXPECT_EQ(version_vector->size(), 10'000u);
  add(10'001);
  EXPECT_EQ(ErrorReason(FromProto(session).status()), "SESSION_INVALID");
}

TEST(CodecTest, ReadsSessionAndReplicasFromAllWriteRequests) {
  v1::PutRequest put;
  put.mutable_value()->set_text("v");
  ExpectSessionAndReplicas(put);
  ExpectSessionAndReplicas(v1::DeleteRequest());
  ExpectSessionAndReplicas(v1::WriteRequest());
}

TEST(CodecTest, ConvertsValidTtlsAndRejectsInvalidTtls) {
  const auto ttl = [](int64_t seconds, int32_t nanos) {
    google::protobuf::Duration duration;
    duration.set_seconds(seconds);
    duration.set_nanos(nanos);
    return TtlMs(duration);
  };
  EXPECT_EQ(*ttl(0, 1'000'000), 1u);
  EXPECT_EQ(*ttl(60, 999'999'999), 60'999u);
  EXPECT_EQ(*ttl(int64_t{3650} * 86400, 0), uint64_t{3650} * 86400 * 1000);
  for (const auto& [seconds, nanos] : std::vector<std::pair<int64_t, int32_t>>{{0, 0},
                                                                               {0, 999'999},
                                                                               {-1, 0},
                                                                               {0, -1},
                                                                               {5, -1},
                                                                               {5, 1'000'000'000},
                                                                               {int64_t{3650} * 86400, 1},
                                                                               {INT64_MAX, 0},
                                                                               {INT64_MIN, INT32_MIN}}) {
    EXPECT_EQ(ErrorReason(ttl(seconds, nanos).status()), "TTL_INVALID") << seconds << " " << nanos;
  }
  EXPECT_EQ(ttl(5, -1).status().message(), "the nanos of ttl must be 0 to 999,999,999, not -1");
  EXPECT_EQ(ttl(-3, 7).status().message(),
            "ttl must be 1 ms to 10 years (3650 days), not -3 s and 7 ns; omit it for a value that does not "
            "expire");
}

TEST(CodecTest, ReadsTheTtlOfPutsAndBatches) {
  v1::PutRequest put;
  put.set_key("x");
  put.mutable_value()->set_text("1");
  EXPECT_EQ(testing::ExpiryAskedBy(ToProposal(put)->operations[0]), Expiry::After(0));
  put.mutable_ttl()->set_seconds(2);
  EXPECT_EQ(testing::ExpiryAskedBy(ToProposal(put)->operations[0]), Expiry::After(2000));
  v1::WriteRequest write;
  v1::PutOperation* operation = write.add_operations()->mutable_put();
  operation->set_key("x");
  operation->mutable_value()->set_text("1");
  operation->mutable_ttl()->set_seconds(3);
  EXPECT_EQ(testing::ExpiryAskedBy(ToProposal(write)->operations[0]), Expiry::After(3000));
  operation->mutable_ttl()->set_seconds(-3);
  EXPECT_FALSE(ToProposal(write).ok());
}

TEST(CodecTest, AcceptsExpiryTimesFrom1970To9999) {
  const auto unix_ms = [](int64_t seconds, int32_t nanos) {
    google::protobuf::Timestamp time;
    time.set_seconds(seconds);
    time.set_nanos(nanos);
    return ExpiryUnixMs(time);
  };
  EXPECT_EQ(*unix_ms(0, 0), 1u) << "0 would mean that the value never expires";
  EXPECT_EQ(*unix_ms(1'800'000'000, 500'999'999), 1'800'000'000'500u);
  EXPECT_EQ(*unix_ms(253'402'300'799, 999'999'999), 253'402'300'799'999u);
  for (const auto& [seconds, nanos] : std::vector<std::pair<int64_t, int32_t>>{{-1, 0},
                                                                               {0, -1},
                                                                               {0, 1'000'000'000},
                                                                               {253'402'300'800, 0},
                                                                               {INT64_MAX, 0},
                                                                               {INT64_MIN, INT32_MIN}}) {
    EXPECT_EQ(ErrorReason(unix_ms(seconds, nanos).status()), "EXPIRES_AT_INVALID") << seconds << " " << nanos;
  }
}

TEST(CodecTest, AcceptsAnExpiryTimeOnlyWithoutATtl) {
  v1::PutRequest put;
  put.set_key("x");
  put.mutable_value()->set_text("1");
  put.mutable_expires_at()->set_seconds(2);
  EXPECT_EQ(testing::ExpiryAskedBy(ToProposal(put)->operations[0]), Expiry::At(2000));
  put.mutable_ttl()->set_seconds(1);
  EXPECT_EQ(ErrorReason(ToProposal(put).status()), "EXPIRES_AT_INVALID")
      << "ttl and expires_at cannot be combined";
  v1::WriteRequest write;
  v1::PutOperation* operation = write.add_operations()->mutable_put();
  operation->set_key("x");
  operation->mutable_value()->set_text("1");
  operation->mutable_expires_at()->set_seconds(3);
  EXPECT_EQ(testing::ExpiryAskedBy(ToProposal(write)->operations[0]), Expiry::At(3000));
  operation->mutable_ttl()->set_seconds(1);
  EXPECT_EQ(ErrorReason(ToProposal(write).status()), "EXPIRES_AT_INVALID");
}

constexpr uint64_t kMaxUint64 = std::numeric_limits<uint64_t>::max();

VectorClock SomeVector() {
  return {{{"A", kMaxUint64}, 3}, {{"A", 7}, kMaxUint64}, {{"node-2.x", 0}, 0}};
}

TracePoint Point(TraceKind kind, Carries carries = Carries::kNothing) {
  TracePoint point;
  point.kind = kind;
  point.carries = carries;
  point.vector = std::make_shared<const VectorClock>(SomeVector());
  return point;
}

v1::TraceEvent Event(const TracePoint& point) {
  v1::TraceEvent event;
  ToProto(point, &event);
  return event;
}

TEST(TraceCodecTest, RoundTripsAVectorClock) {
  VectorField field;
  ToProto(SomeVector(), &field);
  const Trace got = TraceFromProto(field);
  ASSERT_NE(got, nullptr);
  EXPECT_EQ(*got, SomeVector());
}

TEST(TraceCodecTest, ReturnsNullForAnEmptyOrInvalidVectorClock) {
  EXPECT_EQ(TraceFromProto(VectorField()), nullptr);
  for (const std::string& node_id : {std::string(), std::string("with space"), std::string(33, 'n'),
                                     std::string("\0A", 2), std::string("A/2")}) {
    VectorField field;
    ToProto(SomeVector(), &field);
    field.Add()->set_node_id(node_id);
    EXPECT_EQ(TraceFromProto(field), nullptr) << "'" << node_id << "'";
  }
}

TEST(TraceCodecTest, RejectsAVectorClockWithTooManyEntries) {
  VectorField field;
  for (size_t i = 0; i < kVectorEntriesMax; ++i) {
    v1::VectorEntry* entry = field.Add();
    entry->set_node_id("A");
    entry->set_boot_id(i);
    entry->set_events(1);
  }
  ASSERT_NE(TraceFromProto(field), nullptr);
  EXPECT_EQ(TraceFromProto(field)->size(), kVectorEntriesMax);
  field.Add()->set_node_id("B");
  EXPECT_EQ(TraceFromProto(field), nullptr);
}

TEST(TraceCodecTest, EncodesAllFieldsOfAnEvent) {
  TracePoint point = Point(TraceKind::kReceive, Carries::kAnswer);
  point.counter = kMaxUint64;
  point.peer = "B";
  point.sent_counter = kMaxUint64 - 1;
  point.refusal = Refusal::kGap;
  point.keys = {"x", "y"};
  point.entries = 12;
  point.detail = "x = 10 and 11 more";
  point.delay_ms = 2000;
  const v1::TraceEvent event = Event(point);
  EXPECT_EQ(event.kind(), v1::TRACE_EVENT_KIND_RECEIVE);
  EXPECT_EQ(event.counter(), kMaxUint64);
  EXPECT_EQ(event.peer(), "B");
  EXPECT_EQ(event.sent_counter(), kMaxUint64 - 1);
  EXPECT_EQ(event.message(), v1::TRACE_MESSAGE_KIND_ANSWER);
  EXPECT_EQ(event.refusal(), v1::SYNC_REFUSAL_GAP);
  EXPECT_EQ(event.refusal_detail(), ToString(Refusal::kGap));
  ASSERT_EQ(event.keys_size(), 2);
  EXPECT_EQ(event.keys(1), "y");
  EXPECT_EQ(event.entries(), 12u);
  EXPECT_EQ(event.detail(), "x = 10 and 11 more");
  EXPECT_EQ(MsOf(event.delay()), 2000u);
  ASSERT_NE(TraceFromProto(event.vector()), nullptr);
  EXPECT_EQ(*TraceFromProto(event.vector()), SomeVector());
  EXPECT_FALSE(event.has_at()) << "the caller sets the time";
}

TEST(TraceCodecTest, OmitsTheRefusalIfThereIsNone) {
  EXPECT_FALSE(Event(Point(TraceKind::kSend, Carries::kAnswer)).has_refusal());
}

TEST(TraceCodecTest, MapsEveryEventAndMessageKind) {
  const std::vector<std::pair<TraceKind, v1::TraceEventKind>> kinds = {
      {TraceKind::kSend, v1::TRACE_EVENT_KIND_SEND},
      {TraceKind::kReceive, v1::TRACE_EVENT_KIND_RECEIVE},
      {TraceKind::kWrite, v1::TRACE_EVENT_KIND_WRITE},
      {TraceKind::kConflict, v1::TRACE_EVENT_KIND_CONFLICT},
      {TraceKind::kDrop, v1::TRACE_EVENT_KIND_DROP},
      {TraceKind::kDelay, v1::TRACE_EVENT_KIND_DELAY},
      {TraceKind::kDuplicate, v1::TRACE_EVENT_KIND_DUPLICATE}};
  for (const auto& [kind, proto] : kinds) EXPECT_EQ(Event(Point(kind)).kind(), proto);
  const std::vector<std::pair<Carries, v1::TraceMessageKind>> messages = {
      {Carries::kNothing, v1::TRACE_MESSAGE_KIND_UNSPECIFIED},
      {Carries::kGreeting, v1::TRACE_MESSAGE_KIND_GREETING},
      {Carries::kHeartbeat, v1::TRACE_MESSAGE_KIND_HEARTBEAT},
      {Carries::kPush, v1::TRACE_MESSAGE_KIND_PUSH},
      {Carries::kCatchUp, v1::TRACE_MESSAGE_KIND_CATCH_UP},
      {Carries::kFull, v1::TRACE_MESSAGE_KIND_FULL},
      {Carries::kRepair, v1::TRACE_MESSAGE_KIND_REPAIR},
      {Carries::kAnswer, v1::TRACE_MESSAGE_KIND_ANSWER}};
  for (const auto& [carries, proto] : messages) {
    EXPECT_EQ(Event(Point(TraceKind::kSend, carries)).message(), proto);
  }
}

TEST(TraceCodecTest, EncodesTheVectorClockInMessages) {
  SyncMessage message;
  message.clock = {5, {"A", 1}};
  internal::v1::SyncRequest request;
  ASSERT_TRUE(request.ParseFromString(EncodeEnvelope(message, "")));
  EXPECT_EQ(request.trace_size(), 0) << "a node that is not traced must not send a vector clock";
  EXPECT_EQ(DecodeSync(EncodeEnvelope(message, "")).value().trace, nullptr);
  message.trace = std::make_shared<const VectorClock>(SomeVector());
  const Trace of_message = DecodeSync(EncodeEnvelope(message, "")).value().trace;
  ASSERT_NE(of_message, nullptr);
  EXPECT_EQ(*of_message, SomeVector());
}

// Only traces need the vector clock, so a message with an invalid one is accepted without it.
TEST(TraceCodecTest, IgnoresAnInvalidVectorClockInAMessage) {
  SyncMessage message;
  message.clock = {5, {"A", 1}};
  VectorClock invalid = SomeVector();
  invalid[{"", 1}] = 1;
  message.trace = std::make_shared<const VectorClock>(invalid);
  const absl::StatusOr<SyncMessage> got = DecodeSync(EncodeEnvelope(message, ""));
  ASSERT_TRUE(got.ok()) << got.status();
  EXPECT_EQ(got->trace, nullptr);
  EXPECT_EQ(got->clock, message.clock);
}

}  // namespace
}  // namespace lamppost::kv
