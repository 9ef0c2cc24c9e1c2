// The clients of a long run: they carry out the workload's steps over gRPC or the Redis protocol.
#ifndef LAMPPOST_TESTS_INTEGRATION_CHAOS_LONG_APPLICATION_H_
#define LAMPPOST_TESTS_INTEGRATION_CHAOS_LONG_APPLICATION_H_

#include <memory>
#include <optional>
#include <utility>
#include <vector>

#include "absl/status/statusor.h"
#include "clients/cli/bulk/redis_socket.h"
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

// The connection of a Redis application. Not thread-safe.
class RedisClient {
 public:
  explicit RedisClient(std::vector<Address> nodes) : nodes_(std::move(nodes)) {}

  // An error as the reply is UNAVAILABLE, too. The command may then have taken effect.
  absl::StatusOr<cli::RedisReply> Call(const cli::RedisCommand& command);

 private:
  absl::StatusOr<cli::RedisReply> Exchange(const cli::RedisCommand& command);
  void MoveTo(size_t node);

  const std::vector<Address> nodes_;
  size_t node_ = 0;
  absl::Time moved_at_;
  std::optional<cli::RedisSocket> socket_;
};

// Reads all keys of a node over gRPC.
absl::StatusOr<NodeContents> ReadNodeContents(const Address& node);

}  // namespace lamppost::chaos

#endif  // LAMPPOST_TESTS_INTEGRATION_CHAOS_LONG_APPLICATION_H_
