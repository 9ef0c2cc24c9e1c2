// Keeps the live data within its limit: chooses the keys to evict, and reports when writes must wait or fail.
//
// Only keys that clients can see count as live data (key_counts.h), and only these keys are evicted. An
// expired value does not count, because the node cannot always free its space: the value must stay as long as
// an absent member may have extended the expiry.
//
// Redis evicts the worst of five random keys. A sorted store cannot pick random keys, and adjacent keys are a
// poor sample, because all keys with one prefix may be popular. So the evictor walks through all keys
// repeatedly; each pass is a *lap*. A key's *rank* is the time of its latest use, or its expiry time with
// volatile-ttl. Each lap samples the ranks, and the next lap evicts the keys whose rank is in the lowest
// fifth of that sample. The walk advances only while the data exceeds the limit, so one eviction reads about
// five records.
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

  // Where readers report the keys that they have read. Null unless the policy is an LRU policy with a limit.
  RecentReads* recent_reads() const { return recent_reads_.get(); }

  // If the data seems to exceed the limit, subtracts the values that have expired by now from the live data.
  // One call does a bounded amount of that work. Until all expired values are subtracted, no key is evicted
  // and no write fails. Call this function before Evict or StandBy. REQUIRES: LocalNode::CanStore.
  void CountExpiries();
  // Call one of these two functions in each group, before client writes run: Evict on a node that serves
  // clients, and StandBy otherwise. Evict does a bounded amount of work. REQUIRES: EvictionOptions::MayEvict.
  void Evict(Write write);
  void StandBy();

  // Whether there is more to evict, so that the next group should start immediately.
  bool HasWork() const { return has_work_; }
  // Whether client writes should wait, because the data grows faster than the evictor removes keys.
  bool IsBehind() const { return is_behind_; }
  // Whether the walk has to skip so many tombstones and expired values that the node should stop keeping them
  // for an absent member.
  bool IsCrowded() const;
  // Whether the data exceeds the limit, and no key can be evicted.
  bool IsFull() const;
  // Fails with RESOURCE_EXHAUSTED (MAXMEMORY_REACHED) if IsFull() still holds after subtracting the values
  // that have just expired. REQUIRES: LocalNode::CanStore.
  absl::Status CheckRoom();

  uint64_t live_bytes() const { return table_->live_bytes(); }
  uint64_t evicted_keys() const { return evicted_keys_; }  // By this process.

 private:
  using Candidate = std::pair<uint64_t, std::string>;  // A rank and a key.

  // One pass over the keys that the policy may evict.
  struct Lap {
    // Keys up to this rank become candidates for eviction. Unset: the lap only samples.
    std::optional<uint64_t> rank_max;
    std::string position = {};
    std::vector<uint64_t> sample = {};  // A sample of the ranks above rank_max.
    uint64_t ranks = 0;                 // How many ranks above rank_max the lap has seen.
  };

  bool IsVolatile() const { return options_.policy != EvictionPolicy::kAllKeysLru; }
  uint64_t ExcessBytes() const;
  KeyCounts::Count CountOfAllDatabases() const;
  bool TakesAnyKey() const;
  bool HasGivenUp() const;
  void NoteProgress();
  // Returns nullopt if the policy does not allow evicting the key.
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
  int fruitless_laps_ = 0;             // The number of laps that have ended since the latest eviction.
  std::vector<Candidate> candidates_;  // The lowest rank is last.
  uint64_t random_ = 0;
  uint64_t lowest_excess_bytes_ = UINT64_MAX;  // The minimum of ExcessBytes since the node began to serve.
  uint64_t evicted_keys_ = 0;

  // The next three fields describe the current group.
  bool has_work_ = false;
  bool is_behind_ = false;
  bool can_make_room_ = false;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_CORE_REPLICATION_EVICTOR_H_
