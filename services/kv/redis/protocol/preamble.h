// The beginning of a client's turn in a tunnel. A node connects to the members' port of its primary, with
// TLS if it has a certificate, and sends
//
//   preamble = "LAMPPOST-TUNNEL " word LF cluster LF id LF sender LF receiver LF client LF certificates NUL
//   word     = the sender's protocol version; see protocol_version.h
//   id       = the cluster's final id as a hexadecimal number; 0: none
//
// The receiver answers with one of the two bytes below, or closes the connection. The client's bytes follow
// as frames (frames.h). Once the sender has sent and received an end mark, it may send the next preamble.
//
// Pure.
#ifndef LAMPPOST_SERVICES_KV_REDIS_PROTOCOL_PREAMBLE_H_
#define LAMPPOST_SERVICES_KV_REDIS_PROTOCOL_PREAMBLE_H_

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>

#include "absl/strings/string_view.h"

namespace lamppost::kv::redis {

inline constexpr char kPreambleEnd = '\0';
inline constexpr char kTunnelAccepted = '+';
// The receiver has no users, and gives every client full access. A sender with users closes such a tunnel.
inline constexpr char kTunnelAcceptedWithoutUsers = '*';
inline constexpr size_t kPreambleBytesMax = size_t{64} << 10;

struct Preamble {
  std::string cluster;
  uint64_t cluster_id = 0;
  std::string sender;  // Node ids.
  std::string receiver;
  std::string client;        // Its address as gRPC writes it.
  std::string certificates;  // Of the client (PEM), not verified.

  std::string Encode() const;
  // Returns nothing unless the bytes are exactly one preamble of a compatible version.
  static std::optional<Preamble> Parse(absl::string_view bytes);
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_PROTOCOL_PREAMBLE_H_
