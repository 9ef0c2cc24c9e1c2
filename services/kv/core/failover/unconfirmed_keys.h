// Decides which commit a Redis reply waits for: the latest unconfirmed one that has changed one of its keys.
//
// A commit is *confirmed* once it is as durable as the node's mode requires, and the in-sync replica has
// confirmed the undoable writes up to it. Until then, a fail-over or a power failure can take it back.
// Commits are confirmed in order. Amazon MemoryDB tracks its keys in the same way (Y. Taleb et al., SIGMOD
// 2024).
//
// A key enters the set before its write can be read, and a reader looks it up after reading. So a reader that
// has seen a write either finds the key, or the write is confirmed. The set is bounded, because a client gets
// to run only two batches before it has to wait for its replies, and all other writes wait for the backlog.
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_CORE_FAILOVER_UNCONFIRMED_KEYS_H_
#define LAMPPOST_SERVICES_KV_CORE_FAILOVER_UNCONFIRMED_KEYS_H_

#include <cstdint>
#include <deque>
#include <vector>

#include "absl/container/flat_hash_map.h"
#include "absl/types/span.h"
#include "services/kv/core/failover/route.h"
#include "services/kv/core/store/key_set.h"
#include "services/kv/core/value/key_changes.h"

namespace lamppost::kv {

std::vector<KeyHash> WrittenKeys(absl::Span<const KeyChange> changes);

class UnconfirmedKeys {
 public:
  struct Commit {
    std::vector<KeyHash> keys;  // WrittenKeys of its output.
    uint64_t fsync = 0;         // CommitPipeline::awaited_by_next_writes.
    uint64_t position = 0;      // Failover::position; 0 without a Failover.
  };

  // Call it before the commit of each group, with the route at the end of that group. With a new version of
  // the route, all replies wait for this commit, because the replica may lack any key of a new primary.
  void Add(Commit commit, const Route& route);
  // fsynced: as CommitPipeline::fsynced. Publish the route of the latest Add before the new confirmed().
  void Confirm(uint64_t fsynced, const Clearance& clearance);

  // Returns the *commit number* of a reply that shows these keys. It may leave once confirmed() has reached
  // that number, and while the lease lasts.
  uint64_t NumberFor(const KeySet& keys) const;
  uint64_t confirmed() const { return confirmed_; }
  // The number of the latest commit that has changed a key or the route's version.
  uint64_t latest() const { return confirmed_ + commits_.size(); }

 private:
  std::deque<Commit> commits_;  // The unconfirmed ones, in order.
  // The number of each key's latest commit among them. Only for lookups; the order is never used.
  absl::flat_hash_map<KeyHash, uint64_t> numbers_;
  uint64_t confirmed_ = 0;
  uint64_t route_version_ = 0;
  uint64_t first_of_route_ = 0;  // The number of the commit with which that version has begun.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_FAILOVER_UNCONFIRMED_KEYS_H_
