#include "services/rpc/storage/etcd_channels.h"

#include <grpcpp/client_context.h>
#include <grpcpp/create_channel.h>
#include <grpcpp/security/credentials.h>
#include <grpcpp/support/channel_arguments.h>
#include <grpcpp/support/status.h>

#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/synchronization/notification.h"
#include "absl/time/clock.h"
#include "absl/time/time.h"
#include "etcd/rpc.grpc.pb.h"
#include "etcd/rpc.pb.h"
#include "services/common/address.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/rpc/core/request_store.h"
#include "third_party/compat/grpc.h"

namespace lamppost::rpc {
namespace {

// etcd closes connections that are pinged more often than every 5 s.
constexpr int kKeepaliveTimeMs = 10'000;
constexpr int kKeepaliveTimeoutMs = 3000;
constexpr int kBackoffMinMs = 100;
constexpr int kBackoffMaxMs = 1000;
constexpr int kConnectTimeoutMs = 1000;
constexpr int64_t kEtcdRetryDelayMs = 500;

std::shared_ptr<grpc::Channel> MakeChannel(const Address& address) {
  grpc::ChannelArguments arguments;
  arguments.SetInt(GRPC_ARG_KEEPALIVE_TIME_MS, kKeepaliveTimeMs);
  arguments.SetInt(GRPC_ARG_KEEPALIVE_TIMEOUT_MS, kKeepaliveTimeoutMs);
  arguments.SetInt(kGrpcArgPingTimeoutMs, kKeepaliveTimeoutMs);
  arguments.SetInt(GRPC_ARG_INITIAL_RECONNECT_BACKOFF_MS, kBackoffMinMs);
  arguments.SetInt(GRPC_ARG_MIN_RECONNECT_BACKOFF_MS, kConnectTimeoutMs);
  arguments.SetInt(GRPC_ARG_MAX_RECONNECT_BACKOFF_MS, kBackoffMaxMs);
  arguments.SetInt(GRPC_ARG_ENABLE_RETRIES, 0);
  arguments.SetInt(GRPC_ARG_ENABLE_HTTP_PROXY, 0);
  // By default, gRPC would notice a member's new address only after 30 s.
  arguments.SetInt(GRPC_ARG_DNS_MIN_TIME_BETWEEN_RESOLUTIONS_MS, kBackoffMaxMs);
  return grpc::CreateCustomChannel(address.Target(), grpc::InsecureChannelCredentials(), arguments);
}

// True if etcd has understood and rejected the request. After any other error the result is unknown: a
// stopping member, a member without a leader and a broken connection use many codes.
bool IsRefusal(grpc::StatusCode code) {
  return code == grpc::StatusCode::INVALID_ARGUMENT || code == grpc::StatusCode::PERMISSION_DENIED ||
         code == grpc::StatusCode::UNAUTHENTICATED || code == grpc::StatusCode::UNIMPLEMENTED;
}

}  // namespace

EtcdChannels::EtcdChannels(const std::vector<Address>& addresses) {
  for (const Address& address : addresses) {
    const std::shared_ptr<grpc::Channel> channel = MakeChannel(address);
    endpoints_.push_back(
        {address.HostPort(), etcdserverpb::KV::NewStub(channel), etcdserverpb::Lease::NewStub(channel)});
  }
}

absl::Status EtcdChannels::CheckResult(size_t index, const grpc::Status& status) {
  if (status.ok()) return absl::OkStatus();
  const std::string message =
      absl::StrCat("etcd at ", endpoints_[index].address, ": ", status.error_message());
  if (IsRefusal(status.error_code())) {
    return MakeError(static_cast<absl::StatusCode>(status.error_code()), reasons::kRequestStoreRefused,
                     message);
  }
  // etcd has the same code for too many requests.
  if (status.error_code() == grpc::StatusCode::RESOURCE_EXHAUSTED &&
      absl::StrContains(status.error_message(), "database space exceeded")) {
    return StoreIsFull(
        absl::StrCat("etcd at ", endpoints_[index].address,
                     " has reached its quota; compact and defragment it, and disarm its alarm"));
  }
  // Has no effect if another call has already switched to another endpoint.
  size_t expected = index;
  present_.compare_exchange_strong(expected, (index + 1) % endpoints_.size());
  return MakeRetryableError(absl::StatusCode::kUnavailable, reasons::kRequestStoreUnavailable, message,
                            kEtcdRetryDelayMs);
}

absl::Status EtcdChannels::Call(absl::Duration timeout, const CallFn& call) {
  const size_t index = present();
  grpc::ClientContext context;
  SetTimeout(timeout, &context);
  return CheckResult(index, call(endpoints_[index], &context));
}

absl::StatusOr<etcdserverpb::TxnResponse> EtcdChannels::Txn(absl::Duration timeout,
                                                            const etcdserverpb::TxnRequest& request) {
  etcdserverpb::TxnResponse response;
  // Uses gRPC's callbacks, whose threads also maintain the connections between calls. With occasional
  // synchronous calls, a connection would never be established, and each call would fail at once.
  const auto call = [&](const Endpoint& endpoint, grpc::ClientContext* context) {
    absl::Notification done;
    grpc::Status result;
    endpoint.kv->async()->Txn(context, &request, &response, [&](grpc::Status status) {
      result = std::move(status);
      done.Notify();
    });
    done.WaitForNotification();
    return result;
  };
  const absl::Status status = Call(timeout, call);
  if (!status.ok()) return status;
  return response;
}

std::string EtcdChannels::Describe() const {
  return absl::StrJoin(endpoints_, ", ", [](std::string* out, const Endpoint& endpoint) {
    absl::StrAppend(out, endpoint.address);
  });
}

void SetTimeout(absl::Duration timeout, grpc::ClientContext* context) {
  context->set_deadline(absl::ToChronoTime(absl::Now() + timeout));
}

}  // namespace lamppost::rpc
