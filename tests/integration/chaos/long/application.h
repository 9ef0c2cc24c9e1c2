// The clients of a long run: they carry out the workload's steps over gRPC or the Redis protocol.
#ifndef LAMPPOST_TESTS_INTEGRATION_CHAOS_LONG_APPLICATION_H_
#define LAMPPOST_TESTS_INTEGRATION_CHAOS_LONG_APPLICATION_H_

#include <memory>
#include <vector>

#include "absl/status/statusor.h"
#include "services/common/address.h"
#include "tests/integration/chaos/long/workload.h"

namespace lamppost::chaos {

// Not thread-safe.
class Application {
 public:
  virtual ~Application() = default;

  // Blocks until the step has ended. After an error, the step may have taken effect.
  virtual absl::StatusOr<Answer> Perform(const Step& step) = 0;
};

// Both prefer the first node, use another one while it fails, and return to it after some seconds. The gRPC
// application retries as the C++ client does. The Redis application never repeats a command.
std::unique_ptr<Application> MakeGrpcApplication(std::vector<Address> nodes);
std::unique_ptr<Application> MakeRedisApplication(std::vector<Address> nodes);

// Reads all keys of a node over gRPC.
absl::StatusOr<NodeContents> ReadNodeContents(const Address& node);

}  // namespace lamppost::chaos

#endif  // LAMPPOST_TESTS_INTEGRATION_CHAOS_LONG_APPLICATION_H_
