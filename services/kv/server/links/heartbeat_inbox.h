// Receives the heartbeats of the fail-over protocol, and passes them to the driver. A heartbeat is no event
// of the Lamport clock.
//
// Thread-safe.
#ifndef LAMPPOST_SERVICES_KV_SERVER_LINKS_HEARTBEAT_INBOX_H_
#define LAMPPOST_SERVICES_KV_SERVER_LINKS_HEARTBEAT_INBOX_H_

#include <cstddef>
#include <deque>
#include <memory>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/synchronization/mutex.h"
#include "grpcpp/grpcpp.h"
#include "services/kv/core/failover/heartbeat.h"
#include "services/kv/server/calls/node_context.h"
#include "services/kv/server/links/faulty_outbox.h"

namespace lamppost::kv {

class HeartbeatInbox {
 public:
  // All must outlive this object, which must outlive the driver's thread. `faults` may be null.
  HeartbeatInbox(NodeContext* node_context, FaultyOutbox* faults)
      : node_context_(node_context), faults_(faults) {}

  // Implements ReplicationService.Heartbeat. Does not wait for the driver.
  absl::Status Receive(const grpc::CallbackServerContext& context, const grpc::ByteBuffer& in,
                       grpc::ByteBuffer* out);

 private:
  struct Received {
    Heartbeat heartbeat;
    std::shared_ptr<void> protection;  // Of its connection; see ConnectionGuard::ProtectLink.
  };

  static constexpr size_t kRequestBytesMax = 1 << 20;
  static constexpr size_t kWaitingMax = 64;  // Beyond it, a new heartbeat replaces the oldest one.

  absl::StatusOr<Heartbeat> Check(const grpc::CallbackServerContext& context,
                                  const grpc::ByteBuffer& in) const;
  void Deliver(RawNode* node);

  NodeContext* const node_context_;
  FaultyOutbox* const faults_;
  absl::Mutex mutex_;
  std::deque<Received> waiting_ ABSL_GUARDED_BY(mutex_);  // Unless it is empty, a Deliver is posted.
  std::vector<std::shared_ptr<void>> protections_;        // By PeerIndex. Driver thread only.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_LINKS_HEARTBEAT_INBOX_H_
