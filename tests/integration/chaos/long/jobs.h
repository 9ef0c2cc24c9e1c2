// The scripts of a long run: they work on a queue of jobs, and on a hash of a million fields.
//
// One script queues a job, and renames the field with the job's number. Another one moves a job to the set
// of finished jobs. Each checkpoint then verifies that
//
//   - every acknowledged job waits or is finished, and no job of an earlier checkpoint has returned;
//   - a field was renamed exactly if its job exists, so the script was atomic;
//   - the hash has kept its size;
//   - with a witness, no two jobs have drawn the same id from a counter.
//
// Work is thread-safe, but must not run during the other calls.
#ifndef LAMPPOST_TESTS_INTEGRATION_CHAOS_LONG_JOBS_H_
#define LAMPPOST_TESTS_INTEGRATION_CHAOS_LONG_JOBS_H_

#include <cstdint>
#include <map>
#include <mutex>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "tests/integration/chaos/long/application.h"

namespace lamppost::chaos {

class Jobs {
 public:
  static constexpr char kKeyPrefix[] = "jobs:";

  explicit Jobs(bool has_witness) : has_witness_(has_witness) {}

  // Creates the hash.
  absl::Status Fill(RedisClient* client);
  // Queues a job, and finishes some while many wait.
  absl::Status Work(RedisClient* client);
  // Returns a summary, or DATA_LOSS with the first difference. Empties the set. REQUIRES: the nodes have
  // equal data.
  absl::StatusOr<std::string> Check(RedisClient* client);

 private:
  static constexpr int64_t kFields = 1'000'000;
  enum class State { kSent, kAcknowledged, kWaiting };  // The last one: at the latest checkpoint.

  absl::Status CheckIds();

  const bool has_witness_;
  std::mutex mutex_;
  std::vector<int64_t> ids_;  // The acknowledged ids since the latest checkpoint.
  int64_t checked_id_ = 0;    // The highest id at the latest checkpoint.
  int64_t next_job_ = 0;
  std::map<int64_t, State> jobs_;
  std::vector<bool> is_renamed_ = std::vector<bool>(kFields);  // At the latest checkpoint.
};

}  // namespace lamppost::chaos

#endif  // LAMPPOST_TESTS_INTEGRATION_CHAOS_LONG_JOBS_H_
