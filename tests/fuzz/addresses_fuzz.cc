// Addresses in the flags --listen, --peers, --node and --server.
#include <string>
#include <vector>

#include "clients/cpp/function_stub.h"
#include "services/common/address.h"
#include "tests/fuzz/fuzz.h"

namespace lamppost::fuzz {
namespace {

// Checks that an accepted address has a gRPC target and survives being written out and parsed again.
void CheckAddress(const Address& address, int port_min) {
  FUZZ_CHECK(address.port >= port_min && address.port <= 65535, "accepted a port out of range");
  FUZZ_CHECK(!address.host.empty(), "accepted an address without a host");
  FUZZ_CHECK(address.host.find_first_of("\0/, \t\r\n[]@%"
                                        "\x7f",
                                        0, 12) == std::string::npos,
             "accepted a host with a special character");
  FUZZ_CHECK(!address.Target().empty(), "an accepted address has no gRPC target");
  IsLoopback(address.host);
  if (address.port == 0) return;
  const absl::StatusOr<Address> again = ParseAddress(address.HostPort());
  FUZZ_CHECK(again.ok(), "rejected an address that HostPort has formatted");
  FUZZ_CHECK(again->host == address.host && again->port == address.port,
             "an address changed after formatting and parsing");
  FUZZ_CHECK(again->Target() == address.Target(), "a gRPC target changed after formatting and parsing");
}

void CheckServerList(const std::vector<Address>& servers) {
  FUZZ_CHECK(client::CheckServers(servers).ok() || servers.size() > 1,
             "rejected a list with a single server");
}

}  // namespace
}  // namespace lamppost::fuzz

FUZZ_TARGET(addresses) {
  using namespace lamppost;
  const absl::string_view text = fuzz::BytesOf(data, size);
  IsLoopback(text);
  client::ServerOfPeer(text);
  const absl::StatusOr<Address> one = ParseAddress(text);
  if (one.ok()) fuzz::CheckAddress(*one, 1);
  const absl::StatusOr<Address> listen = ParseListenAddress(text);
  if (listen.ok()) fuzz::CheckAddress(*listen, 0);
  const absl::StatusOr<std::vector<Address>> list = ParseAddresses(text);
  FUZZ_CHECK(list.ok() || !one.ok(), "rejected a list with a single valid address");
  if (!list.ok()) return;
  FUZZ_CHECK(!list->empty() && list->size() <= kAddressesMax, "accepted a list that is empty or too long");
  for (const Address& address : *list) fuzz::CheckAddress(address, 1);
  fuzz::CheckServerList(*list);
}
