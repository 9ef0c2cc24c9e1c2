#include "services/common/networks.h"

#include <arpa/inet.h>

#include <algorithm>
#include <vector>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_split.h"
#include "absl/strings/strip.h"
#include "services/common/error.h"
#include "services/common/reasons.h"

namespace lamppost {
namespace {

// An IPv4 address is an IPv6 address with this prefix (RFC 4291).
constexpr absl::string_view kIpv4Prefix = "::ffff:";
constexpr int kIpv4PrefixBits = 96;
constexpr int kIpv6Bits = 128;

std::array<uint8_t, 16> PrefixOf(std::array<uint8_t, 16> address, int bits) {
  for (uint8_t& byte : address) {
    byte &= static_cast<uint8_t>(0xff00 >> std::clamp(bits, 0, 8));
    bits -= 8;
  }
  return address;
}

}  // namespace

std::optional<Networks::Network> Networks::ParseNetwork(absl::string_view text) {
  const std::pair<absl::string_view, absl::string_view> parts = absl::StrSplit(text, absl::MaxSplits('/', 1));
  const bool is_ipv4 = !absl::StrContains(parts.first, ':');
  const int skipped_bits = is_ipv4 ? kIpv4PrefixBits : 0;
  std::array<uint8_t, 16> address;
  int bits = kIpv6Bits - skipped_bits;
  if (inet_pton(AF_INET6, absl::StrCat(is_ipv4 ? kIpv4Prefix : "", parts.first).c_str(), address.data()) !=
          1 ||
      (is_ipv4 && !absl::StrContains(parts.first, '.')) ||
      (absl::StrContains(text, '/') && !absl::SimpleAtoi(parts.second, &bits)) || bits < 0 ||
      bits > kIpv6Bits - skipped_bits) {
    return std::nullopt;
  }
  return Network{PrefixOf(address, skipped_bits + bits), skipped_bits + bits};
}

absl::StatusOr<Networks> Networks::Parse(absl::string_view text) {
  Networks result;
  for (absl::string_view entry : absl::StrSplit(text, ',')) {
    entry = absl::StripAsciiWhitespace(entry);
    if (entry == "localhost") continue;
    const std::optional<Network> network = ParseNetwork(entry == "anywhere" ? "::/0" : entry);
    if (!network) {
      return InvalidInput(reasons::kBadAddress,
                          absl::StrCat("'", entry,
                                       "' is not a network; write it like 172.17.0.0/16 or "
                                       "10.0.0.4, or use localhost or anywhere"));
    }
    result.networks_.insert(*network);
  }
  return result;
}

bool Networks::Contains(absl::string_view ip) const {
  const std::optional<Network> host = ParseNetwork(ip.substr(0, ip.find('%')));
  return host && std::ranges::any_of(networks_, [&](const Network& network) {
           return PrefixOf(host->first, network.second) == network.first;
         });
}

std::string Networks::Text() const {
  std::vector<std::string> entries;
  for (const auto& [address, bits] : networks_) {
    char text[INET6_ADDRSTRLEN] = {};
    absl::string_view ip = inet_ntop(AF_INET6, address.data(), text, sizeof text);
    const bool is_ipv4 = absl::StrContains(ip, '.') && absl::ConsumePrefix(&ip, kIpv4Prefix);
    entries.push_back(absl::StrCat(ip, "/", is_ipv4 ? bits - kIpv4PrefixBits : bits));
  }
  return entries.empty() ? "localhost" : absl::StrJoin(entries, ",");
}

}  // namespace lamppost
