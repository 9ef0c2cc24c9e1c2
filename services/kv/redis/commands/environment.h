// Everything that commands reach besides their transaction. A port has one environment.
//
// The header of each member says which threads may use it.
#ifndef LAMPPOST_SERVICES_KV_REDIS_COMMANDS_ENVIRONMENT_H_
#define LAMPPOST_SERVICES_KV_REDIS_COMMANDS_ENVIRONMENT_H_

#include <cstddef>
#include <functional>

#include "services/kv/core/store/recent_reads.h"
#include "services/kv/redis/commands/command.h"
#include "services/kv/redis/commands/command_table.h"
#include "services/kv/redis/commands/scan_cursors.h"
#include "services/kv/redis/commands/slow_log.h"
#include "services/kv/redis/commands/subscriptions.h"
#include "services/kv/redis/commands/watched_keys.h"
#include "services/kv/redis/lua/sandbox.h"

namespace lamppost::kv::redis {

struct Environment {
  const CommandTable commands;
  const size_t value_bytes_max;
  ScanCursors cursors;
  lua::Sandbox sandbox = {};
  SlowLog slow_log = {};
  Subscriptions subscriptions = {};
  WatchedKeys watched_keys = {};
  RecentReads* const recent_reads = nullptr;  // Null: no eviction depends on reads.
  // Answers INFO within a transaction or a script. Thread-safe.
  const std::function<void(const Call&)> reply_info = {};
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_COMMANDS_ENVIRONMENT_H_
