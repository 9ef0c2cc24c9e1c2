// A blocking connection to a Redis server, and the URL that names it. Wraps hiredis.
#ifndef LAMPPOST_CLIENTS_CLI_REDIS_CONNECTION_H_
#define LAMPPOST_CLIENTS_CLI_REDIS_CONNECTION_H_

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/common/address.h"

struct redisContext;

namespace lamppost::cli {

struct RedisUrl {
  Address address;
  std::string user;  // Empty: the default user.
  std::string password;
  std::optional<int> database;
};

// Parses redis://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE]. USER and PASSWORD may contain %XX. The message of
// INVALID_ARGUMENT never repeats the text, because of the password.
absl::StatusOr<RedisUrl> ParseRedisUrl(absl::string_view text);

using RedisCommand = std::vector<std::string>;

// Only the members for the type of the reply are set, and none for nil.
struct RedisReply {
  bool is_error = false;
  std::string text;  // Of a string, a status or an error.
  int64_t integer = 0;
  std::vector<RedisReply> elements;
};

// Not thread-safe.
class RedisConnection {
 public:
  // Connects and logs in, but selects no database. `timeout_ms` limits each wait for the server, also in
  // later calls. Errors as for Call.
  static absl::StatusOr<RedisConnection> Open(const RedisUrl& url, int64_t timeout_ms);

  // Sends all commands at once, and returns one reply for each. UNAVAILABLE (NO_ANSWER) if the connection
  // fails; it is then unusable.
  absl::StatusOr<std::vector<RedisReply>> Pipeline(const std::vector<RedisCommand>& commands);
  // As Pipeline, and FAILED_PRECONDITION (BAD_ANSWER) if the reply is an error.
  absl::StatusOr<RedisReply> Call(const RedisCommand& command);

 private:
  RedisConnection(redisContext* context, std::string server);
  absl::Status NoAnswer() const;

  std::unique_ptr<redisContext, void (*)(redisContext*)> context_;
  std::string server_;  // host:port
};

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_REDIS_CONNECTION_H_
