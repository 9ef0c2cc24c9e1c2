// Request ids: UUIDs (RFC 9562) that clients generate, or names that people choose ("nightly-2026-12-18").
//
// A UUID of version 7 begins with its creation time, so the server knows when it expires. For any other id,
// the server keeps a small permanent record (a "mark") after the expiry. A name is represented by a UUID of
// version 8 derived from its SHA-256, so records, stores and comparisons only handle UUIDs. The code does not
// use libuuid, which in Debian 12 can create neither version.
//
// Plain values.
#ifndef LAMPPOST_SERVICES_RPC_CORE_REQUEST_ID_H_
#define LAMPPOST_SERVICES_RPC_CORE_REQUEST_ID_H_

#include <array>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"

namespace lamppost::rpc {

class RequestId {
 public:
  using Bytes = std::array<uint8_t, 16>;

  // The nil UUID, which is not a valid request id.
  RequestId() = default;
  explicit RequestId(const Bytes& bytes) : bytes_(bytes) {}

  const Bytes& bytes() const { return bytes_; }
  // The creation time of a version 7 id, in Unix milliseconds by the client's clock.
  std::optional<uint64_t> minted_ms() const;

  friend bool operator==(const RequestId& a, const RequestId& b) { return a.bytes_ == b.bytes_; }
  friend bool operator!=(const RequestId& a, const RequestId& b) { return a.bytes_ != b.bytes_; }
  // Bytewise, so ids of version 7 are ordered by time.
  friend bool operator<(const RequestId& a, const RequestId& b) { return a.bytes_ < b.bytes_; }

 private:
  Bytes bytes_ = {};
};

// The canonical form in lower case: "0190f3c2-7a8b-7c3d-9e4f-0123456789ab".
std::string ToString(const RequestId& id);

inline constexpr size_t kRequestIdBytesMax = 64;

// Parses a UUID (8-4-4-4-12 hexadecimal digits in any case) or a name of 1 to kRequestIdBytesMax printable
// ASCII characters without spaces. INVALID_ARGUMENT: REQUEST_ID_MISSING if the text is empty, otherwise
// REQUEST_ID_INVALID, also for the nil UUID.
absl::StatusOr<RequestId> ParseRequestId(absl::string_view text);

// Returns the canonical text of a valid id: a UUID in lower case, or a name unchanged.
std::string CanonicalRequestId(absl::string_view text);

}  // namespace lamppost::rpc

#endif  // LAMPPOST_SERVICES_RPC_CORE_REQUEST_ID_H_
