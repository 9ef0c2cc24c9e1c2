#include "tests/bench/against_etcd.h"

#include <csignal>
#include <functional>
#include <memory>
#include <set>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "tests/bench/cluster.h"
#include "tests/bench/etcd.h"
#include "tests/bench/kv_lanes.h"
#include "tests/bench/pairs.h"

namespace lamppost::bench {
namespace {

constexpr int64_t kPairReadyMs = 60'000;
constexpr int kFaults = 9;  // etcd's election timeout is random, so one fault says little.

// Calls `fail` after a successful write, and adds the time until the next one to `pause_seconds`.
absl::Status MeasurePause(const Attempt& write, const std::function<void()>& fail,
                          std::vector<double>* pause_seconds) {
  if (absl::Status status = RepeatUntilSuccess(write); !status.ok()) return status;
  const absl::Time start = absl::Now();
  fail();
  if (absl::Status status = RepeatUntilSuccess(write); !status.ok()) return status;
  pause_seconds->push_back(absl::ToDoubleSeconds(absl::Now() - start));
  return absl::OkStatus();
}

class EtcdComparison {
 public:
  explicit EtcdComparison(Report* report)
      : report_(report), options_(report->options), space_{options_.key_space, options_.value_bytes} {}

  absl::Status Run(const std::string& directory) {
    absl::Status status = StartEtcd(directory + "/etcd");
    if (status.ok()) status = StartPair(directory);
    if (!status.ok()) return status;
    GroupCosts theirs = {"etcd " + etcd_->version(), etcd_->MemoryBytes(), 0, {}, {}};
    GroupCosts ours = {"pair and witness", PairMemoryBytes(), 0, {}, {}};
    status = CompareRates();
    theirs.after_load_bytes = etcd_->MemoryBytes();
    ours.after_load_bytes = PairMemoryBytes();
    for (int fault = 0; status.ok() && fault < kFaults; ++fault) {
      status = FailLeader(SIGKILL, &theirs.kill_pause_seconds);
      if (status.ok()) status = FailPrimary(SIGKILL, &ours.kill_pause_seconds);
      if (status.ok()) status = FailLeader(SIGSTOP, &theirs.hang_pause_seconds);
      if (status.ok()) status = FailPrimary(SIGSTOP, &ours.hang_pause_seconds);
    }
    if (!status.ok()) return status;
    report_->group_costs = {theirs, ours};
    status = pair_->Stop();
    status.Update(witness_->Stop());
    status.Update(etcd_->Stop());
    return status;
  }

 private:
  // The server that gets the calls.
  struct Entrance {
    std::string role;
    std::string target;
  };

  absl::Status StartEtcd(const std::string& directory) {
    auto etcd = EtcdCluster::Start(options_.etcd_program, directory);
    if (!etcd.ok()) return etcd.status();
    etcd_ = *std::move(etcd);
    return etcd_->Fill(space_);
  }

  absl::Status StartPair(const std::string& directory) {
    auto witness = Cluster::StartWitness(options_.node_program, directory + "/witness");
    if (!witness.ok()) return witness.status();
    witness_ = *std::move(witness);
    auto pair = Cluster::Start(options_.node_program, "sync", directory + "/pair", 2, RedisPorts::kWithout,
                               {"--witness", "http://" + witness_->Target(0)});
    if (!pair.ok()) return pair.status();
    pair_ = *std::move(pair);
    absl::Status status = WaitForProtectedPrimary().status();
    if (status.ok()) status = Fill(*pair_, {0}, space_.keys, space_.value_bytes).status();
    return status.ok() ? pair_->WaitConverged(kPairReadyMs) : status;
  }

  absl::StatusOr<int> WaitForProtectedPrimary() {
    const auto is_protected = [](const kv::v1::StatusResponse& status) {
      return status.pair().witness().named_size() == 2 && status.pair().witness().problem().empty();
    };
    for (int node = 0; node < pair_->size(); ++node) {
      if (absl::Status status = pair_->WaitFor(node, "protected", is_protected, kPairReadyMs); !status.ok())
        return status;
    }
    return pair_->WaitForPrimary();
  }

  uint64_t PairMemoryBytes() const { return pair_->MemoryBytes() + witness_->MemoryBytes(); }
  static int FollowerOf(int leader) { return (leader + 1) % EtcdCluster::kMembers; }

