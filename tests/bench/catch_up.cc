#include "tests/bench/catch_up.h"

#include <signal.h>

#include <algorithm>
#include <chrono>
#include <filesystem>
#include <functional>
#include <memory>

#include "absl/strings/str_cat.h"
#include "tests/bench/cluster.h"
#include "tests/bench/files.h"
#include "tests/bench/kv_lanes.h"
#include "tests/bench/load.h"

namespace lamppost::bench {
namespace {

constexpr int kNodes = 3;
constexpr int kStopped = 2;  // The node that misses the writes.
// Few and short rounds, so that the node is still catching up after the last one.
constexpr int kLivePairsMax = 5;
constexpr int64_t kLiveRoundMs = 1000;
constexpr int64_t kDeadlineMs = 3'600'000;
constexpr int64_t kSettleMs = 60'000;

using Clock = std::chrono::steady_clock;

double SecondsSince(Clock::time_point start) {
  return std::chrono::duration<double>(Clock::now() - start).count();
}

double BytesPerKey(uint64_t full, uint64_t empty, uint64_t keys) {
  return (static_cast<double>(full) - static_cast<double>(empty)) / static_cast<double>(keys);
}

// Replaces `to` by a copy of `from`, or only removes it if `from` is empty.
absl::Status CopyDirectory(const std::string& from, const std::string& to) {
  std::error_code error;
  std::filesystem::remove_all(to, error);
  if (!error && !from.empty())
    std::filesystem::copy(from, to, std::filesystem::copy_options::recursive, error);
  return error ? absl::InternalError(absl::StrCat("cannot replace ", to, ": ", error.message()))
               : absl::OkStatus();
}

// The catch-up of one node of a new cluster.
class CatchUp {
 public:
  CatchUp(const Options& options, Cluster* cluster, CatchUpResult* result)
      : options_(options), cluster_(*cluster), result_(*result) {
    result_.keys = options.catch_up_keys;
  }

  absl::Status Measure() {
    absl::Status status = FillWhileStopped();
    for (const int sender : {0, 1}) cluster_.process(sender).ResetPeakMemory();
    if (status.ok()) status = CopyDirectory(Directory(), OldDirectory());
    if (status.ok()) status = MeasureFromStart(&result_.keys_per_second);
    result_.cpu_seconds = cpu_seconds_;
    if (status.ok()) status = CopyDirectory("", Directory());
    if (status.ok()) status = MeasureFromStart(&result_.copy_keys_per_second);
    if (status.ok()) status = CopyDirectory(OldDirectory(), Directory());
    if (status.ok()) status = MeasureLivePuts();
    return status;
  }

 private:
  absl::Status FillWhileStopped() {
    absl::Status status = MeasureSizes(&result_.resident_empty, &result_.disk_empty);
    // With a key of its peers, the node is behind later, and not empty.
    if (status.ok()) status = Fill(cluster_, {0}, 1, options_.value_bytes).status();
    if (status.ok()) status = cluster_.WaitConverged(kSettleMs);
    if (status.ok()) status = cluster_.StopNode(kStopped);
    if (!status.ok()) return status;
    const absl::StatusOr<double> rate = Fill(cluster_, {0, 1}, options_.catch_up_keys, options_.value_bytes);
    if (!rate.ok()) return rate.status();
    result_.fill_keys_per_second = *rate;
    if (status = WaitAllKeys(0, kSettleMs); !status.ok()) return status;
    if (status = WaitAllKeys(1, kSettleMs); !status.ok()) return status;
    status = MeasureSizes(&result_.resident_full, &result_.disk_full);
    result_.resident_bytes_per_key = BytesPerKey(result_.resident_full, result_.resident_empty, result_.keys);
    result_.disk_bytes_per_key = BytesPerKey(result_.disk_full, result_.disk_empty, result_.keys);
    return status;
  }

  absl::Status MeasureSizes(uint64_t* resident, uint64_t* disk) {
    *resident = cluster_.process(0).MemoryBytes();
    if (*resident == 0) return absl::UnavailableError("cannot read the memory usage of node A");
    *disk = FileBytes(cluster_.DataDirectory(0));
    return absl::OkStatus();
  }

  absl::Status WaitAllKeys(int node, int64_t deadline_ms) {
    const auto wanted = [this](const kv::v1::StatusResponse& status) {
      return status.keys() >= result_.keys;
    };
    return cluster_.WaitFor(node, "holding all keys", wanted, deadline_ms);
  }

  // Alternates between Puts while the restarted node is suspended and Puts while it catches up.
  absl::Status MeasureLivePuts() {
    if (absl::Status status = cluster_.StartNode(kStopped); !status.ok()) return status;
    const auto receives = [](const kv::v1::StatusResponse& status) { return status.keys() > 1; };
    absl::Status status = cluster_.WaitFor(kStopped, "receiving keys", receives, kSettleMs);
    if (!status.ok()) return status;
    const pid_t node = cluster_.process(kStopped).pid();
    Contender without = LoadOf("Put while a node is down", LiveLanes(), nullptr);
    without.run = [node, load = without.run](int64_t duration_ms) {
      kill(node, SIGSTOP);
      return load(duration_ms);
    };
    Contender during = LoadOf("Put while it catches up", LiveLanes(), nullptr);
    during.run = [this, node, load = during.run](int64_t duration_ms) {
      kill(node, SIGCONT);
      return CountKeys(load, duration_ms);
    };
    const absl::StatusOr<Ratio> ratio =
        MeasurePairs(without, during, {std::min(options_.pairs, kLivePairsMax), kLiveRoundMs, kLiveRoundMs});
    if (!ratio.ok()) return ratio.status();
    result_.live_puts = *ratio;
    result_.live_keys_per_second = static_cast<double>(live_keys_) / live_seconds_;
    return absl::OkStatus();
  }

