// What all parts of one simulated run share: its setup, its time, its random numbers and its findings.
//
// | check        | promise (the numbers are those of docs/guarantees.md)                                    |
// | linearizable | 1 to 3: one order of the commands explains all replies and the final data                |
// | durable      | with sync, the whole in-sync set has flushed a write before its reply leaves             |
// | whole        | 3: a member of the in-sync set never has half of a transfer between two accounts         |
// | stale        | 4: a command that has waited throughout a long hang has no effect                        |
// | serves       | 7, and with a cut, a slow link, or a slow or full disk: new connections are served       |
// | steady       | 8: neither a node's return nor a fault of a replica disturbs the primary                 |
// | complete     | when all nodes are in sync, also after a cut, the primary has all acknowledged writes    |
// | asks         | the pair waits for an operator after the loss of the only named disk, and never in vain  |
// | undo         | only unacknowledged writes are undone, and the ledger keeps their values                 |
// | sweep        | no write expires or is collected while it may be undone                                  |
// | evicts       | only a primary that runs commands evicts, only beyond the limit, and by the policy       |
// | grpc         | no acknowledged write of a gRPC client is lost                                           |
// | once         | a write that is retried at any node takes effect once, and returns its first result      |
// | oracle       | no acknowledged value, element or increment vanishes; see tests/oracle/oracle.h          |
// | repair       | the nodes never need a repair                                                            |
// | converges    | after the faults: one primary, all nodes in sync, equal data, and empty undo logs        |
//
// Without a witness, `linearizable`, `whole` and `stale` apply to the weathers without cuts. With one, they
// apply to every run. In the weather kChaos, they end early for one of these reasons:
//
// | reason        | shortest history                                                                       |
// | lost disks    | A serves alone, and loses its disk. With interval, a power failure can do the same.    |
// | old disk      | B gets an old copy of its disk while the record names it, and A dies before it notices |
// | other witness | B restarts without its witness, and then A and B are cut                               |
//
// `once` applies whenever `linearizable` does. Without a witness, it also applies to cuts until a disk loses
// writes. A write must then count once, but need not see the writes of the other side.
//
// For `serves`, a write must succeed. It may fail with OOM only while the keys that its client can see exceed
// the limit. The simulator measures these keys itself.
//
// `oracle` applies to the whole of every run. For all checks, an eviction is a DEL without a reply.
//
// Not thread-safe.
#ifndef LAMPPOST_TESTS_FAILOVER_SIM_RUN_H_
#define LAMPPOST_TESTS_FAILOVER_SIM_RUN_H_

#include <cstddef>
#include <cstdint>
#include <map>
#include <ostream>
#include <string>

#include "absl/strings/str_cat.h"
#include "absl/strings/string_view.h"
#include "services/kv/core/replication/eviction_options.h"
#include "services/storage/storage.h"
#include "tests/sim/random.h"
#include "tests/sim/scheduler.h"

namespace lamppost::kv::failover_sim {

using NodeIndex = size_t;
inline constexpr NodeIndex kNoNode = SIZE_MAX;

inline std::string NodeId(NodeIndex node) {
  return std::string(1, static_cast<char>('A' + node));
}
inline NodeIndex NodeOf(absl::string_view node_id) {
  return node_id.empty() ? kNoNode : static_cast<NodeIndex>(node_id.front() - 'A');
}

// The faults of a run. Except in kChaos, all nodes are in sync before each fault.
enum class Weather {
  kPromised,  // Kills, stops, hangs, long steps, slowness, hand-overs, bursts, and power failures with sync.
  kDisks,     // Also any power failures, and full, empty or old disks. The promises must hold, too.
  kCuts,      // Also cuts.
  kChaos,     // All of these at any time, and narrow links.
};

// The backlog is a multiple of the window.
inline constexpr uint64_t kSmallWindowBytes = 2000;

// The same seed gives unrelated runs in the two families.
enum class Family { kWithoutWitness, kWithWitness };

struct Setup {
  static constexpr size_t nodes = 2;

  bool has_witness = false;
  Weather weather = Weather::kPromised;
  size_t clients = 3;
  size_t retriers = 0;  // See retriers.h.
  // If set, the clients call at the same moments, mostly on this collection, and the drivers gather their
  // inputs. So calls share events.
  const char* crowded_key = nullptr;
  size_t faults = 1;
  Durability durability = Durability::kSync;
  bool has_hybrid_clocks = true;
  bool proves_continuity = true;  // See Continuity.
  uint64_t delay_max_us = 0;      // Of a message.
  uint64_t entry_us = 0;          // The time to transmit one version.
  uint64_t backoff_max_ms = 100;  // Between two attempts to connect.
  uint64_t flush_max_us = 0;
  uint64_t wall_skew_max_ms = 0;
  uint64_t wait_ms = 0;  // As in FailoverOptions.
  // Each start of a node takes one of these two timeouts.
  uint64_t timeout_min_ms = 2000;
  uint64_t timeout_max_ms = 2000;
  uint64_t chunk_bytes = 0;
  uint64_t window_bytes = 0;
  size_t frame_bytes = 0;  // 0: Syncs travel whole, and are not encoded.
  uint64_t tombstone_retention_ms = 0;
  bool has_short_disks = false;  // A node with a claim gives up its absent peer.
  uint64_t undo_group_bytes = 4u << 20;
  bool has_long_undos = false;  // An undo of several groups outlasts every timer.
  EvictionOptions eviction;

  uint64_t FailOverMs() const { return timeout_max_ms + 3000; }  // The limit of promise 7.
  bool HasCuts() const { return weather == Weather::kCuts || weather == Weather::kChaos; }
  bool KeepsPromises() const { return has_witness || !HasCuts(); }
  bool KeepsDisks() const { return weather == Weather::kPromised || weather == Weather::kCuts; }
};

struct Findings {
  std::map<std::string, std::string> violations;  // The first one of each check.
  std::map<std::string, uint64_t> counts;         // Of faults, comparisons and rare events.
  uint64_t hash = 0;                              // Of the log.
};

class Run {
 public:
  // log: gets a line for each event; may be null.
  Run(Family family, uint64_t seed, std::ostream* log);

  template <typename... Parts>
  void Log(const Parts&... parts) {
    AddLine(absl::StrCat(parts...));
  }
  void Count(const std::string& what) { ++findings.counts[what]; }
  void Fail(const std::string& check, const std::string& why);
  // Ends the promises of a run with a witness. Everything before still counts, and the oracle goes on.
  void EndPromises(const std::string& reason);
  bool KeepsPromises() const { return setup.KeepsPromises() && !have_promises_ended_; }
  uint64_t now_ms() const { return scheduler.now_ms(); }

  sim::Scheduler scheduler;
  sim::Random random;
  const Setup setup;
  Findings findings;

 private:
  void AddLine(const std::string& line);

  std::ostream* const log_;
  bool have_promises_ended_ = false;
};

}  // namespace lamppost::kv::failover_sim

#endif  // LAMPPOST_TESTS_FAILOVER_SIM_RUN_H_
