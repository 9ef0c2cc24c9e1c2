#include "services/kv/server/links/heartbeat_link.h"

#include <algorithm>

#include "grpcpp/generic/generic_stub.h"
#include "services/kv/server/codec/heartbeat_codec.h"
#include "services/server/grpc/message_bytes.h"

namespace lamppost::kv {

void HeartbeatLink::Send(const Heartbeat& heartbeat, uint64_t counter, uint64_t now_ms) {
  TakeResults(now_ms);
  internal::v1::HeartbeatRequest message;
  ToProto(heartbeat, &message);
  message.mutable_clock()->set_counter(counter);
  const grpc::ByteBuffer request = MessageBytes(message);
  const bool needs_connection = channel_ == nullptr || IsSilent(now_ms);
  if (auto fresh = needs_connection && now_ms >= next_connection_ms_ ? connect_() : nullptr) {
    next_connection_ms_ = now_ms + kConnectingMs;
    if (channel_ == nullptr) {
      channel_ = std::move(fresh);
      waiting_ms_.reset();
    } else {
      Begin(std::move(fresh), request, now_ms);
    }
  }
  if (channel_ == nullptr) return;
  if (!waiting_ms_) waiting_ms_ = now_ms;
  Begin(channel_, request, now_ms);
}

void HeartbeatLink::TakeResults(uint64_t now_ms) {
  for (auto it = calls_.begin(); it != calls_.end();) {
    const PeerCall::State state = (*it)->state();
    const std::shared_ptr<grpc::Channel>& channel = (*it)->channel();
    if (state == PeerCall::State::kDelivered && (channel == channel_ || !channel_ || IsSilent(now_ms))) {
      channel_ = channel;
      waiting_ms_.reset();
    } else if (state == PeerCall::State::kDisconnected && channel == channel_) {
      channel_.reset();
    }
    it = state == PeerCall::State::kRunning ? it + 1 : calls_.erase(it);
  }
}

void HeartbeatLink::Begin(std::shared_ptr<grpc::Channel> channel, const grpc::ByteBuffer& request,
                          uint64_t now_ms) {
  if (calls_.size() == kCallsMax) {
    calls_.front()->Cancel();
    calls_.pop_front();
  }
  const auto call =
      std::make_shared<PeerCall>(std::move(channel), kHeartbeatMethod, request, now_ms, streams_);
  calls_.push_back(call);
  call->Begin(call);
}

bool HeartbeatLink::IsSendingSince(uint64_t ms) const {
  return std::ranges::any_of(calls_, [ms](const std::shared_ptr<PeerCall>& call) {
    return call->began_ms() <= ms && call->state() == PeerCall::State::kRunning;
  });
}

void HeartbeatLink::Disconnect() {
  for (const std::shared_ptr<PeerCall>& call : calls_) call->Cancel();
  calls_.clear();
  channel_.reset();
}

}  // namespace lamppost::kv
