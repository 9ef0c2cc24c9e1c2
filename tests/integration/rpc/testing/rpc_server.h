// A lamppost-rpc process and its client.
//
// Not thread-safe, but the client is.
#ifndef LAMPPOST_TESTS_INTEGRATION_RPC_TESTING_RPC_SERVER_H_
#define LAMPPOST_TESTS_INTEGRATION_RPC_TESTING_RPC_SERVER_H_

#include <string>
#include <vector>

#include "absl/time/time.h"
#include "tests/integration/rpc/testing/rpc_client.h"
#include "tests/integration/testing/server_process.h"

namespace lamppost::testing {

// The program under test, relative to Bazel's working directory.
inline constexpr char kRpcProgram[] = "services/rpc/server/lamppost-rpc";

class RpcServer : public ServerProcess {
 public:
  // `flags` are added to --port and --data-dir. `credentials` are for the client; null means plain text.
  explicit RpcServer(const std::vector<std::string>& flags = {},
                     const RpcClient::Credentials& credentials = nullptr)
      : ServerProcess("rpc-server"), client_(address(), absl::Seconds(10), credentials) {
    command_.insert(command_.end(), flags.begin(), flags.end());
  }

  RpcClient* client() { return &client_; }

 private:
  std::vector<std::string> Command() const override { return command_; }
  bool IsServing() override { return client_.IsServing(); }

  std::vector<std::string> command_ = {kRpcProgram};
  RpcClient client_;
};

}  // namespace lamppost::testing

#endif  // LAMPPOST_TESTS_INTEGRATION_RPC_TESTING_RPC_SERVER_H_
