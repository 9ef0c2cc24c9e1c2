#include "tests/bench/etcd.h"

#include <algorithm>
#include <chrono>
#include <filesystem>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "etcd.grpc.pb.h"
#include "tests/bench/keys.h"
#include "tests/bench/unary_lane.h"
#include "tests/integration/testing/ports.h"

namespace lamppost::bench {
namespace {

constexpr int kOperationsPerTransactionMax = 128;  // The default of --max-txn-ops.
constexpr size_t kTransactionBytesMax = size_t{1} << 20;
constexpr int64_t kLeaderDeadlineMs = 30'000;
constexpr absl::Duration kEtcdStopLimit = absl::Seconds(30);

std::string Url(int port) {
  return absl::StrCat("http://127.0.0.1:", port);
}

using EtcdStub = etcdserverpb::KV::Stub;

void SetNextPut(const KeySpace& space, Random* random, etcdserverpb::PutRequest* request) {
  request->set_key(KeyAt(random->Below(space.keys)));
  std::string* value = request->mutable_value();
  if (value->size() != space.value_bytes) *value = RandomValue(space.value_bytes, random);
  (*value)[0] = static_cast<char>((*value)[0] + 1);
}

void SetNextGet(const KeySpace& space, Random* random, etcdserverpb::RangeRequest* request) {
  request->set_key(KeyAt(random->Below(space.keys)));
}

void SetNextConditionalPut(const KeySpace& space, Random* random, etcdserverpb::TxnRequest* request) {
  if (request->compare().empty()) {
    request->add_compare()->set_result(etcdserverpb::Compare::GREATER);
    request->add_success();
  }
  etcdserverpb::PutRequest* const put = request->mutable_success(0)->mutable_request_put();
  SetNextPut(space, random, put);
  request->mutable_compare(0)->set_key(put->key());
}

template <typename Request, typename Response>
Lanes EtcdLanes(const Channels& channels, int lanes, const KeySpace& space,
                typename UnaryLane<EtcdStub, Request, Response>::Method method,
                void (*set_next)(const KeySpace&, Random*, Request*)) {
  Lanes made;
  for (int i = 0; i < lanes; ++i) {
    auto next = [space, set_next, random = Random(static_cast<uint64_t>(i))](
                    const Response&, Request* request) mutable { set_next(space, &random, request); };
    made.emplace_back(new UnaryLane<EtcdStub, Request, Response>(
        etcdserverpb::KV::NewStub(channels[static_cast<size_t>(i) % channels.size()]), method,
        std::move(next)));
  }
  return made;
}

template <typename Request, typename Response>
absl::Status CallEtcd(EtcdStub& stub,
                      grpc::Status (EtcdStub::*method)(grpc::ClientContext*, const Request&, Response*),
                      const Request& request, Response* response) {
  grpc::ClientContext context;
  context.set_deadline(std::chrono::system_clock::now() + std::chrono::minutes(1));
  const grpc::Status status = (stub.*method)(&context, request, response);
  return status.ok() ? absl::OkStatus()
                     : absl::InternalError("a call to etcd failed: " + status.error_message());
}

}  // namespace

EtcdCluster::EtcdCluster(std::string program, std::string directory, std::vector<int> ports)
    : program_(std::move(program)),
      directory_(std::move(directory)),
      ports_(std::move(ports)),
      processes_(kMembers) {}

absl::StatusOr<std::unique_ptr<EtcdCluster>> EtcdCluster::Start(const std::string& program,
                                                                const std::string& directory) {
  std::filesystem::create_directories(directory);
  absl::StatusOr<std::vector<int>> ports = testing::ReservePorts(2 * kMembers);
  if (!ports.ok()) return ports.status();
  std::unique_ptr<EtcdCluster> cluster(new EtcdCluster(program, directory, *std::move(ports)));
  for (int member = 0; member < kMembers; ++member) {
    if (absl::Status status = cluster->StartMember(member); !status.ok()) return status;
  }
  if (absl::Status status = cluster->WaitForLeader().status(); !status.ok()) return status;
  return cluster;
}

absl::Status EtcdCluster::StartMember(int member) {
  std::string members;
  for (int i = 0; i < kMembers; ++i) {
    absl::StrAppend(&members, i == 0 ? "" : ",", "e", i, "=", Url(ports_[kMembers + i]));
  }
  const std::string name = absl::StrCat("e", member);
  const std::string path = absl::StrCat(directory_, "/", name);
  const std::string client_url = Url(ports_[member]);
  const std::string peer_url = Url(ports_[kMembers + member]);
  auto process = testing::Process::Start(
      {.command = {program_, "--name=" + name, "--data-dir=" + path, "--initial-cluster=" + members,
                   "--listen-client-urls=" + client_url, "--advertise-client-urls=" + client_url,
                   "--listen-peer-urls=" + peer_url, "--initial-advertise-peer-urls=" + peer_url,
                   "--logger=zap", "--log-level=error"},
       .output_path = path + ".log"});
  if (process.ok()) processes_[member] = *std::move(process);
  return process.status();
}

std::string EtcdCluster::Target(int member) const {
  return absl::StrCat("127.0.0.1:", ports_[member]);
}

absl::StatusOr<int> EtcdCluster::WaitForLeader() {
  const absl::Time deadline = absl::Now() + absl::Milliseconds(kLeaderDeadlineMs);
  std::string last_error;
  while (absl::Now() < deadline) {
    for (int i = 0; i < kMembers; ++i) {
      if (absl::Status status = processes_[i]->CheckRunning(); !status.ok()) return status;
      const auto stub = etcdserverpb::Maintenance::NewStub(Connect(Target(i), 1)[0]);
      grpc::ClientContext context;
      context.set_deadline(std::chrono::system_clock::now() + std::chrono::seconds(1));
      etcdserverpb::StatusResponse response;
      const grpc::Status status = stub->Status(&context, etcdserverpb::StatusRequest(), &response);
      last_error = status.error_message();
      if (!status.ok() || response.leader() == 0 || response.leader() != response.header().member_id())
        continue;
      version_ = response.version();
      return i;
    }
    absl::SleepFor(absl::Milliseconds(50));
  }
  return absl::DeadlineExceededError(
      absl::StrCat("etcd has no leader after ", kLeaderDeadlineMs, " ms; last error: ", last_error));
}

absl::Status EtcdCluster::Fill(const KeySpace& space) {
  const std::unique_ptr<EtcdStub> stub = etcdserverpb::KV::NewStub(Connect(Target(0), 1)[0]);
  const int batch_size =
      std::min(kOperationsPerTransactionMax, static_cast<int>(kTransactionBytesMax / space.value_bytes));
  Random random(0);
  etcdserverpb::TxnResponse written;
  for (uint64_t key = 0; key < space.keys;) {
    etcdserverpb::TxnRequest batch;
    while (key < space.keys && batch.success_size() < batch_size) {
      etcdserverpb::PutRequest* const put = batch.add_success()->mutable_request_put();
      put->set_key(KeyAt(key++));
      put->set_value(RandomValue(space.value_bytes, &random));
    }
    if (absl::Status status = CallEtcd(*stub, &EtcdStub::Txn, batch, &written); !status.ok()) return status;
  }
  // etcd reports neither a missing key nor a failed condition as an error, so the lanes would not notice
  // them.
  etcdserverpb::TxnRequest conditional_put;
  etcdserverpb::RangeRequest get;
  etcdserverpb::RangeResponse found;
  SetNextConditionalPut(space, &random, &conditional_put);
  SetNextGet(space, &random, &get);
  absl::Status status = CallEtcd(*stub, &EtcdStub::Txn, conditional_put, &written);
  if (status.ok()) status = CallEtcd(*stub, &EtcdStub::Range, get, &found);
  if (!status.ok() || (written.succeeded() && found.kvs_size() == 1)) return status;
  return absl::InternalError("etcd does not find the keys that it has stored");
}

double EtcdCluster::CpuSeconds() const {
  double seconds = 0;
  for (const auto& process : processes_) seconds += process->CpuSeconds();
  return seconds;
}

uint64_t EtcdCluster::MemoryBytes() const {
  uint64_t bytes = 0;
  for (const auto& process : processes_) bytes += process->MemoryBytes();
  return bytes;
}

absl::Status EtcdCluster::Stop() {
  absl::Status first;
  for (const auto& process : processes_) first.Update(process->Stop(kEtcdStopLimit).status());
  return first;
}

Lanes EtcdPutLanes(const Channels& channels, int lanes, const KeySpace& space) {
  return EtcdLanes<etcdserverpb::PutRequest, etcdserverpb::PutResponse>(channels, lanes, space,
                                                                        &EtcdStub::async::Put, SetNextPut);
}

Lanes EtcdGetLanes(const Channels& channels, int lanes, const KeySpace& space) {
  return EtcdLanes<etcdserverpb::RangeRequest, etcdserverpb::RangeResponse>(
      channels, lanes, space, &EtcdStub::async::Range, SetNextGet);
}

Lanes EtcdConditionalPutLanes(const Channels& channels, int lanes, const KeySpace& space) {
  return EtcdLanes<etcdserverpb::TxnRequest, etcdserverpb::TxnResponse>(
      channels, lanes, space, &EtcdStub::async::Txn, SetNextConditionalPut);
}

Attempt EtcdPutAttempt(const std::string& target) {
  const std::shared_ptr<EtcdStub> stub = etcdserverpb::KV::NewStub(Connect(target, 1)[0]);
  return [stub](grpc::ClientContext* context) {
    etcdserverpb::PutRequest request;
    request.set_key(KeyAt(0));
    etcdserverpb::PutResponse response;
    return stub->Put(context, request, &response);
  };
}

}  // namespace lamppost::bench
