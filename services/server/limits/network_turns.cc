#include "services/server/limits/network_turns.h"

#include <netinet/in.h>
#include <sys/socket.h>

#include <cstring>
#include <utility>

#include "services/common/check.h"

namespace lamppost {

uint64_t NetworkOf(int fd) {
  sockaddr_storage storage = {};
  socklen_t size = sizeof(storage);
  if (getpeername(fd, reinterpret_cast<sockaddr*>(&storage), &size) != 0) return 0;
  if (storage.ss_family == AF_INET) return reinterpret_cast<const sockaddr_in&>(storage).sin_addr.s_addr;
  if (storage.ss_family != AF_INET6) return 0;
  const in6_addr& address = reinterpret_cast<const sockaddr_in6&>(storage).sin6_addr;
  const bool is_v4 = IN6_IS_ADDR_V4MAPPED(&address);
  uint64_t network = 0;
  std::memcpy(&network, &address.s6_addr[is_v4 ? 12 : 0], is_v4 ? sizeof(in_addr) : sizeof(network));
  return network;
}

void NetworkTurns::Add(uint64_t network, std::function<void()> work) {
  std::deque<std::function<void()>>& queue = waiting_[network];
  if (queue.empty()) order_.push_back(network);
  queue.push_back(std::move(work));
}

std::function<void()> NetworkTurns::Take() {
  LAMPPOST_CHECK(!empty(), "no work waits");
  const auto next = waiting_.find(order_.front());
  order_.pop_front();
  std::function<void()> work = std::move(next->second.front());
  next->second.pop_front();
  if (next->second.empty()) {
    waiting_.erase(next);
  } else {
    order_.push_back(next->first);
  }
  return work;
}

}  // namespace lamppost
