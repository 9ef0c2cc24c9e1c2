// The state of a connection that its commands show and change, such as its user and its database.
//
// Belongs to the server's thread.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SESSION_CLIENT_H_
#define LAMPPOST_SERVICES_KV_REDIS_SESSION_CLIENT_H_

#include <algorithm>
#include <cstdint>
#include <string>

#include "services/common/host.h"
#include "services/kv/redis/protocol/reply.h"
#include "services/kv/redis/session/login.h"
#include "services/kv/redis/session/multi.h"
#include "services/kv/redis/session/subscriber.h"
#include "services/security/gate.h"

namespace lamppost::kv::redis {

// Describes the socket of a client.
struct SocketInfo {
  std::string peer;  // The client's address as gRPC writes it.
  std::string local_address = {};
  int fd = -1;

  // Returns the client's address as HOST:PORT.
  std::string Address() const {
    return std::string(security::HostOfPeer(peer)) + peer.substr(std::min(peer.rfind(':'), peer.size()));
  }
};

struct Client {
  // In RESP2, a subscriber could not tell most replies from messages.
  bool OnlyListens() const { return version == Resp::k2 && !subscriber.empty(); }

  const uint64_t id;
  const SocketInfo socket;
  Login login;
  Subscriber subscriber;
  Multi multi;
  Resp version = Resp::k2;
  int database = 0;

  // For CLIENT LIST.
  std::string name = {};
  std::string library_name = {};
  std::string library_version = {};
  std::string last_command = "NULL";
  const uint64_t started_ms = MonotonicMs();
  uint64_t active_ms = started_ms;  // When the latest command began.
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SESSION_CLIENT_H_
