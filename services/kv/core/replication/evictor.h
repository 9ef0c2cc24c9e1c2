// Keeps the live data within its limit: chooses the keys to evict, and tells when writes must wait or fail.
//
// Only the keys that clients can see count (key_counts.h), and only these keys are evicted. An expired value
// may have to stay, because an absent member may have extended it.
//
// Redis evicts the worst of five random keys. A sorted store has no random keys, and neighbours are a poor
// sample, because all keys with one prefix may be popular. So the evictor walks through the keys in *laps*.
// Each lap samples their *ranks*, which are the times of their latest use or of their expiry. The next lap
// evicts the keys whose rank is within the lowest fifth of that sample. The walk advances only while there is
// too much data, so an eviction reads about five records.
//
// Pure; not thread-safe, except for recent_reads().
#ifndef LAMPPOST_SERVICES_KV_CORE_REPLICATION_EVICTOR_H_
#define LAMPPOST_SERVICES_KV_CORE_REPLICATION_EVICTOR_H_

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/replication/data_set.h"
#include "services/kv/core/replication/eviction_options.h"
#include "services/kv/core/replication/group.h"
#include "services/kv/core/store/recent_reads.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/value/operation.h"

namespace lamppost::kv {

class Evictor {
 public:
  // Writes the operations as one event.
  using Write = absl::FunctionRef<absl::Status(std::vector<Operation>)>;

  // All arguments must outlive this object.
  Evictor(const EvictionOptions& options, DataSet* data, Group* group);

  // Where readers report their keys. Null unless the policy needs them.
  RecentReads* recent_reads() const { return recent_reads_.get(); }

  // If there seems to be too much data, takes the values out of the count that have expired until now. Does a
  // bounded part of the work. While some remain, no key goes and no write fails. Call it before Evict or
  // StandBy. REQUIRES: the node can store.
  void CountExpiries();
  // Call one of these two in each group, before the writes of clients. Evict does a bounded part of the work.
  // Only a node that serves may evict. REQUIRES: EvictionOptions::MayEvict.
  void Evict(Write write);
  void StandBy();

  // Whether the next group should follow at once.
  bool HasWork() const { return has_work_; }
  // Whether the writes of clients should wait, because the data has outgrown the evictions.
  bool IsBehind() const { return is_behind_; }
  // Whether the walk passes so many tombstones and expired values that the node should not keep them for an
  // absent member.
  bool IsCrowded() const;
  // Whether there is too much data, and no key can go.
  bool IsFull() const;
  // RESOURCE_EXHAUSTED (MAXMEMORY_REACHED) if IsFull() holds even without the values that have just expired.
  // REQUIRES: the node can store.
  absl::Status CheckRoom();

  uint64_t live_bytes() const { return table_->live_bytes(); }
  uint64_t evicted_keys() const { return evicted_keys_; }  // By this process.

 private:
  using Candidate = std::pair<uint64_t, std::string>;  // A rank and a key.

  // One pass over the keys that the policy may evict.
  struct Lap {
    std::optional<uint64_t> rank_max;  // Of its candidates. Unset: the lap only samples.
    std::string position = {};
    std::vector<uint64_t> sample = {};  // Of the ranks above rank_max.
    uint64_t ranks = 0;                 // How many of those it has seen.
  };

  bool IsVolatile() const { return options_.policy != EvictionPolicy::kAllKeysLru; }
  uint64_t ExcessBytes() const;
  KeyCounts::Count CountOfAllDatabases() const;
  bool TakesAnyKey() const;
  bool HasGivenUp() const;
  void NoteProgress();
  // Returns nothing if the policy spares the key.
  std::optional<uint64_t> RankOf(absl::string_view key, const RecordView& record) const;
  void Walk(size_t* visits);
  void Visit(absl::string_view key, absl::string_view record);
  void EndLap();
  std::vector<Operation> TakeCandidates();

  const EvictionOptions& options_;
  DataSet* const data_;
  Table* const table_;
  Group* const group_;
  const std::unique_ptr<RecentReads> recent_reads_;

  Lap lap_;
  int fruitless_laps_ = 0;             // That have ended since the latest eviction.
  std::vector<Candidate> candidates_;  // The lowest rank is last.
  uint64_t random_ = 0;
  uint64_t lowest_excess_bytes_ = UINT64_MAX;  // Since the node has begun to serve.
  uint64_t evicted_keys_ = 0;

  // These three describe the present group.
  bool has_work_ = false;
  bool is_behind_ = false;
  bool can_make_room_ = false;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_EVICTOR_H_