  // Overwrites existing keys, so that their number does not change.
  Lanes LiveLanes() {
    return PutLanes(Connect(cluster_.Target(0), options_.channels), options_.concurrency,
                    {options_.catch_up_keys, options_.value_bytes}, RequestIds::kWithout);
  }

  absl::StatusOr<LoadResult> CountKeys(const std::function<absl::StatusOr<LoadResult>(int64_t)>& load,
                                       int64_t duration_ms) {
    const absl::StatusOr<kv::v1::StatusResponse> before = cluster_.Status(kStopped);
    if (!before.ok()) return before.status();
    const Clock::time_point start = Clock::now();
    absl::StatusOr<LoadResult> result = load(duration_ms);
    const absl::StatusOr<kv::v1::StatusResponse> after = cluster_.Status(kStopped);
    if (!after.ok()) return after.status();
    live_seconds_ += SecondsSince(start);
    live_keys_ += after->keys() - before->keys();
    if (after->keys() < result_.keys) return result;
    return absl::FailedPreconditionError(
        "the node had all keys before the live Puts were measured: increase --catch-up-keys");
  }

  std::string Directory() const { return cluster_.DataDirectory(kStopped); }
  std::string OldDirectory() const { return Directory() + "-old"; }

  // Starts the node, and stops it again when it has all keys.
  absl::Status MeasureFromStart(double* keys_per_second) {
    const Clock::time_point start = Clock::now();
    const double earlier_cpu_seconds = cluster_.CpuSeconds();
    absl::Status status = cluster_.StartNode(kStopped);
    if (status.ok()) status = WaitAllKeys(kStopped, kDeadlineMs);
    *keys_per_second = static_cast<double>(result_.keys) / SecondsSince(start);
    cpu_seconds_ = cluster_.CpuSeconds() - earlier_cpu_seconds;
    if (status.ok()) status = cluster_.WaitConverged(kDeadlineMs);
    if (!status.ok()) return status;
    ReadPeaks();
    return cluster_.StopNode(kStopped);
  }

  void ReadPeaks() {
    for (int node = 0; node < kNodes; ++node) {
      uint64_t& peak = node == kStopped ? result_.receiver_peak : result_.sender_peak;
      peak = std::max(peak, cluster_.process(node).PeakMemoryBytes());
    }
  }

  const Options& options_;
  Cluster& cluster_;
  CatchUpResult& result_;
  uint64_t live_keys_ = 0;  // That the node received during live Puts, in live_seconds_.
  double live_seconds_ = 0;
  double cpu_seconds_ = 0;  // Of the latest MeasureFromStart.
};

absl::StatusOr<RedisCopy> MeasureRedisCopy(const KeySpace& space, const RedisPrograms& programs,
                                           const std::string& directory) {
  absl::StatusOr<std::unique_ptr<RedisServers>> redis = RedisServers::Start(programs, directory, 0);
  if (!redis.ok()) return redis.status();
  const uint64_t empty_bytes = (*redis)->master().MemoryBytes();
  if (absl::Status status = (*redis)->Fill(space); !status.ok()) return status;
  const uint64_t full_bytes = (*redis)->master().MemoryBytes();
  const Clock::time_point start = Clock::now();
  if (absl::Status status = (*redis)->AddReplica(); !status.ok()) return status;
  RedisCopy copy;
  copy.seconds = SecondsSince(start);
  copy.keys_per_second = static_cast<double>(space.keys) / copy.seconds;
  copy.resident_bytes_per_key = BytesPerKey(full_bytes, empty_bytes, space.keys);
  return copy;
}

}  // namespace

absl::StatusOr<CatchUpResult> MeasureCatchUp(const Options& options, const RedisPrograms& redis,
                                             const std::string& directory) {
  CatchUpResult result;
  absl::StatusOr<std::unique_ptr<Cluster>> cluster =
      Cluster::Start(options.node_program, "sync", absl::StrCat(directory, "/nodes"), kNodes);
  if (!cluster.ok()) return cluster.status();
  absl::Status status = CatchUp(options, cluster->get(), &result).Measure();
  if (status.ok()) status = (*cluster)->Stop();
  if (!status.ok()) return status;
  if (redis.server.empty()) return result;
  const absl::StatusOr<RedisCopy> copy = MeasureRedisCopy({options.catch_up_keys, options.value_bytes}, redis,
                                                          absl::StrCat(directory, "/redis"));
  if (!copy.ok()) return copy.status();
  result.redis = *copy;
  return result;
}

}  // namespace lamppost::bench
