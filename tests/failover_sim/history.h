// Checks that the replies of all Redis clients are those of a single Redis.
//
// The simulator knows when each call has taken effect: a read when it ran, and a write when it was committed.
// That moment lies between the request and the reply. So the history is linearizable if the calls, in this
// order, give the same replies on the model. Only the calls without a reply leave a choice, because they may
// have been undone. A primary loses only its latest writes, which keeps the number of choices small.
//
// Not thread-safe.
#ifndef LAMPPOST_TESTS_FAILOVER_SIM_HISTORY_H_
#define LAMPPOST_TESTS_FAILOVER_SIM_HISTORY_H_

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "services/clock/clock.h"
#include "services/kv/core/value/version_vector.h"
#include "tests/failover_sim/command.h"
#include "tests/failover_sim/run.h"

namespace lamppost::kv::failover_sim {

struct Execution {
  CallPtr call;
  uint64_t tenure = 0;   // Stands for the process and its Route::version.
  uint64_t unix_ms = 0;  // The time of its transaction.
  Timestamp write = {};  // Its counter is 0 if the call has written nothing.
};

class History {
 public:
  // After Run::EndPromises, calls no longer count for Check.
  void Add(Execution execution, const Run& run);
  // Whether `writes` covers a client's write that `kept` lacks.
  bool HasWriteIn(const VersionVector& writes, const VersionVector& kept) const;
  // Whether the write is that of a call without a reply so far.
  bool IsUnacknowledged(const Timestamp& write) const;
  bool IsOfClient(const Timestamp& write) const { return writers_.contains(write); }
  // Whether the write is the tombstone of an expired value.
  bool Reaps(const Timestamp& write) const;
  bool Renames(const Timestamp& write, const std::string& key) const;
  // Returns an acknowledged call whose write the vector does not cover, or null.
  CallPtr FindMissing(const VersionVector& writes) const;
  // Reports to the checks `linearizable` and `stale`.
  void Check(Run* run) const;

 private:
  enum class StaleCalls { kHaveNoEffect, kMayHaveEffect };

  // Returns the first reply that no choice explains, or nothing.
  std::string FindContradiction(StaleCalls stale_calls) const;

  std::vector<Execution> executions_;
  std::multimap<Timestamp, CallPtr> writers_;
};

}  // namespace lamppost::kv::failover_sim

#endif  // LAMPPOST_TESTS_FAILOVER_SIM_HISTORY_H_
