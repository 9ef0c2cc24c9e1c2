#include "services/kv/server/calls/watch.h"

#include <grpcpp/grpcpp.h>

#include <memory>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/synchronization/notification.h"
#include "absl/time/clock.h"
#include "gtest/gtest.h"
#include "lamppost/kv/v1/kv_service.grpc.pb.h"
#include "services/common/error.h"
#include "services/kv/core/testing/operations.h"
#include "services/kv/core/testing/parts_fixture.h"
#include "services/kv/server/codec/codec.h"
#include "services/kv/server/testing/written_store.h"

namespace lamppost::kv {
namespace {

std::string ReasonOf(const v1::WatchRequest& request) {
  const absl::StatusOr<WatchSpec> spec = ReadWatch(request);
  return spec.ok() ? "" : ErrorReason(spec.status());
}

TEST(WatchRequest, WatchesAllKeysFromNowOnByDefault) {
  const absl::StatusOr<WatchSpec> spec = ReadWatch({});
  ASSERT_TRUE(spec.ok());
  EXPECT_TRUE(spec->scope.Includes("x"));
  EXPECT_FALSE(spec->from);
  EXPECT_EQ(spec->progress_interval_ms, 10'000u);
  EXPECT_EQ(spec->content, WatchSpec::Content::kKeysAndValues);
}

TEST(WatchRequest, AppliesTheGivenOptions) {
  v1::WatchRequest request;
  request.set_key("k");
  request.mutable_session();
  request.mutable_progress_interval()->set_seconds(1);
  request.mutable_progress_interval()->set_nanos(500'000'000);
  request.set_keys_only(true);
  const absl::StatusOr<WatchSpec> spec = ReadWatch(request);
  ASSERT_TRUE(spec.ok());
  EXPECT_TRUE(spec->scope.Includes("k"));
  EXPECT_FALSE(spec->scope.Includes("kk"));
  ASSERT_TRUE(spec->from);
  EXPECT_TRUE(spec->from->empty());
  EXPECT_EQ(spec->progress_interval_ms, 1500u);
  EXPECT_EQ(spec->content, WatchSpec::Content::kKeysOnly);
}

TEST(WatchRequest, RejectsInvalidScopesAndSessions) {
  v1::WatchRequest request;
  request.set_prefix("a");
  request.set_key("b");
  EXPECT_EQ(ReasonOf(request), "WATCH_SCOPE_INVALID");
  request.clear_prefix();
  request.set_key(std::string(16'385, 'k'));
  EXPECT_EQ(ReasonOf(request), "KEY_TOO_LONG");
  request.clear_key();
  request.set_prefix(std::string("\0member", 7));
  EXPECT_EQ(ReasonOf(request), "KEY_HAS_NUL");
  request.clear_prefix();
  request.mutable_session()->add_version_vector();
  EXPECT_EQ(ReasonOf(request), "SESSION_INVALID");
  request.mutable_session()->Clear();
  request.set_resume_token("no token");
  EXPECT_EQ(ReasonOf(request), "SESSION_INVALID");
}

TEST(WatchRequest, RejectsAProgressIntervalOutOfRange) {
  const auto reason_of = [](int64_t seconds, int32_t nanos) {
    v1::WatchRequest request;
    request.mutable_progress_interval()->set_seconds(seconds);
    request.mutable_progress_interval()->set_nanos(nanos);
    return ReasonOf(request);
  };
  EXPECT_EQ(reason_of(0, 100'000'000), "");
  EXPECT_EQ(reason_of(3600, 0), "");
  for (const auto& [seconds, nanos] : std::vector<std::pair<int64_t, int32_t>>{{0, 0},
                                                                               {0, 99'999'999},
                                                                               {3600, 1'000'000},
                                                                               {-1, 0},
                                                                               {1, -1},
                                                                               {1, 1'000'000'000},
                                                                               {INT64_MAX, 0}}) {
    EXPECT_EQ(reason_of(seconds, nanos), "PROGRESS_INTERVAL_INVALID") << seconds << " s " << nanos;
  }
}

TEST(WatchResponse, ContainsValuesDeletionsAndExpiryTimes) {
  std::vector<KeyedVersion> versions(3);
  versions[0].key = "text";
  versions[0].version.timestamp = {5, {"A", 1}};
  versions[0].version.value = Value{Value::Kind::kText, "v"};
  versions[1].key = "gone";
  versions[2].key = "short";
  versions[2].version.value = Value{Value::Kind::kData, "d"};
  versions[2].version.expires_unix_ms = 1500;
  const v1::WatchResponse all = WatchAnswer(versions, {{{"A", 1}, 5}}, WatchSpec::Content::kKeysAndValues);
  ASSERT_EQ(all.events_size(), 3);
  EXPECT_EQ(all.events(0).value().text(), "v");
  EXPECT_EQ(all.events(0).version().counter(), 5u);
  EXPECT_FALSE(all.events(0).has_expires_at());
  EXPECT_TRUE(all.events(1).deleted());
  EXPECT_FALSE(all.events(1).has_value());
  EXPECT_EQ(all.events(2).value().data(), "d");
  EXPECT_EQ(all.events(2).expires_at().seconds(), 1);
  EXPECT_EQ(all.events(2).expires_at().nanos(), 500'000'000);
  ASSERT_EQ(all.session().version_vector_size(), 1);
  const v1::WatchResponse keys = WatchAnswer(versions, {}, WatchSpec::Content::kKeysOnly);
  EXPECT_FALSE(keys.events(0).has_value());
  EXPECT_FALSE(keys.events(0).deleted());
}

// Passes a single Watch call to a pump.
class PumpService : public v1::KvService::WithRawCallbackMethod_Watch<v1::KvService::Service> {
 public:
  PumpService(LamportClock* clock, WatchPump* pump) : call_context_("A", clock, nullptr), pump_(pump) {}

  grpc::ServerWriteReactor<grpc::ByteBuffer>* Watch(grpc::CallbackServerContext* context,
                                                    const grpc::ByteBuffer* in) override {
    const std::shared_ptr<WatchStream> stream = WatchStream::Make(
        &call_context_, context, [this] { pump_->Wake(); }, [this] { done.Notify(); });
    v1::WatchRequest request;
    EXPECT_TRUE(ParseMessage(*in, &request).ok());
    EXPECT_TRUE(stream->Authorize(security::Right::kRead).ok());
    pump_->Add(ReadWatch(request).value(), stream);
    return stream.get();
  }

  absl::Notification done;

 private:
  CallContext call_context_;
  WatchPump* const pump_;
};

// A finished incarnation of B has written "old". A has written "before", the floor record at 3, and "after".
class WatchFloorTest : public testing::PartsTest {
 protected:
  WatchFloorTest() {
    store_.Write({1, testing::kB}, "old");
    store_.Write({2, testing::kA}, "before");
    store_.Write({4, testing::kA}, "after");
    SessionFloors floors;
    const Operation record = floors.NewRecord(testing::kA, {{testing::kB, 1}});
    floors.OnRecord(record.key, {{3, testing::kA}, testing::ValuePutBy(record), {}, {}});
    published_.SetLists(floors, store_.state().dictionary.origins);
    Publish(/*gc_watermark=*/{});
  }

  void Publish(const VersionVector& gc_watermark) {
    const VersionVector& writes = store_.state().version_vector;
    published_.SetLastWrites(writes, {std::shared_ptr<void>(), store_.storage()},
                             {writes, writes, gc_watermark});
    published_.Publish(writes);
  }

  // Returns the keys that a watch from the session reports, up to "after". Sets reached_.
  std::vector<std::string> KeysAfter(const VersionVector& session) {
    WatchPump pump(&published_);
    PumpService service(node_.clock(), &pump);
    const std::unique_ptr<grpc::Server> server =
        grpc::ServerBuilder().RegisterService(&service).BuildAndStart();
    const auto stub = v1::KvService::NewStub(server->InProcessChannel({}));
    grpc::ClientContext context;
    context.set_deadline(absl::ToChronoTime(absl::Now() + absl::Seconds(20)));
    v1::WatchRequest request;
    ToProto(session, request.mutable_session());
    const auto reader = stub->Watch(&context, request);
    std::vector<std::string> keys;
    for (v1::WatchResponse response; reader->Read(&response);) {
      for (const v1::WatchEvent& event : response.events()) keys.push_back(event.key());
      reached_ = FromProto(response.session()).value();
      if (!keys.empty() && keys.back() == "after") pump.Drain();
    }
    EXPECT_EQ(reader->Finish().error_code(), grpc::StatusCode::UNAVAILABLE);
    service.done.WaitForNotification();
    return keys;
  }

  testing::WrittenStore store_{/*log_bytes_max=*/1 << 20};
  PublishedVersionVectors published_;
  VersionVector reached_;
};

TEST_F(WatchFloorTest, SkipsTheWritesThatAShortSessionImplies) {
  EXPECT_EQ(KeysAfter({{testing::kA, 3}}), std::vector<std::string>{"after"});
  EXPECT_EQ(reached_, (VersionVector{{testing::kA, 4}})) << "the watch must return a short session, too";
}

TEST_F(WatchFloorTest, ReportsThoseWritesIfTheSessionIsOlderThanTheFloorRecord) {
  EXPECT_EQ(KeysAfter({{testing::kA, 2}}), (std::vector<std::string>{"old", "after"}));
}

// Otherwise, every watch would fail once a tombstone of a finished incarnation has been collected.
TEST_F(WatchFloorTest, AShortSessionCoversTheCollectedTombstonesOfItsFloor) {
  Publish(/*gc_watermark=*/{{testing::kB, 1}});
  EXPECT_EQ(KeysAfter({{testing::kA, 3}}), std::vector<std::string>{"after"});
}

}  // namespace
}  // namespace lamppost::kv
