// The reply to INFO.
#ifndef LAMPPOST_SERVICES_KV_REDIS_SESSION_INFO_H_
#define LAMPPOST_SERVICES_KV_REDIS_SESSION_INFO_H_

#include "services/kv/core/store/transaction.h"
#include "services/kv/redis/protocol/reply.h"
#include "services/kv/redis/protocol/request_parser.h"
#include "services/kv/redis/session/hub.h"

namespace lamppost::kv::redis {

// Thread-safe, so transactions and scripts can call it, too.
void ReplyInfo(const Hub& hub, const Request& request, const Context& context, Transaction* transaction,
               Reply* reply);

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_SESSION_INFO_H_
