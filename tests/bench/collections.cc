#include "tests/bench/collections.h"

#include <algorithm>
#include <vector>

#include "absl/strings/str_cat.h"
#include "tests/bench/keys.h"

namespace lamppost::bench {
namespace {

using Words = std::vector<std::string>;

constexpr uint64_t kMembersPerFill = 1000;
constexpr uint64_t kBacklogJobs = 10'000;

// Returns the command that writes the members from `begin` up to `end`, with random values or scores.
Words WriteOfMembers(CollectionType type, const std::string& key, uint64_t begin, uint64_t end,
                     Random* random) {
  Words words = {type == CollectionType::kHash  ? "HSET"
                 : type == CollectionType::kSet ? "SADD"
                                                : "ZADD",
                 key};
  for (uint64_t member = begin; member < end; ++member) {
    if (type == CollectionType::kSortedSet) words.push_back(absl::StrCat(random->Below(1'000'000'000)));
    words.push_back(KeyAt(member));
    if (type == CollectionType::kHash) words.push_back(KeyAt(random->Next()));
  }
  return words;
}

// The jobs are text, because the client counts the lines of replies.
Words PushOfJobs(uint64_t jobs, uint64_t job_bytes, Random* random) {
  Words words = {"RPUSH", "queue"};
  for (uint64_t i = 0; i < jobs; ++i) {
    std::string& job = words.emplace_back();
    while (job.size() < job_bytes) job += KeyAt(random->Next());
    job.resize(job_bytes);
  }
  return words;
}

uint64_t JobsPerCommand(uint64_t job_bytes) {
  return std::clamp<uint64_t>(100'000 / job_bytes, 1, 100);
}

std::string HashKeyAt(uint64_t index) {
  return absl::StrCat("hash:", index);
}

}  // namespace

std::string MeasuredCollection::Name() const {
  return absl::StrCat(type == CollectionType::kHash  ? "HSET"
                      : type == CollectionType::kSet ? "SREM+SADD"
                                                     : "ZADD",
                      ", 1 of ", members);
}

absl::Status MeasuredCollection::Fill(int port) const {
  uint64_t end = 0;
  return MakeRedisCalls(port, (members + kMembersPerFill - 1) / kMembersPerFill, [&](Random* random) {
    const uint64_t begin = end;
    end = std::min(begin + kMembersPerFill, members);
    return RedisCall().Add(WriteOfMembers(type, Name(), begin, end, random));
  });
}

MakeRedisCall MeasuredCollection::Changes() const {
  return [*this, key = Name()](Random* random) {
    const uint64_t member = random->Below(members);
    RedisCall call;
    if (type == CollectionType::kSet) call.Add({"SREM", key, KeyAt(member)});
    return call.Add(WriteOfMembers(type, key, member, member + 1, random));
  };
}

absl::Status MeasuredQueue::Fill(int port) const {
  const uint64_t count = JobsPerCommand(job_bytes);
  return MakeRedisCalls(port, kBacklogJobs / count, [&](Random* random) {
    return RedisCall().Add(PushOfJobs(count, job_bytes, random));
  });
}

MakeRedisCall MeasuredQueue::Jobs() const {
  return [*this](Random* random) {
    return RedisCall().Add(PushOfJobs(1, job_bytes, random)).Add({"LPOP", "queue"}, /*lines=*/2);
  };
}

absl::Status MeasuredQueue::PassJobs(int port, uint64_t jobs) const {
  const uint64_t count = JobsPerCommand(job_bytes);
  return MakeRedisCalls(port, jobs / count, [&](Random* random) {
    return RedisCall()
        .Add(PushOfJobs(count, job_bytes, random))
        .Add({"LPOP", "queue", absl::StrCat(count)}, /*lines=*/1 + 2 * count);
  });
}

absl::Status MeasuredHashes::Fill(int port) const {
  uint64_t next = 0;
  return MakeRedisCalls(port, hashes, [&next](Random* random) {
    return RedisCall().Add(
        WriteOfMembers(CollectionType::kHash, HashKeyAt(next++), 0, kSmallCollectionMembers, random));
  });
}

MakeRedisCall MeasuredHashes::Reads() const {
  return [*this](Random* random) {
    return RedisCall().Add({"HGETALL", HashKeyAt(random->Below(hashes))},
                           /*lines=*/1 + 4 * kSmallCollectionMembers);
  };
}

MakeRedisCall MeasuredHashes::ReadsOfAField() const {
  return [*this](Random* random) {
    return RedisCall().Add({"HGET", HashKeyAt(random->Below(hashes)), KeyAt(0)}, /*lines=*/2);
  };
}

}  // namespace lamppost::bench
