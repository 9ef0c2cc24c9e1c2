// Parses network addresses as people write them. Does not resolve names. Thread-safe.
//
// gRPC parses addresses, too, but reports an invalid one only when a call fails.
#ifndef LAMPPOST_SERVICES_COMMON_ADDRESS_H_
#define LAMPPOST_SERVICES_COMMON_ADDRESS_H_

#include <cstddef>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"

namespace lamppost {

inline constexpr size_t kAddressesMax = 64;  // In one list.

// How the address was written. http:// explicitly asks for plain text, https:// for TLS.
enum class AddressScheme { kNone, kHttp, kHttps, kDns };

enum class Transport { kPlainText, kTls };

struct Address {
  AddressScheme scheme = AddressScheme::kNone;
  std::string host;  // A host name, an IPv4 address, or an IPv6 address without brackets.
  int port = 0;

  // "host:port" or "[::1]:port": for people and for ParseAddress.
  std::string HostPort() const;
  // For grpc::CreateChannel: "dns:///name:port", "ipv4:127.0.0.1:port", "ipv6:[::1]:port".
  std::string Target() const;
  // "http://host:port" or "https://host:port": accepted by ParseAddress.
  std::string Url(Transport transport) const;
};

// Parses the address of a server to call: host:port or [::1]:port, optionally after http:// or https://, or
// dns:///name:port. The port is 1 to 65535. INVALID_ARGUMENT (BAD_ADDRESS): the message names the error and
// the accepted forms.
absl::StatusOr<Address> ParseAddress(absl::string_view text);

// Parses one or more addresses separated by commas, without spaces. Keeps their order.
absl::StatusOr<std::vector<Address>> ParseAddresses(absl::string_view text);

// Parses an address to listen on: an IP address or localhost with a port, as in 127.0.0.1:8000 or [::]:8000.
// Port 0 selects any free port. Errors as for ParseAddress.
absl::StatusOr<Address> ParseListenAddress(absl::string_view text);

// True if only this machine can reach a server that listens there: localhost, 127.0.0.0/8, ::1 and
// ::ffff:127.0.0.0/104, with or without brackets.
bool IsLoopback(absl::string_view host);

// The following functions report why a server cannot listen on an address. gRPC only reports that it cannot.

// Returns OK if BindPort succeeds for the address. Closes the sockets again, so another process may still
// take the port. Errors: PORT_IN_USE (FAILED_PRECONDITION), PORT_NOT_PERMITTED (PERMISSION_DENIED),
// ADDRESS_NOT_HERE (INVALID_ARGUMENT: no interface of this machine has the address), LISTEN_FAILED
// (UNAVAILABLE). Thread-safe.
absl::Status ProbePort(const Address& address);

// Returns one or two TCP sockets that are bound to the address, with the same port; the caller closes them.
// localhost means 127.0.0.1 and ::1. 0.0.0.0 and [::] both mean every interface, of either IP version. On a
// host without IPv6, all three use only IPv4. Errors as for ProbePort. Thread-safe.
absl::StatusOr<std::vector<int>> BindPort(const Address& address);

// Returns the local port of a socket, or 0.
int PortOf(int fd);

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_COMMON_ADDRESS_H_
