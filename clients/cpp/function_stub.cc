#include "clients/cpp/function_stub.h"

#include <grpcpp/channel.h>
#include <grpcpp/client_context.h>
#include <grpcpp/completion_queue.h>
#include <grpcpp/support/async_unary_call.h>

#include <algorithm>
#include <chrono>
#include <cstddef>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_replace.h"
#include "absl/strings/strip.h"
#include "clients/cpp/grpc_stubs.h"
#include "clients/cpp/resolver.h"
#include "clients/cpp/retry.h"
#include "lamppost/rpc/v1/fault_service.grpc.pb.h"
#include "lamppost/rpc/v1/function_service.grpc.pb.h"
#include "services/common/error.h"

namespace lamppost::client {
namespace {

using rpc::v1::FaultService;
using rpc::v1::FunctionService;
using Deadline = std::chrono::system_clock::time_point;

constexpr char kServiceConfig[] = R"({"loadBalancingConfig":[{"round_robin":{}}],)"
                                  R"("healthCheckConfig":{"serviceName":"lamppost.rpc.v1.FunctionService"}})";

// How long a slow name lookup may delay the connection to the other servers.
constexpr std::chrono::milliseconds kLookUpMax{2000};
// A server that runs a call counts as hanging if it accepts no connection within this time.
constexpr std::chrono::milliseconds kReconnectMax{2000};
// Short, because the server may end a run soon after its last caller has left.
constexpr std::chrono::milliseconds kInquiryMax{500};

struct ServerStubs {
  explicit ServerStubs(const std::shared_ptr<grpc::Channel>& channel)
      : functions(FunctionService::NewStub(channel)), faults(FaultService::NewStub(channel)) {}

  const std::unique_ptr<FunctionService::Stub> functions;
  const std::unique_ptr<FaultService::Stub> faults;
};

grpc::ChannelArguments ServerArguments() {
  grpc::ChannelArguments arguments = LinkArguments(kOutcomeBytesMax);
  arguments.SetServiceConfigJSON(kServiceConfig);
  // Ignores load-balancing settings from the name server.
  arguments.SetInt(GRPC_ARG_SERVICE_CONFIG_DISABLE_RESOLUTION, 1);
  return arguments;
}

absl::StatusOr<std::shared_ptr<grpc::Channel>> Open(
    const std::vector<Address>& servers, const std::shared_ptr<grpc::ChannelCredentials>& credentials,
    Deadline deadline) {
  const absl::StatusOr<std::string> target = ResolveTarget(servers, deadline);
  if (!target.ok()) return target.status();
  return OpenChannel(*target, ServerArguments(), credentials);
}

std::string NameOf(const std::vector<Address>& servers) {
  return absl::StrJoin(
      servers, ",", [](std::string* out, const Address& server) { absl::StrAppend(out, server.HostPort()); });
}

// As EndOf, with the server that gRPC has selected.
template <typename Response>
AttemptEnd EndAtServer(const grpc::Status& status, const grpc::ClientContext& context,
                       const Response& response) {
  AttemptEnd end = EndOf(status, context, response);
  end.server = ServerOfPeer(context.peer());
  return end;
}

class GrpcFunctionStub final : public FunctionStub {
 public:
  GrpcFunctionStub(const std::vector<Address>& servers,
                   const std::shared_ptr<grpc::ChannelCredentials>& credentials)
      : servers_(servers),
        credentials_(credentials),
        link_(
            NameOf(servers),
            [servers, credentials](Deadline deadline) { return Open(servers, credentials, deadline); },
            Resolver(servers)) {}

  AttemptEnd Call(const rpc::v1::CallRequest& request, const CallPlan& plan,
                  rpc::v1::CallResponse* response) override {
    const Deadline deadline = DeadlineIn(plan.timeout_ms);
    const auto stubs = StubsFor(request.request_id(), plan.server, deadline, plan.timeout_ms);
    if (!stubs.ok()) return {stubs.status(), Reach::kNotSent};
    AttemptEnd end = RunHedgedCall((*stubs)->functions.get(), request, plan, deadline, response);
    link_.OnEnd(stubs->get(), end.status);
    return end;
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
    AttemptEnd end = EndAtServer(status, reader.context(), *response);
    end.server_clock = std::max(end.server_clock, newest_clock);
    link_.OnEnd(stubs->get(), end.status);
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
    if (!server.empty() && HasChoice()) {
      if (std::shared_ptr<ServerStubs> stubs = ConnectToRun(request_id, server, deadline)) return stubs;
    }
    return link_.Get(deadline, timeout_ms);
  }

  bool HasChoice() const { return servers_.size() > 1 || link_.resolver().addresses()[0].size() > 1; }

