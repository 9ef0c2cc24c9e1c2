// Recent request ids with their results, so that a retry gets the first result, and its write is applied
// once.
//
// A write without an effect has a record only if running a retry of that write could do harm; see
// Proposer::WriteNow. No record holds a key or a value.
//
// The table is bounded: beyond `entries_max`, an old id is dropped, and a later retry of it is treated as a
// new write. The node's own writes and those of its peers are each guaranteed half of the table. So the
// peers' ids that arrive in the catch-up after a crash cannot displace this node's own ids, which clients are
// about to retry. The table is kept in memory, and stored in Space::kRequests under ascending numbers, in the
// same batch as the writes.
//
// Up to `entries_max`, a node of a pair has the ids of all writes that its version vector covers; see Sender.
//
// Not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_STORE_REQUEST_TABLE_H_
#define LAMPPOST_SERVICES_KV_CORE_STORE_REQUEST_TABLE_H_

#include <cstddef>
#include <cstdint>
#include <list>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/container/flat_hash_map.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "absl/types/span.h"
#include "services/kv/core/store/proposal.h"
#include "services/kv/core/store/record.h"
#include "services/storage/storage.h"

namespace lamppost::kv {

class RequestTable {
 public:
  RequestTable(std::string node_id, size_t entries_max)
      : node_id_(std::move(node_id)), entries_max_(entries_max) {}
  RequestTable(const RequestTable&) = delete;
  RequestTable& operator=(const RequestTable&) = delete;

  // Loads the stored ids.
  absl::Status Load(const StoreReader& store);

  // Returns the write's request id with a fingerprint of its operations. The tag is empty if there is no
  // request id.
  static RequestTag TagOf(const Proposal& proposal);
  // If the stored data caused the write to have no effect, as with a failed condition, returns the record of
  // that outcome, without its version. Returns nothing for a write with an effect, and for a temporary error
  // such as DISK_FULL.
  static std::optional<RequestRecord> RecordWithoutEffect(RequestTag tag,
                                                          const absl::StatusOr<WriteResult>& result);
  // Returns the result or the error of an earlier attempt, if there was one. Such an error has the metadata
  // "replayed". `operations` are those from which `tag` was computed. Returns INVALID_ARGUMENT
  // (REQUEST_ID_REUSED) if the id was used for another write.
  std::optional<absl::StatusOr<WriteResult>> Replay(const RequestTag& tag,
                                                    absl::Span<const Operation> operations) const;
  // Returns the timestamp of the event that stored the id. REQUIRES: the id is known.
  Timestamp EventOf(absl::string_view id) const;

  // Stores a new request id, and drops an old one if there are too many. If two nodes have run the same id, a
  // record with an effect replaces one without. REQUIRES: the id is not empty.
  void Record(const RequestRecord& request, WriteBatch* batch);
  // As Record, for a record from the table of another node. Such a record has the complete result, so it
  // replaces a local record of the same write, and becomes the newest entry.
  void Adopt(const RequestRecord& request, WriteBatch* batch);
  // Drops the ids of this node's writes from this counter on, because these writes are being rolled back.
  void ForgetOwnFrom(uint64_t counter, WriteBatch* batch);

  // Returns the records of the writes that the vector does not cover. Each node's records are ordered oldest
  // first.
  std::vector<RequestRecord> NotCoveredBy(const VersionVector& known) const;

  size_t size() const { return by_id_.size(); }

 private:
  // A record in its stored encoding, which takes half the memory of a RequestRecord. A new write only looks
  // up its id, so most entries are never decoded.
  struct Entry {
    uint64_t number;      // The key in Space::kRequests.
    std::string encoded;  // The value in Space::kRequests.

    absl::string_view id() const { return IdOfEncodedRequest(encoded); }
    RequestRecord Decode() const;
  };
  using Queue = std::list<Entry>;  // Oldest first. A list, because its iterators stay valid.

  Queue& QueueOf(const RequestRecord& request) {
    return request.version.origin.node_id == node_id_ ? own_ : replicated_;
  }
  // Adds the newest entry, only in memory. REQUIRES: the id is not known.
  void Append(Queue* queue, uint64_t number, absl::string_view encoded);
  // Drops the entry at `position`, and returns the next position.
  Queue::iterator Drop(Queue* queue, Queue::iterator position, WriteBatch* batch);

  const std::string node_id_;
  const size_t entries_max_;
  uint64_t next_number_ = 0;
  Queue own_;
  Queue replicated_;
  // Every entry of both queues. A key points into its entry's `encoded`, so each id is in memory only once.
  // Only for lookups; the order is never used.
  absl::flat_hash_map<absl::string_view, Queue::iterator> by_id_;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_STORE_REQUEST_TABLE_H_
