#include "services/kv/server/admin/snapshot_calls.h"

#include <grpcpp/create_channel.h>
#include <gtest/gtest.h>

#include <atomic>
#include <functional>
#include <memory>
#include <string>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/synchronization/notification.h"
#include "absl/time/clock.h"
#include "absl/time/time.h"
#include "lamppost/kv/v1/admin_service.grpc.pb.h"
#include "services/common/error.h"
#include "services/common/grpc_status.h"
#include "services/kv/core/node/raw_node.h"
#include "services/kv/driver/testing/driver_parts.h"
#include "services/kv/server/admin/admin_service.h"
#include "services/kv/server/admin/member_admin.h"
#include "services/kv/snapshot/snapshot_file.h"
#include "services/server/grpc/grpc_server.h"
#include "services/storage/testing/memory_storage.h"

namespace lamppost::kv {
namespace {

// Far more data than can be in flight to a caller that does not read.
constexpr size_t kKeys = 64;
constexpr size_t kValueBytes = size_t{256} << 10;
constexpr uint64_t kStallMs = 60'000;

using testing::Await;
using testing::NoPeers;
using testing::Waiter;

// Counts fsyncs, and fails them on request.
class FsyncCountingStorage : public MemoryStorage {
 public:
  absl::Status Fsync() override {
    ++fsyncs_;
    return fails_ ? absl::UnavailableError("no disk") : MemoryStorage::Fsync();
  }
  int fsyncs() const { return fsyncs_; }
  void FailFsyncs() { fails_ = true; }

 private:
  std::atomic<int> fsyncs_{0};
  std::atomic<bool> fails_{false};
};

// A client that reads a snapshot at its own pace.
class Caller {
 public:
  explicit Caller(const std::shared_ptr<grpc::Channel>& channel) : stub_(v1::AdminService::NewStub(channel)) {
    context_.set_deadline(absl::ToChronoTime(absl::Now() + absl::Seconds(60)));
    reader_ = stub_->Snapshot(&context_, v1::SnapshotRequest());
  }
  ~Caller() {
    if (ended_) return;
    context_.TryCancel();
    reader_->Finish().ok();
  }

  bool Read() {
    v1::SnapshotResponse message;
    if (!reader_->Read(&message)) return false;
    bytes_ += message.chunk();
    return true;
  }
  // Reads the rest. Returns the final status.
  absl::Status ReadToEnd() {
    while (Read()) continue;
    ended_ = true;
    return FromGrpcStatus(reader_->Finish());
  }
  const std::string& bytes() const { return bytes_; }
  bool HasClock() const { return ClockFromTrailers(context_).has_value(); }

 private:
  const std::unique_ptr<v1::AdminService::Stub> stub_;
  grpc::ClientContext context_;
  std::unique_ptr<grpc::ClientReader<v1::SnapshotResponse>> reader_;
  std::string bytes_;
  bool ended_ = false;
};

// Counts the keys of a snapshot file. Returns 0 if the file is incomplete or damaged.
class KeyCount : public SnapshotSink {
 public:
  static size_t Of(const std::string& bytes) {
    KeyCount count;
    SnapshotReader reader(&count);
    const bool whole = reader.Read(bytes).ok() && reader.Finish().ok();
    return whole ? count.keys_ : 0;
  }
  absl::Status Begin(const SnapshotHeader&) override { return absl::OkStatus(); }
  absl::Status Add(const std::string&, const Version&) override {
    ++keys_;
    return absl::OkStatus();
  }

 private:
  size_t keys_ = 0;
};

class SnapshotCallTest : public ::testing::Test {
 protected:
  void Start(SnapshotCallsOptions options = {}) {
    ReplicatorOptions replicator_options;
    replicator_options.node_id = "A";
    replicator_options.cluster = "test";
    replicator_options.boot_id = 1;
    replicator_options.log_bytes_max = 0;  // KeepsOldValues counts all values in the store.
    node_ = RawNode::Open(replicator_options, &storage_).value();
    driver_ = std::make_unique<Driver>(DriverOptions(), node_.get(), &storage_, &outbox_);
    node_context_ = std::make_unique<NodeContext>("A", node_->clock(), driver_.get());
    options.cluster = "test";
    options.estimate_bytes = [] { return kKeys * kValueBytes; };
    options.stall_ms_max = kStallMs;
    calls_ = std::make_unique<SnapshotCalls>(std::move(options), node_context_.get(), &storage_);
    service_ =
        std::make_unique<AdminServiceImpl>(MemberAdminOptions{"test", nullptr}, Limits(), node_context_.get(),
                                           &storage_, calls_.get(), nullptr, nullptr);
    ServerOptions server;
    server.services = {{service_.get(), v1::AdminService::service_full_name()}};
    server.on_drain = [this] {
      node_context_->sessions()->Drain();
      calls_->Drain();
    };
    server_ = std::make_unique<Server>(std::move(server));
    ASSERT_TRUE(driver_->Start().ok());
    ASSERT_TRUE(server_->Start().ok());
    grpc::ChannelArguments arguments;
    arguments.SetInt(GRPC_ARG_HTTP2_BDP_PROBE, 0);  // Otherwise gRPC allows more and more data in flight.
    channel_ = grpc::CreateCustomChannel(absl::StrCat("127.0.0.1:", server_->port()),
                                         grpc::InsecureChannelCredentials(), arguments);
    Fill('v');
  }

