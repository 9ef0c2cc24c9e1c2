// For tests: function servers behind real gRPC servers on free ports of loopback. Several of them can share
// one request store.
#ifndef LAMPPOST_CLIENTS_CPP_TESTING_FAKE_FUNCTION_SERVICE_H_
#define LAMPPOST_CLIENTS_CPP_TESTING_FAKE_FUNCTION_SERVICE_H_

#include <grpcpp/server.h>

#include <condition_variable>
#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <mutex>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "lamppost/rpc/v1/fault_service.grpc.pb.h"
#include "lamppost/rpc/v1/function_service.grpc.pb.h"
#include "services/server/grpc/standard_services.h"

namespace lamppost::client {

// The functions and their request store, which records which ids have run and with which outcome.
// Thread-safe.
//
// "echo" returns its params, "count" the number of runs so far, and "text" a text. "fail" returns an error,
// and "lost" an unknown outcome. "wait" reports progress until Release.
class FakeFunctions {
 public:
  // The id of the store begins with `kind`.
  explicit FakeFunctions(const std::string& kind = "memory");

  const std::string& store_id() const { return store_id_; }

  // The result of Call, which runs the function, joins its run or replays its outcome. Call returns nothing
  // if `cancelled` becomes true first.
  struct End {
    rpc::v1::Outcome outcome;
    bool replayed = false;
  };
  std::optional<End> Call(const std::string& request_id, const std::string& method,
                          const google::protobuf::Struct& params, const std::function<bool()>& cancelled);
  std::optional<rpc::v1::Outcome> Find(const std::string& request_id) const;
  bool IsRunning(const std::string& request_id) const;

  // Ends all current and future runs of "wait".
  void Release();
  int runs() const;

 private:
  rpc::v1::Outcome Run(const std::string& method, const google::protobuf::Struct& params);

  const std::string store_id_;
  mutable std::mutex mutex_;
  std::condition_variable changed_;
  std::map<std::string, rpc::v1::Outcome> outcomes_;
  std::set<std::string> running_;
  bool released_ = false;
  int runs_ = 0;
};

struct SeenCall {
  std::string request_id;
  uint64_t clock = 0;
  int64_t deadline_ms = 0;  // The time left when the call arrived.
};

class FakeFunctionService final : public rpc::v1::FunctionService::Service {
 public:
  FakeFunctionService(std::string node_id, std::shared_ptr<FakeFunctions> functions)
      : node_id_(std::move(node_id)), functions_(std::move(functions)) {}

  // Rejects the next call of any method with this status, before anything is done. Can be repeated for
  // further calls.
  void RefuseNext(absl::Status status);
  // Loses the next `count` replies of Call and CallStream: the function runs, but the caller sees a broken
  // connection.
  void LoseReplies(int count);
  // While on hold, calls wait before anything is done, until they are cancelled.
  void Hold(bool hold);

  std::vector<SeenCall> seen() const;
  uint64_t clock() const;

  grpc::Status Call(grpc::ServerContext* context, const rpc::v1::CallRequest* request,
                    rpc::v1::CallResponse* response) override;
  grpc::Status CallStream(grpc::ServerContext* context, const rpc::v1::CallStreamRequest* request,
                          grpc::ServerWriter<rpc::v1::CallStreamResponse>* writer) override;
  grpc::Status GetCall(grpc::ServerContext* context, const rpc::v1::GetCallRequest* request,
                       rpc::v1::GetCallResponse* response) override;
  grpc::Status ListFunctions(grpc::ServerContext* context, const rpc::v1::ListFunctionsRequest* request,
                             rpc::v1::ListFunctionsResponse* response) override;

 private:
  template <typename Request>
  void Note(grpc::ServerContext* context, const Request& request);
  grpc::Status Admit(grpc::ServerContext* context, const clock::v1::Timestamp& clock);
  grpc::Status CheckStore(const std::string& store_id) const;
  void Stamp(clock::v1::Timestamp* message);
  bool ShouldLoseReply();

  const std::string node_id_;
  const std::shared_ptr<FakeFunctions> functions_;
  mutable std::mutex mutex_;
  std::condition_variable changed_;
  std::deque<absl::Status> refusals_;
  int replies_to_lose_ = 0;
  bool hold_ = false;
  std::vector<SeenCall> seen_;
  uint64_t clock_ = 0;
};

class FakeFaultService final : public rpc::v1::FaultService::Service {
 public:
  std::vector<rpc::v1::Fault> faults() const;

  grpc::Status AddFault(grpc::ServerContext* context, const rpc::v1::AddFaultRequest* request,
                        rpc::v1::AddFaultResponse* response) override;
  grpc::Status ClearFaults(grpc::ServerContext* context, const rpc::v1::ClearFaultsRequest* request,
                           rpc::v1::ClearFaultsResponse* response) override;
  grpc::Status ListFaults(grpc::ServerContext* context, const rpc::v1::ListFaultsRequest* request,
                          rpc::v1::ListFaultsResponse* response) override;

 private:
  mutable std::mutex mutex_;
  std::vector<rpc::v1::Fault> faults_;
};

// A gRPC server with the fake services and health, which runs until destruction.
class FakeFunctionServer {
 public:
  explicit FakeFunctionServer(const std::string& node_id,
                              std::shared_ptr<FakeFunctions> functions = std::make_shared<FakeFunctions>(),
                              int port = 0);
  ~FakeFunctionServer() { Stop(); }

  // Stops at once and breaks off running calls. Afterwards, the port refuses connections.
  void Stop();
  void SetHealth(ServingState state) { health_.Set(rpc::v1::FunctionService::service_full_name(), state); }
  int port() const { return port_; }
  std::string address() const { return "127.0.0.1:" + std::to_string(port_); }
  FakeFunctionService& service() { return service_; }
  FakeFaultService& faults() { return faults_; }

 private:
  FakeFunctionService service_;
  FakeFaultService faults_;
  HealthService health_;
  int port_ = 0;
  std::unique_ptr<grpc::Server> server_;
};

}  // namespace lamppost::client

#endif  // LAMPPOST_CLIENTS_CPP_TESTING_FAKE_FUNCTION_SERVICE_H_
