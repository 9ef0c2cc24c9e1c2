// What Failover tells the clients' ports and the operator.
//
// Plain values.
#ifndef LAMPPOST_SERVICES_KV_CORE_FAILOVER_ROUTE_H_
#define LAMPPOST_SERVICES_KV_CORE_FAILOVER_ROUTE_H_

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/strings/string_view.h"

namespace lamppost::kv {

// What the Redis port does with its connections. A gRPC call on keys runs with kExecute, is forwarded with
// kTunnel, and otherwise fails with NoPrimary.
struct Route {
  enum class Kind : uint8_t {
    kWait,     // There is no primary. New connections wait unread.
    kExecute,  // This node runs the commands.
    // The primary reads no further requests, delivers the outstanding replies, closes its connections, and
    // then calls Failover::Drained. New connections wait unread.
    kDrain,
    kTunnel,  // Connections are forwarded to the peer, which is the primary.
    // The node has not been allowed to serve for a while, and no timer will change that; or it is in a long
    // undo. Each request gets an error on which clients retry, with FailoverStatus::detail. The error needs
    // no Clearance.
    kRefuse,
  };

  Kind kind = Kind::kWait;
  // A connection belongs to the version in which it stopped waiting. When the number changes, the
  // connection must close, and none of its commands may run any more. kDrain keeps the number of kExecute.
  uint64_t version = 0;
  // Both are empty unless this node reaches its peer. It refuses and closes the tunnels of all other nodes.
  std::string peer_id;
  std::string peer_address;
  uint64_t cluster_id = 0;  // See ClusterId::final_value.

  friend bool operator==(const Route&, const Route&) = default;
};

// UNAVAILABLE (NO_PRIMARY) with a retry delay: the call has had no effect.
absl::Status NoPrimary(absl::string_view why);
// UNAVAILABLE (PRIMARY_LOST): the outcome of the call is unknown.
absl::Status PrimaryLost(absl::string_view why);

// Which output of a primary may leave; see UnconfirmedKeys.
struct Clearance {
  uint64_t confirmed = UINT64_MAX;      // The greatest Failover::position that needs no further confirmation.
  uint64_t lease_ends_ms = UINT64_MAX;  // From then on, another node may be the primary.

  friend bool operator==(const Clearance&, const Clearance&) = default;
};

// The latest result of a node's attempts to get a claim from the witness.
enum class ClaimResult : uint8_t {
  kNone,  // The node wants no claim, or an operator has forced it.
  kPending,
  kGranted,
  kRefused,
  kUnanswered,
};

struct WitnessStatus {
  std::string url;                 // Empty: only a peer has a witness, which is the problem.
  bool answers = false;            // The latest call has succeeded, and the witness is fit for its task.
  std::vector<std::string> named;  // The node ids in its record. Empty unless it answers.
  bool is_forced = false;          // See Failover::Force.
  // For people: why the loss of a node could stop the service. Empty: the pair is protected.
  std::string problem;
  // The node serves alone with the witness's claim, so no other node has or had further acknowledged writes.
  bool vouches = false;
  // This process has begun to serve with two blank stores while the witness did not answer. The witness has
  // then turned out to know an earlier pair at these addresses.
  bool knows_earlier_pair = false;
  ClaimResult claim = ClaimResult::kNone;

  friend bool operator==(const WitnessStatus&, const WitnessStatus&) = default;
};

// A loss that an operator has to accept before the pair serves; see loss.h.
struct LossStatus {
  std::string description;    // For people: what is lost, or may be.
  std::string node_to_force;  // Its id.

  friend bool operator==(const LossStatus&, const LossStatus&) = default;
};

// What a node knows about the acknowledged writes of its pair. It decides only about backups.
enum class Freshness : uint8_t {
  kAsking,    // The node has just started, so its peer or the witness may still bring news.
  kCurrent,   // It knows of no such write that it lacks, even if it may not serve.
  kOutdated,  // It lacks some, or the pair has served without it.
};

struct FailoverStatus {
  std::string primary;  // The node that runs the commands of this node's clients. Empty: none.
  // The newest epoch that this node knows, and its in-sync set. The set includes the primary, and is sorted.
  uint64_t epoch = 0;
  std::vector<std::string> in_sync;
  // Since its start, the node has been a primary that may serve, or an in-sync replica. With a witness, a
  // replica has also waited for the record to name it.
  bool is_ready = false;
  std::string detail;  // For people: the reason for the latest change.
  // Counted since the start of the process.
  uint64_t primaries_met = 0;
  uint64_t undone_keys = 0;
  std::optional<WitnessStatus> witness;
  std::optional<LossStatus> loss;  // Only with Route::Kind::kRefuse.
  Freshness freshness = Freshness::kAsking;

  friend bool operator==(const FailoverStatus&, const FailoverStatus&) = default;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_FAILOVER_ROUTE_H_
