// The requests that a client has sent, and that have not run yet.
//
// Unparsed bytes are kept in blocks, so a long pipeline takes little more memory than its size, and frees it
// while it runs. Pure; not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SESSION_INPUT_BUFFER_H_
#define LAMPPOST_SERVICES_KV_REDIS_SESSION_INPUT_BUFFER_H_

#include <cstddef>
#include <deque>
#include <optional>
#include <string>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/kv/redis/protocol/request_parser.h"

namespace lamppost::kv::redis {

// The first byte of a TLS connection (RFC 8446, section 5.1).
inline constexpr char kTlsHandshake = 22;

class InputBuffer {
 public:
  void Append(absl::string_view bytes);
  // No more bytes follow.
  void End() { has_ended_ = true; }
  bool has_ended() const { return has_ended_; }

  // Returns the next request, or null if it is incomplete. INVALID_ARGUMENT: as for RequestParser.
  // UNIMPLEMENTED: the client speaks another protocol, and could not read a reply. After an error, call
  // Clear.
  absl::StatusOr<const Request*> Peek(const RequestLimits& limits);
  // Removes the request that Peek has returned.
  Request Take();
  // Drops all requests, and frees their memory.
  void Clear();

  // Whether Peek has anything to look at.
  bool HasBytes() const { return next_ || !blocks_.empty(); }
  size_t unparsed_bytes() const { return unparsed_bytes_; }
  size_t parsed_bytes() const { return parser_.bytes() + (next_ ? BytesOf(*next_) : 0); }

 private:
  std::deque<std::string> blocks_;
  size_t skipped_bytes_ = 0;  // Of the first block.
  size_t unparsed_bytes_ = 0;
  RequestParser parser_;
  std::optional<Request> next_;
  std::optional<char> first_byte_;
  bool has_had_request_ = false;
  bool has_ended_ = false;
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SESSION_INPUT_BUFFER_H_
