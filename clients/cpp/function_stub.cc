#include "clients/cpp/function_stub.h"

#include <grpcpp/channel.h>
#include <grpcpp/client_context.h>

#include <algorithm>
#include <chrono>
#include <cstddef>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_replace.h"
#include "absl/strings/strip.h"
#include "clients/cpp/grpc_stubs.h"
#include "clients/cpp/retry.h"
#include "clients/cpp/server_pool.h"
#include "lamppost/rpc/v1/fault_service.grpc.pb.h"
#include "lamppost/rpc/v1/function_service.grpc.pb.h"
#include "services/common/error.h"
#include "services/common/reasons.h"

namespace lamppost::client {
namespace {

using rpc::v1::FaultService;
using rpc::v1::FunctionService;
using Deadline = std::chrono::system_clock::time_point;

// A server that runs a call counts as hanging if it accepts no connection within this time.
constexpr std::chrono::milliseconds kReconnectMax{2000};
// Short, because the server may end a run soon after its last caller has left.
constexpr std::chrono::milliseconds kInquiryMax{500};

// As EndOf, with the name of the server. Tells the pool how the RPC has ended.
template <typename Response>
AttemptEnd EndAtServer(ServerPool* pool, const ServerStubs& server, const grpc::Status& status,
                       const grpc::ClientContext& context, const Response& response) {
  AttemptEnd end = EndOf(status, context, response);
  end.server = server.name.empty() ? ServerOfPeer(context.peer()) : server.name;
  pool->OnEnd(server, end.status);
  return end;
}

class GrpcFunctionStub final : public FunctionStub {
 public:
  GrpcFunctionStub(const std::vector<Address>& servers,
                   const std::shared_ptr<grpc::ChannelCredentials>& credentials)
      : pool_(servers, credentials) {}

  AttemptEnd Call(const rpc::v1::CallRequest& request, const CallPlan& plan,
                  rpc::v1::CallResponse* response) override {
    const Deadline deadline = DeadlineIn(plan.timeout_ms);
    const auto stubs = StubsFor(request.request_id(), plan.server, deadline, plan.timeout_ms);
    if (!stubs.ok()) return {stubs.status(), Reach::kNotSent};
    grpc::ClientContext context;
    context.set_deadline(deadline);
    const grpc::Status status = (*stubs)->functions->Call(&context, request, response);
    return EndAtServer(&pool_, **stubs, status, context, *response);
  }

  AttemptEnd CallStream(const rpc::v1::CallStreamRequest& request, const StreamPlan& plan,
                        const ProgressFn& on_progress, rpc::v1::CallStreamResponse* response) override {
    const auto stubs = StubsFor(request.request_id(), plan.server, DeadlineIn(plan.silence_timeout_ms),
                                plan.silence_timeout_ms);
    if (!stubs.ok()) return {stubs.status(), Reach::kNotSent};
    StreamReader<rpc::v1::CallStreamResponse> reader((*stubs)->functions.get(),
                                                     &FunctionService::Stub::AsyncCallStream, request,
                                                     plan.silence_timeout_ms, plan.timeout_ms);
    rpc::v1::CallStreamResponse message;
    std::optional<uint64_t> newest_clock;
    bool has_outcome = false;
    while (reader.Read(&message)) {
      if (message.has_clock())
        newest_clock = std::max(newest_clock, std::optional<uint64_t>(message.clock().counter()));
      if (message.has_outcome()) {
        has_outcome = true;
        response->Swap(&message);
      } else if (message.has_progress() && on_progress) {
        on_progress(message.progress());
      }
    }
    grpc::Status status = reader.Finish();
    if (has_outcome) {
      status = grpc::Status::OK;
    } else if (status.ok()) {
      status = grpc::Status(grpc::StatusCode::UNAVAILABLE, "the stream ended without an outcome");
    }
    AttemptEnd end = EndAtServer(&pool_, **stubs, status, reader.context(), *response);
    end.server_clock = std::max(end.server_clock, newest_clock);
    return end;
  }