  // Opens a channel to this server alone. Returns null if the server hangs, is not healthy, or has no record
  // of the request.
  std::shared_ptr<ServerStubs> ConnectToRun(const std::string& request_id, const std::string& server,
                                            Deadline deadline) const {
    const absl::StatusOr<Address> address = ParseAddress(server);
    if (!address.ok()) return nullptr;
    grpc::ChannelArguments arguments = ServerArguments();
    // The certificate is for the name, not for the address behind it.
    if (servers_.size() == 1) arguments.SetString(GRPC_ARG_DEFAULT_AUTHORITY, servers_[0].HostPort());
    const std::shared_ptr<grpc::Channel> channel = OpenChannel(address->Target(), arguments, credentials_);
    const Deadline until = std::min(deadline, DeadlineIn(kReconnectMax.count()));
    if (!WaitUntilReady(channel.get(), server, until, kReconnectMax.count()).ok()) return nullptr;
    auto stubs = std::make_shared<ServerStubs>(channel);
    grpc::ClientContext context;
    context.set_deadline(std::min(deadline, DeadlineIn(kInquiryMax.count())));
    rpc::v1::GetCallRequest request;
    request.set_request_id(request_id);
    rpc::v1::GetCallResponse response;
    const grpc::Status status = stubs->functions->GetCall(&context, request, &response);
    return status.error_code() == grpc::StatusCode::NOT_FOUND ? nullptr : stubs;
  }

  // Makes a unary RPC without hedging.
  template <typename Service, typename Request, typename Response>
  AttemptEnd Invoke(const std::unique_ptr<Service> ServerStubs::*service,
                    grpc::Status (Service::*method)(grpc::ClientContext*, const Request&, Response*),
                    const Request& request, int64_t timeout_ms, Response* response) {
    const Deadline deadline = DeadlineIn(timeout_ms);
    const auto stubs = link_.Get(deadline, timeout_ms);
    if (!stubs.ok()) return {stubs.status(), Reach::kNotSent};
    grpc::ClientContext context;
    context.set_deadline(deadline);
    const grpc::Status status = (((**stubs).*service).get()->*method)(&context, request, response);
    AttemptEnd end = EndAtServer(status, context, *response);
    link_.OnEnd(stubs->get(), end.status);
    return end;
  }

  const std::vector<Address> servers_;
  const std::shared_ptr<grpc::ChannelCredentials> credentials_;
  ReadyLink<ServerStubs> link_;
};

}  // namespace

std::unique_ptr<FunctionStub> MakeGrpcFunctionStub(
    const std::vector<Address>& servers, const std::shared_ptr<grpc::ChannelCredentials>& credentials) {
  return std::make_unique<GrpcFunctionStub>(servers, credentials);
}

namespace {

using SteadyTime = std::chrono::steady_clock::time_point;

int64_t MicrosecondsSince(SteadyTime start) {
  const auto elapsed = std::chrono::steady_clock::now() - start;
  return std::chrono::duration_cast<std::chrono::microseconds>(elapsed).count();
}

struct Rpc {
  grpc::ClientContext context;
  rpc::v1::CallResponse response;
  grpc::Status status;
  std::unique_ptr<grpc::ClientAsyncResponseReader<rpc::v1::CallResponse>> reader;
  RpcReport report;
  bool ended = false;
};

class HedgedCall {
 public:
  HedgedCall(rpc::v1::FunctionService::Stub* stub, const rpc::v1::CallRequest& request, Deadline deadline)
      : stub_(stub), request_(request), deadline_(deadline) {}

  ~HedgedCall() {
    for (const std::unique_ptr<Rpc>& rpc : rpcs_) {
      if (!rpc->ended) rpc->context.TryCancel();
    }
    while (!AllEnded()) Wait(std::nullopt);
    queue_.Shutdown();
    void* tag;
    bool ok;
    while (queue_.Next(&tag, &ok)) {
    }
  }

  void Start(uint64_t clock) {
    rpcs_.push_back(std::make_unique<Rpc>());
    Rpc* rpc = rpcs_.back().get();
    request_.mutable_clock()->set_counter(clock);
    rpc->report.clock_sent = clock;
    rpc->report.started_us = MicrosecondsSince(start_);
    rpc->context.set_deadline(deadline_);
    rpc->reader = stub_->AsyncCall(&rpc->context, request_, &queue_);
    rpc->reader->Finish(&rpc->response, &rpc->status, rpc);
  }

  // Waits until an RPC ends or until this time. Returns the RPC that ended.
  Rpc* Wait(std::optional<Deadline> until) {
    void* tag = nullptr;
    bool ok = false;
    if (until) {
      if (queue_.AsyncNext(&tag, &ok, *until) != grpc::CompletionQueue::GOT_EVENT) return nullptr;
    } else {
      queue_.Next(&tag, &ok);
    }
    Rpc* rpc = static_cast<Rpc*>(tag);
    End(rpc);
    return rpc;
  }

  bool AllEnded() const {
    return std::all_of(rpcs_.begin(), rpcs_.end(), [](const auto& rpc) { return rpc->ended; });
  }
  const std::vector<std::unique_ptr<Rpc>>& rpcs() const { return rpcs_; }

