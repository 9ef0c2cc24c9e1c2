// Splits the bytes of a Redis client into requests: arrays of bulk strings, or inline commands as people type
// them. Both are the same in RESP2 and RESP3 (https://redis.io/docs/latest/develop/reference/protocol-spec/).
//
// Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_REDIS_PROTOCOL_REQUEST_PARSER_H_
#define LAMPPOST_SERVICES_KV_REDIS_PROTOCOL_REQUEST_PARSER_H_

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"

namespace lamppost::kv::redis {

// The name of a command and its arguments. Never empty.
using Request = std::vector<std::string>;

struct RequestLimits {
  size_t arguments_max = SIZE_MAX;
  size_t bytes_max = size_t{16} << 20;  // As counted by BytesOf. Does not apply to inline commands.
};

// The longest inline command, and the longest line with a length.
inline constexpr size_t kLineBytesMax = size_t{64} << 10;

// Returns the approximate memory of a request.
size_t BytesOf(const Request& request);

// Parses a 64-bit integer in its shortest decimal form, as Redis does.
std::optional<int64_t> ParseInteger(absl::string_view text);

class RequestParser {
 public:
  // Consumes *input up to the end of the next request, and returns it. Returns nothing if all input is
  // consumed before that; the next call then continues the request. INVALID_ARGUMENT: the message is the one
  // of Redis, except for BATCH_TOO_LARGE beyond bytes_max. Do not call it again after an error.
  absl::StatusOr<std::optional<Request>> Parse(absl::string_view* input, const RequestLimits& limits);

  // The memory of the unfinished request. It grows with the received bytes, not with announced lengths.
  size_t bytes() const { return bytes_ + line_.size(); }

 private:
  absl::Status ParseLine(absl::string_view line, const RequestLimits& limits);
  void TakeArgument(absl::string_view* input);

  std::string line_;  // The beginning of an unfinished line.
  Request request_;
  size_t bytes_ = 0;           // Of request_.
  size_t arguments_left_ = 0;  // Whose length has not been read yet.
  size_t bytes_left_ = 0;      // Of the last argument, including its line end.
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_PROTOCOL_REQUEST_PARSER_H_