  // Shuts down like a node, which does not wait for any caller.
  void TearDown() override {
    if (server_) server_->Drain(100);
    if (calls_) calls_->AwaitEnd();
    if (driver_) driver_->Stop();
  }

  // Writes all keys.
  void Fill(char byte) {
    for (size_t i = 0; i < kKeys; ++i) {
      Proposal proposal;
      proposal.operations.push_back(
          {absl::StrCat("k", i), action::Put{{Value::Kind::kText, std::string(kValueBytes, byte)}}});
      Waiter waiter;
      driver_->Propose(std::move(proposal), kValueBytes, &waiter);
      ASSERT_TRUE(waiter.Await().ok());
    }
  }

  // Returns a caller that has received the beginning of its snapshot.
  std::unique_ptr<Caller> StartCaller() {
    auto caller = std::make_unique<Caller>(channel_);
    EXPECT_TRUE(caller->Read());
    return caller;
  }
  // After Overwrite: whether the store still keeps the old values for a snapshot.
  bool KeepsOldValues() const { return storage_.ValueCount() >= values_without_snapshot_ + kKeys; }
  // Writes all keys again while there is a snapshot.
  void Overwrite() {
    values_without_snapshot_ = storage_.ValueCount();
    Fill('w');
    ASSERT_TRUE(KeepsOldValues());
  }
  // Simulates that this much time has passed for all calls. Returns whether they have released the snapshot.
  bool ReleasesSnapshotAfter(uint64_t ms) {
    return Await([&] {
      calls_->Poll(MonotonicMs() + ms);
      return !KeepsOldValues();
    });
  }

