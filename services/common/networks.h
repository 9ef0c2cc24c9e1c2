// A set of IP networks, as an option lists them.
#ifndef LAMPPOST_SERVICES_COMMON_NETWORKS_H_
#define LAMPPOST_SERVICES_COMMON_NETWORKS_H_

#include <array>
#include <cstdint>
#include <optional>
#include <set>
#include <string>
#include <utility>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"

namespace lamppost {

// Immutable.
class Networks {
 public:
  // Parses entries that are separated by commas: an IP address, a network such as 10.0.0.0/8 or fd00::/8,
  // "anywhere", or "localhost", which adds no network. INVALID_ARGUMENT (BAD_ADDRESS) names the wrong entry.
  static absl::StatusOr<Networks> Parse(absl::string_view text);

  // False unless `ip` is an IP address without brackets. ::ffff:10.0.0.1 is the same as 10.0.0.1.
  bool Contains(absl::string_view ip) const;
  bool IsAnywhere() const { return networks_.contains({}); }
  // The reverse of Parse. Equal sets have equal texts.
  std::string Text() const;

 private:
  // An IPv6 address whose bits beyond the prefix are 0, and the length of the prefix.
  using Network = std::pair<std::array<uint8_t, 16>, int>;

  static std::optional<Network> ParseNetwork(absl::string_view text);

  std::set<Network> networks_;
};

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_COMMON_NETWORKS_H_
