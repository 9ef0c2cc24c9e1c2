// Recent request ids with their results, so that each id has one answer, and its write is applied once.
//
// A write without an effect has a record only if a further attempt could do harm; see Proposer::WriteNow.
// No record holds a key or a value.
//
// Bounded: beyond `entries_max`, an old id is dropped, and a later retry of it counts as a new write. The
// node's own writes and those of its peers can each claim half of the table. So the catch-up after a crash
// cannot displace the ids that clients are about to retry. Stored in memory and, in the same batch as the
// writes, in Space::kRequests under ascending numbers.
//
// A node of a pair has the ids of all writes that its version vector covers, within that bound; see Sender.
//
// Not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_REQUEST_TABLE_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_REQUEST_TABLE_H_

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/container/btree_map.h"
#include "absl/container/flat_hash_map.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/types/span.h"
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
  // Returns the record, without its version, of a write for which the data has decided that it has no effect.
  // Returns nothing for a write with an effect, and for a refusal that can pass, such as DISK_FULL.
  static std::optional<RequestRecord> RecordWithoutEffect(RequestTag tag,
                                                          const absl::StatusOr<WriteResult>& result);
  // Returns the result or the error of an earlier attempt, if there was one. Such an error has the
  // metadata "replayed". operations: those of the tag. INVALID_ARGUMENT (REQUEST_ID_REUSED): the id was used
  // for another write.
  std::optional<absl::StatusOr<WriteResult>> Replay(const RequestTag& tag,
                                                    absl::Span<const Operation> operations) const;

  // Stores a new request id, and drops an old one if there are too many. If two nodes have run one id, a
  // record with an effect replaces one without. REQUIRES: the id is not empty.
  void Record(const RequestRecord& request, WriteBatch* batch);
  // As Record, for a record from the table of another node. It has the complete result, so it replaces a
  // record of the same write, and then counts as the newest one.
  void Adopt(const RequestRecord& request, WriteBatch* batch);
  // Drops the ids of this node's writes from this counter on, because they are undone.
  void ForgetOwnFrom(uint64_t counter, WriteBatch* batch);

  // Returns the records of the writes that the vector does not cover, those of each node in their order.
  std::vector<RequestRecord> NotCoveredBy(const VersionVector& known) const;

  size_t size() const { return by_id_.size(); }

 private:
  using Queue = absl::btree_map<uint64_t, std::string>;  // The ids by their numbers, so the oldest first.
  struct Entry {
    uint64_t number;
    RequestRecord request;
  };

  Queue& QueueOf(const RequestRecord& request) {
    return request.version.origin.node_id == node_id_ ? own_ : replicated_;
  }
  void Drop(const Entry& entry, WriteBatch* batch);
  // Returns the next position.
  Queue::iterator Drop(Queue* queue, Queue::iterator position, WriteBatch* batch);

  const std::string node_id_;
  const size_t entries_max_;
  uint64_t next_number_ = 0;
  Queue own_;
  Queue replicated_;
  absl::flat_hash_map<std::string, Entry> by_id_;  // Only for lookups; the order is never used.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_REQUEST_TABLE_H_
