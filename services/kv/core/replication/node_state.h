// The state of a node as clients see it: whether the node serves requests, and if not, why. StateJudge
// decides the state; health checks, the Redis port and the status only report it.
//
// Pure and thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_NODE_STATE_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_NODE_STATE_H_

#include <cstdint>

#include "absl/status/status.h"

namespace lamppost::kv {

// A node is healthy only in kServing.
enum class NodeState : uint8_t {
  kServing,
  kDecidingIncarnation,  // Asks the other members whether it may continue its stored incarnation.
  kFilling,              // Initial sync: a peer is sending the node the complete data.
  kNotAMember,           // Waits for 'member add'.
  kRemoved,              // Permanently removed from the members.
  kCatchingUp,           // Waits for writes that it missed while it was down or its disk was full.
  kJoining,              // Has been neither in sync nor the primary since its start; see Failover.
  // The disk has stalled, or Redis clients are waiting because there is no primary or the primary has no
  // lease. Only Driver::health reports this state.
  kUnresponsive,
  // A node with one of the following problems reports kServing instead if no peer is in a better state.
  kDiskFull,
  kDiskFullAndBehind,  // The disk has no space for the writes of peers either.
  kDamaged,
  kDuplicate,     // Its peers know another process with its node id.
  kFilesDeleted,  // Files of the store were deleted, so its data will not survive a restart.
};

// Returns the name that the status shows, such as "catching_up".
const char* NameOf(NodeState state);

// What a request needs from a node. Each level includes the previous one.
enum class Need {
  kKeys,    // The request writes or lists keys, which is all that a client needs to clean up a full disk.
  kValues,  // The request reads values, which must not be outdated.
  kHealth,  // The request is a health check.
};
// Fails with a retry delay unless the state meets the need. RESOURCE_EXHAUSTED: DISK_FULL. UNAVAILABLE:
// STARTING, FILLING, NOT_A_MEMBER, DUPLICATE_NODE_ID, FILES_DELETED.
absl::Status CheckState(NodeState state, Need need);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_NODE_STATE_H_
