// Where clients find the two nodes of a pair. A node learns that from its peer, so both name the same master.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SESSION_PAIR_ADDRESSES_H_
#define LAMPPOST_SERVICES_KV_REDIS_SESSION_PAIR_ADDRESSES_H_

#include <optional>

#include "services/common/address.h"

namespace lamppost::kv::redis {

// Each is unset if the node has no such port, or until the peer has told it.
struct PairAddresses {
  std::optional<Address> own_redis;
  std::optional<Address> peer_redis;
  std::optional<Address> peer_sentinel;
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SESSION_PAIR_ADDRESSES_H_
