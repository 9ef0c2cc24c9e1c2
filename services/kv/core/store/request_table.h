// Recent request ids with their results, so that a retried write is applied once.
//
// Bounded: beyond `entries_max`, an old id is dropped, and a later retry of it counts as a new write. The
// node's own writes and those of its peers can each claim half of the table. So the catch-up after a crash
// cannot displace the ids that clients are about to retry. Stored in memory and, in the same batch as the
// writes, in Space::kRequests under ascending numbers.
//
// Not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_REQUEST_TABLE_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_REQUEST_TABLE_H_

#include <cstddef>
#include <cstdint>
#include <deque>
#include <optional>
#include <string>
#include <utility>

#include "absl/container/flat_hash_map.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "services/kv/core/store/proposal.h"
#include "services/kv/core/store/record.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

class RequestTable {
 public:
  RequestTable(std::string node_id, size_t entries_max)
      : node_id_(std::move(node_id)), entries_max_(entries_max) {}

  // Loads the stored ids.
  absl::Status Load(const StoreReader& store);

  // Returns the request id of a write with a fingerprint of its effect; empty without a request id.
  static RequestTag TagOf(const Proposal& proposal);
  // Returns the result of an earlier attempt, if there was one. INVALID_ARGUMENT (REQUEST_ID_REUSED): the id
  // was used for another write.
  std::optional<absl::StatusOr<WriteResult>> Replay(const RequestTag& tag) const;

  // Stores a new request id, and drops an old one if there are too many. REQUIRES: the id is not empty.
  void Record(const RequestRecord& request, WriteBatch* batch);

  size_t size() const { return by_id_.size(); }

 private:
  using Queue = std::deque<std::pair<uint64_t, std::string>>;  // Numbers and ids, the oldest first.

  Queue& QueueOf(const RequestRecord& request) {
    return request.version.origin.node_id == node_id_ ? own_ : replicated_;
  }

  const std::string node_id_;
  const size_t entries_max_;
  uint64_t next_number_ = 0;
  Queue own_;
  Queue replicated_;
  absl::flat_hash_map<std::string, RequestRecord> by_id_;  // Only for lookups; the order is never used.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_REQUEST_TABLE_H_
