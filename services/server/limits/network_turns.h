// A queue of work in which the networks of the clients take turns. So a host with many connections delays
// another host by one piece of work at a time. Not thread-safe.
#ifndef LAMPPOST_SERVICES_SERVER_LIMITS_NETWORK_TURNS_H_
#define LAMPPOST_SERVICES_SERVER_LIMITS_NETWORK_TURNS_H_

#include <cstdint>
#include <deque>
#include <functional>
#include <map>

namespace lamppost {

// Returns the IPv4 address of the socket's other end, or the first half of its IPv6 address, because one host
// may use all of the second half. Returns 0 for other sockets, and after an error.
uint64_t NetworkOf(int fd);

class NetworkTurns {
 public:
  // The caller bounds the queue, by adding only one piece at a time for each direction of a connection.
  void Add(uint64_t network, std::function<void()> work);
  bool empty() const { return waiting_.empty(); }
  // Removes the oldest work of the next network. REQUIRES: not empty.
  std::function<void()> Take();

 private:
  std::map<uint64_t, std::deque<std::function<void()>>> waiting_;
  std::deque<uint64_t> order_;  // The keys of waiting_, the next one first.
};

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_LIMITS_NETWORK_TURNS_H_
