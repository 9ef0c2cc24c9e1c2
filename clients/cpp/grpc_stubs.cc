#include "clients/cpp/grpc_stubs.h"

#include <grpcpp/channel.h>
#include <grpcpp/client_context.h>
#include <grpcpp/create_channel.h>

#include <memory>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "clients/cpp/retry.h"
#include "grpc/health/v1/health.grpc.pb.h"
#include "lamppost/kv/v1/kv_service.grpc.pb.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "third_party/compat/grpc.h"

namespace lamppost::client {
namespace {

class GrpcNodeStub final : public NodeStub {
 public:
  GrpcNodeStub(const Address& address, const std::shared_ptr<grpc::ChannelCredentials>& credentials)
      : link_(address, credentials) {}

  AttemptEnd Put(const v1::PutRequest& request, int64_t timeout_ms, v1::PutResponse* response) override {
    return AttemptOver(&link_, &v1::KvService::Stub::Put, request, timeout_ms, response,
                       AfterTimeout::kKeepConnection);
  }
  AttemptEnd Get(const v1::GetRequest& request, int64_t timeout_ms, v1::GetResponse* response) override {
    return AttemptOver(&link_, &v1::KvService::Stub::Get, request, timeout_ms, response);
  }
  AttemptEnd Delete(const v1::DeleteRequest& request, int64_t timeout_ms,
                    v1::DeleteResponse* response) override {
    return AttemptOver(&link_, &v1::KvService::Stub::Delete, request, timeout_ms, response,
                       AfterTimeout::kKeepConnection);
  }
  AttemptEnd Increment(const v1::IncrementRequest& request, int64_t timeout_ms,
                       v1::IncrementResponse* response) override {
    return AttemptOver(&link_, &v1::KvService::Stub::Increment, request, timeout_ms, response,
                       AfterTimeout::kKeepConnection);
  }
  AttemptEnd Expire(const v1::ExpireRequest& request, int64_t timeout_ms,
                    v1::ExpireResponse* response) override {
    return AttemptOver(&link_, &v1::KvService::Stub::Expire, request, timeout_ms, response,
                       AfterTimeout::kKeepConnection);
  }
  AttemptEnd UpdateMap(const v1::UpdateMapRequest& request, int64_t timeout_ms,
                       v1::UpdateMapResponse* response) override {
    return AttemptOver(&link_, &v1::KvService::Stub::UpdateMap, request, timeout_ms, response,
                       AfterTimeout::kKeepConnection);
  }
  AttemptEnd UpdateSet(const v1::UpdateSetRequest& request, int64_t timeout_ms,
                       v1::UpdateSetResponse* response) override {
    return AttemptOver(&link_, &v1::KvService::Stub::UpdateSet, request, timeout_ms, response,
                       AfterTimeout::kKeepConnection);
  }
  AttemptEnd Scan(const v1::ScanRequest& request, int64_t timeout_ms, v1::ScanResponse* response) override {
    return AttemptOver(&link_, &v1::KvService::Stub::Scan, request, timeout_ms, response);
  }
  AttemptEnd Write(const v1::WriteRequest& request, int64_t timeout_ms,
                   v1::WriteResponse* response) override {
    return AttemptOver(&link_, &v1::KvService::Stub::Write, request, timeout_ms, response,
                       AfterTimeout::kKeepConnection);
  }
  AttemptEnd Status(const v1::StatusRequest& request, int64_t timeout_ms,
                    v1::StatusResponse* response) override {
    return AttemptOver(&link_, &v1::KvService::Stub::Status, request, timeout_ms, response);
  }

 private:
  ReadyLink<v1::KvService::Stub> link_;
};

// The reason for a failed connection, recognised by a part of gRPC's message.
struct Cause {
  enum class Kind { kMayPass, kRefusal };

