// Whether clients should come to a node, and why not. StateJudge decides; health checks, the Redis port and
// the status only report its result.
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
  kDecidingIncarnation,  // Asks the other members about its stored incarnation.
  kFilling,              // A peer sends it the complete data.
  kNotAMember,           // Waits for 'member add'.
  kRemoved,              // Permanently removed from the members.
  kCatchingUp,           // Waits for the writes that it has missed while it was down or full.
  kJoining,              // Since its start, it has been neither in sync nor the primary; see Failover.
  // Its disk has stalled, or its Redis clients wait for a primary or its lease. Only in Driver::health.
  kUnresponsive,
  // With these impairments, a node still serves if no peer can do it better.
  kDiskFull,
  kDiskFullAndBehind,  // It has no room for the writes of its peers either.
  kDamaged,
  kDuplicate,     // Its peers know another process with its node id.
  kFilesDeleted,  // Its store lasts only as long as its process.
};

// As in the status: "catching_up".
const char* NameOf(NodeState state);

// What a request needs from a node. Each includes the previous one.
enum class Need {
  kKeys,    // It writes or lists keys. That is enough to empty a full disk.
  kValues,  // It reads values, which must not be outdated.
  kHealth,  // It is a health check.
};
// Fails with a retry delay unless the state meets the need. RESOURCE_EXHAUSTED: DISK_FULL. UNAVAILABLE:
// STARTING, FILLING, NOT_A_MEMBER, DUPLICATE_NODE_ID, FILES_DELETED.
absl::Status CheckState(NodeState state, Need need);

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_NODE_STATE_H_
