// One blocking connection to a Redis server. hiredis connects and parses replies. It is built
// without TLS, so OpenSSL moves the bytes.
#ifndef LAMPPOST_CLIENTS_CLI_BULK_REDIS_SOCKET_H_
#define LAMPPOST_CLIENTS_CLI_BULK_REDIS_SOCKET_H_

#include <openssl/types.h>

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "services/common/address.h"
#include "services/security/tls.h"

struct redisContext;
struct redisReader;

namespace lamppost::cli {

using RedisCommand = std::vector<std::string>;

// Only the members for the type of the reply are set.
struct RedisReply {
  bool is_error = false;
  bool is_nil = false;
  std::string text;  // Of a string, a status or an error.
  int64_t integer = 0;
  std::vector<RedisReply> elements;

  bool IsUnknownCommand() const;
  // For an array of names and values in turn. Returns an empty reply if the name is missing.
  const RedisReply& Member(absl::string_view name) const;
};

// Returns the settings for verified connections. Without authorities, they trust those of the system. Errors
// as for ReadClientFiles.
absl::StatusOr<std::shared_ptr<SSL_CTX>> MakeRedisTls(const security::TlsFiles& files);

// All errors are UNAVAILABLE (NO_ANSWER), and leave the socket unusable. `timeout` limits each wait for the
// server. Not thread-safe.
class RedisSocket {
 public:
  // `tls`: null for plain text. Otherwise, the server's certificate must name the host of the address.
  static absl::StatusOr<RedisSocket> Open(const Address& address, SSL_CTX* tls, absl::Duration timeout);
  // For a Unix socket.
  static absl::StatusOr<RedisSocket> OpenPath(const std::string& path, absl::Duration timeout);

  // Sends all commands at once, and returns one reply for each.
  absl::StatusOr<std::vector<RedisReply>> Exchange(const std::vector<RedisCommand>& commands,
                                                   absl::Duration timeout);

 private:
  RedisSocket(redisContext* context, std::string server);
  // Takes the context, also if it has failed to connect.
  static absl::StatusOr<RedisSocket> Adopt(redisContext* context, std::string server, absl::Duration timeout);
  absl::Status StartTls(SSL_CTX* tls, const std::string& host);
  absl::Status NoAnswer(absl::string_view why) const;

  std::unique_ptr<redisContext, void (*)(redisContext*)> context_;  // Owns the descriptor.
  std::unique_ptr<redisReader, void (*)(redisReader*)> parser_;
  std::unique_ptr<BIO, void (*)(BIO*)> stream_;
  std::string server_;  // For messages.
};

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_BULK_REDIS_SOCKET_H_
