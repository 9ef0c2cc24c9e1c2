// Implements the server side of `lamppost rescue`: merges the writes from the store of a member that can no
// longer replicate them, for example because the store is corrupt. It is one of the flows of parts.h.
//
// The command sends the writes in several parts. If a client writes between two parts, the node has to refuse
// the remaining parts. To avoid a half-applied rescue, the node collects the parts in memory, and merges them
// all at once.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_RESCUER_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_RESCUER_H_

#include <vector>

#include "services/kv/core/replication/reconciler.h"

namespace lamppost::kv {

struct RescuedWrites {
  std::vector<KeyedVersion> versions;
  // Keys that are written again as a whole, because merging their versions would give a wrong result; see
  // clients/cli/recovery/rescue_plan.h. Each proposal has passed CheckProposal.
  std::vector<Proposal> rewrites;
  uint64_t memory_bytes = 0;  // The estimated sum of VersionMemoryBytes over both lists.
};

struct RescuePart {
  uint64_t id = 0;      // The same in all parts of a rescue.
  uint64_t number = 0;  // From 0.
  bool is_last = true;
  Origin store;                  // The latest incarnation that has used the store.
  VersionVector version_vector;  // Covers all writes that the store has ever received or made.
  RescuedWrites writes;
};

class Rescuer {
 public:
  static constexpr uint64_t kIdleMsMax = 60'000;

  Rescuer(Parts* parts, Proposer* proposer, Reconciler* reconciler)
      : parts_(*parts), proposer_(*proposer), reconciler_(*reconciler) {}

  // Receives one part of a rescue. The node holds the parts in memory until the last one arrives, or until
  // they reach the memory limit for one command, and then merges their versions like a catch-up. Returns true
  // if the node has merged the parts, and false if it only holds them. The first part of a rescue cancels any
  // other rescue.
  //
  // With the last part, the node adopts the store's version vector, so the store's unreadable writes are
  // treated as if they had never been made. That is safe only if no member has those writes.
  //
  // Fails with FAILED_PRECONDITION: MEMBER_NOT_IN_SYNC if a member may have more of the store's writes than
  // this node, MEMBER_UNKNOWN, or RESCUE_TOO_LATE (see DataState::client_writes). Also fails with ABORTED
  // (RESCUE_INTERRUPTED), INVALID_ARGUMENT (MESSAGE_INVALID), DATA_LOSS, and the errors of a write. REQUIRES:
  // the clock has observed the counters of the part's version vector.
  absl::StatusOr<bool> Receive(RescuePart part);
  void DropIfIdle() {
    if (held_.parts > 0 && group_.now_ms > held_.added_ms + kIdleMsMax) held_ = {};
  }

 private:
  struct HeldRescue {
    uint64_t id = 0;
    uint64_t parts = 0;
    uint64_t added_ms = 0;
    RescuedWrites writes = {};  // The writes that are not merged yet.
  };

  absl::Status Check(const SyncMessage& message) const;
  absl::Status Hold(RescuePart part);
  absl::Status Merge(SyncMessage message, RescuedWrites writes);
  absl::Status Rewrite(Proposal proposal);

  Parts& parts_;
  const ReplicatorOptions& options_ = parts_.options;
  Group& group_ = parts_.group;
  LocalNode& node_ = parts_.node;
  DataSet& data_ = parts_.data;
  Writer& writer_ = parts_.writer;
  Merger& merger_ = parts_.merger;
  Membership& members_ = parts_.members;
  Proposer& proposer_;
  Reconciler& reconciler_;
  HeldRescue held_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_RESCUER_H_
