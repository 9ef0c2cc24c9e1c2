#include "services/kv/server/links/peer_link.h"

#include <grpcpp/grpcpp.h>
#include <gtest/gtest.h>

#include <memory>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/synchronization/notification.h"
#include "absl/time/clock.h"
#include "absl/time/time.h"
#include "lamppost/kv/internal/v1/replication_service.grpc.pb.h"
#include "services/kv/core/node/raw_node.h"
#include "services/kv/server/codec/sync_codec.h"
#include "services/kv/server/links/frame_window.h"
#include "services/storage/testing/memory_storage.h"

namespace lamppost::kv {
namespace {

constexpr absl::Duration kWaitTimeout = absl::Seconds(20);

// A peer that sends a single answer and ends the stream. The answer's counter is beyond the other node's
// reservation.
class FarAheadPeer final : public internal::v1::ReplicationService::Service {
 public:
  explicit FarAheadPeer(uint64_t counter) : counter_(counter) {}

  grpc::Status Sync(
      grpc::ServerContext*,
      grpc::ServerReaderWriter<internal::v1::SyncResponse, internal::v1::SyncRequest>* stream) override {
    stream->SendInitialMetadata();
    internal::v1::SyncRequest greeting;
    if (!stream->Read(&greeting)) return grpc::Status::CANCELLED;
    greeted.Notify();
    may_answer.WaitForNotificationWithTimeout(kWaitTimeout);
    SyncAnswer answer;
    answer.clock = {counter_, {"B", 1}};
    answer.cluster = "test";
    answer.boot_id = 2;
    internal::v1::SyncResponse response;
    EXPECT_TRUE(response.ParseFromString(EncodeAnswer(answer)));
    stream->Write(response);
    return grpc::Status(grpc::StatusCode::UNAVAILABLE, "the peer has gone");
  }

  absl::Notification greeted;
  absl::Notification may_answer;

 private:
  const uint64_t counter_;
};

class SingleLinkOutbox : public Outbox {
 public:
  void Send(PeerIndex, SyncMessage message) override { link->Send(encoder.Encode(message)); }
  void SendAnswer(const OutgoingAnswer&) override {}
  void Poll(uint64_t now_ms) override { link->Poll(now_ms); }

  SyncEncoder encoder;
  std::unique_ptr<PeerLink> link;
};

TEST(PeerLink, FollowsAnUnreservedCounterEvenIfItsCallHasEnded) {
  FarAheadPeer peer(100 * LamportClock::kBlock);
  int port = 0;
  grpc::ServerBuilder builder;
  builder.AddListeningPort("127.0.0.1:0", grpc::InsecureServerCredentials(), &port);
  builder.RegisterService(&peer);
  const std::unique_ptr<grpc::Server> server = builder.BuildAndStart();
  ASSERT_NE(server, nullptr);
  const std::string target = absl::StrCat("127.0.0.1:", port);

  MemoryStorage storage;
  ReplicatorOptions options;
  options.node_id = "A";
  options.cluster = "test";
  options.boot_id = 1;
  options.peer_addresses = {"http://" + target};
  const std::unique_ptr<RawNode> node = RawNode::Open(options, &storage).value();
  SingleLinkOutbox outbox;
  StreamCount streams;
  Driver driver({}, node.get(), &storage, &outbox);
  NodeContext node_context("A", node->clock(), &driver);
  outbox.link =
      std::make_unique<PeerLink>(0, "http://peer", *ParseAddress(target), nullptr, &node_context, &streams);
  ASSERT_TRUE(driver.Start().ok());
  ASSERT_TRUE(peer.greeted.WaitForNotificationWithTimeout(kWaitTimeout));

  // Blocks the driver, so that the answer has to wait.
  absl::Notification is_blocked;
  absl::Notification may_continue;
  driver.Post([&](RawNode*) {
    is_blocked.Notify();
    may_continue.WaitForNotification();
  });
  ASSERT_TRUE(is_blocked.WaitForNotificationWithTimeout(kWaitTimeout));
  peer.may_answer.Notify();
  streams.AwaitNone();
  outbox.link->Shutdown();
  may_continue.Notify();
  driver.Stop();
  EXPECT_GE(node->clock()->now(), 100 * LamportClock::kBlock);
}

TEST(FrameWindowTest, HoldsAboutAsManyFramesAsTheLinkCarriesInASecond) {
  FrameWindow window;
  EXPECT_EQ(window.Confirm(0), std::nullopt);
  uint64_t now_ms = 0, sent = 0, confirmed = 0;
  const auto frames_on_the_way = [&](uint64_t frame_ms) {
    for (int i = 0; i < 100; ++i) {
      while (window.HasRoom(now_ms)) window.Add(++sent);
      EXPECT_EQ(window.Confirm(now_ms += frame_ms), ++confirmed);
    }
    return sent - confirmed;
  };
  EXPECT_GE(frames_on_the_way(/*frame_ms=*/1), 32u);
  EXPECT_LE(frames_on_the_way(/*frame_ms=*/500), 4u);
}

}  // namespace
}  // namespace lamppost::kv
