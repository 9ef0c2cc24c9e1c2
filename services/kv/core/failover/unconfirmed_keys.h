// Decides which commit a Redis reply has to wait for: the latest unconfirmed commit that changed one of the
// reply's keys.
//
// A commit is *confirmed* once it is as durable as --durability requires, and the in-sync replica has
// confirmed all undoable writes (those of the pair's clients) up to that commit. Until then, a failover or a
// power failure can roll the commit back. Commits are confirmed in order. Amazon MemoryDB tracks its keys in
// the same way (Y. Taleb et al., SIGMOD 2024).
//
// A key enters the set before its write can be read, and a reader looks the key up after reading. So if a
// reader has seen a write, either it finds the key here, or the write is confirmed. The set is bounded: a
// Redis client can run only two batches of commands before it has to wait for its replies, and all other
// writes wait while the replication backlog is full.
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
    std::vector<KeyHash> keys;  // The keys that the commit changes; see WrittenKeys.
    uint64_t fsync = 0;         // The fsync that it needs; see CommitPipeline::awaited_by_next_writes.
    uint64_t position = 0;      // The Failover::position that the replica must confirm; 0 without a Failover.
  };

  // Call it before the commit of each group, with the route at the end of that group. If the route has a new
  // version, all later replies wait for this commit, because the replica of a new primary may be missing any
  // key.
  void Add(Commit commit, const Route& route);
  // Confirms the commits that `fsynced` (CommitPipeline::fsynced) and `clearance` allow. The caller must
  // publish the route of the latest Add before it publishes the new confirmed().
  void Confirm(uint64_t fsynced, const Clearance& clearance);

  // Returns the number of the commit that a reply with these keys depends on. The reply may be sent once
  // confirmed() has reached that number, provided that the lease has not expired.
  uint64_t NumberFor(const KeySet& keys) const;
  uint64_t confirmed() const { return confirmed_; }
  // The number of the latest commit that has changed a key or the route's version.
  uint64_t latest() const { return confirmed_ + commits_.size(); }

 private:
  std::deque<Commit> commits_;  // The unconfirmed commits, oldest first.
  // For each key, the number of the latest unconfirmed commit that changed it. Never iterated, so its order
  // does not matter.
  absl::flat_hash_map<KeyHash, uint64_t> numbers_;
  uint64_t confirmed_ = 0;
  uint64_t route_version_ = 0;
  uint64_t first_of_route_ = 0;  // The number of the first commit in the current route version.
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_FAILOVER_UNCONFIRMED_KEYS_H_