  FsyncCountingStorage storage_;
  NoPeers outbox_;
  size_t values_without_snapshot_ = 0;
  std::unique_ptr<RawNode> node_;
  std::unique_ptr<Driver> driver_;
  std::unique_ptr<NodeContext> node_context_;
  std::unique_ptr<SnapshotCalls> calls_;
  std::unique_ptr<AdminServiceImpl> service_;
  std::unique_ptr<Server> server_;
  std::shared_ptr<grpc::Channel> channel_;
};

TEST_F(SnapshotCallTest, SendsAPointInTimeSnapshotAndThenReleasesIt) {
  Start();
  const std::unique_ptr<Caller> caller = StartCaller();
  Overwrite();
  EXPECT_TRUE(caller->ReadToEnd().ok());
  EXPECT_EQ(KeyCount::Of(caller->bytes()), kKeys);
  EXPECT_EQ(caller->bytes().find("wwww"), std::string::npos) << "the snapshot must not contain later writes";
  EXPECT_TRUE(Await([&] { return !KeepsOldValues(); }));
}

TEST_F(SnapshotCallTest, AbortsAStalledCallAndReleasesItsSnapshot) {
  Start();
  const std::unique_ptr<Caller> caller = StartCaller();
  Overwrite();
  calls_->Poll(MonotonicMs() + kStallMs / 2);
  EXPECT_TRUE(KeepsOldValues());
  EXPECT_TRUE(ReleasesSnapshotAfter(kStallMs + 1));
  const absl::Status status = caller->ReadToEnd();
  EXPECT_EQ(status.code(), absl::StatusCode::kAborted) << status;
  EXPECT_EQ(ErrorReason(status), "SNAPSHOT_STALLED");
  EXPECT_TRUE(caller->HasClock());
  EXPECT_EQ(KeyCount::Of(caller->bytes()), 0u);
}

TEST_F(SnapshotCallTest, CancelsACallThatStaysStalledAndFreesItsSlot) {
  SnapshotCallsOptions options;
  options.calls_max = 1;
  Start(std::move(options));
  const std::unique_ptr<Caller> caller = StartCaller();
  Overwrite();
  ASSERT_TRUE(ReleasesSnapshotAfter(kStallMs + 1));
  EXPECT_EQ(ErrorReason(Caller(channel_).ReadToEnd()), "TOO_MANY_SNAPSHOTS")
      << "the stalled call must still occupy its slot";
  EXPECT_TRUE(Await([&] {
    calls_->Poll(MonotonicMs() + 3 * kStallMs);
    return Caller(channel_).ReadToEnd().ok();
  }));
  EXPECT_EQ(caller->ReadToEnd().code(), absl::StatusCode::kCancelled);
}

// The caller reads a little now and then, and would otherwise keep the snapshot for ever.
TEST_F(SnapshotCallTest, AbortsACallBelowTheMinimumRate) {
  SnapshotCallsOptions options;
  options.bytes_per_second_min = uint64_t{1} << 50;
  Start(std::move(options));
  const std::unique_ptr<Caller> caller = StartCaller();
  const uint64_t later_ms = MonotonicMs() + 20;
  Overwrite();
  ASSERT_TRUE(Await([&] { return MonotonicMs() > later_ms; }));
  // This is more than was in flight, so the last message has been sent after `later_ms`.
  for (int i = 0; i < 8; ++i) ASSERT_TRUE(caller->Read());
  EXPECT_TRUE(Await([&] {
    calls_->Poll(later_ms + kStallMs);
    return !KeepsOldValues();
  }));
  EXPECT_EQ(ErrorReason(caller->ReadToEnd()), "SNAPSHOT_STALLED");
}

TEST_F(SnapshotCallTest, SendsTheWholeSnapshotToASlowClient) {
  Start();
  const std::unique_ptr<Caller> caller = StartCaller();
  while (caller->Read()) calls_->Poll(MonotonicMs() + kStallMs - 10'000);
  EXPECT_TRUE(caller->ReadToEnd().ok());
  EXPECT_EQ(KeyCount::Of(caller->bytes()), kKeys);
}

TEST_F(SnapshotCallTest, RejectsCallsOverTheLimit) {
  SnapshotCallsOptions options;
  options.calls_max = 2;
  Start(std::move(options));
  std::unique_ptr<Caller> first = StartCaller();
  const std::unique_ptr<Caller> second = StartCaller();
  Caller refused(channel_);
  const absl::Status status = refused.ReadToEnd();
  EXPECT_EQ(status.code(), absl::StatusCode::kResourceExhausted);
  EXPECT_EQ(ErrorReason(status), "TOO_MANY_SNAPSHOTS");
  EXPECT_TRUE(RetryDelayMs(status).has_value());
  EXPECT_TRUE(refused.HasClock());
  EXPECT_EQ(refused.bytes(), "");
  first = nullptr;  // The caller disconnects.
  EXPECT_TRUE(Await([&] { return Caller(channel_).ReadToEnd().ok(); }));
  EXPECT_TRUE(second->ReadToEnd().ok());
}

TEST_F(SnapshotCallTest, DrainFailsRunningAndLaterCalls) {
  Start();
  const std::unique_ptr<Caller> caller = StartCaller();
  calls_->Drain();
  EXPECT_EQ(ErrorReason(caller->ReadToEnd()), "SHUTTING_DOWN");
  EXPECT_EQ(ErrorReason(Caller(channel_).ReadToEnd()), "SHUTTING_DOWN");
}

TEST_F(SnapshotCallTest, ShutdownDoesNotWaitForAStalledClient) {
  Start();
  const std::unique_ptr<Caller> caller = StartCaller();
  const absl::Time start = absl::Now();
  server_->Drain(100);
  calls_->AwaitEnd();
  EXPECT_LT(absl::Now() - start, absl::Seconds(10));
}

// A snapshot may be restored after a power failure. It must not contain writes that the node has lost.
TEST_F(SnapshotCallTest, FsyncsTheStorageBeforeSendingData) {
  Start();
  const int before = storage_.fsyncs();
  EXPECT_TRUE(Caller(channel_).ReadToEnd().ok());
  EXPECT_GT(storage_.fsyncs(), before);
  storage_.FailFsyncs();
  Caller refused(channel_);
  EXPECT_EQ(refused.ReadToEnd().code(), absl::StatusCode::kUnavailable);
  EXPECT_EQ(refused.bytes(), "");
}

}  // namespace
}  // namespace lamppost::kv
