// A rescue as a node receives it: the writes of a member's store that cannot send them itself.
//
// A client may write between two parts of a rescue, and the node then has to refuse the rest. So the node
// collects the parts in memory, and merges them together.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_RESCUE_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_RESCUE_H_

#include <cstdint>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "services/clock/clock.h"
#include "services/kv/core/store/proposal.h"
#include "services/kv/core/value/version.h"
#include "services/kv/core/value/version_vector.h"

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

// Holds the parts of one rescue.
class RescueBuffer {
 public:
  static constexpr uint64_t kIdleMsMax = 60'000;

  // Whether Add has accepted this part before, so that it is a retry.
  bool HasAccepted(const RescuePart& part) const { return part.id == id_ && part.number < parts_; }
  // Appends the writes of the part. The first part of a rescue ends any other one. ABORTED
  // (RESCUE_INTERRUPTED): an earlier part is missing.
  absl::Status Add(RescuePart part, uint64_t now_ms);
  uint64_t memory_bytes() const { return writes_.memory_bytes; }
  // Returns the writes since the previous call. Further parts may follow.
  RescuedWrites Take() { return std::exchange(writes_, {}); }
  // Drops the rescue.
  void Clear() { *this = RescueBuffer(); }
  void ClearIfIdle(uint64_t now_ms) {
    if (parts_ > 0 && now_ms > added_ms_ + kIdleMsMax) Clear();
  }

 private:
  uint64_t id_ = 0;
  uint64_t parts_ = 0;
  uint64_t added_ms_ = 0;
  RescuedWrites writes_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_RESCUE_H_