  const char* grpc_words;
  const char* message;
  Kind kind = Kind::kMayPass;
};

Cause FindCause(absl::string_view error) {
  using Kind = Cause::Kind;
  static constexpr Cause kCauses[] = {
      {"Connection refused", "connection refused", Kind::kRefusal},
      {"No route to host", "no route to host", Kind::kRefusal},
      {"Network is unreachable", "network is unreachable", Kind::kRefusal},
      {"DNS resolution failed", "its name cannot be resolved", Kind::kRefusal},
      {"errors resolving", "its name cannot be resolved", Kind::kRefusal},
      {"certificate verify failed", "its certificate has expired or is not signed by a CA in --tls-ca",
       Kind::kRefusal},
      {"wrong version number", "it does not use TLS", Kind::kRefusal},
      {"Hostname Verification Check failed", "its certificate is for another host", Kind::kRefusal},
      // The words are those of services/security/tls.cc.
      {"does not belong to a function server", "its certificate does not belong to a function server",
       Kind::kRefusal},
      {"backend unhealthy", "it is not serving"},
      {"andshake failed", "the TLS handshake failed"},
      {"Socket closed", "it closed the connection (if it uses TLS, write https://)"},
      {"Connection reset", "it closed the connection (if it uses TLS, write https://)"},
  };
  for (const Cause& cause : kCauses) {
    if (absl::StrContains(error, cause.grpc_words)) return cause;
  }
  return {"", ""};
}

// Returns the reason for a failed connection. gRPC only reports it in the status of a call, so this makes a
// health check, which fails for the same reason.
Cause WhyNotConnected(grpc::Channel* channel) {
  const auto stub = grpc::health::v1::Health::NewStub(
      std::shared_ptr<grpc::Channel>(channel, [](grpc::Channel*) {}));  // Does not own the channel.
  grpc::ClientContext context;
  context.set_deadline(std::chrono::system_clock::now() + std::chrono::milliseconds(200));
  grpc::health::v1::HealthCheckResponse response;
  return FindCause(stub->Check(&context, {}, &response).error_message());
}

}  // namespace

std::unique_ptr<NodeStub> MakeGrpcNodeStub(const Address& address,
                                           const std::shared_ptr<grpc::ChannelCredentials>& credentials) {
  return std::make_unique<GrpcNodeStub>(address, credentials);
}

std::shared_ptr<grpc::Channel> OpenChannel(const std::string& target, const grpc::ChannelArguments& arguments,
                                           const std::shared_ptr<grpc::ChannelCredentials>& credentials) {
  return grpc::CreateCustomChannel(
      target, credentials == nullptr ? grpc::InsecureChannelCredentials() : credentials, arguments);
}

grpc::ChannelArguments LinkArguments(int receive_bytes_max) {
  grpc::ChannelArguments arguments;
  arguments.SetMaxReceiveMessageSize(receive_bytes_max);
  // Disables gRPC's retries, because the client makes its own.
  arguments.SetInt(GRPC_ARG_ENABLE_RETRIES, 0);
  // Detects a vanished server while a call waits for it.
  arguments.SetInt(GRPC_ARG_KEEPALIVE_TIME_MS, 20'000);
  arguments.SetInt(GRPC_ARG_KEEPALIVE_TIMEOUT_MS, 5'000);
  arguments.SetInt(kGrpcArgPingTimeoutMs, 25'000);
  arguments.SetInt(GRPC_ARG_HTTP2_MAX_PINGS_WITHOUT_DATA, 0);  // Otherwise gRPC stops after two pings.
  // Makes a new channel connect at once instead of inheriting the back-off of an old one.
  arguments.SetInt(GRPC_ARG_USE_LOCAL_SUBCHANNEL_POOL, 1);
  // Ignores http_proxy and its relatives, which are meant for the web and not for a private cluster.
  arguments.SetInt(GRPC_ARG_ENABLE_HTTP_PROXY, 0);
  return arguments;
}

absl::Status WaitUntilReady(grpc::Channel* channel, absl::string_view name,
                            std::chrono::system_clock::time_point deadline, int64_t timeout_ms) {
  while (true) {
    const grpc_connectivity_state state = channel->GetState(/*try_to_connect=*/true);
    if (state == GRPC_CHANNEL_READY) return absl::OkStatus();
    if (state == GRPC_CHANNEL_TRANSIENT_FAILURE || state == GRPC_CHANNEL_SHUTDOWN) {
      const Cause cause = WhyNotConnected(channel);
      const absl::string_view message = cause.message;
      absl::Status status =
          MakeError(absl::StatusCode::kUnavailable, reasons::kNotConnected,
                    absl::StrCat("cannot connect to ", name, message.empty() ? "" : ": ", message));
      return cause.kind == Cause::Kind::kRefusal ? AsRefusal(std::move(status)) : status;
    }
    if (!channel->WaitForStateChange(state, deadline)) {
      return MakeError(absl::StatusCode::kUnavailable, reasons::kNotConnected,
                       absl::StrCat("cannot connect to ", name, " within ", timeout_ms, " ms"));
    }
  }
}

absl::Status StatusOfRpc(const grpc::Status& rpc_status) {
  absl::Status status = FromGrpcStatus(rpc_status);
  if (!IsUnanswered(status)) return status;
  // gRPC reveals the HTTP status and the reset of a stream only in its message.
  const absl::string_view message = status.message();
  if (absl::StrContains(message, "http2 header with status: 413")) {
    return MakeError(absl::StatusCode::kResourceExhausted, kProxyBodyLimit,
                     "a proxy rejected the request as too large (HTTP status 413); raise its limit, in nginx "
                     "with client_max_body_size 0");
  }
  bool is_from_proxy = true;
  switch (status.code()) {
    case absl::StatusCode::kCancelled:
    case absl::StatusCode::kDeadlineExceeded:
      is_from_proxy = false;
      break;
    case absl::StatusCode::kUnavailable:
      is_from_proxy = absl::StrContains(message, "http2 header with status");
      break;
    default:
      is_from_proxy = !IsAdmissionError(status.code()) || absl::StrContains(message, "RST_STREAM");
  }
  if (!is_from_proxy) return status;
  return AsProxyFailure(
      absl::UnavailableError(absl::StrCat("the call was aborted, probably by a proxy: ", message)));
}

std::vector<std::unique_ptr<StreamLink>> MakeStreamLinks(
    const std::vector<Address>& nodes, const std::shared_ptr<grpc::ChannelCredentials>& credentials) {
  std::vector<std::unique_ptr<StreamLink>> links;
  for (const Address& address : nodes) links.push_back(std::make_unique<StreamLink>(address, credentials));
  return links;
}

}  // namespace lamppost::client
