// The parts of a node that its Redis port uses, and the limits of that port.
#ifndef LAMPPOST_SERVICES_KV_REDIS_OPTIONS_H_
#define LAMPPOST_SERVICES_KV_REDIS_OPTIONS_H_

#include <algorithm>
#include <cstddef>
#include <string>

#include "services/kv/driver/driver.h"
#include "services/security/gate.h"
#include "services/storage/storage.h"

namespace lamppost::kv::redis {

struct Options {
  std::string node_id;
  // These three must outlive the server.
  Driver* driver = nullptr;
  const Store* store = nullptr;
  security::Gate* gate = nullptr;  // Null: every client has full access.

  size_t value_bytes_max = size_t{1} << 20;
  // The requests and replies of all connections. Beyond it, the connection with the most is closed.
  size_t buffer_bytes_max = size_t{256} << 20;

  // Of a request, and of the commands between MULTI and EXEC.
  size_t RequestBytesMax() const { return std::min(size_t{16} << 20, buffer_bytes_max / 4); }
  // Of one reply, and of the requests that wait while a client does not read its replies.
  size_t ReplyBytesMax() const { return std::min(size_t{64} << 20, buffer_bytes_max / 4); }
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_OPTIONS_H_
