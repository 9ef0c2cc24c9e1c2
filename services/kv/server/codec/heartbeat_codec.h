// Converts the heartbeats of the fail-over protocol to and from their messages. Pure and thread-safe.
#ifndef LAMPPOST_SERVICES_KV_SERVER_CODEC_HEARTBEAT_CODEC_H_
#define LAMPPOST_SERVICES_KV_SERVER_CODEC_HEARTBEAT_CODEC_H_

#include "absl/status/statusor.h"
#include "lamppost/kv/internal/v1/replication_service.pb.h"
#include "services/kv/core/failover/heartbeat.h"

namespace lamppost::kv {

void ToProto(const Heartbeat& heartbeat, internal::v1::HeartbeatRequest* message);
// A message that this node cannot read is no error; see Dialect.
// INVALID_ARGUMENT (MESSAGE_INVALID): no node can have sent this message.
absl::StatusOr<Heartbeat> FromProto(const internal::v1::HeartbeatRequest& message);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_CODEC_HEARTBEAT_CODEC_H_
