// The hosts of a cluster, as `lamppost setup` takes them.
#ifndef LAMPPOST_CLIENTS_CLI_SETUP_LAYOUT_H_
#define LAMPPOST_CLIENTS_CLI_SETUP_LAYOUT_H_

#include <cstddef>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "services/common/address.h"

namespace lamppost::cli {

inline constexpr char kWitnessId[] = "W";
inline constexpr size_t kSetupNodesMax = 'W' - 'A';  // Their ids are the letters before that of the witness.

// A node or the witness.
struct Server {
  std::string id;
  Address address;

  bool is_witness() const { return id == kWitnessId; }
  // Where its own host reaches it.
  Address LocalAddress() const { return {AddressScheme::kHttps, "127.0.0.1", address.port}; }
  std::string Unit() const { return "lamppost-kv@" + id; }
};

struct Layout {
  // Parses addresses of the form HOST or HOST:PORT; the default port is 8000. The nodes get the ids A, B and
  // so on. `witness` may be empty. A witness or a Redis port implies a pair. INVALID_ARGUMENT if the
  // addresses do not fit the shape.
  static absl::StatusOr<Layout> Parse(const std::vector<std::string>& hosts, absl::string_view witness,
                                      int redis_port, bool is_pair);

  // Returns this layout with another address for a node or the witness. Errors as for Parse.
  absl::StatusOr<Layout> WithAddress(const std::string& id, const std::string& address) const;

  // Returns the nodes, and then the witness.
  std::vector<Server> Servers() const;
  // Returns the `lamppost setup` with this layout. Equal layouts have equal commands.
  std::string Command() const;

  std::vector<Server> nodes;
  std::optional<Server> witness;
  int redis_port = 0;  // 0: the nodes serve no Redis clients.
  bool is_pair = false;
};

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_SETUP_LAYOUT_H_
