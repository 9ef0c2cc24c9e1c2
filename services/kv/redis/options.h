// The parts of a node that its Redis port uses, and the limits of that port.
#ifndef LAMPPOST_SERVICES_KV_REDIS_OPTIONS_H_
#define LAMPPOST_SERVICES_KV_REDIS_OPTIONS_H_

#include <algorithm>
#include <cstddef>
#include <memory>
#include <string>

#include "services/kv/driver/driver.h"
#include "services/security/gate.h"
#include "services/server/buffer_budget.h"
#include "services/storage/storage.h"

namespace lamppost::kv::redis {

struct Options {
  std::string node_id;
  std::string cluster;
  // These three must outlive the server.
  Driver* driver = nullptr;
  const Store* store = nullptr;
  security::Gate* gate = nullptr;  // Null: every client has full access.

  // For sockets, including the server's thread. Reads from disk have twice as many.
  size_t threads = 1;
  size_t value_bytes_max = size_t{3} << 20;
  // For the requests and replies of all connections.
  std::shared_ptr<BufferBudget> budget = std::make_shared<BufferBudget>(size_t{256} << 20);

  // Of a request, and of the commands between MULTI and EXEC.
  size_t RequestBytesMax() const { return std::min<size_t>(size_t{16} << 20, budget->bytes_max() / 4); }
  // Of one reply.
  size_t ReplyBytesMax() const { return std::min<size_t>(size_t{64} << 20, budget->bytes_max() / 4); }
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_OPTIONS_H_