  AttemptEnd GetCall(const rpc::v1::GetCallRequest& request, int64_t timeout_ms,
                     rpc::v1::GetCallResponse* response) override {
    return Invoke(&ServerStubs::functions, &FunctionService::Stub::GetCall, request, timeout_ms, response);
  }
  AttemptEnd ListCalls(const rpc::v1::ListCallsRequest& request, int64_t timeout_ms,
                       rpc::v1::ListCallsResponse* response) override {
    return Invoke(&ServerStubs::functions, &FunctionService::Stub::ListCalls, request, timeout_ms, response);
  }
  AttemptEnd ListFunctions(const rpc::v1::ListFunctionsRequest& request, int64_t timeout_ms,
                           rpc::v1::ListFunctionsResponse* response) override {
    return Invoke(&ServerStubs::functions, &FunctionService::Stub::ListFunctions, request, timeout_ms,
                  response);
  }
  AttemptEnd AddFault(const rpc::v1::AddFaultRequest& request, int64_t timeout_ms,
                      rpc::v1::AddFaultResponse* response) override {
    return Invoke(&ServerStubs::faults, &FaultService::Stub::AddFault, request, timeout_ms, response);
  }
  AttemptEnd ClearFaults(const rpc::v1::ClearFaultsRequest& request, int64_t timeout_ms,
                         rpc::v1::ClearFaultsResponse* response) override {
    return Invoke(&ServerStubs::faults, &FaultService::Stub::ClearFaults, request, timeout_ms, response);
  }
  AttemptEnd ListFaults(const rpc::v1::ListFaultsRequest& request, int64_t timeout_ms,
                        rpc::v1::ListFaultsResponse* response) override {
    return Invoke(&ServerStubs::faults, &FaultService::Stub::ListFaults, request, timeout_ms, response);
  }

 private:
  static Deadline DeadlineIn(int64_t timeout_ms) {
    return std::chrono::system_clock::now() + std::chrono::milliseconds(timeout_ms);
  }

  // Returns the stubs for an attempt of a call. `server`: see CallPlan.
  absl::StatusOr<std::shared_ptr<ServerStubs>> StubsFor(const std::string& request_id,
                                                        const std::string& server, Deadline deadline,
                                                        int64_t timeout_ms) {
    if (!server.empty()) {
      ServerPool::Server same = pool_.Find(server, std::min(deadline, DeadlineIn(kReconnectMax.count())));
      if (same != nullptr && MayKnow(*same, request_id, deadline)) return same;
    }
    return pool_.Next(deadline, timeout_ms);
  }

  // Returns false if the server says that it has no record of the request.
  static bool MayKnow(const ServerStubs& server, const std::string& request_id, Deadline deadline) {
    grpc::ClientContext context;
    context.set_deadline(std::min(deadline, DeadlineIn(kInquiryMax.count())));
    rpc::v1::GetCallRequest request;
    request.set_request_id(request_id);
    rpc::v1::GetCallResponse response;
    return server.functions->GetCall(&context, request, &response).error_code() !=
           grpc::StatusCode::NOT_FOUND;
  }

  // Makes a unary RPC at the next server.
  template <typename Service, typename Request, typename Response>
  AttemptEnd Invoke(const std::unique_ptr<Service> ServerStubs::*service,
                    grpc::Status (Service::*method)(grpc::ClientContext*, const Request&, Response*),
                    const Request& request, int64_t timeout_ms, Response* response) {
    const Deadline deadline = DeadlineIn(timeout_ms);
    const auto stubs = pool_.Next(deadline, timeout_ms);
    if (!stubs.ok()) return {stubs.status(), Reach::kNotSent};
    grpc::ClientContext context;
    context.set_deadline(deadline);
    const grpc::Status status = (((**stubs).*service).get()->*method)(&context, request, response);
    return EndAtServer(&pool_, **stubs, status, context, *response);
  }

  ServerPool pool_;
};

}  // namespace

std::unique_ptr<FunctionStub> MakeGrpcFunctionStub(
    const std::vector<Address>& servers, const std::shared_ptr<grpc::ChannelCredentials>& credentials) {
  return std::make_unique<GrpcFunctionStub>(servers, credentials);
}

absl::Status CheckServers(const std::vector<Address>& servers) {
  absl::string_view wrong;
  if (servers.empty()) wrong = "no server is given";
  for (const Address& server : servers) {
    if (server.scheme == AddressScheme::kDns && servers.size() > 1) {
      wrong = "dns:/// covers all servers behind its name; do not list others";
    }
  }
  if (wrong.empty()) return absl::OkStatus();
  return InvalidInput(reasons::kBadAddress, wrong);
}

std::string ServerOfPeer(absl::string_view peer) {
  if (absl::StrContains(peer, ',')) return "";
  if (absl::ConsumePrefix(&peer, "ipv4:")) return std::string(peer);
  if (!absl::ConsumePrefix(&peer, "ipv6:")) return "";
  std::string text = absl::StrReplaceAll(peer, {{"%5B", "["}, {"%5D", "]"}, {"%25", "%"}});
  absl::string_view mapped = text;
  if (absl::ConsumePrefix(&mapped, "[::ffff:")) {
    // "[::ffff:0:10.0.0.1]" is a different kind of address.
    const absl::string_view host = mapped.substr(0, mapped.find(']'));
    const bool is_4 = absl::StrContains(host, '.') && !absl::StrContains(host, ':');
    if (is_4) return absl::StrReplaceAll(mapped, {{"]", ""}});
  }
  return text;
}

}  // namespace lamppost::client
