// Measures the cost of a write without gRPC: a replica on RocksDB that commits in groups, as the server's
// driver does. Reports CPU time, because other processes disturb it less than wall time.
//
// usage: commit_bench DIRECTORY [WRITES [GROUP [KEYS]]]
#include <time.h>

#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <memory>
#include <string>
#include <utility>

#include "absl/status/status.h"
#include "absl/strings/str_cat.h"
#include "services/kv/core/replication/replica.h"
#include "services/storage/rocksdb_storage.h"

namespace lamppost::kv {
namespace {

double CpuSeconds(clockid_t clock) {
  timespec time;
  clock_gettime(clock, &time);
  return static_cast<double>(time.tv_sec) + static_cast<double>(time.tv_nsec) * 1e-9;
}

// xorshift64* (Vigna, 2016): the same keys in each run.
uint64_t Next(uint64_t* state) {
  *state ^= *state >> 12;
  *state ^= *state << 25;
  *state ^= *state >> 27;
  return *state * 0x2545F4914F6CDD1Du;
}

int Fail(const absl::Status& status) {
  std::fprintf(stderr, "commit_bench: %s\n", status.ToString().c_str());
  return 1;
}

int Run(const std::string& directory, int writes, int group, uint64_t keys) {
  auto storage = RocksDbStorage::Open(directory, {});
  if (!storage.ok()) return Fail(storage.status());
  ReplicaOptions options;
  options.node_id = "A";
  options.cluster = "bench";
  auto replica = Replica::Open(options, storage->get());
  if (!replica.ok()) return Fail(replica.status());
  uint64_t now_ms = 0;
  uint64_t random = 88172645463325252u;
  uint64_t id = 0;
  const auto commit_group = [&](int size) {
    (*replica)->Begin(++now_ms, 0);
    for (int i = 0; i < size; ++i) {
      Proposal proposal;
      proposal.id = ++id;
      proposal.operations.push_back({absl::StrCat("key-", Next(&random) % keys, "-padded"),
                                     action::Put{{Value::Kind::kData, std::string(100, 'v')}}});
      (*replica)->Propose(std::move(proposal));
    }
    auto output = (*replica)->TakeOutput();
    return (*replica)->Commit(&output.batch, storage->get());
  };
  absl::Status status = commit_group(0);  // The first group takes no writes.
  const double thread_start = CpuSeconds(CLOCK_THREAD_CPUTIME_ID);
  const double process_start = CpuSeconds(CLOCK_PROCESS_CPUTIME_ID);
  for (int done = 0; done < writes && status.ok(); done += group) {
    status = commit_group(std::min(group, writes - done));
  }
  if (!status.ok()) return Fail(status);
  std::printf(
      "%d writes in groups of %d over %llu keys: %.1f us of this thread, %.1f us of all threads per write\n",
      writes, group, static_cast<unsigned long long>(keys),
      (CpuSeconds(CLOCK_THREAD_CPUTIME_ID) - thread_start) * 1e6 / writes,
      (CpuSeconds(CLOCK_PROCESS_CPUTIME_ID) - process_start) * 1e6 / writes);
  return 0;
}

}  // namespace
}  // namespace lamppost::kv

int main(int argc, char** argv) {
  if (argc < 2) {
    std::fprintf(stderr, "usage: commit_bench DIRECTORY [WRITES [GROUP [KEYS]]]\n");
    return 2;
  }
  return lamppost::kv::Run(argv[1], argc > 2 ? std::atoi(argv[2]) : 500000,
                           argc > 3 ? std::atoi(argv[3]) : 32,
                           argc > 4 ? std::strtoull(argv[4], nullptr, 10) : 100000);
}
