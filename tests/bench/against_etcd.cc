#include "tests/bench/against_etcd.h"

#include <memory>
#include <utility>

#include "absl/strings/str_cat.h"
#include "tests/bench/cluster.h"
#include "tests/bench/etcd.h"
#include "tests/bench/kv_lanes.h"
#include "tests/bench/pairs.h"

namespace lamppost::bench {
namespace {

constexpr int64_t kPairReadyMs = 60'000;

class EtcdComparison {
 public:
  explicit EtcdComparison(Report* report)
      : report_(report), options_(report->options), space_{options_.key_space, options_.value_bytes} {}

  absl::Status Run(const std::string& etcd_program, const std::string& directory) {
    absl::Status status = StartEtcd(etcd_program, directory + "/etcd");
    if (status.ok()) status = StartPair(directory);
    if (!status.ok()) return status;
    const absl::StatusOr<int> primary = pair_->WaitForPrimary();
    if (!primary.ok()) return primary.status();
    const auto before = pair_->Status(*primary);
    if (!before.ok()) return before.status();
    status = CompareAt({"leader", etcd_->leader_target()}, {"primary", pair_->Target(*primary)});
    if (status.ok())
      status = CompareAt({"follower", etcd_->follower_target()}, {"replica", pair_->Target(1 - *primary)});
    if (!status.ok()) return status;
    const auto after = pair_->Status(*primary);
    if (!after.ok()) return after.status();
    // A primary that has dropped its replica would look faster than it is.
    if (after->pair().epoch() != before->pair().epoch()) {
      report_->notes.push_back("The ratios to etcd are invalid, because the in-sync set has changed: " +
                               after->pair().detail());
    }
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

  absl::Status StartEtcd(const std::string& program, const std::string& directory) {
    auto etcd = EtcdCluster::Start(program, directory);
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
    const auto is_protected = [](const kv::v1::StatusResponse& status) {
      return status.pair().witness().named_size() == 2 && status.pair().witness().problem().empty();
    };
    absl::Status status = pair_->WaitFor(0, "protected", is_protected, kPairReadyMs);
    if (status.ok()) status = Fill(*pair_, {0}, space_.keys, space_.value_bytes).status();
    return status.ok() ? pair_->WaitConverged(kPairReadyMs) : status;
  }

  // Writes to the pair have request ids, as those of the client libraries do.
  absl::Status CompareAt(const Entrance& member, const Entrance& node) {
    const Channels theirs = Connect(member.target, options_.channels);
    const Channels ours = Connect(node.target, options_.channels);
    const int lanes = options_.concurrency;
    const auto compare = [&](const std::string& call, Lanes at_etcd, Lanes at_pair) {
      return Compare(LoadOf(absl::StrCat("etcd ", etcd_->version(), ", ", call, ", ", member.role),
                            std::move(at_etcd), [this] { return etcd_->CpuSeconds(); }),
                     LoadOf(absl::StrCat(call, " at the ", node.role), std::move(at_pair),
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

absl::Status MeasureAgainstEtcd(const std::string& etcd_program, const std::string& directory,
                                Report* report) {
  return EtcdComparison(report).Run(etcd_program, directory);
}

}  // namespace lamppost::bench
