#include "services/kv/server/links/heartbeat_inbox.h"

#include <string>
#include <utility>

#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/kv/core/node/raw_node.h"
#include "services/kv/server/codec/heartbeat_codec.h"
#include "services/server/grpc/message_bytes.h"

namespace lamppost::kv {

absl::StatusOr<Heartbeat> HeartbeatInbox::Check(const grpc::CallbackServerContext& context,
                                                const grpc::ByteBuffer& in) const {
  security::Gate* const gate = node_context_->gate();
  const absl::StatusOr<std::string> certified = gate ? gate->AuthorizeNode(context) : std::string();
  if (!certified.ok()) return certified.status();
  node_context_->CountAnswer(context);
  if (!node_context_->driver()->has_failover()) {
    return MakeError(absl::StatusCode::kFailedPrecondition, reasons::kShapeMismatch,
                     "this node does not accept heartbeats: it belongs to a cluster, not to a pair");
  }
  if (in.Length() > kRequestBytesMax)
    return InvalidInput(reasons::kMessageInvalid, "a heartbeat is too large");
  internal::v1::HeartbeatRequest request;
  if (absl::Status status = ParseMessage(in, &request); !status.ok()) return status;
  absl::StatusOr<Heartbeat> heartbeat = FromProto(request);
  if (!heartbeat.ok() || gate == nullptr) return heartbeat;
  if (absl::Status status = gate->CheckSender(context, *certified, heartbeat->sender.node_id); !status.ok())
    return status;
  return heartbeat;
}

absl::Status HeartbeatInbox::Receive(const grpc::CallbackServerContext& context, const grpc::ByteBuffer& in,
                                     grpc::ByteBuffer* out) {
  absl::StatusOr<Heartbeat> heartbeat = Check(context, in);
  if (!heartbeat.ok()) return heartbeat.status();
  Received received = {*std::move(heartbeat), node_context_->ProtectLink(context)};
  internal::v1::HeartbeatResponse response;
  node_context_->ShowClock(response.mutable_clock());
  *out = MessageBytes(response);
  absl::MutexLock lock(&mutex_);
  if (waiting_.empty()) {
    const absl::Status refusal =
        node_context_->driver()->PostToFailover([this](RawNode* node) { Deliver(node); });
    if (!refusal.ok()) return refusal;
  }
  if (waiting_.size() == kWaitingMax) waiting_.pop_front();
  waiting_.push_back(std::move(received));
  return absl::OkStatus();
}

// Failover ignores all senders except the members' processes. Only their connections stay protected.
void HeartbeatInbox::Deliver(RawNode* node) {
  std::deque<Received> waiting;
  {
    absl::MutexLock lock(&mutex_);
    waiting.swap(waiting_);
  }
  const std::vector<Peer>& peers = node->replicator().peers();
  protections_.resize(peers.size());
  for (Received& received : waiting) {
    for (PeerIndex i = 0; i < peers.size(); ++i) {
      if (peers[i].has_answered() && peers[i].report().boot_id == received.heartbeat.boot_id)
        protections_[i] = received.protection;
    }
    if (faults_ == nullptr || faults_->Admits(received.heartbeat))
      node->failover_inputs()->Receive(std::move(received.heartbeat));
  }
}

}  // namespace lamppost::kv
