#include "services/common/resolve_host.h"

#include <netdb.h>
#include <sys/socket.h>

#include <algorithm>

#include "absl/status/status.h"

namespace lamppost {

absl::StatusOr<std::vector<std::string>> ResolveHost(const std::string& host) {
  addrinfo hints = {};
  hints.ai_socktype = SOCK_STREAM;
  addrinfo* list = nullptr;
  if (const int error = getaddrinfo(host.c_str(), nullptr, &hints, &list); error != 0)
    return absl::UnavailableError(gai_strerror(error));
  std::vector<std::string> ips;
  for (const addrinfo* each = list; each != nullptr; each = each->ai_next) {
    char ip[NI_MAXHOST];
    if (getnameinfo(each->ai_addr, each->ai_addrlen, ip, sizeof(ip), nullptr, 0, NI_NUMERICHOST) != 0)
      continue;
    if (std::find(ips.begin(), ips.end(), ip) == ips.end()) ips.push_back(ip);
  }
  freeaddrinfo(list);
  if (ips.empty()) return absl::UnavailableError("it has no IP address");
  return ips;
}

}  // namespace lamppost
