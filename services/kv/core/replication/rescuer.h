// The flow of a rescue: merges the writes of a member's store that cannot send them itself.
//
// A client may write between two parts of a rescue, and the node then has to refuse the rest. So the node
// collects the parts in memory, and merges them together.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_RESCUER_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_RESCUER_H_

#include <vector>

#include "services/kv/core/replication/reconciler.h"

namespace lamppost::kv {

struct RescuedWrites {
  std::vector<KeyedVersion> versions;
  // Puts and loads of whole keys, for which a merge would not be exact; see rescue_plan.h of the command.
  // Each has passed CheckProposal.
  std::vector<Proposal> rewrites;
  uint64_t memory_bytes = 0;  // An estimate for both, as VersionMemoryBytes.
};

struct RescuePart {
  uint64_t id = 0;      // The same in all parts of a rescue.
  uint64_t number = 0;  // From 0.
  bool is_last = true;
  Origin store;                  // The latest incarnation that has used the store.
  VersionVector version_vector;  // Covers all writes that the store has known.
  RescuedWrites writes;
};

class Rescuer {
 public:
  static constexpr uint64_t kIdleMsMax = 60'000;

  Rescuer(Parts* parts, Proposer* proposer, Reconciler* reconciler)
      : parts_(*parts), proposer_(*proposer), reconciler_(*reconciler) {}

  // Merges the versions as a catch-up does. Returns false if it only holds them until the last part, or until
  // they fill the memory of a command. The first part of a rescue ends any other one. With the last part, the
  // node adopts the store's version vector, so the writes that were left out count as never made. That is
  // safe only if no member has them. FAILED_PRECONDITION: MEMBER_NOT_IN_SYNC if one may, MEMBER_UNKNOWN,
  // RESCUE_TOO_LATE (see DataState::client_writes). ABORTED (RESCUE_INTERRUPTED), INVALID_ARGUMENT
  // (MESSAGE_INVALID), DATA_LOSS, and the errors of a write. REQUIRES: the clock has observed the counters of
  // the version vector.
  absl::StatusOr<bool> Receive(RescuePart part);
  void DropIfIdle() {
    if (held_.parts > 0 && group_.now_ms > held_.added_ms + kIdleMsMax) held_ = {};
  }

 private:
  struct HeldRescue {
    uint64_t id = 0;
    uint64_t parts = 0;
    uint64_t added_ms = 0;
    RescuedWrites writes = {};  // Those that are not merged yet.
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