  absl::Status CompareRates() {
    const absl::StatusOr<int> leader = etcd_->WaitForLeader();
    if (!leader.ok()) return leader.status();
    const absl::StatusOr<int> primary = pair_->WaitForPrimary();
    if (!primary.ok()) return primary.status();
    const auto before = pair_->Status(*primary);
    if (!before.ok()) return before.status();
    for (const int lanes : std::set{1, options_.concurrency}) {
      absl::Status status =
          CompareAt({"leader", etcd_->Target(*leader)}, {"primary", pair_->Target(*primary)}, lanes);
      if (status.ok()) {
        status = CompareAt({"follower", etcd_->Target(FollowerOf(*leader))},
                           {"replica", pair_->Target(1 - *primary)}, lanes);
      }
      if (!status.ok()) return status;
    }
    const auto after = pair_->Status(*primary);
    if (!after.ok()) return after.status();
    // A primary that has dropped its replica would look faster than it is, and a former leader slower.
    if (after->pair().epoch() != before->pair().epoch()) {
      report_->notes.push_back("The ratios to etcd are invalid, because the in-sync set has changed: " +
                               after->pair().detail());
    }
    if (etcd_->WaitForLeader() != leader)
      report_->notes.push_back("The ratios to etcd are invalid, because its leader has changed");
    return absl::OkStatus();
  }

  // These two send the signal, measure the pause, restart the server, and wait until it takes part again.
  absl::Status FailLeader(int signal, std::vector<double>* pause_seconds) {
    const absl::StatusOr<int> leader = etcd_->WaitForLeader();
    if (!leader.ok()) return leader.status();
    absl::Status status = MeasurePause(
        EtcdPutAttempt(etcd_->Target(FollowerOf(*leader))), [&] { etcd_->SignalMember(*leader, signal); },
        pause_seconds);
    etcd_->KillMember(*leader);
    if (status.ok()) status = etcd_->StartMember(*leader);
    return status.ok() ? RepeatUntilSuccess(EtcdPutAttempt(etcd_->Target(*leader))) : status;
  }

  absl::Status FailPrimary(int signal, std::vector<double>* pause_seconds) {
    const absl::StatusOr<int> primary = WaitForProtectedPrimary();
    if (!primary.ok()) return primary.status();
    absl::Status status = MeasurePause(
        PutAttempt(pair_->Target(1 - *primary)), [&] { pair_->SignalNode(*primary, signal); }, pause_seconds);
    pair_->KillNode(*primary);
    if (status.ok()) status = pair_->StartNode(*primary);
    return status.ok() ? WaitForProtectedPrimary().status() : status;
  }

  // Writes to the pair have request ids, as those of the client libraries do.
  absl::Status CompareAt(const Entrance& member, const Entrance& node, int lanes) {
    const Channels theirs = Connect(member.target, options_.channels);
    const Channels ours = Connect(node.target, options_.channels);
    const auto compare = [&](const std::string& call, Lanes at_etcd, Lanes at_pair) {
      return Compare(
          LoadOf(absl::StrCat(call, ", etcd's ", member.role, ", ", lanes, " in flight"), std::move(at_etcd),
                 [this] { return etcd_->CpuSeconds(); }),
          LoadOf(absl::StrCat(call, ", ", node.role, ", ", lanes, " in flight"), std::move(at_pair),
                 [this] { return pair_->CpuSeconds() + witness_->CpuSeconds(); }));
    };
    absl::Status status =
        compare("Put", EtcdPutLanes(theirs, lanes, space_), PutLanes(ours, lanes, space_, RequestIds::kWith));
    if (status.ok())
      status = compare("Get", EtcdGetLanes(theirs, lanes, space_), GetLanes(ours, lanes, space_));
    if (!status.ok()) return status;
    return compare("conditional Put", EtcdConditionalPutLanes(theirs, lanes, space_),
                   PutLanes(ours, lanes, space_, RequestIds::kWith, PutIf::kKeyExists));
  }

  absl::Status Compare(const Contender& base, const Contender& subject) {
    absl::StatusOr<Ratio> ratio =
        MeasurePairs(base, subject, {options_.pairs, options_.round_ms, options_.warm_up_ms});
    if (ratio.ok()) report_->ratios.push_back(*ratio);
    return ratio.status();
  }

  Report* const report_;
  const Options& options_;
  const KeySpace space_;
  std::unique_ptr<EtcdCluster> etcd_;
  std::unique_ptr<Cluster> witness_;
  std::unique_ptr<Cluster> pair_;
};

}  // namespace

absl::Status MeasureAgainstEtcd(const std::string& directory, Report* report) {
  return EtcdComparison(report).Run(directory);
}

}  // namespace lamppost::bench
