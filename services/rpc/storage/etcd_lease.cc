#include "services/rpc/storage/etcd_lease.h"

#include <grpcpp/client_context.h>
#include <grpcpp/support/status.h>

#include <algorithm>
#include <string>
#include <thread>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/synchronization/mutex.h"
#include "absl/time/time.h"
#include "etcd/rpc.pb.h"
#include "services/rpc/storage/etcd_channels.h"

namespace lamppost::rpc {
namespace {

constexpr absl::Duration kCallTimeout = absl::Seconds(2);
constexpr absl::Duration kRetryInterval = absl::Milliseconds(200);

}  // namespace

absl::Status EtcdLease::Start() {
  if (absl::Status status = Refresh(); !status.ok()) return status;
  thread_ = std::thread([this] { Run(); });
  return absl::OkStatus();
}

void EtcdLease::Stop(End end) {
  {
    absl::MutexLock lock(&mutex_);
    stopping_ = true;
  }
  if (!thread_.joinable()) return;
  thread_.join();
  if (end == End::kAbandon) return;
  etcdserverpb::LeaseRevokeRequest request;
  request.set_id(lease_);
  // If this fails, the lease expires by itself.
  channels_
      ->Call(kCallTimeout,
             [&](const EtcdChannels::Endpoint& endpoint, grpc::ClientContext* context) {
               etcdserverpb::LeaseRevokeResponse response;
               return endpoint.lease->LeaseRevoke(context, request, &response);
             })
      .IgnoreError();
}

// A write of the key that has timed out may still arrive later. So a failed write is repeated with the same
// lease. With a new lease for each try, the late write would attach the key to a lease that nobody renews.
absl::Status EtcdLease::Refresh() {
  if (lease_ != 0) {
    const absl::StatusOr<LeaseState> state = KeepAlive();
    if (!state.ok()) return state.status();
    if (*state == LeaseState::kExpired) lease_ = 0;
  }
  if (lease_ == 0) {
    has_key_ = false;
    if (absl::Status status = Grant(); !status.ok()) return status;
  }
  if (has_key_) return absl::OkStatus();
  const absl::Status status = channels_->Txn(kCallTimeout, codec_->EncodeAddOwner(owner_, lease_)).status();
  has_key_ = status.ok();
  return status;
}

absl::Status EtcdLease::Grant() {
  etcdserverpb::LeaseGrantRequest request;
  request.set_ttl(ttl_s_);
  etcdserverpb::LeaseGrantResponse granted;
  const absl::Status status = channels_->Call(
      kCallTimeout, [&](const EtcdChannels::Endpoint& endpoint, grpc::ClientContext* context) {
        return endpoint.lease->LeaseGrant(context, request, &granted);
      });
  if (!status.ok()) return status;
  lease_ = granted.id();
  granted_ = absl::Seconds(std::max<int64_t>(granted.ttl(), 1));
  return absl::OkStatus();
}

absl::StatusOr<EtcdLease::LeaseState> EtcdLease::KeepAlive() {
  etcdserverpb::LeaseKeepAliveRequest request;
  request.set_id(lease_);
  etcdserverpb::LeaseKeepAliveResponse response;
  // Opens a stream for each request, so that it can go to any responding endpoint.
  const auto keep_alive = [&](const EtcdChannels::Endpoint& endpoint, grpc::ClientContext* context) {
    const auto stream = endpoint.lease->LeaseKeepAlive(context);
    const bool is_answered = stream->Write(request) && stream->Read(&response);
    stream->WritesDone();
    const grpc::Status status = stream->Finish();
    if (is_answered) return grpc::Status::OK;
    return status.ok() ? grpc::Status(grpc::StatusCode::UNAVAILABLE, "the stream ended") : status;
  };
  const absl::Status status = channels_->Call(std::min(kCallTimeout, granted_ / 3), keep_alive);
  if (!status.ok()) return status;
  return response.ttl() > 0 ? LeaseState::kActive : LeaseState::kExpired;
}

void EtcdLease::Run() {
  absl::Duration pause = granted_ / 3;
  while (Wait(pause)) pause = Refresh().ok() ? granted_ / 3 : kRetryInterval;
}

bool EtcdLease::Wait(absl::Duration duration) {
  absl::MutexLock lock(&mutex_);
  return !mutex_.AwaitWithTimeout(absl::Condition(&stopping_), duration);
}

}  // namespace lamppost::rpc
