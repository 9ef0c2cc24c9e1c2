// The bytes of a Redis client. The requests and the error must not depend on how the bytes are split, and the
// parser's memory is bounded by its limits and by the bytes that it has received.
//
// The first byte of an input sets the size of the pieces. The others are parsed with small and with default
// limits.
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "services/kv/redis/protocol/request_parser.h"
#include "tests/fuzz/fuzz.h"

namespace lamppost::fuzz {
namespace {

namespace redis = ::lamppost::kv::redis;

struct RedisRequests {
  std::vector<redis::Request> requests;
  absl::Status error;

  bool operator==(const RedisRequests&) const = default;
};

RedisRequests ParseInPieces(absl::string_view bytes, size_t piece_bytes, const redis::RequestLimits& limits) {
  redis::RequestParser parser;
  RedisRequests parsed;
  for (size_t begin = 0; begin < bytes.size(); begin += piece_bytes) {
    // An exact copy, so that a sanitizer notices a read beyond the piece, or a view that outlives it.
    const absl::string_view piece = bytes.substr(begin, piece_bytes);
    const std::vector<char> copy(piece.begin(), piece.end());
    absl::string_view rest(copy.data(), copy.size());
    while (!rest.empty()) {
      absl::StatusOr<std::optional<redis::Request>> request = parser.Parse(&rest, limits);
      if (!request.ok()) return {std::move(parsed.requests), request.status()};
      FUZZ_CHECK(parser.bytes() <= limits.bytes_max + redis::kLineBytesMax, "the parser exceeds its limit");
      FUZZ_CHECK(parser.bytes() <= sizeof(std::string) * (begin + piece.size()),
                 "the parser takes memory for bytes that have not arrived");
      if (!request->has_value()) {
        FUZZ_CHECK(rest.empty(), "the parser leaves input without returning a request");
        break;
      }
      FUZZ_CHECK(!(*request)->empty(), "a request is empty");
      FUZZ_CHECK(parser.bytes() == 0, "a complete request still counts as memory");
      parsed.requests.push_back(**std::move(request));
    }
  }
  return parsed;
}

std::string AsArrays(const std::vector<redis::Request>& requests) {
  std::string bytes;
  for (const redis::Request& request : requests) {
    absl::StrAppend(&bytes, "*", request.size(), "\r\n");
    for (const std::string& word : request) absl::StrAppend(&bytes, "$", word.size(), "\r\n", word, "\r\n");
  }
  return bytes;
}

FUZZ_TARGET(redis_requests) {
  Input input(BytesOf(data, size));
  const size_t piece_bytes = 1 + input.Byte() % 16;
  for (const redis::RequestLimits limits : {redis::RequestLimits{4, 200}, redis::RequestLimits{}}) {
    const RedisRequests whole = ParseInPieces(input.rest(), size, limits);
    FUZZ_CHECK(ParseInPieces(input.rest(), piece_bytes, limits) == whole, "the result depends on the pieces");
    const RedisRequests again = ParseInPieces(AsArrays(whole.requests), piece_bytes, {});
    FUZZ_CHECK(again.error.ok() && again.requests == whole.requests, "encoding and parsing change a request");
  }
}

}  // namespace
}  // namespace lamppost::fuzz
