// Keeps a late attempt of a write from taking effect after its retry has had none.
//
// Suppose that an attempt to take a lock is stuck on its way from the replica to the primary. Its retry finds
// the lock taken, and so stores no request id. The owner releases the lock, and then the first attempt
// arrives. It must not succeed, because its client has been told that it does not have the lock.
//
// So the primary remembers each marked retry that has had no effect, and gives its result to all further
// attempts. It does so in memory, because a restart also ends the connections that hold such attempts.
//
// Thread-safe.
#ifndef LAMPPOST_SERVICES_KV_SERVER_CALLS_LATE_ATTEMPTS_H_
#define LAMPPOST_SERVICES_KV_SERVER_CALLS_LATE_ATTEMPTS_H_

#include <cstdint>
#include <deque>
#include <optional>
#include <string>
#include <utility>

#include "absl/base/thread_annotations.h"
#include "absl/container/flat_hash_map.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/synchronization/mutex.h"
#include "services/kv/core/store/proposal.h"
#include "services/kv/driver/driver.h"

namespace lamppost::kv {

class LateAttempts {
 public:
  // Of all results, which are about 30,000 without values. Beyond it, the oldest ones are forgotten.
  static constexpr uint64_t kBytesMax = uint64_t{8} << 20;

  // The driver must stop before this object is destroyed.
  explicit LateAttempts(Driver* driver) : driver_(driver) {}

  // As Driver::Offer, for a client's write. Also UNAVAILABLE (OUTCOME_UNKNOWN) while a marked retry with the
  // same request id has no answer yet. Changes nothing in a cluster.
  absl::Status Offer(Proposal* proposal, uint64_t bytes, WriteWaiter* waiter, RouteVersion route_version);

 private:
  class Waiter;
  using Result = absl::StatusOr<WriteResult>;
  using Key = std::pair<std::string, uint64_t>;  // The request id, and the fingerprint of the write.

  void EndRetry(const Key& key, const Result& result);

  Driver* const driver_;
  absl::Mutex mutex_;
  absl::flat_hash_map<Key, std::optional<Result>> retries_ ABSL_GUARDED_BY(mutex_);  // Unset: it is running.
  std::deque<Key> ended_ ABSL_GUARDED_BY(mutex_);                                    // The oldest first.
  uint64_t bytes_ ABSL_GUARDED_BY(mutex_) = 0;
};

}  // namespace lamppost::kv

#endif  // LAMPPOST_SERVICES_KV_SERVER_CALLS_LATE_ATTEMPTS_H_
