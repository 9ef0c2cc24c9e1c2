// A unary call to a peer, whose caller only polls whether it has arrived. Thread-safe after Begin.
#ifndef LAMPPOST_SERVICES_KV_SERVER_LINKS_PEER_CALL_H_
#define LAMPPOST_SERVICES_KV_SERVER_LINKS_PEER_CALL_H_

#include <atomic>
#include <chrono>
#include <cstdint>
#include <memory>
#include <utility>

#include "grpcpp/generic/generic_stub.h"
#include "grpcpp/grpcpp.h"
#include "services/kv/server/links/stream_count.h"

namespace lamppost::kv {

class PeerCall : public grpc::ClientUnaryReactor {
 public:
  enum class State { kRunning, kDelivered, kDisconnected, kFailed };

  // `streams` must outlive the call.
  PeerCall(std::shared_ptr<grpc::Channel> channel, const char* method, const grpc::ByteBuffer& request,
           uint64_t now_ms, StreamCount* streams)
      : channel_(std::move(channel)),
        method_(method),
        request_(request),
        began_ms_(now_ms),
        streams_(streams) {}

  // Call it once, first.
  void Begin(std::shared_ptr<PeerCall> self) {
    // Enough for the handshakes of a new connection on a slow link.
    context_.set_deadline(std::chrono::system_clock::now() + std::chrono::seconds(3));
    self_ = std::move(self);
    streams_->Add();
    grpc::GenericStub(channel_).PrepareUnaryCall(&context_, method_, grpc::StubOptions(), &request_,
                                                 &response_, this);
    StartCall();
  }

  void Cancel() { context_.TryCancel(); }
  const std::shared_ptr<grpc::Channel>& channel() const { return channel_; }
  uint64_t began_ms() const { return began_ms_; }
  State state() const { return state_; }

  void OnDone(const grpc::Status& status) override {
    const bool is_disconnected = status.error_code() == grpc::StatusCode::UNAVAILABLE;
    state_ = status.ok() ? State::kDelivered : is_disconnected ? State::kDisconnected : State::kFailed;
    StreamCount* const streams = streams_;
    self_.reset();  // May delete this object.
    streams->Remove();
  }

 private:
  const std::shared_ptr<grpc::Channel> channel_;
  const char* const method_;
  const grpc::ByteBuffer request_;
  const uint64_t began_ms_;
  StreamCount* const streams_;
  grpc::ClientContext context_;
  grpc::ByteBuffer response_;
  std::shared_ptr<PeerCall> self_;
  std::atomic<State> state_{State::kRunning};
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_LINKS_PEER_CALL_H_
