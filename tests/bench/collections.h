// Workloads on collections at a Redis port on loopback. Call Fill before using the calls.
#ifndef LAMPPOST_TESTS_BENCH_COLLECTIONS_H_
#define LAMPPOST_TESTS_BENCH_COLLECTIONS_H_

#include <cstdint>
#include <string>

#include "absl/status/status.h"
#include "tests/bench/redis_calls.h"

namespace lamppost::bench {

inline constexpr uint64_t kSmallCollectionMembers = 10;

enum class CollectionType { kHash, kSet, kSortedSet };

// One key. Its members, and the values of a hash, have 16 bytes.
struct MeasuredCollection {
  // Such as "HSET, 1 of 10".
  std::string Name() const;
  absl::Status Fill(int port) const;
  // Each call gives a random member a new value or score. In a set, it removes the member and adds it again.
  MakeRedisCall Changes() const;

  CollectionType type;
  uint64_t members;
};

// One list. It has a backlog, so that no job is popped in the commit that pushes it.
struct MeasuredQueue {
  absl::Status Fill(int port) const;
  // Each call pushes a job and pops another.
  MakeRedisCall Jobs() const;
  // Pushes and pops about this number of jobs, many with each command.
  absl::Status PassJobs(int port, uint64_t jobs) const;

  uint64_t job_bytes;
};

// Many hashes of kSmallCollectionMembers fields. Each call reads a random hash.
struct MeasuredHashes {
  absl::Status Fill(int port) const;
  MakeRedisCall Reads() const;
  MakeRedisCall ReadsOfAField() const;

  uint64_t hashes;
};

}  // namespace lamppost::bench

#endif  // LAMPPOST_TESTS_BENCH_COLLECTIONS_H_
