#include "tests/bench/churn.h"

#include <algorithm>
#include <future>
#include <memory>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "absl/time/time.h"
#include "grpcpp/grpcpp.h"
#include "lamppost/kv/v1/kv_service.grpc.pb.h"
#include "tests/bench/cluster.h"
#include "tests/bench/keys.h"
#include "tests/bench/kv_lanes.h"

namespace lamppost::bench {
namespace {

constexpr int kChurnKeysPerWrite = 50;
constexpr absl::Duration kChurnWriteInterval = absl::Milliseconds(5);  // 10,000 keys a second.
// Does not divide the other interval, so that the Puts meet every phase of the load.
constexpr absl::Duration kProbeInterval = absl::Microseconds(10'700);

// The nodes, and the two clients of one of them.
class Churn {
 public:
  Churn(Cluster* nodes, int node, size_t value_bytes, bool expires)
      : nodes_(*nodes),
        stub_(kv::v1::KvService::NewStub(Connect(nodes->Target(node), 1)[0])),
        value_bytes_(value_bytes),
        expires_(expires) {}

  absl::StatusOr<ChurnCost> Run(absl::Duration duration) {
    const absl::Time start = absl::Now();
    const absl::Time end = start + duration;
    auto p99_ms = std::async(std::launch::async, [&] { return ProbeUntil(end); });
    const double cpu_seconds = nodes_.CpuSeconds();
    const uint64_t keys_before = keys_;
    for (absl::Time due = start; absl::Now() < end; due += kChurnWriteInterval) {
      absl::SleepFor(due - absl::Now());
      if (absl::Status status = WriteNewKeys(); !status.ok()) return status;
    }
    const auto keys = static_cast<double>(keys_ - keys_before);
    const double cpu_us = 1e6 * (nodes_.CpuSeconds() - cpu_seconds);
    const absl::StatusOr<double> probed = p99_ms.get();
    if (!probed.ok()) return probed.status();
    return ChurnCost{keys / absl::ToDoubleSeconds(duration), cpu_us / keys, *probed};
  }

 private:
  static absl::Status Failure(const grpc::Status& status) {
    return absl::UnavailableError(absl::StrCat("a write has failed: ", status.error_message()));
  }

  absl::Status WriteNewKeys() {
    kv::v1::WriteRequest request;
    for (int i = 0; i < kChurnKeysPerWrite; ++i, ++keys_) {
      kv::v1::PutOperation* const put = request.add_operations()->mutable_put();
      put->set_key(KeyAt(keys_));
      put->mutable_value()->set_data(RandomValue(value_bytes_, &random_));
      if (expires_) put->mutable_ttl()->set_seconds(1);
    }
    grpc::ClientContext context;
    kv::v1::WriteResponse response;
    const grpc::Status status = stub_->Write(&context, request, &response);
    return status.ok() ? absl::OkStatus() : Failure(status);
  }

  // Returns the 99th percentile of the latency in milliseconds.
  absl::StatusOr<double> ProbeUntil(absl::Time end) const {
    kv::v1::PutRequest request;
    request.set_key("probe");
    request.mutable_value()->set_text("1");
    std::vector<double> latencies_ms;
    do {
      grpc::ClientContext context;
      kv::v1::PutResponse response;
      const absl::Time sent = absl::Now();
      if (const grpc::Status status = stub_->Put(&context, request, &response); !status.ok())
        return Failure(status);
      latencies_ms.push_back(absl::ToDoubleMilliseconds(absl::Now() - sent));
      absl::SleepFor(kProbeInterval);
    } while (absl::Now() < end);
    std::sort(latencies_ms.begin(), latencies_ms.end());
    return latencies_ms[latencies_ms.size() * 99 / 100];
  }

  Cluster& nodes_;
  const std::unique_ptr<kv::v1::KvService::Stub> stub_;
  const size_t value_bytes_;
  const bool expires_;
  Random random_{1};
  uint64_t keys_ = 0;
};

absl::StatusOr<ChurnCost> MeasureChurnCost(const Options& options, ChurnTarget target,
                                           const std::string& directory, bool expires) {
  const bool is_pair = target == ChurnTarget::kPair;
  const absl::StatusOr<std::unique_ptr<Cluster>> nodes =
      Cluster::Start(options.node_program, "sync", directory, is_pair ? 2 : 1,
                     is_pair ? RedisPorts::kPrimary : RedisPorts::kWithout);
  if (!nodes.ok()) return nodes.status();
  const absl::StatusOr<int> node = is_pair ? (*nodes)->WaitForPrimary() : 0;
  if (!node.ok()) return node.status();
  Churn churn(nodes->get(), *node, options.value_bytes, expires);
  const absl::Duration quarter = absl::Milliseconds(options.churn_ms) / 4;
  absl::StatusOr<ChurnCost> cost = churn.Run(3 * quarter);
  if (cost.ok()) cost = churn.Run(quarter);
  if (absl::Status status = (*nodes)->Stop(); !status.ok()) return status;
  return cost;
}

}  // namespace

absl::StatusOr<ChurnResult> MeasureChurn(const Options& options, ChurnTarget target,
                                         const std::string& directory) {
  const absl::StatusOr<ChurnCost> without =
      MeasureChurnCost(options, target, directory + "-without", /*expires=*/false);
  if (!without.ok()) return without.status();
  const absl::StatusOr<ChurnCost> with =
      MeasureChurnCost(options, target, directory + "-with", /*expires=*/true);
  if (!with.ok()) return with.status();
  return ChurnResult{*without, *with};
}

}  // namespace lamppost::bench