  // Reports an RPC that has not ended.
  RpcReport ReportUnfinished(const Rpc& rpc) const {
    RpcReport report = rpc.report;
    report.status = absl::CancelledError("cancelled: another attempt has succeeded");
    report.elapsed_us = MicrosecondsSince(start_) - report.started_us;
    return report;
  }

 private:
  void End(Rpc* rpc) {
    rpc->ended = true;
    rpc->report.elapsed_us = MicrosecondsSince(start_) - rpc->report.started_us;
    AttemptEnd end = EndAtServer(rpc->status, rpc->context, rpc->response);
    rpc->report.status = std::move(end.status);
    rpc->report.server = std::move(end.server);
    rpc->report.clock_received = end.server_clock;
  }

  rpc::v1::FunctionService::Stub* const stub_;
  rpc::v1::CallRequest request_;
  const Deadline deadline_;
  const SteadyTime start_ = std::chrono::steady_clock::now();
  grpc::CompletionQueue queue_;
  std::vector<std::unique_ptr<Rpc>> rpcs_;
};

// Returns the failure that may have had the greatest effect, and of equal ones the first.
const RpcReport& WorstOf(const HedgedCall& call) {
  const RpcReport* worst = &call.rpcs()[0]->report;
  for (const std::unique_ptr<Rpc>& rpc : call.rpcs()) {
    const auto effect = [](const RpcReport& report) {
      return EffectOf(CallKind::kRepeatableWrite, report.reach, report.status);
    };
    if (effect(rpc->report) > effect(*worst)) worst = &rpc->report;
  }
  return *worst;
}

}  // namespace

AttemptEnd RunHedgedCall(rpc::v1::FunctionService::Stub* stub, const rpc::v1::CallRequest& request,
                         const CallPlan& plan, Deadline deadline, rpc::v1::CallResponse* response) {
  HedgedCall call(stub, request, deadline);
  call.Start(request.clock().counter());
  int hedges_left = plan.hedge_delay_ms ? plan.hedges_max : 0;
  const auto next_hedge = [&plan]() {
    return std::chrono::system_clock::now() + std::chrono::milliseconds(*plan.hedge_delay_ms);
  };
  Deadline hedge_at = hedges_left > 0 ? next_hedge() : deadline;
  Rpc* winner = nullptr;
  while (winner == nullptr && !call.AllEnded()) {
    Rpc* ended = call.Wait(hedges_left > 0 ? std::optional<Deadline>(hedge_at) : std::nullopt);
    if (ended == nullptr) {
      call.Start(plan.tick());
      if (--hedges_left > 0) hedge_at = next_hedge();
    } else if (ended->report.status.ok()) {
      winner = ended;
    }
  }
  const RpcReport& report = winner != nullptr ? winner->report : WorstOf(call);
  AttemptEnd end{report.status, report.reach, {}, report.server, {}};
  for (const std::unique_ptr<Rpc>& rpc : call.rpcs()) {
    end.server_clock = std::max(end.server_clock, rpc->report.clock_received);
    if (call.rpcs().size() > 1) {
      end.rpcs.push_back(rpc->ended ? rpc->report : call.ReportUnfinished(*rpc));
    }
  }
  if (winner != nullptr) response->Swap(&winner->response);
  return end;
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
  return MakeError(absl::StatusCode::kInvalidArgument, "BAD_ADDRESS", wrong);
}

absl::StatusOr<std::string> ResolveTarget(const std::vector<Address>& servers, Deadline deadline) {
  if (servers.size() == 1) return servers[0].Target();
  Resolver resolver(servers);
  resolver.Refresh(std::min(kLookUpMax, std::chrono::duration_cast<std::chrono::milliseconds>(
                                            deadline - std::chrono::system_clock::now())));
  const std::vector<IpAddresses> found = resolver.addresses();
  const auto is_6 = [](const std::string& address) { return absl::StrContains(address, ':'); };
  bool any_6 = false;
  for (const IpAddresses& addresses : found) {
    any_6 = any_6 || std::any_of(addresses.begin(), addresses.end(), is_6);
  }
  std::vector<std::string> parts;
  for (size_t i = 0; i < servers.size(); ++i) {
    for (const std::string& address : found[i]) {
      const absl::string_view mapped = is_6(address) ? "" : "::ffff:";
      std::string part = any_6 ? absl::StrCat("[", mapped, address, "]:", servers[i].port)
                               : absl::StrCat(address, ":", servers[i].port);
      if (std::find(parts.begin(), parts.end(), part) == parts.end()) parts.push_back(std::move(part));
    }
  }
  if (parts.empty()) {
    return AsRefusal(MakeError(absl::StatusCode::kUnavailable, "NOT_CONNECTED",
                               "none of the server names can be resolved"));
  }
  return absl::StrCat(any_6 ? "ipv6:" : "ipv4:", absl::StrJoin(parts, ","));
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
